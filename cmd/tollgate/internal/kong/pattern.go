package kong

import (
	"cmp"
	"fmt"
	"regexp"
	"regexp/syntax"
	"slices"
	"strings"
	"unicode"
)

// Kong matches a path as one string, whereas a native pattern matches it segment by segment. This file splits
// Kong's regular expressions into such patterns.

// pattern is a native path pattern.
type pattern struct {
	segments []segment
	// slash is true if the pattern ends with a slash. It is false if the last segment is **.
	slash bool
	// tail is true if the pattern takes the paths in which Kong's match ends mid-segment, as /admin does in
	// /administrator.
	tail bool
}

// segment is a pattern's segment. If its regex is empty, it is the literal text.
type segment struct{ text, regex string }

var (
	anySegments = segment{text: "**", regex: "**"}
	anySegment  = segment{regex: `[^/]+`}
	plainText   = regexp.MustCompile(`^[\pL\pN._~:@!$&'()+,=-]+$`)
)

func (s segment) isLiteral() bool { return s.regex == "" }

func (s segment) expr() string { return cmp.Or(s.regex, regexp.QuoteMeta(s.text)) }

func (s segment) matches(text string) bool {
	if s.isLiteral() {
		return s.text == text
	}
	matched, _ := regexp.MatchString("^(?:"+s.regex+")$", text) // the regex was generated
	return matched
}

// withoutSlashes adapts a segment's regex to the native syntax, in which a slash would end the segment.
var withoutSlashes = strings.NewReplacer("[^/]", ".", "[^/", "[^")

func (p pattern) String() string {
	var b strings.Builder
	for i, s := range p.segments {
		b.WriteByte('/')
		switch {
		case s.text != "":
			b.WriteString(s.text)
		case s == anySegment:
			fmt.Fprintf(&b, "{p%d}", i+1)
		default:
			fmt.Fprintf(&b, "{p%d:%s}", i+1, withoutSlashes.Replace(s.regex))
		}
	}
	if p.slash || len(p.segments) == 0 {
		b.WriteByte('/')
	}
	return b.String()
}

// open reports whether the pattern ends with **.
func (p pattern) open() bool {
	return len(p.segments) > 0 && p.segments[len(p.segments)-1] == anySegments
}

// program compiles an automaton for the pattern below a literal prefix.
func (p pattern) program(prefix string) *syntax.Prog {
	expr := regexp.QuoteMeta(prefix)
	for _, s := range p.segments {
		if s == anySegments {
			expr += `(?:/[^/]+)*`
		} else {
			expr += "/(?:" + s.expr() + ")"
		}
	}
	if p.open() {
		expr += "/?"
	} else if p.slash || len(p.segments) == 0 {
		expr += "/"
	}

	tree, err := syntax.Parse(expr, syntax.Perl)
	if err != nil { // it is too large, so it is not a valid native pattern either
		tree = &syntax.Regexp{Op: syntax.OpNoMatch}
	}
	program, _ := syntax.Compile(tree.Simplify()) // never fails
	return program
}

// directory returns the literal segments that can become an API's URL, which leaves at least one for the route.
func (p pattern) directory() (path string) {
	for _, s := range p.segments[:max(len(p.segments)-1, 0)] {
		if !s.isLiteral() {
			break
		}
		path += "/" + s.text
	}
	return path
}

// below returns the part of the pattern that applies below a prefix.
func (p pattern) below(prefix string) (pattern, bool) {
	for text := range strings.FieldsFuncSeq(prefix, func(r rune) bool { return r == '/' }) {
		switch {
		case len(p.segments) > 0 && p.segments[0] == anySegments:
			return p, true
		case len(p.segments) == 0 || !p.segments[0].matches(text):
			return p, false
		}
		p.segments = p.segments[1:]
	}
	return p, true
}

// twin returns the pattern with a trailing slash added or removed.
func (p pattern) twin() pattern { return pattern{p.segments, !p.slash, p.tail} }

// exact returns the pattern without its final **.
func (p pattern) exact() pattern { return pattern{p.segments[:len(p.segments)-1], false, p.tail} }

// demoted returns an equivalent pattern that ranks lower, because it has more stars.
func (p pattern) demoted() pattern {
	p.segments = mapped(p.segments, func(s segment) segment {
		if s.text == "" {
			s.regex += `\x00*\x00*`
		}
		return s
	})
	return p
}

// maxBranches limits the alternatives into which a regular expression is expanded.
const maxBranches = 64

// cross returns every concatenation of an alternative in a and one in b.
func cross(a, b [][]item) (all [][]item) {
	for _, first := range a {
		for _, second := range b {
			all = append(all, slices.Concat(first, second))
		}
	}
	return all
}

