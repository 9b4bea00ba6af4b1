package overlay

import (
	"fmt"
	"strings"

	"github.com/theory/jsonpath"
	"github.com/theory/jsonpath/spec"
)

// This file evaluates JSONPath queries within resource limits. The library parses queries and tests filter
// conditions, but it cannot be interrupted, and a short query such as $..*..*..* can select billions of values.
// We therefore walk the document ourselves. If a filter contains queries, we first run those within a budget,
// and only then let the library run them.

// Limits per JSONPath query.
const (
	maxQueryBytes   = 1 << 20
	maxQueryNesting = 32
	// maxSelected bounds the values that a segment selects, counting duplicates.
	maxSelected = 2_000_000
	// maxOpened limits memory by bounding the values that are expanded into nodes, across all actions.
	maxOpened = 2_000_000
	// maxSteps limits CPU time. One step costs about as much as visiting one value.
	maxSteps = 30_000_000
	// regexpSteps is the fixed cost of calling match or search. The matcher adds a cost that depends on the
	// arguments.
	regexpSteps = 10
	// decodedObjectValues is the memory cost of a small Go map, in the same unit as maxOpened.
	decodedObjectValues = 2
)

// limitError means that a JSONPath exceeds a resource limit, even though it may be valid.
type limitError string

func (e limitError) Error() string { return string(e) }

// query is a parsed JSONPath.
type query struct {
	*spec.PathQuery
	// relative is set for a filter query that starts with @. The compared flag is set if the query follows a
	// comparison operator.
	relative, compared bool
	filters            map[*spec.FilterSelector]*filter
	// matcher is only set in the outermost query.
	matcher *matcher
}

// filter describes the cost of testing one value against a filter selector.
type filter struct {
	queries []*query
	steps   int // excluding the queries
	// usesRoot is true if the filter, or one inside it, has a query that starts with $.
	usesRoot bool
	// usesAll is false if the filter reads only the fields listed in names, as most filters do.
	usesAll bool
	names   []string
}

func (f *filter) add(q *query) {
	f.queries = append(f.queries, q)
	f.usesRoot = f.usesRoot || !q.relative
	for _, nested := range q.filters {
		f.usesRoot = f.usesRoot || nested.usesRoot
	}

	if !q.relative {
		return
	}
	if segments := q.Segments(); len(segments) > 0 && !segments[0].IsDescendant() && len(segments[0].Selectors()) == 1 {
		if name, ok := segments[0].Selectors()[0].(spec.Name); ok {
			f.names = append(f.names, string(name))
			return
		}
	}
	f.usesAll = true
}

var standardParser = jsonpath.NewParser()

func parseQuery(text string) (*query, error) {
	if len(text) > maxQueryBytes {
		return nil, limitError(fmt.Sprintf("is too long: a JSONPath can have at most %d MiB", maxQueryBytes>>20))
	}
	depth := 0
	for i := 0; i < len(text); i = nextToken(text, i) {
		depth += nesting(text[i])
		if depth > maxQueryNesting {
			return nil, limitError(fmt.Sprintf("is nested too deeply: a JSONPath can have at most %d levels of brackets and "+
				"parentheses", maxQueryNesting))
		}
	}

	if !strings.Contains(text, "match") && !strings.Contains(text, "search") {
		return compile(standardParser, text)
	}
	m := &matcher{patterns: map[patternKey]pattern{}}
	q, err := compile(m.parser(), text)
	if err == nil {
		q.matcher = m
	}
	return q, err
}

// compile parses a query and the queries in its filters.
func compile(parser *jsonpath.Parser, text string) (*query, error) {
	path, err := parser.Parse(text)
	if err != nil {
		return nil, err
	}
	filters, err := findFilters(parser, text)
	if err != nil {
		return nil, err
	}

	q := &query{PathQuery: path.Query()}
	if filters != nil {
		q.filters = map[*spec.FilterSelector]*filter{}
	}
	for _, segment := range q.Segments() {
		for _, selector := range segment.Selectors() {
			if f, ok := selector.(*spec.FilterSelector); ok {
				q.filters[f] = filters[0]
				filters = filters[1:]
			}
		}
	}
	return q, nil
}

