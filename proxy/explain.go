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
	"github.com/tollgate/tollgate/proxy/httpreq"
	"github.com/tollgate/tollgate/proxy/plugin"
	"github.com/tollgate/tollgate/proxy/route"
	"github.com/tollgate/tollgate/proxy/server/http1"
	"github.com/tollgate/tollgate/proxy/server/subnet"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/slots"
)

// ExplainRequest is a request that nobody sends.
type ExplainRequest struct {
	// Method is the HTTP method.
	Method string `json:"method"`
	// URL is path and query as on the request line, or a whole URL, which also says Host
	// unless Headers do. By Host, they belong to a public URL; else they begin with
	// /{domainKey}.
	URL string `json:"url"`
	// Headers are the header fields by name, in any case.
	Headers map[string]string `json:"headers"`
	// ClientIP is the address that the connection would come from; where it is
	// missing, IPACL is not decided. Behind that of a trusted proxy,
	// X-Forwarded-* are believed.
	ClientIP netip.Addr `json:"clientIp"`
	// Counters reads where quotas stand. nil: what they would decide is unknown.
	Counters plugin.Counters `json:"-"`
	// InFlight reads which calls run at all nodes. nil: this is unknown.
	InFlight func(key string) []slots.Use `json:"-"`
}

// Explanation is what would become of a request, by what is deployed here now.
// No secret of the configuration is in it.
type Explanation struct {
	// Domain is the one that the URL names, null when there is none.
	Domain *ExplainedDomain `json:"domain"`
	// Endpoint is the one that matches best, null when none does or none was
	// looked for.
	Endpoint *ExplainedEndpoint `json:"endpoint"`
	// Plugins are those that are configured, in the order in which they act.
	Plugins []plugin.Finding `json:"plugins"`
	// Request is the request to the backend, null when it is not called.
	Request *ExplainedRequest `json:"call"`
	// Response is what the gateway itself would answer, null when the backend
	// does, or when only a real call shows who does.
	Response *plugin.Response `json:"answer"`
}

// ExplainedDomain is the domain of a request.
type ExplainedDomain struct {
	Key  string `json:"key"`
	Name string `json:"name"`
	// PublicURL is the public URL that the request has used. It is missing if the request
	// has used the key.
	PublicURL string `json:"publicUrl,omitempty"`
}

// ExplainedEndpoint is the endpoint of a request.
type ExplainedEndpoint struct {
	Method  string `json:"method"`
	Pattern string `json:"pattern"`
	// Variables are what the pattern's {name} stand for, decoded.
	Variables map[string]string `json:"variables"`
}

// ExplainedRequest is a request to a backend. Fields that it does not
// name go on as the client has sent them.
type ExplainedRequest struct {
	Method string `json:"method"`
	URL    string `json:"url"`
	// Targets are the URLs of which one is called, where there are several; URL
	// is the first of them, which a hash decides on.
	Targets []string `json:"targets,omitempty"`
	// SetHeaders are added or replaced by the gateway and by HEADER.
	SetHeaders map[string]string `json:"setHeaders"`
	// DroppedHeaders are names of the client's fields that do not go on.
	DroppedHeaders []string `json:"droppedHeaders"`
}

// Explain says what would become of a request if this node let it in. It calls
// nobody but r.Counters, counts nothing and changes nothing.
func (p *Proxy) Explain(r ExplainRequest) Explanation {
	c := &exchange{progress: progress{proxy: p}}
	c.name()
	return c.explained(p.explain(c, r))
}

func (p *Proxy) explain(c *exchange, r ExplainRequest) Explanation {
	e := Explanation{Plugins: []plugin.Finding{}}
	if err := c.pretend(r); err != nil {
		c.domain, _ = c.mount()
		return e.rejectedWith(err)
	}
	if c.Request.Asterisk {
		e.Response = &plugin.Response{Status: http.StatusOK}
		return e
	}
	d, err := c.mount()
	switch {
	case err != nil:
		return e.rejectedWith(err)
	case d == nil:
		return e.rejectedWith(apierror.UnknownDomain)
	}
	c.domain, c.Counters, c.InFlight = d, r.Counters, r.InFlight
	if c.circles() {
		return e.rejectedWith(apierror.Loop)
	}
	e.Domain = &ExplainedDomain{d.key, d.from.Name, c.publicURL}
	if d.secure && c.Upstream.Forwarded.Scheme == "http" {
		return e.rejectedWith(apierror.HTTPSRequired)
	}
	if e.add(d.plugins.Explain(&c.Exchange)); e.Response != nil {
		return e
	}
	if err := c.route(); err != nil {
		return e.rejectedWith(err)
	}
	e.Endpoint = c.explainEndpoint()
	c.Prepare()
	if e.add(c.chain.Explain(&c.Exchange)); e.Response == nil {
		e.Request = c.explainUpstream()
	}
	return e
}

