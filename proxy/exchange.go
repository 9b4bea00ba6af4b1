package proxy

import (
	"bytes"
	"cmp"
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
	"github.com/tollgate/tollgate/store/catalog"
)

// exchange is the state of one request and its response. Exchanges are pooled.
type exchange struct {
	plugin.Exchange
	progress
}

// progress is the part of an exchange that plugins cannot see.
type progress struct {
	proxy      *Proxy
	downstream server.Downstream
	head       httpreq.Head
	// counted counts this request towards the per-client limit, once the client is known. address and prefix
	// are buffers for the client address and path prefix that a trusted proxy reports.
	counted         clientlimit.Request
	address, prefix []byte
	// api and chain are nil until the API and the endpoint have been found. The exchange holds a reference
	// to domain.
	api   *liveAPI
	chain *plugin.Chain
	// endpoint is the endpoint ID for logs, or empty before routing.
	endpoint string
	// maxBody is the request body limit in bytes.
	maxBody int64
	// publicURL is the public URL that the client used, or empty if it used the API name.
	publicURL string
	// series is the metric series that counts this request.
	series    *telemetry.Series
	responded bool
	// clientLeft is true if the client disconnected before there was a response.
	clientLeft bool
	// retryAfter and freshID are buffers for the Retry-After value and for a generated request ID.
	retryAfter [20]byte
	freshID    [2 * 16]byte
	// rejection is the buffer for an error body in the API's custom format.
	rejection []byte
	// errorStatus is the HTTP status of an error that was sent as a JSON-RPC response, and otherwise 0.
	errorStatus int
	// trace is nil if the request is not traced.
	trace telemetry.Trace
	// outcome is reported to the access log, metrics and statistics.
	outcome telemetry.Outcome
	// sending holds the options for sending the response.
	sending    server.Sending
	bodyBuffer server.BodyBuffer
	// decoded holds the decompressed body, or is nil.
	decoded *body.Held
	// upload is the request body if it streams. Plugins may wrap it in Upstream.Coming.
	upload *body.Upload
	// read is true once reading of the body has started.
	read bool
	// matched and waiting are only needed if the request waits.
	matched match
	waiting waitingBody
}

func (p *Proxy) begin(downstream server.Downstream) *exchange {
	c := p.requests.Get().(*exchange)
	c.downstream = downstream
	c.name()
	c.series = p.metrics.requests.Unknown
	return c
}

func (p *Proxy) release(c *exchange) {
	if c.api != nil {
		c.api.release()
	}
	c.bodyBuffer.Held.Release()
	c.releaseWaitingBody()
	if c.decoded != nil {
		c.decoded.Release()
	}
	if u := c.Upstream.Coming; u != nil { // the upload was never started
		u.Close()
	}
	c.counted.End()
	c.Exchange.Reset()
	c.head.Reset()
	c.progress = progress{proxy: p, head: c.head, bodyBuffer: server.BodyBuffer{Held: c.bodyBuffer.Held}, address: c.address[:0], prefix: c.prefix[:0], rejection: c.rejection[:0]}
	p.requests.Put(c)
}

// whole runs the request pipeline. Every check that doesn't need the body runs before the body is read.
func (c *exchange) whole() error {
	if err := c.admit(); err != nil || c.responded {
		return err
	}
	if err := c.readBody(); err != nil {
		return err
	}
	c.guardUpload()
	err := c.unlessLeft(c.chain.Finish(&c.Exchange))
	if err != nil {
		var cut *upstream.SourceError
		if errors.As(err, &cut) {
			c.By = "" // the client is at fault, not a plugin
			return body.Rejection(cut.Err)
		}
	}
	return err
}

// locate validates the request head and finds its API. It looks for the API even if the head is invalid,
// because a browser script can only read the error if it carries the API's CORS headers.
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
		c.api, c.series = d, d.unrouted
		d.hold()
		err = cmp.Or(err, unclear)
	case err == nil && unclear != nil:
		err = unclear
	case err == nil && c.proxy.table.Load().hasTOAST:
		err = apierror.UnknownAPI
	case err == nil:
		err = apierror.NoAPI
	}
	return err
}

