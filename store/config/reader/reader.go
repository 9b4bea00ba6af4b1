// Package reader holds what the readers of all configuration formats share: their options and result, the means
// to read typed values from JSON, and the checks of values such as URLs and headers.
package reader

import (
	"cmp"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/source"
)

// Document is what a reader returns: the bytes to store and the configuration they describe.
type Document struct {
	// JSON is the stored form of the document, even if it was written in YAML. It is compact and keeps the
	// author's key order.
	JSON []byte
	// Title is info.title, or the API's name if there is no title.
	Title string
	// API is the parsed configuration.
	API *config.API
	// Native is true if the document is in the native format. It only determines the words of messages.
	Native bool
	// Needs is the feature level that the document requires. See config.Draft.
	Needs uint32
	// Warnings lists settings that are accepted but probably don't do what the author intended.
	Warnings []config.Problem
	// SecretPaths maps each of API.Secrets to the JSON path of its first reference.
	SecretPaths map[string]string
}

// Draft returns the document in the form that the catalog stores.
func (d *Document) Draft() config.Draft {
	return config.Draft{
		Key:        d.API.Key,
		Name:       d.API.Name,
		Endpoints:  len(d.API.Endpoints),
		Document:   d.JSON,
		Limits:     d.API.AllLimits(),
		SingleUse:  d.API.SingleUseSeconds(),
		Needs:      d.Needs,
		PublicURLs: d.API.PublicURLStrings(),
		Offer:      d.API.Offer(),

		OnlyPublicURLs: d.API.OnlyPublicURLs,
	}
}

// Options configures a reader. Use the zero value to read a stored document. All of the function fields are
// optional.
type Options struct {
	// New marks a document that is being imported. Parse then applies rules that the first releases lacked, and
	// writes their outcome into the document so that every release reads it the same way. These rules do not
	// apply to stored documents, which therefore stay readable.
	New bool
	// Advise enables warnings about parts of the document that the gateway does not honor.
	Advise bool
	// Key, Name, Scheme ("http", "https" or "http,https") and Backend (a URL) override the document's values.
	// They are stored in its gateway extension.
	Key, Name, Scheme, Backend string
	// Merged indicates that package overlay merged the plugins in from separate files. The document is then
	// treated as plain OpenAPI, so its base path is appended to Backend.
	Merged bool
	// RouteBackends overrides Backend for individual endpoints. It maps an endpoint ID such as "GET /x" to a URL.
	RouteBackends map[string]string
	// PublicURLs, if set, replaces the document's public URLs and is stored in it. The entry OwnPublicURLs
	// expands to the document's server URLs.
	PublicURLs []string
	// Stored returns the stored document for an API, or nil. Parse calls it at most once, for example to
	// replace SecretPlaceholder with the stored secret.
	Stored func(key string) []byte
	// KeepPlaceholders accepts config.SecretPlaceholder as a secret. The result must not be deployed.
	KeepPlaceholders bool
	// Converted receives the document as compact JSON, before anything else reads it. Parse returns its error unchanged.
	Converted func(text string) error
	// Pattern performs additional validation of an endpoint's path pattern. An error becomes a problem.
	Pattern func(pattern string) error
	// Endpoints returns a warning for each endpoint that requests would not reach as intended, and "" for the
	// others.
	Endpoints func([]config.Endpoint) []string
	// Overlaps lists the pairs of endpoints that some request matches both of, under API.GuardRoutes.
	Overlaps func([]config.Endpoint) []Overlap
	// Detours lists ways around the protection of an API's endpoints, under API.GuardRoutes.
	Detours func(*config.API) []Detour
	// Rewrite checks the syntax of a URI_REWRITE. An error becomes a warning.
	Rewrite func(uriPattern, rewriteURI string) error
	// RewriteHint returns advice if a URI_REWRITE behaves surprisingly, or "". The wide argument is true if the
	// rewrite receives paths of more than one form.
	RewriteHint func(uriPattern, rewriteURI string, wide bool) string
	// Target checks whether the gateway may send requests to a URL, such as a backend or Pre API. An error
	// becomes a problem.
	Target func(*url.URL) error
	// PublicHost checks whether the gateway is set up to serve a public URL's host. An error becomes a warning.
	PublicHost func(host string) error
	// ErrorCode checks whether an error code's HTTP status may be overridden. An error becomes a problem.
	ErrorCode func(code int) error
	// Schemas checks that API.Schemas can be used. Each fault becomes a problem, or a warning if it is
	// marked Skipped.
	Schemas func([]string) []config.SchemaFault
	// Built reports whether the data plane implements a plugin. Documents that use any other plugin are
	// rejected.
	Built func(plugin string) bool
}

