package cluster

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tollgate/tollgate/store"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

// strictly makes every window strict from the start, so that every request needs a batch.
var strictly = quota.Params{LeaseMillis: quota.DefaultLeaseMillis, MinLease: quota.MaxMinLease}

// testStore opens a standalone replica, which becomes leader if founded is set.
func testStore(t *testing.T, founded bool) (*store.Store, *Transport) {
	t.Helper()
	tr, err := Listen(TCP{}, "127.0.0.1:0", "n1", nil, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	s, err := store.Open(store.Config{
		ID: "n1", Dir: t.TempDir(), Network: tr.Raft(), Address: tr.Addr(),
		Logger: slog.New(slog.DiscardHandler), Clock: time.Now,
	})
	if err != nil {
		t.Fatal(err)
	}
	tr.Serve(s)
	t.Cleanup(func() {
		if err := errors.Join(s.Close(), tr.Close()); err != nil {
			t.Error(err)
		}
	})
	if founded {
		if err := s.Bootstrap(); err != nil {
			t.Fatal(err)
		}
		poll.Until(t, "the standalone store leads", func() error {
			_, _, err := s.ReadIndex(t.Context())
			return err
		})
	}
	return s, tr
}

// deploy deploys a quota for API d, as the first quota in s.
func deploy(t *testing.T, s *store.Store, limit uint64) {
	t.Helper()
	put := catalog.Put(config.Draft{Key: "d", Document: []byte("{}"), Limits: []quota.Limit{{Max: limit, ResetSeconds: 3600}}}, true)
	if _, err := s.Apply(t.Context(), store.Command{Kind: store.KindCatalog, Catalog: &put}); err != nil {
		t.Fatal(err)
	}
}

// gated is a proposer that lets the test block and inspect entries.
type gated struct {
	to *store.Store
	// entries receives each proposed entry, which then blocks until the test releases it.
	entries chan store.Command
	pass    chan struct{}
}

func (g *gated) Propose(c store.Command) *store.Proposal {
	g.entries <- c
	<-g.pass
	return g.to.Propose(c)
}

func testMerger(t *testing.T, log proposer) *merger {
	t.Helper()
	m := newMerger(log, strictly, newMetrics(prometheus.NewRegistry()))
	t.Cleanup(m.close)
	return m
}

// takes returns a batch of n requests to API d, which owns the first counter.
func takes(node string, seq uint64, n uint32) []byte {
	f := quota.Batch{Node: node, Incarnation: 1, Seq: seq, Takes: []quota.Take{{Items: []quota.Item{{ID: quota.ID{Rule: 1}}}, N: n, Units: 1}}}
	return f.Append(nil)
}

// bigTakes is the number of decisions in a bigBatch.
const bigTakes = 90

// bigBatch returns a batch of nearly the maximum size. Its counters do not exist.
func bigBatch(node string) []byte {
	f := quota.Batch{Node: node, Incarnation: 1, Seq: 1}
	for range bigTakes {
		t := quota.Take{N: 1}
		for i := range uint64(quota.MaxCounters) {
			t.Items = append(t.Items, quota.Item{ID: quota.ID{Rule: (i + 1) << 54}})
		}
		f.Takes = append(f.Takes, t)
	}
	return f.Append(nil)
}

func (m *merger) waits(t *testing.T, n int) {
	t.Helper()
	poll.Until(t, "the batches are queued", func() error {
		m.mu.Lock()
		defer m.mu.Unlock()
		return poll.Equal(len(m.waiting), n)
	})
}

// TestBatchesMerge checks that batches arriving while an entry is in flight go into the next entry in order,
// and that each sender gets its own batch's result.
func TestBatchesMerge(t *testing.T) {
	t.Parallel()
	s, _ := testStore(t, true)
	deploy(t, s, 20)
	log := &gated{s, make(chan store.Command), make(chan struct{})}
	m := testMerger(t, log)
	var wg sync.WaitGroup
	defer wg.Wait()
	submit := func(node string, n, want uint32) {
		wg.Go(func() {
			res, err := m.submit(t.Context(), takes(node, 1, n))
			if err != nil || len(res.Decisions) != 1 || res.Decisions[0].Admitted != want {
				t.Errorf("%s: %+v, %v; want %d of %d admitted", node, res, err, want, n)
			}
		})
	}
	submit("first", 5, 5)
	if first := <-log.entries; len(first.Batches) != 1 {
		t.Errorf("the first entry has %d frames", len(first.Batches))
	}
	left := uint32(15)
	var order [][]byte
	for n := uint32(1); n <= 10; n++ {
		node := fmt.Sprint("n", n)
		submit(node, n, min(n, left))
		left -= min(n, left)
		m.waits(t, int(n))
		order = append(order, takes(node, 1, n))
	}
	log.pass <- struct{}{}
	second := <-log.entries
	if second.Leases != strictly {
		t.Errorf("the second entry bounds leases by %+v, want %+v", second.Leases, strictly)
	}
	if second.Kind != store.KindBatches || len(second.Batches) != len(order) {
		t.Fatalf("the second entry is of kind %d and has %d frames, want %d", second.Kind, len(second.Batches), len(order))
	}
	for i, f := range second.Batches {
		if !bytes.Equal(f, order[i]) {
			t.Errorf("batch %d of the entry is out of order", i)
		}
	}
	log.pass <- struct{}{}
}

// TestEntryBounds checks that however many batches are queued, entries stay within their size limit and each
// batch goes into exactly one.
func TestEntryBounds(t *testing.T) {
	t.Parallel()
	s, _ := testStore(t, true)
	log := &gated{s, make(chan store.Command), make(chan struct{})}
	m := testMerger(t, log)
	var wg sync.WaitGroup
	defer wg.Wait()
	const batches = 50
	for i := range batches {
		raw := bigBatch(fmt.Sprint("n", i))
		wg.Go(func() {
			if res, err := m.submit(t.Context(), raw); err != nil || len(res.Decisions) != bigTakes {
				t.Errorf("frame %d: %d decisions, %v", i, len(res.Decisions), err)
			}
		})
		if i == 0 {
			if first := <-log.entries; len(first.Batches) != 1 {
				t.Errorf("the first entry has %d frames", len(first.Batches))
			}
		}
	}
	m.waits(t, batches-1)
	log.pass <- struct{}{}
	for seen := 1; seen < batches; {
		entry := <-log.entries
		size := 0
		for _, f := range entry.Batches {
			size += len(f)
		}
		if size > maxEntryBytes || len(entry.Batches) == 0 || size < maxEntryBytes/2 && seen+len(entry.Batches) < batches {
			t.Errorf("an entry of %d frames has %d bytes, may have %d", len(entry.Batches), size, maxEntryBytes)
		}
		seen += len(entry.Batches)
		log.pass <- struct{}{}
	}
}

// TestSubmitAgain checks that resending an abandoned batch, whose outcome is unknown, returns the original
// result and counts nothing twice.
func TestSubmitAgain(t *testing.T) {
	t.Parallel()
	s, _ := testStore(t, true)
	deploy(t, s, 10)
	log := &gated{s, make(chan store.Command), make(chan struct{})}
	m := testMerger(t, log)
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error)
	go func() {
		_, err := m.submit(ctx, takes("n1", 1, 7))
		done <- err
	}()
	<-log.entries
	cancel()
	if err := <-done; err != store.ErrUnknownOutcome {
		t.Errorf("given up on: %v", err)
	}
	log.pass <- struct{}{}
	go func() {
		<-log.entries
		log.pass <- struct{}{}
	}()
	res, err := m.submit(t.Context(), takes("n1", 1, 7))
	if err != nil || res.Stale || len(res.Decisions) != 1 || res.Decisions[0].Admitted != 7 {
		t.Errorf("sent again: %+v, %v", res, err)
	}
	if used := s.Readings("d", 0)[0].Used; used != 7 {
		t.Errorf("7 requests, sent twice, count as %d", used)
	}
}