// check validates the request head. If err is not nil, the head could not be read and validation is skipped.
func (c *exchange) check(err error) error {
	if err == nil {
		if err = c.Request.Check(&c.head, c.proxy.cfg.MaxHeaderFields); err == apierror.UnknownMethod {
			return c.checkExtension()
		}
	}
	if err != nil {
		return c.salvage(err)
	}
	return nil
}

// salvage handles a head that failed validation, and returns the error that remains, if any.
func (c *exchange) salvage(err error) error {
	if err == httpreq.ErrSlash {
		return c.checkEncodedSlashes()
	}
	c.Request.Salvage(&c.head)
	return err
}

// addressee returns the API that the request is for, or nil, without changing the request.
func (c *exchange) addressee() *liveAPI {
	r := &c.Request
	if len(r.Path) == 0 {
		return nil
	}
	if found, ok, _ := c.proxy.table.Load().mounts.Find(r.Host, r.Path, r.Route); ok {
		return found.API
	}
	return nil
}

// checkExtension validates a request with a method such as PROPFIND. Unless the request is for an API that has
// an endpoint for any method, the unknown method takes precedence over everything else that is wrong with it.
func (c *exchange) checkExtension() error {
	r := &c.Request
	err := r.CheckExtension(&c.head, c.proxy.cfg.MaxHeaderFields)
	if err != nil {
		err = c.salvage(err)
	}
	if d := c.addressee(); d != nil && d.routes.TakesAnyMethod() {
		return err
	}
	if err == nil {
		r.Salvage(&c.head)
	}
	return apierror.UnknownMethod
}

// version returns the client's HTTP version.
func (c *exchange) version() upstream.Version {
	switch {
	case c.downstream.Peer().HTTP2:
		return upstream.Version20
	case c.downstream.Old():
		return upstream.Version10
	}
	return upstream.Version11
}

// admit runs every check that doesn't need the request body.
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
	case c.api.secure && c.Upstream.Forwarded.Scheme != "https":
		return apierror.HTTPSRequired
	case c.isForMetadata():
		c.responded, err = c.api.metadata.Admit(&c.Exchange)
		return err
	}
	if c.responded, err = c.api.plugins.Admit(&c.Exchange); c.responded || err != nil {
		return err
	}
	if err := c.route(); err != nil {
		return err
	}
	c.prepare()
	c.prepareGRPC()
	c.Upstream.Interim, c.Upstream.Client = c.downstream, c.downstream
	c.Upstream.Version, c.Upstream.Announced = c.version(), c.Request.Announced
	c.Bodies, c.TooLarge = c, c.Request.Length > c.maxBody
	c.downstream.LimitBody(c.maxBody)
	c.responded, err = c.chain.Admit(&c.Exchange)
	if c.MCP != nil {
		c.responded, err = c.admitMCP(err)
	}
	if c.LLM != nil && err == nil {
		c.chain = c.LLM.Next
		c.responded, err = c.chain.Admit(&c.Exchange)
	}
	if err == nil && !c.responded && c.Request.Method == "OPTIONS" {
		c.countForward()
	}
	return c.unlessLeft(err)
}

// isForMetadata reports whether the request is for the API's resource metadata, which lies outside its routes.
func (c *exchange) isForMetadata() bool {
	return c.api.metadata != nil && c.publicURL == c.api.metadataURL
}

