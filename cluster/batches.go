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

// batchAttemptTimeout is the timeout for one attempt to submit a batch, so that a node doesn't keep waiting for a
// silent leader after a new one has been elected.
const batchAttemptTimeout = time.Second

// batchSender submits batches to the leader.
type batchSender struct{ c *Cluster }

// Send implements ledger.BatchSender.
func (s batchSender) Send(ctx context.Context, batch []byte, periodic bool) (quota.Result, error) {
	return send(ctx, s.c,
		func(ctx context.Context) (quota.Result, error) {
			// Copy the batch, because the log retains it and the ledger reuses its buffer.
			return s.c.merger.queue(append([]byte(nil), batch...), periodic).wait(ctx)
		},
		func(ctx context.Context, leader clusterpb.ClusterClient) (quota.Result, error) {
			r, err := leader.SubmitFrame(ctx, &clusterpb.SubmitFrameRequest{Frame: batch, Periodic: periodic})
			if err != nil {
				return quota.Result{}, fromWire(err)
			}
			return quota.DecodeResult(r.GetResult())
		})
}

// SendSlots implements concurrency.Sender.
func (s batchSender) SendSlots(ctx context.Context, batch *slots.Batch) (slots.Result, error) {
	return send(ctx, s.c,
		func(ctx context.Context) (slots.Result, error) { return s.c.merger.submitSlots(ctx, batch) },
		func(ctx context.Context, leader clusterpb.ClusterClient) (slots.Result, error) {
			r, err := leader.SubmitPlaces(ctx, &clusterpb.SubmitPlacesRequest{Frame: batch.Append(nil)})
			if err != nil {
				return slots.Result{}, fromWire(err)
			}
			return slots.DecodeResult(r.GetResult(), batch)
		})
}

// send submits a batch to the current leader, locally or over RPC, and retries until it has been applied.
// Resending a batch is safe.
func send[R any](
	ctx context.Context,
	c *Cluster,
	local func(context.Context) (R, error),
	remote func(context.Context, clusterpb.ClusterClient) (R, error),
) (R, error) {
	for {
		moved := c.leaderMoved.next()
		res, err := sendOnce(ctx, c, moved, local, remote)
		if err == nil || errors.Is(err, ErrNotMember) || ctx.Err() != nil {
			return res, err
		}

		c.metrics.batchRetries.Inc()
		awaitRetry(ctx, moved)
	}
}

// sendOnce makes one attempt, and abandons it if the leader changes.
func sendOnce[R any](
	ctx context.Context,
	c *Cluster,
	moved <-chan struct{},
	local func(context.Context) (R, error),
	remote func(context.Context, clusterpb.ClusterClient) (R, error),
) (none R, err error) {
	id, addr := c.leader()
	if id == "" {
		return none, store.ErrNoLeader
	}

	ctx, cancel := context.WithTimeout(ctx, batchAttemptTimeout)
	defer cancel()
	go func() {
		select {
		case <-moved:
			cancel()
		case <-ctx.Done():
		}
	}()

	if id == c.cfg.ID {
		return local(ctx)
	}
	peer, err := c.peers.at(id, addr)
	if err != nil {
		return none, err
	}
	return remote(ctx, peer)
}

// maxEntryBytes limits the size of the batches in one log entry. Even a slow link can deliver an entry of this
// size well within the election timeout.
const maxEntryBytes = 128 << 10

// proposer is the part of the store that the merger needs.
type proposer interface {
	Propose(store.Command) *store.Proposal
}

// merger combines the batches that all nodes submit to the leader into log entries. It proposes one entry at a
// time, and batches that arrive in the meantime go into the next one.
type merger struct {
	log     proposer
	leases  quota.Params
	metrics *metrics

	mu      sync.Mutex
	waiting []*pendingBatch
	wake    chan struct{}

	// responded records when each recently active node last got a result. The took field is how long the latest
	// entry took to apply.
	responded map[string]time.Time
	took      time.Duration
	// reported records when each node's latest periodic batch was applied.
	reported map[string]time.Time

	stop context.CancelFunc
	wg   sync.WaitGroup
}

// pendingBatch is a batch that is waiting to be applied.
type pendingBatch struct {
	node   string
	batch  []byte
	result quota.Result
	// periodic is described at ledger.BatchSender.
	periodic bool
	// forSlots is true for a concurrency batch, whose result goes in the slots field.
	forSlots bool
	slots    slots.Result
	err      error
	done     chan struct{}
}

