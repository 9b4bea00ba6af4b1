package config

import "strings"

// Example is one call with where it goes, such as
// "GET /shop/items → http://10.0.0.5:8080/v1/items": whoever imports a document sees
// whether the path at the backend is the right one. It is empty where no call
// goes there.
func (d *Domain) Example() string {
	var found *Endpoint
	for i := range d.Endpoints {
		e := &d.Endpoints[i]
		if e.Plugins.Mock == nil && (found == nil || d.rank(e) < d.rank(found)) {
			found = e
		}
	}
	if found == nil {
		return ""
	}
	here := "/" + d.Key
	if d.PublicURLs != nil {
		here = d.PublicURLs[0].String()
	}
	example := found.Method + " " + here + found.Pattern + " → " + strings.TrimRight(d.Proxy(found).Servers()[0].URL, "/") + found.Pattern
	if d.rewrites(found) {
		example += ", unless " + PluginURIRewrite + " changes the path"
	}
	return example
}

// rank is lower for an endpoint that makes a better example.
func (d *Domain) rank(e *Endpoint) (rank int) {
	for i, worse := range []bool{e.Method != "GET", strings.ContainsAny(e.Pattern, "{*?"), d.rewrites(e)} {
		if worse {
			rank |= 1 << i
		}
	}
	return rank
}

func (d *Domain) rewrites(e *Endpoint) bool {
	return d.Plugins.URIRewrite != nil || e.Plugins.URIRewrite != nil
}
