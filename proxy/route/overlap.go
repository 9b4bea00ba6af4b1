package route

import (
	"cmp"
	"maps"
	"regexp"
	"regexp/syntax"
	"slices"
	"strings"
)

// Overlap is a pair of routes, given by their Index, that some request matches both of. The router prefers
// Winner.
type Overlap struct{ Winner, Loser int }

// Overlaps lists the overlapping routes of a guarded table, sorted by Winner and then Loser. Like the table, it
// disregards letter case and ";" parameters, except between two spellings of the same pattern. When in doubt, it
// reports an overlap. It ignores invalid routes.
func Overlaps(routes []Route) []Overlap {
	o := overlaps{found: map[Overlap]bool{}, heads: map[shape]bool{}, programs: map[string]*syntax.Prog{}}
	var all []*contender
	changes := Folding(0)
	for _, r := range routes {
		if p, err := Compile(r.Pattern); err == nil {
			c := &contender{Route: r, pattern: p, shape: p.shape()}
			all = append(all, c)
			changes |= p.foldable()
			if r.Method == "HEAD" {
				o.heads[c.shape] = true
			}
		}
	}

	cache := foldCache{}
	for _, f := range slices.Compact([]Folding{FoldCase, FoldCase | changes}) {
		root := &branch{}
		for _, c := range all {
			p := cache.fold(c.pattern, f)
			root.add(form{c, p.segments, p.shape()})
			if p.lastStar && !p.rest { // see Pattern.match
				root.add(form{c, p.segments[:len(p.segments)-1], p.shape()})
			}
		}
		o.walk(root, root)
	}

	return slices.SortedFunc(maps.Keys(o.found), func(a, b Overlap) int {
		return cmp.Or(cmp.Compare(a.Winner, b.Winner), cmp.Compare(a.Loser, b.Loser))
	})
}

// overlaps is the state of Overlaps.
type overlaps struct {
	found map[Overlap]bool
	// heads holds the patterns that have a HEAD route.
	heads map[shape]bool
	// programs caches compiled segments by their expression.
	programs map[string]*syntax.Prog
}

// contender is a compiled route.
type contender struct {
	Route
	pattern *Pattern
	shape   shape
}

// form is a sequence of folded segments that a route matches.
type form struct {
	*contender
	segments []segment
	folded   shape
}

// branch is a node of a coarse trie, which saves comparing every route with every other. All wildcard segments
// share one edge, and a pattern is only followed up to its first "**".
type branch struct {
	literals map[string]*branch
	wild     *branch
	// ends holds the forms that end here, and rests those that continue with "**".
	ends, rests []form
}

func (b *branch) add(f form) {
	for i := range f.segments {
		switch s := &f.segments[i]; s.kind {
		case kindRest:
			b.rests = append(b.rests, f)
			return
		case kindLiteral:
			if b.literals == nil {
				b.literals = map[string]*branch{}
			}
			if b.literals[s.text] == nil {
				b.literals[s.text] = &branch{}
			}
			b = b.literals[s.text]
		default:
			if b.wild == nil {
				b.wild = &branch{}
			}
			b = b.wild
		}
	}
	b.ends = append(b.ends, f)
}

// walk compares the forms at and below two branches that the same path may reach. Every pair of branches is
// visited in both orders.
func (o *overlaps) walk(a, b *branch) {
	if a == nil || b == nil {
		return
	}

	o.compare(a.ends, b.ends)
	if len(a.rests) > 0 {
		o.compareBelow(a.rests, b)
	}

	smaller, larger := a, b
	if len(smaller.literals) > len(larger.literals) {
		smaller, larger = larger, smaller
	}
	for text := range smaller.literals {
		o.walk(a.literals[text], b.literals[text])
	}

	if a.wild != nil {
		for _, child := range b.literals {
			o.walk(a.wild, child)
		}
	}
	if b.wild != nil {
		for _, child := range a.literals {
			o.walk(child, b.wild)
		}
	}
	o.walk(a.wild, b.wild)
}

func (o *overlaps) compareBelow(rests []form, b *branch) {
	o.compare(rests, b.ends)
	o.compare(rests, b.rests)
	for _, child := range b.literals {
		o.compareBelow(rests, child)
	}
	if b.wild != nil {
		o.compareBelow(rests, b.wild)
	}
}

func (o *overlaps) compare(some, others []form) {
	for i := range some {
		for j := range others {
			a, b := &some[i], &others[j]
			if a.contender == b.contender || !o.shareMethod(a.contender, b.contender) || !o.sharePath(a, b) {
				continue
			}
			if b.beats(a) {
				a, b = b, a
			}
			o.found[Overlap{a.Index, b.Index}] = true
		}
	}
}

func (o *overlaps) shareMethod(a, b *contender) bool {
	takesHead := func(get, head *contender) bool {
		return get.Method == "GET" && head.Method == "HEAD" && !o.heads[get.shape]
	}
	return a.Method == b.Method || a.Method == AnyMethod || b.Method == AnyMethod || takesHead(a, b) || takesHead(b, a)
}

func (o *overlaps) sharePath(a, b *form) bool {
	switch {
	case a.shape.outline == b.shape.twin() && !a.pattern.restLast:
		return false // both forms are declared, so each keeps its own paths
	case a.folded == b.folded && a.Method == b.Method: // see view.merged
		return o.intersect(a.pattern.segments, b.pattern.segments)
	}
	return o.intersect(a.segments, b.segments)
}

