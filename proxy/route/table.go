package route

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"
)

// AnyMethod is the Method of a route that takes every method.
const AnyMethod = ""

// Route is an endpoint's method and path pattern, together with the Index that Find returns when the route
// matches.
type Route struct {
	Method  string
	Pattern string
	Index   int
}

// Table finds the endpoint that matches a request best. It is immutable and
// safe for concurrent use.
type Table struct {
	methods map[string]*views
	// other serves the methods that no route names. It is nil unless there is a route for AnyMethod.
	other *views
	// patterns holds the compiled patterns by Index.
	patterns map[int]*Pattern
}

// NewTable compiles the routes, whose order doesn't matter. The error lists every invalid route, one per line.
func NewTable(routes []Route) (*Table, error) { return newTable(routes, false) }

// NewGuardedTable is like NewTable, but keeps requests from reaching a wider route by respelling a narrower
// one. A GET route also takes HEAD, a trailing slash only matters if both forms have a route, and
// Table.Ambiguous detects the remaining spellings.
func NewGuardedTable(routes []Route) (*Table, error) { return newTable(routes, true) }

// compileRoutes returns the routes' entries by method, and their patterns by Index.
func compileRoutes(routes []Route) (byMethod, map[int]*Pattern, error) {
	type key struct{ method, pattern string }
	seen := make(map[key]int, len(routes))
	declared := byMethod{}
	patterns := make(map[int]*Pattern, len(routes))
	var problems []error

	for i, r := range routes {
		k := key{r.Method, r.Pattern}
		if before, duplicate := seen[k]; duplicate {
			problems = append(problems,
				fmt.Errorf("route %d: %s %s duplicates route %d: merge the two or remove one", i, r.Method, r.Pattern, before))
			continue
		}
		seen[k] = i

		p, err := Compile(r.Pattern)
		if err != nil {
			problems = append(problems, fmt.Errorf("route %d: %s %w", i, r.Method, err))
			continue
		}
		declared[r.Method] = append(declared[r.Method], entry{pattern: p, index: r.Index})
		patterns[r.Index] = p
	}

	if len(problems) > 0 {
		return nil, nil, errors.Join(problems...)
	}
	return declared, patterns, nil
}

func newTable(routes []Route, guarded bool) (*Table, error) {
	declared, patterns, err := compileRoutes(routes)
	if err != nil {
		return nil, err
	}
	if guarded && declared["GET"] != nil && declared["HEAD"] == nil {
		declared["HEAD"] = []entry{}
	}

	t := &Table{methods: make(map[string]*views, len(declared)), patterns: patterns}
	folded := foldCache{}
	for method := range declared {
		v := &views{exact: newIndex(declared.serving(method, guarded), guarded)}
		if guarded {
			v.addFolded(folded)
		}
		if method == AnyMethod {
			t.other = v
		} else {
			t.methods[method] = v
		}
	}
	return t, nil
}

// byMethod holds the entries that were declared for each method.
type byMethod map[string][]entry

// serving returns the entries that compete for a method's requests, sorted by weight. Of two entries with equal
// patterns, it keeps the one whose method fits better.
func (m byMethod) serving(method string, guarded bool) []entry {
	list := slices.Clone(m[method])
	borrow := func(from string, fit methodFit) {
		for _, e := range m[from] {
			e.fit = fit
			list = append(list, e)
		}
	}

	if guarded && method == "HEAD" {
		borrow("GET", fitsAsGet)
	}
	if method != AnyMethod {
		borrow(AnyMethod, fitsAsAny)
	}
	if len(list) > len(m[method]) {
		list = withoutWorseFits(list)
	}

	// From here on, an entry's position represents its weight.
	slices.SortStableFunc(list, func(a, b entry) int { return compareWeight(a.pattern, b.pattern) })
	return list
}

// methodFit says why an entry competes for a method. Lower is better.
type methodFit uint8

const (
	fitsByName methodFit = iota
	fitsAsGet
	fitsAsAny
)

// withoutWorseFits removes each entry for which there is one with an equal pattern and a better fit.
func withoutWorseFits(list []entry) []entry {
	best := make(map[shape]methodFit, len(list))
	for _, e := range list {
		k := e.pattern.shape()
		if fit, ok := best[k]; !ok || e.fit < fit {
			best[k] = e.fit
		}
	}
	return slices.DeleteFunc(list, func(e entry) bool { return e.fit > best[e.pattern.shape()] })
}

