package cluster

import (
	"bufio"
	"context"
	"errors"
	"io"
	"net"
	"os"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"golang.org/x/net/http2"

	"github.com/tollgate/tollgate/cluster/clusterpb"
	"github.com/tollgate/tollgate/cluster/concurrency"
	"github.com/tollgate/tollgate/store"
	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/slots"
)

// Enter acquires concurrency slots for a request; see concurrency.Limiter.Enter.
func (c *Cluster) Enter(request *slots.Request) (slots.Verdict, error) {
	if c.hasDiverged.Load() {
		return slots.Verdict{}, concurrency.ErrUndecided
	}
	return c.limiter.Enter(request)
}

// Slots returns this node's usage of an API's or product's concurrency limits.
func (c *Cluster) Slots(key string) []slots.Use { return c.limiter.Slots(key) }

// holdersPoll is how often the leader checks on the nodes that hold slots.
const holdersPoll = 500 * time.Millisecond

// watchHolders frees the slots of failed processes while this node is the leader.
func (c *Cluster) watchHolders(ctx context.Context) {
	tick := time.NewTicker(holdersPoll)
	defer tick.Stop()
	begin := time.Now()

	select {
	case <-ctx.Done():
		return
	case <-c.limiter.InUse():
	}

	p := &prober{c: c, conns: map[string]*probeConn{}}
	p.exits = &exitWatcher{transport: c.cfg.Transport, incarnation: c.store.SlotIncarnation}
	defer p.exits.close()
	defer p.forget(nil)

	var failureDetector *concurrency.FailureDetector
	term := uint64(0)
	for {
		p.exits.follow(ctx, c.store.Servers().List) // on followers too, because the leader itself may exit
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}

		var holders []slots.Process
		if c.store.IsLeader() {
			holders = c.store.SlotHolders()
		}
		p.forget(holders)
		if len(holders) == 0 {
			failureDetector = nil
			continue
		}

		// Start afresh in a new term, because a previous leader may have heard from the nodes recently.
		if current := c.store.Term(); failureDetector == nil || current != term {
			failureDetector = concurrency.NewFailureDetector()
			term = current
		}

		reach := p.reach(ctx, holders)
		reachOf := func(node string) concurrency.Reach { return reach[node] }
		for _, lost := range failureDetector.Lost(time.Since(begin), holders, reachOf) {
			done, err := c.store.Propose(store.Command{Kind: store.KindFreeSlots, Process: lost}).Wait(ctx)
			if err == nil && done.Freed {
				c.cfg.Logger.Warn("a node is lost; releasing its concurrency slots", "id", lost.Node)
			}
		}
	}
}

// prober checks whether other nodes' processes are alive.
type prober struct {
	c     *Cluster
	exits *exitWatcher
	mu    sync.Mutex
	conns map[string]*probeConn
}

// probeConn is a connection that the kernel has accepted on behalf of an unresponsive process. As long as it
// stays open, the process still exists. The prober keeps only one per node, because more would fill up the
// accept queue.
type probeConn struct {
	conn  net.Conn
	ended chan struct{}
}

// reach probes all slot holders concurrently.
func (p *prober) reach(ctx context.Context, holders []slots.Process) map[string]concurrency.Reach {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()

	result := make(map[string]concurrency.Reach, len(holders))
	servers := p.c.store.Servers()
	var wg sync.WaitGroup
	for _, h := range holders {
		s := servers.Find(h.Node)
		if s == nil { // the node has just left
			continue
		}
		wg.Go(func() {
			r := concurrency.Responsive
			switch {
			case s.ID == p.c.cfg.ID:
			case p.exits.ended(h):
				r = concurrency.Ended
			default:
				r = p.probe(ctx, s.ID, s.Address)
			}

			p.mu.Lock()
			defer p.mu.Unlock()
			result[s.ID] = r
		})
	}

	wg.Wait()
	return result
}

func (p *prober) probe(ctx context.Context, id, addr string) concurrency.Reach {
	p.mu.Lock()
	known := p.conns[id]
	p.mu.Unlock()
	if known != nil {
		select {
		case <-known.ended:
			p.drop(id)
		default:
			return concurrency.Paused
		}
	}

	if _, err := p.c.identify(ctx, id, addr, forRPC); err == nil {
		return concurrency.Responsive
	}

	t := p.c.cfg.Transport
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
	defer cancel()
	conn, err := t.network.Dial(ctx, t.moved.at(id, addr))
	if err != nil { // even if it was refused, because a firewall can do that
		return concurrency.Unreachable
	}
	if tcp, ok := conn.(*net.TCPConn); ok { // keep-alive detects a machine that has disappeared
		_ = tcp.SetKeepAliveConfig(net.KeepAliveConfig{Enable: true, Idle: time.Second, Interval: time.Second, Count: 3})
	}

	s := &probeConn{conn, make(chan struct{})}
	go func() {
		defer close(s.ended)
		_, _ = conn.Read(make([]byte, 1)) // a node sends nothing before the handshake
	}()

	p.mu.Lock()
	p.conns[id] = s
	p.mu.Unlock()
	return concurrency.Paused
}

