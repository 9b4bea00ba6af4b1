package http1

import (
	"context"
	"io"
	"net"
	"os"
	"testing"
	"time"

	"github.com/valyala/fasthttp"

	"github.com/tollgate/tollgate/proxy/header"
	"github.com/tollgate/tollgate/proxy/internal/body"
	"github.com/tollgate/tollgate/proxy/internal/socket"
	"github.com/tollgate/tollgate/proxy/server"
	"github.com/tollgate/tollgate/store/testutil/needs"
)

// TestPeerAddress: the address of a client always has the same form, whatever form the system
// returns.
func TestPeerAddress(t *testing.T) {
	for remote, want := range map[string]string{
		"192.0.2.1:80": "192.0.2.1", "[::ffff:192.0.2.1]:80": "192.0.2.1", "[fe80::1%eth0]:80": "fe80::1", "@": "invalid IP",
	} {
		if got := newConn(remoteConn{addr: remote}, nil).Peer().Address.String(); got != want {
			t.Errorf("%s: %s, want %s", remote, got, want)
		}
	}
}

// remoteConn is a connection that knows only its remote address.
type remoteConn struct {
	net.Conn
	addr string
}

func (r remoteConn) RemoteAddr() net.Addr { return r }
func (r remoteConn) Network() string      { return "tcp" }
func (r remoteConn) String() string       { return r.addr }

// TestPaced: a write below TLS continues after a pause if the client has read a part during the
// pause. The write ends after a pause in which the client has read nothing, or at a deadline that a
// caller has set.
func TestPaced(t *testing.T) {
	c := &clientConn{readPace: body.Pace{Timeout: time.Second}}
	sock := &stutterConn{take: []int{3, 4, 5}}
	p := &pacedConn{Conn: sock, client: c}
	if n, err := p.Write([]byte("0123456789ab")); n != 12 || err != nil || string(sock.written) != "0123456789ab" {
		t.Errorf("wrote %d, %v: %q", n, err, sock.written)
	}
	sock.take = []int{3, 0}
	if n, err := p.Write([]byte("0123456789ab")); n != 3 || !isTimeout(err) {
		t.Errorf("wrote %d, %v", n, err)
	}
	sock.take = []int{3, 9}
	if err := p.SetWriteDeadline(time.Now().Add(time.Hour)); err != nil {
		t.Fatal(err)
	}
	if n, err := p.Write([]byte("0123456789ab")); n != 3 || !isTimeout(err) {
		t.Errorf("with a deadline: wrote %d, %v", n, err)
	}
	sock.take = []int{3, 9}
	if err := p.SetDeadline(time.Time{}); err != nil {
		t.Fatal(err)
	}
	if n, err := p.Write([]byte("0123456789ab")); n != 12 || err != nil {
		t.Errorf("without one again: wrote %d, %v", n, err)
	}
}

// stutterConn accepts the next number of bytes in take from each write. If the write has more
// bytes, stutterConn returns a deadline error.
type stutterConn struct {
	net.Conn
	take    []int
	written []byte
}

func (s *stutterConn) SetDeadline(time.Time) error      { return nil }
func (s *stutterConn) SetWriteDeadline(time.Time) error { return nil }
func (s *stutterConn) Write(p []byte) (int, error) {
	n := s.take[0]
	s.take = s.take[1:]
	s.written = append(s.written, p[:n]...)
	if n < len(p) {
		return n, lateError{}
	}
	return n, nil
}

// TestReadingPace: the gateway gives up a client that hardly reads. A client that has read a lot
// may pause. All writes of a response count together.
func TestReadingPace(t *testing.T) {
	for moved, want := range map[int64]bool{100: false, 1 << 20: true} {
		near, far := net.Pipe()
		go func() { _, _ = io.Copy(io.Discard, far) }()
		c := newConn(near, newListener(nil, &Server{}))
		c.readPace = body.Pace{Timeout: time.Minute}
		c.readPace.Note(int(moved), 11*time.Second)
		if _, err := c.Write([]byte("x")); (err == nil) != want {
			t.Errorf("%d bytes in 11 s: %v", moved, err)
		}
		_ = near.Close()
		_ = far.Close()
	}
}

// lateError is the error of a deadline that has passed.
type lateError struct{}

func (lateError) Error() string   { return "late" }
func (lateError) Timeout() bool   { return true }
func (lateError) Temporary() bool { return true }
func (lateError) Unwrap() error   { return os.ErrDeadlineExceeded }

// stalledConn delays each operation until its deadline has passed, like a node that is paused or starved of CPU.
type stalledConn struct {
	net.Conn
	deadline time.Time
}

func (s *stalledConn) SetReadDeadline(t time.Time) error {
	s.deadline = t
	return s.Conn.SetReadDeadline(t)
}

