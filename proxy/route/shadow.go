package route

import (
	"regexp/syntax"
	"slices"
	"strings"
)

// Shadowed finds unreachable routes. A route is unreachable if a single better route matches all of its
// methods and paths. The result maps the Index of each unreachable route to the Index of the route that
// beats it.
//
// There are no false positives, but Shadowed misses routes that are only covered by several others combined. It
// ignores invalid routes, as well as paths that literally spell out a pattern's wildcards.
func Shadowed(routes []Route) map[int]int {
	methods := byMethod{}
	for _, r := range routes {
		if p, err := Compile(r.Pattern); err == nil {
			methods[r.Method] = append(methods[r.Method], entry{pattern: p, index: r.Index})
		}
	}

	shadowed := map[int]int{}
	for method := range methods {
		list := slices.CompactFunc(methods.serving(method, false), func(a, b entry) bool {
			return a.pattern.text == b.pattern.text
		})
		r := newRivals(newIndex(list, false))
		for position, e := range list {
			at := r.find(e.pattern.Sample())
			if at == none || int(at) == position || e.fit != fitsByName {
				continue
			}
			if winner := list[at]; winner.pattern.covers(e.pattern) && r.alwaysBeats(at, int32(position)) {
				shadowed[e.index] = winner.index
			}
		}
	}
	return shadowed
}

// rivals extends an index to determine whether one pattern always beats another. Patterns are identified by
// their position in weight order.
type rivals struct {
	*index
	lastPlain int32 // the heaviest pattern without "**", or -1
	// heaviest maps each prefix pattern (one that ends in "/**") to the heaviest prefix pattern that is longer,
	// or to -1 if there is none.
	heaviest map[int32]int32
}

func newRivals(ix *index) *rivals {
	r := &rivals{index: ix, lastPlain: -1, heaviest: map[int32]int32{}}
	for position, e := range ix.entries {
		if e.pattern.weight.doubles == 0 {
			r.lastPlain = int32(position)
		}
	}

	heaviest := int32(-1)
	for _, position := range ix.prefixes {
		r.heaviest[position] = heaviest
		heaviest = max(heaviest, position)
	}
	return r
}

// alwaysBeats reports whether p never wins when q also matches, regardless of which other patterns match.
func (r *rivals) alwaysBeats(q, p int32) bool {
	a, b := r.entries[q].pattern, r.entries[p].pattern
	switch {
	case a.weight.catchAll || b.weight.catchAll:
		return b.weight.catchAll && !a.weight.catchAll
	case a.weight.prefix && b.weight.prefix:
		return comparePrefix(a, b) < 0
	case a.weight.prefix && b.weight.doubles == 0:
		return false
	case b.weight.prefix && a.weight.doubles == 0:
		return true
	case q > p:
		return false
	case !a.weight.prefix:
		return true
	}
	// A pattern that eliminates q might itself lose to p.
	return r.lastPlain < p && r.heaviest[q] < p
}

// covers reports whether q matches every path that p does. It returns false when in doubt.
func (q *Pattern) covers(p *Pattern) bool {
	if !q.restLast && (p.restLast || endsWithSlash(q.text) != endsWithSlash(p.text)) {
		return false
	}

	if p.lastStar && !p.rest { // p also matches the empty string after a trailing slash
		last := len(p.segments) - 1
		coveredByRest := q.restLast && coversAll(q.segments, p.segments[:last])
		coveredByStar := q.lastStar && !q.rest
		if !coveredByRest && !coveredByStar {
			return false
		}
	}

	return coversAll(q.segments, p.segments)
}

// coversAll is like covers, but compares lists of segments. For a hundred segments, half of them "**", it takes
// a few thousand steps.
func coversAll(q, p []segment) bool {
	// row[j] says whether q[i:] covers p[j:].
	row := make([]bool, len(p)+1)
	row[len(p)] = true
	for i := len(q) - 1; i >= 0; i-- {
		next := make([]bool, len(p)+1)
		rest := q[i].kind == kindRest
		next[len(p)] = rest && row[len(p)]
		for j := len(p) - 1; j >= 0; j-- {
			if rest {
				next[j] = row[j] || next[j+1]
			} else {
				next[j] = p[j].kind != kindRest && row[j+1] && q[i].covers(&p[j])
			}
		}
		row = next
	}
	return row[0]
}

func (s *segment) covers(p *segment) bool {
	switch {
	case s.kind == kindAny:
		return true
	case p.kind == kindLiteral:
		return s.match(p.text, false)
	}
	return s.kind == p.kind && s.text == p.text
}

// Sample returns a path that matches the pattern, using words that are unlikely to appear in other patterns.
func (p *Pattern) Sample() string { return p.SampleWith("q7f3", 2) }

// SampleWith returns a path that matches the pattern, with a word for each wildcard and depth words for each "**".
func (p *Pattern) SampleWith(word string, depth int) string {
	var b strings.Builder
	for i := range p.segments {
		s := &p.segments[i]
		if s.kind == kindRest {
			b.WriteString(strings.Repeat("/"+word, depth))
			continue
		}

		b.WriteByte('/')
		switch s.kind {
		case kindLiteral:
			b.WriteString(s.text)
		case kindRegex:
			if tree, err := syntax.Parse(s.text, syntax.Perl); err == nil {
				sampleRegex(&b, tree)
			}
		default:
			b.WriteString(strings.NewReplacer("*", word, "?", "q").Replace(s.text))
		}
	}

	if b.Len() == 0 || endsWithSlash(p.text) {
		b.WriteByte('/')
	}
	return b.String()
}

// sampleRegex writes a string that matches re, provided that re is simple.
func sampleRegex(b *strings.Builder, re *syntax.Regexp) {
	switch re.Op {
	case syntax.OpLiteral:
		b.WriteString(string(re.Rune))
	case syntax.OpCharClass:
		if len(re.Rune) > 0 {
			b.WriteRune(max(re.Rune[0], min(re.Rune[len(re.Rune)-1], 'q')))
		}
	case syntax.OpAnyChar, syntax.OpAnyCharNotNL:
		b.WriteByte('q')
	case syntax.OpAlternate:
		sampleRegex(b, re.Sub[0])
	case syntax.OpRepeat:
		for range max(re.Min, 1) {
			sampleRegex(b, re.Sub[0])
		}
	default:
		for _, sub := range re.Sub {
			sampleRegex(b, sub)
		}
	}
}
