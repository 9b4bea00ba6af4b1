package dev

import (
	"cmp"
	"context"
	"encoding/base64"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/currency"
)

// maxExamples is the number of APIs for which the guide shows a request.
const maxExamples = 10

// nativeGuide returns the startup message for a native file.
func (p *publisher) nativeGuide(ctx context.Context, entries []checked) string {
	var b strings.Builder
	switch {
	case p.Quick == nil:
		fmt.Fprintf(&b, "%s is live, and is reloaded whenever you save it or a file that it refers to.\n", p.name())
	case p.Quick.OpenAPI != "":
		fmt.Fprintf(&b, "The API is live, and is reloaded whenever you save %s.\n", p.Quick.OpenAPI)
	default:
		b.WriteString("The API is live.\n")
	}
	b.WriteString(overview(entries))

	for i, e := range entries[:min(len(entries), maxExamples)] {
		if e.Product {
			break
		}
		if i == 0 {
			b.WriteString("\nSend a request:\n")
		}
		command, why := p.nativeExample(ctx, e.api, exclusiveSeller(entries, e.Name))
		b.WriteString("\n" + p.atEachNode(command))
		if why != "" {
			fmt.Fprintf(&b, "\nThe gateway rejects this request: %s\n", why)
		}
	}
	return b.String() + p.closing()
}

// exclusiveSeller returns a product that keeps an API from having its own consumers, or "".
func exclusiveSeller(entries []checked, api string) string {
	for _, e := range entries {
		if p := e.api.Product; p != nil && p.Exclusive && p.Includes(api) {
			return e.Name
		}
	}
	return ""
}

// overview lists the APIs and products with their limits.
func overview(entries []checked) string {
	var b strings.Builder
	apis := make([]*config.API, len(entries))
	for i, e := range entries {
		apis[i] = e.api
	}
	units := new(currency.Index).With(apis, nil)

	for _, e := range entries {
		if e.Product {
			fmt.Fprintf(&b, "  product %s\n", e.Name)
		} else {
			fmt.Fprintf(&b, "  API %s at %s\n", e.Name, cmp.Or(strings.Join(e.api.PublicURLStrings(), ", "), "/"+e.Name))
		}
		for _, l := range e.api.AllLimits() {
			key := "limits"
			if l.InFlight {
				key = "concurrency"
			}
			if l.IsCap() {
				key = "target " + printable(l.TargetName()) + ", " + key
			} else if l.Endpoint != "" {
				key = "route " + printable(l.Endpoint) + ", " + key
			}
			fmt.Fprintf(&b, "    %s: %s\n", key, printable(units.OfLimit(e.api.Key, &l).SpellLimit(&l, l.Max)))
		}
	}
	return b.String()
}

// sample is an example request for a native API.
type sample struct {
	method string
	host   string // empty if the API is served on every host
	path   string
}

// sampleOf returns a request for a route, preferring a URL that needs no Host header.
func sampleOf(api *config.API, e *config.Endpoint) sample {
	s := sample{method: cmp.Or(e.Method, http.MethodGet)}
	base := "/" + api.Key
	if api.OnlyPublicURLs && len(api.PublicURLs) > 0 {
		u := api.PublicURLs[max(0, slices.IndexFunc(api.PublicURLs, func(u config.PublicURL) bool { return u.Host == "" }))]
		s.host = strings.Replace(u.Host, "*", "www", 1)
		base = config.PublicURL{Path: u.Path}.Location()
	}

	base = strings.TrimSuffix(base, "/")
	s.path = base + concrete(strings.TrimSuffix(e.Pattern, "/**"))
	if s.path == base && (base == "" || api.RequireSlash) {
		s.path += "/"
	}
	return s
}

// curl returns the command that sends the request with the given options.
func (s sample) curl(options string) string {
	if s.method != http.MethodGet {
		options += "-X " + s.method + " "
	}
	if s.host != "" {
		options += "-H " + quoted("Host: "+s.host) + " "
	}
	return "curl " + options + quoted("URL"+s.path)
}

func (s sample) url() string {
	if s.host == "" {
		return s.path
	}
	return "http://" + s.host + s.path
}

// nativeExample is like example, but for a native API. If product is set, the example's consumer belongs to it.
func (p *publisher) nativeExample(ctx context.Context, api *config.API, product string) (command, why string) {
	routes := slices.DeleteFunc(slices.Clone(api.Endpoints), func(e config.Endpoint) bool { return e.Closed })
	if len(routes) == 0 {
		return sampleOf(api, &config.Endpoint{}).curl(""), nativeReasons[40401]
	}
	slices.SortStableFunc(routes, func(a, b config.Endpoint) int { return effort(a) - effort(b) })
	if api.Plugins.LLM != nil { // such an API closes most paths, and this one costs nothing
		routes = []config.Endpoint{{Method: http.MethodGet, Pattern: "/v1/models"}}
	}

	header := http.Header{}
	var options, query string
	if key := api.Plugins.APIKey; key != nil {
		owner := api.Key
		consumer := exampleConsumer
		if product != "" { // each of the product's APIs gets a consumer, so that no example replaces another's key
			owner = product
			consumer = exampleConsumer + "-" + api.Key
		}
		secret, err := p.apiKey(ctx, owner, consumer)
		if err == nil {
			options, query = attachKey(header, key, secret)
		}
	}

	for i := range routes[:min(len(routes), maxTries)] {
		s := sampleOf(api, &routes[i])
		s.path += query
		reason := p.rejection(ctx, s.method, s.url(), header)
		if reason == "" {
			return s.curl(options), ""
		}
		why = cmp.Or(why, reason)
	}

	first := sampleOf(api, &routes[0])
	first.path += query
	switch jwt, hmac := api.Plugins.JWT, api.Plugins.HMAC; {
	case hmac != nil && first.host == "" && options == "":
		return p.Program + " sign " + p.keyOption(hmac.SecretKey) + " --curl " + first.method + " " +
			quoted("URL"+first.path) + " | sh", ""
	case jwt != nil && jwt.SecretKey != "":
		return first.curl(options + credentials(jwt.From, "$("+p.token(jwt, &routes[0])+")") + " "), ""
	case jwt != nil:
		return first.curl(options + credentials(jwt.From, "YOUR-TOKEN") + " "), ""
	}
	return first.curl(options), why
}

// attachKey puts an API key where the plugin expects it. It either sets a header and returns the equivalent curl
// options, or returns a query.
func attachKey(header http.Header, key *config.APIKey, secret string) (options, query string) {
	switch {
	case key.Bearer:
		header.Set("Authorization", "Bearer "+secret)
		options = "-H " + quoted("Authorization: Bearer "+secret) + " "
	case key.Basic:
		header.Set("Authorization", "Basic "+base64.StdEncoding.EncodeToString([]byte(secret+":")))
		options = "-u " + quoted(secret+":") + " "
	case key.QueryOnly:
		query = "?" + key.Query + "=" + url.QueryEscape(secret)
	default:
		header.Set(key.HeaderName(), secret)
		options = "-H " + quoted(key.HeaderName()+": "+secret) + " "
	}
	return options, query
}
