package catalog

import (
	"fmt"
	"slices"
	"strings"
)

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

// PublicNotes say which public URLs take a whole host, where the keys of domains do not
// count.
func (d *Domain) PublicNotes() (notes []Problem) {
	for _, u := range d.PublicURLs {
		if u.Path == "" {
			notes = append(notes, Problem{extensionPath.field(fieldPublicURLs).String(),
				fmt.Sprintf("%s has no path, so all requests to that host are for this API, but for those of public URLs with a path; /{key} of other domains does not work there", u)})
		}
	}
	return notes
}

// Notes are what whoever publishes an API for the first time may want to know. Unlike a
// warning, none says that something is wrong.
func (d *Domain) Notes() []Problem {
	options := slices.ContainsFunc(d.Endpoints, func(e Endpoint) bool { return e.Method == "OPTIONS" })
	if d.Plugins.CORS != nil || options || len(d.Endpoints) == 0 {
		return nil
	}
	return []Problem{{extensionPath.field("plugins").field(PluginCORS).String(),
		"is not set, so web pages of other sites cannot call this API; other clients can"}}
}
