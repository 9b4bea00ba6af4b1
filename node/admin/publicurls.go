package admin

import (
	"fmt"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/store/catalog"
)

var publicURLsPath = "$" + step(catalog.Extension) + ".publicUrls"

// takenURLs warns of public URLs that other live domains have: a deploy of the document
// would be refused. It is told as far as it can be: what fails here is no failure of the
// import.
func (s *server) takenURLs(r *request, doc *catalog.Document) (warnings []catalog.Problem) {
	if len(doc.Domain.PublicURLs) == 0 {
		return nil
	}
	list, err := s.Control.Domains(r.Context())
	if err != nil {
		return nil
	}
	owner := map[string]string{} // by the URL without its scheme
	for _, d := range list {
		if d.DeployedRevision == nil || d.Key == doc.Domain.Key {
			continue
		}
		for _, u := range d.PublicURLs {
			owner[catalog.LocationOf(u)] = d.Key
		}
	}
	for _, u := range doc.Domain.PublicURLs {
		if key := owner[catalog.LocationOf(u.String())]; key != "" {
			warnings = append(warnings, catalog.Problem{Path: publicURLsPath,
				Message: fmt.Sprintf("%s is the public URL of the domain %q: while that is so, this document cannot be deployed", u, key)})
		}
	}
	return warnings
}

// lostURLs warns of live public URLs that the next revision to be live does not have.
func lostURLs(live, next []string) (warnings []catalog.Problem) {
	for _, u := range live {
		if !slices.ContainsFunc(next, func(v string) bool { return catalog.LocationOf(u) == catalog.LocationOf(v) }) {
			warnings = append(warnings, catalog.Problem{Path: publicURLsPath,
				Message: fmt.Sprintf("does not have %s, which is a public URL of the live domain: its clients get no answer any more once this is live; --public-url (?publicUrl=) keeps it", u)})
		}
	}
	return warnings
}

// movedPaths warns where a public URL, or its end, changes the path that the backend gets for
// clients that use the key of the domain: with a public URL, it is that of the document.
func (s *server) movedPaths(live catalog.Revision, next *catalog.Domain) []catalog.Problem {
	if live.Number == 0 || next.Limits != nil || (live.PublicURLs == nil) == (next.PublicURLs == nil) || len(next.Endpoints) == 0 {
		return nil
	}
	before := s.reread(live)
	if before == nil {
		return nil
	}
	was, wasPath := splitURL(before.Domain.Plugins.HTTPProxy.Servers()[0].URL)
	is, isPath := splitURL(next.Plugins.HTTPProxy.Servers()[0].URL)
	if wasPath == isPath {
		return nil
	}
	pattern := next.Endpoints[0].Pattern
	return []catalog.Problem{{Path: "$" + step(catalog.Extension) + ".plugins." + catalog.PluginHTTPProxy, Message: fmt.Sprintf(
		"for clients of /%s%s, the backend gets %s%s; it was %s%s; the url %s/ keeps that path (--endpoint-server, ?endpointServer=)",
		next.Key, pattern, is+isPath, pattern, was+wasPath, pattern, is+wasPath)}}
}

// splitURL cuts a URL in front of its path, which has no slash at its end.
func splitURL(url string) (server, path string) {
	scheme, rest, _ := strings.Cut(url, "://")
	if i := strings.IndexByte(rest, '/'); i >= 0 {
		rest, path = rest[:i], strings.TrimRight(rest[i:], "/")
	}
	return scheme + "://" + rest, path
}
