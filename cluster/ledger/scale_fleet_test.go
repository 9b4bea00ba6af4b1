package ledger

import (
	"container/heap"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"

	"github.com/tollgate/tollgate/store/quota"
)

// The scale simulation runs the ledgers of up to hundreds of nodes and the quota state
// machine in one goroutine and in virtual time, from a seed. Calls use the real ledgers,
// and frames use their real encoding and the real state machine. The rest is a model: the
// calls, the network, the disks, and the cost of frames and log entries at the leader
// (scaleLeader). Nothing fails here, and all clocks are right. The other simulation (world)
// has the faults.
//
// To make many nodes and counters fit into one process, a ledger here knows only the
// counters that its node has used, and all replicas share one state. Each node is told of
// changes at the time at which its own replica would have applied them.

// scaleSpec describes one simulation.
type scaleSpec struct {
	group           string // name of the table for this simulation
	nodes, counters int
	// delay is the time that a message takes between any two nodes. lease and long are the
	// times of leases near the end of a window and far from it.
	delay, lease, long time.Duration
	// rate is the number of calls a second in the whole cluster, spread evenly over the
	// nodes. skew is the exponent of Zipf's law for choosing the counters: more than 1, or
	// 0 to choose all counters equally often.
	rate, skew float64
	// The simulation runs for warmup without measuring, and then for measured.
	warmup, measured time.Duration
	// endings is the number of additional counters whose windows end during the measured
	// time. Each gets endingRate calls a second.
	endings    int
	endingRate float64
	seed       uint64
}

const (
	// scaleEpoch is the cluster time at the start, in ms. It is a real date, because the
	// size of stamps matters.
	scaleEpoch = 1_750_000_000_000
	// scaleWait is the wait budget of a call: the default.
	scaleWait = 2 * time.Second
	// scaleGroup is the interval at which a node makes the calls that are due, in ns.
	scaleGroup = ms
	// scaleTimeout is the longest virtual time, in ns, that a simulation waits in the end:
	// for windows to end, for calls to be answered, and for leases to return.
	scaleTimeout = 5 * int64(time.Second)
	// farLimit is a maximum that no simulation reaches.
	farLimit = 1_000_000_000
	// perDomain is the number of endpoints of a domain.
	perDomain = 1000
)

// fleet is one simulation.
type fleet struct {
	spec scaleSpec
	rng  *rand.Rand
	zipf *rand.Zipf

	now    int64 // ns
	events eventQueue
	order  int

	nodes  []*scaleNode
	leader scaleLeader

	scaleTally
	scaleWall
	requests *hdrhistogram.Histogram // waits of all decided calls, µs
	waits    *hdrhistogram.Histogram // of the calls that did wait
	windows  scaleWindows
}

func newFleet(spec scaleSpec) *fleet {
	f := &fleet{spec: spec, scaleWall: newScaleWall(), rng: rand.New(rand.NewPCG(spec.seed, 2))}
	if spec.skew > 0 {
		f.zipf = rand.NewZipf(f.rng, spec.skew, 1, uint64(spec.counters-1))
	}
	f.requests, f.waits = waitHistogram(), waitHistogram()
	f.windows.init(spec)
	f.leader.init(f)
	for i := range spec.nodes {
		f.nodes = append(f.nodes, newScaleNode(f, i))
	}
	return f
}

// waitHistogram returns a histogram of waits in µs, up to one minute.
func waitHistogram() *hdrhistogram.Histogram {
	return hdrhistogram.New(1, time.Minute.Microseconds(), 3)
}

// params returns the bounds of the leases.
func (f *fleet) params() quota.Params {
	return quota.Params{
		LeaseMillis: uint32(f.spec.lease.Milliseconds()), LongLeaseMillis: uint32(f.spec.long.Milliseconds()),
		MinLease: quota.DefaultMinLease,
	}
}

