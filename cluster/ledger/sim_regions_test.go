package ledger

import (
	"cmp"
	"errors"
	"flag"
	"fmt"
	"math"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/tollgate/tollgate/cluster/regions"
	"github.com/tollgate/tollgate/store/quota"
)

// The multi-region simulation runs one world per region, each with separate nodes, log and faults. The links
// between them drop, delay and duplicate messages, and go down for long periods. Regions are restored from
// backups, and operators change the limit and the shares. Together, the regions must never admit more than the
// highest deployed limit.

var (
	regionSeeds = flag.Uint64("regionseeds", 0, "schedules of the simulation of several regions; 0: one for 16 of the others")
	regionLeft  = flag.Uint64("regionleft", 5, "how many of 1000 units may be elsewhere when a region refuses a call")
	regionOld   = flag.Bool("regionold", false, "run every region of TestRegions at feature level 6")
)

// simPeriod is the length of the windows that regions share, in ms.
const simPeriod = 2500

// federation is a schedule with several regions.
type federation struct {
	rng     *rand.Rand
	now     int64
	faults  bool
	regions []*simRegion
	// choices are the limits that operators switch between, and most is the highest of their values. used
	// counts the units admitted across all regions.
	choices []quota.Limit
	most    uint64
	used    map[sharedWindow]uint64
	// In schedules without faults, all sums the limits of the windows in which a region rejected a request.
	// left sums the units that other regions still had at that moment, including those leased to their nodes.
	all, left uint64
	failed    []string
	// outages is set if the only faults are those of newOutages. healthyFrom is when the latest of them ends.
	outages, flapping bool
	healthyFrom       int64
	// mix is set if requests have other limits beside the shared one.
	mix *regionMix
}

// sharedWindow is a window that spans all regions.
type sharedWindow struct {
	name   quota.LimitName
	caller string
	ends   int64
}

// simRegion is one region.
type simRegion struct {
	*federation
	w           *world
	name        string
	coordinator *regions.Coordinator
	partitioned bool
	// limits has the latest deployed limit of each rule, even after its removal. windows holds the windows' end times.
	limits   map[uint64]quota.Limit
	windows  map[counterWindow]int64
	backup   []byte
	response quota.TransferResponse
	// idle reduces the region's request rate.
	idle float64
	by   quota.By
	// drained has the windows in which the region had no units when it was asked, and rejected those in which it has
	// rejected a request. failedAtOnce counts the requests that failed for an unreachable region.
	drained, rejected map[callerWindowEnd]bool
	failedAtOnce      int
	// waiting lists the undecided requests of a schedule with several limits.
	waiting []*regionRequest
}

// terms returns a limit with random shares.
func (fed *federation) terms(most uint64, by quota.By) quota.Limit {
	c := quota.Limit{Max: most, Period: quota.Period{Unit: quota.Hour, Zone: "UTC"}, By: by, RejectAtEnd: fed.rng.IntN(8) == 0}
	if by != quota.ByAll {
		c.MaxCallers = 100
	}
	for i := range fed.regions {
		c.Regions = append(c.Regions, quota.RegionShare{Name: fmt.Sprint("r", i+1), Weight: uint32(1 + fed.rng.IntN(4))})
	}
	return c
}

func newFederation(seed uint64, broken mutation) *federation {
	l := drawFederation(seed, broken, seed%3 != 0)
	for i, r := range l.regions {
		if *regionOld || (seed>>i)%4 == 0 { // regions are upgraded one by one
			r.w.version = quota.VersionCommonLeases
		}
	}
	l.start()
	if l.faults {
		l.regions[0].w.after(0, l.fault)
	}
	return l
}

// drawFederation returns random regions that have not started yet.
func drawFederation(seed uint64, broken mutation, faults bool) *federation {
	l := &federation{rng: rand.New(rand.NewPCG(seed, 7)), used: map[sharedWindow]uint64{}, faults: faults}
	l.regions = make([]*simRegion, 2+l.rng.IntN(2))
	by, callers := quota.ByAll, 0
	l.most = uint64(20 + l.rng.IntN(3000))
	if l.rng.IntN(2) == 0 {
		by, callers = quota.ByIP, 1+l.rng.IntN(5)
		l.most = uint64(5 + l.rng.IntN(500))
	}
	for range 3 {
		l.choices = append(l.choices, l.terms(l.most, by))
	}
	if l.rng.IntN(3) == 0 {
		l.choices[2].Max = max(5, l.most/2)
	}
	for i := range l.regions {
		r := &simRegion{federation: l, name: fmt.Sprint("r", i+1), limits: map[uint64]quota.Limit{}, windows: map[counterWindow]int64{}, by: by, idle: math.Pow(5, float64(l.rng.IntN(4)))}
		w := &world{rng: rand.New(rand.NewPCG(seed, uint64(10+i))), seed: seed*3 + 2, broken: broken, region: r, version: quota.VersionCaps, timeout: 2500}
		r.w, r.drained, r.rejected = w, map[callerWindowEnd]bool{}, map[callerWindowEnd]bool{}
		w.check = newChecker(w)
		w.faults = l.faults && l.rng.IntN(2) == 0
		w.params = quota.Params{LeaseMillis: 60, LongLeaseMillis: uint32(l.rng.IntN(600)), MinLease: 2}
		w.kinds = simKinds{calendar: true, callers: callers, costs: l.rng.IntN(4) == 0}
		w.limits = l.choices[:1]
		l.regions[i] = r
	}
	return l
}

