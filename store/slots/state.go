// Package slots is the state machine that shares the places of calls in flight between the nodes.
//
// A condition has a number of places. A node holds some of them, and each call that runs at the node
// uses one. The nodes together never hold more than the maximum, so they never run more calls. The log
// contains what each node holds, and which nodes wait for more.
//
// As package quota, the package is pure: replicas that apply the same commands have equal states.
// See cluster/concurrency/DESIGN.md.
package slots

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/tidwall/btree"

	"github.com/tollgate/tollgate/store/quota"
)

// State is who holds which places. It is not safe for concurrent use. The trees contain values that never
// change, so that Clone costs nearly nothing.
type State struct {
	now      int64  // cluster time, ms
	step     uint64 // number of changes
	lastID   uint64
	rules    *btree.Map[uint64, *Rule]
	domains  *btree.Map[string, []*Rule]
	counters *btree.BTreeG[semaphore]
	sessions *btree.Map[string, session]
	// changed lists the counters that have changed since TakeChanges.
	changed []quota.ID
	// limitsGrants is true from feature level 7 on; see LimitGrants.
	limitsGrants bool
}

// session is what the state knows of a node's process.
type session struct {
	incarnation, seq uint64
	heard            int64 // cluster time of the newest frame
}

// silent is how long a node may say nothing before its calls lose their turn, in ms. A process that stands
// still must not get places that it cannot use.
const silent = 3000

// A node with an unconfirmed grant may be paused, so it gets nothing more until it reports again. A healthy node
// reports within a round trip, and must not lose its turn in the meantime. Both values are in ms.
const (
	// confirmTimeout is how long free slots are set aside for such a node.
	confirmTimeout = 100
	// confirmSlack is how much longer its requests must have waited than the next node's for that to
	// happen. Without it, slots would be idle for a round trip even when requests take no longer than that.
	confirmSlack = 20
)

// semaphore is who uses the places of a condition, or of one caller.
type semaphore struct {
	id quota.ID
	// limitValue is the maximum that the caller's plan gives; 0 is the maximum of the condition.
	limitValue uint32
	shares     []share // by node
}

// share is what one node holds of a counter, and what it waits for.
type share struct {
	node string
	held uint32
	// want is the number of calls that wait at the node. since is the cluster time at which the first of
	// them began to wait, and next the same for the second one.
	want        uint32
	since, next int64
	// asked is the step at which another node has asked whether this node has places that no call uses; 0 if
	// the node has answered.
	asked uint64
	// unconfirmed is true if the node has been granted slots since it last reported on this counter. granted is the
	// cluster time of that grant.
	unconfirmed bool
	granted     int64
}

// NewState returns an empty state.
func NewState() *State {
	return &State{
		rules: btree.NewMap[uint64, *Rule](0), domains: btree.NewMap[string, []*Rule](0), sessions: btree.NewMap[string, session](0),
		counters: btree.NewBTreeGOptions(func(a, b semaphore) bool { return compare(a.id, b.id) < 0 }, btree.Options{NoLocks: true}),
	}
}

func compare(a, b quota.ID) int {
	return cmp.Or(cmp.Compare(a.Rule, b.Rule), strings.Compare(string(a.Caller[:]), string(b.Caller[:])))
}

// Clone returns a copy. Either one may change without the other.
func (s *State) Clone() *State {
	return &State{s.now, s.step, s.lastID, s.rules.Copy(), s.domains.Copy(), s.counters.Copy(), s.sessions.Copy(), nil, s.limitsGrants}
}

// LimitGrants enables the rule of feature level 7 that a node has at most one unconfirmed grant per counter.
// Snapshots do not record it, so the store calls it before every entry of that level.
func (s *State) LimitGrants() { s.limitsGrants = true }

// Advance moves cluster time forward to t. An earlier t changes nothing.
func (s *State) Advance(t int64) { s.now = max(s.now, t) }

// Apply applies a frame. A frame that comes again changes nothing.
func (s *State) Apply(f *Batch) Result {
	ses, _ := s.sessions.Get(f.Node)
	switch {
	case f.Incarnation > ses.incarnation: // the process before has ended, and its calls with it
		s.free(f.Node)
	case f.Incarnation < ses.incarnation || f.Seq < ses.seq:
		return Result{Stale: true}
	case f.Seq == ses.seq:
		return s.respond(f)
	}
	s.step++
	s.sessions.Set(f.Node, session{f.Incarnation, f.Seq, s.now})
	for _, item := range f.Items {
		if r, ok := s.rules.Get(item.Counter.Rule); ok {
			s.put(s.take(s.counter(item.Counter), f.Node, item, r))
		}
	}
	return s.respond(f)
}

