package review

import (
	"slices"
	"strings"

	"github.com/tollgate/tollgate/node/admin/describe"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/reader"
)

// lostURLs warns about the URLs of the live revision that the next document drops. before holds the live
// revision first, unless it equals the next document.
func lostURLs(next *reader.Document, live catalog.Revision, before []parsedRevision) (warnings []config.Problem) {
	d := DialectOf(next)
	kept := next.API.PublicURLStrings()
	liveURLs := slices.Clip(live.PublicURLs)
	servedAtName := len(before) > 0 && before[0].number == live.Number && !before[0].doc.API.OnlyPublicURLs
	if next.API.OnlyPublicURLs && servedAtName {
		liveURLs = append(liveURLs, "/"+next.API.Key)
	}

	for _, u := range liveURLs {
		if !slices.ContainsFunc(kept, func(v string) bool { return config.LocationOf(u) == config.LocationOf(v) }) {
			format := d.Pick(
				"does not have %s, a public URL of the live API, so clients that use it will fail after the deploy; "+
					"keep it with --public-url (?publicUrl=)",
				"does not have %s, where the API is served now; add it to urls if clients still use it")
			warnings = append(warnings, describe.Problemf(d.URLsPath(), format, u))
		}
	}
	return warnings
}

// movedPaths warns if adding or removing public URLs changes the backend path for clients that address the API
// by name. This can happen because an API with a public URL uses the base path from its spec.
func (r *Reviewer) movedPaths(live catalog.Revision, doc *reader.Document) []config.Problem {
	next := doc.API
	hasTOASTRoutes := !doc.Native && next.Limits == nil && len(next.Endpoints) > 0
	togglesURLs := live.Number != 0 && (live.PublicURLs == nil) != (next.PublicURLs == nil)
	if !hasTOASTRoutes || !togglesURLs {
		return nil
	}

	before := r.Parse(live)
	if before == nil {
		return nil
	}

	oldOrigin, oldPath := splitURL(before.API.Plugins.HTTPProxy.Servers()[0].URL)
	newOrigin, newPath := splitURL(next.Plugins.HTTPProxy.Servers()[0].URL)
	if oldPath == newPath {
		return nil
	}

	pattern := next.Endpoints[0].Pattern
	return []config.Problem{describe.Problemf(pluginPath("$", config.PluginHTTPProxy),
		"for requests to /%s%s, the backend now gets %s%s instead of %s%s; "+
			"to keep the old path, use the backend URL %s/ (--backend, ?endpointServer=)",
		next.Key, pattern, newOrigin+newPath, pattern, oldOrigin+oldPath, pattern, newOrigin+oldPath)}
}

// splitURL splits a URL into its origin and its path, without a trailing slash.
func splitURL(url string) (server, path string) {
	scheme, rest, _ := strings.Cut(url, "://")
	if i := strings.IndexByte(rest, '/'); i >= 0 {
		rest, path = rest[:i], strings.TrimRight(rest[i:], "/")
	}
	return scheme + "://" + rest, path
}
