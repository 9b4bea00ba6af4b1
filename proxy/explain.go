package proxy

import (
	"fmt"
	"net/http"
	"net/netip"
	"regexp"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/proxy/header"
	"github.com/tollgate/tollgate/proxy/plugin"
	"github.com/tollgate/tollgate/proxy/server/http1"
	"github.com/tollgate/tollgate/proxy/server/subnet"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/slots"
)

// ExplainRequest describes a hypothetical request.
type ExplainRequest struct {
	// Method is the HTTP method.
	Method string `json:"method"`
	// URL is either a path and query, or an absolute URL. An absolute URL also supplies the Host header, unless
	// Headers has one. The path must begin with /{apiName} unless the host matches a public URL.
	URL string `json:"url"`
	// Headers holds the header fields. Names are case-insensitive.
	Headers map[string]string `json:"headers"`
	// ClientIP is the address of the connection's peer. Without it, IPACL is left undecided. If it is a trusted
	// proxy, the X-Forwarded-* headers are honored.
	ClientIP netip.Addr `json:"clientIp"`
	// Consumer names a consumer whose API key the request is assumed to carry. FindConsumer, if set, looks it up once the
	// API is known, and may return nil.
	Consumer     string                             `json:"consumer,omitempty"`
	FindConsumer func(api string) *catalog.Consumer `json:"-"`
	// Counters reads quota usage. If nil, quota decisions are reported as unknown.
	Counters plugin.Counters `json:"-"`
	// InFlight reads cluster-wide slot usage. If nil, it is reported as unknown.
	InFlight func(key string) []slots.Use `json:"-"`
	// Native, if set, reports whether an API should be explained in the native format's terms.
	Native func(key string) bool `json:"-"`
}

// Explanation describes how the current deployment would handle a request. It never contains secrets from the
// configuration.
type Explanation struct {
	// MaskedURL is the URL to display instead of the requested one. It is only set if that contains an API key.
	MaskedURL string `json:"maskedUrl,omitempty"`
	// API is the API that the URL matches, or nil.
	API *ExplainedAPI `json:"domain"`
	// Endpoint is the best match, or nil if there is none or routing was not reached.
	Endpoint *ExplainedEndpoint `json:"endpoint"`
	// Plugins lists the configured plugins in execution order.
	Plugins []plugin.Finding `json:"plugins"`
	// Request is the backend request, or nil if the backend would not be called.
	Request *ExplainedRequest `json:"call"`
	// Response is the response that the gateway would generate. It is nil if the response would come from the
	// backend, or if the outcome cannot be known without a real request.
	Response *plugin.Response `json:"answer"`
	// Owners lists the API or product of each consumer that the explanation may describe. It can have duplicates.
	Owners []string `json:"-"`
}

// ExplainedAPI is the API that a request matches.
type ExplainedAPI struct {
	Key  string `json:"key"`
	Name string `json:"name"`
	// PublicURL is the public URL that matched, or empty if the request used the API name.
	PublicURL string `json:"publicUrl,omitempty"`
	// Native is true if the API is written in the native format.
	Native bool `json:"native,omitempty"`
}

// ExplainedEndpoint is the endpoint that a request matches.
type ExplainedEndpoint struct {
	// Method is empty if the endpoint takes any method.
	Method  string `json:"method"`
	Pattern string `json:"pattern"`
	// Variables holds the decoded values of the pattern's {name} variables.
	Variables map[string]string `json:"variables"`
	// Route is the key of the native route that configures the endpoint, if that differs from the endpoint.
	Route string `json:"route,omitempty"`
	// Closed is true if the route has serve: false.
	Closed bool `json:"closed,omitempty"`
}

// ExplainedRequest is the request that a backend would receive. Headers not listed here are forwarded
// unchanged.
type ExplainedRequest struct {
	Method string `json:"method"`
	URL    string `json:"url"`
	// Targets lists the candidate URLs if there are several. The URL field holds the first of them, which is
	// the selected target when hash balancing is used.
	Targets []string `json:"targets,omitempty"`
	// SetHeaders holds the headers that the gateway and the HEADER plugin add or replace.
	SetHeaders map[string]string `json:"setHeaders"`
	// DroppedHeaders lists the client's headers that are not forwarded.
	DroppedHeaders []string `json:"droppedHeaders"`
}

