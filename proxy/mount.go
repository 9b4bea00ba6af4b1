package proxy

import (
	"bytes"
	"errors"
	"fmt"
	"net/url"
	"strings"

	"github.com/tollgate/tollgate/proxy/httpreq"
	"github.com/tollgate/tollgate/proxy/plugin"
	"github.com/tollgate/tollgate/proxy/route/vhost"
	"github.com/tollgate/tollgate/store/config"
)

// buildMounts builds the table that maps URLs to APIs. Current documents never share a public URL, but an API that
// failed to compile is still serving an older document. Such an API's URLs are added last, so that they lose
// any conflict.
func buildMounts(deployed []Deployment, served map[string]*liveAPI) (t vhost.Table[*liveAPI], err error) {
	var errs []error
	for _, outdated := range []bool{false, true} {
		for _, dep := range deployed {
			if dep.API == nil {
				continue
			}
			api := served[dep.API.Key]
			if api == nil || outdated != (api.serial != dep.Serial) {
				continue
			}

			if !api.source.OnlyPublicURLs {
				t.SetKey(api.key, api)
			}
			if api.source.GuardRoutes {
				t.Guard(api)
			}
			if api.source.RequireSlash {
				t.RequireSlash(api)
			}
			for _, u := range api.source.Mounts() {
				if !t.Add(u.Host, u.Path, u.String(), api) {
					errs = append(errs, fmt.Errorf("API %s: its previous revision has the public URL %s, which now belongs to another API",
						api.key, u))
				}
			}
		}
	}
	return t, errors.Join(errs...)
}

// mount returns the API for the request's URL, or nil if there is none, and strips the API's prefix from the
// path and its API key from the query. It returns both an API and an error if the path is ambiguous.
func (e *exchange) mount() (*liveAPI, error) {
	r := &e.Request
	if len(r.Path) == 0 { // the head was unreadable
		return nil, nil
	}
	if h := e.proxy.handover.Load(); h != nil {
		e.awaitHandover(*h)
	}

	t := e.proxy.table.Load()
	found, ok, err := t.mounts.Find(r.Host, r.Path, r.Route)
	if !ok {
		return nil, err
	}
	if err == nil && r.Unescaped != nil {
		err = t.checkDecodedMount(r, found)
	}

	e.matched = match{table: t, path: r.Path, route: r.Route}
	r.Mount(found.Path, found.Route)
	found.API.plugins.TakeKey(&e.Exchange)
	e.Upstream.Forwarded.Mounted = r.Mounted
	e.publicURL = found.URL
	return found.API, err
}

// keyParameters returns the query parameters that may hold an API key. A request that matches no route may have
// been meant for any API.
func (e *exchange) keyParameters() plugin.KeyParameters {
	if e.chain == nil {
		return e.proxy.table.Load().keyParameters
	}
	return e.api.plugins.KeyParameters()
}

// WithoutKeys returns the path and query of a URL on the given host, without any API key in the query.
func (p *Proxy) WithoutKeys(host string, u *url.URL) string {
	t := p.table.Load()
	keys := t.keyParameters
	if path := u.EscapedPath(); keys != nil && httpreq.IsPath([]byte(path)) {
		if found, ok, err := t.mounts.Find([]byte(host), []byte(path), []byte(u.Path)); ok && err == nil {
			keys = found.API.plugins.KeyParameters()
		}
	}
	return string(keys.Strip([]byte(u.RequestURI())))
}

// keepBase corrects the X-Forwarded-Prefix value for endpoint i. If the public URL ends with the backend's base
// path, the backend still sees that part of the path, so it is left out of the prefix.
func (e *exchange) keepBase(i int) {
	if e.publicURL != "" {
		e.Upstream.Forwarded.Mounted = bytes.TrimSuffix(e.Request.Mounted, e.api.bases[i])
	}
}

// baseOf returns the path that all target URLs share, without a trailing slash, or nil if their paths differ.
func baseOf(from *config.HTTPProxy) []byte {
	base := ""
	for i, target := range from.Servers() {
		u, err := url.Parse(target.URL)
		if err != nil || (i > 0 && strings.TrimRight(u.EscapedPath(), "/") != base) {
			return nil
		}
		base = strings.TrimRight(u.EscapedPath(), "/")
	}
	return []byte(base)
}
