package openapi

import (
	"slices"
	"strings"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/reader"
	"github.com/tollgate/tollgate/store/config/source"
)

// PublicURLs converts the document's server URLs to public URLs. It skips invalid ones with a warning, and uses
// localhost URLs only if there are no others.
func (d *Document) PublicURLs() (list []config.PublicURL) {
	var local []config.PublicURL
	for _, v := range d.serverURLs() {
		u, err := reader.ParsePublicURL(plainURL(v.text))
		switch {
		case err != nil:
			d.Warn(v.Value, "%s is skipped as a public URL: %v", reader.Quoted(v.text), err)
		case u.Host == "localhost" || strings.HasSuffix(u.Host, ".localhost"):
			local = append(local, u)
		default:
			list = append(list, u)
		}
	}

	if list == nil {
		list = local
	}
	if list == nil {
		owner := "host"
		if d.V3 {
			owner = "servers"
		}
		d.Problems.Add(d.root.At, d.root.Path.Field(owner),
			"has no URL with a host to use as the public URL: pass the URL explicitly (--public-url, ?publicUrl=)")
	}
	return list
}

// BasePath returns the path that the document puts in front of all operations, and where it says so. The path
// is empty if there is none.
func (d *Document) BasePath() (path string, at source.Value) {
	if !d.V3 {
		at = fieldsOf(d.root)["basePath"]
		return strings.TrimRight(textOf(at), "/"), at
	}
	if servers := d.serverURLs(); len(servers) > 0 {
		return PathOf(servers[0].text), servers[0].Value
	}
	return "", at
}

// PathOf returns the path of an absolute or relative server URL, without a trailing slash.
func PathOf(s string) string {
	if _, rest, absolute := strings.Cut(s, "://"); absolute {
		_, s, _ = strings.Cut(rest, "/")
	} else if rest, ok := strings.CutPrefix(s, "//"); ok {
		_, s, _ = strings.Cut(rest, "/")
	}
	s, _, _ = strings.Cut(s, "?")
	s, _, _ = strings.Cut(s, "#")
	s = strings.Trim(strings.TrimPrefix(s, "./"), "/")
	if s == "" {
		return ""
	}
	return "/" + s
}

// spelledURL is a URL and its location in the document.
type spelledURL struct {
	source.Value
	text string
}

// serverURLs returns the URLs in the servers field, or the URL formed by the schemes, host and basePath
// fields.
func (d *Document) serverURLs() (list []spelledURL) {
	if !d.V3 {
		return d.swaggerURL()
	}

	for _, server := range d.root.Find([]string{"servers"}) {
		if server.Kind() != source.KindArray {
			continue
		}
		for _, item := range server.Items() {
			for _, v := range item.Find([]string{"url"}) {
				if v.Kind() == source.KindString {
					list = append(list, spelledURL{v, WithDefaults(item, v.Text(), true)})
				}
			}
		}
	}
	return list
}

// swaggerURL returns the URL of a Swagger 2.0 document's server, or nil if the document has no host.
func (d *Document) swaggerURL() []spelledURL {
	isHTTPS := func(v source.Value) bool { return v.Kind() == source.KindString && SchemeOf(v.Text()) == "https" }

	var host source.Value
	scheme, path := "https", ""
	for _, m := range d.root.Fields() {
		switch {
		case m.Key == "host" && m.Kind() == source.KindString:
			host = m.Value
		case m.Key == "basePath" && m.Kind() == source.KindString:
			path = "/" + strings.TrimLeft(m.Text(), "/")
		case m.Key == "schemes" && m.Kind() == source.KindArray:
			if len(m.Items()) > 0 && !slices.ContainsFunc(m.Items(), isHTTPS) {
				scheme = "http"
			}
		}
	}

	if host.Raw == "" {
		return nil
	}
	return []spelledURL{{host, scheme + "://" + host.Text() + path}}
}

// plainURL strips the port, query and fragment from a server URL.
func plainURL(s string) string {
	s, _, _ = strings.Cut(s, "#")
	s, _, _ = strings.Cut(s, "?")
	scheme, rest, ok := strings.Cut(s, "//")
	if !ok {
		return s
	}

	scheme = SchemeOf(strings.ToLower(strings.TrimSuffix(scheme, ":")))
	if scheme == "" {
		scheme = "https" // the scheme is relative to the page that hosts the document
	}
	host, path, _ := strings.Cut(rest, "/")
	if i := strings.LastIndexByte(host, ':'); i > strings.LastIndexByte(host, ']') {
		host = host[:i]
	}
	return scheme + "://" + host + "/" + path
}

// WithDefaults substitutes default values for the variables in a server URL. Stored documents are read without
// numeric defaults, so those are used only if the numbers argument is true.
func WithDefaults(server source.Value, url string, numbers bool) string {
	for _, variable := range server.Find([]string{"variables"}, nil) {
		for _, d := range variable.Find([]string{"default"}) {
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

// SchemeOf maps a scheme to http or https, or to "" if it is unknown. A WebSocket starts as an HTTP request.
func SchemeOf(s string) string {
	switch s {
	case "http", "ws":
		return "http"
	case "https", "wss":
		return "https"
	}
	return ""
}
