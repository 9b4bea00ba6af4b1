package cluster

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"

	"github.com/tollgate/tollgate/cluster/clusterpb"
	"github.com/tollgate/tollgate/cluster/ledger"
	"github.com/tollgate/tollgate/store"
	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/slots"
)

// batchAttempt bounds one attempt to have a frame decided, so that nobody waits for a
// leader that has gone silent once another leads.
const batchAttempt = time.Second

// batchSender brings frames to the leader.
type batchSender struct{ c *Cluster }

// Send implements ledger.BatchSender.
func (s batchSender) Send(ctx context.Context, batch []byte) (quota.Result, error) {
	return send(ctx, s.c,
		func(ctx context.Context) (quota.Result, error) {
			// The log keeps the frame; its buffer is the ledger's.
			return s.c.merger.submit(ctx, append([]byte(nil), batch...))
		},
		func(ctx context.Context, leader clusterpb.ClusterClient) (quota.Result, error) {
			r, err := leader.SubmitFrame(ctx, &clusterpb.SubmitFrameRequest{Frame: batch})
			if err != nil {
				return quota.Result{}, fromWire(err)
			}
			return quota.DecodeResult(r.GetResult())
		})
}

// SendSlots implements inflight.Sender.
func (s batchSender) SendSlots(ctx context.Context, f *slots.Batch) (slots.Result, error) {
	return send(ctx, s.c,
		func(ctx context.Context) (slots.Result, error) { return s.c.merger.submitSlots(ctx, f) },
		func(ctx context.Context, leader clusterpb.ClusterClient) (slots.Result, error) {
			r, err := leader.SubmitPlaces(ctx, &clusterpb.SubmitPlacesRequest{Frame: f.Append(nil)})
			if err != nil {
				return slots.Result{}, fromWire(err)
			}
			return slots.DecodeResult(r.GetResult(), f)
		})
}

// send tries whoever leads until a frame is decided: here, or remotely. Sending a frame
// again is harmless.
func send[R any](ctx context.Context, c *Cluster, here func(context.Context) (R, error), remote func(context.Context, clusterpb.ClusterClient) (R, error)) (R, error) {
	for {
		moved := c.leaderMoved.next()
		res, err := sendOnce(ctx, c, moved, here, remote)
		if err == nil || errors.Is(err, ErrNotMember) || ctx.Err() != nil {
			return res, err
		}
		c.metrics.batchRetries.Inc()
		pause := time.NewTimer(retryInterval)
		select {
		case <-moved:
		case <-pause.C:
		case <-ctx.Done():
		}
		pause.Stop()
	}
}

// sendOnce makes one attempt, and gives it up when the leader moves.
func sendOnce[R any](ctx context.Context, c *Cluster, moved <-chan struct{}, here func(context.Context) (R, error), remote func(context.Context, clusterpb.ClusterClient) (R, error)) (none R, err error) {
	id, addr := c.leader()
	if id == "" {
		return none, store.ErrNoLeader
	}
	ctx, cancel := context.WithTimeout(ctx, batchAttempt)
	defer cancel()
	go func() {
		select {
		case <-moved:
			cancel()
		case <-ctx.Done():
		}
	}()
	if id == c.cfg.ID {
		return here(ctx)
	}
	peer, err := c.peers.at(id, addr)
	if err != nil {
		return none, err
	}
	return remote(ctx, peer)
}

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

// relay brings calls to the ledger of the leader. It keeps one stream open, because a call of its own
// for each request would cost three times as much CPU time.
type relay struct {
	c      *Cluster
	to     string // the node at the other end of stream
	stream grpc.BidiStreamingClient[clusterpb.RelayRequest, clusterpb.RelayResponse]
	life   context.Context // of stream
	cancel context.CancelFunc
}

// Relay implements ledger.Relay.
func (r *relay) Relay(ctx context.Context, to string, request []byte, responded uint64) (quota.Result, error) {
	if r.stream == nil || r.to != to {
		r.close()
	}
	life := r.life
	if life == nil {
		life, r.cancel = context.WithCancel(context.Background())
		r.life = life
	}
	stop := context.AfterFunc(ctx, r.cancel) // before open, which waits for a connection
	err := r.open(life, to)
	var res quota.Result
	if err == nil {
		res, err = r.exchange(&clusterpb.RelayRequest{Frame: request, Answered: responded})
	}
	if !stop() || err != nil { // a later answer would be taken for that to the next request
		r.close()
	}
	return res, err
}

func (r *relay) exchange(request *clusterpb.RelayRequest) (quota.Result, error) {
	if err := r.stream.Send(request); err != nil {
		return quota.Result{}, fromWire(err)
	}
	res, err := r.stream.Recv()
	if err != nil {
		return quota.Result{}, fromWire(err)
	}
	return quota.DecodeResult(res.GetResult())
}

// open opens a stream to a node, unless it is open. The stream ends with life.
func (r *relay) open(life context.Context, to string) error {
	if r.stream != nil {
		return nil
	}
	member := r.c.store.Servers().Find(to)
	if member == nil {
		return store.ErrNoLeader
	}
	peer, err := r.c.peers.at(to, member.Address)
	if err != nil {
		return err
	}
	stream, err := peer.Relay(life)
	if err != nil {
		return fromWire(err)
	}
	r.to, r.stream = to, stream
	return nil
}

func (r *relay) close() {
	if r.cancel != nil {
		r.cancel()
	}
	r.stream, r.life, r.cancel = nil, nil, nil
}

// recallTimeout is how long RecallLeases waits for a member. It is shorter than the time for which the other
// members take no new leases.
const recallTimeout = 1500 * time.Millisecond

// RecallLeases makes every member return its leases for the per-consumer limits of an API and a product, so
// that the log has their exact counts. A member keeps its leases if it does not respond in time, or if it runs
// release 1.0, which only reports what it has spent. RecallLeases returns the members that did not respond.
func (c *Cluster) RecallLeases(ctx context.Context, domain, product string) (silent []string) {
	ctx, cancel := context.WithTimeout(ctx, recallTimeout)
	defer cancel()
	request := &clusterpb.ReportRequest{Domain: domain, Recall: []string{domain, product}}
	var mu sync.Mutex
	var wg sync.WaitGroup
	for _, s := range c.store.Servers().List {
		wg.Go(func() {
			if s.ID == c.cfg.ID {
				c.ledger.Recall(ctx, request.GetRecall()...)
				c.ledger.ReportSpent(ctx, domain)
				return
			}
			peer, err := c.peers.at(s.ID, s.Address)
			if err == nil {
				_, err = peer.Report(ctx, request)
			}
			if err != nil {
				mu.Lock()
				defer mu.Unlock()
				silent = append(silent, s.ID)
			}
		})
	}
	wg.Wait()
	return silent
}