// TestMergerErrors checks that every batch gets an error when nothing can be proposed.
func TestMergerErrors(t *testing.T) {
	t.Parallel()
	follower, _ := testStore(t, false) // not in a cluster, so it cannot lead
	m := testMerger(t, follower)
	var wg sync.WaitGroup
	for i := range 5 {
		wg.Go(func() {
			if _, err := m.submit(t.Context(), takes("n1", uint64(i+1), 1)); err != store.ErrNotLeader {
				t.Errorf("on a node that does not lead: %v", err)
			}
		})
	}
	wg.Wait()
	if err := follower.Close(); err != nil {
		t.Fatal(err)
	}
	if _, err := m.submit(t.Context(), takes("n1", 9, 1)); err != store.ErrClosed {
		t.Errorf("on a closed store: %v", err)
	}
}

// TestMergerClose checks that closing responds to the in-flight batch and to all queued ones, even if they
// exceed one entry.
func TestMergerClose(t *testing.T) {
	t.Parallel()
	s, _ := testStore(t, true)
	log := &gated{s, make(chan store.Command, 100), make(chan struct{})}
	m := newMerger(log, strictly, newMetrics(prometheus.NewRegistry()))
	responses := make(chan error)
	raw := bigBatch("n1")
	const batches = 40
	for range batches {
		go func() {
			_, err := m.submit(context.Background(), raw)
			responses <- err
		}()
	}
	<-log.entries
	closed := make(chan struct{})
	go func() {
		m.close()
		close(closed)
	}()
	close(log.pass)
	timeout := time.After(patience)
	for i := range batches {
		select {
		case err := <-responses:
			if err != nil && err != store.ErrClosed && err != store.ErrUnknownOutcome {
				t.Errorf("a batch in flight: %v", err)
			}
		case <-timeout:
			t.Fatalf("%d of %d batches got no response", batches-i, batches)
		}
	}
	<-closed
}

