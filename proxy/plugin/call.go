// Package plugin has the plugins of a domain. Each plugin is one small type, a Step. The table
// `order` says in which order the steps see a request.
package plugin

import (
	"net/netip"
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
