// Package socket reads and writes TCP connections more cheaply than package net.
//
// Go's sockets are non-blocking, and goroutines wait in the runtime's poller. Even so, package net tells the
// scheduler that each system call may block, and the scheduler then checks on it every 20 µs. This package
// makes raw system calls instead, which saves an eighth of a proxied request's CPU time (see BenchmarkHTTP1 in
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
)

// Conn is a TCP connection. One Read and one Write can run at a time, and further calls wait their turn.
//
// Unlike in package net, a deadline limits waiting: an operation that the socket is ready for succeeds even
// after the deadline, until maxOverdue is reached. Use Interrupt to stop all I/O.
type Conn struct {
	tcp *net.TCPConn
	raw syscall.RawConn
	// The read and write deadlines.
	readDeadline, writeDeadline deadline

	in struct {
		sync.Mutex
		p        []byte
		late     Buffer // if set, supplies p on demand
		request  []byte // sent before reading
		n        int
		err      error
		step     func(fd uintptr) bool
		look     func(fd uintptr)
		hasInput bool // the result of look
	}
	out struct {
		sync.Mutex
		p    []byte // what is still to be written
		err  error
		step func(fd uintptr) bool
	}
}

// New wraps a TCP connection. It returns c unchanged if it is not TCP or the system is not Unix.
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
	s.readDeadline.set = tcp.SetReadDeadline
	s.writeDeadline.set = tcp.SetWriteDeadline
	// Method values allocate, so create them once.
	s.in.step = s.receive
	s.in.look = s.peek
	s.out.step = s.send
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

// Buffer supplies a read buffer on demand, only while there may be data to read.
type Buffer interface {
	Take() []byte
	Drop()
}

// ReadLate reads into a Buffer, so that a waiting connection holds no memory. After a successful read, the
// caller must drop the Buffer.
func (c *Conn) ReadLate(b Buffer) (int, error) {
	c.in.Lock()
	defer c.in.Unlock()
	c.in.late = b
	defer func() { c.in.late = nil }()
	return c.read()
}

// ErrNotIdle is returned by Ask if the peer had already sent data or closed the connection. In that case,
// nothing was sent.
var ErrNotIdle = errors.New("the peer sent data or closed the connection while it was idle")

// Ask sends a request and reads the start of the response into p. It saves a system call, because its first
// read both verifies that the peer is silent and prepares the wait for the response.
//
// If the request was not sent completely, Ask returns the unsent remainder without waiting for a response. A
// nil error then means that the send buffer was full.
func (c *Conn) Ask(request, p []byte) (n int, unsent []byte, err error) {
	c.in.Lock()
	defer c.in.Unlock()
	c.in.p = p
	c.in.request = request
	n, err = c.read()
	unsent = c.in.request
	c.in.request = nil
	return n, unsent, err
}

// read calls receive until there is a result. The caller holds in.Mutex.
func (c *Conn) read() (int, error) {
	in := &c.in
	in.n = 0
	in.err = nil
	err := c.raw.Read(in.step)
	for err != nil && c.readDeadline.firedEarly(err) {
		err = c.raw.Read(in.step)
	}
	if err != nil && len(in.request) == 0 { // a request is not sent once it is too late for the response
		err = c.readDeadline.lastChance(err, func() (int, bool) {
			done := c.try(in.step)
			return in.n, done
		})
	}

	in.p = nil
	if err == nil {
		err = in.err
	}
	return in.n, c.wrapError("read", err)
}

// receive makes one read attempt. It returns false to be called again when the socket is readable.
func (c *Conn) receive(fd uintptr) bool {
	in := &c.in
	if in.late != nil {
		in.p = in.late.Take()
	}
	n, err := receive(fd, in.p, false)

	if len(in.request) > 0 {
		if err != syscall.EAGAIN {
			in.err = ErrNotIdle
			return true
		}
		if in.request, err = sendAll(fd, in.request); err != 0 {
			in.err = c.wrapError("write", err)
		}
		return len(in.request) > 0 // otherwise wait for the response
	}

	if err == syscall.EAGAIN {
		if in.late != nil {
			in.late.Drop()
		}
		return false
	}
	in.n = n
	switch {
	case err != 0:
		in.err = err
	case n == 0:
		in.err = io.EOF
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
	out := &c.out
	out.Lock()
	defer out.Unlock()

	out.p = p
	out.err = nil
	err := c.raw.Write(out.step)
	for err != nil && c.writeDeadline.firedEarly(err) {
		err = c.raw.Write(out.step)
	}
	if err != nil {
		err = c.writeDeadline.lastChance(err, func() (int, bool) {
			before := len(out.p)
			done := c.try(out.step)
			return before - len(out.p), done
		})
	}

	if err == nil {
		err = out.err
	}
	n := len(p) - len(out.p)
	out.p = nil
	return n, c.wrapError("write", err)
}

// send makes one write attempt. It returns false to be called again when the socket is writable.
func (c *Conn) send(fd uintptr) bool {
	out := &c.out
	rest, err := sendAll(fd, out.p)
	out.p = rest
	if err != 0 {
		out.err = err
	}
	return len(rest) == 0 || err != 0
}

// sendAll writes as much of p as the kernel accepts, and returns the rest.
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

// try runs a read or write step once, regardless of deadlines, and reports whether it finished.
func (c *Conn) try(step func(fd uintptr) bool) (done bool) {
	_ = c.raw.Control(func(fd uintptr) { done = step(fd) }) // fails only if the connection is closed
	return done
}

// wrapError wraps an error in the same way as package net.
func (c *Conn) wrapError(op string, err error) error {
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

// CloseWrite half-closes the connection.
func (c *Conn) CloseWrite() error { return c.tcp.CloseWrite() }

// SetLinger calls net.TCPConn.SetLinger.
func (c *Conn) SetLinger(seconds int) error { return c.tcp.SetLinger(seconds) }

// LocalAddr implements net.Conn.
func (c *Conn) LocalAddr() net.Addr { return c.tcp.LocalAddr() }

// RemoteAddr implements net.Conn.
func (c *Conn) RemoteAddr() net.Addr { return c.tcp.RemoteAddr() }

// Control calls f with the socket's descriptor, as a syscall.RawConn does.
func (c *Conn) Control(f func(fd uintptr)) error { return c.raw.Control(f) }
