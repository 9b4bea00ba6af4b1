package overlay

import (
	"slices"
	"strings"

	"github.com/tollgate/tollgate/store/config/spelling"
)

// paths merges the file's endpoint entries. Regardless of their order in the file, a specific path overrides
// the path wildcard, and a specific operation overrides the operation wildcard.
func (a *merger) paths(paths, added *node) {
	reapplyAdded := func() {}
	if added != nil && a.object(added, []string{"add"}) {
		reapplyAdded = a.endpoints(added)
	}
	if paths == nil || !a.object(paths, []string{"paths"}) {
		return
	}

	a.mergeItems(paths, func(path string) bool { return path == all })
	reapplyAdded()
	a.mergeItems(paths, func(path string) bool { return path != all })
}

// mergeItems merges the selected path entries: first their wildcard operations, and then their named ones.
func (a *merger) mergeItems(paths *node, selected func(path string) bool) {
	for _, wildcardPass := range []bool{true, false} {
		for _, item := range paths.parts() {
			if selected(item.key) {
				a.item(item, wildcardPass)
			}
		}
	}
}

// endpoints adds endpoints that the document omits. Wildcard entries apply to them too. After merging those,
// the caller must call the returned function, so that the added endpoints' own settings take precedence.
func (a *merger) endpoints(added *node) (reapply func()) {
	type merged struct {
		into, from *node
		path       []string
	}
	var applied []merged

	if paths := a.to.field("paths"); paths == nil || paths.isNull() {
		a.to.put(&node{key: "paths", name: `"paths"`, from: a.from, at: added.at, json: "{}"})
	}
	paths := a.to.field("paths")

	for _, from := range added.parts() {
		path := []string{"add", from.key}
		if !strings.HasPrefix(from.key, "/") {
			a.fail(from, path, "must be a path that begins with /")
			continue
		}
		if !a.object(from, path) {
			continue
		}

		item := paths.field(from.key)
		if item == nil {
			item = &node{key: from.key, name: from.name, from: from.from, at: from.at, json: "{}"}
			paths.put(item)
		}
		for _, m := range from.parts() {
			at := append(slices.Clone(path), m.key)
			method := strings.ToLower(m.key)
			isMethod := slices.Contains(methods, method)
			if isMethod {
				m.key, m.name = method, `"`+method+`"`
			}
			switch {
			case item.field(m.key) != nil:
				a.fail(m, at, "is already in %s: move this entry from add to paths", a.document)
			case !isMethod || a.object(m, at):
				a.merge(item, m, at)
				applied = append(applied, merged{item, m, at})
			}
		}
	}

	return func() {
		for _, m := range applied {
			a.merge(m.into, m.from, m.path)
		}
	}
}

// item merges one path entry. The wildcard pass merges only its wildcard operation, and the other pass merges only
// its named operations.
func (a *merger) item(item *node, wildcardPass bool) {
	path := []string{"paths", item.key}
	found := a.items(item.key)
	switch {
	case found == nil && !wildcardPass:
		a.unknownEndpoint(item, path, "", item.key)
		return
	case found == nil:
		return // the other pass reports it
	case item.isNull() && item.key != all && !a.isEmpty(item):
		if !wildcardPass {
			a.to.field("paths").remove(found[0])
		}
		return
	case a.isEmpty(item):
		a.fail(item, path, "is empty: write null to remove the path from the document, or remove the line")
		return
	case !item.isObject():
		if !wildcardPass {
			a.fail(item, path, "must be an object with operations such as get, or %q for all of them", all)
		}
		return
	}

	for _, operation := range item.parts() {
		method := strings.ToLower(operation.key)
		if (method == all) != wildcardPass {
			continue
		}
		at := append(slices.Clone(path), operation.key)
		if method != all && !slices.Contains(methods, method) {
			a.unknown(operation, at, "a path", append([]string{all}, methods...))
			continue
		}

		matches := 0
		for _, target := range found {
			for _, m := range a.operations(target) {
				if method == all || m.key == method {
					matches++
					a.named[m] = a.named[m] || item.key != all
					a.operation(target, m, operation, at)
				}
			}
		}
		if matches == 0 {
			a.unknownEndpoint(operation, at, method, item.key)
		}
	}
}

// items returns the document's path items that match a key.
func (a *merger) items(key string) []*node {
	paths := a.to.field("paths")
	if paths == nil || !paths.isObject() {
		return nil
	}

	var found, candidates []*node
	if key == all {
		candidates = paths.parts()
	} else if item := paths.field(key); item != nil {
		candidates = []*node{item}
	}
	for _, item := range candidates {
		if item.isObject() && strings.HasPrefix(item.key, "/") {
			found = append(found, item)
		}
	}
	return found
}