// findFilters describes a query's filters in order. The library does not expose all of their nested queries, so
// findFilters looks for them in the text, where each question mark starts the next filter.
func findFilters(parser *jsonpath.Parser, text string) ([]*filter, error) {
	var filters []*filter
	var previous byte
	for i := 0; i < len(text); {
		end := nextToken(text, i)
		switch c := text[i]; {
		case c == '?':
			filters = append(filters, &filter{steps: 1})
		case len(filters) == 0:
		case c == '@' || c == '$':
			end = queryEnd(text, i)
			inner, err := compile(parser, "$"+text[i+1:end])
			if err != nil {
				return nil, err
			}
			inner.relative = c == '@'
			inner.compared = strings.IndexByte("=<>", previous) >= 0
			filters[len(filters)-1].add(inner)
		case strings.HasPrefix(text[i:], "match(") || strings.HasPrefix(text[i:], "search("):
			filters[len(filters)-1].steps += regexpSteps
		case c == '|' || c == '&':
			filters[len(filters)-1].steps++
		default:
			filters[len(filters)-1].steps += (end - i) / 64 // a long string
		}

		if text[i] > ' ' {
			previous = text[i]
		}
		i = end
	}
	return filters, nil
}

// nextToken returns the position after the string literal or the single byte at i.
func nextToken(text string, i int) int {
	quote := text[i]
	if quote != '\'' && quote != '"' {
		return i + 1
	}
	for i++; i < len(text) && text[i] != quote; i++ {
		if text[i] == '\\' {
			i++
		}
	}
	return min(i+1, len(text))
}

func nesting(c byte) int {
	switch c {
	case '[', '(':
		return 1
	case ']', ')':
		return -1
	}
	return 0
}

// queryEnd returns the position after the query that starts at i, inside a filter.
func queryEnd(text string, i int) int {
	for depth := 0; i < len(text); i = nextToken(text, i) {
		if depth == 0 && strings.IndexByte("]),=!<>&|", text[i]) >= 0 {
			break
		}
		depth += nesting(text[i])
	}
	return len(strings.TrimRight(text[:i], " \t\r\n"))
}

// evaluation is one run of a JSONPath over a document.
type evaluation struct {
	root *node
	// steps counts our own work, and repeated counts how much of that work the library does a second time.
	steps, repeated int
	opened          int
	err             error
}

// selectFrom returns the distinct values that the query selects in a document.
func (q *query) selectFrom(root *node) ([]*node, error) {
	e := evaluation{root: root, opened: root.from.opened} // the nodes of earlier actions are still in memory
	found := e.run(q, root)
	if e.err != nil || len(found) < 2 {
		return found, e.err
	}

	seen := make(map[*node]bool, len(found))
	unique := found[:0]
	for _, n := range found {
		if !seen[n] {
			seen[n] = true
			unique = append(unique, n)
		}
	}
	return unique, nil
}

// spend accounts for work, and reports whether the evaluation may continue.
func (e *evaluation) spend(steps int) bool {
	e.steps += steps
	if e.steps+e.repeated > maxSteps && e.err == nil {
		e.err = limitError(fmt.Sprintf("is too expensive: a JSONPath can take at most %d steps; use fewer wildcards, "+
			"filters and .. segments", maxSteps))
	}
	return e.err == nil
}

// open expands a value. It returns true if the value is an object or list and the evaluation may continue.
func (e *evaluation) open(n *node) bool {
	if !n.opened && n.isContainer() && e.err == nil && e.hold(countParts(n.json)) {
		n.open()
	}
	return n.opened && e.err == nil
}

// hold accounts for the memory that values will need, before it is allocated. It reports whether the evaluation
// may continue.
func (e *evaluation) hold(values int) bool {
	e.opened += values
	if e.opened > maxOpened && e.err == nil {
		e.err = limitError(fmt.Sprintf("searches too much of the document: overlays can look at no more than %d "+
			"different values", maxOpened))
	}
	return e.err == nil
}

