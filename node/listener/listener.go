// Package listener implements a TCP listener that can refuse connections without giving up its address. A
// refused connection makes a load balancer try another node immediately.
package listener

import (
	"context"
	"errors"
	"net"
	"sync"
	"syscall"
	"time"
)

// handshakeGrace is how long Shut lets TCP handshakes complete before it closes the port. It is short because
// connections that start during this time are delayed by a second.
const handshakeGrace = 3 * time.Millisecond

// shutTimeout bounds how long Shut waits for the goroutine that calls Accept.
const shutTimeout = 2 * time.Second

// Listen creates an ordinary listener.
type Listen func(addr string) (net.Listener, error)

// Listener is a net.Listener that can be opened and shut repeatedly. It starts out shut. Only one goroutine may
// call Accept, but the other methods are safe for concurrent use.
type Listener struct {
	listen Listen
	addr   net.Addr

	// transition serializes Open and Shut.
	transition sync.Mutex

	mu      sync.Mutex
	changed sync.Cond    // signals changes to the fields below
	ln      net.Listener // nil while shut, on systems that cannot stay bound without listening
	open    bool
	closed  bool
	// busy is true from the time Accept starts waiting for a connection until Accept is called again.
	busy bool
	// draining is true from the start of Shut until the next Open.
	draining bool
}

// Hold binds addr, or fails if it is in use. Connections are refused until Open is called. On systems that
// cannot stay bound without listening, Open calls listen again.
func Hold(listen Listen, addr string) (*Listener, error) {
	ln, err := listen(addr)
	if err == nil {
		ln, err = pinPort(listen, ln, addr)
	}
	if err != nil {
		return nil, err
	}

	l := &Listener{listen: listen, addr: ln.Addr()}
	l.changed.L = &l.mu
	if l.ln, err = suspend(ln); err != nil {
		return nil, errors.Join(err, ln.Close())
	}
	return l, nil
}

// pinPort takes a listener that was opened on port 0 and rebinds it to its actual port number. This is needed
// because the kernel releases an ephemeral port when the socket stops listening.
func pinPort(listen Listen, ln net.Listener, addr string) (net.Listener, error) {
	for {
		if _, port, err := net.SplitHostPort(addr); err != nil || port != "0" {
			return ln, err
		}

		if err := ln.Close(); err != nil {
			return nil, err
		}
		rebound, err := listen(ln.Addr().String())
		if !errors.Is(err, syscall.EADDRINUSE) {
			return rebound, err
		}

		if ln, err = listen(addr); err != nil { // another process took the port
			return nil, err
		}
	}
}

// Open starts accepting connections. It is idempotent.
func (l *Listener) Open() error {
	l.transition.Lock()
	defer l.transition.Unlock()
	l.mu.Lock()
	defer l.mu.Unlock()

	if l.open || l.closed {
		return nil
	}

	var err error
	if l.ln == nil {
		l.ln, err = l.listen(l.addr.String())
	} else {
		err = resume(l.ln)
	}
	if err != nil {
		return err
	}

	l.open = true
	l.draining = false
	l.changed.Broadcast()
	return nil
}

// Shut starts refusing connections. It first lets Accept drain the queue, and returns once Accept has been
// called again after the last connection. If that takes longer than shutTimeout or ctx is canceled, queued
// connections are lost. Shut is idempotent.
func (l *Listener) Shut(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, shutTimeout)
	defer cancel()

	l.transition.Lock()
	defer l.transition.Unlock()
	l.mu.Lock()
	defer l.mu.Unlock()

	if !l.open || l.closed {
		return nil
	}

	ln := l.ln
	l.draining = true
	l.mu.Unlock()
	drainQueue(ctx, ln)
	l.mu.Lock()
	if l.closed {
		return nil
	}

	l.open = false
	var err error
	l.ln, err = suspend(ln)
	l.awaitIdle(ctx)
	return err
}

// drainQueue stops new handshakes, and waits until Accept has taken the connections that are already on their way.
func drainQueue(ctx context.Context, ln net.Listener) {
	dropSYNs(ln)

	begin := time.Now()
	for ctx.Err() == nil && (time.Since(begin) < handshakeGrace || anyWaiting(ln)) {
		time.Sleep(time.Millisecond)
	}
}

// awaitIdle waits until Accept is called again, the listener is closed or ctx is canceled. The caller must hold l.mu.
func (l *Listener) awaitIdle(ctx context.Context) {
	stop := context.AfterFunc(ctx, func() {
		l.mu.Lock() // prevents a missed wakeup in the loop below
		defer l.mu.Unlock()
		l.changed.Broadcast()
	})
	defer stop()

	for l.busy && !l.closed && ctx.Err() == nil {
		l.changed.Wait()
	}
}

// Accept implements net.Listener. It waits while the port is shut.
func (l *Listener) Accept() (net.Conn, error) {
	l.mu.Lock()
	defer l.mu.Unlock()

	for {
		l.busy = false
		l.changed.Broadcast()
		for !l.open && !l.closed {
			l.changed.Wait()
		}
		if l.closed {
			return nil, net.ErrClosed
		}

		ln := l.ln
		l.busy = true
		l.mu.Unlock()
		c, err := ln.Accept()
		l.mu.Lock()

		if err == nil {
			if l.draining {
				clearMinTTL(c)
			}
			return c, nil
		}
		if l.open && !l.closed {
			l.busy = false
			return nil, err
		}
	}
}

// Close implements net.Listener. It releases the address and drops queued connections, so call Shut first to
// drain them.
func (l *Listener) Close() error {
	l.mu.Lock()
	defer l.mu.Unlock()

	if l.closed {
		return net.ErrClosed
	}

	l.closed = true
	l.changed.Broadcast()
	if l.ln == nil {
		return nil
	}
	return l.ln.Close()
}

// Addr implements net.Listener.
func (l *Listener) Addr() net.Addr { return l.addr }