// Pattern returns the pattern of the route with the given Index, or nil if there is none.
func (t *Table) Pattern(index int) *Pattern { return t.patterns[index] }

// TakesAnyMethod reports whether the table has a route for AnyMethod.
func (t *Table) TakesAnyMethod() bool { return t.other != nil }

func (t *Table) views(method string) *views {
	if v := t.methods[method]; v != nil {
		return v
	}
	return t.other
}

// Find returns the Index of the best route for the method and path. It only allocates if dozens of partial
// matches are active at once.
func (t *Table) Find(method, path string) (index int, ok bool) {
	v := t.views(method)
	if v == nil || path == "" || path[0] != '/' {
		return 0, false
	}

	at := v.exact.find(path)
	if at == none {
		return 0, false
	}
	return v.exact.entries[at].index, true
}

// The constant none stands for a missing entry. It ranks after all real entries.
const none int32 = math.MaxInt32

// unbounded is more tokens than any path can have.
const unbounded int32 = math.MaxInt32 / 2

// entry is a pattern and the Index of its route.
type entry struct {
	pattern *Pattern
	index   int
	fit     methodFit
}

// index stores one method's patterns in a trie of segments. Equivalent segments share an edge, so /a/{id}/b and
// /a/*/c share their first two edges.
type index struct {
	entries  []entry          // sorted by weight, best first
	byText   map[string]int32 // positions in entries
	catchAll int32            // the entry of /**, or none
	prefixes []int32          // positions of the patterns that end in "/**", longest first
	nodes    []node           // nodes[0] is the root
}

// node is a trie node. As an edge target, 0 means no node, because nothing points to the root.
type node struct {
	literals map[string]int32
	any      int32
	globs    []edge // tried in sequence
	rest     int32  // the node after a "**"
	// accept holds the matches for a path that ends at this node: accept[0] without a trailing slash, and
	// accept[1] with one. Both are the same for the node after a "**".
	accept [2]found
	// A path can match below this node only if its number of remaining tokens is in [min, max]. childMin and
	// childMax are the same bounds for the node's children.
	min, max, childMin, childMax int32
}

type edge struct {
	segment *segment
	to      int32
}

// found holds the best match of each of the three kinds of pattern. See compareWeight.
type found struct {
	plain  int32 // position of the best pattern without "**"
	prefix int32 // index in prefixes of the best one that ends in "/**"
	other  int32 // position of the best other pattern
}

var foundNothing = found{none, none, none}

// add records a matching entry, given its position in entries. For a prefix pattern, rank is its index in
// prefixes.
func (f *found) add(at, rank int32, p *Pattern) {
	switch {
	case p.weight.doubles == 0:
		f.plain = min(f.plain, at)
	case p.weight.prefix:
		f.prefix = min(f.prefix, rank)
	default:
		f.other = min(f.other, at)
	}
}

func (f *found) merge(g found) {
	f.plain = min(f.plain, g.plain)
	f.prefix = min(f.prefix, g.prefix)
	f.other = min(f.other, g.other)
}

// best picks the winner. A pattern that ends in "/**" loses to any pattern without "**", and otherwise the
// weights decide.
func (ix *index) best(f found) int32 {
	switch {
	case f.plain != none:
		return min(f.plain, f.other)
	case f.prefix != none:
		return min(ix.prefixes[f.prefix], f.other)
	}
	return f.other
}

// newIndex builds an index from entries sorted by weight. If guarded is true, a pattern also takes the paths of
// its twin, which differs in the trailing slash, unless that twin is among the entries.
func newIndex(entries []entry, guarded bool) *index {
	ix := &index{entries: entries, byText: make(map[string]int32, len(entries)), catchAll: none}
	ix.newNode()
	globs := make(map[globKey]int32)
	ranks := ix.rankPrefixes()

	var declared map[outline]bool
	if guarded {
		declared = make(map[outline]bool, len(entries))
		for _, e := range entries {
			declared[e.pattern.outline()] = true
		}
	}

	for at, e := range entries {
		p := e.pattern
		twin := guarded && len(p.segments) > 0 && !declared[p.outline().twin()]
		// In a guarded index, a path that spells out a pattern's wildcards gets no special treatment.
		if !guarded || p.literal {
			ix.byText[p.text] = int32(at)
		}
		if twin && p.literal {
			ix.byText[twinText(p.text)] = int32(at)
		}

		if p.weight.catchAll {
			ix.catchAll = int32(at)
			continue
		}
		ix.insert(int32(at), ranks[int32(at)], p, twin, globs)
	}

	ix.measure()
	return ix
}