// operations returns a path item's operations. It first inlines any that the item includes through $ref, as the
// import would.
func (a *merger) operations(item *node) []*node {
	next := item
	for range 20 { // bounds the chain of references
		ref := next.field("$ref")
		if ref == nil {
			break
		}
		next = a.to.pointer(ref.text())
		if next == nil || !next.isObject() {
			break
		}
		for _, m := range next.parts() {
			if slices.Contains(methods, m.key) && item.field(m.key) == nil {
				a.insert(item, m)
			}
		}
	}

	var found []*node
	for _, m := range item.parts() {
		if slices.Contains(methods, m.key) && m.isObject() {
			found = append(found, m)
		}
	}
	return found
}

// operation merges the file's entry for one operation.
func (a *merger) operation(item, into, from *node, path []string) {
	switch {
	case from.isNull() && !a.isEmpty(from):
		item.remove(into)
		return
	case a.isEmpty(from):
		a.fail(from, path, "is empty: write null to remove the operation from the document, or remove the line")
		return
	case !from.isObject():
		a.fail(from, path, "must be an object with %s", list(operationFields))
		return
	}

	for _, m := range from.parts() {
		at := append(slices.Clone(path), m.key)
		if !slices.Contains(operationFields, canonical(m.key)) {
			a.unknown(m, at, "an operation", operationFields)
			continue
		}
		a.merge(into, m, at)
	}
}

// unknownEndpoint reports an entry for an endpoint that is not in the document. The endpoint was probably
// renamed, so the message suggests the nearest one. The method is empty if the entry is for a whole path.
func (a *merger) unknownEndpoint(entry *node, at []string, method, path string) {
	a.absent = append(a.absent, func() { a.fail(entry, at, "%s", a.missingText(entry, method, path)) })
}

func (a *merger) missingText(entry *node, method, path string) string {
	message := "is not in " + a.document
	if path == all || method == all {
		message = "matches no route in " + a.document
	}
	if path == all {
		return message
	}

	if a.spellings == nil {
		a.spellings = map[string]string{}
		for _, item := range slices.Backward(a.items(all)) {
			a.spellings[loosePath(item.key)] = item.key
		}
	}
	if other, ok := a.spellings[loosePath(path)]; ok && method == "" && other != path {
		return message + ", which has " + other + ": letter case and trailing slashes matter"
	}

	if method == "" && entry.isObject() && len(entry.parts()) > 0 { // use the first operation to choose between similar paths
		method = strings.ToLower(entry.parts()[0].key)
	}
	if near := a.nearest(method, path); near != "" {
		message += "; the closest route is " + near
	}
	if strings.Contains(path, all) {
		return message + `. Only "*" by itself matches all paths`
	}
	return message + ". To serve a route that the document omits, list it under add"
}

func loosePath(path string) string { return strings.ToLower(strings.TrimRight(path, "/")) }

// maxCompared limits how many unmatched entries get a suggestion, since each is compared with every endpoint.
// With more than that, the file probably belongs to another document.
const maxCompared = 50

// nearest returns the document's endpoint that is most similar to the given one. It penalizes endpoints that
// the file already has an entry for, or that another file added.
func (a *merger) nearest(method, path string) (name string) {
	a.compared++
	if a.compared > maxCompared {
		return ""
	}

	best := 0.0
	for _, item := range a.items(all) {
		distance := difference(path, item.key)
		for _, m := range a.operations(item) {
			d := distance
			if method != all && m.key != method {
				d += 0.6
			}
			if a.named[m] || item.from != a.to.from {
				d++
			}
			if name == "" || d < best {
				name, best = strings.ToUpper(m.key)+" "+item.key, d
			}
		}
	}
	return name
}

// difference returns the edit distance between two paths, in segments. A small change to a segment costs less
// than 1.
func difference(a, b string) float64 {
	from, to := strings.Split(a, "/"), strings.Split(b, "/")
	last := make([]float64, len(to)+1)
	for j := range last {
		last[j] = float64(j)
	}

	for i := range from {
		row := make([]float64, len(to)+1)
		row[0] = float64(i + 1)
		for j := range to {
			row[j+1] = min(last[j]+change(from[i], to[j]), last[j+1]+1, row[j]+1)
		}
		last = row
	}
	return last[len(to)]
}

// change returns how much two segments differ, from 0 to 1.
func change(a, b string) float64 {
	switch {
	case a == b:
		return 0
	case strings.HasPrefix(a, "{") != strings.HasPrefix(b, "{"):
		return 1
	case strings.HasPrefix(a, "{"): // parameter names matter less
		return 0.3
	}
	share := float64(spelling.Distance(strings.ToLower(a), strings.ToLower(b))) / float64(max(len(a), len(b)))
	if share > 0.5 { // different words, even if they share letters
		return 0.8
	}
	return share
}