func newMerger(log proposer, leases quota.Params, metrics *metrics) *merger {
	ctx, stop := context.WithCancel(context.Background())
	m := &merger{
		log:       log,
		leases:    leases,
		metrics:   metrics,
		wake:      make(chan struct{}, 1),
		responded: map[string]time.Time{},
		reported:  map[string]time.Time{},
		stop:      stop,
	}
	m.wg.Go(func() { m.run(ctx) })
	return m
}

// close stops the merger after completing all pending batches.
func (m *merger) close() {
	m.stop()
	m.wg.Wait()
}

// submitSlots queues a batch of concurrency slots, and waits for its result.
func (m *merger) submitSlots(ctx context.Context, batch *slots.Batch) (slots.Result, error) {
	p := m.add(&pendingBatch{node: batch.Node + " in flight", batch: batch.Append(nil), forSlots: true, done: make(chan struct{})})
	_, err := p.wait(ctx)
	if err != nil {
		return slots.Result{}, err
	}
	return p.slots, nil
}

// queue adds a batch that quota.DecodeBatch has accepted to the queue for the next entry.
func (m *merger) queue(batch []byte, periodic bool) *pendingBatch {
	return m.add(&pendingBatch{node: quota.BatchNode(batch), batch: batch, periodic: periodic, done: make(chan struct{})})
}

func (m *merger) add(p *pendingBatch) *pendingBatch {
	m.mu.Lock()
	m.waiting = append(m.waiting, p)
	m.mu.Unlock()

	select {
	case m.wake <- struct{}{}:
	default:
	}
	return p
}

// wait returns the batch's result, or the store's errors. After ErrUnknownOutcome, the caller must resend the same batch.
func (p *pendingBatch) wait(ctx context.Context) (quota.Result, error) {
	select {
	case <-p.done:
		return p.result, p.err
	case <-ctx.Done():
		return quota.Result{}, store.ErrUnknownOutcome
	}
}

func (m *merger) run(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			finish(m.take(), store.Result{}, store.ErrClosed)
			return
		case <-m.wake:
		}

		for entry := m.next(ctx); len(entry) > 0; entry = m.next(ctx) {
			m.propose(ctx, entry)
		}
	}
}

// next returns the batches for the next entry, if there are any.
//
// Nodes that just got a result are likely to send another batch right away, and all nodes send their periodic batches
// at the same time. Giving each its own entry would cost one disk write per node and make the nodes wait for each
// other, so next waits briefly for their batches.
func (m *merger) next(ctx context.Context) []*pendingBatch {
	ledger.Gather()
	if m.hasPeriodic() {
		m.await(ctx, m.reported, minPeriod, maxPeriod, periodicGrace)
	} else {
		m.await(ctx, m.responded, 0, 4*m.took, min(m.took/2, maxGrace))
	}
	return m.take()
}

const (
	// maxGrace limits how long an entry waits for batches from other nodes.
	maxGrace = 2 * time.Millisecond
	// periodicGrace limits how long it waits for periodic ones, which busy nodes send a few milliseconds apart.
	periodicGrace = 5 * time.Millisecond

	// A node's next periodic batch is expected between minPeriod and maxPeriod after its latest one.
	minPeriod = 10 * time.Millisecond
	maxPeriod = 250 * time.Millisecond
)

func (m *merger) hasPeriodic() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.ContainsFunc(m.waiting, func(p *pendingBatch) bool { return p.periodic })
}

// await waits for a batch from each node whose time in the map is between minAge and maxAge ago, but no longer than
// the grace.
func (m *merger) await(ctx context.Context, nodes map[string]time.Time, minAge, maxAge, grace time.Duration) {
	missing := m.missing(nodes, minAge, maxAge)
	if len(missing) == 0 {
		return
	}

	timer := time.NewTimer(grace)
	defer timer.Stop()
	for waiting := true; waiting && len(missing) > 0; missing = m.missing(nodes, minAge, maxAge) {
		select {
		case <-m.wake:
		case <-timer.C:
			waiting = false
		case <-ctx.Done():
			waiting = false
		}
	}

	for _, node := range missing { // the node has gone idle
		delete(nodes, node)
	}
}

// missing returns the nodes for which await is still waiting. It returns nil if the queue is empty.
func (m *merger) missing(nodes map[string]time.Time, minAge, maxAge time.Duration) (missing []string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if len(m.waiting) == 0 {
		return nil
	}

	for node, at := range nodes {
		if age := time.Since(at); age > maxAge {
			delete(nodes, node)
		} else if age >= minAge && !slices.ContainsFunc(m.waiting, func(p *pendingBatch) bool { return p.node == node }) {
			missing = append(missing, node)
		}
	}
	return missing
}

