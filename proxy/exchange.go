package proxy

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"strconv"
	"unsafe"

	"github.com/valyala/fasthttp"

	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/proxy/header"
	"github.com/tollgate/tollgate/proxy/httpreq"
	"github.com/tollgate/tollgate/proxy/internal/body"
	"github.com/tollgate/tollgate/proxy/plugin"
	"github.com/tollgate/tollgate/proxy/server"
	"github.com/tollgate/tollgate/proxy/server/clientlimit"
	"github.com/tollgate/tollgate/proxy/telemetry"
	"github.com/tollgate/tollgate/proxy/upstream"
)

// exchange is one request with the deployment that serves it. Calls are reused.
type exchange struct {
	plugin.Exchange
	progress
}

// progress is what a call has besides what its steps see.
type progress struct {
	proxy      *Proxy
	downstream server.Downstream
	head       httpreq.Head
	// counted is the call as one of its client, none until that is known. address is
	// the text of its address and prefix that of what has been cut off the path, where
	// a trusted proxy says them.
	counted         clientlimit.Request
	address, prefix []byte
	// domain is nil until it is known, and held from then on. chain is that of
	// the endpoint, nil until that is known.
	domain *domain
	chain  *plugin.Chain
	// endpoint is the ID for logs, empty until it is known.
	endpoint string
	// maxBody bounds the request's body, in bytes.
	maxBody int64
	// publicURL is the one that the client has used; empty: it has used the key.
	publicURL string
	// series counts the calls of the endpoint, or those without one.
	series    *telemetry.Series
	responded bool
	// retryAfter backs the value of Retry-After, freshID an ID made here.
	retryAfter [20]byte
	freshID    [2 * 16]byte
	// rejection holds the body of an error that is the domain's own.
	rejection []byte
	// trace is the call's record; nil: it is not traced.
	trace telemetry.Trace
	// outcome is what the access log, metrics and statistics get of the request.
	outcome telemetry.Outcome
	// sending says how the answer goes out, room holds the request's body.
	sending    server.Sending
	bodyBuffer server.BodyBuffer
	// read is true when the body has been read, or is coming.
	read bool
}

func (p *Proxy) begin(downstream server.Downstream) *exchange {
	c := p.requests.Get().(*exchange)
	c.downstream = downstream
	c.name()
	c.series = p.metrics.requests.Unknown
	return c
}

func (p *Proxy) release(c *exchange) {
	if c.domain != nil {
		c.domain.release()
	}
	c.bodyBuffer.Held.Release()
	if u := c.Upstream.Coming; u != nil { // nobody has begun to send it
		u.Close()
	}
	c.counted.End()
	c.Exchange.Reset()
	c.head.Reset()
	c.progress = progress{proxy: p, head: c.head, bodyBuffer: server.BodyBuffer{Held: c.bodyBuffer.Held}, address: c.address[:0], prefix: c.prefix[:0], rejection: c.rejection[:0]}
	p.requests.Put(c)
}

// whole is the way of a call: everything that can be is decided before a byte
// of the body is read.
func (c *exchange) whole() error {
	if err := c.admit(); err != nil || c.responded {
		return err
	}
	if err := c.readBody(); err != nil {
		return err
	}
	err := c.unlessLeft(c.chain.Finish(&c.Exchange))
	if err != nil {
		var cut *upstream.SourceError
		if errors.As(err, &cut) {
			c.By = "" // the client
			return body.Rejection(cut.Err)
		}
	}
	return err
}

// locate checks the request's head and finds the domain that it is for. Where
// the head is refused it is looked for all the same: if it has CORS, a script
// can only read an answer that says so.
func (c *exchange) locate() error {
	err := c.check(c.downstream.ReadHead(&c.head))
	c.identify(err == nil)
	c.settleID()
	c.beginTrace()
	if c.Request.Asterisk {
		return err
	}
	d, unclear := c.mount()
	switch {
	case d != nil:
		c.domain, c.series = d, d.unrouted
		d.hold()
	case err == nil && unclear != nil:
		err = unclear
	case err == nil:
		err = apierror.UnknownDomain
	}
	return err
}

// check has the gate check the head, unless err says that there is none.
func (c *exchange) check(err error) error {
	if err == nil {
		err = c.Request.Check(&c.head, c.proxy.cfg.MaxHeaderFields)
	}
	if err != nil {
		c.Request.Salvage(&c.head)
	}
	return err
}

// version is the version that the request came with.
func (c *exchange) version() upstream.Version {
	switch {
	case c.downstream.Peer().HTTP2:
		return upstream.Version20
	case c.downstream.Old():
		return upstream.Version10
	}
	return upstream.Version11
}

// admit decides a call as far as that is possible without its body.
func (c *exchange) admit() error {
	err := c.locate()
	switch {
	case !c.proxy.serves():
		return apierror.NotReady
	case c.counted.InFlight() > int64(c.proxy.cfg.MaxCallsPerClient) && c.Client.IsValid():
		return apierror.TooManyCalls
	case err != nil:
		return err
	case c.circles():
		return apierror.Loop
	case c.Request.Asterisk:
		c.options()
		return nil
	case c.domain.secure && c.Upstream.Forwarded.Scheme != "https":
		return apierror.HTTPSRequired
	}
	if c.responded, err = c.domain.plugins.Admit(&c.Exchange); c.responded || err != nil {
		return err
	}
	if err := c.route(); err != nil {
		return err
	}
	c.Prepare()
	c.prepareGRPC()
	c.Upstream.Interim, c.Upstream.Client = c.downstream, c.downstream
	c.Upstream.Version, c.Upstream.Announced = c.version(), c.Request.Announced
	c.Bodies, c.TooLarge = c, c.Request.Length > c.maxBody
	c.downstream.LimitBody(c.maxBody)
	c.responded, err = c.chain.Admit(&c.Exchange)
	if err == nil && !c.responded && c.Request.Method == "OPTIONS" {
		c.countForward()
	}
	return c.unlessLeft(err)
}

