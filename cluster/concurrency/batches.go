package concurrency

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/slots"
)

// collect returns the next batch, or nil if there is nothing to send.
func (l *Limiter) collect() *slots.Batch {
	now := l.cfg.Now()
	l.checkLease()
	if l.process.Incarnation == 0 {
		return nil
	}
	if len(l.marked) == 0 && !l.isDue(now) {
		return nil
	}

	l.process.Seq++
	l.sent = now
	batch := &slots.Batch{Process: l.process}

	n := min(len(l.marked), slots.MaxItems)
	for _, c := range l.marked[:n] {
		c.marked = false
		if l.counters[c.id] == c { // otherwise the limit has been removed
			batch.Items = append(batch.Items, l.item(c))
		}
	}
	l.marked = append(l.marked[:0], l.marked[n:]...)
	return batch
}

// isDue reports whether the node must send a batch even though nothing has changed. A new process must release
// its predecessor's slots, and a running one must renew its slots and its position in the queue.
func (l *Limiter) isDue(now time.Duration) bool {
	if l.process.Seq == 0 && len(*l.rules.Load()) > 0 {
		return true
	}
	if l.waiting > 0 {
		return now-l.sent >= waitingRenewal
	}
	return l.leaseExpiry > 0 && now-l.sent >= renewal && len(l.counters) > 0
}

// item builds the batch item for a counter. The node immediately stops using the slots that the item releases.
func (l *Limiter) item(c *localSlots) slots.Item {
	if c.othersWaiting {
		c.held = min(c.held, c.running)
	}

	c.seq = l.process.Seq
	item := slots.Item{
		Counter:    c.id,
		LimitValue: c.limitValue,
		Keep:       c.held,
		Want:       uint32(len(c.queue)),
		Ask:        c.asks,
		Step:       c.step,
	}
	c.asks = false

	if item.Want > 0 {
		waited := func(w *waiter) uint32 { return uint32((l.cfg.Now() - w.since) / time.Millisecond) }
		item.Waited = waited(c.queue[0])
		if item.Want > 1 {
			item.Next = waited(c.queue[1])
		}
		item.Spare = min(c.running+item.Want, slots.MaxSlots)
	}

	for _, w := range slices.Backward(c.queue) {
		if w.seq != 0 { // all earlier waiters have been reported too
			break
		}
		w.seq = l.process.Seq
	}
	return item
}

// applyResult applies the result of a batch.
func (l *Limiter) applyResult(batch *slots.Batch, res slots.Result) {
	l.checkLease()
	if res.Stale { // another process is using this node's ID
		l.expireLease()
		return
	}

	l.responded = batch.Seq
	l.leaseExpiry = l.sent + Lease
	for _, info := range res.Infos {
		l.learn(info)
	}
}

// learn applies an update to a counter. Updates come from both batch results and the local replica, so they may
// arrive out of order.
func (l *Limiter) learn(info slots.Info) {
	l.checkLease()
	c := l.counters[info.Counter]
	if c == nil || info.Incarnation != l.process.Incarnation || info.Seq < c.seq || info.Step < c.step {
		return
	}

	c.step = info.Step
	if info.Gone {
		l.drop(c)
		return
	}

	c.held = info.Held
	if info.SetAside {
		l.blocked[c] = struct{}{}
	} else {
		delete(l.blocked, c)
	}

	c.othersWaiting = info.Others >= 0
	othersWaited := time.Duration(min(info.Others, time.Hour.Milliseconds())) * time.Millisecond
	c.othersSince = l.cfg.Now() - othersWaited
	if info.Asked {
		l.mark(c)
	}

	l.assignSlots(c)
	if info.Full {
		l.rejectReported(c, info.Seq)
	}
}

// rejectReported rejects the requests that batches up to seq have reported, unless they may wait for a slot.
func (l *Limiter) rejectReported(c *localSlots, seq uint64) {
	for i := 0; i < len(c.queue); {
		w := c.queue[i]
		if w.mayWait || w.seq == 0 || w.seq > seq {
			i++
			continue
		}

		l.dequeue(w)
		l.mark(c)
		w.finish(rejected)
	}
}

// drop removes a counter whose limit no longer exists, and lets its waiting requests through.
func (l *Limiter) drop(c *localSlots) {
	for _, w := range slices.Clone(c.queue) {
		l.dequeue(w)
		w.finish(limitRemoved)
	}
	delete(l.counters, c.id)
}

// releaseIdle runs on every tick and releases slots that have been idle for a while.
func (l *Limiter) releaseIdle() {
	l.checkLease()
	for c := range l.blocked {
		l.mark(c)
	}
	clear(l.blocked)

	l.ticks++
	if l.ticks%idleTicks != 0 {
		return
	}

	for id, c := range l.counters {
		switch {
		case c.held > c.peak:
			c.held = c.peak
			l.mark(c)
		case c.held == 0 && len(c.queue) == 0 && !c.marked && c.seq <= l.responded:
			delete(l.counters, id)
		}
		c.peak = c.running
	}
}

// checkLease cancels the in-flight requests if the node's lease has expired.
func (l *Limiter) checkLease() {
	if l.leaseExpiry > 0 && !l.isValid() {
		l.expireLease()
	}
}

