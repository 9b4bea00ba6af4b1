package toast

import (
	"strings"

	"github.com/tollgate/tollgate/store/config/source"
)

// base is the path that the document's own URLs begin with: basePath, or that
// of the first of servers.
type base struct {
	source.Value        // where it stands, if it does
	said         bool   // it stands there
	path         string // without a slash at the end; "" for none
	owner        string // the member's name
}

func (p *parser) basePath(o *object) base {
	if p.openapi {
		return p.serverPath(o)
	}
	const want = `"/" and the domain's key, such as "/my-api"`
	b := base{owner: "basePath"}
	if b.Value, b.said = o.take("basePath"); !b.said {
		return b
	}
	s, ok := p.text(b.Value, want)
	switch {
	case !ok:
	case s != "" && !strings.HasPrefix(s, "/"):
		p.wrong(b.Value, want)
	default:
		b.path = strings.TrimRight(s, "/")
	}
	return b
}

// serverPath reads the path of servers[0]. Its variables have their defaults.
func (p *parser) serverPath(o *object) base {
	b := base{owner: "servers"}
	v, ok := o.take("servers")
	if !ok {
		return b
	}
	if v.Kind() != source.KindArray {
		p.wrong(v, `a list of servers, such as [{"url":"/my-api"}]`)
		return b
	}
	items := v.Items()
	if len(items) == 0 {
		return b
	}
	server, ok := p.object(items[0], `a server, such as {"url":"/my-api"}`)
	if !ok {
		return b
	}
	if b.Value, b.said = server.take("url"); !b.said {
		return b
	}
	s, ok := p.text(b.Value, "a URL")
	if !ok {
		return b
	}
	if original, ok := server.take(keptURL); ok {
		p.warn(b.Value, "%s begins with a placeholder, which stands for the backend: only the path behind it counts", show(original))
	}
	s = withDefaults(items[0], s, false)
	if _, rest, absolute := strings.Cut(s, "://"); absolute {
		_, s, _ = strings.Cut(rest, "/")
	} else if rest, ok := strings.CutPrefix(s, "//"); ok {
		_, s, _ = strings.Cut(rest, "/")
	}
	s, _, _ = strings.Cut(s, "?")
	s, _, _ = strings.Cut(s, "#")
	if s = strings.Trim(strings.TrimPrefix(s, "./"), "/"); s != "" {
		b.path = "/" + s
	}
	return b
}

// withDefaults is the URL of a server with the defaults of its variables. Stored documents
// are read without those that are numbers.
func withDefaults(server source.Value, url string, numbers bool) string {
	for _, variable := range source.Find([]source.Value{server}, []string{"variables"}, nil) {
		for _, d := range source.Find([]source.Value{variable}, []string{"default"}) {
			text := d.Raw
			if d.Kind() == source.KindString {
				text = d.Text()
			} else if !numbers || d.Kind() != source.KindNumber {
				continue
			}
			url = strings.ReplaceAll(url, "{"+variable.Path.Key+"}", text)
		}
	}
	return url
}

// missingDefault reports a variable in the path of the first server that has no default, which
// nobody can fill in. ok is false if there is none.
func (p *parser) missingDefault(b base) (ok bool) {
	_, rest, ok := strings.Cut(b.path, "{")
	name, _, closed := strings.Cut(rest, "}")
	if !ok || !closed || !p.openapi {
		return false
	}
	if !p.isMissing {
		p.fail(b.Value, "has the variable {%s}, which has no default: add one, as in variables: {%s: {default: v1}}", source.Shorten(name, source.MaxShown), source.Shorten(name, source.MaxShown))
	}
	p.isMissing = true
	return true
}
