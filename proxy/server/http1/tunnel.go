package http1

import (
	"context"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tollgate/tollgate/proxy/internal/revocation"
	"github.com/tollgate/tollgate/proxy/server"
	"github.com/tollgate/tollgate/proxy/telemetry"
	"github.com/tollgate/tollgate/proxy/upstream"
)

// tunnel is a client connection that has been upgraded to another protocol, such as WebSocket. The gateway
// relays bytes in both directions without inspecting them.
type tunnel struct {
	client *clientConn
	server *upstream.Tunnel
	owner  server.Owner
	head   []byte // the response head
	early  []byte // bytes that the client sent after its request
	idle   time.Duration
	// active is the time of the last activity, in Unix nanoseconds.
	active atomic.Int64
}

// tunnels tracks the open tunnels. It is safe for concurrent use.
type tunnels struct {
	mu     sync.Mutex
	open   map[*tunnel]struct{}
	closed bool
	wg     sync.WaitGroup
}

// add registers a tunnel. It returns false if wait has already closed all tunnels.
func (s *tunnels) add(t *tunnel) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return false
	}
	if s.open == nil {
		s.open = make(map[*tunnel]struct{})
	}
	s.open[t] = struct{}{}
	s.wg.Add(1)
	return true
}

func (s *tunnels) remove(t *tunnel) {
	s.mu.Lock()
	delete(s.open, t)
	s.mu.Unlock()
	s.wg.Done()
}

// cut closes the tunnels of the named APIs, or every tunnel if all is set.
func (s *tunnels) cut(keys map[string]bool, all bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for t := range s.open {
		if all || keys[t.owner.Name()] {
			t.cut()
		}
	}
}

// wait waits for all tunnels to finish, and closes the remaining ones when ctx expires.
func (s *tunnels) wait(ctx context.Context) error {
	ended := make(chan struct{})
	go func() {
		s.wg.Wait()
		close(ended)
	}()
	select {
	case <-ended:
		return nil
	case <-ctx.Done():
	}

	s.mu.Lock()
	s.closed = true
	s.mu.Unlock()
	s.cut(nil, true)
	<-ended
	return ctx.Err()
}

// tunnel arranges for the connection to send head and switch protocols once the handler returns.
func (c *clientConn) tunnel(server *upstream.Tunnel, head []byte, owner server.Owner, credential revocation.Credential) {
	t := &tunnel{client: c, server: server, owner: owner, head: head, idle: c.listener.server.cfg.IdleTimeout}
	t.early = append(t.early, (*bodySource)(c).Buffered()...)
	owner.Hold()
	c.ctx.HijackSetNoResponse(true)

	tunnels := &c.listener.server.tunnels
	// Register the tunnel before the handler returns, so that neither Cut nor Shutdown can miss it. Shutdown
	// waits for the handlers first and then for the tunnels.
	added := tunnels.add(t)
	c.ctx.Hijack(func(net.Conn) {
		defer t.client.contain(nil, nil)
		t.client.dropBuffer()
		defer owner.Release()
		defer t.cut()
		if !added {
			return
		}

		defer tunnels.remove(t)
		owner.Opened(1)
		defer owner.Opened(-1)

		watch := revocation.Start(credential, t)
		defer watch.Stop()
		watch.Check() // the backend may have taken a long time to respond
		if owner.Deployed() && watch.Err() == nil {
			t.run()
		}
	})
}

// run relays data until both sides finish, either side fails, or the idle timeout expires.
func (t *tunnel) run() {
	t.active.Store(time.Now().UnixNano())
	if _, err := t.client.Write(t.head); err != nil {
		return
	}

	var wg sync.WaitGroup
	defer wg.Wait()
	defer t.client.contain(nil, t.cut)
	wg.Go(func() {
		defer t.client.contain(nil, t.cut)
		t.relay(t.client.Conn, t.server)
	})

	if len(t.early) > 0 && t.write(t.server, t.early) != nil {
		t.cut()
		return
	}
	t.relay(t.server, t.client.Conn)
}

// side is one of the two connections of a tunnel.
type side interface {
	io.ReadWriter
	SetReadDeadline(time.Time) error
	SetWriteDeadline(time.Time) error
}

// tunnelPiece is the size in bytes of each direction's default buffer. It is small because most tunnels are
// usually idle, and relayLarge takes over during bulk transfers.
const tunnelPiece = 2 << 10

// relay copies one direction until EOF, then propagates the EOF by half-closing the destination.
func (t *tunnel) relay(to, from side) {
	small := make([]byte, tunnelPiece)
	for {
		n, err := t.read(from, small)
		if n > 0 && t.write(to, small[:n]) != nil {
			t.cut()
			return
		}
		if n == len(small) && err == nil {
			err = t.relayLarge(to, from)
		}
		if err == nil {
			continue
		}

		half, ok := to.(interface{ CloseWrite() error })
		if err != io.EOF || !ok || half.CloseWrite() != nil {
			t.cut()
		}
		return
	}
}

// relayLarge copies with a large buffer for as long as each read returns at least tunnelPiece bytes.
func (t *tunnel) relayLarge(to, from side) error {
	buf := pieces.Get().(*[upstream.Piece]byte)
	defer pieces.Put(buf)
	for {
		n, err := t.read(from, buf[:])
		if n > 0 {
			if err := t.write(to, buf[:n]); err != nil {
				return err
			}
		}
		if err != nil || n < tunnelPiece {
			return err
		}
	}
}

func (t *tunnel) read(from side, p []byte) (int, error) {
	for {
		last := time.Unix(0, t.active.Load())
		if err := from.SetReadDeadline(last.Add(t.idle)); err != nil {
			return 0, err
		}
		n, err := from.Read(p)
		if n > 0 {
			t.active.Store(time.Now().UnixNano())
			return n, nil
		}
		// Traffic in the other direction also resets the idle timeout.
		if isTimeout(err) && t.active.Load() > last.UnixNano() {
			continue
		}
		return 0, err
	}
}

func (t *tunnel) write(to side, p []byte) error {
	if err := to.SetWriteDeadline(time.Now().Add(t.idle)); err != nil {
		return err
	}
	n, err := to.Write(p)
	// No lock is needed: only one goroutine writes in each direction.
	if r := &t.client.record; to == side(t.server) {
		r.In += int64(n)
	} else {
		r.Out += int64(n)
	}
	t.active.Store(time.Now().UnixNano())
	return err
}

// cut closes both connections of the tunnel immediately.
func (t *tunnel) cut() {
	_ = t.server.Close()
	_ = t.client.Conn.Close()
}

// Abort implements revocation.Target.
func (t *tunnel) Abort() {
	t.client.record.CutBy(telemetry.ByGateway)
	t.cut()
}