func (s *stalledConn) SetWriteDeadline(t time.Time) error {
	s.deadline = t
	return s.Conn.SetWriteDeadline(t)
}

func (s *stalledConn) Read(p []byte) (int, error) {
	s.stall()
	return s.Conn.Read(p)
}

func (s *stalledConn) Write(p []byte) (int, error) {
	s.stall()
	return s.Conn.Write(p)
}

// stall also leaves time for the runtime's timer to fire.
func (s *stalledConn) stall() { time.Sleep(time.Until(s.deadline) + 20*time.Millisecond) }

// TestStalledNode checks that a node that misses its own deadline does not drop a client that was ready in time.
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
	c := newConn(near, newListener(nil, s))
	sock, ok := c.Conn.(*socket.Conn)
	if !ok {
		needs.Missing(t, "this system has no raw socket access")
	}
	c.Conn, c.buf = &stalledConn{Conn: sock}, &buffer{make([]byte, 8)}
	const timeout = 10 * time.Millisecond
	for name, read := range map[string]func() (int, error){
		"request": func() (int, error) { return c.waitIdle(timeout, false) },
		"request during shutdown": func() (int, error) {
			s.draining.Store(true)
			defer s.draining.Store(false)
			return c.waitIdle(time.Minute, false)
		},
		"body": func() (int, error) {
			c.bodyPace, c.hold = body.Pace{Timeout: timeout}, time.Time{}
			return (*bodySource)(c).receive(c.buf.b)
		},
		"body that may stream": func() (int, error) {
			c.bodyPace, c.hold = body.Pace{Timeout: time.Minute}, time.Now().Add(timeout)
			return (*bodySource)(c).receive(c.buf.b)
		},
	} {
		if _, err := io.WriteString(far, "x"); err != nil {
			t.Fatal(err)
		}
		for sock.Silent() {
			time.Sleep(time.Millisecond)
		}
		if n, err := read(); n != 1 || err != nil {
			t.Errorf("%s: %d bytes, %v", name, n, err)
		}
	}
	c.readPace = body.Pace{Timeout: timeout}
	if n, err := c.Write([]byte("x")); n != 1 || err != nil {
		t.Errorf("response: %d bytes, %v", n, err)
	}
}

// TestFieldsAreKept: the gateway does not start if its responses would lose header fields.
func TestFieldsAreKept(t *testing.T) {
	if err := checkFields(setFields); err != nil {
		t.Error(err)
	}
	for name, set := range map[string]func(*fasthttp.ResponseHeader, header.List, []byte) []byte{
		"the field is not found": func(*fasthttp.ResponseHeader, header.List, []byte) []byte { panic(errFields) },
		"the field is a copy": func(h *fasthttp.ResponseHeader, fields header.List, lines []byte) []byte {
			h.Set("X", "y")
			return lines
		},
		"names are spelled anew": func(h *fasthttp.ResponseHeader, fields header.List, lines []byte) []byte {
			for _, f := range fields {
				h.SetBytesKV(f.Name, f.Value)
			}
			return lines
		},
	} {
		if checkFields(set) == nil {
			t.Errorf("%s: not detected", name)
		}
	}
}

// TestTunnelBehindStop: after the time for a shutdown is over, a new tunnel is refused, and the
// shutdown does not wait for this tunnel.
func TestTunnelBehindStop(t *testing.T) {
	over, cancel := context.WithCancel(t.Context())
	cancel()
	var all tunnels
	if early := new(tunnel); !all.add(early) {
		t.Fatal("the first one is rejected")
	} else {
		all.remove(early)
	}
	all.mu.Lock()
	all.closed = true // wait sets this if ctx ends first
	all.mu.Unlock()
	if all.add(new(tunnel)) {
		t.Error("a later one is accepted")
	}
	if err := all.wait(over); err != nil && err != context.Canceled {
		t.Error(err)
	}
}

// While the server is stopping, a request must keep checking its connection, even if the client has half-closed it.
func TestLookIsFrequentWhileStopping(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	client, err := net.DialTCP("tcp", nil, l.Addr().(*net.TCPAddr))
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	accepted, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer accepted.Close()
	if err := client.CloseWrite(); err != nil {
		t.Fatal(err)
	}
	if _, err := accepted.Read(make([]byte, 1)); err == nil {
		t.Fatal("the client has not half-closed its connection")
	}
	c := &clientConn{Conn: accepted, listener: &listener{server: new(Server)}, early: 'H'}
	if left, again := c.Look(); left || again != 0 {
		t.Errorf("before the stop, Look returns %v, %v; want false, 0", left, again)
	}
	c.listener.server.draining.Store(true)
	if left, again := c.Look(); left || again != server.StoppingLook {
		t.Errorf("during the stop, Look returns %v, %v; want false, %v", left, again, server.StoppingLook)
	}
}