// item is a piece of an expanded regular expression: a part that stays within a segment, or one of the markers
// below.
type item = *syntax.Regexp

var (
	// slashItem matches a slash, endItem the end of the path, and skipItem any number of whole segments.
	slashItem item = new(syntax.Regexp)
	endItem   item = new(syntax.Regexp)
	skipItem  item = new(syntax.Regexp)

	anyCharacter item = &syntax.Regexp{Op: syntax.OpAnyChar}
	// restItem matches anything, including slashes, and anyText does so within a segment.
	restItem item = new(syntax.Regexp)
	anyText  item = &syntax.Regexp{Op: syntax.OpStar, Sub: []item{anyCharacter}}
)

// crosses reports whether re can match a slash or the end of the path.
func crosses(re *syntax.Regexp) bool {
	switch re.Op {
	case syntax.OpAnyChar, syntax.OpAnyCharNotNL, syntax.OpEndText:
		return true
	case syntax.OpLiteral:
		return slices.Contains(re.Rune, '/')
	case syntax.OpCharClass:
		return inClass(re, '/')
	}
	return slices.ContainsFunc(re.Sub, crosses)
}

func inClass(re *syntax.Regexp, r rune) bool {
	return re.Op != syntax.OpCharClass || (&syntax.Inst{Op: syntax.InstRune, Rune: re.Rune}).MatchRune(r)
}

// expand returns the alternatives of re as sequences of items. If there are too many, the result matches more.
func expand(re *syntax.Regexp) (branches [][]item) {
	switch {
	case re.Op == syntax.OpBeginText || re.Op == syntax.OpEmptyMatch:
		return [][]item{nil}
	case re.Op == syntax.OpCapture:
		return expand(re.Sub[0])
	case re.Op == syntax.OpConcat:
		branches = [][]item{nil}
		for _, sub := range re.Sub {
			more := expand(sub)
			if len(branches)*len(more) > maxBranches {
				return cross(branches, [][]item{{restItem}})
			}
			branches = cross(branches, more)
		}
		return branches
	case !crosses(re):
		return [][]item{{re}}
	}

	switch re.Op {
	case syntax.OpEndText:
		return [][]item{{endItem}}
	case syntax.OpLiteral:
		var items []item
		for part := range strings.SplitSeq(string(re.Rune), "/") {
			items = append(items, slashItem, &syntax.Regexp{Op: syntax.OpLiteral, Flags: re.Flags, Rune: []rune(part)})
		}
		return [][]item{items[1:]}
	case syntax.OpCharClass, syntax.OpAnyChar, syntax.OpAnyCharNotNL:
		return [][]item{{re}, {slashItem}}
	case syntax.OpQuest:
		return append(expand(re.Sub[0]), nil)
	case syntax.OpAlternate:
		for _, sub := range re.Sub {
			branches = append(branches, expand(sub)...)
		}
		return branches
	}

	if re.Op == syntax.OpStar && isClass(re.Sub[0]) {
		return [][]item{{restItem}}
	}
	// Whatever follows the first repetition is taken to be anything.
	branches = cross(expand(re.Sub[0]), [][]item{{restItem}})
	if re.Op != syntax.OpPlus && re.Min == 0 {
		return append(branches, nil)
	}
	return branches
}

// patternsOf returns patterns for the paths whose beginning matches re.
func patternsOf(re *syntax.Regexp) (list []pattern) {
	for _, items := range expand(re) {
		items = slices.DeleteFunc(items, func(it item) bool { return it.Op == syntax.OpLiteral && len(it.Rune) == 0 })
		end := slices.Index(items, endItem)
		anchored := end >= 0
		if anchored {
			items = items[:end]
		}
		for len(items) > 0 && items[len(items)-1] == restItem {
			items = items[:len(items)-1]
			anchored = false
		}

		branches := [][]item{nil}
		for _, it := range items {
			if it != restItem {
				branches = cross(branches, [][]item{{it}})
			} else if len(branches) < maxBranches/4 {
				branches = cross(branches, [][]item{{anyText}, {anyText, slashItem, skipItem, slashItem, anyText}})
			} else {
				anchored = false
				break
			}
		}

		for _, items := range branches {
			list = append(list, patternsOfBranch(items, anchored)...)
		}
	}
	return list
}

