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

// This file applies OpenAPI Overlays, versions 1.0 to 1.2 (https://spec.openapis.org/overlay/latest.html). We
// apply the actions ourselves so that every value keeps its source location. An overlay can change more than a
// gateway file can, but an action that adds gateway settings must still match something.

var actionFields = []string{"target", "description", "update", "copy", "remove", "$ref"}

// hyphened matches a name that must be quoted in a JSONPath, such as an extension.
var hyphened = regexp.MustCompile(`\.[\pL_][\pL\pN_]*-[\pL\pN_-]+`)

// overlayMerger holds the state for applying one overlay.
type overlayMerger struct {
	*merger
	// shared holds the reusable actions under components, if any.
	shared *node
	index  int // index of the current action
	// stopped is set once an action exceeds a limit, so that a file cannot exhaust the limit repeatedly.
	stopped bool
}

// invalidField reports a problem with a field of the current action, or with the action itself if name is empty.
func (o *overlayMerger) invalidField(at *node, name, format string, args ...any) {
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
		o.action(action)
		if o.exceeded() {
			o.failTooLarge(action, fmt.Sprintf("$.actions[%d]", i))
		}
		if o.tooLarge || o.stopped {
			return
		}
	}
}

func (o *overlayMerger) action(action *node) {
	if !action.isObject() {
		o.invalidField(action, "", "must be an object with target")
		return
	}
	fields, ok := o.fields(action)
	if !ok {
		return
	}
	target := fields["target"]
	if target == nil {
		o.invalidField(action, "target", "is missing: must be a JSONPath such as $.paths['/items'].get")
		return
	}

	remove := fields["remove"] != nil && fields["remove"].json == "true"
	update := fields["update"]
	switch {
	case remove:
	case update != nil && fields["copy"] != nil:
		o.invalidField(action, "", "has both update and copy: keep one")
		return
	case update == nil && fields["copy"] == nil:
		o.invalidField(action, "", "needs update, copy or remove: true")
		return
	case update == nil:
		update = o.source(fields["copy"])
		if update == nil {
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
	o.apply(target, found, update, remove)
}

// apply updates or removes the values that an action's target has selected.
func (o *overlayMerger) apply(target *node, found []*node, update *node, remove bool) {
	height := 0
	if !remove {
		height = update.height()
	}

	for _, into := range slices.Backward(found) { // inner values before their parents
		switch {
		case into.depth()+height > config.MaxDepth+1: // the import checks the exact limit
			o.invalidField(target, "target", "would nest %s too deeply: a document can have at most %d levels",
				o.document, config.MaxDepth)
			o.stopped = true
			return
		case !remove:
			o.update(into, update, true)
		case into == o.to:
			o.invalidField(target, "target", "would remove the whole document")
			return
		default:
			into.parent.remove(into)
		}
	}
}

// fields returns an action's fields, including those of the shared action that it refers to.
func (o *overlayMerger) fields(action *node) (map[string]*node, bool) {
	fields := map[string]*node{}
	if ref := action.field("$ref"); ref != nil {
		name, ok := strings.CutPrefix(ref.text(), "#/components/actions/")
		var shared *node
		if ok && o.shared != nil {
			shared = o.shared.pointer("#/" + name)
		}
		if shared == nil {
			o.invalidField(ref, "$ref", "must refer to an action in this file, such as #/components/actions/limit")
			return nil, false
		}
		shared = shared.field("fields")
		if shared != nil && shared.isObject() {
			for _, m := range shared.parts() {
				fields[m.key] = m
			}
		}
	}

	for _, m := range action.parts() {
		if !slices.Contains(actionFields, m.key) && !strings.HasPrefix(m.key, "x-") {
			o.invalidField(m, m.key, "is unknown: an action has %s", list(actionFields))
			return nil, false
		}
		fields[m.key] = m
	}
	return fields, true
}

// find returns the distinct values that a JSONPath selects. If it reports a problem, the returned query is nil.
func (o *overlayMerger) find(target *node) (*spec.PathQuery, []*node) {
	q, err := parseQuery(target.text())
	var found []*node
	if err == nil {
		found, err = q.selectFrom(o.to)
	}

	if _, isLimit := errors.AsType[limitError](err); isLimit {
		o.invalidField(target, target.key, "%v", err)
		o.stopped = true
		return nil, nil
	}
	if err != nil {
		hint := ""
		if name := hyphened.FindString(target.text()); name != "" {
			hint = fmt.Sprintf("; write %s as ['%s']", name, name[1:])
		}
		o.invalidField(target, target.key, "is not a valid JSONPath (RFC 9535): %v%s",
			strings.TrimPrefix(err.Error(), "jsonpath: "), hint)
		return nil, nil
	}
	return q.PathQuery, found
}

// source returns a copy of the single value that an action's copy field selects.
func (o *overlayMerger) source(path *node) *node {
	query, found := o.find(path)
	if query == nil {
		return nil
	}
	if len(found) != 1 {
		o.invalidField(path, "copy", "must select exactly one value, but selects %d", len(found))
		return nil
	}
	return o.clone(found[0])
}

// appendItem appends a copy of item to a list in the document.
func (o *overlayMerger) appendItem(into, item *node) {
	item = o.clone(item)
	if item != nil {
		into.add(item)
	}
}

// update merges a value into the document. Objects are merged, lists are concatenated and scalars are replaced.
// If the destination is a list and is the action's own target, a single item may also be appended to it.
func (o *overlayMerger) update(into, from *node, isTarget bool) {
	switch {
	case o.exceeded() || o.stopped:
	case !into.opened && into.isContainer() && o.to.from.opened+countParts(into.json) > maxOpened:
		o.invalidField(from, "update", "changes too much of %s: overlays can look at no more than %d different values",
			o.document, maxOpened)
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
	case into.isContainer() || from.isContainer():
		if from.isNull() && from.from.Empty(from.valueAt) { // a key without a value changes nothing
			return
		}
		o.invalidField(from, "update", "is %s, but %s has %s here", kind(from), o.document, kind(into))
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

// addsToGateway reports whether an update contains plugins, security or servers.
func addsToGateway(update *node) bool {
	if update.isContainer() {
		for _, part := range update.parts() {
			if slices.Contains(operationFields, canonical(part.key)) || addsToGateway(part) {
				return true
			}
		}
	}
	return false
}

// unmatched handles a target that selects nothing. That is fine for a filter or wildcard, since the overlay may
// be shared between documents. It is an error if the target names a single location, or if gateway settings
// would be lost.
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
			hint = "; the closest route is " + near
		}
	}
	o.invalidField(target, "target", "%s selects nothing in %s%s", shorten(target.text()), o.document, hint)
}

// shorten truncates a JSONPath for use in a message.
func shorten(text string) string {
	const maxBytes = 200
	if len(text) <= maxBytes {
		return text
	}
	return strings.ToValidUTF8(text[:maxBytes], "") + "…"
}
