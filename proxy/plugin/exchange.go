// Package plugin has the plugins of a domain. Each plugin is one small type, a Step. The table
// `order` says in which order the steps see a request.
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
	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/slots"
)

// Exchange is one client request on its way through the steps. Calls are reused: a step must not keep
// any part of a Call after it returns.
type Exchange struct {
	// Response is the response for the client. It is valid after a step has answered.
	Response upstream.Response
	// Request is the request of the client. The gate has checked it.
	Request httpreq.Request
	// Upstream is the request for the backend. Steps may change it.
	Upstream upstream.Request
	// preAPI is the request to the server of PRE_API or FORWARD_AUTH.
	preAPI upstream.Request
	exchangeState
}

// exchangeState is the part of a Call that Reset sets to zero. The other parts are large and keep
// their memory.
type exchangeState struct {
	// Via is the entry of this gateway in the header Via. It is empty until the gateway knows its
	// cluster.
	Via []byte
	// ID is the X-Request-Id of the call.
	ID []byte
	// Client is the address of the client: the address of the connection, or the address that a
	// trusted proxy reports. IPv4 addresses are not mapped to IPv6, and there is no zone. The
	// zero Addr means unknown.
	Client netip.Addr
	// TooLarge is true if the header announces a body over the limit.
	TooLarge bool
	// RetryAfter is the value of Retry-After for a refusal, in seconds. 0 means no header.
	RetryAfter int64
	// Challenge is the value of WWW-Authenticate if the current plugin refuses with 401.
	Challenge []byte
	// Rejected is true if the response is an error of the gateway.
	Rejected bool
	// Cause is the reason of a refusal. Only the log shows it. It may be nil.
	Cause error

	// By is the plugin that answered or refused. It is empty if no plugin did.
	By string
	// Level is the widest level with a quota that refused the call.
	Level quota.Level
	// Units is the cost of the call. Each quota condition that applies to the call counts this
	// number.
	Units int64
	// Waited is how long the call has waited for a place (CONCURRENCY).
	Waited time.Duration
	// Shadowed is true if a shadow condition would have refused the call.
	Shadowed bool
	// ClientError is the mistake that VALIDATE found in the request, or empty.
	ClientError string
	// Consumer is the consumer whose API key or token the client sent, or nil. It is read-only.
	// product is its product; nil if the consumer belongs to the domain.
	Consumer *catalog.Consumer
	product  *product
	// moved is true if the consumer belonged to the domain before the product.
	moved bool
	// Token has the claims that JWT keeps. It is nil until JWT has accepted a token.
	Token *jwtauth.Token
	// Server is the host and port of the backend. It is empty until the backend was called.
	// ServerTook is the time until the response of the backend.
	Server     string
	ServerTook time.Duration

	// Trace is the trace of the call. It is nil if the call is not traced.
	Trace Trace

	// Bodies reads the request body for steps that need the body before HTTP_PROXY.
	Bodies Bodies

	// Broken is called if the backend breaks off while Answer.Coming streams the body. This may
	// happen after the end of the call.
	Broken func(*upstream.Error)

	// Plan lists the targets that HTTP_PROXY would choose from. If a hash selects the target,
	// that target is the first. Only Explain fills Plan.
	Plan []upstream.Plan
	// Counters reads the quotas for Explain. It is nil if nobody can read them.
	Counters Counters
	// InFlight reads how the places of a domain or product are used, for Explain. It is nil if nobody can
	// read this.
	InFlight func(key string) []slots.Use

	// accounts has the data of quotas and credentials. It is nil until a step needs it.
	accounts *accounting
	// preflight is true if the request is a CORS preflight.
	preflight bool
	// path, location and list are buffers: for a rewritten path, for rewritten Location and
	// Set-Cookie headers, and for a list of header names.
	path, location, list []byte
}

// Prepare copies the request of the client to Upstream. The caller has already set the fields of
// Upstream that describe the client.
func (c *Exchange) Prepare() {
	r, u := &c.Request, &c.Upstream
	u.Method, u.Path, u.Query = r.Method, r.Path, r.Query
	u.Fields, u.Framed, u.Via, u.ID = r.Fields, r.Framed, c.Via, c.ID
	u.Upgrade = r.Upgrade
}

// Reset prepares the Call for the next request.
func (c *Exchange) Reset() {
	c.SettleUnits(c.Units) // no response has reported the real cost
	c.accounts.release()
	c.Request.Reset()
	c.Upstream.Reset()
	c.preAPI.Reset()
	c.Response.Reset()
	// Assign only exchangeState. A whole Call would be built on the stack, and each idle connection
	// would keep that large stack.
	c.exchangeState = exchangeState{path: c.path[:0], location: c.location[:0], list: c.list[:0]}
}

