package proxy

import "github.com/tollgate/tollgate/proxy/internal/body"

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
