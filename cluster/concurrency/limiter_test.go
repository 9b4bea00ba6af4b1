package concurrency

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/slots"
)

// memoryLog is the log of a single-node cluster.
type memoryLog struct {
	mu    sync.Mutex
	state *slots.State
	down  bool
}

func (l *memoryLog) SendSlots(ctx context.Context, f *slots.Batch) (slots.Result, error) {
	for ctx.Err() == nil {
		l.mu.Lock()
		if !l.down {
			defer l.mu.Unlock()
			return l.state.Apply(f), nil
		}
		l.mu.Unlock()
		time.Sleep(ms)
	}
	return slots.Result{}, ctx.Err()
}

func (l *memoryLog) setDown(down bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.down = down
}

// openLimiter starts a limiter with the given limits on API d.
func openLimiter(t testing.TB, limits ...quota.Limit) (*Runner, *memoryLog) {
	l := &memoryLog{state: slots.NewState()}
	for i := range limits {
		limits[i].InFlight = true
	}
	l.state.SetLimits("d", limits, "")
	begin := time.Now()
	r := Open(Config{Node: "n", Wait: 100 * ms, Now: func() time.Duration { return time.Since(begin) }, Sender: l, Ended: func() {}})
	r.RulesChanged(map[string][]slots.Rule{"d": l.state.Rules("d")})
	r.Resume(1)
	t.Cleanup(func() { r.Close(context.Background()) })
	return r, l
}

func enter(t *testing.T, r *Runner, request slots.Request) slots.Verdict {
	t.Helper()
	request.API = "d"
	v, err := r.Enter(&request)
	if err != nil {
		t.Fatal(err)
	}
	return v
}

func TestEnter(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r, _ := openLimiter(t, quota.Limit{Max: 2, Wait: 1000})
		a, b := enter(t, r, slots.Request{}), enter(t, r, slots.Request{})
		if !a.Admitted || !b.Admitted {
			t.Fatalf("%+v and %+v, two may run", a, b)
		}
		if c := enter(t, r, slots.Request{}); c.Admitted || c.Waited != time.Second || c.Rejected.Max != 2 || c.Scope != quota.ScopeAPI || c.RetryAfter == 0 {
			t.Errorf("the third request got %+v", c)
		}
		gone := make(chan struct{})
		time.AfterFunc(300*ms, func() { close(gone) })
		if c := enter(t, r, slots.Request{Gone: gone}); c.Admitted || c.Waited != 300*ms {
			t.Errorf("the request of a client that left got %+v", c)
		}
		time.AfterFunc(400*ms, a.Pass.Leave)
		if c := enter(t, r, slots.Request{}); !c.Admitted || c.Waited != 400*ms {
			t.Errorf("the request after a free slot got %+v", c)
		} else {
			c.Pass.Leave()
		}
		if list := r.Slots("d"); len(list) != 1 || list[0].Running != 1 || list[0].Max != 2 {
			t.Errorf("%+v, want one running request", list)
		}
		b.Pass.Leave()
	})
}

// TestSlowCommitIsNotAnOutage checks that the cluster still decides a request whose wait ends before the log has
// responded.
func TestSlowCommitIsNotAnOutage(t *testing.T) {
	t.Parallel()

	const commitTime = 50 * ms
	evicted := make(chan struct{})
	close(evicted)

	tests := map[string]struct {
		limit    quota.Limit
		gone     chan struct{}
		admitted bool
	}{
		"evicted":                {limit: quota.Limit{Max: 1, Wait: 60_000}, gone: evicted},
		"evicted under failOpen": {limit: quota.Limit{Max: 1, Wait: 60_000, Uncounted: true}, gone: evicted},
		"a short wait":           {limit: quota.Limit{Max: 1, Wait: 10}},
		"a free slot":            {limit: quota.Limit{Max: 2, Wait: 60_000}, gone: evicted, admitted: true},
	}
	for name, tc := range tests {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r, log := openLimiter(t, tc.limit)
				enter(t, r, slots.Request{})
				time.Sleep(3 * idleTicks * tick) // the node releases its spare slots

				log.setDown(true)
				time.AfterFunc(commitTime, func() { log.setDown(false) })

				v := enter(t, r, slots.Request{Gone: tc.gone})
				if v.Admitted != tc.admitted || (v.Pass != nil) != tc.admitted {
					t.Errorf("got %+v, want admitted with a slot: %v", v, tc.admitted)
				}
				if v.Waited < commitTime || v.Waited > commitTime+ms {
					t.Errorf("the request waited for %v, want %v", v.Waited, commitTime)
				}
			})
		})
	}
}

