package proxy

import (
	"cmp"
	"errors"
	"io"
	"slices"
	"time"

	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/proxy/internal/body"
	"github.com/tollgate/tollgate/proxy/internal/h2flow"
	"github.com/tollgate/tollgate/proxy/internal/httpsyntax"
	"github.com/tollgate/tollgate/proxy/plugin"
	"github.com/tollgate/tollgate/store/config"
)

// bodyLimit is a route's limit on request bodies.
type bodyLimit struct {
	max int64 // in bytes
	// whole is true if bodies are buffered up to the limit instead of being streamed.
	whole bool
}

// bodyLimit returns the limit of a route. The chain is nil if the route is not served.
func (p *Proxy) bodyLimit(backend *config.HTTPProxy, chain *plugin.Chain) bodyLimit {
	nodeLimit := p.cfg.maxBody()
	if chain == nil || chain.WholeBody() == 0 {
		return bodyLimit{max: min(nodeLimit, cmp.Or(backend.MaxRequestBody, nodeLimit))}
	}
	// A body that can never fit in memory is too large, rather than a reason to try again.
	return bodyLimit{max: min(nodeLimit, cmp.Or(backend.MaxRequestBody, chain.WholeBody()), p.largestHeld()), whole: true}
}

// largestHeld returns the size of the largest body that fits in one client's share of memory.
func (p *Proxy) largestHeld() int64 { return p.budget.Largest() - unacknowledged(p.budget.Largest()/2) }

// unacknowledged returns how many bytes of a body may be charged twice, because HTTP/2 keeps charging for the bytes that
// have been read until it has acknowledged them.
func unacknowledged(size int64) int64 { return min(size, h2flow.MaxWindow) }

// readBody buffers the request body or starts streaming it.
func (e *exchange) readBody() error {
	if e.bodyStarted {
		return nil
	}
	e.bodyStarted = true
	if e.WholeBody {
		e.bodyBuffer.Wait = true
		e.bodyBuffer.Limit = int(e.maxBody)
	}

	err := e.downstream.ReadBody(&e.Upstream, e.proxy.budget.Of(e.counted.Key()), &e.bodyBuffer)
	if err != nil {
		e.Cause = err
		return e.bodyRejection(err)
	}
	e.upload, _ = e.Upstream.Coming.(*body.Upload)
	return nil
}

// bodyRejection returns the error response for a body that could not be buffered. If memory is short, a native API also
// tells the client when to retry, and whether its own requests are the cause.
func (e *exchange) bodyRejection(err error) *apierror.Sealed {
	if !errors.Is(err, body.ErrNoMemory) || !e.api.source.IsNative {
		return body.Rejection(err)
	}
	e.RetryAfter = 1
	if errors.Is(err, body.ErrShareExhausted) {
		return apierror.ShareExhausted
	}
	return apierror.NoMemory
}

// HoldLargeBody implements plugin.Bodies.
func (e *exchange) HoldLargeBody() (pieces [][]byte, whole bool, err error) {
	limit := min(e.maxBody, e.proxy.largestHeld())
	if !e.bodyStarted && e.Request.Length <= limit && limit > int64(e.proxy.cfg.BodyBuffer) {
		e.bodyBuffer.Limit = int(limit)
	}
	return e.HoldBody()
}

// HoldBody implements plugin.Bodies.
func (e *exchange) HoldBody() (pieces [][]byte, whole bool, err error) {
	e.bodyBuffer.Wait = true
	if err := e.readBody(); err != nil {
		return nil, false, err
	}

	switch {
	case e.Upstream.Coming != nil:
		return e.bodyBuffer.Begun, false, nil
	case len(e.bodyBuffer.Held.Pieces) > 0: // a plugin may have changed Upstream.Body
		return e.bodyBuffer.Held.Pieces, true, nil
	case len(e.bodyBuffer.Window[0]) > 0:
		return e.bodyBuffer.Window[:], true, nil
	}
	return nil, true, nil
}

// IsComplete implements plugin.Bodies.
func (e *exchange) IsComplete() bool { return e.upload == nil || e.upload.IsWhole() }

// stallTime is how long an upload must have waited for its client to be the likely cause of a backend's error. A backend
// that is down or refuses the request says so sooner.
const stallTime = 500 * time.Millisecond

// IsStalled implements plugin.Bodies.
func (e *exchange) IsStalled() bool { return !e.IsComplete() && e.upload.Waited() >= stallTime }

// HoldDecoded implements plugin.Bodies.
func (e *exchange) HoldDecoded(r io.Reader) ([][]byte, error) {
	// The compressed body stays in memory too, so the two must fit together.
	compressed := e.bodyBuffer.Held.Charged()
	limit := min(e.maxBody, e.proxy.budget.Largest()-compressed-unacknowledged(compressed))
	if limit <= 0 {
		return nil, apierror.BodyTooLarge
	}

	e.decoded = new(body.Held)
	err := e.decoded.Fill(e.proxy.bodies, e.proxy.budget.Of(e.counted.Key()), r, limit)
	if errors.Is(err, httpsyntax.ErrTooLarge) || errors.Is(err, body.ErrNoMemory) {
		return nil, e.bodyRejection(err)
	}
	return slices.DeleteFunc(slices.Clone(e.decoded.Pieces), func(p []byte) bool { return len(p) == 0 }), err
}