// countParts returns the number of fields or items in a JSON object or list. An empty one counts as 1.
func countParts(json string) int {
	count := 1
	for i, depth := 0, 0; i < len(json); i = nextToken(json, i) {
		switch json[i] {
		case '{', '[':
			depth++
		case '}', ']':
			depth--
		case ',':
			if depth == 1 {
				count++
			}
		}
	}
	return count
}

// value returns n.value, or nil if decoding it would exceed maxOpened.
func (e *evaluation) value(n *node) any {
	if n.decoded == nil && e.open(n) && (!n.isObject() || e.hold(decodedObjectValues)) {
		for _, part := range n.parts() {
			e.value(part)
		}
	}
	if e.err != nil {
		return nil
	}
	return n.value()
}

func (e *evaluation) run(q *query, start *node) []*node {
	if q.matcher != nil {
		q.matcher.evaluation = e
	}
	if !q.relative {
		start = e.root
	}

	segments := q.Segments()
	if len(segments) == 0 {
		return []*node{start}
	}
	found := e.segment(nil, q, segments[0], start)
	for _, segment := range segments[1:] {
		var next []*node
		for _, n := range found {
			next = e.segment(next, q, segment, n)
		}
		found = next
		if !e.spend(1) {
			return nil
		}
	}
	return found
}

// segment appends the values that a segment selects in n.
func (e *evaluation) segment(found []*node, q *query, segment *spec.Segment, n *node) []*node {
	if !e.spend(1) || !e.open(n) {
		return found
	}

	for _, selector := range segment.Selectors() {
		before := len(found)
		found = e.selector(found, q, selector, n)
		if len(found) > maxSelected && e.err == nil {
			e.err = limitError(fmt.Sprintf("selects too much: a JSONPath can select at most %d values, counting duplicates; "+
				"use fewer wildcards and .. segments", maxSelected))
		}
		if !e.spend(1 + len(found) - before) {
			return found
		}
	}

	if segment.IsDescendant() {
		for _, part := range n.parts() {
			found = e.segment(found, q, segment, part)
		}
	}
	return found
}

// selector appends the values that a selector selects in an object or list.
func (e *evaluation) selector(found []*node, q *query, selector spec.Selector, n *node) []*node {
	switch s := selector.(type) {
	case spec.Name:
		if m := n.exactField(string(s)); m != nil {
			found = append(found, m)
		}

	case spec.WildcardSelector:
		found = append(found, n.parts()...)

	case spec.Index:
		items, i := n.items(), int(s)
		if i < 0 {
			i += len(items)
		}
		if 0 <= i && i < len(items) {
			found = append(found, items[i])
		}

	case spec.SliceSelector:
		items := n.items()
		lower, upper := s.Bounds(len(items))
		for i := lower; s.Step() > 0 && i < upper; i += s.Step() {
			found = append(found, items[i])
		}
		for i := upper; s.Step() < 0 && lower < i; i += s.Step() {
			found = append(found, items[i])
		}

	case *spec.FilterSelector:
		for _, part := range n.parts() {
			if e.test(s, q.filters[s], part) {
				found = append(found, part)
			}
		}
	}
	return found
}

// test reports whether a value passes a filter. It is false once the budget is used up.
func (e *evaluation) test(selector *spec.FilterSelector, f *filter, n *node) bool {
	before := e.steps
	if !e.spend(f.steps) {
		return false
	}
	for _, inner := range f.queries {
		for _, operand := range e.run(inner, n) {
			if inner.compared || !operand.isContainer() { // the library reads all of it
				e.spend(operand.size() / 16)
			}
		}
	}
	e.repeated += e.steps - before
	if !e.spend(0) {
		return false
	}

	var current, root any
	if f.usesRoot {
		root = e.value(e.root)
	}
	if f.usesAll {
		current = e.value(n)
	} else {
		current = e.fields(n, f.names)
	}
	return e.err == nil && selector.Eval(current, root)
}

// fields decodes only the named fields of a value, which saves decoding the whole document for a filter after "..".
func (e *evaluation) fields(n *node, names []string) (fields map[string]any) {
	for _, name := range names {
		if m := n.exactField(name); m != nil {
			if fields == nil {
				fields = map[string]any{}
			}
			fields[name] = e.value(m)
		}
	}
	return fields
}