// start starts the regions and their links.
func (fed *federation) start() {
	for _, r := range fed.regions {
		r.w.start()
		for _, to := range fed.regions {
			if to != r {
				r.exchangeMessages(to)
			}
		}
	}
}

// runUntil runs all worlds, the one with the earliest event first.
func (fed *federation) runUntil(d int64) {
	for fed.now < d {
		next := fed.regions[0]
		for _, r := range fed.regions {
			if r.w.events[0].at < next.w.events[0].at {
				next = r
			}
		}
		fed.now = next.w.events[0].at
		next.w.next()
	}
}

// run runs the rest of the schedule, and collects the failures of all worlds.
func (fed *federation) run(d int64) {
	fed.runUntil(d)
	for _, r := range fed.regions {
		if err := r.w.checkReplicasEqual(); err != nil {
			fed.fail("%s: %v", r.name, err)
		}
		for _, text := range r.w.check.failed {
			fed.fail("%s: %s", r.name, text)
		}
	}
}

func (fed *federation) fail(format string, args ...any) {
	fed.failed = append(fed.failed, fmt.Sprintf("at %.3f ms: ", float64(fed.now)/float64(ms))+fmt.Sprintf(format, args...))
}

// at runs f in the world of the region, in d ns.
func (r *simRegion) at(d int64, f func()) {
	r.w.now = max(r.w.now, r.now)
	r.w.after(d, f)
}

// send delivers a message to another region.
func (r *simRegion) send(to *simRegion, f func()) {
	times := 1
	if r.faults && r.rng.IntN(10) == 0 {
		times = r.rng.IntN(3)
	}
	for range times {
		d := r.w.between(5, 40)
		if r.faults && r.rng.IntN(20) == 0 {
			d = r.w.between(5, 600)
		}
		to.at(d, func() {
			if !r.partitioned && !to.partitioned {
				f()
			}
		})
	}
}

// simState is the leader's state machine as seen by a Coordinator.
type simState struct {
	s *quota.State
	w *world
}

func (s simState) StatementFor(to string) (quota.Statement, uint64, uint64) {
	epoch, number := s.s.NextTransferRequest(to)
	return s.s.StatementFor(to), epoch, number
}

func (s simState) IsNews(st *quota.Statement) bool { return s.s.IsNews(st) }

func (s simState) Held(wants []quota.Want) ([]quota.Target, bool) {
	return s.s.Held(wants, s.w.stamp())
}

func (s simState) Unsettled(wants []quota.Want) []quota.Target { return s.s.Unsettled(wants) }

func (s simState) Unconfirmed(to string) *quota.TransferResponse { return s.s.Unconfirmed(to) }

func (s simState) Reachable() ([]string, bool) { return s.s.Reachable(), s.s.TracksRegions() }

// lead starts the work of a new leader.
func (r *simRegion) lead() {
	r.coordinator = regions.NewCoordinator(r.name, r.others(), simState{r.w.leader.state, r.w})
}

// others returns the names of the other regions.
func (r *simRegion) others() (names []string) {
	for i := range r.regions {
		if name := fmt.Sprint("r", i+1); name != r.name {
			names = append(names, name)
		}
	}
	return names
}

func (r *simRegion) isNamed() bool { return r.w.leader.state.Region(r.others()) == r.name }

func (r *simRegion) time() time.Time { return time.Unix(0, r.now) }

// exchangeMessages makes the leader periodically exchange messages with another region.
func (r *simRegion) exchangeMessages(to *simRegion) {
	r.at(r.w.between(2, 10), func() {
		r.exchangeMessages(to)
		if !r.w.canCommit() {
			return
		}
		if !r.isNamed() {
			r.propose(&quota.RegionEntry{Self: r.name, Linked: r.others()}, func(quota.TransferResponse) {})
			return
		}
		r.propose(r.coordinator.Settled(r.time()), func(quota.TransferResponse) {})
		coordinator := r.coordinator
		q := coordinator.Next(to.name, r.time())
		if q == nil {
			return
		}
		done := false
		got := func(reply []byte, err error) {
			if r.coordinator != coordinator || !r.w.canCommit() {
				return
			}
			if !done || r.rng.IntN(2) == 0 { // some replies are duplicated, and some arrive after the timeout
				e, _ := coordinator.Responded(q, reply, err, r.time())
				r.propose(e, func(quota.TransferResponse) {})
			}
			done = true
		}
		r.send(to, func() { to.handleMessage(r, q.Message, func(reply []byte) { got(reply, nil) }) })
		r.at(400*ms, func() {
			if !done {
				got(nil, errors.New("no answer"))
			}
		})
	})
}