// respond tells a node what it holds now. Since the frame, it can only have got more.
func (s *State) respond(f *Batch) Result {
	res := Result{Infos: make([]Info, len(f.Items))}
	for i, item := range f.Items {
		res.Infos[i] = s.Info(f.Node, item.Counter)
	}
	return res
}

func (s *State) counter(id quota.ID) semaphore {
	if c, ok := s.counters.Get(semaphore{id: id}); ok {
		return c
	}
	return semaphore{id: id}
}

// put stores a counter, unless nobody uses it.
func (s *State) put(c semaphore) {
	if len(c.shares) == 0 {
		s.counters.Delete(c)
	} else {
		s.counters.Set(c)
	}
	s.changed = append(s.changed, c.id)
}

// eachOf visits the counters of a rule. visit may change them.
func (s *State) eachOf(rule uint64, visit func(semaphore)) {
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

// Free frees the places of a process that has ended, or that has ended its calls because the cluster
// has not heard it. It does nothing if the process has been heard since.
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
		s.put(s.share(c, r, ""))
	}
	return true
}

// take applies what a node says of a counter.
func (s *State) take(c semaphore, node string, item Item, r *Rule) semaphore {
	c.limitValue = item.LimitValue
	c.shares = slices.Clone(c.shares)
	i, ok := slices.BinarySearchFunc(c.shares, node, func(sh share, node string) int { return strings.Compare(sh.node, node) })
	if !ok {
		c.shares = slices.Insert(c.shares, i, share{node: node})
	}
	own := &c.shares[i]
	own.held = min(own.held, item.Keep)
	own.want, own.since, own.next = item.Want, s.now-int64(item.Waited), s.now-int64(item.Next)
	own.unconfirmed, own.granted = false, 0 // Keep either includes the grant or returns it
	if item.Step >= own.asked {
		own.asked = 0
	}
	c = s.share(c, r, node)
	if c.waits(node) {
		for i := range c.shares {
			if sh := &c.shares[i]; sh.node != node && sh.held > 0 && item.Ask {
				sh.asked = s.step
			}
		}
	}
	if i, ok := c.find(node); ok && !slices.ContainsFunc(c.shares, s.waits) {
		c.shares[i].held += min(item.Spare, (c.free(r)+1)/2)
	}
	return c
}

// waits reports whether a node waits for places.
func (s *State) waits(sh share) bool {
	ses, _ := s.sessions.Get(sh.node)
	overdue := sh.unconfirmed && s.now-sh.granted > confirmTimeout
	return sh.want > 0 && s.now-ses.heard <= silent && !overdue
}

// turn returns the time by which waiting nodes are ordered.
func (sh share) turn() int64 {
	if sh.unconfirmed {
		return sh.since + confirmSlack
	}
	return sh.since
}

func (c semaphore) find(node string) (int, bool) {
	return slices.BinarySearchFunc(c.shares, node, func(sh share, node string) int { return strings.Compare(sh.node, node) })
}

func (c semaphore) waits(node string) bool {
	i, ok := c.find(node)
	return ok && c.shares[i].want > 0
}

// max returns the maximum of the counter.
func (c semaphore) max(r *Rule) uint32 {
	if c.limitValue > 0 {
		return c.limitValue
	}
	return uint32(min(r.Max, math.MaxUint32))
}

// free returns the number of places that no node holds.
func (c semaphore) free(r *Rule) uint32 {
	held := uint32(0)
	for _, sh := range c.shares {
		held += sh.held
	}
	return c.max(r) - min(c.max(r), held)
}

// share gives the free places to the nodes whose first call has waited longest. The state knows how long the
// first two calls of each node have waited. The others have come evenly since then, as far as it knows.
//
// reporter is the node whose frame is being applied, if any. It is evidently running, so its grant may have any
// size, whereas other nodes get a single slot.
func (s *State) share(c semaphore, r *Rule, reporter string) semaphore {
	c.shares = slices.Clone(c.shares)
	var responded *share
	for free := c.free(r); free > 0; free-- {
		var first *share
		for i := range c.shares {
			if sh := &c.shares[i]; s.waits(*sh) && (first == nil || sh.turn() < first.turn()) {
				first = sh
			}
		}
		if first == nil || first.unconfirmed {
			break
		}
		if first.node == reporter {
			responded = first
		} else {
			s.awaitConfirmation(first)
		}
		first.held++
		first.want--
		first.since = first.next
		first.next += max(0, s.now-first.next) / int64(first.want+1)
	}
	if responded != nil {
		s.awaitConfirmation(responded)
	}
	return c.tidy()
}

// awaitConfirmation records that a node has been granted slots.
func (s *State) awaitConfirmation(sh *share) {
	if s.limitsGrants {
		sh.unconfirmed, sh.granted = true, s.now
	}
}