// beats reports whether the router prefers f if both match. See index.find and index.best.
func (f *form) beats(g *form) bool {
	a, b := f.pattern, g.pattern
	switch {
	case f.folded == g.folded && f.Method != g.Method:
		return g.Method == AnyMethod || f.Method == "HEAD"
	case a.literal != b.literal:
		return a.literal
	case a.weight.prefix && b.weight.prefix:
		return comparePrefix(a, b) < 0
	case a.weight.prefix && b.weight.doubles == 0:
		return false
	case b.weight.prefix && a.weight.doubles == 0:
		return true
	}
	return compareWeight(a, b) < 0
}

// intersect reports whether some path matches both lists of segments.
func (o *overlaps) intersect(a, b []segment) bool {
	// Outside of the first and last "**", segments pair up one to one.
	for len(a) > 0 && len(b) > 0 && a[0].kind != kindRest && b[0].kind != kindRest {
		if !o.shareToken(&a[0], &b[0]) {
			return false
		}
		a, b = a[1:], b[1:]
	}
	for len(a) > 0 && len(b) > 0 && a[len(a)-1].kind != kindRest && b[len(b)-1].kind != kindRest {
		if !o.shareToken(&a[len(a)-1], &b[len(b)-1]) {
			return false
		}
		a, b = a[:len(a)-1], b[:len(b)-1]
	}

	isRest := func(s segment) bool { return s.kind == kindRest }
	if !slices.ContainsFunc(a, isRest) {
		a, b = b, a
	}
	switch {
	case !slices.ContainsFunc(a, isRest):
		return len(a) == 0 && len(b) == 0
	case slices.ContainsFunc(b, isRest):
		return true // each can absorb what the other requires
	}

	// Now a starts and ends with "**", so its other segments must occur in b in the same order.
	for i := range a {
		if a[i].kind == kindRest {
			continue
		}
		for len(b) > 0 && !o.shareToken(&a[i], &b[0]) {
			b = b[1:]
		}
		if len(b) == 0 {
			return false
		}
		b = b[1:]
	}
	return true
}

// shareToken reports whether some token matches both segments, neither of which is "**".
func (o *overlaps) shareToken(a, b *segment) bool {
	if a.kind > b.kind {
		a, b = b, a
	}
	switch {
	case a.kind == kindLiteral:
		return b.match(a.text, false)
	case a.kind == kindAny || a.text == b.text:
		return true
	case b.kind == kindGlob:
		return (strings.HasPrefix(a.prefix, b.prefix) || strings.HasPrefix(b.prefix, a.prefix)) &&
			(strings.HasSuffix(a.suffix, b.suffix) || strings.HasSuffix(b.suffix, a.suffix))
	}

	p, q := o.program(a), o.program(b)
	return p == nil || q == nil || shareString(p, q)
}

var globToRegex = strings.NewReplacer(`\*`, ".*", `\?`, ".")

// program compiles a glob or regex segment. It returns nil if that fails.
func (o *overlaps) program(s *segment) *syntax.Prog {
	expr := s.text
	if s.kind == kindGlob {
		expr = globToRegex.Replace(regexp.QuoteMeta(expr))
	}

	p, ok := o.programs[expr]
	if !ok {
		if tree, err := syntax.Parse(expr, syntax.Perl); err == nil {
			p, _ = syntax.Compile(tree.Simplify())
		}
		o.programs[expr] = p
	}
	return p
}

// shareString runs two programs in lockstep to find out whether some string matches both in full. It assumes
// that assertions such as \b hold.
func shareString(p, q *syntax.Prog) bool {
	type state struct{ p, q uint32 }
	seen := map[state]bool{}
	for todo := []state{{uint32(p.Start), uint32(q.Start)}}; len(todo) > 0; {
		at := todo[len(todo)-1]
		todo = todo[:len(todo)-1]
		if seen[at] {
			continue
		}
		seen[at] = true

		a, b := &p.Inst[at.p], &q.Inst[at.q]
		switch {
		case a.Op == syntax.InstMatch && b.Op == syntax.InstMatch:
			return true
		case forks(a):
			todo = append(todo, state{a.Out, at.q}, state{a.Arg, at.q})
		case skips(a):
			todo = append(todo, state{a.Out, at.q})
		case forks(b):
			todo = append(todo, state{at.p, b.Out}, state{at.p, b.Arg})
		case skips(b):
			todo = append(todo, state{at.p, b.Out})
		case startsWithin(a, b) || startsWithin(b, a):
			todo = append(todo, state{a.Out, b.Out})
		}
	}
	return false
}

func forks(i *syntax.Inst) bool { return i.Op == syntax.InstAlt || i.Op == syntax.InstAltMatch }

func skips(i *syntax.Inst) bool {
	return i.Op == syntax.InstCapture || i.Op == syntax.InstEmptyWidth || i.Op == syntax.InstNop
}

// startsWithin reports whether b accepts the first character of one of the ranges that a accepts. If two
// instructions share a character, this is true in at least one direction.
func startsWithin(a, b *syntax.Inst) bool {
	if len(a.Rune) > 0 && len(b.Rune) > 0 && syntax.Flags(a.Arg)&syntax.FoldCase != 0 {
		return true
	}
	for i := 0; i < len(a.Rune); i += 2 {
		if b.MatchRune(a.Rune[i]) {
			return true
		}
	}
	return false
}
