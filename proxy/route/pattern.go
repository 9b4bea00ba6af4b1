// Package route matches request paths to an API's endpoints. It implements Ant-style patterns with the
// semantics of Spring 5.3's AntPathMatcher (separator "/", case-sensitive, tokens not trimmed), and a table
// that finds the best match without trying every pattern.
//
// Paths are matched as given, without decoding. Spring's quirks are preserved and noted in comments.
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
	// literal is true if the pattern has no wildcards.
	literal bool
	// rest is true if any segment is "**", and restLast if the last one is.
	rest, restLast bool
	// lastStar is true if the last segment is exactly "*". Unlike a variable, that matches the empty string
	// after a trailing slash.
	lastStar bool
}

// Compile parses a pattern. Its errors give the position of the problem and suggest a fix.
func Compile(pattern string) (*Pattern, error) {
	if len(pattern) > MaxPatternBytes {
		return nil, fmt.Errorf("pattern %.40q…: %d bytes long, but the limit is %d", pattern, len(pattern), MaxPatternBytes)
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
				return nil, fmt.Errorf("the variable {%s} appears twice: give each variable its own name", v.name)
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
				return fmt.Errorf("byte %d is not UTF-8: percent-encode the character as clients do, such as %%%02X", i, pattern[i])
			}
		}
		if isControl(r) {
			return fmt.Errorf("control character %U at byte %d cannot occur in a request path: remove it", r, i)
		}
	}
	return nil
}

// isControl includes the Unicode line and paragraph separators, because Java treats them as line terminators,
// which wildcards don't match.
func isControl(r rune) bool {
	return r < 0x20 || (r >= 0x7f && r < 0xa0) || r == 0x2028 || r == 0x2029
}

// String returns the pattern's source text.
func (p *Pattern) String() string { return p.text }

// nextToken finds the next non-empty token of s that starts at or after the given offset. If there is none,
// start equals end.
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
	partText     partKind = iota // literal text
	partOne                      // ?
	partStar                     // *
	partVariable                 // {name}
	partRegex                    // {name:regex}
)

// part is one syntactic element of a segment.
type part struct {
	kind partKind
	text string // the literal or regex
	name string // the variable's name
}

// parseSegment parses one token of a pattern. The at argument is the token's byte offset in the pattern.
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

// splitParts splits a token into parts. It rejects stray braces, which Spring would silently treat as literals.
func splitParts(token string, at int) ([]part, error) {
	var parts []part
	var ends []int
	textStart := 0
	flush := func(i int) {
		if textStart < i {
			parts = append(parts, part{kind: partText, text: token[textStart:i]})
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
			return nil, fmt.Errorf(`unmatched "}" at byte %d: variables are {name} or {name:regex}, `+
				`and a brace inside a regex is \x7B or \x7D`, at+i)
		case '{':
			if ends == nil {
				ends = variableEnds(token)
			}
			end = bodyEnd(token, i+1, ends)
			if end < 0 {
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
		i = end
		textStart = end + 1
	}

	flush(len(token))
	return parts, nil
}

func unclosed(rest string, at int) error {
	if strings.HasPrefix(rest, "{}") {
		return fmt.Errorf("the variable at byte %d has no name: write {name}", at)
	}
	return fmt.Errorf(`"{" at byte %d is not closed within its segment: write {name} or {name:regex}; `+
		`a variable never spans a "/", so its regex must not contain one, even as [^/]`, at)
}

// parseVariable parses the text between a variable's braces.
func parseVariable(body string) (part, error) {
	name, expr, hasRegex := strings.Cut(body, ":")
	switch {
	case name == "":
		return part{}, fmt.Errorf("the variable {%s} has no name: write {name} or {name:regex}", body)
	case strings.ContainsAny(name, `*?{}\`):
		// Spring accepts any name, but these are probably typos. {*name} is syntax from its newer PathPattern,
		// where it spans segments.
		return part{}, fmt.Errorf(`the variable name %q contains one of * ? { } \: `+
			`write "**" for any number of segments, or {name:regex} for a regex`, name)
	case !hasRegex, expr == ".*":
		return part{kind: partVariable, name: name}, nil
	}

	if err := checkRegex(expr); err != nil {
		return part{}, fmt.Errorf("the regex of {%s}: %w", name, err)
	}
	return part{kind: partRegex, text: expr, name: name}, nil
}

// variableEnds reproduces how Spring finds the end of a variable. Spring uses a backtracking regex that lazily
// matches a series of items. For each item, it first tries the shortest "{...}" that works, then any character
// but a brace, then an escaped brace. Whether a "}" closes the variable depends on everything after it, so we
// work from right to left. In the result, ends[p] is the index of the closing brace if the variable's body
// continues at p, or -1 if there is none.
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

// bodyEnd returns the index of the closing brace if an item starts at p, or -1.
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

var errNoRepeat = errors.New(`"{" does not start a valid repetition: ` +
	`write x{2}, x{2,} or x{2,3}, or \x7B for a literal brace`)

// weight holds the counts that Spring uses to rank a pattern. Like Spring, it also counts braces and stars
// inside a regex, so {year:\d{4}} counts as two variables.
type weight struct {
	variables, singles, doubles int
	// length is in UTF-16 code units, with each variable counting as one.
	length int
	// catchAll is true for the pattern /**.
	catchAll bool
	// prefix is true for any other pattern that ends in /**.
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
				// A final ".*" is not counted.
			default:
				w.singles++
			}
		}
	}

	w.length = spelledLength(pattern)
	return w
}

// spelledLength returns a pattern's length for ranking. A variable counts as one unit, but only up to its first
// closing brace, so {year:\d{4}} has length two.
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

// unitsAt returns the UTF-16 length of the character that starts at byte i, or 0 in the middle of a character.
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

// compareBool sorts false before true.
func compareBool(a, b bool) int {
	switch {
	case a == b:
		return 0
	case a:
		return 1
	}
	return -1
}

// compareWeight is the transitive, path-independent part of Spring's AntPatternComparator. It breaks ties by
// text, so 0 means that the patterns are identical.
//
// Spring's full order is not transitive, because it treats three kinds of pattern differently. A pattern
// without "**" always beats a prefix pattern (one that ends in "/**"). Of two prefix patterns, the longer one
// wins. A pattern with "**" anywhere else is ranked by weight.
//
// For the path /x/b/c/d, for example, /**/{d} beats /{a}/{b}/{c}/{d}, which beats /x/**, which in turn beats
// /**/{d}. Sorting therefore cannot find the best match, and the index tracks the three kinds separately.
func compareWeight(a, b *Pattern) int {
	return cmp.Or(
		compareBool(a.weight.catchAll, b.weight.catchAll),
		cmp.Compare(a.weight.total(), b.weight.total()),
		cmp.Compare(b.weight.length, a.weight.length),
		cmp.Compare(a.weight.singles, b.weight.singles),
		cmp.Compare(a.weight.variables, b.weight.variables),
		strings.Compare(a.text, b.text),
	)
}

// comparePrefix ranks two patterns that end in "/**". The longer one wins regardless of weight, so that
// /v1/{tenant}/admin/** is reachable alongside /v1/** (as in Spring 5.2 and later).
func comparePrefix(a, b *Pattern) int {
	return cmp.Or(cmp.Compare(b.weight.length, a.weight.length), compareWeight(a, b))
}
