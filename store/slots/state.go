// Package slots implements the replicated state machine behind cluster-wide concurrency limits. It is
// essentially a distributed counting semaphore.
//
// A limit of N provides N slots, which the state machine allocates to nodes. Every in-flight request occupies
// one of its node's slots, and because the total allocation never exceeds N, neither does the number of
// requests. The Raft log records each node's allocation and which nodes are waiting for more.
//
// Like package quota, this package is deterministic: replicas that apply the same commands end up in the same
// state. See cluster/concurrency/DESIGN.md.
package slots

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"math"
	"slices"
	"strings"

	"github.com/tidwall/btree"

	"github.com/tollgate/tollgate/store/quota"
)

// State records the allocation of slots to nodes. It is not safe for concurrent use. Values in its trees are
// immutable, which makes Clone cheap.
type State struct {
	now      int64  // cluster time, in ms
	step     uint64 // incremented by every change
	lastID   uint64
	rules    *btree.Map[uint64, *Rule]
	owners   *btree.Map[string, []*Rule]
	counters *btree.BTreeG[semaphore]
	sessions *btree.Map[string, session]
	// changed lists the counters that have changed since TakeChanges.
	changed []quota.ID
	// limitsGrants is true from feature level 7 on; see LimitGrants.
	limitsGrants bool
}

// session tracks a node's current process.
type session struct {
	incarnation, seq uint64
	heard            int64 // cluster time of the latest batch
}

// silenceTimeout is how long a node can go without reporting before it loses its position in the queue, in ms. This
// keeps a paused process from being granted slots that it can't use.
const silenceTimeout = 3000

// A node with an unconfirmed grant may be paused, so it gets nothing more until it reports again. A healthy node
// reports within a round trip, and must not lose its turn in the meantime. Both values are in ms.
const (
	// confirmTimeout is how long free slots are set aside for such a node.
	confirmTimeout = 100
	// confirmSlack is a condition for setting slots aside: the node must be ahead of the next node in line by
	// at least this much waiting time. Without it, slots would sit idle for a round trip even when requests
	// take no longer than that.
	confirmSlack = 20
)

// semaphore tracks the slots of one limit, or of one caller within a limit.
type semaphore struct {
	id quota.ID
	// limitValue is the limit from the caller's plan, or 0 to use the rule's default.
	limitValue uint32
	shares     []share // sorted by node
}

// share is one node's allocation and demand for a counter.
type share struct {
	node string
	held uint32
	// want is the number of requests waiting on the node. The first of them started waiting at the cluster time
	// in since, and the second at the time in next.
	want        uint32
	since, next int64
	// asked is the step at which this node was asked to release its idle slots, or 0 if it has responded.
	asked uint64
	// unconfirmed is true if the node has been granted slots since it last reported on this counter. The
	// granted field is the cluster time of that grant.
	unconfirmed bool
	granted     int64
}

// NewState returns an empty state.
func NewState() *State {
	return &State{
		rules:    btree.NewMap[uint64, *Rule](0),
		owners:   btree.NewMap[string, []*Rule](0),
		sessions: btree.NewMap[string, session](0),
		counters: btree.NewBTreeGOptions(func(a, b semaphore) bool {
			return compareIDs(a.id, b.id) < 0
		}, btree.Options{NoLocks: true}),
	}
}

func compareIDs(a, b quota.ID) int {
	return cmp.Or(cmp.Compare(a.Rule, b.Rule), strings.Compare(string(a.Caller[:]), string(b.Caller[:])))
}

// Clone returns an independent copy.
func (s *State) Clone() *State {
	return &State{
		now:          s.now,
		step:         s.step,
		lastID:       s.lastID,
		rules:        s.rules.Copy(),
		owners:       s.owners.Copy(),
		counters:     s.counters.Copy(),
		sessions:     s.sessions.Copy(),
		limitsGrants: s.limitsGrants,
	}
}

// LimitGrants restricts each node to one unconfirmed grant per counter, as feature level 7 requires. Snapshots
// do not record this setting, so the store calls LimitGrants before every entry at that level.
func (s *State) LimitGrants() { s.limitsGrants = true }

// Advance moves cluster time forward to t. It ignores earlier times.
func (s *State) Advance(t int64) { s.now = max(s.now, t) }

// Apply applies a batch. Applying the same batch again has no effect.
func (s *State) Apply(batch *Batch) Result {
	ses, _ := s.sessions.Get(batch.Node)
	switch {
	case batch.Incarnation > ses.incarnation: // the previous process has exited, along with its requests
		s.free(batch.Node)
	case batch.Incarnation < ses.incarnation || batch.Seq < ses.seq:
		return Result{Stale: true}
	case batch.Seq == ses.seq:
		return s.respond(batch)
	}

	s.step++
	s.sessions.Set(batch.Node, session{batch.Incarnation, batch.Seq, s.now})
	for _, item := range batch.Items {
		if r, ok := s.rules.Get(item.Counter.Rule); ok {
			c := s.applyItem(s.counter(item.Counter), batch.Node, item, r)
			s.put(c)
		}
	}
	return s.respond(batch)
}