// handleMessage responds to a message from another region.
func (r *simRegion) handleMessage(from *simRegion, message []byte, reply func([]byte)) {
	if !r.w.canCommit() || !r.isNamed() {
		return
	}
	e, err := r.coordinator.Asked(from.name, message)
	if err != nil {
		r.fail("%s asks %s: %v", from.name, r.name, err)
		return
	}
	if e == nil {
		b := r.coordinator.Reply(from.name, nil, quota.TransferResponse{})
		r.send(from, func() { reply(b) })
		return
	}
	if first := r.coordinator.Recall(e); first != nil {
		r.propose(first, func(quota.TransferResponse) { r.respondLater(e, r.now+200*ms, from, reply) })
		return
	}
	r.respondLater(e, r.now+200*ms, from, reply)
}

// respondLater responds once nodes have returned the units that the transfer request needs, or when the wait
// times out.
func (r *simRegion) respondLater(e *quota.RegionEntry, end int64, from *simRegion, reply func([]byte)) {
	if !r.w.canCommit() {
		return
	}
	if r.coordinator.Waits(e) && r.now < end {
		r.at(2*ms, func() { r.respondLater(e, end, from, reply) })
		return
	}
	r.propose(e, func(a quota.TransferResponse) {
		if e.Ask != nil && r.mix == nil {
			r.noteDrained(e.Ask)
		}
		b := r.coordinator.Reply(from.name, e.Ask, a)
		r.send(from, func() { reply(b) })
	})
}

// propose appends an entry to the log, unless the leader is lost first.
func (r *simRegion) propose(e *quota.RegionEntry, done func(quota.TransferResponse)) {
	if e == nil {
		return
	}
	w, term := r.w, r.w.term
	r.at(w.between(0.5, 3), func() {
		if !w.canCommit() || w.term != term {
			return
		}
		stamp := w.stamp()
		w.commit(simEntry{term: term, stamp: stamp, ends: w.nextWindowEnds(stamp), region: e})
		if response := r.response; !w.faults || !w.chance(20) { // otherwise the leader is lost before it responds
			done(response)
		}
	})
}

// apply applies the parts of an entry that concern regions.
func (r *simRegion) apply(s *quota.State, e simEntry, isLog bool) {
	if e.backup != nil {
		old, err := quota.DecodeState(e.backup, r.w.version)
		if err != nil {
			panic(err)
		}
		s.Replace(old, true)
	}
	if t := e.topUp; t != nil {
		if _, err := s.TopUp("p", t.consumer, t.TopUp); err != nil {
			r.fail("%s can't top up: %v", r.name, err)
		}
	}
	if e.region != nil {
		a := s.ApplyRegions(e.region)
		if isLog {
			r.response = a
		}
	}
	wants := s.TakeWants()
	if !isLog {
		return
	}
	if r.coordinator != nil {
		r.coordinator.Want(wants, r.time())
	}
	for _, rule := range s.Rules("d") {
		r.limits[rule.ID] = rule.Limit
	}
}

// setWindowEnds sets the ends of windows, which are the same for all regions.
func (r *simRegion) setWindowEnds(due []quota.CalendarEnd, now int64) {
	for i := range due {
		due[i].End = (now/simPeriod + 1) * simPeriod
	}
}

// recordWindowEnds records the end times of the windows that requests take units from.
func (r *simRegion) recordWindowEnds(f *quota.Batch, res quota.Result) {
	if r == nil || res.Stale {
		return
	}
	for i, g := range res.Grants {
		r.windows[counterWindow{f.Reports[i].Counter.Rule, g.Window}] = res.Now + g.EndsIn
	}
	for i, t := range f.Takes {
		for j, taken := range res.Decisions[i].Taken {
			r.windows[counterWindow{t.Items[j].ID.Rule, taken.Window}] = res.Now + taken.EndsIn
			if d := res.Decisions[i]; d.Decided > d.Admitted && taken.EndsIn > 0 && r.mix == nil {
				r.checkRejection(r.limits[t.Items[j].ID.Rule], callerWindowEnd{t.Items[j].ID.Caller, res.Now + taken.EndsIn})
			}
		}
	}
}

