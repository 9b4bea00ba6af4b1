package upstream

import (
	"bufio"
	"crypto/tls"
	"errors"
	"net"
	"net/netip"
	"sync"
	"time"

	"github.com/tollgate/tollgate/proxy/internal/socket"
)

// backendConn is one connection to the backend.
type backendConn struct {
	net.Conn
	// addr is the remote address. The zero Addr: the address is unknown.
	addr netip.Addr
	// born is the time at which the connection was made. lastUse is the time at which the
	// connection last entered or left the pool.
	born, lastUse time.Time
	used          bool
	// own is true if the connection does not belong to the pool.
	own bool
	// sock is the socket. sock is nil in tests without a socket.
	sock *socket.Conn
	// secure is true if the connection uses TLS.
	secure bool
	// request is the request that the next receive sends. nil: receive only reads.
	request []byte

	// client is the client that waits for the response. nil: nobody checks whether a client has
	// disconnected.
	client Client
	// by is the deadline of a waiting Read. The zero Time: there is no deadline. While upload is
	// not nil, the upload determines the deadline instead.
	by     time.Time
	upload *upload
	// pause is the present pause between two calls of Client.Look.
	pause time.Duration
}

func newConn(plain net.Conn, addr netip.Addr) *backendConn {
	now := time.Now()
	c := &backendConn{Conn: socket.New(plain), addr: addr, born: now, lastUse: now}
	c.sock, _ = c.Conn.(*socket.Conn)
	return c
}

// errSpoiled means that a kept connection was closed, or holds unexpected bytes. Nothing was sent
// on the connection.
var errSpoiled = errors.New("the server has closed the connection, or sent what nobody asked for, before the request")

// silent reports whether a kept connection can carry a request.
//
// If the backend has closed the connection, even a POST can still use a new connection, because
// nothing was sent. If the connection holds bytes, no request has asked for them, and they would
// become the response to this request. With TLS, readable bytes are nearly always the backend's
// close message. If they are something else, the only cost is a new handshake.
func (c *backendConn) silent() bool { return c.sock == nil || c.sock.Silent() }

// later leaves the sending of a request to the next receive: sending and reading together need
// fewer system calls. The result is false if the connection does not support this.
func (c *backendConn) later(request []byte) bool {
	if c.sock == nil || c.secure {
		return false
	}
	c.request = request
	return true
}

// receive sends the request that later has stored, if any, and reads once.
func (c *backendConn) receive(p []byte) (int, error) {
	if c.request == nil {
		return c.Conn.Read(p)
	}
	n, unsent, err := c.sock.Ask(c.request, p)
	// Not for ETIMEDOUT, which means a broken connection.
	if len(unsent) > 0 && errors.Is(err, errTimeout) {
		c.request = unsent
		return 0, err // the deadline had already passed: the next receive sends the rest
	}
	c.request = nil
	if err == socket.ErrSpoken {
		return 0, errSpoiled
	}
	if err != nil || len(unsent) == 0 {
		return n, err
	}
	// The operating system did not accept the whole request at once.
	if err := c.SetWriteDeadline(c.by); err != nil {
		return 0, err
	}
	if _, err := c.Conn.Write(unsent); err != nil {
		return 0, err
	}
	return c.Conn.Read(p)
}

// cut implements exchange by resetting the connection. After an orderly close, the kernel would keep
// delivering buffered data, and a slow backend would keep working on a request that the gateway
// considers finished. cut closes the socket below TLS, because TLS would wait until its closing
// message is sent.
func (c *backendConn) cut() {
	plain := c.Conn
	if secure, ok := plain.(*tls.Conn); ok {
		plain = secure.NetConn()
	}
	if tcp, ok := plain.(interface{ SetLinger(int) error }); ok {
		_ = tcp.SetLinger(0) // fails only if the connection is already closed
	}
	_ = plain.Close()
}

// readers is a pool of the buffers through which responses are read.
type readers struct {
	size int
	pool sync.Pool
}

func (p *readers) get(c net.Conn) *bufio.Reader {
	if r, ok := p.pool.Get().(*bufio.Reader); ok {
		r.Reset(c)
		return r
	}
	return bufio.NewReaderSize(c, p.size)
}

func (p *readers) put(r *bufio.Reader) {
	r.Reset(nil)
	p.pool.Put(r)
}
