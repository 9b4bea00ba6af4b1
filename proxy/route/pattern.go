// Package route decides which endpoint of a domain a request belongs to: Ant
// path patterns with the meaning that Spring 5.3's AntPathMatcher gives them
// (separator "/", case-sensitive, tokens not trimmed), and a table that finds
// the best match without trying every pattern.
//
// A path is matched as it is spelled; nothing is decoded here. Where Spring's
// behaviour surprises, this package keeps it and a comment says so.
package route

import (
	"cmp"
	"errors"
	"fmt"
	"strings"
	"unicode/utf16"
	"unicode/utf8"
)

// MaxPatternBytes is the longest pattern that Compile accepts.
const MaxPatternBytes = 2048

// Pattern is a compiled Ant path pattern. It is immutable and safe for
// concurrent use.
type Pattern struct {
	text     string
	segments []segment
	weight   weight
	// literal: no wildcard anywhere.
	literal bool
	// rest: at least one whole segment is "**"; restLast: the last one is.
	rest, restLast bool
	// lastStar: the last segment is "*" to the letter, which Spring lets stand
	// for the nothing behind a trailing slash. A variable does not do that.
	lastStar bool
}

// Compile parses a pattern. Its errors say where the pattern is wrong and what
// would be right.
func Compile(pattern string) (*Pattern, error) {
	if len(pattern) > MaxPatternBytes {
		return nil, fmt.Errorf("pattern %.40q…: %d bytes long, at most %d are allowed", pattern, len(pattern), MaxPatternBytes)
	}
	p, err := compile(pattern)
	if err != nil {
		return nil, fmt.Errorf("pattern %q: %w", pattern, err)
	}
	return p, nil
}

func compile(pattern string) (*Pattern, error) {
	if err := checkText(pattern); err != nil {
		return nil, err
	}
	p := &Pattern{text: pattern, weight: weigh(pattern), literal: true}
	names := make(map[string]bool)
	for start, end := nextToken(pattern, 0); start < end; start, end = nextToken(pattern, end) {
		s, err := parseSegment(pattern[start:end], start)
		if err != nil {
			return nil, err
		}
		for _, v := range s.variables {
			if names[v.name] {
				return nil, fmt.Errorf("the variable {%s} stands twice: give each variable its own name", v.name)
			}
			names[v.name] = true
		}
		p.literal = p.literal && s.kind == kindLiteral
		p.restLast = s.kind == kindRest
		p.rest = p.rest || p.restLast
		p.lastStar = pattern[start:end] == "*"
		p.segments = append(p.segments, s)
	}
	return p, nil
}

func checkText(pattern string) error {
	if pattern == "" {
		return errors.New(`empty: a pattern starts with "/", and "/**" matches every path`)
	}
	if pattern[0] != '/' {
		return fmt.Errorf(`does not start with "/": write %q`, "/"+pattern)
	}
	for i, r := range pattern {
		if r == utf8.RuneError {
			if _, width := utf8.DecodeRuneInString(pattern[i:]); width == 1 {
				return fmt.Errorf("byte %d is not UTF-8: write the character as the client spells it, such as %%%02X", i, pattern[i])
			}
		}
		if isControl(r) {
			return fmt.Errorf("control character %U at byte %d: a request path never has one, leave it out", r, i)
		}
	}
	return nil
}

// isControl counts the Unicode line and paragraph separators too: Java ends a
// line at them, so that they would mean something else to a wildcard than to
// the text beside it.
func isControl(r rune) bool {
	return r < 0x20 || r >= 0x7f && r < 0xa0 || r == 0x2028 || r == 0x2029
}

// String is the pattern as it was written.
func (p *Pattern) String() string { return p.text }

// nextToken finds the next token of s at or behind from. Empty tokens do not
// count, in patterns as in paths; start equals end where there is none left.
func nextToken(s string, from int) (start, end int) {
	for from < len(s) && s[from] == '/' {
		from++
	}
	if i := strings.IndexByte(s[from:], '/'); i >= 0 {
		return from, from + i
	}
	return from, len(s)
}

func endsWithSlash(s string) bool { return s != "" && s[len(s)-1] == '/' }

