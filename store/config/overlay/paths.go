package overlay

import (
	"slices"
	"strings"
)

// paths adds what the file says of endpoints. Entries for one path go before those for all paths,
// and entries for one operation before those for all, whatever their order in the file.
func (a *adding) paths(paths, added *node) {
	again := func() {}
	if added != nil && a.object(added, []string{"add"}) {
		again = a.endpoints(added)
	}
	if paths != nil && a.object(paths, []string{"paths"}) {
		for _, pass := range [][2]bool{{true, true}, {true, false}, {false, true}, {false, false}} {
			for _, item := range paths.parts() {
				if (item.key == all) == pass[0] {
					a.item(item, pass[1])
				}
			}
			if pass == [2]bool{true, false} {
				again()
			}
		}
	}
}

// endpoints adds endpoints that the document leaves out. Entries for all paths hold for them as well,
// and what stands here goes before: again merges it once more.
func (a *adding) endpoints(added *node) (again func()) {
	type merged struct {
		into, from *node
		path       []string
	}
	var all []merged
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
				a.fail(m, at, "stands in %s as well: move this entry from add to paths", a.document)
			case !isMethod || a.object(m, at):
				a.merge(item, m, at)
				all = append(all, merged{item, m, at})
			}
		}
	}
	return func() {
		for _, m := range all {
			a.merge(m.into, m.from, m.path)
		}
	}
}

// item merges the operations of a path, either the entry for all operations or the others.
func (a *adding) item(item *node, everything bool) {
	path := []string{"paths", item.key}
	found := a.items(item.key)
	switch {
	case found == nil && !everything:
		a.missing(item, path, "", item.key)
		return
	case found == nil:
		return // the other pass reports it
	case item.isNull() && item.key != all && !a.isEmpty(item):
		if !everything {
			a.to.field("paths").remove(found[0])
		}
		return
	case a.isEmpty(item):
		a.fail(item, path, "is empty: write null to remove the path from the document, or remove the line")
		return
	case !item.isObject():
		if !everything {
			a.fail(item, path, "must be an object with operations such as get, or %q for all of them", all)
		}
		return
	}
	for _, operation := range item.parts() {
		method := strings.ToLower(operation.key)
		if (method == all) != everything {
			continue
		}
		at := append(slices.Clone(path), operation.key)
		if method != all && !slices.Contains(methods, method) {
			a.unknown(operation, at, "a path", append([]string{all}, methods...))
			continue
		}
		matches := 0
		for _, in := range found {
			for _, m := range a.operations(in) {
				if method == all || m.key == method {
					matches++
					a.named[m] = a.named[m] || item.key != all
					a.operation(in, m, operation, at)
				}
			}
		}
		if matches == 0 {
			a.missing(operation, at, method, item.key)
		}
	}
}

// items are the path items of the document that a key means.
func (a *adding) items(key string) []*node {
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

// operations are those of a path item. Those of another item that it refers to become its own: the
// import has them there as well.
func (a *adding) operations(item *node) []*node {
	next := item
	for range 20 { // references that follow one another
		ref := next.field("$ref")
		if ref == nil {
			break
		}
		if next = a.to.pointer(ref.text()); next == nil || !next.isObject() {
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

// operation merges what the file says of an operation.
func (a *adding) operation(item, into, from *node, path []string) {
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
