package overlay

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/source"
	"github.com/tollgate/tollgate/store/config/spelling"
	"github.com/tollgate/tollgate/store/config/toast"
)

// all is the wildcard for every path, or for every operation of a path.
const all = "*"

// Fields that a gateway file may set at the top level and in an operation. They include the scheme definitions
// that the security field refers to, and the Swagger 2.0 equivalents of the servers field (host, basePath and
// schemes).
var (
	topFields = []string{
		source.Extension, "servers", "security", "paths", "add", "components", "securityDefinitions", "host", "basePath",
		"schemes",
	}
	operationFields = []string{source.Extension, "servers", "security"}
	methods         = []string{"get", "post", "put", "delete", "head", "patch", "options"}
)

// merger holds the state for merging one file into a document.
type merger struct {
	to       *node  // the document
	document string // the document's file name
	from     *sourceFile

	problems Problems
	failed   map[*node]bool // values in the file that already have a problem
	// removals tracks the file's null values. A null may apply to many endpoints, and must remove something
	// from at least one.
	removals  []*removal
	removalOf map[*node]*removal

	// absent holds functions that report entries that match nothing. They are not called until we know which
	// endpoints the other entries match.
	absent   []func()
	compared int // number of calls to nearest
	// spellings indexes the document's paths by loosePath. It is built when the first entry fails to match.
	spellings map[string]string
	// named marks the operations that the file has an entry for.
	named map[*node]bool

	// added counts the nodes that the file has added. Once tooLarge is set, all further work stops.
	added    int
	tooLarge bool
}

const (
	// maxAdded limits the values that one file may add, because tiny values take far more memory than their
	// JSON. An object or list that is added whole counts as one value.
	maxAdded = 1_000_000
	// maxProblems limits the problems reported per file.
	maxProblems = 1000
)

// clone copies a value that is about to be added to the document. It returns nil if a size limit is exceeded.
func (a *merger) clone(n *node) *node {
	a.added += n.copyCost()
	if a.exceeded() {
		return nil
	}
	return n.copy()
}

// insert adds a copy of a field to an object in the document.
func (a *merger) insert(into, m *node) {
	m = a.clone(m)
	if m != nil {
		into.put(m)
	}
}

// exceeded reports whether the document has outgrown its limits. It must be checked as the document grows,
// because one entry can apply to every endpoint and an overlay can double the document with each action.
func (a *merger) exceeded() bool {
	a.tooLarge = a.tooLarge || a.to.size() > config.MaxDocumentBytes || a.added > maxAdded
	return a.tooLarge
}

// failTooLarge replaces all problems with the size error that stopped the merge.
func (a *merger) failTooLarge(at *node, path string) {
	message := fmt.Sprintf("makes %s too large: a document can have at most %d MiB, "+
		"and one file can add at most %d values to it", a.document, config.MaxDocumentBytes>>20, maxAdded)
	a.problems = Problems{{File: a.from.name, Line: a.from.Line(at.at), Problem: config.Problem{Path: path, Message: message}}}
}

// removal is a null value in the file. It is done once it has removed something.
type removal struct {
	null *node
	path []string
	done bool
}

// fail reports a problem once per value, even if the value applies to many endpoints.
func (a *merger) fail(at *node, path []string, format string, args ...any) {
	a.failAt(at, source.PathOf(path...), fmt.Sprintf(format, args...))
}

func (a *merger) failAt(at *node, path, message string) {
	if !a.failed[at] && !a.tooLarge && len(a.problems) < maxProblems {
		a.failed[at] = true
		a.problems = append(a.problems, Problem{
			File:    a.from.name,
			Line:    a.from.Line(at.at),
			Problem: config.Problem{Path: path, Message: message},
		})
	}
}

// add merges a gateway file or an overlay into a document.
func add(to *node, document string, from *sourceFile) Problems {
	a := &merger{
		to:        to,
		document:  cmp.Or(document, "the document"),
		from:      from,
		failed:    map[*node]bool{},
		named:     map[*node]bool{},
		removalOf: map[*node]*removal{},
	}
	a.file(root(from))

	for _, report := range a.absent {
		report()
	}
	for _, r := range a.removals {
		if !r.done {
			a.fail(r.null, r.path, "null removes a value, but there is nothing to remove%s", publicHint(r.null.key))
		}
	}

	slices.SortStableFunc(a.problems, func(x, y Problem) int { return x.Line - y.Line })
	return a.problems
}