// flaky is a proposer that loses its leader once, after the entry is applied but before the response arrives.
type flaky struct {
	to, dead *store.Store
	lost     int
	seen     [][]byte
}

func (f *flaky) Propose(c store.Command) *store.Proposal {
	f.seen = append(f.seen, c.Batches...)
	p := f.to.Propose(c)
	if f.lost == 0 {
		return p
	}
	f.lost--
	if _, err := p.Wait(context.Background()); err != nil {
		panic(err)
	}
	return f.dead.Propose(c)
}

// TestBatchIsSentAgain checks that when a response is lost, the node retries the same batch with the same
// sequence number until it gets one, and that its requests count once.
func TestBatchIsSentAgain(t *testing.T) {
	t.Parallel()
	s, tr := testStore(t, true)
	deploy(t, s, 10)
	dead, _ := testStore(t, false)
	if err := dead.Close(); err != nil {
		t.Fatal(err)
	}
	c := Open(Config{
		ID: "n1", Store: s, Transport: tr, PeerClient: NewPeerClient(tr, time.Now), Local: &rest{}, QuotaWait: patience, Leases: strictly,
		Registerer: prometheus.NewRegistry(), Logger: slog.New(slog.DiscardHandler),
	})
	defer c.Close(context.Background())
	log := &flaky{to: s, dead: dead, lost: 3}
	c.merger.log = log // nothing is proposed yet
	for i := range 2 {
		if v, err := c.Take(&quota.Request{Owner: "d"}); err != nil || !v.Admitted {
			t.Fatalf("request %d: %+v, %v", i+1, v, err)
		}
	}
	if used := s.Readings("d", 0)[0].Used; used != 2 {
		t.Errorf("2 requests count as %d", used)
	}
	// Retries of a batch have identical bytes. A leader change, like the one at startup, causes an extra
	// attempt.
	distinct := slices.CompactFunc(slices.Clone(log.seen), bytes.Equal)
	if len(distinct) != 2 || len(log.seen) < 5 {
		t.Errorf("%d attempts of %d frames were made, want 4 or more of the first, then the second", len(log.seen), len(distinct))
	}
}

// TestMergerWaits checks that when two nodes shared an entry, the first one's next batch waits briefly for the
// other's, and is proposed alone if that does not come.
func TestMergerWaits(t *testing.T) {
	t.Parallel()
	s, _ := testStore(t, true)
	deploy(t, s, 1000)
	g := &gated{to: s, entries: make(chan store.Command), pass: make(chan struct{})}
	m := testMerger(t, g)
	var wg sync.WaitGroup
	submit := func(node string, seq uint64) {
		wg.Go(func() {
			if _, err := m.submit(t.Context(), takes(node, seq, 1)); err != nil {
				t.Error(err)
			}
		})
	}
	entry := func() int {
		t.Helper()
		e := <-g.entries
		g.pass <- struct{}{}
		return len(e.Batches)
	}
	submit("n0", 1) // blocks the others, so that they share an entry
	first := <-g.entries
	submit("n1", 1)
	submit("n2", 1)
	m.waits(t, 2)
	g.pass <- struct{}{}
	if n := entry(); len(first.Batches) != 1 || n != 2 {
		t.Fatalf("entries of %d and %d frames, want 1 and 2", len(first.Batches), n)
	}
	wg.Wait()
	submit("n1", 2)
	if n := entry(); n != 1 {
		t.Errorf("an entry of %d frames", n)
	}
	wg.Wait()
}

// TestMergerAwaitsPeriodicBatches checks that the periodic batches of nodes that are a few milliseconds apart share an entry.
func TestMergerAwaitsPeriodicBatches(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := &merger{wake: make(chan struct{}, 1), reported: map[string]time.Time{"n1": time.Now(), "n2": time.Now(), "n3": time.Now()}}
		entry := func(nodes ...string) (batches int, took time.Duration) {
			time.Sleep(25 * time.Millisecond)
			begun := time.Now()
			m.queue(takes("n1", 1, 1), true)
			for i, node := range nodes {
				time.AfterFunc(time.Duration(i+2)*time.Millisecond, func() { m.queue(takes(node, 1, 1), true) })
			}
			return len(m.next(t.Context())), time.Since(begun)
		}
		if batches, took := entry("n2", "n3"); batches != 3 || took != 3*time.Millisecond {
			t.Errorf("the entry has %d of 3 batches after %v", batches, took)
		}
		if batches, took := entry("n2"); batches != 2 || took != periodicGrace {
			t.Errorf("with a silent node, the entry has %d of 2 batches after %v", batches, took)
		}
		if _, took := entry("n2"); took != 2*time.Millisecond {
			t.Errorf("the next entry has waited %v for that node", took)
		}
	})
}

// submit applies a batch that is not periodic.
func (m *merger) submit(ctx context.Context, batch []byte) (quota.Result, error) {
	return m.queue(batch, false).wait(ctx)
}