// route finds the endpoint.
func (c *exchange) route() error {
	if c.api.lacksSecret {
		return apierror.SecretUnavailable
	}
	// The table does not retain the path, so this conversion is safe.
	path := unsafe.String(unsafe.SliceData(c.Request.Route), len(c.Request.Route))
	i, ok := c.api.routes.Find(c.Request.Method, path)
	switch {
	case !ok:
		return apierror.NoEndpoint
	case c.api.routes.Ambiguous(c.Request.Method, path, i):
		return ambiguousRoute
	case c.Request.Unescaped != nil && !c.decodesToEndpoint(i):
		return slashChangesRoute
	}
	c.chain, c.endpoint, c.series = c.api.chains[i], c.api.ids[i], c.api.series[i]
	if c.chain == nil {
		return apierror.NoEndpoint
	}
	c.maxBody, c.WholeBody = c.api.bodyLimits[i].max, c.api.bodyLimits[i].whole
	c.matched.endpoint = i
	c.Route = c
	c.keepBase(i)
	return nil
}

var ambiguousRoute = apierror.Malformed("the path would match another route if letter case, ; parameters and repeated slashes were ignored")

// prepare initializes the backend request.
func (c *exchange) prepare() {
	c.Prepare()
	if c.Request.Bare && c.api.verbatim {
		c.Upstream.Path = nil
	}
}

// leave runs the API-level response plugins, which see every response, including errors.
func (c *exchange) leave() error {
	if c.api != nil && !c.isForMetadata() {
		c.api.plugins.Return(&c.Exchange)
	}
	return nil
}

// sender returns the request's consumer and that consumer's product, if any, for logging.
func (c *exchange) sender() (who *catalog.Consumer, product string) {
	if c.api == nil {
		return nil, ""
	}
	who = c.api.plugins.Sender(&c.Exchange)
	if who != nil && who.Owner != c.api.key {
		product = who.Owner
	}
	return who, product
}

// key returns the API name for logging, or "" if it is not known yet.
func (c *exchange) key() string {
	if c.api == nil {
		return ""
	}
	return c.api.key
}

// Header names and values for responses that the gateway generates.
var (
	contentType = []byte("Content-Type")
	dateName    = []byte("Date")
	allow       = []byte("Allow")
	allMethods  = []byte("GET, POST, PUT, DELETE, HEAD, PATCH, OPTIONS")
)

var maxForwards = []byte("Max-Forwards")

// countForward decrements the Max-Forwards header of an OPTIONS request (RFC 9110 7.6.2). If it is already
// zero, the gateway responds itself with the methods that the path allows.
func (c *exchange) countForward() {
	for i := range c.Upstream.Fields {
		f := &c.Upstream.Fields[i]
		if !bytes.EqualFold(f.Name, maxForwards) {
			continue
		}
		left, err := strconv.ParseUint(string(f.Value), 10, 32) // saturates on overflow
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

// methods lists the methods of the endpoints that match the request path.
func (c *exchange) methods() (list []byte) {
	path := unsafe.String(unsafe.SliceData(c.Request.Route), len(c.Request.Route)) // see route
	for _, method := range bytes.Split(allMethods, []byte(", ")) {
		if c.api.hasEndpoint(string(method), path) {
			list = append(append(list, ", "...), method...)
		}
	}
	return bytes.TrimPrefix(list, []byte(", "))
}

// options responds to OPTIONS *, which asks about the gateway as a whole.
func (c *exchange) options() {
	c.Response.Make(fasthttp.StatusOK, nil)
	c.Response.Add(allow, allMethods)
	c.responded = true
}

// maxPasses limits how often a request may pass through this cluster. Without it, an API whose backend is the
// gateway itself would loop until it ran out of connections.
const maxPasses = 10

// viaOf returns a cluster's entry for the Via header (RFC 9110 7.6.3).
func viaOf(cluster string) []byte {
	sum := sha256.Sum256([]byte(cluster))
	return []byte("1.1 tollgate-" + hex.EncodeToString(sum[:4]))
}

// name sets the exchange's Via entry.
func (c *exchange) name() {
	if via := c.proxy.via.Load(); via != nil {
		c.Via = *via
	}
}

// circles reports whether the request is in a forwarding loop.
func (c *exchange) circles() bool {
	passes := 0
	name := c.Via[min(len("1.1"), len(c.Via)):] // ignore the HTTP version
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