// tidy removes the shares of nodes that neither hold places nor wait for some.
func (c semaphore) tidy() semaphore {
	c.shares = slices.DeleteFunc(c.shares, func(sh share) bool { return sh.held == 0 && sh.want == 0 })
	return c
}

// Rule is a deployed condition.
type Rule struct {
	ID     uint64
	Domain string
	quota.Limit
	// Seed is the seed of the callers' digests.
	Seed quota.Seed
}

// Split parts the conditions of calls in flight from those of quotas. Both keep their order.
func Split(all []quota.Limit) (inFlight, quotas []quota.Limit) {
	for _, c := range all {
		if c.InFlight {
			inFlight = append(inFlight, c)
		} else {
			quotas = append(quotas, c)
		}
	}
	return inFlight, quotas
}

// SetLimits deploys the conditions of a domain. A condition that had the same name before keeps
// its counters. New rules mix salt into their seeds.
func (s *State) SetLimits(domain string, limits []quota.Limit, salt string) {
	old, _ := s.domains.Delete(domain)
	if len(old) == 0 && len(limits) == 0 {
		return
	}
	s.step++
	kept := map[quota.LimitName]*Rule{}
	for _, r := range old {
		kept[r.Name()] = r
	}
	var list []*Rule
	for _, c := range limits {
		r := &Rule{Domain: domain, Limit: c}
		if before := kept[c.Name()]; before != nil {
			r.ID, r.Seed = before.ID, before.Seed
			delete(kept, c.Name())
		} else {
			s.lastID++
			r.ID = s.lastID
			sum := sha256.Sum256(binary.BigEndian.AppendUint64([]byte(salt+" places "), r.ID))
			r.Seed = quota.Seed(sum[:len(r.Seed)])
		}
		list = append(list, r)
		s.rules.Set(r.ID, r)
		s.eachOf(r.ID, func(c semaphore) { s.put(s.share(c, r, "")) }) // the maximum may have changed
	}
	for _, r := range kept {
		s.rules.Delete(r.ID)
		s.eachOf(r.ID, func(c semaphore) {
			s.counters.Delete(c)
			s.changed = append(s.changed, c.id)
		})
	}
	if len(list) > 0 {
		s.domains.Set(domain, list)
	}
}

// Rules lists the conditions of a domain in the order of its document.
func (s *State) Rules(domain string) []Rule {
	known, _ := s.domains.Get(domain)
	list := make([]Rule, len(known))
	for i, r := range known {
		list[i] = *r
	}
	return list
}

// Domains lists the domains with conditions, sorted.
func (s *State) Domains() []string { return s.domains.Keys() }

// Replace takes over the conditions of a backup, with new IDs. Running calls do not count on them. What
// this state knows about nodes stays.
func (s *State) Replace(from *State, salt string) {
	for _, domain := range s.Domains() {
		s.SetLimits(domain, nil, salt)
	}
	from.domains.Scan(func(domain string, rules []*Rule) bool {
		limits := make([]quota.Limit, len(rules))
		for i, r := range rules {
			limits[i] = r.Limit
		}
		s.SetLimits(domain, limits, salt)
		return true
	})
}

// Request asks for a place in each InFlight condition that applies to a call.
type Request struct {
	// Domain, Endpoint, Product, Caller and ProductCaller are as in quota.Call. The callers are only
	// used until Enter returns.
	Domain, Endpoint, Product string
	Caller, ProductCaller     quota.Caller
	// Gone is closed when the client has left: the call then stops waiting. It may be nil.
	Gone <-chan struct{}
	// End closes the connection to the backend, because the call has lost its place: the cluster no
	// longer hears this node. End may come at any time between Enter and Leave, from another
	// goroutine. It must not block.
	End func()
}

// Verdict says whether a call may run.
type Verdict struct {
	Admitted bool
	// Pass is what an admitted call holds; nil if no condition applies.
	Pass Pass
	// Waited is how long the call has waited for its places.
	Waited time.Duration
	// Rejected is the condition that has refused the call, and Level what it belongs to.
	Rejected *quota.Limit
	Level    quota.Level
	// RetryAfter is when a refused call may try again.
	RetryAfter time.Duration
	// Shadowed is true if a shadow condition would have refused the call.
	Shadowed bool
}

// Pass is the places of a running call.
type Pass interface {
	// Leave frees the places. The call's connection to the backend must be idle or closed. Leave must
	// be called once, and does not block.
	Leave()
}

// Use is how a node uses one counter: the places of all calls, or of one caller.
type Use struct {
	Limit quota.LimitName
	// Caller is the caller's name, or its digest if the condition counts by something else than the
	// consumer or a label. It is empty for a condition without By.
	Caller string
	// Max is the maximum for this caller.
	Max uint64
	// Running is the number of calls that run at this node, and Waiting the number that wait.
	Running, Waiting int
	// Waited is how long the first waiting call has waited.
	Waited time.Duration
}
