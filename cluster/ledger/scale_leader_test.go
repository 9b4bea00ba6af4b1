package ledger

import (
	"time"

	"github.com/tollgate/tollgate/store/quota"
)

// The leader's machine, and the costs of its work. The times were measured on the machine
// of bench/SCALE.md. Each end of an exchange over loopback counts as half of its cost.
const (
	leaderCores = 8
	leaderWire  = 1.25 // bytes sent in a ns: 10 Gbit/s

	// A frame is an RPC with an answer. Its items are decoded, and their results encoded.
	rpcTime, rpcByteTime = 30_000, 1.7 // ns, ns a byte
	rpcItemTime          = 200         // ns
	// The leader looks for the sender in a copy of the list of members.
	memberTime = 140 // ns a member
	// Each follower gets an entry in a message of its own.
	appendTime, appendByteTime = 20_000, 0.5
	// An entry is synced to disk at the leader, and then at the followers. diskByteTime and
	// half of diskTime are the CPU time of bbolt.
	diskTime, diskByteTime = 400_000, 6
	// Entries are applied one after the other. BenchmarkScale also measures the real time:
	// apply-ns.
	applyBatchTime, applyItemTime = 1_000, 700

	// entryBytes is the largest size of all frames in one entry, as in package cluster.
	entryBytes = 1 << 20

	// entryHead and batchHead are what an entry has besides the bytes of its frames, for itself and for each frame.
	entryHead, batchHead = 24, 3

	// messageBytes is the overhead of one message.
	messageBytes = 200
)

// scaleLeader is the leader of a fleet: the frames that wait, one log entry in flight, and
// the state machine.
type scaleLeader struct {
	f       *fleet
	state   *quota.State
	batches []scaleBatch // wait for the next entry
	busy    bool
	// changes lists all counters that entered a phase. Followers know the first told of
	// them.
	changes []quota.Info
	told    int
	buf     []byte
}

// scaleBatch is a frame at the leader. answer is called at the sender.
type scaleBatch struct {
	from     *scaleNode
	bytes    []byte
	response func(quota.Result)
}

func (l *scaleLeader) init(f *fleet) {
	l.f, l.state = f, newState()
	l.state.Advance(scaleEpoch)
	l.state.BeginBatches(f.params())
	l.state.SetMembers(f.spec.nodes)
	f.spec.limits(f.windows.limits(), setting(l.state))
}

// node returns the leading node.
func (l *scaleLeader) node() *scaleNode { return l.f.nodes[0] }

// receive accepts a frame.
func (l *scaleLeader) receive(batch scaleBatch) {
	if batch.from != l.node() {
		l.f.in += uint64(len(batch.bytes)) + messageBytes
	}
	l.f.batches++
	l.batches = append(l.batches, batch)
	l.propose()
}

// propose makes an entry of the waiting frames, if none is in flight.
func (l *scaleLeader) propose() {
	if l.busy || len(l.batches) == 0 {
		return
	}
	l.busy = true
	l.announce() // an entry also tells the followers what was committed before
	batches := l.take()
	e := scaleEntry{begun: l.f.now, stamp: scaleEpoch + l.f.now/ms, batches: batches, followers: l.f.spec.nodes - 1, bytes: entryHead}
	for _, batch := range batches {
		e.bytes += len(batch.bytes) + batchHead
	}
	follower := l.f.nodes[len(l.f.nodes)-1]
	e.commit = l.f.now + 2*e.diskTime() + appendTime + l.f.way(l.node(), follower) + l.f.way(follower, l.node())
	l.f.after(e.commit-l.f.now, func() { l.commit(e) })
}

// take removes and returns the frames of the next entry.
func (l *scaleLeader) take() []scaleBatch {
	n, size := 0, 0
	for n < len(l.batches) && (n == 0 || size+len(l.batches[n].bytes) <= entryBytes) {
		size += len(l.batches[n].bytes)
		n++
	}
	batches := l.batches[:n:n]
	l.batches = l.batches[n:]
	return batches
}