// respond returns the node's current allocation, which can only have grown since the batch was first applied.
func (s *State) respond(batch *Batch) Result {
	res := Result{Infos: make([]Info, len(batch.Items))}
	for i, item := range batch.Items {
		res.Infos[i] = s.Info(batch.Node, item.Counter)
	}
	return res
}

func (s *State) counter(id quota.ID) semaphore {
	if c, ok := s.counters.Get(semaphore{id: id}); ok {
		return c
	}
	return semaphore{id: id}
}

// put stores a counter, or deletes it if it is unused.
func (s *State) put(c semaphore) {
	if len(c.shares) == 0 {
		s.counters.Delete(c)
	} else {
		s.counters.Set(c)
	}
	s.changed = append(s.changed, c.id)
}

// eachCounter calls visit for each of a rule's counters. visit may modify the state.
func (s *State) eachCounter(rule uint64, visit func(semaphore)) {
	var list []semaphore
	s.counters.Ascend(semaphore{id: quota.ID{Rule: rule}}, func(c semaphore) bool {
		if c.id.Rule == rule {
			list = append(list, c)
		}
		return c.id.Rule == rule
	})

	for _, c := range list {
		visit(c)
	}
}

// Free frees the slots of a process that has exited or whose lease has expired. It does nothing if the process
// has sent another batch in the meantime.
func (s *State) Free(p Process) (freed bool) {
	if ses, _ := s.sessions.Get(p.Node); ses.incarnation != p.Incarnation || ses.seq != p.Seq {
		return false
	}
	return s.free(p.Node)
}

// Forget removes a node that has left the cluster.
func (s *State) Forget(node string) {
	s.free(node)
	s.sessions.Delete(node)
}

func (s *State) free(node string) (freed bool) {
	var list []semaphore
	s.counters.Scan(func(c semaphore) bool {
		if slices.ContainsFunc(c.shares, func(sh share) bool { return sh.node == node }) {
			list = append(list, c)
		}
		return true
	})
	if len(list) == 0 {
		return false
	}

	s.step++
	for _, c := range list {
		c.shares = slices.DeleteFunc(slices.Clone(c.shares), func(sh share) bool { return sh.node == node })
		r, _ := s.rules.Get(c.id.Rule)
		s.put(s.allocate(c, r, ""))
	}
	return true
}

// applyItem applies a node's report on one counter.
func (s *State) applyItem(c semaphore, node string, item Item, r *Rule) semaphore {
	c.limitValue = item.LimitValue
	c.shares = slices.Clone(c.shares)
	i, ok := c.find(node)
	if !ok {
		c.shares = slices.Insert(c.shares, i, share{node: node})
	}

	reporter := &c.shares[i]
	reporter.held = min(reporter.held, item.Keep)
	reporter.want = item.Want
	reporter.since = s.now - int64(item.Waited)
	reporter.next = s.now - int64(item.Next)
	reporter.unconfirmed = false // Keep either includes the grant or returns it
	reporter.granted = 0
	if item.Step >= reporter.asked {
		reporter.asked = 0
	}

	c = s.allocate(c, r, node)
	if c.waits(node) { // on request, ask the other holders to release their idle slots
		for i := range c.shares {
			if sh := &c.shares[i]; sh.node != node && sh.held > 0 && item.Ask {
				sh.asked = s.step
			}
		}
	}

	// If no node is waiting, the reporter may have up to half of the free slots for its future requests.
	if i, ok := c.find(node); ok && !slices.ContainsFunc(c.shares, s.isEligible) {
		c.shares[i].held += min(item.Spare, (c.free(r)+1)/2)
	}
	return c
}

// isEligible reports whether a node is waiting and eligible for slots.
func (s *State) isEligible(sh share) bool {
	ses, _ := s.sessions.Get(sh.node)
	overdue := sh.unconfirmed && s.now-sh.granted > confirmTimeout
	return sh.want > 0 && s.now-ses.heard <= silenceTimeout && !overdue
}

// queuedAt returns the time by which waiting nodes are ordered.
func (sh share) queuedAt() int64 {
	if sh.unconfirmed {
		return sh.since + confirmSlack
	}
	return sh.since
}

func (s semaphore) find(node string) (int, bool) {
	return slices.BinarySearchFunc(s.shares, node, func(sh share, node string) int {
		return strings.Compare(sh.node, node)
	})
}

func (s semaphore) waits(node string) bool {
	i, ok := s.find(node)
	return ok && s.shares[i].want > 0
}

// max returns the counter's limit.
func (s semaphore) max(r *Rule) uint32 {
	if s.limitValue > 0 {
		return s.limitValue
	}
	return uint32(min(r.Max, math.MaxUint32))
}

