package quota

import (
	"maps"
	"slices"

	"github.com/tidwall/btree"
)

// Version selects the batch encoding and the behavior of Apply, which may change only with a new version. Each
// feature level maps to one version.
type Version uint8

const (
	// VersionInitial supports only limit-wide counters, and identifies a window by its start time.
	VersionInitial Version = 1
	// VersionCallers is the version for feature level 3. It adds callers, costs, reservations and adjustments.
	VersionCallers Version = 3
	// VersionCommonLeases is the version for feature level 6. It adds common leases, and reopens an exhausted window when a
	// deploy raises its limit. It uses VersionCallers's encodings with more flags.
	VersionCommonLeases Version = 4
	// VersionCaps is the version for feature level 7. Under a shared quota, it rejects requests only once every
	// region has reported having no units left. It also adds Limit.AdmittedOnly, Limit.Except, Take.Singles,
	// bulk leases and spending caps.
	VersionCaps Version = 5
	// VersionBudgets is the version for feature level 8. It keeps books on allowances, counts the reservations of silent
	// nodes as lost, and remembers the top-ups of deleted consumers. It adds statuses, waits, overrides and budgets.
	VersionBudgets Version = 6
	// VersionRefunds is the version for feature level 9. It keeps a removed limit for an hour, so that late corrections are
	// still recorded. Alerts follow settled usage, callers can leave the overflow counter, and grants show adjustments.
	// Windows list and refund their losses, and leases on limits in dollars are bounded.
	VersionRefunds Version = 7

	// VersionLatest is the version for the highest feature level that this release supports.
	VersionLatest = VersionRefunds
)

// encoding returns the version whose encoding v uses.
func (v Version) encoding() Version { return min(v, VersionCallers) }

// State holds all counters, along with the sessions that make each batch apply exactly once. It is not safe for
// concurrent use.
type State struct {
	version  Version
	now      int64
	entries  uint64 // the number of applied entries that count toward drainEntries
	terms    terms
	params   Params
	members  int
	lastID   uint64
	windowID int64  // the latest window ID issued
	forgets  uint64 // the number of members that have left
	// recorded is the last window ID issued before feature level 6. Windows with this ID or a lower one have no
	// tally.
	recorded int64

	regions    regions
	owners     btree.Map[string, *ownerRules]
	rules      map[uint64]*rule // across all APIs
	sessions   map[string]*session
	signatures usedSignatures
	balances   balances
	// calendar orders the rules with calendar windows by window end, and sweep orders per-caller rules by their
	// earliest window end. Both are derived from rules.
	calendar, sweep *btree.BTreeG[ruleEnd]
	// ended holds the windows that are waiting to be recorded. Two indexes are derived from the state: checks
	// orders those windows by their next check, and closings orders rules by when the window of their
	// limit-wide counter or overflow counter ends. The retired map keeps removed rules until their windows are
	// recorded and their grace period is over.
	ended    *btree.BTreeG[*ended]
	checks   *btree.BTreeG[endedCheck]
	closings *btree.BTreeG[ruleEnd]
	retired  map[uint64]*rule
	// retiring holds the IDs of the retired rules that may still have callers or bulk leases, so that a log entry doesn't
	// have to visit the others. It is derived from retired.
	retiring map[uint64]struct{}
	// bulk lists the IDs of the rules that may have bulk leases, in ascending order. It is derived from rules and
	// retired.
	bulk []uint64
	// epoch counts snapshots. Data from an earlier epoch may be shared with a snapshot, so it is copied before
	// it is changed.
	epoch uint64

	spares spares
	// changed and events collect the results for TakeChanges and TakeEvents. They are not replicated state.
	changed []Info
	events  []Event
	// records collects the results for TakeRecords, which are the same on every replica.
	records []Record
}

// session remembers a node's latest batch, so that a retry is not applied twice.
type session struct {
	incarnation uint64
	forgets     uint64 // State.forgets when the session began
	seq         uint64
	result      Result
	// heard is the cluster time of the latest batch or new term, and silent is set once that was too long ago. Both need
	// VersionBudgets.
	heard  int64
	silent bool
}

// NewState returns an empty state.
func NewState() *State {
	endings := func() *btree.BTreeG[ruleEnd] {
		return btree.NewBTreeGOptions(ruleEnd.before, btree.Options{NoLocks: true})
	}

	return &State{
		version: VersionInitial,
		params: Params{
			LeaseMillis:     DefaultLeaseMillis,
			LongLeaseMillis: DefaultLongLeaseMillis,
			MinLease:        DefaultMinLease,
		},
		rules:      map[uint64]*rule{},
		sessions:   map[string]*session{},
		signatures: newUsedSignatures(),
		calendar:   endings(),
		sweep:      endings(),
		ended:      btree.NewBTreeGOptions((*ended).before, btree.Options{NoLocks: true}),
		regions:    regions{peers: map[string]*remoteRegion{}},
		checks:     btree.NewBTreeGOptions(endedCheck.before, btree.Options{NoLocks: true}),
		closings:   endings(),
		retired:    map[uint64]*rule{},
		balances:   newBalances(),
		retiring:   map[uint64]struct{}{},
	}
}