// pretend makes a call of what nobody has sent, by way of the gate.
func (c *exchange) pretend(r ExplainRequest) error {
	var block []byte
	protocol := "HTTP/1.0" // which needs no Host
	host := wholeURL.FindStringSubmatch(r.URL)
	for name, value := range r.Headers {
		if strings.EqualFold(name, "Host") {
			protocol, host = "HTTP/1.1", nil
		}
		if strings.ContainsAny(name+value, "\r\n") { // more than one line
			return malformedField
		}
		block = header.AppendLine(block, []byte(name), []byte(value))
	}
	if host != nil { // clients send the host of a URL so
		protocol, block = "HTTP/1.1", header.AppendLine(block, []byte("Host"), []byte(host[1]))
	}
	const line = len(" HTTP/1.1\r\n")
	if len(r.Method)+1+len(r.URL)+line+len(block)+2 > c.proxy.cfg.MaxHeader {
		return apierror.HeaderTooLarge
	}
	text := fmt.Appendf(nil, "%s %s %s\r\n%s\r\n", r.Method, r.URL, protocol, block)
	if err := c.check(http1.ReadHead(text, &c.head, c.proxy.cfg.MaxHeaderFields)); err != nil {
		return err
	}
	if c.ID = givenID(c.Request.Fields); c.ID == nil {
		c.ID = anyID
	}
	c.pretendFrom(subnet.Plain(r.ClientIP))
	return nil
}

// wholeURL finds the host of a URL that is more than path and query.
var wholeURL = regexp.MustCompile(`^(?i:https?)://([^/?#@\s]+)`)

// pretendFrom is identify for a call that nobody has made. The scheme is that
// of the port, unknown where a trusted proxy might have said another.
func (c *exchange) pretendFrom(peer netip.Addr) {
	f := &c.Upstream.Forwarded
	f.Scheme, f.Host = "http", c.Request.Host
	if c.proxy.cfg.ClientTLS != nil {
		f.Scheme = "https"
	}
	switch {
	case peer.IsValid():
		text := []byte(peer.String())
		c.Client, f.Client, f.Peer = peer, text, text
		if c.proxy.trusted.Contains(peer) {
			c.believe(f)
		}
	case len(c.proxy.trusted) > 0 && schemeOf(c.Request.Fields) != "":
		f.Scheme = ""
	}
}

// anyID stands for the ID that a real call would be given.
var anyID = []byte("(made anew for each call)")

var malformedField = apierror.Malformed("line end in a header field")

// add takes the findings of some plugins in.
func (e *Explanation) add(findings []plugin.Finding) {
	e.Plugins = append(e.Plugins, findings...)
	for i := range findings {
		if findings[i].Ends() {
			e.Response = findings[i].Response
		}
	}
}

// rejectedWith ends an explanation before a plugin does.
func (e Explanation) rejectedWith(err error) Explanation {
	rejection, ok := err.(*apierror.Sealed)
	if !ok {
		rejection = apierror.Internal
	}
	e.Response = plugin.RejectedWith(rejection)
	return e
}

func (c *exchange) explainEndpoint() *ExplainedEndpoint {
	method, pattern, _ := strings.Cut(c.endpoint, " ")
	e := &ExplainedEndpoint{Method: method, Pattern: pattern, Variables: map[string]string{}}
	if p, err := route.Compile(decoded(pattern)); err == nil {
		if variables, ok := p.Variables(string(c.Request.Route)); ok {
			e.Variables = variables
		}
	}
	return e
}

