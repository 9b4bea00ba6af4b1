package ledger

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tollgate/tollgate/store/quota"
)

// timeout is how long a test waits for a state before it fails.
const timeout = 3 * time.Minute

// strictParams makes every window strict from the start, so that every request needs a batch.
var strictParams = quota.Params{LeaseMillis: quota.DefaultLeaseMillis, MinLease: quota.MaxMinLease}

// rig is a ledger with fake clocks and a state machine that decides its batches. The test sends batches one
// step at a time, until start hands that job to the ledger's loop.
type rig struct {
	*Ledger
	t        *testing.T
	registry *prometheus.Registry
	params   quota.Params
	// version is the version of the batches.
	version quota.Version
	begun   int64 // cluster time when mono is 0, ms

	mu             sync.Mutex
	now            instant
	queuedReadings []instant // readings that the clocks return first, before they return now
	state          *quota.State
	seqs           map[string]uint64 // each other node's latest batch
	// others are the ledgers of other nodes.
	others []*Ledger
	// withholdUpdates withholds the log's updates from all ledgers.
	withholdUpdates bool
	batches         []quota.Batch // all decided batches
	// If hold is set, each batch waits for a value from it before being decided.
	hold chan struct{}
	// If delay is set, it is called before each batch is decided.
	delay func()

	inFlight inFlight
	result   quota.Result
}

// newState returns an empty state of the latest version.
func newState() *quota.State {
	s := quota.NewState()
	s.Upgrade(quota.VersionCommonLeases)
	return s
}

// counterID returns the ID of a rule's global counter.
func counterID(rule uint64) quota.ID { return quota.ID{Rule: rule} }

// takeOf returns n requests on global counters.
func takeOf(n uint32, rules ...uint64) quota.Take {
	t := quota.Take{N: n, Units: 1}
	for _, id := range rules {
		t.Items = append(t.Items, quota.Item{ID: counterID(id)})
	}
	return t
}

// ruleOf returns a rule that covers all requests to an endpoint.
func ruleOf(id uint64, endpoint string) quota.Rule {
	return quota.Rule{ID: id, Limit: quota.Limit{Endpoint: endpoint}}
}

// classOf returns the class of an endpoint's requests.
func (l *Ledger) classOf(domain, endpoint string) *class {
	return l.class(&quota.Request{Owner: domain, Endpoint: endpoint})
}

// takeOne decides a request.
func (l *Ledger) takeOne(domain, endpoint string) (quota.Verdict, error) {
	return l.Take(&quota.Request{Owner: domain, Endpoint: endpoint})
}

// rigLeases are short, and so small that nearly all units can be leased.
var rigLeases = quota.Params{LeaseMillis: 1000, MinLease: 4}

// newRig returns the ledger of node n1, with these limits deployed on API "d".
func newRig(t *testing.T, limits ...quota.Limit) *rig {
	t.Helper()
	g := &rig{
		t: t, registry: prometheus.NewRegistry(), params: rigLeases, version: quota.VersionCallers, begun: 1_000_000,
		now: instant{mono: 5000 * ms}, state: newState(), seqs: map[string]uint64{},
	}
	g.Ledger = newLedger(Config{Node: "n1", Incarnation: 7, Wait: timeout, Leases: g.params, Sender: g}, newMetrics(g.registry), g.clocks)
	g.applier.stripes = 1 // one stripe, so that the last unit is found in one place
	g.state.SetMembers(1)
	g.deploy(limits...)
	return g
}

// deploy deploys the limits of "d".
func (g *rig) deploy(limits ...quota.Limit) {
	g.mu.Lock()
	g.state.Advance(g.clusterTime())
	g.state.BeginBatches(g.params)
	g.state.SetLimits("d", limits, "")
	counters, changed := g.state.Rules("d"), g.state.TakeChanges()
	g.mu.Unlock()
	for _, l := range append(g.others, g.Ledger) {
		l.RulesChanged(map[string][]quota.Rule{"d": counters}, g.version)
		l.PhasesChanged(changed)
	}
}