// TestEvictionDuringAnOutage checks that an evicted request waits no longer for the cluster than any other request.
func TestEvictionDuringAnOutage(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r, log := openLimiter(t, quota.Limit{Max: 1, Wait: 60_000})
		log.setDown(true)
		defer log.setDown(false)

		evicted := make(chan struct{})
		time.AfterFunc(10*ms, func() { close(evicted) })

		v, err := r.Enter(&slots.Request{API: "d", Gone: evicted})
		if !errors.Is(err, ErrUndecided) || v.Waited != r.cfg.Wait {
			t.Errorf("got %v after %v, want ErrUndecided after %v", err, v.Waited, r.cfg.Wait)
		}
	})
}

// TestLevels checks that a request needs a slot under each limit, and releases the slots it holds if it is
// rejected.
func TestLevels(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r, _ := openLimiter(t, quota.Limit{Max: 1}, quota.Limit{Max: 9, By: quota.ByConsumer, Plans: []quota.Plan{{Name: "1", Max: 1}}}, quota.Limit{Max: 1, Endpoint: "GET /", Shadow: true})
		a := enter(t, r, slots.Request{Caller: caller("a")})
		for range 20 { // more requests than a has slots
			if b := enter(t, r, slots.Request{Caller: caller("a")}); b.Admitted || b.Rejected.By != quota.ByAll {
				t.Fatalf("%+v, want a rejection by the shared limit", b)
			}
		}
		a.Pass.Leave()
		b := enter(t, r, slots.Request{Caller: caller("b"), Endpoint: "GET /"})
		if !b.Admitted || b.Shadowed {
			t.Errorf("%+v", b)
		}
		b.Pass.Leave()
	})
}

// productCaller is a caller with the plan "team".
type productCaller struct{ caller }

func (productCaller) CallerPlan(string) string { return "team" }

// TestRaisedPlan checks that waiting requests get the new slots when a limit is raised, even if only for their
// plan, and that the slot list shows the new limit.
func TestRaisedPlan(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		withPlan := func(most, team uint64) quota.Limit {
			return quota.Limit{InFlight: true, Max: most, By: quota.ByConsumer, Plans: []quota.Plan{{Name: "team", Max: team}}, Wait: 60_000}
		}
		r, l := openLimiter(t, withPlan(9, 1))
		var all sync.WaitGroup
		for range 3 {
			all.Go(func() {
				request := slots.Request{API: "d", Caller: productCaller{"a"}}
				if v, err := r.Enter(&request); err != nil || !v.Admitted || v.Waited > 10*time.Second {
					t.Errorf("%+v, %v", v, err)
				}
			})
		}
		time.Sleep(5 * time.Second)
		if list := r.Slots("d"); len(list) != 1 || list[0].Running != 1 || list[0].Waiting != 2 || list[0].Max != 1 {
			t.Errorf("%+v, want one running and two waiting requests", list)
		}
		l.mu.Lock()
		l.state.SetLimits("d", []quota.Limit{withPlan(9, 3)}, "")
		changed := map[string][]slots.Rule{"d": l.state.Rules("d")}
		l.mu.Unlock()
		r.RulesChanged(changed)
		all.Wait()
		if list := r.Slots("d"); len(list) != 1 || list[0].Running != 3 || list[0].Max != 3 {
			t.Errorf("%+v, want three running requests", list)
		}
	})
}

