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
	// to the API.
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
	// bodyStarted is true once reading of the body has started.
	bodyStarted bool
	// matched and waiting are only needed if the request waits.
	matched match
	waiting waitingBody
}

func (p *Proxy) begin(downstream server.Downstream) *exchange {
	e := p.requests.Get().(*exchange)
	e.downstream = downstream
	e.setVia()
	e.series = p.metrics.requests.Unknown
	return e
}

func (p *Proxy) release(e *exchange) {
	if e.api != nil {
		e.api.release()
	}
	e.bodyBuffer.Held.Release()
	e.releaseWaitingBody()
	if e.decoded != nil {
		e.decoded.Release()
	}
	if u := e.Upstream.Coming; u != nil { // the upload was never started
		u.Close()
	}
	e.counted.End()

	e.Exchange.Reset()
	e.head.Reset()
	e.progress = progress{
		proxy:      p,
		head:       e.head,
		bodyBuffer: server.BodyBuffer{Held: e.bodyBuffer.Held},
		address:    e.address[:0],
		prefix:     e.prefix[:0],
		rejection:  e.rejection[:0],
	}
	p.requests.Put(e)
}

// run runs the request pipeline. Every check that doesn't need the body runs before the body is read.
func (e *exchange) run() error {
	if err := e.admit(); err != nil || e.responded {
		return err
	}
	if err := e.readBody(); err != nil {
		return err
	}

	e.guardUpload()
	err := e.absorbDisconnect(e.chain.Finish(&e.Exchange))
	if err != nil {
		var uploadErr *upstream.SourceError
		if errors.As(err, &uploadErr) {
			e.By = "" // the client is at fault, not a plugin
			return body.Rejection(uploadErr.Err)
		}
	}
	return err
}

// locate validates the request head and finds its API. It looks for the API even if the head is invalid,
// because a browser script can only read the error if it carries the API's CORS headers.
func (e *exchange) locate() error {
	err := e.check(e.downstream.ReadHead(&e.head))
	e.identify(err == nil)
	e.assignID()
	e.beginTrace()
	if e.Request.Asterisk {
		return err
	}

	api, mountErr := e.mount()
	switch {
	case api != nil:
		e.api = api
		e.series = api.unrouted
		api.hold()
		err = cmp.Or(err, mountErr)
	case err == nil && mountErr != nil:
		err = mountErr
	case err == nil && e.proxy.table.Load().hasTOAST:
		err = apierror.UnknownAPI
	case err == nil:
		err = apierror.NoAPI
	}
	return err
}

// check validates the request head. If err is not nil, the head could not be read and validation is skipped.
func (e *exchange) check(err error) error {
	if err == nil {
		err = e.Request.Check(&e.head, e.proxy.cfg.MaxHeaderFields)
		if err == apierror.UnknownMethod {
			return e.checkExtension()
		}
	}
	if err != nil {
		return e.salvage(err)
	}
	return nil
}

// salvage handles a head that failed validation, and returns the error that remains, if any.
func (e *exchange) salvage(err error) error {
	if err == httpreq.ErrSlash {
		return e.checkEncodedSlashes()
	}
	e.Request.Salvage(&e.head)
	return err
}

// targetAPI returns the API that the request is for, or nil, without changing the request.
func (e *exchange) targetAPI() *liveAPI {
	r := &e.Request
	if len(r.Path) == 0 {
		return nil
	}
	if found, ok, _ := e.proxy.table.Load().mounts.Find(r.Host, r.Path, r.Route); ok {
		return found.API
	}
	return nil
}

// checkExtension validates a request with a method such as PROPFIND. Unless the request is for an API that has
// an endpoint for any method, the unknown method takes precedence over everything else that is wrong with it.
func (e *exchange) checkExtension() error {
	r := &e.Request
	err := r.CheckExtension(&e.head, e.proxy.cfg.MaxHeaderFields)
	if err != nil {
		err = e.salvage(err)
	}
	if api := e.targetAPI(); api != nil && api.routes.TakesAnyMethod() {
		return err
	}

	if err == nil {
		r.Salvage(&e.head)
	}
	return apierror.UnknownMethod
}

// version returns the client's HTTP version.
func (e *exchange) version() upstream.Version {
	switch {
	case e.downstream.Peer().HTTP2:
		return upstream.Version20
	case e.downstream.Old():
		return upstream.Version10
	}
	return upstream.Version11
}