// announce lets the followers apply what is committed.
func (l *scaleLeader) announce() {
	if l.told == len(l.changes) {
		return
	}
	l.told = len(l.changes)
	for _, n := range l.f.nodes[1:] {
		changes := l.told
		l.f.after(l.f.way(l.node(), n), func() { n.hear(changes) })
	}
}

// commit applies an entry and answers its frames.
func (l *scaleLeader) commit(e scaleEntry) {
	began := time.Now()
	l.state.Advance(e.stamp)
	l.state.BeginTerm(1)
	l.state.BeginBatches(l.f.params())
	results := make([]quota.Result, len(e.batches))
	for i := range e.batches {
		batch, err := quota.DecodeBatch(e.batches[i].bytes, quota.Third)
		if err != nil {
			panic(err)
		}
		e.items += len(batch.Returns) + len(batch.Reports) + len(batch.Takes) + len(batch.Charges)
		results[i] = l.state.Apply(batch)
	}
	l.f.applied(time.Since(began), &e)
	l.heed(e)
	for i := range results {
		e.batchBytes += len(e.batches[i].bytes)
		if e.batches[i].from != l.node() {
			l.buf = results[i].Append(l.buf[:0])
			e.resultBytes += len(l.buf) + messageBytes
		}
	}
	l.f.count(&e)
	l.f.after(e.done()-l.f.now, func() {
		l.busy = false
		for i := range e.batches {
			from := e.batches[i].from
			l.f.after(l.f.way(l.node(), from), func() { e.batches[i].response(results[i]) })
		}
		l.propose()
	})
}

// heed notes the phases that an entry has changed. The followers learn of them with the
// next entry, or after a pause if there is none.
func (l *scaleLeader) heed(e scaleEntry) {
	news := l.state.TakeChanges()
	if len(news) == 0 {
		return
	}
	l.f.windows.entered(e.commit, news)
	l.changes = append(l.changes, news...)
	l.node().hear(len(l.changes))
	idle := 20*ms + l.f.rng.Int64N(20*ms) // one to two times Raft's commit timeout
	l.f.after(idle, l.announce)
}

// scaleEntry is a log entry of the leader.
type scaleEntry struct {
	begun, commit, stamp int64
	batches              []scaleBatch
	followers            int
	// items is the number of items in the frames. batchBytes and resultBytes are the sizes
	// of the frames and of their results.
	items                          int
	bytes, batchBytes, resultBytes int
}

func (e *scaleEntry) diskTime() int64 { return diskTime + diskByteTime*int64(e.bytes) }

func (e *scaleEntry) applyTime() int64 {
	return applyBatchTime*int64(len(e.batches)) + applyItemTime*int64(e.items)
}

// out returns the number of bytes that the leader sends for the entry.
func (e *scaleEntry) out() int { return e.followers*(e.bytes+messageBytes) + e.resultBytes }

// cpu returns the time that the leader's cores work on the entry, in ns.
func (e *scaleEntry) cpu() int64 {
	rpc := float64(rpcTime+memberTime*(e.followers+1))*float64(len(e.batches)) + rpcByteTime*float64(e.batchBytes+e.resultBytes) + rpcItemTime*float64(e.items)
	appends := float64(e.followers) * (appendTime + appendByteTime*float64(e.bytes))
	return int64(rpc+appends) + e.diskTime() - diskTime/2 + e.applyTime()
}

// bounds returns when the entry is done, as limited by its own path, by the leader's cores,
// and by the leader's network. Only one entry is in flight, so the latest of the three
// starts the next entry.
func (e *scaleEntry) bounds() (path, cores, wire int64) {
	return e.commit + e.applyTime(), e.begun + e.cpu()/leaderCores, e.begun + int64(float64(e.out())/leaderWire)
}

func (e *scaleEntry) done() int64 {
	path, cores, wire := e.bounds()
	return max(path, cores, wire)
}
