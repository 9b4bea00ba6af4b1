// Package plugin implements the gateway's plugins, such as authentication, quotas and proxying. Each plugin is
// a Step, and the order table in chain.go defines the sequence in which they run.
package plugin

import (
	"crypto/sha256"
	"net/netip"
	"sync"
	"time"

	"github.com/tollgate/tollgate/proxy/httpreq"
	"github.com/tollgate/tollgate/proxy/plugin/jwtauth"
	"github.com/tollgate/tollgate/proxy/upstream"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/charge"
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
	// LimitScope is the broadest level whose limit rejected the request.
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

	// accounts holds quota and credential state. It is allocated on first use.
	accounts *accounting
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
func (c *Exchange) Prepare() {
	r, u := &c.Request, &c.Upstream
	u.Method, u.Path, u.Query = r.Method, r.Path, r.Query
	u.Fields, u.Framed, u.Via, u.ID = r.Fields, r.Framed, c.Via, c.ID
	u.Upgrade = r.Upgrade
}

// Reset prepares the Exchange for the next request.
func (c *Exchange) Reset() {
	c.accounts.release()
	c.Request.Reset()
	c.Upstream.Reset()
	c.preAPI.Reset()
	c.Response.Reset()
	// Assigning a whole Exchange would build it on the stack, and every idle connection would keep that larger
	// stack.
	c.exchangeState = exchangeState{path: c.path[:0], location: c.location[:0], list: c.list[:0], spelling: c.spelling[:0]}
}

// Step is one plugin, configured for an API or endpoint. It must be safe for concurrent use.
type Step interface {
	// Serve returns true if it has written c.Response, which ends the request. An error rejects the request. An
	// *apierror.Sealed is sent as is, and any other error becomes HTTP 500.
	Serve(c *Exchange) (responded bool, err error)
	// Explain describes what Serve would do, and modifies c.Upstream in the same way. It must not contact a
	// server, count anything or write a response.
	Explain(c *Exchange) Finding
}

// Returner is a Step that also modifies the responses of all later steps.
type Returner interface {
	Return(c *Exchange)
}

// accounting holds one request's quota and credential state. It is separate from Exchange to save memory,
// because every open connection may keep an Exchange.
type accounting struct {
	charge charge.Charge
	accountingState
}

// accountingState is the part of accounting that is overwritten between requests.
type accountingState struct {
	// request and wait belong to the latest stage, and steps holds the step that has decided each stage.
	request quota.Request
	wait    wait
	steps   [quota.AtTarget]*usageQuota
	// undecided is the error with which the customer's limits failed open, if they did.
	undecided error
	// outcome is how the request has ended, unless it has simply run its course.
	outcome charge.Outcome
	// hungUp is set if the request has outlasted its client, and unseenStatus if the client has left between the
	// backend's status and its body.
	hungUp       bool
	unseenStatus int
	// Scratch buffers for the caller's quota key, the consumer headers, RateLimit-Policy and RateLimit.
	caller, consumer, policies, limits []byte
	// exceeded and showsExceeded are the results of Exchange.Exceeded.
	exceeded      []byte
	showsExceeded bool
	// keyDigest is the SHA-256 digest of the request's API key.
	keyDigest [sha256.Size]byte
	queryKey  queryKey
	// verifier has identified the consumer.
	verifier *consumers
	// byClaim is true if a token identified the consumer, rather than the API key.
	byClaim bool
	// granted lists the consumer's scopes that the request needed. It is read-only.
	granted []string
	// assumed is the consumer whose key Explain assumes, if any.
	assumed *catalog.Consumer
	// owners receives the API or product of each consumer that a credential identifies. It is nil for a real request.
	owners *[]string
	// edited holds the headers that HEADER sets, if they depend on the request.
	edited []byte
	// forwarded holds the headers that FORWARD_AUTH adds to its request to the auth service. cookies holds the
	// cookies from the service's response, and copied is the buffer for values taken from that response.
	forwarded, copied []byte
	cookies           [][]byte
	// bill tracks a cost that depends on a body.
	bill bill
	// whole is only used if Exchange.WholeBody is true.
	whole wholeBody
}

var accountings = sync.Pool{New: func() any { return new(accounting) }}

// accounting returns the request's accounting state, allocating it if necessary.
func (c *Exchange) accounting() *accounting {
	if c.accounts == nil {
		c.accounts = accountings.Get().(*accounting)
	}
	return c.accounts
}

func (n *accounting) release() {
	if n == nil {
		return
	}
	n.charge.Finish(n.outcome, charge.NoStatus) // in case a panic has skipped Conclude
	n.charge.Reset()
	n.accountingState = accountingState{
		caller: n.caller[:0], consumer: n.consumer[:0], policies: n.policies[:0], limits: n.limits[:0], exceeded: n.exceeded[:0],
		forwarded: n.forwarded[:0], copied: n.copied[:0], cookies: n.cookies[:0],
		queryKey: queryKey{value: n.queryKey.value[:0], stripped: n.queryKey.stripped[:0]}, edited: n.edited[:0],
	}
	accountings.Put(n)
}

// CallerBy implements quota.Caller.
func (c *Exchange) CallerBy(by quota.By) []byte {
	switch by {
	case quota.ByIP:
		return c.address()
	case quota.ByConsumer:
		return c.consumerName()
	case quota.ByKey:
		return c.keyName()
	}
	if claim, ok := by.Claim(); ok {
		return c.claim(claim)
	}
	if label, ok := by.Label(); ok {
		return c.label(label)
	}
	name, _ := by.Header()
	return c.headerLines(name)
}

// CallerPlan implements quota.Caller. A consumer's plan only applies to the API or product that the consumer
// belongs to.
func (c *Exchange) CallerPlan(claim string) string {
	switch {
	case claim != "":
		return string(c.claim(claim))
	case c.Consumer == nil || c.product != nil && !c.moved:
		return ""
	}
	return c.Consumer.Plan
}

// consumerName returns the key under which the API's quotas count the consumer. This is the consumer's ID,
// prefixed by its product if it has one. A consumer that moved from the API to a product keeps its old key, and
// therefore its usage. The result is empty if there is no consumer.
func (c *Exchange) consumerName() []byte {
	n := c.accounting()
	n.caller = n.caller[:0]
	switch {
	case c.product != nil && !c.moved:
		n.caller = append(append(append(n.caller, c.product.Key...), '/'), c.Consumer.ID...)
	case c.Consumer != nil:
		n.caller = c.Consumer.AppendLocalName(n.caller)
	}
	return n.caller
}

// Key returns the API key that has identified the request's consumer, or nil.
func (c *Exchange) Key() *catalog.Key {
	if c.Consumer == nil || c.accounts == nil || c.accounts.byClaim {
		return nil
	}
	return c.Consumer.FindKey(c.accounts.keyDigest)
}

// keyName returns the value under which limits count the request's key.
func (c *Exchange) keyName() []byte {
	key := c.Key()
	if key == nil {
		return c.keylessCaller()
	}
	c.accounts.caller = key.AppendCounterID(c.accounts.caller[:0])
	return c.accounts.caller
}

// label returns the value of a consumer label, if any.
func (c *Exchange) label(name string) []byte {
	if c.Consumer == nil {
		return nil
	}
	return c.callerBuffer(c.Consumer.Label(name))
}

// claim returns the value of a claim in the token, or nil.
func (c *Exchange) claim(name string) []byte {
	if c.Token == nil {
		return nil
	}
	return c.Token.Claims[name]
}

// callerPrefix returns the range that counts as one client, which is an IPv4 address or an IPv6 /64.
func (c *Exchange) callerPrefix() netip.Prefix {
	bits := c.Client.BitLen()
	if c.Client.Is6() {
		bits = 64
	}
	p, _ := c.Client.Prefix(bits)
	return p
}

// address returns the quota key for the client's address, or nil if it is unknown.
func (c *Exchange) address() []byte {
	if !c.Client.IsValid() {
		return nil
	}
	n := c.accounting()
	n.caller = append(n.caller[:0], quota.AddressValue(c.Client)...)
	return n.caller
}

func (c *Exchange) callerAddress() string {
	if p := c.callerPrefix(); c.Client.Is6() {
		return p.String()
	}
	return c.Client.String()
}

func (c *Exchange) callerBuffer(s string) []byte {
	n := c.accounting()
	n.caller = append(n.caller[:0], s...)
	return n.caller
}

// headerLines returns a header's value, joining repeated lines with commas (RFC 9110 5.3).
func (c *Exchange) headerLines(name string) []byte {
	found, n := false, c.accounting()
	n.caller = n.caller[:0]
	for i := range c.Request.Fields {
		f := &c.Request.Fields[i]
		if len(f.Name) != len(name) || !equalFold(f.Name, name) {
			continue
		}
		if found {
			n.caller = append(n.caller, ", "...)
		}
		found = true
		n.caller = append(n.caller, f.Value...)
	}
	return n.caller
}

// equalFold compares a header name with a lower-case name of the same length.
func equalFold(name []byte, lower string) bool {
	for i, b := range name {
		if 'A' <= b && b <= 'Z' {
			b += 'a' - 'A'
		}
		if b != lower[i] {
			return false
		}
	}
	return true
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
func (c *Exchange) beginSpan(plugin string, r *upstream.Request) Span {
	if c.Trace == nil {
		return nil
	}
	return c.Trace.Request(plugin, r)
}

// endSpan ends a span from beginSpan, which may be nil.
func (c *Exchange) endSpan(span Span, server URLer, r *upstream.Request, retried bool, err error) {
	if span == nil {
		return
	}
	status := c.Response.Status
	if err != nil {
		status = 0
	}
	span.End(server, r, status, retried, err)
}
