package plugin

import (
	"errors"
	"io"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/proxy/header"
	"github.com/tollgate/tollgate/proxy/plugin/content"
	"github.com/tollgate/tollgate/proxy/plugin/jsonscan"
	"github.com/tollgate/tollgate/proxy/plugin/jsonstrict"
	"github.com/tollgate/tollgate/proxy/upstream"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/jsonpointer"
)

// Bodies reads the request body for steps that run before HTTP_PROXY.
type Bodies interface {
	// HoldBody reads the body into Exchange.Upstream. It returns the buffered pieces as the client sent them,
	// which stay valid until the request is sent, and whether they are the whole body.
	HoldBody() (pieces [][]byte, whole bool, err error)
	// HoldLargeBody is like HoldBody, but goes beyond --body-buffer if the body can fit in one client's share of memory.
	HoldLargeBody() (pieces [][]byte, whole bool, err error)
	// HoldDecoded buffers the decompressed body, within the same limits on size and memory. It may be called
	// once. An error from r is returned as it is.
	HoldDecoded(r io.Reader) (pieces [][]byte, err error)
	// IsComplete reports whether the whole body has been read from the client, once the request has been forwarded.
	IsComplete() bool
	// IsStalled reports whether the body is incomplete, and the client has kept the backend waiting for it.
	IsStalled() bool
	// BeginWait reports whether a customer's request may wait with what it has buffered. If so, EndWait must follow.
	BeginWait(customer string) bool
	EndWait()
	// ReadAhead buffers the body of a request that is about to wait, if there is memory to spare.
	ReadAhead() error
}

// wholeBodyStep is a Step that decides by the whole request body. Its route never streams a body.
type wholeBodyStep interface {
	// maxBody returns the default for maxRequestBody, or 0 if the step doesn't need the body after all.
	maxBody() int64
}

// The defaults for maxRequestBody on routes with MCP tools and with models.
const (
	defaultMCPBody   = 4 << 20
	defaultModelBody = 16 << 20
)

// WholeBody returns the default body limit if a step needs the whole request body, and otherwise 0.
func (ch *Chain) WholeBody() (limit int64) {
	for _, s := range ch.steps {
		if w, ok := s.(wholeBodyStep); ok {
			limit = max(limit, w.maxBody())
		}
	}
	return limit
}

// wholeBody is the body of a request on a route with a wholeBodyStep.
type wholeBody struct {
	// held is true once pieces and err are set. The pieces are decompressed.
	held   bool
	pieces [][]byte
	err    error
	// json is set once readJSON has accepted the body.
	json *jsonstrict.Body
}

var (
	errStreamingCall = apierror.Malformed("this route takes neither gRPC calls nor protocol upgrades")
	errOtherFormat   = apierror.Malformed("Content-Type must be application/json in UTF-8")
	errOtherEncoding = apierror.Malformed("Content-Encoding must be gzip or absent")
	errBadGzip       = apierror.Malformed("the body is not valid gzip data")
)

// holdAll returns the whole request body. A compressed body is decompressed and is also forwarded that way, so
// that the backend reads exactly what the gateway has read.
func (e *Exchange) holdAll() (pieces [][]byte, err error) {
	w := &e.buffers().whole
	if !w.held {
		w.held = true
		w.pieces, w.err = e.holdDecoded()
	}
	return w.pieces, w.err
}

func (e *Exchange) holdDecoded() ([][]byte, error) {
	switch {
	case e.TooLarge:
		return nil, apierror.BodyTooLarge
	case e.Upstream.ResponseTimeout == upstream.Forever || len(e.Request.Upgrade) > 0: // later messages would go unread
		return nil, errStreamingCall
	}

	pieces, whole, err := e.Bodies.HoldBody()
	switch {
	case err != nil:
		return nil, err
	case !whole:
		return nil, apierror.BodyTooLarge
	case len(pieces) == 0 || !content.IsEncoded(e.Request.Fields):
		return pieces, nil
	case !content.IsGzip(e.Request.Fields):
		return nil, errOtherEncoding
	}

	r, err := content.Gunzip(pieces)
	if err == nil {
		pieces, err = e.Bodies.HoldDecoded(r)
	}
	if err != nil {
		if sealed, ok := errors.AsType[*apierror.Sealed](err); ok {
			return nil, sealed
		}
		return nil, errBadGzip
	}

	e.Upstream.Body = pieces
	e.Upstream.Hide(content.EncodingHeader, header.Replaced)
	return pieces, nil
}

// readJSON returns the fields of the request body that spec lists, or the error to respond with. A route uses
// only one Spec.
func (e *Exchange) readJSON(spec *jsonstrict.Spec) (*jsonstrict.Body, error) {
	if body := e.strictBody(); body != nil {
		return body, nil
	}
	if content.DeclaresOtherFormat(e.Request.Fields) {
		return nil, errOtherFormat
	}

	pieces, err := e.holdAll()
	if err != nil {
		return nil, err
	}
	body, err := spec.Read(pieces)
	if err != nil {
		e.Cause = err
		return nil, apierror.Malformed(err.Error())
	}

	e.state.buffers.whole.json = body
	e.spliceUsage()
	return body, nil
}

// strictBody returns the body that readJSON has accepted, or nil.
func (e *Exchange) strictBody() *jsonstrict.Body {
	if e.state == nil {
		return nil
	}
	return e.state.buffers.whole.json
}

// hasReadJSON reports whether the gateway has based a decision on reading the body as JSON.
func (e *Exchange) hasReadJSON() bool { return e.strictBody() != nil || e.LLM != nil }

// The fields that includeUsage reads and sets.
const (
	streamPointer  = "/stream"
	optionsPointer = "/stream_options"
)

// costPointers returns the request fields that a cost depends on, which every Spec must include. The cost may be
// nil. Pointers with a wildcard are cut before it.
func costPointers(cost *config.UsageCost) (pointers []string) {
	if cost == nil {
		return nil
	}

	for _, p := range append([]string{cost.ModelFrom}, cost.UnitsFrom...) {
		for slices.Contains(jsonpointer.Steps(p), "*") {
			p = p[:strings.LastIndexByte(p, '/')]
		}
		if p != "" {
			pointers = append(pointers, p)
		}
	}

	if cost.IncludeUsage {
		pointers = append(pointers, streamPointer, optionsPointer, optionsPointer+"/include_usage")
	}
	return pointers
}

// spliceUsage implements includeUsage for a body that is held whole. It takes effect once the cost has asked for
// it and the body has been read, in either order.
func (e *Exchange) spliceUsage() {
	body := e.strictBody()
	bill := &e.accounting().bill
	if body == nil || !bill.wantsUsage {
		return
	}

	changed := setIncludeUsage(body)
	if changed {
		e.Upstream.Body = body.Pieces()
		bill.addedUsage = true
	}
}

// setIncludeUsage makes a streaming request ask for usage, and reports whether that has changed the body.
func setIncludeUsage(body *jsonstrict.Body) bool {
	stream, options := body.Index(streamPointer), body.Index(optionsPointer)
	isStream := body.Kind(stream) == jsonstrict.Bool && string(body.Raw(stream)) == "true"
	if !isStream || body.Len(options) > maxStreamOptions {
		return false
	}

	text := jsonscan.WithUsage(body.Raw(options))
	if text != nil {
		body.Set(options, text)
	}
	return text != nil
}

// maxStreamOptions limits the stream_options that are decoded, in bytes. It equals the default --body-buffer.
const maxStreamOptions = 64 << 10