// forget closes the connections to processes that no longer hold slots.
func (p *prober) forget(holders []slots.Process) {
	held := map[string]bool{}
	for _, h := range holders {
		held[h.Node] = true
	}

	for id := range p.conns {
		if !held[id] {
			p.drop(id)
		}
	}
}

func (p *prober) drop(id string) {
	p.mu.Lock()
	s := p.conns[id]
	delete(p.conns, id)
	p.mu.Unlock()

	if s != nil {
		s.conn.Close()
		<-s.ended
	}
}

// SlotsInUse returns the cluster-wide usage of an API's or product's concurrency limits, along with the sorted
// IDs of the members that did not respond within 2 s. It works without a quorum.
func (c *Cluster) SlotsInUse(ctx context.Context, key string) (uses []slots.Use, missing []string) {
	responses, missing := askEach(ctx, c, func(ctx context.Context, s store.Server) ([]slots.Use, error) {
		return c.slotsOf(ctx, s, key)
	})
	for _, response := range responses {
		uses = mergeUses(uses, response)
	}
	return uses, missing
}

// mergeUses adds one node's usage to the totals.
func mergeUses(all, more []slots.Use) []slots.Use {
	type counter struct {
		quota.LimitName
		caller string
	}
	index := make(map[counter]int, len(all))
	for i, u := range all {
		index[counter{u.Limit, u.Caller}] = i
	}

	for _, u := range more {
		i, known := index[counter{u.Limit, u.Caller}]
		if !known {
			all = append(all, u)
			continue
		}

		sum := &all[i]
		sum.Running = sum.Running + u.Running
		sum.Waiting = sum.Waiting + u.Waiting
		sum.Max = max(sum.Max, u.Max)
		sum.Waited = max(sum.Waited, u.Waited)
	}
	return all
}

// slotsOf returns one member's slot usage.
func (c *Cluster) slotsOf(ctx context.Context, s store.Server, key string) (uses []slots.Use, err error) {
	if s.ID == c.cfg.ID {
		return c.Slots(key), nil
	}

	peer, err := c.peers.at(s.ID, s.Address)
	if err != nil {
		return nil, err
	}
	r, err := peer.Places(ctx, &clusterpb.PlacesRequest{Key: key})
	if err != nil {
		return nil, fromWire(err)
	}

	for _, u := range r.GetUses() {
		uses = append(uses, slots.Use{
			Limit:   quota.LimitName{Endpoint: u.GetEndpoint(), By: quota.By(u.GetBy()), Shadow: u.GetShadow(), InFlight: true},
			Caller:  u.GetCaller(),
			Max:     u.GetMax(),
			Running: int(u.GetRunning()),
			Waiting: int(u.GetWaiting()),
			Waited:  time.Duration(u.GetWaited()) * time.Millisecond,
		})
	}
	return uses, nil
}

// Places returns this node's slot usage to another member.
func (s *service) Places(_ context.Context, r *clusterpb.PlacesRequest) (*clusterpb.PlacesResponse, error) {
	response := &clusterpb.PlacesResponse{}
	for _, u := range s.c.Slots(r.GetKey()) {
		response.Uses = append(response.Uses, &clusterpb.PlaceUse{
			Endpoint: u.Limit.Endpoint,
			By:       string(u.Limit.By),
			Shadow:   u.Limit.Shadow,
			Caller:   strings.ToValidUTF8(u.Caller, "\uFFFD"),
			Max:      u.Max,
			Running:  uint32(u.Running),
			Waiting:  uint32(u.Waiting),
			Waited:   u.Waited.Milliseconds(),
		})
	}
	return response, nil
}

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
	framer := http2.NewFramer(conn, in)
	_, err := io.WriteString(conn, http2.ClientPreface)
	if err == nil {
		err = framer.WriteSettings()
	}

	for err == nil && ctx.Err() == nil {
		incarnation := e.incarnation(node)
		_ = conn.SetReadDeadline(time.Now().Add(exitPoll)) // on a closed connection, the read fails too
		if _, err = in.Peek(1); errors.Is(err, os.ErrDeadlineExceeded) {
			stillOpen(incarnation)
			err = nil
		} else if err == nil {
			_ = conn.SetReadDeadline(time.Now().Add(handshakeTimeout))
			err = acknowledge(framer)
		}
	}
	return err
}

// acknowledge reads one frame and responds if HTTP/2 requires it.
func acknowledge(framer *http2.Framer) error {
	frame, err := framer.ReadFrame()
	switch f := frame.(type) {
	case *http2.SettingsFrame:
		if !f.IsAck() {
			return framer.WriteSettingsAck()
		}
	case *http2.PingFrame:
		if !f.IsAck() {
			return framer.WritePing(true, f.Data)
		}
	}
	return err
}
