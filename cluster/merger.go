package cluster

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/tollgate/tollgate/cluster/ledger"
	"github.com/tollgate/tollgate/store"
	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/slots"
)

// maxEntryBytes bounds the frames of one entry: a slow link carries it in a small
// part of the time after which a follower that hears nothing stands for election.
const maxEntryBytes = 128 << 10

// proposer is the part of the store that the merger needs.
type proposer interface {
	Propose(store.Command) *store.Proposal
}

// merger turns the frames that all nodes send to the leader into log entries.
// It has one entry under way; the frames that arrive meanwhile go into the next.
type merger struct {
	log     proposer
	leases  quota.Params
	metrics *metrics

	mu      sync.Mutex
	waiting []*pendingBatch
	wake    chan struct{}

	// responded is when the nodes of late were answered, took how long the newest entry
	// was under way.
	responded map[string]time.Time
	took      time.Duration

	stop context.CancelFunc
	wg   sync.WaitGroup
}

// pendingBatch is a frame on its way into the log.
type pendingBatch struct {
	node   string
	batch  []byte
	result quota.Result
	// places is the answer if the frame is about calls in flight.
	inFlight bool
	slots    slots.Result
	err      error
	done     chan struct{}
}

func newMerger(log proposer, leases quota.Params, m *metrics) *merger {
	ctx, stop := context.WithCancel(context.Background())
	g := &merger{log: log, leases: leases, metrics: m, wake: make(chan struct{}, 1), responded: map[string]time.Time{}, stop: stop}
	g.wg.Go(func() { g.run(ctx) })
	return g
}

// close ends the merger once the entries under way are answered.
func (g *merger) close() {
	g.stop()
	g.wg.Wait()
}

// submit decides a frame that quota.DecodeBatch has accepted. It fails with the
// store's errors; after ErrUnknownOutcome or ctx's end the same frame must be
// sent again.
func (g *merger) submit(ctx context.Context, batch []byte) (quota.Result, error) {
	return g.queue(batch).wait(ctx)
}

// submitSlots is submit for a frame about calls in flight.
func (g *merger) submitSlots(ctx context.Context, f *slots.Batch) (slots.Result, error) {
	p := g.add(&pendingBatch{node: f.Node + " in flight", batch: f.Append(nil), inFlight: true, done: make(chan struct{})})
	_, err := p.wait(ctx)
	if err != nil {
		return slots.Result{}, err
	}
	return p.slots, nil
}

// queue puts a frame behind those that wait for the next entry.
func (g *merger) queue(batch []byte) *pendingBatch {
	return g.add(&pendingBatch{node: quota.BatchNode(batch), batch: batch, done: make(chan struct{})})
}

func (g *merger) add(p *pendingBatch) *pendingBatch {
	g.mu.Lock()
	g.waiting = append(g.waiting, p)
	g.mu.Unlock()
	select {
	case g.wake <- struct{}{}:
	default:
	}
	return p
}

// wait returns the result of the frame, or fails as submit does.
func (p *pendingBatch) wait(ctx context.Context) (quota.Result, error) {
	select {
	case <-p.done:
		return p.result, p.err
	case <-ctx.Done():
		return quota.Result{}, store.ErrUnknownOutcome
	}
}

func (g *merger) run(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			finish(g.take(), store.Result{}, store.ErrClosed)
			return
		case <-g.wake:
		}
		for entry := g.next(ctx); len(entry) > 0; entry = g.next(ctx) {
			g.propose(ctx, entry)
		}
	}
}

// next is the frames of the next entry, if any wait. The nodes that were just answered
// are about to send more: an entry each would cost the cluster a write of all disks
// each, and have every node wait for the entries of the others. So they are waited for,
// for a part of what an entry takes.
func (g *merger) next(ctx context.Context) []*pendingBatch {
	ledger.Gather()
	if missing := g.missing(); len(missing) > 0 {
		t := time.NewTimer(min(g.took/2, mostGrace))
		defer t.Stop()
		for waits := true; waits && len(missing) > 0; missing = g.missing() {
			select {
			case <-g.wake:
			case <-t.C:
				waits = false
			case <-ctx.Done():
				waits = false
			}
		}
		for _, node := range missing { // it has nothing to say
			delete(g.responded, node)
		}
	}
	return g.take()
}

// mostGrace bounds how long an entry waits for the frames of more nodes.
const mostGrace = 2 * time.Millisecond

// missing are the nodes that were answered of late and whose next frames are not there
// yet; none while no frame waits at all.
func (g *merger) missing() (nodes []string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if len(g.waiting) == 0 {
		return nil
	}
	late := time.Now().Add(-4 * g.took)
	for node, at := range g.responded {
		if at.Before(late) {
			delete(g.responded, node)
		} else if !slices.ContainsFunc(g.waiting, func(p *pendingBatch) bool { return p.node == node }) {
			nodes = append(nodes, node)
		}
	}
	return nodes
}

// take takes the frames of the next entry.
func (g *merger) take() []*pendingBatch {
	g.mu.Lock()
	defer g.mu.Unlock()
	n, size := 0, 0
	for n < len(g.waiting) && (n == 0 || size+len(g.waiting[n].batch) <= maxEntryBytes) {
		size += len(g.waiting[n].batch)
		n++
	}
	entry := g.waiting[:n:n]
	g.waiting = g.waiting[n:]
	return entry
}

// propose puts the frames into the log as one entry, in the order they came,
// and answers them once it is applied.
func (g *merger) propose(ctx context.Context, entry []*pendingBatch) {
	c := store.Command{Kind: store.KindBatches, Leases: g.leases}
	for _, p := range entry {
		if p.inFlight {
			c.Slots = append(c.Slots, p.batch)
		} else {
			c.Batches = append(c.Batches, p.batch)
		}
	}
	g.metrics.entries.Inc()
	g.metrics.entryBatches.Observe(float64(len(entry)))
	begin := time.Now()
	res, err := g.log.Propose(c).Wait(ctx)
	end := time.Now()
	g.took = end.Sub(begin)
	for _, p := range entry {
		g.responded[p.node] = end
	}
	finish(entry, res, err)
}

func finish(entry []*pendingBatch, res store.Result, err error) {
	for _, p := range entry {
		switch p.err = err; {
		case err != nil:
		case p.inFlight:
			p.slots, res.Slots = res.Slots[0], res.Slots[1:]
		default:
			p.result, res.Batches = res.Batches[0], res.Batches[1:]
		}
		close(p.done)
	}
}
