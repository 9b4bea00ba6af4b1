package catalog

import "strings"

// withBase writes out where the requests of a new document with public URLs go. Behind a
// public URL, a backend gets the document's own path and the rest, unless its URL has a path
// of its own, which may be "/". The stored document has the whole URLs, so that every
// release, and a copy without public URLs, sends requests to the same place.
func (p *parser) withBase(text string) string {
	root := value{raw: text}
	if root.kind() != kindObject || !p.isPublic(root) {
		return text
	}
	q := &parser{} // what is wrong is reported when the document is read
	o, ok := q.object(root, wantDocument)
	if !ok || !q.version(o) {
		return text
	}
	b := q.basePath(o)
	if b.path == "" {
		return text
	}
	own := find([]value{root}, []string{Extension, extensionAlias})
	servers := find(own, []string{fieldEndpointServer})
	if proxies := find(own, []string{"plugins"}, []string{PluginHTTPProxy}); len(proxies) == 0 && p.opts.Backend == "" {
		for _, v := range servers {
			if v.kind() == kindString {
				p.opts.Backend = v.text() // giveServer writes the plugin, too
			}
		}
		servers = nil
	}
	operations := find([]value{root}, []string{"paths"}, nil, nil, []string{Extension, extensionAlias})
	for _, proxy := range find(append(own, operations...), []string{"plugins"}, []string{PluginHTTPProxy}) {
		servers = append(servers, find([]value{proxy}, []string{"url"})...)
		for _, targets := range find([]value{proxy}, []string{"targets"}) {
			if targets.kind() == kindArray {
				servers = append(servers, find(targets.items(), []string{"url"})...)
			}
		}
	}
	var edits []edit
	for _, v := range servers {
		if v.kind() == kindString && strings.Contains(v.text(), "://") && !hasPath(v.text()) {
			edits = append(edits, edit{v.at, v.at + len(v.raw), quote(joinURL(v.text(), b.path))})
		}
	}
	if edits == nil {
		return text
	}
	return string(apply(text, edits))
}

// hasPath tells whether a URL has a path.
func hasPath(url string) bool {
	_, rest, _ := strings.Cut(url, "://")
	return strings.Contains(rest, "/")
}

// withoutPublicURLs is a stored document without its public URLs.
func withoutPublicURLs(text string) string {
	for _, ext := range find([]value{{raw: text}}, []string{Extension}) {
		if ext.kind() != kindObject {
			continue
		}
		for i, m := range ext.fields() {
			if m.key == fieldPublicURLs {
				return string(apply(text, []edit{cut(ext.fields(), i)}))
			}
		}
	}
	return text
}
