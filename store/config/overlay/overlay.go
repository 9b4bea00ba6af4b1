package overlay

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/theory/jsonpath/spec"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/source"
	"github.com/tollgate/tollgate/store/config/spelling"
)

// This file applies an OpenAPI Overlay 1.0 to 1.2 (https://spec.openapis.org/overlay/latest.html). The
// targets are found in query.go; the changes are made here, so that each value keeps its place. An overlay
// may say more than a gateway file. What it adds for the gateway must match something all the same.

// actionFields are those of an action.
var actionFields = []string{"target", "description", "update", "copy", "remove", "$ref"}

// hyphened is a name that needs quotes in a JSONPath, such as an extension.
var hyphened = regexp.MustCompile(`\.[\pL_][\pL\pN_]*-[\pL\pN_-]+`)

// overlaying is the work of applying one overlay.
type overlayMerger struct {
	*merger
	// shared are the actions that others refer to; nil if there are none.
	shared *node
	index  int // of the action
	// stopped is set when an action has exceeded a limit, so that a file cannot use up the limit again and again.
	stopped bool
}

// wrong reports a problem of a field of the action; name is empty for the action itself.
func (o *overlayMerger) wrong(at *node, name, format string, args ...any) {
	path := fmt.Sprintf("$.actions[%d]", o.index)
	if name != "" {
		path += strings.TrimPrefix(source.PathOf(name), "$")
	}
	o.failAt(at, path, fmt.Sprintf(format, args...))
}

func (a *merger) overlay(f *node) {
	if version := f.field("overlay"); !strings.HasPrefix(version.text()+".", "1.") {
		a.fail(version, []string{"overlay"}, "must be 1.0, 1.1 or 1.2, not %s", version.json)
		return
	}
	actions := f.field("actions")
	for _, m := range f.parts() {
		if actions == nil && spelling.Nearest(m.key, []string{"actions"}) != "" {
			a.fail(m, []string{m.key}, "is unknown; did you mean actions?")
			return
		}
	}
	if actions == nil || !actions.isArray() || len(actions.parts()) == 0 {
		a.fail(f, []string{"actions"}, "must be a list of actions")
		return
	}
	o := &overlayMerger{merger: a, shared: f.pointer("#/components/actions")}
	for i, action := range actions.parts() {
		o.index = i
		if o.action(action); o.exceeded() {
			o.failTooLarge(action, fmt.Sprintf("$.actions[%d]", i))
		}
		if o.tooLarge || o.stopped {
			return
		}
	}
}

// action applies one action.
func (o *overlayMerger) action(action *node) {
	if !action.isObject() {
		o.wrong(action, "", "must be an object with target")
		return
	}
	fields, ok := o.fields(action)
	if !ok {
		return
	}
	target := fields["target"]
	if target == nil {
		o.wrong(action, "target", "is missing: must be a JSONPath such as $.paths['/items'].get")
		return
	}
	remove := fields["remove"] != nil && fields["remove"].json == "true"
	update := fields["update"]
	switch {
	case remove:
	case update != nil && fields["copy"] != nil:
		o.wrong(action, "", "has update and copy: keep one")
		return
	case update == nil && fields["copy"] == nil:
		o.wrong(action, "", "has neither update nor copy, nor remove: true")
		return
	case update == nil:
		if update = o.source(fields["copy"]); update == nil {
			return
		}
	}
	query, found := o.find(target)
	if query == nil {
		return
	}
	if len(found) == 0 {
		o.unmatched(target, query, !remove && addsToGateway(update))
		return
	}
	height := 0
	if !remove {
		height = update.height()
	}
	for _, into := range slices.Backward(found) { // inner values before those around them
		switch {
		case into.depth()+height > config.MaxDepth+1: // the import checks the exact limit
			o.wrong(target, "target", "would nest %s too deeply: a document can have at most %d levels", o.document, config.MaxDepth)
			o.stopped = true
			return
		case !remove:
			o.update(into, update, true)
		case into == o.to:
			o.wrong(target, "target", "would remove the whole document")
			return
		default:
			into.parent.remove(into)
		}
	}
}

// fields are those of an action, with those of the shared action that it refers to.
func (o *overlayMerger) fields(action *node) (map[string]*node, bool) {
	fields := map[string]*node{}
	if ref := action.field("$ref"); ref != nil {
		name, ok := strings.CutPrefix(ref.text(), "#/components/actions/")
		var shared *node
		if ok && o.shared != nil {
			shared = o.shared.pointer("#/" + name)
		}
		if shared == nil {
			o.wrong(ref, "$ref", "must lead to an action of this file, such as #/components/actions/limit")
			return nil, false
		}
		if shared = shared.field("fields"); shared != nil && shared.isObject() {
			for _, m := range shared.parts() {
				fields[m.key] = m
			}
		}
	}
	for _, m := range action.parts() {
		if !slices.Contains(actionFields, m.key) && !strings.HasPrefix(m.key, "x-") {
			o.wrong(m, m.key, "is unknown: an action has %s", list(actionFields))
			return nil, false
		}
		fields[m.key] = m
	}
	return fields, true
}