// free returns the number of unallocated slots.
func (s semaphore) free(r *Rule) uint32 {
	held := uint32(0)
	for _, sh := range s.shares {
		held += sh.held
	}
	return s.max(r) - min(s.max(r), held)
}

// allocate allocates the free slots to the nodes whose requests have waited longest. Nodes report wait times only
// for their first two requests, so the rest are assumed to have arrived at even intervals.
//
// The reporter argument is the node whose batch is being applied, if any. That node is evidently running, so
// its grant may have any size, whereas other nodes get a single slot.
func (s *State) allocate(c semaphore, r *Rule, reporter string) semaphore {
	c.shares = slices.Clone(c.shares)
	var grantedReporter *share
	for free := c.free(r); free > 0; free-- {
		var first *share
		for i := range c.shares {
			if sh := &c.shares[i]; s.isEligible(*sh) && (first == nil || sh.queuedAt() < first.queuedAt()) {
				first = sh
			}
		}
		// If the first node in line has yet to confirm a grant, the free slots stay set aside for it; see confirmTimeout.
		if first == nil || first.unconfirmed {
			break
		}

		if first.node == reporter {
			grantedReporter = first
		} else {
			s.awaitConfirmation(first)
		}

		first.held++
		first.want--
		first.since = first.next
		first.next += max(0, s.now-first.next) / int64(first.want+1)
	}

	if grantedReporter != nil {
		s.awaitConfirmation(grantedReporter)
	}
	return c.withoutEmptyShares()
}

// awaitConfirmation records that a node has been granted slots.
func (s *State) awaitConfirmation(sh *share) {
	if s.limitsGrants {
		sh.unconfirmed = true
		sh.granted = s.now
	}
}

// withoutEmptyShares removes the shares of nodes that neither hold nor want slots.
func (s semaphore) withoutEmptyShares() semaphore {
	s.shares = slices.DeleteFunc(s.shares, func(sh share) bool { return sh.held == 0 && sh.want == 0 })
	return s
}

// Rule is a deployed concurrency limit.
type Rule struct {
	ID    uint64
	Owner string
	quota.Limit
	// Seed salts the callers' digests.
	Seed quota.Seed
}

// Split separates concurrency limits from quotas, preserving their order.
func Split(all []quota.Limit) (inFlight, quotas []quota.Limit) {
	for _, limit := range all {
		if limit.InFlight {
			inFlight = append(inFlight, limit)
		} else {
			quotas = append(quotas, limit)
		}
	}
	return inFlight, quotas
}

// SetLimits deploys an API's concurrency limits. A limit whose name is unchanged keeps its counters, and new
// limits derive their seeds from salt.
func (s *State) SetLimits(owner string, limits []quota.Limit, salt string) {
	old, _ := s.owners.Delete(owner)
	if len(old) == 0 && len(limits) == 0 {
		return
	}

	s.step++
	unmatched := map[quota.LimitName]*Rule{}
	for _, r := range old {
		unmatched[r.Name()] = r
	}

	var list []*Rule
	for _, limit := range limits {
		r := &Rule{Owner: owner, Limit: limit}
		if before := unmatched[limit.Name()]; before != nil {
			r.ID = before.ID
			r.Seed = before.Seed
			delete(unmatched, limit.Name())
		} else {
			s.lastID++
			r.ID = s.lastID
			sum := sha256.Sum256(binary.BigEndian.AppendUint64([]byte(salt+" places "), r.ID))
			r.Seed = quota.Seed(sum[:len(r.Seed)])
		}

		list = append(list, r)
		s.rules.Set(r.ID, r)
		s.eachCounter(r.ID, func(c semaphore) { s.put(s.allocate(c, r, "")) }) // the limit may have changed
	}

	for _, r := range unmatched {
		s.rules.Delete(r.ID)
		s.eachCounter(r.ID, func(c semaphore) {
			s.counters.Delete(c)
			s.changed = append(s.changed, c.id)
		})
	}
	if len(list) > 0 {
		s.owners.Set(owner, list)
	}
}

// Rules returns an API's concurrency limits in document order.
func (s *State) Rules(owner string) []Rule {
	known, _ := s.owners.Get(owner)
	list := make([]Rule, len(known))
	for i, r := range known {
		list[i] = *r
	}
	return list
}

// Owners returns the names of the APIs with concurrency limits, sorted.
func (s *State) Owners() []string { return s.owners.Keys() }

// Replace replaces the limits with those from a backup. They get new IDs, so requests that are already in
// flight don't count against them. Node sessions are kept.
func (s *State) Replace(from *State, salt string) {
	for _, owner := range s.Owners() {
		s.SetLimits(owner, nil, salt)
	}

	from.owners.Scan(func(owner string, rules []*Rule) bool {
		limits := make([]quota.Limit, len(rules))
		for i, r := range rules {
			limits[i] = r.Limit
		}
		s.SetLimits(owner, limits, salt)
		return true
	})
}