// checkAdmitted checks that the regions together stay within the limit.
func (r *simRegion) checkAdmitted(request *simRequest) {
	if r == nil {
		return
	}
	who := ""
	if request.request.Caller != nil && r.by != quota.ByAll {
		who = request.request.Caller.(simCaller).name
	}
	for _, k := range request.units {
		limit := r.limits[k.counter]
		window := sharedWindow{limit.Name(), who, r.windows[k]}
		r.used[window] += request.cost
		if r.used[window] > r.most {
			r.fail("guarantee 1: %s admits unit %d of %d in the window of %q that ends at %d", r.name, r.used[window], r.most, who, window.ends)
		}
	}
}

// recordRejected records how many free units the other regions have at this region's first rejection in a window.
func (r *simRegion) recordRejected(k counterWindow) {
	if r == nil || r.by != quota.ByAll || r.faults || r.windows[k] == 0 {
		return
	}
	r.all += r.most
	for _, other := range r.regions {
		for _, one := range other.w.logState.Readings("d", 0) {
			if other != r && one.WindowEnds == r.windows[k] && !one.RejectAtEnd {
				r.left += one.Pool + one.Leased
			}
		}
	}
}

// fault injects a random fault between the regions and schedules the next one.
func (fed *federation) fault() {
	r := fed.regions[fed.rng.IntN(len(fed.regions))]
	switch fed.rng.IntN(6) {
	case 0, 1: // partition a region
		r.partitioned = true
		r.at(r.w.between(50, 4000), func() { r.partitioned = false })
	case 2:
		if fed.mix == nil { // a restore would roll back the counts of the other limits
			r.backup = r.w.logState.Append(nil)
		}
	case 3:
		if r.backup != nil && r.w.canCommit() && r.w.inFlight == nil && fed.rng.IntN(2) == 0 {
			r.at(0, func() {
				if r.w.canCommit() && r.w.inFlight == nil {
					r.w.commit(simEntry{term: r.w.term, stamp: r.w.stamp(), backup: r.backup})
				}
			})
		}
	case 4:
		fed.change()
	}
	r.at(r.w.between(50, 900), fed.fault)
}

// change simulates operators changing the limit or the shares one region at a time, skipping some regions.
func (fed *federation) change() {
	limits := []quota.Limit{fed.choices[fed.rng.IntN(len(fed.choices))]}
	if fed.rng.IntN(4) == 0 {
		limits = []quota.Limit{}
	}
	if fed.mix != nil {
		limits = append(limits, fed.mix.others...)
	}
	for _, r := range fed.regions {
		if fed.rng.IntN(6) == 0 {
			continue
		}
		r.at(r.w.between(1, 300), func() { r.deploy(limits) })
	}
}

// deploy replaces the region's limits as soon as its leader can.
func (r *simRegion) deploy(limits []quota.Limit) {
	if !r.w.canCommit() || r.w.inFlight != nil {
		r.at(r.w.between(1, 20), func() { r.deploy(limits) })
		return
	}
	r.w.check.mayRaise = true
	if len(limits) > 0 {
		r.w.limits = limits
	}
	r.w.commit(simEntry{term: r.w.term, stamp: r.w.stamp(), limits: limits})
}

// TestRegions runs seeded multi-region schedules.
func TestRegions(t *testing.T) {
	t.Parallel()
	seeds := cmp.Or(*regionSeeds, max(*simSeeds/16, 1))
	if testing.Short() {
		seeds = min(seeds, 20)
	}
	admitted, rejected, left, all := 0, 0, uint64(0), uint64(0)
	for seed := *simFrom; seed < *simFrom+seeds; seed++ {
		l := newFederation(seed, mutation(*simBroken))
		l.run(9000 * ms)
		for _, r := range l.regions {
			admitted += r.w.check.admittedRequests
			rejected += r.w.check.rejectedRequests
		}
		left, all = left+l.left, all+l.all
		if len(l.failed) > 0 {
			t.Fatalf("seed %d: %s\n%d more; to replay: go test ./cluster/ledger -run 'TestRegions$' -seed %d -regionseeds 1",
				seed, l.failed[0], len(l.failed)-1, seed)
		}
	}
	if seeds >= 100 && left*1000 > all**regionLeft { // a smaller sample can be unlucky
		t.Errorf("all seeds: guarantee 3: regions reject requests while others have %d of %d units", left, all)
	}
	t.Logf("%d schedules, %d requests admitted, %d rejected; %d of %d units were elsewhere then", seeds, admitted, rejected, left, all)
}

// TestRegionsAfterRemoval replays schedules in which a removed limit rejects a request without asking the other
// regions, as its RejectAtEnd allows.
func TestRegionsAfterRemoval(t *testing.T) {
	t.Parallel()
	for _, seed := range []uint64{382, 7710061, 7720036} {
		l := newFederation(seed, intact)
		l.run(1000 * ms)
		if len(l.failed) > 0 {
			t.Errorf("seed %d: %s", seed, l.failed[0])
		}
	}
}
