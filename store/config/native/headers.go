package native

import (
	"cmp"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/source"
)

// headers reads requestHeaders and responseHeaders over the inherited ones, which may be nil.
func (p *parser) headers(n *node, inherited *config.Header) *config.Header {
	request := withoutEntry(n.get("requestHeaders"), hostEntry(n)) // Host belongs to the backend
	response := n.get("responseHeaders")
	if request.all() == nil && response.all() == nil {
		return inherited
	}

	h := *cmp.Or(inherited, &config.Header{})
	values, edits := p.headerEntries(request, true)
	h.RequestHeaders = mergeHeaders(h.RequestHeaders, values, request)
	h.RequestEdits = mergeHeaders(h.RequestEdits, edits, request)

	values, edits = p.headerEntries(response, false)
	h.ResponseHeaders = mergeHeaders(h.ResponseHeaders, values, response)
	h.ResponseEdits = mergeHeaders(h.ResponseEdits, edits, response)
	return &h
}

// withoutEntry returns a copy of a map that lacks one entry, which may be nil. It returns nil if that was the only entry.
func withoutEntry(n, entry *node) *node {
	if entry == nil {
		return n
	}
	if len(n.children) == 1 {
		return nil
	}
	rest := *n
	rest.children = slices.DeleteFunc(slices.Clone(n.children), func(v *node) bool { return v == entry })
	return &rest
}

// headerEntries separates the headers that are simply set from those that have a map as their value.
func (p *parser) headerEntries(n *node, request bool) (values map[string]string, edits map[string]config.HeaderEdit) {
	values = map[string]string{}
	spelled := map[string]string{}
	for _, v := range n.all() {
		p.HeaderName(source.Field{Key: v.key, Value: v.Value}, request, spelled)
		if request && v.get("remove") == nil { // removing the client's header doesn't affect the claim's
			p.CheckNotClaimHeader(v.Value, v.key)
		}

		if isScalar(v.Value) {
			values[v.key] = p.headerValue(v)
			continue
		}
		if edits == nil {
			edits = map[string]config.HeaderEdit{}
		}
		edits[v.key] = p.headerEdit(v)
		if request && edits[v.key].Remove && slices.Contains(generatedHeaders, strings.ToLower(v.key)) {
			p.Warn(v.Value, "has no effect, because the gateway sets this header itself")
		}
	}
	return values, edits
}

// generatedHeaders lists the request headers that the gateway always replaces with its own.
var generatedHeaders = []string{
	"via", "forwarded", "x-forwarded-for", "x-forwarded-proto", "x-forwarded-host", "x-forwarded-prefix", "x-request-id",
}

func (p *parser) headerEdit(n *node) config.HeaderEdit {
	if n.all() == nil {
		p.Fail(n.Value, "is empty: must be %s", headerEdit.Want)
	}
	p.exclusive(n, "remove", "ifAbsent", "ifPresent")

	value := func(key string) *string {
		v := n.get(key)
		if v == nil {
			return nil
		}
		return new(p.headerValue(v))
	}
	return config.HeaderEdit{Remove: n.get("remove").isTrue(), IfAbsent: value("ifAbsent"), IfPresent: value("ifPresent")}
}

// mergeHeaders adds the entries of base to merged, except for the names that n has in any letter case.
func mergeHeaders[V any](base, merged map[string]V, n *node) map[string]V {
	if n.all() == nil && len(base) > 0 {
		return base
	}
	for name, value := range base {
		if slices.ContainsFunc(n.all(), func(other *node) bool { return strings.EqualFold(name, other.key) }) {
			continue
		}
		if merged == nil {
			merged = map[string]V{}
		}
		merged[name] = value
	}
	return merged
}
