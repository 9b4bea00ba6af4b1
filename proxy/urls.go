package proxy

import (
	"bytes"
	"errors"
	"fmt"
	"net/url"
	"strings"

	"github.com/tollgate/tollgate/proxy/route/vhost"
	"github.com/tollgate/tollgate/store/catalog"
)

// mounted gives the domains that are served their URLs. Two live documents never have the
// same public URL, but a domain whose new document cannot be served goes on with an older
// one: its URLs come last.
func mounted(deployed []Deployment, served map[string]*domain) (t vhost.Table[*domain], err error) {
	var errs []error
	for _, older := range []bool{false, true} {
		for _, dep := range deployed {
			if dep.Domain == nil {
				continue
			}
			d := served[dep.Domain.Key]
			if d == nil || older != (d.serial != dep.Serial) {
				continue
			}
			t.SetKey(d.key, d)
			for _, u := range d.from.PublicURLs {
				if !t.Add(u.Host, u.Path, u.String(), d) {
					errs = append(errs, fmt.Errorf("domain %s: its older document has the public URL %s, which another domain has now", d.key, u))
				}
			}
		}
	}
	return t, errors.Join(errs...)
}

// mount finds the domain that the URL is for, nil if there is none, and leaves the path
// behind what names the domain.
func (c *exchange) mount() (*domain, error) {
	r := &c.Request
	if len(r.Path) == 0 { // of a head that cannot be read
		return nil, nil
	}
	found, ok, err := c.proxy.table.Load().mounts.Find(r.Host, r.Path, r.Route)
	if !ok || err != nil {
		return nil, err
	}
	r.Mount(found.Path, found.Route)
	c.Upstream.Forwarded.Mounted, c.publicURL = r.Mounted, found.URL
	return found.API, nil
}

// keepBase corrects what the backend of endpoint i is told: nothing was cut off the path
// where the path of a public URL is also that of the backend.
func (c *exchange) keepBase(i int) {
	if c.publicURL != "" {
		c.Upstream.Forwarded.Mounted = bytes.TrimSuffix(c.Request.Mounted, c.domain.bases[i])
	}
}

// baseOf is the path that the URLs of all these backends have, without a slash at its end;
// nil if they have different ones.
func baseOf(from *catalog.HTTPProxy) []byte {
	base := ""
	for i, target := range from.Servers() {
		u, err := url.Parse(target.URL)
		if err != nil || i > 0 && strings.TrimRight(u.EscapedPath(), "/") != base {
			return nil
		}
		base = strings.TrimRight(u.EscapedPath(), "/")
	}
	return []byte(base)
}
