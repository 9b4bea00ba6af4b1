package cluster

import (
	"bufio"
	"context"
	"errors"
	"io"
	"net"
	"os"
	"slices"
	"sync"
	"syscall"
	"time"

	"golang.org/x/net/http2"

	"github.com/tollgate/tollgate/cluster/concurrency"
	"github.com/tollgate/tollgate/store"
	"github.com/tollgate/tollgate/store/slots"
)

// exitPoll is the interval between attempts to connect to a peer, and between checks of an open connection. It also
// gives an exiting process time to close its port after it has closed the connection.
const exitPoll = 100 * time.Millisecond

// exitWatcher keeps an idle connection to every other member in order to notice when a process exits; see
// concurrency.Witness. A connection that carries RPCs would not do, because the kernel resets a connection with
// unread data instead of closing it.
type exitWatcher struct {
	transport *Transport
	// incarnation returns the latest incarnation of a node in the log.
	incarnation func(node string) uint64

	wg    sync.WaitGroup
	mu    sync.Mutex
	peers map[store.Server]*watchedPeer
}

type watchedPeer struct {
	stop    context.CancelFunc
	witness concurrency.Witness // guarded by exitWatcher.mu
}

// follow starts watching new members and stops watching those that have left or moved.
func (e *exitWatcher) follow(ctx context.Context, members []store.Server) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.peers == nil {
		e.peers = map[store.Server]*watchedPeer{}
	}
	var current []store.Server
	for _, m := range members {
		s := store.Server{ID: m.ID, Address: m.Address}
		current = append(current, s)
		if s.ID != e.transport.id && e.peers[s] == nil {
			ctx, stop := context.WithCancel(ctx)
			p := &watchedPeer{stop: stop}
			e.peers[s] = p
			e.wg.Go(func() { e.watch(ctx, s, &p.witness) })
		}
	}
	for s, p := range e.peers {
		if !slices.Contains(current, s) {
			p.stop()
			delete(e.peers, s)
		}
	}
}

func (e *exitWatcher) close() {
	e.follow(context.Background(), nil)
	e.wg.Wait()
}

// ended reports whether a process is known to have exited.
func (e *exitWatcher) ended(process slots.Process) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	for s, p := range e.peers {
		if s.ID == process.Node && p.witness.Ended(process.Incarnation) {
			return true
		}
	}
	return false
}

// watch reconnects to one member until ctx ends.
func (e *exitWatcher) watch(ctx context.Context, s store.Server, w *concurrency.Witness) {
	record := func(event func()) {
		e.mu.Lock()
		defer e.mu.Unlock()
		event()
	}
	for {
		if conn, err := e.transport.dial(ctx, s.ID, s.Address, forRPC); err != nil {
			record(func() { w.DialFailed(errors.Is(err, syscall.ECONNREFUSED)) })
		} else {
			err := e.idle(ctx, conn, s.ID, func(incarnation uint64) { record(func() { w.Open(incarnation) }) })
			record(func() { w.Closed(err == io.EOF) })
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(exitPoll):
		}
	}
}

// idle keeps a connection open until it fails, and calls stillOpen at every poll. It speaks just enough HTTP/2 that
// the peer's RPC server never closes the connection by itself.
func (e *exitWatcher) idle(ctx context.Context, conn net.Conn, node string, stillOpen func(incarnation uint64)) error {
	defer conn.Close()
	in := bufio.NewReader(conn)
	batches := http2.NewFramer(conn, in)
	_, err := io.WriteString(conn, http2.ClientPreface)
	if err == nil {
		err = batches.WriteSettings()
	}
	for err == nil && ctx.Err() == nil {
		incarnation := e.incarnation(node)
		_ = conn.SetReadDeadline(time.Now().Add(exitPoll)) // on a closed connection, the read fails too
		if _, err = in.Peek(1); errors.Is(err, os.ErrDeadlineExceeded) {
			stillOpen(incarnation)
			err = nil
		} else if err == nil {
			_ = conn.SetReadDeadline(time.Now().Add(handshakeTimeout))
			err = acknowledge(batches)
		}
	}
	return err
}

// acknowledge reads one frame and responds if HTTP/2 requires it.
func acknowledge(batches *http2.Framer) error {
	batch, err := batches.ReadFrame()
	switch f := batch.(type) {
	case *http2.SettingsFrame:
		if !f.IsAck() {
			return batches.WriteSettingsAck()
		}
	case *http2.PingFrame:
		if !f.IsAck() {
			return batches.WritePing(true, f.Data)
		}
	}
	return err
}
