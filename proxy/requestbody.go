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
func (p *Proxy) bodyLimit(to *config.HTTPProxy, chain *plugin.Chain) bodyLimit {
	node := p.cfg.maxBody()
	if chain == nil || chain.WholeBody() == 0 {
		return bodyLimit{max: min(node, cmp.Or(to.MaxRequestBody, node))}
	}
	// A body that can never fit in memory is too large, rather than a reason to try again.
	return bodyLimit{max: min(node, cmp.Or(to.MaxRequestBody, chain.WholeBody()), p.largestHeld()), whole: true}
}

// largestHeld returns the size of the largest body that fits in one client's share of memory.
func (p *Proxy) largestHeld() int64 { return p.budget.Largest() - unacknowledged(p.budget.Largest()/2) }

// unacknowledged returns how many bytes of a body may be charged twice, because HTTP/2 keeps charging for the bytes that
// have been read until it has acknowledged them.
func unacknowledged(size int64) int64 { return min(size, h2flow.MostWindow) }

// readBody buffers the request body or starts streaming it.
func (c *exchange) readBody() error {
	if c.read {
		return nil
	}
	c.read = true
	if c.WholeBody {
		c.bodyBuffer.Wait, c.bodyBuffer.Most = true, int(c.maxBody)
	}
	err := c.downstream.ReadBody(&c.Upstream, c.proxy.budget.Of(c.counted.Key()), &c.bodyBuffer)
	if err != nil {
		c.Cause = err
		return c.bodyRejection(err)
	}
	c.upload, _ = c.Upstream.Coming.(*body.Upload)
	return nil
}

// bodyRejection returns the error response for a body that could not be buffered. If memory is short, a native API also
// tells the client when to retry, and whether its own requests are the cause.
func (c *exchange) bodyRejection(err error) *apierror.Sealed {
	if !errors.Is(err, body.ErrNoMemory) || !c.api.from.IsNative {
		return body.Rejection(err)
	}
	c.RetryAfter = 1
	if errors.Is(err, body.ErrShareExhausted) {
		return apierror.ShareExhausted
	}
	return apierror.NoMemory
}

// HoldLargeBody implements plugin.Bodies.
func (c *exchange) HoldLargeBody() (pieces [][]byte, whole bool, err error) {
	most := min(c.maxBody, c.proxy.largestHeld())
	if !c.read && c.Request.Length <= most && most > int64(c.proxy.cfg.BodyBuffer) {
		c.bodyBuffer.Most = int(most)
	}
	return c.HoldBody()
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
	case len(c.bodyBuffer.Held.Pieces) > 0: // a plugin may have changed Upstream.Body
		return c.bodyBuffer.Held.Pieces, true, nil
	case len(c.bodyBuffer.Window[0]) > 0:
		return c.bodyBuffer.Window[:], true, nil
	}
	return nil, true, nil
}

// IsComplete implements plugin.Bodies.
func (c *exchange) IsComplete() bool { return c.upload == nil || c.upload.IsWhole() }

// stallTime is how long an upload must have waited for its client to be the likely cause of a backend's error. A backend
// that is down or refuses the request says so sooner.
const stallTime = 500 * time.Millisecond

// IsStalled implements plugin.Bodies.
func (c *exchange) IsStalled() bool { return !c.IsComplete() && c.upload.Waited() >= stallTime }

// HoldDecoded implements plugin.Bodies.
func (c *exchange) HoldDecoded(r io.Reader) ([][]byte, error) {
	// The compressed body stays in memory too, so the two must fit together.
	compressed := c.bodyBuffer.Held.Charged()
	most := min(c.maxBody, c.proxy.budget.Largest()-compressed-unacknowledged(compressed))
	if most <= 0 {
		return nil, apierror.BodyTooLarge
	}
	c.decoded = new(body.Held)
	err := c.decoded.Fill(c.proxy.bodies, c.proxy.budget.Of(c.counted.Key()), r, most)
	if errors.Is(err, httpsyntax.ErrTooLarge) || errors.Is(err, body.ErrNoMemory) {
		return nil, c.bodyRejection(err)
	}
	return slices.DeleteFunc(slices.Clone(c.decoded.Pieces), func(p []byte) bool { return len(p) == 0 }), err
}