// TestSilence checks that a node that cannot reach the cluster aborts its requests, except those allowed to
// continue without a slot.
func TestSilence(t *testing.T) {
	t.Parallel()
	for _, uncounted := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			r, l := openLimiter(t, quota.Limit{Max: 2, Uncounted: uncounted})
			ended := make(chan time.Time, 1)
			a := enter(t, r, slots.Request{End: func() { ended <- time.Now() }})
			time.Sleep(time.Minute)
			l.setDown(true)
			cut := time.Now()
			time.Sleep(time.Minute)
			select {
			case at := <-ended:
				if uncounted || at.Sub(cut) > Silence {
					t.Errorf("ended after %v", at.Sub(cut))
				}
			default:
				if !uncounted {
					t.Error("the request continues without a slot")
				}
			}
			if _, err := r.Enter(&slots.Request{API: "d", FailClosed: true}); !errors.Is(err, ErrUndecided) {
				t.Errorf("a request that fails closed got %v", err)
			}
			if v, err := r.Enter(&slots.Request{API: "d"}); uncounted != v.Admitted || uncounted == errors.Is(err, ErrUndecided) {
				t.Errorf("a request while the log is unavailable: %+v, %v", v, err)
			}
			l.setDown(false)
			time.Sleep(time.Second)
			a.Pass.Leave()
			for range 2 {
				if v := enter(t, r, slots.Request{}); !v.Admitted {
					t.Errorf("%+v after the cluster is back", v)
				}
			}
		})
	}
}

// TestNewsFromBefore checks that a node does not reuse a returned slot when it has forgotten the counter and
// its lagging replica still reports the slot.
func TestNewsFromBefore(t *testing.T) {
	t.Parallel()
	s := slots.NewState()
	s.SetLimits("d", []quota.Limit{{InFlight: true, Max: 2, Wait: 1000}}, "")
	d := newLimiter(Config{Node: "n", Now: func() time.Duration { return time.Hour }, Ended: func() {}})
	d.RulesChanged(map[string][]slots.Rule{"d": s.Rules("d")})
	d.Resume(1)
	request := &slots.Request{API: "d"}
	r := d.rulesFor(request, nil)[0]
	_, _, w := d.tryAcquire(request, r)
	id := w.counter.id
	news := func(f *slots.Batch, step uint64, held uint32) slots.Info {
		return slots.Info{Counter: id, Incarnation: 1, Seq: f.Seq, Step: step, Held: held, Others: -1}
	}
	asks := d.collect()
	d.applyResult(asks, slots.Result{Infos: []slots.Info{news(asks, 1, 0)}})
	d.giveUp(w)
	gone := d.collect()
	d.applyResult(gone, slots.Result{Infos: []slots.Info{news(gone, 3, 0)}})
	for range 2 * idleTicks {
		d.releaseIdle()
	}
	if len(d.counters) != 0 {
		t.Fatalf("the limiter still knows %+v", d.counters)
	}
	_, _, w = d.tryAcquire(request, r)
	d.learn(news(asks, 2, 1))
	if w.state != queued {
		t.Error("a request runs with a slot that the node has returned")
	}
	d.learn(news(gone, 4, 1))
	if w.state != acquired {
		t.Error("a request does not get its slot")
	}
}

// BenchmarkEnter measures a request under a large limit.
func BenchmarkEnter(b *testing.B) {
	r, _ := openLimiter(b, quota.Limit{Max: 10_000})
	end := func() {}
	b.ReportAllocs()
	b.RunParallel(func(pb *testing.PB) {
		request := slots.Request{API: "d", End: end}
		for pb.Next() {
			if v, err := r.Enter(&request); err != nil || !v.Admitted {
				b.Error(v, err)
				return
			} else {
				v.Pass.Leave()
			}
		}
	})
}