// limits calls each with the conditions of every domain. The ID of a counter is its
// index, from 1.
func (s *scaleSpec) limits(limits []uint64, each func(domain string, list []quota.Limit)) {
	for first := 0; first < s.counters; first += perDomain {
		var list []quota.Limit
		for i := first; i < min(first+perDomain, s.counters); i++ {
			list = append(list, quota.Limit{Endpoint: fmt.Sprintf("GET /e%06d/**", i), Max: farLimit, ResetSeconds: 3600})
		}
		each(fmt.Sprintf("d%04d", first/perDomain), list)
	}
	var list []quota.Limit
	for i, limit := range limits {
		list = append(list, quota.Limit{Endpoint: fmt.Sprintf("GET /end%02d/**", i), Max: limit, ResetSeconds: 3600})
	}
	each("ending", list)
}

// after schedules g in d ns.
func (f *fleet) after(d int64, g func()) {
	f.order++
	heap.Push(&f.events, event{f.now + max(d, 0), f.order, g})
}

// way returns the time of a message between two nodes: the delay, up to a tenth more or
// less.
func (f *fleet) way(from, to *scaleNode) int64 {
	if from == to {
		return 0
	}
	return int64(float64(f.spec.delay) * (0.9 + 0.2*f.rng.Float64()))
}

// runUntil runs until a time, or until done returns true.
func (f *fleet) runUntil(at int64, done func() bool) {
	for f.now < at && !done() {
		e := heap.Pop(&f.events).(event)
		f.now = max(f.now, e.at)
		e.f()
	}
}

// run runs the whole simulation and returns its result.
func (f *fleet) run() (x scaleFigures) {
	never := func() bool { return false }
	f.runUntil(int64(f.spec.warmup), never)
	f.scaleTally, f.scaleWall = scaleTally{}, newScaleWall()
	f.requests.Reset()
	f.waits.Reset()
	f.runUntil(int64(f.spec.warmup+f.spec.measured), never)
	x.scaleTally = f.scaleTally
	x.requests, x.waits = waitsOf(f.requests), waitsOf(f.waits)
	x.snapshot = len(f.leader.state.Append(nil))
	f.runUntil(f.now+scaleTimeout, f.windows.ended)
	x.ends, x.tail = f.windows.means(), waitsOf(f.windows.tail)
	x.finished = f.finish()
	x.exactness = f.windows.check(f.leader.state)
	return x
}

// finish stops the calls and makes every ledger return its units. It returns false if that
// takes too long.
func (f *fleet) finish() bool {
	for _, n := range f.nodes {
		n.calling = false
	}
	f.runUntil(f.now+scaleTimeout, f.idle)
	for _, n := range f.nodes {
		n.giveBack()
	}
	f.runUntil(f.now+scaleTimeout, f.idle)
	return f.idle()
}

// idle reports whether no node has anything to send.
func (f *fleet) idle() bool {
	for _, n := range f.nodes {
		if n.ledger.busy() {
			return false
		}
	}
	return true
}

// counter chooses the counter of a call.
func (f *fleet) counter() uint64 {
	s := &f.spec
	ending := float64(s.endings) * s.endingRate
	if ending > 0 && f.rng.Float64()*(s.rate+ending) < ending {
		return uint64(s.counters) + 1 + f.rng.Uint64N(uint64(s.endings))
	}
	rank := uint64(0)
	if f.zipf != nil {
		rank = f.zipf.Uint64()
	} else {
		rank = f.rng.Uint64N(uint64(s.counters))
	}
	// Spread the busiest counters over all IDs, because the size of IDs matters.
	return rank*7919%uint64(s.counters) + 1
}

// decided notes a decided call. local is true if the node decided it without the log.
func (f *fleet) decided(c scaleRequest, admitted, local bool) {
	if admitted {
		f.windows.admitted(c.counter, c.begun)
	} else {
		f.windows.rejected(f.now, c.counter)
	}
	record(f.requests, f.now-c.begun)
	if !local {
		record(f.waits, f.now-c.begun)
		f.windows.waited(f.now, c.counter, c.begun)
	}
	switch {
	case f.windows.ending(c.counter) != nil:
	case local:
		f.local++
	default:
		f.logged++
	}
}

// givenUp notes an undecided call.
func (f *fleet) givenUp(counter uint64) {
	if f.windows.ending(counter) == nil {
		f.undecided++
	}
}