// Upgrade switches to version v for all later commands. A lower version has no effect.
func (s *State) Upgrade(v Version) {
	before := s.version
	s.version = max(s.version, v)
	if before < VersionCommonLeases && v >= VersionCommonLeases {
		s.beginRecords()
	}
	if before < VersionBudgets && v >= VersionBudgets {
		s.restartSilence()
		s.beginBooks()
	}
}

// Incarnation returns the latest incarnation from which a node's batch was applied, or 0.
func (s *State) Incarnation(node string) uint64 {
	if ses := s.sessions[node]; ses != nil {
		return ses.incarnation
	}
	return 0
}

// Now returns the cluster time of the latest command, in ms.
func (s *State) Now() int64 { return s.now }

// Advance moves cluster time forward to t. An earlier t has no effect.
func (s *State) Advance(t int64) { s.now = max(s.now, t) }

// Many windows can end at once, so cleanup is incremental. Each log entry with batches removes up to
// sweptPerEntry callers whose windows have ended, and up to the same number of expired signatures. Adding a new
// caller removes up to sweptPerCaller more of those callers.
const (
	sweptPerEntry  = 256
	sweptPerCaller = 2
)

// BeginBatches starts a log entry that contains batches. The leases granted in that entry are bounded by p.
func (s *State) BeginBatches(p Params) {
	s.params = p
	s.entries++
	s.noteSilence()
	s.expireBulk()
	s.dropUndeployed()
	s.removeEnded(sweptPerEntry)
	s.closeEnded(sweptPerEntry)
	s.removeSignatures(sweptPerEntry)
}

// SetMembers sets the number of nodes that share the units.
func (s *State) SetMembers(n int) { s.members = n }

// TakeChanges returns and clears the counters that have changed phase.
func (s *State) TakeChanges() []Info {
	list := s.changed
	s.changed = nil
	return list
}

// isLatest reports whether a holder is the latest incarnation of a current member.
func (s *State) isLatest(h holder) bool {
	ses := s.sessions[h.node]
	return ses != nil && ses.incarnation == h.incarnation && ses.forgets == h.forgets
}

// Forget removes the session of a node that has left the cluster. Its leases stay open
// until they expire.
func (s *State) Forget(node string) {
	delete(s.sessions, node)
	if s.version >= VersionCallers { // a later session with this name is a different holder
		s.forgets++
		return
	}

	for id, r := range s.rules { // the order does not matter, because rules are independent
		if slices.ContainsFunc(r.total.window.leases, func(l lease) bool { return l.holder.node == node }) {
			s.rule(id).total.window.orphan(node)
		}
	}
}

// Owners returns the sorted names of the APIs that have limits.
func (s *State) Owners() []string { return s.owners.Keys() }

// Rules returns an API's rules, with the API-wide ones before those for endpoints.
func (s *State) Rules(owner string) []Rule {
	deployed, ok := s.owners.Get(owner)
	if !ok {
		return nil
	}

	list := make([]Rule, 0, len(deployed.rules))
	for _, r := range deployed.rules {
		if r.isUndeployed() {
			continue
		}
		exported := Rule{ID: r.id, Limit: r.limit, Seed: r.seed, Revision: r.revision, Overrides: r.overrides}
		if r.total != nil {
			exported.Info = r.total.at(s.now).info()
		}
		list = append(list, exported)
	}
	return list
}

// Readings returns the state of an API's limits, in the order of Rules. It reads them at the given cluster
// time, or at the latest command's time if that is later.
func (s *State) Readings(owner string, now int64) []Reading {
	deployed, ok := s.owners.Get(owner)
	if !ok {
		return nil
	}

	now = max(now, s.now)
	list := make([]Reading, 0, len(deployed.rules))
	for _, r := range deployed.rules {
		if r.isUndeployed() {
			continue
		}
		list = append(list, r.read(s, now))
	}
	return list
}

func (r *rule) read(s *State, now int64) Reading {
	if r.total != nil {
		return r.total.read(s, now)
	}

	reading := r.unused()
	reading.Callers = r.callers.count()
	reading.Shared = s.overflows(r, now)
	return reading
}