// route finds the endpoint.
func (c *exchange) route() error {
	// The table keeps nothing of the path, so it may look like a string.
	path := unsafe.String(unsafe.SliceData(c.Request.Route), len(c.Request.Route))
	i, ok := c.domain.routes.Find(c.Request.Method, path)
	if !ok {
		return apierror.NoEndpoint
	}
	c.chain, c.endpoint, c.series = c.domain.chains[i], c.domain.ids[i], c.domain.series[i]
	c.maxBody = c.domain.maxBody[i]
	c.keepBase(i)
	return nil
}

// leave is the last that happens to an answer, whoever has made it.
func (c *exchange) leave() error {
	if c.domain != nil {
		c.domain.plugins.Return(&c.Exchange)
	}
	return nil
}

// sender is the consumer who sent the call, and the consumer's product if it has one, for logs.
func (c *exchange) sender() (consumer, product string) {
	if c.domain == nil {
		return "", ""
	}
	who := c.domain.plugins.Sender(&c.Exchange)
	switch {
	case who == nil:
		return "", ""
	case who.Domain != c.domain.key:
		product = who.Domain
	}
	return who.ID, product
}

// key is the domain's for logs, empty until it is known.
func (c *exchange) key() string {
	if c.domain == nil {
		return ""
	}
	return c.domain.key
}

// Names and values of fields of the gateway's own answers.
var (
	contentType = []byte("Content-Type")
	dateName    = []byte("Date")
	allow       = []byte("Allow")
	allMethods  = []byte("GET, POST, PUT, DELETE, HEAD, PATCH, OPTIONS")
)

// readBody reads the body, or begins to.
func (c *exchange) readBody() error {
	if c.read {
		return nil
	}
	c.read = true
	err := c.downstream.ReadBody(&c.Upstream, c.proxy.budget.Of(c.counted.Key()), &c.bodyBuffer)
	if err != nil {
		c.Cause = err
		return body.Rejection(err)
	}
	return nil
}

// HoldBody implements plugin.Bodies.
func (c *exchange) HoldBody() (pieces [][]byte, whole bool, err error) {
	c.bodyBuffer.Wait = true
	if err := c.readBody(); err != nil {
		return nil, false, err
	}
	switch {
	case c.Upstream.Coming != nil:
		return c.bodyBuffer.Begun, false, nil
	case len(c.bodyBuffer.Held.Pieces) > 0: // a step may have changed what the backend gets
		return c.bodyBuffer.Held.Pieces, true, nil
	case len(c.bodyBuffer.Window[0]) > 0:
		return c.bodyBuffer.Window[:], true, nil
	}
	return nil, true, nil
}

var maxForwards = []byte("Max-Forwards")

// countForward counts Max-Forwards down, which says of an OPTIONS how many
// gateways may still pass it on (RFC 9110 7.6.2). After the last one, the call is
// answered here, with the methods of the endpoints that its path has.
func (c *exchange) countForward() {
	for i := range c.Upstream.Fields {
		f := &c.Upstream.Fields[i]
		if !bytes.EqualFold(f.Name, maxForwards) {
			continue
		}
		left, err := strconv.ParseUint(string(f.Value), 10, 32) // a larger number becomes the largest
		if errors.Is(err, strconv.ErrSyntax) {
			continue
		}
		if left > 0 {
			f.Value = strconv.AppendUint(nil, left-1, 10)
			continue
		}
		c.Response.Make(fasthttp.StatusOK, nil)
		c.Response.Add(allow, c.methods())
		c.responded = true
		return
	}
}

// methods lists those of the endpoints that match the call's path.
func (c *exchange) methods() (list []byte) {
	path := unsafe.String(unsafe.SliceData(c.Request.Route), len(c.Request.Route)) // as in route
	for _, method := range bytes.Split(allMethods, []byte(", ")) {
		if _, ok := c.domain.routes.Find(string(method), path); ok {
			list = append(append(list, ", "...), method...)
		}
	}
	return bytes.TrimPrefix(list, []byte(", "))
}

// options answers OPTIONS *, which asks about the gateway as such.
func (c *exchange) options() {
	c.Response.Make(fasthttp.StatusOK, nil)
	c.Response.Add(allow, allMethods)
	c.responded = true
}

// maxPasses is how often a call may have come through this cluster before. A
// domain whose backend is the gateway itself would go on until every
// connection is in use.
const maxPasses = 10

// viaOf is a cluster's entry in Via (RFC 9110 7.6.3).
func viaOf(cluster string) []byte {
	sum := sha256.Sum256([]byte(cluster))
	return []byte("1.1 tollgate-" + hex.EncodeToString(sum[:4]))
}

// name tells the call what this gateway calls itself.
func (c *exchange) name() {
	if via := c.proxy.via.Load(); via != nil {
		c.Via = *via
	}
}

// circles reports whether the call has come through this cluster too often.
func (c *exchange) circles() bool {
	passes := 0
	name := c.Via[min(len("1.1"), len(c.Via)):] // whatever version a call came with
	for i := range c.Request.Fields {
		f := &c.Request.Fields[i]
		if f.Traits&header.Via == 0 || len(c.Via) == 0 {
			continue
		}
		entry, rest, done := header.NextToken(f.Value)
		for ; !done; entry, rest, done = header.NextToken(rest) {
			if bytes.HasSuffix(entry, name) {
				passes++
			}
		}
	}
	return passes >= maxPasses
}