func patternsOfBranch(items []item, anchored bool) (list []pattern) {
	var segments []segment
	var current []item
	started := false
	for _, it := range items {
		if it != slashItem {
			current = append(current, it)
			continue
		}

		s := segmentOf(current)
		isEmpty := s == segment{}
		doubleSlash := started && isEmpty
		noLeadingSlash := !started && !isEmpty && !s.matches("")
		if doubleSlash || noLeadingSlash {
			return nil // a normalized path begins with a slash, and has no empty segments
		}

		current = nil
		if started {
			segments = append(segments, s)
		}
		started = true
	}

	with := func(more ...segment) []segment { return slices.Concat(segments, more) }
	last := segmentOf(current)
	if !started && (anchored || !last.matches("")) {
		return nil
	}
	if last.matches("") {
		list = append(list, pattern{segments: with(), slash: true})
		if !anchored { // the second pattern separates /a/ from /a
			return []pattern{{segments: with(anySegments)}, list[0]}
		}
	}

	switch {
	case last == segment{}:
		return list
	case anchored:
		return append(list, pattern{segments: with(last)})
	case last == anySegment:
		return []pattern{{segments: with(last, anySegments)}}
	}

	// The second pattern either excludes the first, or has another * and therefore ranks lower.
	tail := segment{regex: "(?:" + last.expr() + ")[^/]*"}
	if last.isLiteral() {
		tail = segment{text: last.text + "?*", regex: last.expr() + "[^/]+"}
	}
	return []pattern{{segments: with(last, anySegments)}, {segments: with(tail, anySegments), tail: true}}
}

func segmentOf(items []item) segment {
	var text, regex string
	literal := true
	for _, it := range items {
		if it == skipItem {
			return anySegments
		}
		literal = literal && it.Op == syntax.OpLiteral && it.Flags&syntax.FoldCase == 0
		text += string(it.Rune)
		regex += spell(it, false)
	}

	if literal && (text == "" || plainText.MatchString(text)) {
		return segment{text: text}
	}
	return segment{regex: strings.Replace(regex, `[^/?#%][^/]*`, `[^/]+`, 1)}
}

// spell writes a part of a regular expression for use within a segment.
func spell(re *syntax.Regexp, repeated bool) string {
	loop := re.Op == syntax.OpStar || re.Op == syntax.OpPlus
	separator := ""
	if re.Op == syntax.OpAlternate {
		separator = "|"
	}
	text := strings.Join(mapped(re.Sub, func(sub item) string { return spell(sub, loop) }), separator)
	if len(re.Sub) > 0 && re.Op != syntax.OpConcat && (len(re.Sub) > 1 || !isClass(re.Sub[0])) {
		text = "(?:" + text + ")"
	}

	switch {
	case isClass(re):
		return spellClass(re, repeated)
	case re.Op == syntax.OpLiteral && re.Flags&syntax.FoldCase != 0:
		return "(?i:" + strings.Join(mapped(re.Rune, spellRune), "") + ")"
	case re.Op == syntax.OpLiteral:
		return strings.Join(mapped(re.Rune, spellRune), "")
	case re.Op == syntax.OpRepeat:
		return text + strings.Replace(fmt.Sprintf("{%d,%d}", re.Min, re.Max), "-1", "", 1)
	case re.Op == syntax.OpStar:
		return text + "*"
	case re.Op == syntax.OpPlus:
		return text + "+"
	case re.Op == syntax.OpQuest:
		return text + "?"
	}
	return text
}

func isClass(re *syntax.Regexp) bool {
	return re.Op == syntax.OpCharClass || re.Op == syntax.OpAnyChar || re.Op == syntax.OpAnyCharNotNL
}

// spellClass writes a class without the slash. Kong sees ?, # and % in their encoded form, and Tollgate sees
// them decoded, so only a repeated class that accepts % matches them.
func spellClass(re *syntax.Regexp, repeated bool) string {
	negated := inClass(re, '€') // a class with such an unusual character is written as [^...]
	text := ""
	if (repeated && inClass(re, '%')) != negated {
		text = "?#%"
	}

	for r := ' '; r <= '~'; r++ {
		if inClass(re, r) != negated && !strings.ContainsRune("/?#%", r) {
			first := r
			for isAlphanumeric(r) && isAlphanumeric(r+1) && inClass(re, r+1) != negated {
				r++
			}
			text += spellRune(first)
			if r > first {
				text += "-" + spellRune(r)
			}
		}
	}
	if inClass(re, '٣') != negated {
		text += `\pN`
	}

	if negated {
		return "[^/" + text + "]"
	}
	return "[" + cmp.Or(text, `\x00`) + "]"
}

func isAlphanumeric(r rune) bool {
	return r < unicode.MaxASCII && (unicode.IsLetter(r) || unicode.IsDigit(r))
}

func spellRune(r rune) string {
	if r > unicode.MaxASCII || isAlphanumeric(r) || strings.ContainsRune(`_~:@=,!"'<>;`, r) {
		return string(r)
	} else if strings.ContainsRune(`.-$()+^|`, r) {
		return `\` + string(r)
	}
	return fmt.Sprintf(`\x%02X`, r)
}