// publicHint suggests how to make an endpoint public when the user tried to remove its security.
func publicHint(key string) string {
	if key == "security" {
		return "; use [] to make the route public"
	}
	return ""
}

func (a *merger) file(f *node) {
	switch {
	case !f.isObject():
		a.fail(f, nil, "must be an object with %s", list(topFields))
	case f.field("overlay") != nil:
		a.overlay(f)
	case f.field("openapi") != nil || f.field("swagger") != nil:
		a.fail(f, nil, "has openapi or swagger, so it is a complete document: "+
			"a gateway file contains only the gateway's additions")
	default:
		a.gateway(f)
	}
}

// gateway merges a gateway file.
func (a *merger) gateway(f *node) {
	var paths, added *node
	for _, m := range f.parts() {
		at := []string{m.key}
		switch {
		case m.key == "paths":
			paths = m
		case m.key == "add":
			added = m
		case m.key == "components":
			a.components(m)
		case slices.Contains(topFields, canonical(m.key)):
			a.merge(a.to, m, at)
		case strings.HasPrefix(m.key, "x-") && spelling.Distance(m.key, source.Extension) > 3:
			// Other extensions can hold YAML anchors.
		default:
			a.unknown(m, at, "the file", topFields)
		}
	}
	if len(f.parts()) == 0 {
		a.fail(f, nil, "is empty: must have %s", list(topFields))
	}

	a.paths(paths, added)
	if a.exceeded() {
		a.failTooLarge(f, "$")
	}
}

// components merges the security scheme definitions.
func (a *merger) components(m *node) {
	if !a.object(m, []string{m.key}) {
		return
	}
	for _, part := range m.parts() {
		if part.key != "securitySchemes" {
			a.unknown(part, []string{m.key, part.key}, "components in this file", []string{"securitySchemes"})
			return
		}
	}
	a.merge(a.to, m, []string{m.key})
}

func (a *merger) unknown(m *node, path []string, owner string, known []string) {
	hint := ""
	if near := spelling.Nearest(m.key, known); near != "" {
		hint = fmt.Sprintf("; did you mean %s?", near)
	} else if m.key == "plugins" || isPlugin(m.key) {
		hint = fmt.Sprintf("; plugins belong in %s, as in %s: {plugins: {CORS: …}}", source.Extension, source.Extension)
	}
	a.fail(m, path, "is unknown here: %s can only contain the gateway's additions, which are %s%s", owner, list(known), hint)
}

func isPlugin(name string) bool {
	return slices.ContainsFunc(toast.Descriptions(), func(d toast.Description) bool { return d.Name == name })
}

// object reports whether m is an object, and records a problem if it is not.
func (a *merger) object(m *node, path []string) bool {
	if !m.isObject() {
		a.fail(m, path, "must be an object")
	}
	return m.isObject()
}

// isEmpty reports whether a YAML key has no value. That parses as null, but the author more likely commented
// out a block than meant to remove something.
func (a *merger) isEmpty(m *node) bool { return m.isNull() && a.from.Empty(m.valueAt) }

// merge applies a field of the file to an object in the document. Objects are merged recursively, null removes
// the field, and any other value replaces it.
func (a *merger) merge(into, m *node, path []string) {
	old := into.field(m.key)
	switch {
	case a.exceeded():
	case a.isEmpty(m):
		a.fail(m, path, "is empty: write null to remove it from the document, or remove the line")
	case m.isNull():
		a.removes(m, path, old != nil)
		into.remove(old)
	case !m.isObject(), old == nil && !strings.Contains(m.json, "null"): // nothing to merge with or to remove
		a.insert(into, m)
	default:
		if old == nil || !old.isObject() {
			old = &node{key: m.key, name: m.name, from: m.from, at: m.at, json: "{}", valueAt: m.valueAt}
			into.put(old)
			a.added++
		}
		for _, part := range m.parts() {
			a.merge(old, part, append(slices.Clone(path), part.key))
		}
	}
}

func (a *merger) removes(null *node, path []string, done bool) {
	r := a.removalOf[null]
	if r == nil {
		r = &removal{null: null, path: path}
		a.removals = append(a.removals, r)
		a.removalOf[null] = r
	}
	r.done = r.done || done
}

func list(names []string) string { return strings.Join(names, ", ") }
