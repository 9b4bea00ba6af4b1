package route

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
)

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
	methods map[string]*index
}

// NewTable compiles the routes, whose order doesn't matter. The error lists every invalid route, one per line.
func NewTable(routes []Route) (*Table, error) {
	type key struct{ method, pattern string }
	seen := make(map[key]int, len(routes))
	entries := make(map[string][]entry)
	var problems []error
	for i, r := range routes {
		if r.Method == "" {
			problems = append(problems, fmt.Errorf("route %d (%s): no method: name the one it is for, such as GET", i, r.Pattern))
			continue
		}
		k := key{r.Method, r.Pattern}
		if before, twice := seen[k]; twice {
			problems = append(problems, fmt.Errorf("route %d: %s %s is route %d already: merge the two or remove one", i, r.Method, r.Pattern, before))
			continue
		}
		seen[k] = i
		p, err := Compile(r.Pattern)
		if err != nil {
			problems = append(problems, fmt.Errorf("route %d: %s %w", i, r.Method, err))
			continue
		}
		entries[r.Method] = append(entries[r.Method], entry{p, r.Index})
	}
	if len(problems) > 0 {
		return nil, errors.Join(problems...)
	}
	t := &Table{methods: make(map[string]*index, len(entries))}
	for method, list := range entries {
		// From here on, an entry's position represents its weight.
		slices.SortFunc(list, func(a, b entry) int { return compareWeight(a.pattern, b.pattern) })
		t.methods[method] = newIndex(list)
	}
	return t, nil
}

// Find returns the Index of the best route for the method and path. It only allocates if dozens of partial
// matches are active at once.
func (t *Table) Find(method, path string) (index int, ok bool) {
	ix := t.methods[method]
	if ix == nil || path == "" || path[0] != '/' {
		return 0, false
	}
	at := ix.find(path)
	if at == none {
		return 0, false
	}
	return ix.entries[at].index, true
}

// The constant none stands for a missing entry. It ranks after all real entries.
const none int32 = math.MaxInt32

// unbounded is more tokens than any path can have.
const unbounded int32 = math.MaxInt32 / 2

// entry is a pattern and the Index of its route.
type entry struct {
	pattern *Pattern
	index   int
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
	// A path can match below this node only if its number of remaining tokens is in [min, max]. kidMin and
	// kidMax are the same bounds for the node's children.
	min, max, kidMin, kidMax int32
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

// newIndex builds an index from entries sorted by weight.
func newIndex(entries []entry) *index {
	ix := &index{entries: entries, byText: make(map[string]int32, len(entries)), catchAll: none}
	ix.newNode()
	globs := make(map[globKey]int32)
	ranks := ix.rankPrefixes()
	for at, e := range entries {
		ix.byText[e.pattern.text] = int32(at)
		if e.pattern.weight.catchAll {
			ix.catchAll = int32(at)
			continue
		}
		ix.insert(int32(at), ranks[int32(at)], e.pattern, globs)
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
		return comparePrefix(ix.entries[a].pattern, ix.entries[b].pattern)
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

func (ix *index) insert(at, rank int32, p *Pattern, globs map[globKey]int32) {
	cur, wasRest := int32(0), false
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
		cur, wasRest = ix.child(cur, s, globs), false
	}
	accept := &ix.nodes[cur].accept
	if p.restLast || !endsWithSlash(p.text) {
		accept[0].add(at, rank, p)
	}
	if p.restLast || endsWithSlash(p.text) {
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
		n.kidMin, n.kidMax = unbounded, -1
		kid := func(k int32) {
			n.kidMin = min(n.kidMin, ix.nodes[k].min)
			n.kidMax = max(n.kidMax, ix.nodes[k].max)
		}
		for _, k := range n.literals {
			kid(k)
		}
		if n.any != 0 {
			kid(n.any)
		}
		for _, e := range n.globs {
			kid(e.to)
		}
		n.min, n.max = n.kidMin+1, n.kidMax+1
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

// Prefixes finds the longest literal prefix of a path. It compares whole segments, which it splits in the same
// way as Table. The zero value is empty, and Add must not be called after Find.
type Prefixes struct {
	nodes  []prefixNode // nodes[0] is the root
	nested bool         // one prefix starts with another
}

// prefixNode is a trie node. As an edge target, 0 means no node.
type prefixNode struct {
	next  map[string]int
	index int // the prefix's Index plus 1, or 0 if none ends here
}

// Prefix is the result of Find.
type Prefix struct {
	// Index is the value that was passed to Add.
	Index int
	// Length is the length of the prefix in bytes, 0 for the path "".
	Length int
	// Unclear is true if the path has an empty segment or a semicolon that could make other programs choose a
	// different prefix, where one prefix is nested in another.
	Unclear bool
}

// Add adds a prefix, which is empty or starts with a slash. It returns false if the prefix already exists.
func (p *Prefixes) Add(path string, index int) bool {
	if p.nodes == nil {
		p.nodes = []prefixNode{{}}
	}
	at, above := 0, false
	for start, end := nextToken(path, 0); start < end; start, end = nextToken(path, end) {
		above = above || p.nodes[at].index != 0
		next := p.nodes[at].next[path[start:end]]
		if next == 0 {
			next = len(p.nodes)
			if p.nodes[at].next == nil {
				p.nodes[at].next = map[string]int{}
			}
			p.nodes[at].next[path[start:end]] = next
			p.nodes = append(p.nodes, prefixNode{})
		}
		at = next
	}
	if p.nodes[at].index != 0 {
		return false
	}
	p.nodes[at].index = index + 1
	p.nested = p.nested || above || p.nodes[at].next != nil
	return true
}

// Find returns the longest prefix of path, which must start with a slash. It does not allocate.
func (p *Prefixes) Find(path string) (found Prefix, ok bool) {
	for at, end := 0, 0; len(p.nodes) > 0; {
		n := &p.nodes[at]
		if n.index != 0 {
			found.Index, found.Length, ok = n.index-1, end, true
		}
		if n.next == nil {
			break
		}
		start, stop := nextToken(path, end)
		token := path[start:stop]
		if start > end+1 || strings.IndexByte(token, ';') >= 0 {
			found.Unclear = p.nested
			break
		}
		if at = n.next[token]; at == 0 {
			break
		}
		end = stop
	}
	return found, ok
}