// take removes the next entry's batches from the queue.
func (m *merger) take() []*pendingBatch {
	m.mu.Lock()
	defer m.mu.Unlock()

	n, size := 0, 0
	for n < len(m.waiting) && (n == 0 || size+len(m.waiting[n].batch) <= maxEntryBytes) {
		size += len(m.waiting[n].batch)
		n++
	}

	entry := m.waiting[:n:n]
	m.waiting = m.waiting[n:]
	return entry
}

// propose writes the batches to the log as one entry, in arrival order, and delivers their results once the
// entry is applied.
func (m *merger) propose(ctx context.Context, entry []*pendingBatch) {
	c := store.Command{Kind: store.KindBatches, Leases: m.leases}
	for _, p := range entry {
		if p.forSlots {
			c.Slots = append(c.Slots, p.batch)
		} else {
			c.Batches = append(c.Batches, p.batch)
		}
	}

	m.metrics.entries.Inc()
	m.metrics.entryBatches.Observe(float64(len(entry)))

	begin := time.Now()
	res, err := m.log.Propose(c).Wait(ctx)
	end := time.Now()
	m.took = end.Sub(begin)

	for _, p := range entry {
		m.responded[p.node] = end
		if p.periodic {
			m.reported[p.node] = end
		}
	}
	finish(entry, res, err)
}

func finish(entry []*pendingBatch, res store.Result, err error) {
	for _, p := range entry {
		p.err = err
		switch {
		case err != nil:
		case p.forSlots:
			p.slots, res.Slots = res.Slots[0], res.Slots[1:]
		default:
			p.result, res.Batches = res.Batches[0], res.Batches[1:]
		}
		close(p.done)
	}
}

// relay forwards quota requests to the leader's ledger. It keeps one stream open, because a separate RPC per
// request would use three times as much CPU.
type relay struct {
	c      *Cluster
	to     string // the node that stream is connected to
	stream grpc.BidiStreamingClient[clusterpb.RelayRequest, clusterpb.RelayResponse]
	life   context.Context // the stream's context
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

	stop := context.AfterFunc(ctx, r.cancel) // set before r.open, which blocks while connecting
	err := r.open(life, to)
	var res quota.Result
	if err == nil {
		res, err = r.exchange(&clusterpb.RelayRequest{Frame: request, Answered: responded})
	}

	if !stop() || err != nil { // a late response would be mistaken for the next request's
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

// open opens a stream to a node unless one is already open. Canceling the context closes the stream.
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
	r.stream = nil
	r.life = nil
	r.cancel = nil
}

// recallTimeout is how long RecallLeases waits for a member. It is shorter than the pause during which the
// other members take no new leases.
const recallTimeout = 1500 * time.Millisecond

// RecallLeases makes every member return its leases on the per-consumer limits of an API and a product, so that
// the log has exact counts for those limits. A member keeps its leases if it does not respond in time, or if it
// runs release 1.0, which only reports what it has spent. RecallLeases returns the members that did not
// respond.
func (c *Cluster) RecallLeases(ctx context.Context, api, product string) (silent []string) {
	return c.recall(ctx, recallTimeout, &clusterpb.ReportRequest{Domain: api, Recall: []string{api, product}})
}

// bulkRecallTimeout is how long RecallBulkLeases waits for a member. It must fit into a shutdown.
const bulkRecallTimeout = 400 * time.Millisecond

// RecallBulkLeases makes every reachable member return its bulk leases, and take no new ones for a moment. A backup or
// the loss of quorum would otherwise turn them into lost ones, which cost every caller.
func (c *Cluster) RecallBulkLeases(ctx context.Context) {
	if c.store.HasBulkHolders() {
		c.recall(ctx, bulkRecallTimeout, &clusterpb.ReportRequest{Recall: []string{ledger.AllBulk}})
	}
}

// recall sends the request to all members, and returns those that did not respond.
func (c *Cluster) recall(ctx context.Context, timeout time.Duration, request *clusterpb.ReportRequest) (silent []string) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	var mu sync.Mutex
	var wg sync.WaitGroup
	for _, s := range c.store.Servers().List {
		wg.Go(func() {
			if s.ID == c.cfg.ID {
				c.ledger.Recall(ctx, request.GetRecall()...)
				c.ledger.ReportSpent(ctx, request.GetDomain())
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
