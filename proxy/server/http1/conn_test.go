package http1

import (
	"io"
	"net"
	"os"
	"testing"
	"time"

	"github.com/tollgate/tollgate/proxy/internal/body"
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
	p := &paced{Conn: sock, client: c}
	if n, err := p.Write([]byte("0123456789ab")); n != 12 || err != nil || string(sock.written) != "0123456789ab" {
		t.Errorf("wrote %d, %v: %q", n, err, sock.written)
	}
	sock.take = []int{3, 0}
	if n, err := p.Write([]byte("0123456789ab")); n != 3 || !isLate(err) {
		t.Errorf("wrote %d, %v", n, err)
	}
	sock.take = []int{3, 9}
	if err := p.SetWriteDeadline(time.Now().Add(time.Hour)); err != nil {
		t.Fatal(err)
	}
	if n, err := p.Write([]byte("0123456789ab")); n != 3 || !isLate(err) {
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
