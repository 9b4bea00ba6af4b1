package native

import (
	"net/url"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/reader"
)

// resource reads auth.jwt.resource, given the jwt node and what has been read from its other keys.
func (p *parser) resource(jwt *node, j *config.JWT) {
	n := jwt.get("resource")
	api := p.model
	if n == nil {
		return
	}

	u, err := url.Parse(n.text)
	isInvalid := func(r rune) bool { return r <= ' ' || r > '~' || strings.ContainsRune(`?#"\`, r) }
	if err != nil || !isWebURL(n.text) || u.User != nil || strings.ContainsFunc(n.text, isInvalid) {
		p.Fail(n.Value, "must be the URL that clients connect to, such as https://tools.example/mcp, "+
			"in ASCII and without credentials, a query or a fragment")
		return
	}

	path := u.EscapedPath()
	if path == "/" {
		path = ""
	}
	r := &config.Resource{URL: n.text, MetadataURL: u.Scheme + "://" + u.Host + config.MetadataPath + path}
	r.Mount, err = reader.ParsePublicPath(config.MetadataPath + path)
	if err != nil {
		p.Fail(n.Value, "%v", err)
		return
	}
	if at, ok := urlOf(api, u); ok {
		r.Mount.Scheme = at.Scheme
		r.Mount.Host = at.Host
	} else {
		p.Warn(n.Value, "is not below any of the API's urls; "+
			"clients reject the metadata unless resource is exactly the URL that they connect to")
	}

	isMetadataURL := func(other config.PublicURL) bool { return other.Location() == r.Mount.Location() }
	switch {
	case len(r.Mount.String()) > config.MaxPublicURLBytes:
		p.Fail(n.Value, "is too long: its metadata URL may have at most %d bytes", config.MaxPublicURLBytes)
	case len(api.PublicURLs) >= config.MaxPublicURLs:
		p.Fail(n.Value, "needs a URL for its metadata, but the API already has the maximum of %d urls", config.MaxPublicURLs)
	case slices.ContainsFunc(api.PublicURLs, isMetadataURL):
		p.Fail(n.Value, "has its metadata at %s, which is also one of the API's urls; remove it from there", r.Mount)
	case api.RequireSlash:
		p.Fail(n.Value, "can't be combined with requireSlash, because clients ask for the metadata without a trailing slash")
	case !j.ReadsTokenFrom(config.InHeader, "Authorization"):
		p.Fail(n.Value, "can't be combined with header or cookie, "+
			"because clients that discover the login send their token in Authorization")
	case slices.ContainsFunc(j.IssuerNames(), func(issuer string) bool { return !isWebURL(issuer) }):
		p.conflict(n.Value, "needs an issuer that is a URL, because the metadata sends clients there to log in")
	}
	j.Resource = r
}

// checkResourceRoute warns if an API has MCP routes, but the resource at n is the URL of none of them.
func (p *parser) checkResourceRoute(n *node, routes []*settings) {
	if n == nil || !p.Problems.Empty() {
		return
	}
	u, err := url.Parse(n.text)
	if err != nil {
		return
	}

	at, ok := urlOf(p.model, u)
	example := ""
	for _, s := range routes {
		if !ok || s.template.Plugins.MCP == nil || s.template.Closed {
			continue
		}
		isResource := strings.TrimSuffix(at.Path+s.pattern, "/") == strings.TrimSuffix(u.Path, "/")
		if isResource || strings.ContainsAny(s.pattern, "{*?%") {
			return
		}
		example = u.Scheme + "://" + u.Host + at.Path + s.pattern
	}

	if example != "" {
		p.Warn(n.Value, "is not the URL of a route with mcp; "+
			"clients reject the metadata unless resource is exactly the URL that they connect to, such as %s",
			example)
	}
}

func isWebURL(text string) bool {
	u, err := url.Parse(text)
	return err == nil && (u.Scheme == "http" || u.Scheme == "https") && u.Hostname() != ""
}

// urlOf returns the API's URL that leads to a resource. Like the router, it prefers an exact host to a wildcard, and a
// wildcard to a URL without a host.
func urlOf(api *config.API, resource *url.URL) (config.PublicURL, bool) {
	urls := slices.Clip(api.PublicURLs)
	if !api.OnlyPublicURLs {
		urls = append(urls, config.PublicURL{Path: "/" + api.Key})
	}

	name := strings.TrimSuffix(strings.ToLower(resource.Hostname()), ".")
	_, parent, _ := strings.Cut(name, ".")
	for _, host := range []string{name, "*." + parent, ""} {
		for _, u := range urls {
			if u.Host == host && strings.HasPrefix(resource.Path+"/", u.Path+"/") {
				return u, true
			}
		}
	}
	return config.PublicURL{}, false
}

// audience returns the node that names a provider's audience, which defaults to the resource.
func audience(provider, jwt *node) *node {
	if explicit := provider.get("audience"); explicit != nil || jwt.get("resource") == nil {
		return explicit
	}
	return &node{children: []*node{jwt.get("resource")}}
}