func (g *rig) clocks() instant {
	g.mu.Lock()
	defer g.mu.Unlock()
	if len(g.queuedReadings) > 0 {
		at := g.queuedReadings[0]
		g.queuedReadings = g.queuedReadings[1:]
		return at
	}
	return g.now
}

// clusterTime returns the leader's clock, which runs like the node's.
func (g *rig) clusterTime() int64 { return g.begun + g.now.mono/ms }

// advance moves both clocks forward.
func (g *rig) advance(d time.Duration) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.now.mono += int64(d)
}

// toRenewalTick moves both clocks forward to the renewal tick at which deferred reports are
// sent.
func (g *rig) toRenewalTick() { g.advance(time.Duration(g.collector.deferredUntil - g.now.mono)) }

// Send implements BatchSender.
func (g *rig) Send(ctx context.Context, batch []byte, _ bool) (quota.Result, error) {
	if g.hold != nil {
		select {
		case <-g.hold:
		case <-ctx.Done():
			return quota.Result{}, ctx.Err()
		}
	}
	if g.delay != nil {
		g.delay()
	}
	f, err := quota.DecodeBatch(slices.Clone(batch), g.version)
	if err != nil {
		panic(fmt.Sprintf("the ledger sends what no leader can read: %v", err))
	}
	return g.decide(f), ctx.Err()
}

// decide makes the log decide a batch.
func (g *rig) decide(f *quota.Batch) quota.Result {
	g.mu.Lock()
	g.state.Advance(g.clusterTime())
	g.state.BeginBatches(g.params)
	res := g.state.Apply(f)
	g.batches = append(g.batches, *f)
	var changed []quota.Info
	if !g.withholdUpdates {
		changed = g.state.TakeChanges()
	}
	g.mu.Unlock()
	if len(changed) > 0 {
		for _, l := range append(g.others, g.Ledger) {
			l.PhasesChanged(changed)
		}
	}
	return res
}

// decideForNode makes the log decide another node's batch.
func (g *rig) decideForNode(node string, f quota.Batch) quota.Result {
	g.seqs[node]++
	f.Node, f.Incarnation, f.Seq = node, 1, g.seqs[node]
	return g.decide(&f)
}

// takeOnOtherNode makes n2 take units of the first counter.
func (g *rig) takeOnOtherNode(n uint32) quota.Decision {
	return g.decideForNode("n2", quota.Batch{Takes: []quota.Take{takeOf(n, 1)}}).Decisions[0]
}

// collect returns the next batch, or nil if there is nothing to send.
func (g *rig) collect() *quota.Batch {
	g.t.Helper()
	if !g.collector.collect(&g.inFlight) {
		return nil
	}
	if len(g.inFlight.buf) > quota.MaxBatchBytes {
		g.t.Fatalf("a batch of %d bytes", len(g.inFlight.buf))
	}
	f, err := quota.DecodeBatch(slices.Clone(g.inFlight.buf), g.version)
	if err != nil {
		g.t.Fatalf("the ledger sends what no leader can read: %v", err)
	}
	return f
}

// respond makes the log decide the collected batch, and applies the result.
func (g *rig) respond(f *quota.Batch) {
	g.result = g.decide(f)
	g.applier.apply(&g.inFlight, g.result, nil)
}

// sendBatch sends one batch, if there is anything to send.
func (g *rig) sendBatch() *quota.Batch {
	g.t.Helper()
	f := g.collect()
	if f != nil {
		g.respond(f)
	}
	return f
}

// sendAllBatches sends batches until there is nothing left to send.
func (g *rig) sendAllBatches() {
	g.t.Helper()
	for range 1000 {
		if g.sendBatch() == nil {
			return
		}
	}
	g.t.Fatal("the ledger has ever more to send")
}

// wantNoBatch fails if there is something to send.
func (g *rig) wantNoBatch(when string) {
	g.t.Helper()
	if f := g.collect(); f != nil {
		g.t.Errorf("%s there is a batch: %+v", when, f)
		g.respond(f)
	}
}

// outcome is the state of a request.
type outcome string

