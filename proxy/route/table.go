package route

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
)

// Route is one endpoint: a method, the pattern of its path, and what Find
// returns for it.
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

// NewTable compiles the routes. Every route that is wrong is in the error, one
// to a line. The order of the routes has no meaning.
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
		// From here on the place in the list stands for the weight.
		slices.SortFunc(list, func(a, b entry) int { return compareWeight(a.pattern, b.pattern) })
		t.methods[method] = newIndex(list)
	}
	return t, nil
}

// Find returns the Index of the route of exactly this method whose pattern is
// the best of those that match path. It does not allocate unless a path and
// the patterns are such that dozens of partial matches go on side by side.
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

// none is no entry: worse than any.
const none int32 = math.MaxInt32

// unbounded is a number of tokens that no path reaches.
const unbounded int32 = math.MaxInt32 / 2

// entry is a pattern and the Index of its route.
type entry struct {
	pattern *Pattern
	index   int
}

// index holds the patterns of one method as a trie over their segments. Two
// segments that match the same tokens are one edge: /a/{id}/b and /a/*/c share
// their first two.
type index struct {
	entries  []entry          // by weight, so that of two the smaller place is better
	byText   map[string]int32 // places in entries
	catchAll int32            // the entry of /**, or none
	prefixes []int32          // places of those that end in "/**", the longest first
	nodes    []node           // nodes[0] is the root
}

// node is what the segments from the root to it have matched. Node numbers of
// 0 mean "no node", for nothing leads back to the root.
type node struct {
	literals map[string]int32
	any      int32
	globs    []edge // tried one after the other
	rest     int32  // behind a "**"
	// accept is what matches when the path ends here: [1] if it does so with a
	// slash, [0] if not. A rest node has the same in both.
	accept [2]found
	// With fewer than min or more than max tokens to go nothing below can
	// match. kidMin and kidMax are the same for the nodes one token on.
	min, max, kidMin, kidMax int32
}

type edge struct {
	segment *segment
	to      int32
}

// found is the best entry of each of the three kinds of pattern that have
// to be told apart.
type found struct {
	plain  int32 // the place of one without "**" in the text
	prefix int32 // of one that ends in "/**", as an index into prefixes
	other  int32 // the place of any other
}

var foundNothing = found{none, none, none}

// add takes in the entry at a place; rank is its index in prefixes, if it has one.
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

// best: a pattern that ends in "/**" loses to any without "**"; of several such
// patterns the longest stands for them; else the weights decide.
func (ix *index) best(f found) int32 {
	switch {
	case f.plain != none:
		return min(f.plain, f.other)
	case f.prefix != none:
		return min(ix.prefixes[f.prefix], f.other)
	}
	return f.other
}

// newIndex takes entries in the order of their weight.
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

// rankPrefixes fills in prefixes and returns the index of each place in it.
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

// globKey finds the edge for a segment without a search among its siblings.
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

// measure fills in the bounds, from the leaves up: a child always has a higher
// number than its parent.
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

// Prefixes finds the longest of several literal paths that a path begins with. It
// compares whole segments and takes paths apart as a Table does. The zero value has no
// path. Add must not be called once Find is.
type Prefixes struct {
	nodes  []prefixNode // nodes[0] is the root
	nested bool         // one of the paths begins with another one
}

// prefixNode is what the segments from the root to it spell. A node number of 0 means
// "no node".
type prefixNode struct {
	next  map[string]int
	index int // what Find returns, plus 1; 0: no path ends here
}

// Prefix is what Find has found.
type Prefix struct {
	// Index is what Add was given.
	Index int
	// Length is the length of the prefix in bytes, 0 for the path "".
	Length int
	// Unclear says that programs could read the beginning of the path differently, and
	// so come to another one of nested prefixes: a segment is empty or has a semicolon.
	Unclear bool
}

// Add takes in a path: "", or segments with a slash in front of each. It reports false,
// and changes nothing, if the path is there already.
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

// Find returns the longest prefix of a path that begins with a slash. It does not
// allocate.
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