// Replace swaps in the rules and counters of another state, such as a backup. It takes ownership of that state.
//
// Sessions, terms and cluster time are kept, but no lease survives. Units that were leased in the backup count
// as used, and current leases become void because every rule and window gets a new ID. The used signatures of
// both states are merged, so that none becomes valid again.
//
// Every unit is recorded once, so this state's windows are closed. sameCluster says that the backup came
// from this cluster. In that case the backup's windows restart with nothing served, because their requests are
// already recorded. Another cluster's windows keep their tallies.
func (s *State) Replace(from *State, sameCluster bool) {
	offset := s.lastID
	s.lastID += from.lastID
	s.restoreBalances(from, offset)

	s.owners.Scan(func(_ string, deployed *ownerRules) bool {
		for _, r := range deployed.rules {
			s.retire(r)
		}
		return true
	})
	if !sameCluster {
		s.adopt(from, offset)
	}

	fresh := NewState()
	s.regions.rules = nil
	s.regions.leaving = nil
	s.owners = fresh.owners
	s.rules = fresh.rules
	s.calendar = fresh.calendar
	s.sweep = fresh.sweep
	s.changed = nil
	s.events = nil

	from.owners.Scan(func(owner string, deployed *ownerRules) bool {
		deployed.epoch = s.epoch
		for _, r := range deployed.rules {
			r.epoch = s.epoch
			r.id = r.id + offset
			r.since = s.recordsSince(&r.limit)
			if r.sharing != nil {
				r.sharing.self = s.regions.self
			}
			if r.total != nil {
				s.restart(r, r.total, sameCluster)
				continue
			}
			r.callers = s.restartAll(r, sameCluster)
			r.overrides = r.overrides.restored()
			s.restoreBulk(r, &from.terms, sameCluster)
		}
		s.addOwner(owner, deployed)
		return true
	})

	s.mergeSignatures(&from.signatures)
	s.regions.epoch = max(s.regions.epoch, from.regions.epoch)
	s.LoseUnits(s.now)
}

// mergeSignatures adds a backup's used signatures, and takes over its choice of the APIs that check for replays.
func (s *State) mergeSignatures(from *usedSignatures) {
	from.apis.Scan(func(api string, sig *apiSignatures) bool {
		s.changeSignatures(api, func(merged *apiSignatures) {
			merged.on = sig.on
			merged.skew = max(sig.skew, merged.skew)
			merged.forgotten = max(sig.forgotten, merged.forgotten)

			before := merged.used.Len()
			sig.used.Scan(func(used signature) bool {
				merged.used.Set(used)
				return true
			})
			s.signatures.count += merged.used.Len() - before
		})
		return true
	})

	var off []string // APIs that check signatures here but are missing in the other state
	s.signatures.apis.Scan(func(api string, sig *apiSignatures) bool {
		if _, known := from.apis.Get(api); !known && sig.on {
			off = append(off, api)
		}
		return true
	})
	for _, api := range off {
		s.SetSingleUse(api, false, 0)
	}
}

// restart continues a counter under a new window ID, without leases.
func (s *State) restart(r *rule, c *counter, sameCluster bool) {
	w := &c.window
	c.epoch = s.epoch
	if w.windowID == 0 {
		return
	}

	if c.isBucket() { // the holder's latest report is as recent as the rest of the backup
		w.leases = nil
		w.phase = Leasing
	}
	c.writeOff(s)
	for _, l := range w.leases {
		s.noteLoss(c, loss{reserved: l.reserved})
	}
	c.restoreLosses(s)

	if s.version >= VersionRefunds { // a window that was opened in advance is only a lease
		c.next = nil
	}
	w.leases = nil
	w.formerWindowID = 0
	w.drained = 0
	w.bulkRecalled = min(w.bulkRecalled, 1) // the backup's entry numbers mean nothing here

	w.windowID = s.nextWindowID()
	if sameCluster {
		w.tally = tally{}
	}
	if r.records(w.windowID) {
		w.first = w.windowID
	}
	if w.phase == Draining {
		w.phase = Strict
	}
	c.payDebt()
}

// restartAll restarts every per-caller counter of a rule.
func (s *State) restartAll(r *rule, sameCluster bool) *callers {
	cs := newCallers()
	r.callers.each(func(rec record, busy *counter) bool {
		if busy == nil {
			rec.windowID = s.nextWindowID()
			if sameCluster {
				rec.served = 0
			}
			cs.resting.Load(rec)
			cs.ends.Set(callerEnd{rec.ends, rec.caller})
			return true
		}

		s.restart(r, busy, sameCluster)
		busy.indexed = busy.window.ends
		cs.ends.Set(callerEnd{busy.window.ends, busy.caller})
		if busy.isAtRest() {
			cs.resting.Load(busy.record())
		} else {
			cs.busy.Load(busyCaller{busy.caller, busy})
		}
		return true
	})

	cs.overflow = r.callers.overflow
	if cs.overflow != nil {
		s.restart(r, cs.overflow, sameCluster)
	}
	return cs
}

// adopt takes over another cluster's windows that have ended but are not recorded yet.
func (s *State) adopt(from *State, offset uint64) {
	if from.version < VersionCommonLeases || s.version < VersionCommonLeases {
		return
	}

	for _, id := range slices.Sorted(maps.Keys(from.retired)) {
		r := from.retired[id]
		r.epoch = s.epoch
		r.id = id + offset
		r.since = s.recordsSince(&r.limit)
		s.addRetired(r)
		s.restoreBulk(r, &from.terms, false)
		s.indexBulk(r)
	}

	from.ended.Scan(func(e *ended) bool {
		adopted := *e
		adopted.rule += offset
		s.storeEnded(&adopted)
		return true
	})
}