// admit runs every check that doesn't need the request body.
func (e *exchange) admit() error {
	err := e.locate()
	switch {
	case !e.proxy.serves():
		return apierror.NotReady
	case e.counted.InFlight() > int64(e.proxy.cfg.MaxCallsPerClient) && e.Client.IsValid():
		return apierror.TooManyCalls
	case err != nil:
		return err
	case e.isLooping():
		return apierror.Loop
	case e.Request.Asterisk:
		e.respondToAsterisk()
		return nil
	case e.api.requiresHTTPS && e.Upstream.Forwarded.Scheme != "https":
		return apierror.HTTPSRequired
	case e.isForMetadata():
		e.responded, err = e.api.metadata.Admit(&e.Exchange)
		return err
	}

	e.responded, err = e.api.plugins.Admit(&e.Exchange)
	if e.responded || err != nil {
		return err
	}
	if err := e.route(); err != nil {
		return err
	}

	e.prepare()
	e.prepareGRPC()
	e.Upstream.Interim = e.downstream
	e.Upstream.Client = e.downstream
	e.Upstream.Version = e.version()
	e.Upstream.Announced = e.Request.Announced
	e.Bodies = e
	e.TooLarge = e.Request.Length > e.maxBody
	e.downstream.LimitBody(e.maxBody)

	e.responded, err = e.chain.Admit(&e.Exchange)
	if e.MCP != nil {
		e.responded, err = e.admitMCP(err)
	}
	if e.LLM != nil && err == nil {
		e.chain = e.LLM.Next
		e.responded, err = e.chain.Admit(&e.Exchange)
	}

	if err == nil && !e.responded && e.Request.Method == "OPTIONS" {
		e.countForward()
	}
	return e.absorbDisconnect(err)
}

// isForMetadata reports whether the request is for the API's resource metadata, which lies outside its routes.
func (e *exchange) isForMetadata() bool {
	return e.api.metadata != nil && e.publicURL == e.api.metadataURL
}

// route finds the endpoint.
func (e *exchange) route() error {
	if e.api.lacksSecret {
		return apierror.SecretUnavailable
	}

	// The table does not retain the path, so this conversion is safe.
	path := unsafe.String(unsafe.SliceData(e.Request.Route), len(e.Request.Route))
	i, ok := e.api.routes.Find(e.Request.Method, path)
	switch {
	case !ok:
		return apierror.NoEndpoint
	case e.api.routes.Ambiguous(e.Request.Method, path, i):
		return ambiguousRoute
	case e.Request.Unescaped != nil && !e.decodesToEndpoint(i):
		return slashChangesRoute
	}

	e.chain = e.api.chains[i]
	e.endpoint = e.api.ids[i]
	e.series = e.api.series[i]
	if e.chain == nil {
		return apierror.NoEndpoint
	}
	e.maxBody = e.api.bodyLimits[i].max
	e.WholeBody = e.api.bodyLimits[i].whole
	e.matched.endpoint = i
	e.Route = e
	e.keepBase(i)
	return nil
}

var ambiguousRoute = apierror.Malformed(
	"the path would match another route if letter case, ; parameters and repeated slashes were ignored")

// prepare initializes the backend request.
func (e *exchange) prepare() {
	e.Prepare()
	if e.Request.Bare && e.api.verbatim {
		e.Upstream.Path = nil
	}
}

// runResponsePlugins runs the API-level response plugins, which see every response, including errors.
func (e *exchange) runResponsePlugins() error {
	if e.api != nil && !e.isForMetadata() {
		e.api.plugins.Return(&e.Exchange)
	}
	return nil
}

// sender returns the request's consumer and that consumer's product, if any, for logging.
func (e *exchange) sender() (consumer *catalog.Consumer, product string) {
	if e.api == nil {
		return nil, ""
	}
	consumer = e.api.plugins.Sender(&e.Exchange)
	if consumer != nil && consumer.Owner != e.api.key {
		product = consumer.Owner
	}
	return consumer, product
}

// apiName returns the API name for logging, or "" if it is not known yet.
func (e *exchange) apiName() string {
	if e.api == nil {
		return ""
	}
	return e.api.key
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
func (e *exchange) countForward() {
	for i := range e.Upstream.Fields {
		f := &e.Upstream.Fields[i]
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

		e.Response.Make(fasthttp.StatusOK, nil)
		e.Response.Add(allow, e.methods())
		e.responded = true
		return
	}
}

// methods lists the methods of the endpoints that match the request path.
func (e *exchange) methods() (list []byte) {
	path := unsafe.String(unsafe.SliceData(e.Request.Route), len(e.Request.Route)) // see route
	for _, method := range bytes.Split(allMethods, []byte(", ")) {
		if e.api.hasEndpoint(string(method), path) {
			list = append(append(list, ", "...), method...)
		}
	}
	return bytes.TrimPrefix(list, []byte(", "))
}

// respondToAsterisk responds to OPTIONS *, which asks about the gateway as a whole.
func (e *exchange) respondToAsterisk() {
	e.Response.Make(fasthttp.StatusOK, nil)
	e.Response.Add(allow, allMethods)
	e.responded = true
}

// maxPasses limits how often a request may pass through this cluster. Without it, an API whose backend is the
// gateway itself would loop until it ran out of connections.
const maxPasses = 10

// viaOf returns a cluster's entry for the Via header (RFC 9110 7.6.3).
func viaOf(cluster string) []byte {
	sum := sha256.Sum256([]byte(cluster))
	return []byte("1.1 tollgate-" + hex.EncodeToString(sum[:4]))
}

// setVia sets the exchange's Via entry.
func (e *exchange) setVia() {
	if via := e.proxy.via.Load(); via != nil {
		e.Via = *via
	}
}

// isLooping reports whether the request is in a forwarding loop.
func (e *exchange) isLooping() bool {
	passes := 0
	name := e.Via[min(len("1.1"), len(e.Via)):] // ignore the HTTP version
	for i := range e.Request.Fields {
		f := &e.Request.Fields[i]
		if f.Traits&header.Via == 0 || len(e.Via) == 0 {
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
