// Package socket reads and writes TCP connections at less cost than package net.
//
// Sockets in Go never block: a goroutine waits in the runtime, between two system calls.
// Package net still announces each system call to the scheduler as one that may block, and the
// scheduler then checks every 20 µs whether the call holds up other goroutines. This package
// announces nothing. That saves an eighth of the CPU of a proxied request (BenchmarkHTTP1 in
// bench/peers).
package socket

import (
	"errors"
	"io"
	"net"
	"os"
	"strings"
	"sync"
	"syscall"
	"time"
)

// Conn is a TCP connection. One Read and one Write can go on at a time; others wait for them.
type Conn struct {
	tcp *net.TCPConn
	raw syscall.RawConn
	// When Read and Write fail.
	readBy, writeBy deadline

	in struct {
		sync.Mutex
		p        []byte
		late     Buffer // where p comes from; nil: p is there
		request  []byte // what is sent before anything is read
		n        int
		err      error
		step     func(fd uintptr) bool
		look     func(fd uintptr)
		hasInput bool // what look has found
	}
	out struct {
		sync.Mutex
		p    []byte // what is still to be written
		err  error
		step func(fd uintptr) bool
	}
}

// New makes a Conn of a TCP connection. It returns any other connection unchanged, and on systems
// that are not Unix every connection.
func New(c net.Conn) net.Conn {
	tcp, ok := c.(*net.TCPConn)
	if !ok || !supported {
		return c
	}
	raw, err := tcp.SyscallConn()
	if err != nil {
		return c
	}
	s := &Conn{tcp: tcp, raw: raw}
	s.readBy.set, s.writeBy.set = tcp.SetReadDeadline, tcp.SetWriteDeadline
	s.in.step, s.in.look, s.out.step = s.receive, s.peek, s.send // once: each would be allocated
	return s
}

// Read implements net.Conn.
func (c *Conn) Read(p []byte) (int, error) {
	if len(p) == 0 {
		return 0, nil
	}
	c.in.Lock()
	defer c.in.Unlock()
	c.in.p = p
	return c.read()
}

// Buffer is memory for what is read. The connection takes it only when there may be something
// to read.
type Buffer interface {
	Take() []byte
	Drop()
}

// ReadLate is Read into a Buffer, so that a waiting connection holds no memory. When ReadLate
// has read something, the caller drops the Buffer.
func (c *Conn) ReadLate(b Buffer) (int, error) {
	c.in.Lock()
	defer c.in.Unlock()
	c.in.late = b
	defer func() { c.in.late = nil }()
	return c.read()
}

// ErrSpoken is the error of Ask when the other end has sent something, or has closed the
// connection, before the request. Ask has then sent nothing.
var ErrSpoken = errors.New("the other end has spoken or left before it was asked")

// Ask sends a request and reads the beginning of the answer into p. It saves a system call: its
// first read shows that the other end has not spoken yet, and prepares the wait for the answer.
//
// unsent is the rest of a request that was not sent completely; Ask then has not waited for an
// answer. Either err says why, or the system took no more bytes for the moment.
func (c *Conn) Ask(request, p []byte) (n int, unsent []byte, err error) {
	c.in.Lock()
	defer c.in.Unlock()
	c.in.p, c.in.request = p, request
	n, err = c.read()
	unsent, c.in.request = c.in.request, nil
	return n, unsent, err
}

// read calls receive until there is a result. The caller holds in.Mutex.
func (c *Conn) read() (int, error) {
	t := &c.in
	t.n, t.err = 0, nil
	err := c.raw.Read(t.step)
	for err != nil && c.readBy.early(err) {
		err = c.raw.Read(t.step)
	}
	t.p = nil
	if err == nil {
		err = t.err
	}
	return t.n, c.failed("read", err)
}

// receive makes one attempt to read. It returns false to be called again when there may be
// something to read.
func (c *Conn) receive(fd uintptr) bool {
	t := &c.in
	if t.late != nil {
		t.p = t.late.Take()
	}
	n, err := receive(fd, t.p, false)
	if len(t.request) > 0 {
		if err != syscall.EAGAIN {
			t.err = ErrSpoken
			return true
		}
		if t.request, err = sendAll(fd, t.request); err != 0 {
			t.err = c.failed("write", err)
		}
		return len(t.request) > 0 // else the answer is waited for
	}
	if err == syscall.EAGAIN {
		if t.late != nil {
			t.late.Drop()
		}
		return false
	}
	switch t.n = n; {
	case err != 0:
		t.err = err
	case n == 0:
		t.err = io.EOF
	}
	return true
}

