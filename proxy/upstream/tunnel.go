package upstream

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tollgate/tollgate/proxy/header"
)

// Tunnel is a backend connection that has been upgraded to another protocol. One goroutine may read while
// another writes.
type Tunnel struct {
	transport *http1Transport
	conn      *backendConn
	// rest holds the bytes that the backend sent directly after the response head.
	rest   []byte
	closed sync.Once
	// load, if set, is the target's in-flight count, which Close decrements.
	load    *atomic.Int64
	session *BackendSession
	// clientEnded and backendEnded are set when that side half-closes cleanly.
	clientEnded, backendEnded atomic.Bool
}

// dialDedicated dials a dedicated connection for an upgrade request. Such connections are counted separately from the
// pool, with a limit of the same size.
func (t *http1Transport) dialDedicated(deadline time.Time) (*backendConn, error) {
	if t.switched.enter(time.Now().Add(t.server.cfg.ConnWait)) != nil {
		return nil, errBusy
	}
	c, err := t.server.dial(deadline)
	if err != nil {
		t.switched.leave()
		return nil, err
	}
	c.dedicated = true
	return c, nil
}

func (t *http1Transport) closeDedicated(c *backendConn) {
	_ = c.Close()
	t.switched.leave()
}

// switchOver turns the connection into a Tunnel, provided that the backend chose a protocol that the request
// offered.
func (t *http1Transport) switchOver(body *http1Body, req *Request, resp *Response) error {
	chosen, ok := resp.head.fields.First(header.Upgrade)
	if !ok || !resp.head.listed || !offers(req.Upgrade, chosen) {
		return fmt.Errorf("the response switches to %q, which was not requested", chosen)
	}
	if err := body.conn.SetDeadline(time.Time{}); err != nil {
		return err
	}

	resp.adoptHead(req, Version11)
	resp.Add(connectionName, upgradeName)
	resp.Add(upgradeName, chosen)

	tunnel := &Tunnel{transport: t, conn: body.conn, session: body.session}
	if n := body.buf.Buffered(); n > 0 {
		rest, _ := body.buf.Peek(n)
		tunnel.rest = bytes.Clone(rest)
	}

	t.readers.put(body.buf)
	*body = http1Body{}
	http1Bodies.Put(body)
	resp.Switched = tunnel
	return nil
}

var connectionName, upgradeName = []byte("Connection"), []byte("Upgrade")

// offers reports whether a list of protocols contains this protocol.
func offers(list, protocol []byte) bool {
	token, rest, done := header.NextToken(list)
	for ; !done; token, rest, done = header.NextToken(rest) {
		if bytes.EqualFold(token, protocol) {
			return true
		}
	}
	return false
}

// Read reads from the backend, starting with any bytes that arrived with the response head.
func (t *Tunnel) Read(p []byte) (int, error) {
	if len(t.rest) > 0 {
		n := copy(p, t.rest)
		t.rest = t.rest[n:]
		return n, nil
	}
	n, err := t.conn.Conn.Read(p) // no disconnect check needed, since the client is being read too
	if err == io.EOF {
		t.backendEnded.Store(true)
	}
	return n, err
}

// Write sends p to the backend.
func (t *Tunnel) Write(p []byte) (int, error) { return t.conn.Write(p) }

// SetReadDeadline sets the deadline for current and future reads.
func (t *Tunnel) SetReadDeadline(deadline time.Time) error { return t.conn.SetReadDeadline(deadline) }

// SetWriteDeadline sets the deadline for current and future writes.
func (t *Tunnel) SetWriteDeadline(deadline time.Time) error { return t.conn.SetWriteDeadline(deadline) }

// CloseWrite tells the backend that no more bytes will follow.
func (t *Tunnel) CloseWrite() error {
	t.clientEnded.Store(true)
	return closeWrite(t.conn.Conn)
}

// Close closes the connection. It is idempotent and may be called during a Read.
func (t *Tunnel) Close() error {
	t.closed.Do(func() {
		t.session.detach()
		if t.session != nil && !(t.clientEnded.Load() && t.backendEnded.Load()) { // see http1Body.close
			t.conn.cut()
		}
		t.transport.closeDedicated(t.conn)
		defer t.session.leave()
		if t.load != nil {
			t.load.Add(-1)
		}
	})
	return nil
}

var errNoHalf = errors.New("the connection does not support half-close")

func closeWrite(c net.Conn) error {
	half, ok := c.(interface{ CloseWrite() error })
	if !ok {
		return errNoHalf
	}
	return half.CloseWrite()
}