// expireLease gives up all slots and cancels the requests that depend on them.
func (l *Limiter) expireLease() {
	l.leaseExpiry = 0
	l.generation++

	for p := l.passes.next; p != &l.passes; p = l.passes.next {
		p.unlink()
		if !p.failsOpen {
			p.end()
			l.cfg.Ended()
		}
	}

	for _, c := range l.counters {
		c.held = 0
		c.running = 0
		c.peak = 0
		l.mark(c)
	}
}

// Config configures a Limiter. All fields are required.
type Config struct {
	// Node is the ID of this node.
	Node string
	// Wait is how long a request waits for the cluster to respond.
	Wait time.Duration
	// Now is a monotonic clock.
	Now func() time.Duration
	// Sender submits batches to the leader.
	Sender Sender
	// Ended is called for each request that is canceled because it lost its slot. It must not block.
	Ended func()
}

// Sender submits batches to the leader.
type Sender interface {
	// SendSlots blocks until the batch has been applied or ctx is canceled. It may send the batch more than
	// once.
	SendSlots(ctx context.Context, f *slots.Batch) (slots.Result, error)
}

// newLimiter returns a Limiter without starting any goroutines.
func newLimiter(cfg Config) *Limiter {
	l := &Limiter{
		cfg:      cfg,
		wake:     make(chan struct{}, 1),
		inUse:    make(chan struct{}),
		counters: map[quota.ID]*localSlots{},
		blocked:  map[*localSlots]struct{}{},
		process:  slots.Process{Node: cfg.Node},
	}
	l.passes.prev, l.passes.next = &l.passes, &l.passes
	l.rules.Store(&map[string]*ownerLimits{})
	return l
}

// Runner runs a Limiter's background goroutines.
type Runner struct {
	*Limiter
	stop context.CancelFunc
	wg   sync.WaitGroup
}

// Open starts a Limiter. It sends nothing until Resume is called.
func Open(cfg Config) *Runner {
	ctx, stop := context.WithCancel(context.Background())
	r := &Runner{Limiter: newLimiter(cfg), stop: stop}
	r.wg.Go(func() { r.send(ctx) })
	r.wg.Go(func() { r.tick(ctx) })
	return r
}

// Resume sets this process's incarnation, which must be greater than any earlier one. Call it before the first
// request.
func (l *Limiter) Resume(incarnation uint64) {
	l.mu.Lock()
	l.process.Incarnation = incarnation
	l.mu.Unlock()
	l.wakeSender()
}

func (l *Limiter) wakeSender() {
	select {
	case l.wake <- struct{}{}:
	default:
	}
}

// Close releases all slots, unless ctx is canceled first. It rejects the requests that are still waiting and cancels those
// that are still running, so that they can settle their costs before the node exits.
func (r *Runner) Close(ctx context.Context) {
	r.stop()
	r.wg.Wait()

	r.mu.Lock()
	for _, c := range r.counters {
		for _, w := range slices.Clone(c.queue) {
			r.dequeue(w)
			w.finish(rejected)
		}
	}
	for p := r.passes.next; p != &r.passes; p = p.next {
		if p.end != nil {
			p.end()
		}
	}

	for _, c := range r.counters {
		c.held = 0
		r.mark(c)
	}
	batch := r.collect()
	r.mu.Unlock()

	if batch != nil {
		_, _ = r.cfg.Sender.SendSlots(ctx, batch) // on failure, the slots are freed once the cluster notices the exit
	}
}

// send submits one batch at a time, retrying each until it succeeds.
func (r *Runner) send(ctx context.Context) {
	var batch *slots.Batch
	for ctx.Err() == nil {
		if batch == nil {
			r.mu.Lock()
			batch = r.collect()
			r.mu.Unlock()
		}
		if batch == nil {
			select {
			case <-r.wake:
			case <-ctx.Done():
			}
			continue
		}

		res, err := r.cfg.Sender.SendSlots(ctx, batch)
		if err != nil { // this node is not a member, or ctx was canceled
			select {
			case <-time.After(tick):
			case <-ctx.Done():
			}
			continue
		}

		r.mu.Lock()
		r.applyResult(batch, res)
		r.mu.Unlock()
		batch = nil
	}
}

// tick checks the lease periodically, even while Runner.send is blocked.
func (r *Runner) tick(ctx context.Context) {
	t := time.NewTicker(tick)
	defer t.Stop()
	for {
		select {
		case <-t.C:
			r.mu.Lock()
			r.releaseIdle()
			due := r.isDue(r.cfg.Now())
			r.mu.Unlock()
			if due {
				r.wakeSender()
			}
		case <-ctx.Done():
			return
		}
	}
}

// SlotsChanged implements store.SlotsObserver. It is called when counters change in the local replica.
func (l *Limiter) SlotsChanged(changed []quota.ID, info func(node string, id quota.ID) slots.Info) {
	l.mu.Lock()
	defer l.mu.Unlock()

	if changed == nil {
		for id := range l.counters {
			l.learn(info(l.cfg.Node, id))
		}
	}
	for _, id := range changed {
		if l.counters[id] != nil {
			l.learn(info(l.cfg.Node, id))
		}
	}
}
