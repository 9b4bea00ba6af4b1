package cluster

import (
	"context"
	"net"
	"sync"
	"time"

	"github.com/tollgate/tollgate/cluster/concurrency"
	"github.com/tollgate/tollgate/store"
	"github.com/tollgate/tollgate/store/slots"
)

// Enter gives a call its places; see concurrency.Desk.Enter.
func (c *Cluster) Enter(call *slots.Request) (slots.Verdict, error) {
	if c.astray.Load() {
		return slots.Verdict{}, concurrency.ErrUndecided
	}
	return c.limiter.Enter(call)
}

// Slots lists how this node uses the conditions of calls in flight of a domain or product.
func (c *Cluster) Slots(key string) []slots.Use { return c.limiter.Slots(key) }

// holdersPoll is the time between two looks of the leader at the nodes that hold places.
const holdersPoll = 500 * time.Millisecond

// watchHolders frees the places of lost processes while this node leads.
func (c *Cluster) watchHolders(ctx context.Context) {
	tick := time.NewTicker(holdersPoll)
	defer tick.Stop()
	begin := time.Now()
	select {
	case <-ctx.Done():
		return
	case <-c.limiter.InUse():
	}
	p := &prober{c: c, standing: map[string]*standing{}}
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
		if now := c.store.Term(); failureDetector == nil || now != term { // earlier leaders may have heard nodes lately
			failureDetector, term = concurrency.NewFailureDetector(), now
		}
		reach := p.reach(ctx, holders)
		for _, lost := range failureDetector.Lost(time.Since(begin), holders, func(node string) concurrency.Reach { return reach[node] }) {
			done, err := c.store.Propose(store.Command{Kind: store.KindFreeSlots, Process: lost}).Wait(ctx)
			if err == nil && done.Freed {
				c.cfg.Logger.Warn("a node is lost: the places of its calls are free", "id", lost.Node)
			}
		}
	}
}

// prober finds out whether processes live.
type prober struct {
	c        *Cluster
	exits    *exitWatcher
	mu       sync.Mutex
	standing map[string]*standing
}

// standing is a connection that a machine has accepted for a process that does not answer. While the
// connection lives, the process does. One connection is enough: each further one would wait in a queue
// that the machine keeps, until that is full.
type standing struct {
	conn  net.Conn
	ended chan struct{}
}

// reach finds out whether the processes of all holders live.
func (p *prober) reach(ctx context.Context, holders []slots.Process) map[string]concurrency.Reach {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	result := make(map[string]concurrency.Reach, len(holders))
	servers := p.c.store.Servers()
	var wg sync.WaitGroup
	for _, h := range holders {
		s := servers.Find(h.Node)
		if s == nil { // it has just left
			continue
		}
		wg.Go(func() {
			r := concurrency.Responses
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
	known := p.standing[id]
	p.mu.Unlock()
	if known != nil {
		select {
		case <-known.ended:
			p.drop(id)
		default:
			return concurrency.Stands
		}
	}
	if _, err := p.c.identify(ctx, id, addr, forRPC); err == nil {
		return concurrency.Responses
	}
	t := p.c.cfg.Transport
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
	defer cancel()
	conn, err := t.network.Dial(ctx, t.moved.at(id, addr))
	if err != nil { // even if it was refused, because a firewall can do that
		return concurrency.Cut
	}
	if tcp, ok := conn.(*net.TCPConn); ok { // notices when the machine is gone
		_ = tcp.SetKeepAliveConfig(net.KeepAliveConfig{Enable: true, Idle: time.Second, Interval: time.Second, Count: 3})
	}
	s := &standing{conn, make(chan struct{})}
	go func() {
		defer close(s.ended)
		_, _ = conn.Read(make([]byte, 1)) // a node is silent until it is greeted
	}()
	p.mu.Lock()
	p.standing[id] = s
	p.mu.Unlock()
	return concurrency.Stands
}

// forget closes the connections to processes that are no holders.
func (p *prober) forget(holders []slots.Process) {
	held := map[string]bool{}
	for _, h := range holders {
		held[h.Node] = true
	}
	for id := range p.standing {
		if !held[id] {
			p.drop(id)
		}
	}
}

func (p *prober) drop(id string) {
	p.mu.Lock()
	s := p.standing[id]
	delete(p.standing, id)
	p.mu.Unlock()
	if s != nil {
		s.conn.Close()
		<-s.ended
	}
}