// explainUpstream reads what the plugins have made of the request.
func (c *exchange) explainUpstream() *ExplainedRequest {
	u := &c.Upstream
	request := &ExplainedRequest{
		Method: u.Method, URL: c.Plan[0].URL,
		SetHeaders:     map[string]string{"Host": c.Plan[0].Host},
		DroppedHeaders: []string{},
	}
	if len(u.HostHeader) > 0 {
		request.SetHeaders["Host"] = string(u.HostHeader)
	}
	if len(c.Plan) > 1 {
		for _, t := range c.Plan {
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
	for line := range strings.Lines(string(u.Set) + string(u.Consumer) + string(u.Claims)) {
		name, value, _ := strings.Cut(line, ": ")
		request.SetHeaders[name] = plugin.Shown(name, strings.TrimSuffix(value, "\r\n"))
	}
	for _, f := range u.Fields {
		if u.Forwarded.Chain && f.Traits&header.Provenance&^header.Forwarded != 0 {
			continue // it is believed
		}
		// The length is that of the body, whoever says it.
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

// Reach says of each endpoint why no call reaches it, or why calls reach it
// otherwise than whoever wrote its path has meant, and what to do; "" where
// nothing is to be said.
func Reach(endpoints []catalog.Endpoint) []string {
	hints := make([]string, len(endpoints))
	routes := make([]route.Route, len(endpoints))
	for i := range endpoints {
		e := &endpoints[i]
		routes[i] = route.Route{Method: e.Method, Pattern: decoded(e.Pattern), Index: i}
		hints[i] = pathHint(e.Pattern)
	}
	for i, winner := range route.Shadowed(routes) {
		hints[i] = fmt.Sprintf("no call reaches this endpoint: %s matches every path that it matches, and wins each time; remove one of the two, or make this path more exact", endpoints[winner].ID())
	}
	return hints
}

var (
	// encodedWild are the characters that stay encoded in a pattern, for they
	// would mean something there; a request's path has them decoded.
	encodedWild = regexp.MustCompile(`%(2[aA]|3[fF]|7[bB]|7[dD]|25)`)
	colonName   = regexp.MustCompile(`/:([A-Za-z_][A-Za-z0-9_]*)`)
	plainName   = regexp.MustCompile(`^[\p{L}\p{N}_.$-]+$`)
	// typed is a variable with the name of a type, as Flask, ASP.NET and others have it.
	typed = regexp.MustCompile(`\{([^{}:]+):(int|integer|long|number|float|double|decimal|bool|boolean|str|string|alpha|alnum|slug|uuid|guid|date|datetime|path|any)(\([^{}]*\))?\}`)
	query = regexp.MustCompile(`\?[^/?{}*]+=`)
)

// pathHint looks at one path by itself. Variables do not count where a path is
// judged as the gate judges one: what stands between braces never goes over the
// wire.
func pathHint(pattern string) string {
	plain, names := withoutVariables(pattern)
	switch {
	case strings.Contains(plain, "#"):
		return "no call reaches this endpoint as it is meant: a client keeps what follows a # to itself; leave it out, or write %23 for the character"
	case query.MatchString(plain):
		before, _, _ := strings.Cut(pattern, "?")
		return fmt.Sprintf("a query is no part of a path: here ? stands for one character; write %s, which calls with any query reach", before)
	}
	if m := encodedWild.FindString(plain); m != "" {
		return fmt.Sprintf("no call reaches this endpoint as it is meant: a request's path is matched decoded, so that %s matches only those three characters, encoded as %%25%s; write {name} for a variable, ? for the character", m, m[1:])
	}
	if fault := gateFault(plain); fault != "" {
		return "no call reaches this endpoint: the gateway answers 40000 (" + fault + "); write the path without it"
	}
	for _, name := range names {
		switch before, greedy := strings.CutSuffix(name, "+"); {
		case greedy && plainName.MatchString(before):
			return fmt.Sprintf("{%s} matches one segment here; write ** for the rest of the path, as in %s", name, strings.Replace(pattern, "{"+name+"}", "**", 1))
		case !plainName.MatchString(name):
			return fmt.Sprintf("{%s} is a variable with this name, which matches anything; write {name:%s} for one that must match the regular expression", name, name)
		}
	}
	if m := typed.FindStringSubmatch(pattern); m != nil {
		if m[2] == "path" {
			return fmt.Sprintf("%s matches the text %s alone, for a regular expression follows the colon here; write ** for the rest of the path, as in %s", m[0], m[2], strings.Replace(pattern, m[0], "**", 1))
		}
		return fmt.Sprintf("%s matches the text %s alone, for a regular expression follows the colon here; write {%s}, or an expression such as {%s:[0-9]+}", m[0], m[2], m[1], m[1])
	}
	for segment := range strings.SplitSeq(plain, "/") {
		if trimmed := strings.TrimSpace(segment); trimmed != segment {
			return fmt.Sprintf("has a space at the end or at the beginning of %q, and only calls with it, as %%20, reach the endpoint; write the path without", segment)
		}
	}
	if m := colonName.FindStringSubmatch(plain); m != nil {
		return fmt.Sprintf("/:%s is this text and no variable; write /{%s}", m[1], m[1])
	}
	return ""
}

// withoutVariables puts an x in the place of each variable, and lists the names
// of those without a regular expression.
func withoutVariables(pattern string) (plain string, names []string) {
	var b strings.Builder
	for i := 0; i < len(pattern); i++ {
		if pattern[i] != '{' {
			b.WriteByte(pattern[i])
			continue
		}
		from, depth := i+1, 0
		for ; i < len(pattern); i++ {
			switch pattern[i] {
			case '\\':
				i++
			case '{':
				depth++
			case '}':
				depth--
			}
			if depth == 0 {
				break
			}
		}
		if body := pattern[from:min(i, len(pattern))]; !strings.Contains(body, ":") {
			names = append(names, body)
		}
		b.WriteByte('x')
	}
	return b.String(), names
}

// gateFault is what the gate says of a path that has no wildcards to it.
func gateFault(plain string) string {
	var target []byte
	for _, c := range []byte(plain) {
		switch {
		case c == '*' || c == '?' || c == '{' || c == '}':
			c = 'x'
		case c <= ' ' || c >= 0x7f: // clients encode them
			target = fmt.Appendf(target, "%%%02X", c)
			continue
		}
		target = append(target, c)
	}
	var r httpreq.Request
	if err := r.Check(&httpreq.Head{Method: []byte("GET"), Target: append([]byte("/k"), target...), Old: true}, 0); err != nil {
		_, text, _ := strings.Cut(err.Error(), "(")
		return strings.TrimSuffix(text, ")")
	}
	return ""
}