// Explain describes how this node would handle a request, assuming that it is accepting requests. It reads
// r.Counters, but contacts no backend and has no side effects.
func (p *Proxy) Explain(r ExplainRequest) Explanation {
	e := &exchange{progress: progress{proxy: p}}
	e.setVia()
	var owners []string
	e.RecordOwners(&owners)

	result := e.withStatusOverrides(p.explain(e, r))
	result.Owners = owners
	if masked := e.keyParameters().Mask([]byte(r.URL)); masked != r.URL {
		result.MaskedURL = masked
	}
	return result
}

func (p *Proxy) explain(e *exchange, r ExplainRequest) Explanation {
	result := Explanation{Plugins: []plugin.Finding{}}
	if err := e.simulateRequest(r); err != nil {
		e.api, _ = e.mount()
		return result.rejectedWith(err)
	}
	if e.Request.Asterisk {
		result.Response = &plugin.Response{Status: http.StatusOK}
		return result
	}

	api, err := e.mount()
	switch {
	case err != nil:
		e.api = api
		return result.rejectedWith(err)
	case api == nil:
		return result.rejectedWith(apierror.UnknownAPI)
	}

	e.api = api
	e.Counters = r.Counters
	e.InFlight = r.InFlight
	if e.isLooping() {
		return result.rejectedWith(apierror.Loop)
	}
	if r.FindConsumer != nil {
		e.Assume(r.FindConsumer(api.key))
	}
	e.NativeTerms = r.Native != nil && r.Native(api.key)
	e.CostUnit = config.DollarsIf(api.source.Plugins.LLM != nil)
	result.API = &ExplainedAPI{Key: api.key, Name: api.source.Name, PublicURL: e.publicURL, Native: e.NativeTerms}

	if api.requiresHTTPS && e.Upstream.Forwarded.Scheme == "http" {
		return result.rejectedWith(apierror.HTTPSRequired)
	}
	if e.isForMetadata() {
		result.add(api.metadata.Explain(&e.Exchange))
		return result
	}
	result.add(api.plugins.Explain(&e.Exchange))
	if result.Response != nil {
		return result
	}

	err = e.route()
	if e.endpoint != "" { // even if it is closed
		result.Endpoint = e.explainEndpoint()
	}
	if err != nil {
		return result.rejectedWith(err)
	}

	e.prepare()
	findings := e.chain.Explain(&e.Exchange)
	findings = e.ExplainMCP(findings)
	result.add(e.ExplainLLM(findings))
	if result.Response == nil {
		result.Request = e.explainUpstream()
	}
	return result
}

// simulateRequest fills in the exchange from a hypothetical request, using the same parser and validation as for a real
// one.
func (e *exchange) simulateRequest(r ExplainRequest) error {
	var block []byte
	protocol := "HTTP/1.0" // does not require Host
	host := wholeURL.FindStringSubmatch(r.URL)
	for name, value := range r.Headers {
		if strings.EqualFold(name, "Host") {
			protocol = "HTTP/1.1"
			host = nil
		}
		if strings.ContainsAny(name+value, "\r\n") { // would inject another line
			return malformedField
		}
		block = header.AppendLine(block, []byte(name), []byte(value))
	}
	if host != nil { // clients send the URL's host in the Host header
		protocol = "HTTP/1.1"
		block = header.AppendLine(block, []byte("Host"), []byte(host[1]))
	}

	requestLine := len(r.Method) + len(" ") + len(r.URL) + len(" HTTP/1.1\r\n")
	if requestLine+len(block)+len("\r\n") > e.proxy.cfg.MaxHeader {
		return apierror.HeaderTooLarge
	}
	text := fmt.Appendf(nil, "%s %s %s\r\n%s\r\n", r.Method, r.URL, protocol, block)
	if err := e.check(http1.ReadHead(text, &e.head, e.proxy.cfg.MaxHeaderFields)); err != nil {
		return err
	}

	e.ID = givenID(e.Request.Fields)
	if e.ID == nil {
		e.ID = anyID
	}
	e.simulatePeer(subnet.Plain(r.ClientIP))
	return nil
}

// wholeURL extracts the host from an absolute URL.
var wholeURL = regexp.MustCompile(`^(?i:https?)://([^/?#@\s]+)`)