const (
	admittedLocally outcome = "admitted here"
	rejectedLocally outcome = "refused here"
	stillWaiting    outcome = "waiting"
	admittedByLog   outcome = "admitted in the log"
	rejectedByLog   outcome = "refused in the log"
	failedUndecided outcome = "undecided"
)

// testRequest is a request that the test does not wait for.
type testRequest struct {
	request *request
	outcome outcome
	verdict quota.Verdict
	err     error
}

func (g *rig) request(endpoint string) *testRequest {
	return g.startRequest(&quota.Request{Endpoint: endpoint})
}

// requestAs makes a request as the given caller.
func (g *rig) requestAs(who string) *testRequest {
	return g.startRequest(&quota.Request{Caller: simCaller{name: who}})
}

func (g *rig) startRequest(request *quota.Request) *testRequest {
	v, c := g.begin(g.classOf("d", request.Endpoint), request, 0)
	switch {
	case c != nil && g.enqueue(c) == nil:
		return &testRequest{request: c, outcome: stillWaiting}
	case c != nil:
		return &testRequest{outcome: failedUndecided}
	case v.Admitted:
		return &testRequest{outcome: admittedLocally, verdict: v}
	}
	return &testRequest{outcome: rejectedLocally, verdict: v}
}

// requests makes n requests.
func (g *rig) requests(n int, endpoint string) (list []*testRequest) {
	for range n {
		list = append(list, g.request(endpoint))
	}
	return list
}

// poll returns the request's current state.
func (r *testRequest) poll() outcome {
	if r.outcome != stillWaiting {
		return r.outcome
	}
	select {
	case a := <-r.request.response:
		r.verdict, r.err = a.verdict, a.err
		switch {
		case a.err != nil:
			r.outcome = failedUndecided
		case a.verdict.Admitted:
			r.outcome = admittedByLog
		default:
			r.outcome = rejectedByLog
		}
	default:
	}
	return r.outcome
}

// abandon makes the caller give up.
func (r *testRequest) abandon() bool {
	return r.request.state.CompareAndSwap(requestWaiting, requestGone)
}

// wantOutcomes checks the states of several requests.
func wantOutcomes(t *testing.T, name string, list []*testRequest, want ...outcome) {
	t.Helper()
	var got []outcome
	for _, c := range list {
		got = append(got, c.poll())
	}
	if !slices.Equal(got, want) {
		t.Errorf("%s: the requests are %q, want %q", name, got, want)
	}
}

// repeatOutcome returns the same outcome n times.
func repeatOutcome(n int, o outcome) []outcome { return slices.Repeat([]outcome{o}, n) }

// wantCounter checks a counter's state in the log.
func (g *rig) wantCounter(name string, id uint64, used, leased uint64, phase quota.Phase) {
	g.t.Helper()
	g.mu.Lock()
	defer g.mu.Unlock()
	r := g.state.Readings("d", g.clusterTime())[g.counterIndex(id)]
	if r.Used != used || r.Leased != leased || r.Phase != phase {
		g.t.Errorf("%s: counter %d is used %d, leased %d, %v; want %d, %d, %v", name, id, r.Used, r.Leased, r.Phase, used, leased, phase)
	}
}

// counterIndex returns a counter's index among the API's counters.
func (g *rig) counterIndex(id uint64) int {
	return slices.IndexFunc(g.state.Rules("d"), func(r quota.Rule) bool { return r.ID == id })
}

// leasedUnits returns how many of a counter's units the node holds.
func (g *rig) leasedUnits(id uint64) uint64 {
	if le := g.counters[counterID(id)].lease.Load(); le != nil {
		return le.left()
	}
	return 0
}

// decisionCounts returns the request counts from the metrics, by how the requests were decided.
func (g *rig) decisionCounts() map[string]int {
	families, err := g.registry.Gather()
	if err != nil {
		g.t.Fatal(err)
	}
	got := map[string]int{}
	for _, f := range families {
		if f.GetName() == "tollgate_quota_decisions_total" {
			for _, m := range f.GetMetric() {
				got[m.GetLabel()[0].GetValue()] = int(m.GetCounter().GetValue())
			}
		}
	}
	return got
}
