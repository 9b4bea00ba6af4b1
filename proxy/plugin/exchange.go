// Package plugin implements the gateway's plugins, such as authentication, quotas and proxying. Each plugin is
// a Step, and the table in order.go defines the sequence in which they run.
//
// A file's prefix gives its subject: auth for who may send a request, limit for quotas and concurrency, cost for what
// a request is charged, backend for forwarding, and llm and mcp for the steps that read those protocols.
package plugin

import (
	"net/netip"
	"time"

	"github.com/tollgate/tollgate/proxy/httpreq"
	"github.com/tollgate/tollgate/proxy/plugin/jwtauth"
	"github.com/tollgate/tollgate/proxy/upstream"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/slots"
)

// Exchange carries one request and its response through the steps. Exchanges are reused, so a step must not
// retain any part of one.
type Exchange struct {
	// Response is the response to the client. It is valid once a step has responded.
	Response upstream.Response
	// Request is the client's validated request.
	Request httpreq.Request
	// Upstream is the request to the backend, which steps may modify.
	Upstream upstream.Request
	// preAPI is the request to the PRE_API or FORWARD_AUTH server.
	preAPI upstream.Request
	exchangeState
}

// exchangeState is the part of an Exchange that Reset zeroes. The other parts are large and keep their buffers.
type exchangeState struct {
	// Via is the gateway's Via entry. It is empty until the cluster ID is known.
	Via []byte
	// ID is the request's X-Request-Id.
	ID []byte
	// Client is the address of the peer, or the one reported by a trusted proxy. It is normalized with
	// subnet.Plain, and zero if unknown.
	Client netip.Addr
	// TooLarge is true if Content-Length exceeds the body limit. WholeBody is true if the route buffers bodies up
	// to that limit instead of streaming them.
	TooLarge, WholeBody bool
	// RetryAfter is a rejection's Retry-After value in seconds, or 0 to omit the header.
	RetryAfter int64
	// Challenge is the WWW-Authenticate value to send if the current plugin rejects with HTTP 401.
	Challenge []byte
	// Rejected is true if the response is a gateway error.
	Rejected bool
	// Cause optionally explains a rejection. It only appears in the log.
	Cause error

	// By names the plugin that responded or rejected the request, if any.
	By string
	// LimitScope is the broadest scope whose limit rejected the request.
	LimitScope quota.Scope
	// Waited is how long the request waited for a concurrency slot or for a limit's units.
	Waited time.Duration
	// Shadowed is true if a shadow limit would have rejected the request.
	Shadowed bool
	// ClientError is the violation that VALIDATE found, if any.
	ClientError string
	// Consumer is the read-only consumer identified by the API key or token, if any. product is nil if the
	// consumer belongs directly to the API.
	Consumer *catalog.Consumer
	product  *product
	// moved is true if the consumer was moved from this API to its product.
	moved bool
	// Token holds the retained claims once JWT has accepted a token.
	Token *jwtauth.Token
	// Server is the backend's name or else its host and port, or empty if none was called. ServerAddress is the host
	// and port of a backend with a name. ServerTook is its response time.
	Server, ServerAddress string
	ServerTook            time.Duration

	// MCP is set once a request to an MCP endpoint has passed authentication.
	MCP *MCPCall
	// LLM is set once a request to an API with LLM has passed authentication, if the API serves its path.
	LLM *LLMCall

	// Trace is nil if the request is not traced.
	Trace Trace

	// Bodies reads the request body for steps that need it before HTTP_PROXY.
	Bodies Bodies
	// Route is set for a real request.
	Route Route

	// Broken is called if the backend fails while Response.Coming is streaming, which may be after the pipeline
	// has returned.
	Broken func(*upstream.Error)

	// Plan lists the candidate targets, starting with the hashed one if there is one. Only Explain sets it.
	Plan []upstream.Plan
	// NativeTerms makes Explain use the native format's terms.
	NativeTerms bool
	// CostUnit is the unit in which Explain shows the API's cost.
	CostUnit config.Unit
	// Counters, if set, reads quota usage for Explain.
	Counters Counters
	// InFlight, if set, reads the slot usage of an API or product for Explain.
	InFlight func(key string) []slots.Use

	// state is nil until a step needs the request's identity, accounting or buffers.
	state *requestState
	// preflight is true if the request is a CORS preflight.
	preflight bool
	// Scratch buffers for a rewritten path, rewritten Location and Set-Cookie values, and a list of header
	// names.
	path, location, list []byte
	// spelling is a scratch buffer for another spelling of the request's path.
	spelling []byte
}

// Prepare initializes Upstream from the client's request. The caller has already set the fields that describe
// the client.
func (e *Exchange) Prepare() {
	r, u := &e.Request, &e.Upstream
	u.Method = r.Method
	u.Path = r.Path
	u.Query = r.Query
	u.Fields = r.Fields
	u.Framed = r.Framed
	u.Via = e.Via
	u.ID = e.ID
	u.Upgrade = r.Upgrade
}

// Reset prepares the Exchange for the next request.
func (e *Exchange) Reset() {
	e.state.release()
	e.Request.Reset()
	e.Upstream.Reset()
	e.preAPI.Reset()
	e.Response.Reset()

	// Assigning a whole Exchange would build it on the stack, and every idle connection would keep that larger
	// stack.
	e.exchangeState = exchangeState{path: e.path[:0], location: e.location[:0], list: e.list[:0], spelling: e.spelling[:0]}
}

// Step is one plugin, configured for an API or endpoint. It must be safe for concurrent use.
type Step interface {
	// Serve returns true if it has written e.Response, which ends the request. An error rejects the request. An
	// *apierror.Sealed is sent as is, and any other error becomes HTTP 500.
	Serve(e *Exchange) (responded bool, err error)
	// Explain describes what Serve would do, and modifies e.Upstream in the same way. It must not contact a
	// server, count anything or write a response.
	Explain(e *Exchange) Finding
}

// Returner is a Step that also modifies the responses of all later steps.
type Returner interface {
	Return(e *Exchange)
}

// Trace is a request's trace. It is only used by the request's goroutine.
type Trace interface {
	// Request starts a span for a plugin's outgoing request, and adds the span ID to r.
	Request(plugin string, r *upstream.Request) Span
}

// Span is the span of one outgoing request.
type Span interface {
	// End ends the span. If there was no response, status is 0 and err gives the reason. resent is true if the
	// request was sent twice. End must not retain r.
	End(server URLer, r *upstream.Request, status int, resent bool, err error)
}

// URLer builds the URL of an outgoing request.
type URLer interface {
	URL(path, query []byte) string
}

// beginSpan starts a span for an outgoing request, or returns nil if the exchange is not traced.
func (e *Exchange) beginSpan(plugin string, r *upstream.Request) Span {
	if e.Trace == nil {
		return nil
	}
	return e.Trace.Request(plugin, r)
}

// endSpan ends a span from beginSpan, which may be nil.
func (e *Exchange) endSpan(span Span, server URLer, r *upstream.Request, retried bool, err error) {
	if span == nil {
		return
	}
	status := e.Response.Status
	if err != nil {
		status = 0
	}
	span.End(server, r, status, retried, err)
}