// simulatePeer is the equivalent of identify for a hypothetical request. It uses the listener's scheme, but
// leaves the scheme unknown if a trusted proxy might have overridden it.
func (e *exchange) simulatePeer(peer netip.Addr) {
	f := &e.Upstream.Forwarded
	f.Scheme = "http"
	f.Host = e.Request.Host
	if e.proxy.cfg.ClientTLS != nil {
		f.Scheme = "https"
	}
	switch {
	case peer.IsValid():
		text := []byte(peer.String())
		e.Client = peer
		f.Client = text
		f.Peer = text
		if e.proxy.trusted.Contains(peer) {
			e.applyForwarded(f)
		}
	case len(e.proxy.trusted) > 0 && schemeOf(e.Request.Fields) != "":
		f.Scheme = ""
	}
}

// anyID is a placeholder for the ID that a real request would be given.
var anyID = []byte("(generated for each request)")

var malformedField = apierror.Malformed("line break in a header")

// add appends plugin findings. If a finding ends the request, its response becomes the explanation's response.
func (e *Explanation) add(findings []plugin.Finding) {
	e.Plugins = append(e.Plugins, findings...)
	for i := range findings {
		if findings[i].Ends() {
			e.Response = findings[i].Response
		}
	}
}

// rejectedWith completes an explanation with an error that did not come from a plugin.
func (e Explanation) rejectedWith(err error) Explanation {
	rejection, ok := err.(*apierror.Sealed)
	if !ok {
		rejection = apierror.Internal
	}
	e.Response = plugin.RejectedWith(rejection)
	return e
}

func (e *exchange) explainEndpoint() *ExplainedEndpoint {
	method, pattern := config.SplitEndpointID(e.endpoint)
	endpoint := &ExplainedEndpoint{Method: method, Pattern: pattern, Variables: map[string]string{}}
	i := slices.Index(e.api.ids, e.endpoint)
	from := &e.api.source.Endpoints[i]
	endpoint.Closed = from.Closed
	if from.Route != e.endpoint {
		endpoint.Route = from.Route
	}

	if p := e.api.routes.Pattern(i); p != nil {
		path := string(e.Request.Route)
		for _, path := range []string{path, strings.TrimRight(path, "/"), path + "/"} { // see config.API.GuardRoutes
			if variables, ok := p.Variables(path); ok {
				endpoint.Variables = variables
				break
			}
		}
	}
	return endpoint
}

// explainUpstream describes the request as the plugins have left it.
func (e *exchange) explainUpstream() *ExplainedRequest {
	u := &e.Upstream
	request := &ExplainedRequest{
		Method:         u.Method,
		URL:            e.Plan[0].URL,
		SetHeaders:     map[string]string{"Host": e.Plan[0].Host},
		DroppedHeaders: []string{},
	}
	if len(u.HostHeader) > 0 {
		request.SetHeaders["Host"] = string(u.HostHeader)
	}
	if len(e.Plan) > 1 {
		for _, t := range e.Plan {
			request.Targets = append(request.Targets, t.URL)
		}
	}

	for line := range strings.Lines(string(u.AppendForwarded(nil))) {
		name, value, _ := strings.Cut(line, ": ")
		request.SetHeaders[name] = strings.TrimSuffix(value, "\r\n")
	}
	if u.Without&header.RequestID == 0 {
		request.SetHeaders["X-Request-Id"] = string(u.ID)
	}

	configured := e.api.source.Endpoints[slices.Index(e.api.ids, e.endpoint)].Plugins.Header
	for line := range strings.Lines(string(u.Set) + string(u.Consumer) + string(u.Claims)) {
		name, value, _ := strings.Cut(line, ": ")
		if configured.HasSecret(name) {
			value = config.SecretPlaceholder
		}
		request.SetHeaders[name] = plugin.Shown(name, strings.TrimSuffix(value, "\r\n"))
	}

	for _, f := range u.Fields {
		if u.Forwarded.Chain && f.Traits&header.Provenance&^header.Forwarded != 0 {
			continue // forwarded, because the peer is trusted
		}
		// Headers that the gateway rewrites, such as Content-Length, don't count as dropped.
		if f.Traits&header.Withheld != 0 && f.Traits&(header.ContentLength|header.Host|header.Replaced) == 0 {
			request.DroppedHeaders = append(request.DroppedHeaders, string(f.Name))
		}
	}

	if len(u.Via) > 0 {
		request.SetHeaders["Via"] = u.ViaValue()
	}
	slices.Sort(request.DroppedHeaders)
	request.DroppedHeaders = slices.Compact(request.DroppedHeaders)
	return request
}
