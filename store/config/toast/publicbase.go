package toast

import (
	"strings"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/source"
)

// withBase writes out where the requests of a new document with public URLs go. Behind a
// public URL, a backend gets the document's own path and the rest, unless its URL has a path
// of its own, which may be "/". The stored document has the whole URLs, so that every
// release, and a copy without public URLs, sends requests to the same place.
func (p *parser) withBase(text string) string {
	root := source.Value{Raw: text}
	if root.Kind() != source.KindObject || !p.isPublic(root) {
		return text
	}
	q := &parser{} // what is wrong is reported when the document is read
	o, ok := q.object(root, source.WantDocument)
	if !ok || !q.version(o) {
		return text
	}
	b := q.basePath(o)
	if b.path == "" {
		return text
	}
	own := source.Find([]source.Value{root}, []string{source.Extension, source.ExtensionAlias})
	servers := source.Find(own, []string{fieldEndpointServer})
	if proxies := source.Find(own, []string{"plugins"}, []string{config.PluginHTTPProxy}); len(proxies) == 0 && p.opts.Backend == "" {
		for _, v := range servers {
			if v.Kind() == source.KindString {
				p.opts.Backend = v.Text() // giveServer writes the plugin, too
			}
		}
		servers = nil
	}
	operations := source.Find([]source.Value{root}, []string{"paths"}, nil, nil, []string{source.Extension, source.ExtensionAlias})
	for _, proxy := range source.Find(append(own, operations...), []string{"plugins"}, []string{config.PluginHTTPProxy}) {
		servers = append(servers, source.Find([]source.Value{proxy}, []string{"url"})...)
		for _, targets := range source.Find([]source.Value{proxy}, []string{"targets"}) {
			if targets.Kind() == source.KindArray {
				servers = append(servers, source.Find(targets.Items(), []string{"url"})...)
			}
		}
	}
	var edits []source.Edit
	for _, v := range servers {
		if v.Kind() == source.KindString && strings.Contains(v.Text(), "://") && !hasPath(v.Text()) {
			edits = append(edits, source.Edit{From: v.At, To: v.At + len(v.Raw), With: source.Quote(joinURL(v.Text(), b.path))})
		}
	}
	if edits == nil {
		return text
	}
	return string(source.Apply(text, edits))
}

// hasPath tells whether a URL has a path.
func hasPath(url string) bool {
	_, rest, _ := strings.Cut(url, "://")
	return strings.Contains(rest, "/")
}

// withoutPublicURLs is a stored document without its public URLs.
func withoutPublicURLs(text string) string {
	for _, ext := range source.Find([]source.Value{{Raw: text}}, []string{source.Extension}) {
		if ext.Kind() != source.KindObject {
			continue
		}
		for i, m := range ext.Fields() {
			if m.Key == fieldPublicURLs {
				return string(source.Apply(text, []source.Edit{source.Cut(ext.Fields(), i)}))
			}
		}
	}
	return text
}