type partKind uint8

const (
	partText     partKind = iota // the text itself
	partOne                      // ?
	partStar                     // *
	partVariable                 // {name}
	partRegex                    // {name:regex}
)

// part is one piece of a segment as it was written.
type part struct {
	kind partKind
	text string // the text, or the regex
	name string // of a variable
}

// parseSegment parses one token of a pattern; at is its place in the pattern.
func parseSegment(token string, at int) (segment, error) {
	if token == "**" {
		return segment{kind: kindRest}, nil
	}
	parts, err := splitParts(token, at)
	if err != nil {
		return segment{}, err
	}
	return newSegment(parts)
}

// splitParts takes a token apart. Anything that Spring would quietly read as
// text although it has braces is an error here.
func splitParts(token string, at int) ([]part, error) {
	var parts []part
	var ends []int
	text := 0
	flush := func(i int) {
		if text < i {
			parts = append(parts, part{kind: partText, text: token[text:i]})
		}
	}
	for i := 0; i < len(token); i++ {
		var next part
		end := i
		switch token[i] {
		default:
			continue
		case '?':
			next = part{kind: partOne}
		case '*':
			next = part{kind: partStar}
		case '}':
			return nil, fmt.Errorf(`"}" at byte %d closes nothing: variables are {name} or {name:regex}, and a brace inside a regex is \x7B or \x7D`, at+i)
		case '{':
			if ends == nil {
				ends = variableEnds(token)
			}
			if end = bodyEnd(token, i+1, ends); end < 0 {
				return nil, unclosed(token[i:], at+i)
			}
			v, err := parseVariable(token[i+1 : end])
			if err != nil {
				return nil, fmt.Errorf("at byte %d: %w", at+i, err)
			}
			next = v
		}
		flush(i)
		parts = append(parts, next)
		i, text = end, end+1
	}
	flush(len(token))
	return parts, nil
}

func unclosed(rest string, at int) error {
	if strings.HasPrefix(rest, "{}") {
		return fmt.Errorf("the variable at byte %d has no name: write {name}", at)
	}
	return fmt.Errorf(`"{" at byte %d is not closed in its own segment: write {name} or {name:regex}; no variable reaches past a "/", so that its regex needs none, not even as [^/]`, at)
}

