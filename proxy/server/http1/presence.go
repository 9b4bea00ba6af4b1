package http1

import (
	"time"

	"github.com/tollgate/tollgate/proxy/telemetry"
)

// resetAfter is how long the reset from a client that has left may take to arrive.
const resetAfter = 100 * time.Millisecond

// Look implements upstream.Client.
//
// A client that has left and a client that has only closed its sending side look the same: both
// have sent a FIN. They differ when the gateway sends them a byte: if the client has left, its
// system answers with a reset. So Look sends the next byte of the response in advance. Before the
// response, this byte is the H of HTTP/1.1. Between two chunks, this byte is a zero, because the
// size of any chunk may begin with a zero (RFC 9112 7.1). In a body without chunks, the next byte
// is not known in advance. There, the gateway notices that the client has left when it sends the
// next piece.
func (c *clientConn) Look() (left bool, again time.Duration) {
	ended, gone, err := peerState(c.Conn)
	switch r := &c.record; {
	case err != nil:
		r.CutBy(telemetry.ByGateway) // the gateway has closed the connection
		return true, 0
	case gone:
		r.CutBy(telemetry.ByClient)
		return true, 0
	case !ended || c.early != 0 || c.underWay():
		return false, 0
	case !r.Pending():
		c.early = 'H'
	case c.chunked:
		c.early = '0'
	default:
		return false, 0
	}
	c.lingerOnClose() // the closing alert of TLS is not read yet
	if _, err := c.send([]byte{c.early}); err != nil {
		return true, 0
	}
	return false, resetAfter
}

// sendRest is Write after Look has sent the early byte. An early H is the first byte of p, so
// sendRest skips this byte. An early zero is not a part of p.
func (c *clientConn) sendRest(p []byte) (int, error) {
	early := c.early
	c.early = 0
	if early != 'H' || len(p) == 0 {
		return c.send(p)
	}
	n, err := c.send(p[1:])
	return n + 1, err
}