// Step is one plugin of a domain or an endpoint. Many calls may use a Step at the same time.
type Step interface {
	// Serve returns true if it has written the response into c.Answer. The call ends then. An
	// error refuses the call: the client gets an *envelope.Sealed as it is, and 500 for any other
	// error.
	Serve(c *Exchange) (responded bool, err error)
	// Explain says what Serve would do, and changes c.Upstream as Serve does. It calls no server,
	// counts nothing and writes no response.
	Explain(c *Exchange) Finding
}

// Returner is a Step that also changes responses. Return sees the responses of all later steps.
type Returner interface {
	Return(c *Exchange)
}

// accounting has the data of quotas and credentials for one call. It is separate from Call to
// save memory: each open connection may keep a Call.
type accounting struct {
	request quota.Request
	// reserved are the reservations of the call that are not settled. standings are the values
	// for the RateLimit headers.
	reserved  []quota.Reservation
	standings []quota.Standing
	// receipt lists the usage records that count the call, with billed units each.
	receipt quota.Receipt
	billed  int64
	// caller, consumer, policies and limits are buffers: for the value that identifies the caller
	// to a quota, for the headers about the consumer, and for the headers RateLimit-Policy and
	// RateLimit.
	caller, consumer, policies, limits []byte
	// keyDigest is the SHA-256 digest of the request's API key.
	keyDigest [sha256.Size]byte
	// forwarded has the headers that FORWARD_AUTH adds to its request. cookies are the cookies in
	// the response of its service. copied is the memory of values copied from this response.
	forwarded, copied []byte
	cookies           [][]byte
	// bill is what the call costs if the cost depends on a body.
	bill bill
}

var accountings = sync.Pool{New: func() any { return new(accounting) }}

// accounting returns the accounting of the call, and creates it if necessary.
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
	*n = accounting{
		reserved: n.reserved[:0], standings: n.standings[:0], receipt: quota.Receipt{Items: n.receipt.Items[:0]},
		caller: n.caller[:0], consumer: n.consumer[:0], policies: n.policies[:0], limits: n.limits[:0],
		forwarded: n.forwarded[:0], copied: n.copied[:0], cookies: n.cookies[:0],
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

// CallerPlan implements quota.Caller. The plan of a consumer counts only where the consumer belongs.
func (c *Exchange) CallerPlan(claim string) string {
	switch {
	case claim != "":
		return string(c.claim(claim))
	case c.Consumer == nil || c.product != nil && !c.moved:
		return ""
	}
	return c.Consumer.Plan
}

// consumerName returns the name that the quotas of the domain have for the consumer: the ID, behind
// the product if there is one. It is empty without a consumer. A consumer that has moved from the domain
// to the product keeps the name, and so what it has used.
func (c *Exchange) consumerName() []byte {
	n := c.accounting()
	n.caller = n.caller[:0]
	if c.product != nil && !c.moved {
		n.caller = append(append(n.caller, c.product.Key...), '/')
	}
	if c.Consumer != nil {
		n.caller = append(n.caller, c.Consumer.ID...)
	}
	return n.caller
}

// label returns a label of the consumer, or nothing.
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

// callerPrefix returns the addresses that count as one client: a single IPv4 address, or a /64 of
// IPv6.
func (c *Exchange) callerPrefix() netip.Prefix {
	bits := c.Client.BitLen()
	if c.Client.Is6() {
		bits = 64
	}
	p, _ := c.Client.Prefix(bits)
	return p
}

// address returns the value by which quotas count the client's address. It is nil if the address
// is unknown.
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

// headerLines returns the value of a header. Several lines become one value, separated by commas
// (RFC 9110 5.3).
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

// Trace is the trace of a call. Only the goroutine that serves the call uses it.
type Trace interface {
	// Request starts a span for a request that a plugin sends to another server. It adds the ID of
	// the span to r.
	Request(plugin string, r *upstream.Request) Span
}

// Span is the span of one request to another server.
type Span interface {
	// End ends the span. status is 0 if there is no response; err says why. resent is true if the
	// request was sent twice. End only uses the URL of server, and keeps no part of r.
	End(server URLer, r *upstream.Request, status int, resent bool, err error)
}

// URLer returns the URL of a request to a server.
type URLer interface {
	URL(path, query []byte) string
}

// beginSpan starts a span for a request that a plugin sends. It returns nil if the call is not
// traced.
func (c *Exchange) beginSpan(plugin string, r *upstream.Request) Span {
	if c.Trace == nil {
		return nil
	}
	return c.Trace.Request(plugin, r)
}

// endSpan ends a span of beginSpan.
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
