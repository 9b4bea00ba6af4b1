package concurrency

import (
	"context"
	"sync"
	"time"

	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/slots"
)

// Config is what a Desk is opened with; all fields are required.
type Config struct {
	// Node is the ID of this node.
	Node string
	// Wait is how long a call waits for the cluster to answer.
	Wait time.Duration
	// Now is a clock that never runs back.
	Now func() time.Duration
	// Sender brings frames to the leader.
	Sender Sender
	// Ended is called for each call that has lost its place. It must not block.
	Ended func()
}

// Sender brings frames to the leader.
type Sender interface {
	// SendSlots returns when the log contains the frame, or when ctx ends. The frame may be sent several
	// times.
	SendSlots(ctx context.Context, f *slots.Batch) (slots.Result, error)
}

// newLimiter returns a desk without goroutines.
func newLimiter(cfg Config) *Limiter {
	d := &Limiter{cfg: cfg, wake: make(chan struct{}, 1), inUse: make(chan struct{}), counters: map[quota.ID]*localSlots{}, blocked: map[*localSlots]struct{}{}, process: slots.Process{Node: cfg.Node}}
	d.passes.prev, d.passes.next = &d.passes, &d.passes
	d.rules.Store(&map[string]*domain{})
	return d
}

// Runner sends the frames of a desk.
type Runner struct {
	*Limiter
	stop context.CancelFunc
	wg   sync.WaitGroup
}

// Open starts a desk. It sends nothing before Resume.
func Open(cfg Config) *Runner {
	ctx, stop := context.WithCancel(context.Background())
	r := &Runner{Limiter: newLimiter(cfg), stop: stop}
	r.wg.Go(func() { r.send(ctx) })
	r.wg.Go(func() { r.tick(ctx) })
	return r
}

// Resume gives the desk the incarnation of this process, which must be greater than those of all processes
// before. It must be called before the first call.
func (d *Limiter) Resume(incarnation uint64) {
	d.mu.Lock()
	d.process.Incarnation = incarnation
	d.mu.Unlock()
	d.poke()
}

func (d *Limiter) poke() {
	select {
	case d.wake <- struct{}{}:
	default:
	}
}

// Close returns all places, unless ctx ends before. No call may run any more.
func (r *Runner) Close(ctx context.Context) {
	r.stop()
	r.wg.Wait()
	r.mu.Lock()
	for _, c := range r.counters {
		c.held = 0
		r.mark(c)
	}
	f := r.collect()
	r.mu.Unlock()
	if f != nil {
		_, _ = r.cfg.Sender.SendSlots(ctx, f) // else the places are free when the cluster notices the end
	}
}

// send sends one frame after the other, each until it is answered.
func (r *Runner) send(ctx context.Context) {
	var f *slots.Batch
	for ctx.Err() == nil {
		if f == nil {
			r.mu.Lock()
			f = r.collect()
			r.mu.Unlock()
		}
		if f == nil {
			select {
			case <-r.wake:
			case <-ctx.Done():
			}
			continue
		}
		res, err := r.cfg.Sender.SendSlots(ctx, f)
		if err != nil { // this node is no member, or ctx has ended
			select {
			case <-time.After(tick):
			case <-ctx.Done():
			}
			continue
		}
		r.mu.Lock()
		r.respond(f, res)
		r.mu.Unlock()
		f = nil
	}
}

// tick looks at the leases while frames are on their way.
func (r *Runner) tick(ctx context.Context) {
	t := time.NewTicker(tick)
	defer t.Stop()
	for {
		select {
		case <-t.C:
			r.mu.Lock()
			r.look()
			due := r.isDue(r.cfg.Now())
			r.mu.Unlock()
			if due {
				r.poke()
			}
		case <-ctx.Done():
			return
		}
	}
}

// SlotsChanged implements store.SlotsObserver: counters have changed in this node's replica.
func (d *Limiter) SlotsChanged(changed []quota.ID, info func(node string, id quota.ID) slots.Info) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if changed == nil {
		for id := range d.counters {
			d.learn(info(d.cfg.Node, id))
		}
	}
	for _, id := range changed {
		if d.counters[id] != nil {
			d.learn(info(d.cfg.Node, id))
		}
	}
}
