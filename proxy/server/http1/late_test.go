package http1

import (
	"io"
	"net"
	"testing"
	"time"

	"github.com/tollgate/tollgate/proxy/internal/body"
	"github.com/tollgate/tollgate/proxy/internal/socket"
)

// stalledConn is a connection whose next Read begins after its deadline.
type stalledConn struct {
	net.Conn
	stalled bool
}

func (s *stalledConn) NetConn() net.Conn { return s.Conn }

func (s *stalledConn) Read(p []byte) (int, error) {
	if s.stalled {
		s.stalled = false
		return 0, lateError{}
	}
	return s.Conn.Read(p)
}

// TestStalledNode: if a busy node reads too late, bytes that have arrived are still read: the
// beginning of a request while the node stops, and a body that may stream.
func TestStalledNode(t *testing.T) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	far, err := net.Dial("tcp", ln.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer far.Close()
	near, err := ln.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer near.Close()
	s := &Server{}
	s.draining.Store(true)
	c := newConn(near, newListener(nil, s))
	if _, ok := c.Conn.(*socket.Conn); !ok {
		t.Skip("not on this system")
	}
	from := &stalledConn{Conn: c.Conn}
	c.Conn, c.buf = from, &buffer{make([]byte, 8)}
	for name, read := range map[string]func() (int, error){
		"request": func() (int, error) { return c.rest(time.Minute, false) },
		"body": func() (int, error) {
			c.bodyPace, c.hold = body.Pace{Timeout: time.Minute}, time.Now().Add(time.Second)
			return (*bodySource)(c).receive(c.buf.b)
		},
	} {
		if _, err := io.WriteString(far, "x"); err != nil {
			t.Fatal(err)
		}
		for !hasInput(c.Conn) {
			time.Sleep(time.Millisecond)
		}
		from.stalled = true
		if n, err := read(); n != 1 || err != nil {
			t.Errorf("%s: %d bytes, %v", name, n, err)
		}
	}
}