// Silent reports whether the connection is open and there is nothing to read.
func (c *Conn) Silent() bool {
	c.in.Lock()
	defer c.in.Unlock()
	c.in.hasInput = true
	return c.raw.Control(c.in.look) == nil && !c.in.hasInput
}

func (c *Conn) peek(fd uintptr) {
	var one [1]byte
	_, err := receive(fd, one[:], true)
	c.in.hasInput = err != syscall.EAGAIN
}

// Write implements net.Conn.
func (c *Conn) Write(p []byte) (int, error) {
	t := &c.out
	t.Lock()
	defer t.Unlock()
	t.p, t.err = p, nil
	err := c.raw.Write(t.step)
	for err != nil && c.writeBy.early(err) {
		err = c.raw.Write(t.step)
	}
	if err == nil {
		err = t.err
	}
	n := len(p) - len(t.p)
	t.p = nil
	return n, c.failed("write", err)
}

// send makes one attempt to write. It returns false to be called again when the system may take
// more.
func (c *Conn) send(fd uintptr) bool {
	t := &c.out
	rest, err := sendAll(fd, t.p)
	if t.p = rest; err != 0 {
		t.err = err
	}
	return len(rest) == 0 || err != 0
}

// sendAll writes what the system takes of p, and returns the rest.
func sendAll(fd uintptr, p []byte) ([]byte, syscall.Errno) {
	for len(p) > 0 {
		n, err := send(fd, p)
		if err == syscall.EAGAIN {
			return p, 0
		}
		if err != 0 {
			return p, err
		}
		p = p[n:]
	}
	return p, 0
}

// failed gives an error the form that package net gives it.
func (c *Conn) failed(op string, err error) error {
	switch err := err.(type) {
	case nil:
		return nil
	case syscall.Errno:
		return &net.OpError{Op: op, Net: "tcp", Source: c.LocalAddr(), Addr: c.RemoteAddr(), Err: os.NewSyscallError(op, err)}
	case *net.OpError:
		err.Op = strings.TrimPrefix(err.Op, "raw-")
	}
	return err
}

// Close implements net.Conn.
func (c *Conn) Close() error { return c.tcp.Close() }

// CloseWrite tells the other end that nothing more will come.
func (c *Conn) CloseWrite() error { return c.tcp.CloseWrite() }

// SetLinger is that of a net.TCPConn.
func (c *Conn) SetLinger(seconds int) error { return c.tcp.SetLinger(seconds) }

// LocalAddr implements net.Conn.
func (c *Conn) LocalAddr() net.Addr { return c.tcp.LocalAddr() }

// RemoteAddr implements net.Conn.
func (c *Conn) RemoteAddr() net.Addr { return c.tcp.RemoteAddr() }

// Control calls f with the socket's descriptor, as a syscall.RawConn does.
func (c *Conn) Control(f func(fd uintptr)) error { return c.raw.Control(f) }

// SetDeadline implements net.Conn.
func (c *Conn) SetDeadline(t time.Time) error {
	if err := c.SetReadDeadline(t); err != nil {
		return err
	}
	return c.SetWriteDeadline(t)
}

// SetReadDeadline implements net.Conn.
func (c *Conn) SetReadDeadline(t time.Time) error { return c.readBy.change(t) }

// SetWriteDeadline implements net.Conn.
func (c *Conn) SetWriteDeadline(t time.Time) error { return c.writeBy.change(t) }

// deadline is the time when a Read or Write fails. Most deadlines are later than the one before,
// and never come. The timer of the runtime then stays as it is, because setting it costs four
// times as much. If the timer expires before the deadline, it is set again.
type deadline struct {
	set func(time.Time) error

	mu sync.Mutex
	// by is the deadline, and timer the time that the runtime has, which is never later. The
	// zero Time means never.
	by, timer time.Time
}

func (d *deadline) change(t time.Time) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.by = t
	if t.IsZero() || !d.timer.IsZero() && !t.Before(d.timer) {
		return nil
	}
	d.timer = t
	return d.set(t)
}

// early reports whether a Read or Write has failed because the timer expired before the
// deadline. The caller then tries again.
func (d *deadline) early(err error) bool {
	if !errors.Is(err, os.ErrDeadlineExceeded) {
		return false
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if !d.by.IsZero() && !time.Now().Before(d.by) {
		return false
	}
	d.timer = d.by
	return d.set(d.by) == nil
}
