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

// all stands for all paths, or for all operations of a path.
const all = "*"

// What a file beside the document may have: at the top and in an operation. Security needs the
// definitions of its schemes. Swagger 2.0 has host, basePath and schemes in place of servers.
var (
	topFields       = []string{source.Extension, "servers", "security", "paths", "add", "components", "securityDefinitions", "host", "basePath", "schemes"}
	operationFields = []string{source.Extension, "servers", "security"}
	methods         = []string{"get", "post", "put", "delete", "head", "patch", "options"}
)

// adding is the work of adding one file to a document.
type adding struct {
	to       *node  // the document
	document string // its name
	from     *sourceFile
	problems Problems
	failed   map[*node]bool // the values of the file that problems are about
	// removals are the nulls of the file. One may stand for many endpoints, and must remove
	// something at one of them.
	removals  []*removal
	removalOf map[*node]*removal
	// absent reports the entries that match nothing, once it is known which endpoints the others match.
	absent   []func()
	compared int // how many entries nearest has compared
	// spellings has the paths of the document by their loosePath, once an entry has matched nothing.
	spellings map[string]string
	// named are the operations of the document that the file has entries for.
	named map[*node]bool
	// added counts the nodes that the file has added. tooLarge stops all further work.
	added    int
	tooLarge bool
}

const (
	// maxAdded bounds the values that one file adds, because tiny values take far more memory than their JSON. An
	// object or list that is added as a whole counts as one.
	maxAdded = 1_000_000
	// maxProblems bounds the problems that are reported for one file.
	maxProblems = 1000
)

// clone copies a value that is about to be added to the document. It returns nil if that would be too many values.
func (a *adding) clone(n *node) *node {
	if a.added += n.copyCost(); a.exceeded() {
		return nil
	}
	return n.copy()
}

// insert puts a copy of a member into an object of the document.
func (a *adding) insert(into, m *node) {
	if m = a.clone(m); m != nil {
		into.put(m)
	}
}

// exceeded reports whether the document has outgrown its limits. One entry of a file can apply to every endpoint, and
// an overlay can double the document with each action, so this is checked as the document grows.
func (a *adding) exceeded() bool {
	a.tooLarge = a.tooLarge || a.to.size() > config.MaxDocumentBytes || a.added > maxAdded
	return a.tooLarge
}

// failTooLarge replaces all problems by the one that has stopped the work.
func (a *adding) failTooLarge(at *node, path string) {
	message := fmt.Sprintf("makes %s too large: a document can have at most %d MiB, and one file can add at most %d values to it", a.document, config.MaxDocumentBytes>>20, maxAdded)
	a.problems = Problems{{File: a.from.name, Line: a.from.Line(at.at), Problem: config.Problem{Path: path, Message: message}}}
}

type removal struct {
	of   *node
	path []string
	done bool
}

// fail reports a problem of a value once, however many endpoints the value is for.
func (a *adding) fail(at *node, path []string, format string, args ...any) {
	a.failAt(at, source.PathOf(path...), fmt.Sprintf(format, args...))
}

func (a *adding) failAt(at *node, path, message string) {
	if !a.failed[at] && !a.tooLarge && len(a.problems) < maxProblems {
		a.failed[at] = true
		a.problems = append(a.problems, Problem{File: a.from.name, Line: a.from.Line(at.at), Problem: config.Problem{Path: path, Message: message}})
	}
}

// add adds a file of either form to a document.
func add(to *node, document string, from *sourceFile) Problems {
	a := &adding{to: to, document: cmp.Or(document, "the document"), from: from, failed: map[*node]bool{}, named: map[*node]bool{}, removalOf: map[*node]*removal{}}
	a.file(root(from))
	for _, report := range a.absent {
		report()
	}
	for _, r := range a.removals {
		if !r.done {
			a.fail(r.of, r.path, "null removes a value, and there is none%s", publicHint(r.of.key))
		}
	}
	slices.SortStableFunc(a.problems, func(one, other Problem) int { return one.Line - other.Line })
	return a.problems
}

// publicHint is for people who want an endpoint to need no credentials.
func publicHint(key string) string {
	if key == "security" {
		return "; [] makes the endpoint public"
	}
	return ""
}

func (a *adding) file(f *node) {
	switch {
	case !f.isObject():
		a.fail(f, nil, "must be an object with %s", list(topFields))
	case f.field("overlay") != nil:
		a.overlay(f)
	case f.field("openapi") != nil || f.field("swagger") != nil:
		a.fail(f, nil, "has openapi or swagger, so it is a document of its own: the file beside a document has only what the gateway adds")
	default:
		a.gateway(f)
	}
}

// gateway adds a file that has the form of the document.
func (a *adding) gateway(f *node) {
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
		case strings.HasPrefix(m.key, "x-") && spelling.Distance(m.key, source.Extension) > 3: // a place for anchors of YAML
		default:
			a.unknown(m, at, "the file", topFields)
		}
	}
	if len(f.parts()) == 0 {
		a.fail(f, nil, "is empty: must have %s", list(topFields))
	}
	if a.paths(paths, added); a.exceeded() {
		a.failTooLarge(f, "$")
	}
}

// components takes the definitions that security refers to.
func (a *adding) components(m *node) {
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

func (a *adding) unknown(m *node, path []string, owner string, known []string) {
	hint := ""
	if near := spelling.Nearest(m.key, known); near != "" {
		hint = fmt.Sprintf("; did you mean %s?", near)
	} else if m.key == "plugins" || isPlugin(m.key) {
		hint = fmt.Sprintf("; plugins stand in %s, as in %s: {plugins: {CORS: …}}", source.Extension, source.Extension)
	}
	a.fail(m, path, "is unknown here: %s has only what the gateway adds, which is %s%s", owner, list(known), hint)
}

func isPlugin(name string) bool {
	return slices.ContainsFunc(toast.Descriptions(), func(d toast.Description) bool { return d.Name == name })
}

// object reports anything but an object.
func (a *adding) object(m *node, path []string) bool {
	if !m.isObject() {
		a.fail(m, path, "must be an object")
	}
	return m.isObject()
}

// isEmpty tells that nothing stands behind a key of YAML. It is null as well, but its author rather
// thinks of a comment than of removing something.
func (a *adding) isEmpty(m *node) bool { return m.isNull() && a.from.Empty(m.valueAt) }

// merge adds a member of the file to an object of the document: objects merge, everything else
// replaces, null removes.
func (a *adding) merge(into, m *node, path []string) {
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

func (a *adding) removes(of *node, path []string, done bool) {
	r := a.removalOf[of]
	if r == nil {
		r = &removal{of: of, path: path}
		a.removals, a.removalOf[of] = append(a.removals, r), r
	}
	r.done = r.done || done
}

// list names fields for people.
func list(names []string) string { return strings.Join(names, ", ") }