// Overlap is a pair of endpoints, given by their indexes, that some request matches both of. The router chooses
// Winner over Loser.
type Overlap struct{ Winner, Loser int }

// Detour is a request that reaches the same backend URL as a request to a protected endpoint, without its protection.
type Detour struct {
	// Method and Path describe the request, and ProtectedPath is the path of its protected equivalent.
	Method, Path, ProtectedPath string
	// Through is the endpoint that serves the request.
	Through, Protected *config.Endpoint
}

// SetBackends sets Backend and RouteBackends from --endpoint-server values, which are "URL" for the API or "GET
// /x=URL" for one endpoint. Its error is of type config.Problems.
func (o *Options) SetBackends(given []string) error {
	o.Backend = ""
	o.RouteBackends = nil

	for _, s := range given {
		method, rest, _ := strings.Cut(s, " ")
		pattern, url, hasPattern := cutServer(rest)
		switch endpoint := strings.ToUpper(method) + " " + pattern; {
		case !IsMethod(strings.ToUpper(method)) || !hasPattern:
			if o.Backend != "" {
				return source.RootProblem("two backends were passed with the document, %s and %s: "+
					"pass one for the API, and the others per route, "+
					"as in --backend 'GET /reports=http://10.0.0.9:8080' (?endpointServer=)",
					ShowURL(o.Backend), ShowURL(s))
			}
			o.Backend = s
		case o.RouteBackends[endpoint] != "":
			return source.RootProblem("two backends were passed with the document for %s: pass only one",
				source.Shorten(source.Quote(endpoint), source.MaxShown))
		default:
			if o.RouteBackends == nil {
				o.RouteBackends = map[string]string{}
			}
			o.RouteBackends[endpoint] = url
		}
	}
	return nil
}

// BackendFlags is the inverse of SetBackends.
func (o *Options) BackendFlags() (list []string) {
	if o.Backend != "" {
		list = append(list, o.Backend)
	}
	for _, endpoint := range slices.Sorted(maps.Keys(o.RouteBackends)) {
		list = append(list, endpoint+"="+o.RouteBackends[endpoint])
	}
	return list
}

// CheckServers checks the syntax of the backend URLs, independently of any document.
func (o *Options) CheckServers() error {
	for _, url := range append(slices.Collect(maps.Values(o.RouteBackends)), o.Backend) {
		if fault := URLFault(url, false); url != "" && fault != "" {
			return fmt.Errorf("%s %s", ShowURL(url), fault)
		}
	}
	return nil
}

// cutServer splits "/x=URL". The pattern may itself contain an equals sign.
func cutServer(s string) (pattern, url string, ok bool) {
	lower := strings.ToLower(s)
	for _, scheme := range []string{"=http://", "=https://"} {
		if i := strings.Index(lower, scheme); i > 0 {
			return s[:i], s[i+1:], true
		}
	}
	return strings.Cut(s, "=")
}

// SortEndpoints puts endpoints in the order that config.API requires.
func SortEndpoints(list []config.Endpoint) {
	slices.SortFunc(list, func(a, b config.Endpoint) int {
		return cmp.Or(cmp.Compare(a.Pattern, b.Pattern), cmp.Compare(a.Method, b.Method))
	})
}