// parseVariable reads what stands between the braces.
func parseVariable(body string) (part, error) {
	name, expr, hasRegex := strings.Cut(body, ":")
	switch {
	case name == "":
		return part{}, fmt.Errorf("the variable {%s} has no name: write {name} or {name:regex}", body)
	case strings.ContainsAny(name, `*?{}\`):
		// Spring takes any name. These are slips: {*name} is the syntax of
		// its newer PathPattern, which would cross segments.
		return part{}, fmt.Errorf(`the variable name %q has one of * ? { } \ in it: for any number of segments write "**", for a regex {name:regex}`, name)
	case !hasRegex, expr == ".*":
		return part{kind: partVariable, name: name}, nil
	}
	if err := checkRegex(expr); err != nil {
		return part{}, fmt.Errorf("the regex of {%s}: %w", name, err)
	}
	return part{kind: partRegex, text: expr, name: name}, nil
}

// Spring finds a variable with a backtracking regex whose body is a series of
// items, as few as possible: first choice a "{" with the shortest text to a
// "}" that works out, then any character but a brace, then a backslash with a
// brace. Whether a "}" inside a regex closes the variable depends on all that
// follows, so the choice is computed from the right: ends[p] is the place of
// the closing brace if the body goes on at p, or -1.
func variableEnds(token string) []int {
	ends := make([]int, len(token)+1)
	ends[len(token)] = -1
	for p := len(token) - 1; p >= 0; p-- {
		if token[p] == '}' {
			ends[p] = p
		} else {
			ends[p] = bodyEnd(token, p, ends)
		}
	}
	return ends
}

// bodyEnd is the place of the closing brace if an item of the body starts at p.
func bodyEnd(token string, p int, ends []int) int {
	switch {
	case p >= len(token) || token[p] == '}':
		return -1
	case token[p] == '{':
		for k := p + 2; k < len(token); k++ {
			if token[k] == '}' && ends[k+1] >= 0 {
				return ends[k+1]
			}
		}
		return -1
	case ends[p+1] >= 0:
		return ends[p+1]
	case token[p] == '\\' && p+1 < len(token) && (token[p+1] == '{' || token[p+1] == '}'):
		return ends[p+2]
	}
	return -1
}

var errNoRepeat = errors.New(`"{" is no repetition there: write x{2}, x{2,} or x{2,3}, or \x7B for the brace itself`)

// weight is what Spring counts in a pattern's text to rank it. It counts
// blindly: braces and stars inside a regex are counted like any others, so
// that {year:\d{4}} weighs as two variables.
type weight struct {
	variables, singles, doubles int
	// length in UTF-16 units, each variable one long.
	length int
	// catchAll is the pattern /** itself.
	catchAll bool
	// prefix: the text ends in /** but is more than that.
	prefix bool
}

func weigh(pattern string) weight {
	w := weight{catchAll: pattern == "/**"}
	w.prefix = !w.catchAll && strings.HasSuffix(pattern, "/**")
	for i := 0; i < len(pattern); i++ {
		switch pattern[i] {
		case '{':
			w.variables++
		case '*':
			switch {
			case strings.HasPrefix(pattern[i:], "**"):
				w.doubles++
				i++
			case i > 0 && pattern[i-1:] == ".*":
				// A ".*" that ends the pattern costs nothing.
			default:
				w.singles++
			}
		}
	}
	w.length = spelledLength(pattern)
	return w
}

// spelledLength counts a variable as one, up to its first closing brace:
// {year:\d{4}} counts as two, since a brace stays over.
func spelledLength(pattern string) int {
	n := 0
	for i := 0; i < len(pattern); i++ {
		if pattern[i] == '{' && i+2 < len(pattern) {
			if end := strings.IndexAny(pattern[i+2:], "/}"); end >= 0 && pattern[i+2+end] == '}' && pattern[i+1] != '/' {
				i += 2 + end
			}
		}
		n += unitsAt(pattern, i)
	}
	return n
}

// unitsAt is the number of UTF-16 units of the character that starts at byte i,
// 0 inside a character.
func unitsAt(s string, i int) int {
	if s[i] < 0x80 {
		return 1
	}
	if s[i]&0xc0 == 0x80 {
		return 0
	}
	for _, r := range s[i:] {
		return utf16.RuneLen(r)
	}
	return 0
}

func (w weight) total() int { return w.variables + w.singles + 2*w.doubles }

// rank puts false before true.
func rank(a, b bool) int {
	switch {
	case a == b:
		return 0
	case a:
		return 1
	}
	return -1
}

// compareWeight is the part of Spring's AntPatternComparator that is the same for every
// path, and transitive. Patterns which Spring holds equal are ordered by their text, so
// that 0 means the same pattern.
//
// Spring's whole order is not transitive. A pattern without "**" always beats one
// that ends in "/**", of two that end so the longer wins, while a pattern with "**"
// elsewhere is ranked against all by its weight: for /x/b/c/d, /**/{d} beats
// /{a}/{b}/{c}/{d}, which beats /x/**, which beats /**/{d}. So the best of many is not
// found by sorting; an index tells the three kinds apart.
func compareWeight(a, b *Pattern) int {
	return cmp.Or(
		rank(a.weight.catchAll, b.weight.catchAll),
		cmp.Compare(a.weight.total(), b.weight.total()),
		cmp.Compare(b.weight.length, a.weight.length),
		cmp.Compare(a.weight.singles, b.weight.singles),
		cmp.Compare(a.weight.variables, b.weight.variables),
		strings.Compare(a.text, b.text),
	)
}

// comparePrefix ranks two patterns that end in "/**": the longer wins whatever it weighs,
// so that /v1/{tenant}/admin/** is reached beside /v1/** (Spring since 5.2).
func comparePrefix(a, b *Pattern) int {
	return cmp.Or(cmp.Compare(b.weight.length, a.weight.length), compareWeight(a, b))
}