// find returns the values that a JSONPath selects, each one once. If it has reported a problem, the query is nil.
func (o *overlayMerger) find(target *node) (*spec.PathQuery, []*node) {
	q, err := parseQuery(target.text())
	var found []*node
	if err == nil {
		found, err = q.selectFrom(o.to)
	}
	if _, isLimit := errors.AsType[limitError](err); isLimit {
		o.wrong(target, target.key, "%v", err)
		o.stopped = true
		return nil, nil
	}
	if err != nil {
		hint := ""
		if name := hyphened.FindString(target.text()); name != "" {
			hint = fmt.Sprintf("; write %s as ['%s']", name, name[1:])
		}
		o.wrong(target, target.key, "is no JSONPath (RFC 9535): %v%s", strings.TrimPrefix(err.Error(), "jsonpath: "), hint)
		return nil, nil
	}
	return q.PathQuery, found
}

// source is the one value that copy selects.
func (o *overlayMerger) source(path *node) *node {
	query, found := o.find(path)
	if query == nil {
		return nil
	}
	if len(found) != 1 {
		o.wrong(path, "copy", "must select one value, and selects %d", len(found))
		return nil
	}
	return o.clone(found[0])
}

// appendItem appends a copy of a value to a list of the document.
func (o *overlayMerger) appendItem(into, item *node) {
	if item = o.clone(item); item != nil {
		into.add(item)
	}
}

// update merges a value into one of the document: objects merge, lists grow, other values replace.
// isTarget: the target of an action takes single items, too.
func (o *overlayMerger) update(into, from *node, isTarget bool) {
	switch {
	case o.exceeded() || o.stopped:
	case !into.opened && (into.isObject() || into.isArray()) && o.to.from.opened+countParts(into.json) > maxOpened:
		o.wrong(from, "update", "changes too much of %s: overlays can look at no more than %d different values", o.document, maxOpened)
		o.stopped = true
	case into.isObject() && from.isObject():
		for _, m := range from.parts() {
			if old := into.field(m.key); old != nil {
				o.update(old, m, false)
			} else {
				o.insert(into, m)
			}
		}
	case into.isArray() && from.isArray():
		for _, item := range from.parts() {
			o.appendItem(into, item)
		}
	case into.isArray() && isTarget:
		o.appendItem(into, from)
	case into.isObject() || into.isArray() || from.isObject() || from.isArray():
		if from.isNull() && from.from.Empty(from.valueAt) { // a key without a value changes nothing
			return
		}
		o.wrong(from, "update", "is %s, and %s has %s here", kind(from), o.document, kind(into))
	default:
		into.assign(from)
	}
}

func kind(n *node) string {
	switch {
	case n.isObject():
		return "an object"
	case n.isArray():
		return "a list"
	}
	return "a single value"
}

// addsToGateway tells whether an update has plugins, security or servers.
func addsToGateway(update *node) bool {
	if update.isObject() || update.isArray() {
		for _, part := range update.parts() {
			if slices.Contains(operationFields, canonical(part.key)) || addsToGateway(part) {
				return true
			}
		}
	}
	return false
}

// unmatched reports a target that selects nothing, which is right for a filter or a wildcard: it may be
// for other documents, too. For one place, or if plugins would be missing, it is a mistake.
func (o *overlayMerger) unmatched(target *node, query *spec.PathQuery, isNeeded bool) {
	if query.Singular() == nil && !isNeeded {
		return
	}
	names := []string{}
	for _, segment := range query.Segments() {
		if name, ok := segment.Selectors()[0].(spec.Name); ok && len(segment.Selectors()) == 1 && !segment.IsDescendant() {
			names = append(names, string(name))
		}
	}
	hint := ""
	if len(names) > 1 && names[0] == "paths" {
		method := ""
		if len(names) > 2 {
			method = names[2]
		}
		if near := o.nearest(method, names[1]); near != "" {
			hint = "; the nearest endpoint is " + near
		}
	}
	o.wrong(target, "target", "%s selects nothing in %s%s", shorten(target.text()), o.document, hint)
}

// shorten cuts a JSONPath for a message.
func shorten(text string) string {
	const most = 200
	if len(text) <= most {
		return text
	}
	return strings.ToValidUTF8(text[:most], "") + "…"
}