// rankPrefixes fills in prefixes and returns the inverse mapping.
func (ix *index) rankPrefixes() map[int32]int32 {
	for at, e := range ix.entries {
		if e.pattern.weight.prefix {
			ix.prefixes = append(ix.prefixes, int32(at))
		}
	}

	slices.SortFunc(ix.prefixes, func(a, b int32) int {
		// This is comparePrefix, given that the entries are sorted by weight.
		lengthA := ix.entries[a].pattern.weight.length
		lengthB := ix.entries[b].pattern.weight.length
		return cmp.Or(cmp.Compare(lengthB, lengthA), cmp.Compare(a, b))
	})

	ranks := make(map[int32]int32, len(ix.prefixes))
	for rank, at := range ix.prefixes {
		ranks[at] = int32(rank)
	}
	return ranks
}

func (ix *index) newNode() int32 {
	ix.nodes = append(ix.nodes, node{accept: [2]found{foundNothing, foundNothing}})
	return int32(len(ix.nodes) - 1)
}

// globKey identifies an edge, to avoid a linear search among its siblings.
type globKey struct {
	from int32
	kind segmentKind
	text string
}

func (ix *index) insert(at, rank int32, p *Pattern, twin bool, globs map[globKey]int32) {
	cur := int32(0)
	wasRest := false
	for i := range p.segments {
		s := &p.segments[i]
		if s.kind == kindRest {
			if !wasRest { // ** and **/** match the same
				cur = ix.restChild(cur)
			}
			wasRest = true
			continue
		}

		if i == len(p.segments)-1 && p.lastStar && !p.rest {
			ix.nodes[cur].accept[1].add(at, rank, p) // see Pattern.match
		}
		cur = ix.child(cur, s, globs)
		wasRest = false
	}

	accept := &ix.nodes[cur].accept
	if p.restLast || twin || !endsWithSlash(p.text) {
		accept[0].add(at, rank, p)
	}
	if p.restLast || twin || endsWithSlash(p.text) {
		accept[1].add(at, rank, p)
	}
}

func (ix *index) restChild(cur int32) int32 {
	if ix.nodes[cur].rest == 0 {
		to := ix.newNode()
		ix.nodes[cur].rest = to
	}
	return ix.nodes[cur].rest
}

func (ix *index) child(cur int32, s *segment, globs map[globKey]int32) int32 {
	var to int32
	switch n := &ix.nodes[cur]; s.kind {
	case kindLiteral:
		to = n.literals[s.text]
	case kindAny:
		to = n.any
	default:
		to = globs[globKey{cur, s.kind, s.text}]
	}
	if to != 0 {
		return to
	}

	to = ix.newNode()
	switch n := &ix.nodes[cur]; s.kind {
	case kindLiteral:
		if n.literals == nil {
			n.literals = make(map[string]int32)
		}
		n.literals[s.text] = to
	case kindAny:
		n.any = to
	default:
		globs[globKey{cur, s.kind, s.text}] = to
		n.globs = append(n.globs, edge{s, to})
	}
	return to
}

// measure computes the token bounds from the leaves up, relying on children having higher numbers than their
// parents.
func (ix *index) measure() {
	for i := len(ix.nodes) - 1; i >= 0; i-- {
		n := &ix.nodes[i]
		n.childMin = unbounded
		n.childMax = -1
		include := func(child int32) {
			n.childMin = min(n.childMin, ix.nodes[child].min)
			n.childMax = max(n.childMax, ix.nodes[child].max)
		}
		for _, child := range n.literals {
			include(child)
		}
		if n.any != 0 {
			include(n.any)
		}
		for _, e := range n.globs {
			include(e.to)
		}

		n.min = n.childMin + 1
		n.max = n.childMax + 1
		if n.accept[0] != foundNothing || n.accept[1] != foundNothing {
			n.min = 0
		}
		if n.rest != 0 {
			n.min = min(n.min, ix.nodes[n.rest].min)
			n.max = unbounded
		}
		n.max = min(n.max, unbounded)
	}
}
