package quota

import (
	"slices"

	"github.com/tidwall/btree"
)

// Version selects the encoding of frames and the way in which Apply works. Apply may change
// its behavior only with a new version (store.Rules).
type Version uint8

const (
	// First has only conditions that count all calls. The name of a window is its start.
	First Version = 1
	// Third has callers, costs, reservations and adjustments. It came with version 3 of
	// store.Rules.
	Third Version = 3
	// Fourth continues an exhausted window when a deployment raises its maximum, and has common
	// leases (Report.Common). It came with version 6 of store.Rules. It has the encodings of Third
	// with more flags.
	Fourth Version = 4
	// Fifth rejects a shared quota only once every region has reported it empty. It came with
	// feature level 7.
	Fifth Version = 5
)

// encoding returns the version whose encoding v uses.
func (v Version) encoding() Version { return min(v, Third) }

// State holds all counters, and what is needed to apply each frame exactly once. It is not
// safe for concurrent use.
type State struct {
	version  Version
	now      int64
	entries  uint64 // log entries of frames that were applied
	terms    terms
	params   Params
	members  int
	lastID   uint64
	windowID int64  // of the newest window
	forgets  uint64 // number of members that have left
	// recorded is the newest serial before version Fourth, which has no tallies.
	recorded int64

	regions    regions
	domains    btree.Map[string, *domain]
	rules      map[uint64]*rule // of all domains
	sessions   map[string]*session
	signatures usedSignatures
	// calendar lists the rules with calendar windows, by the end of the window. sweep lists
	// the rules with callers, by the end of the first caller's window. Both can be derived
	// from rules.
	calendar, sweep *btree.BTreeG[ruleEnd]
	// ended has the windows that are not recorded yet, and looks lists them by the time of the next
	// look. closings lists the rules by the end of the window that all calls or the further callers share.
	// Both lists can be derived. retired has the rules of removed conditions, until their windows are
	// recorded.
	ended    *btree.BTreeG[*ended]
	looks    *btree.BTreeG[endedLook]
	closings *btree.BTreeG[ruleEnd]
	retired  map[uint64]*rule
	// epoch counts the snapshots. Snapshots may share the data of earlier epochs, so the
	// state copies such data before changing it.
	epoch uint64

	spares spares
	// changed lists the counters that entered a phase since TakeChanges. events lists what
	// happened since TakeEvents. Replicas may differ in both.
	changed []Info
	events  []Event
	// records lists what was recorded since TakeRecords. Replicas do not differ in it.
	records []Record
}

// session is what the state remembers of a node in order to apply its frames exactly once.
type session struct {
	incarnation uint64
	forgets     uint64 // State.forgets when the session began
	seq         uint64
	result      Result
}

// NewState returns an empty state.
func NewState() *State {
	endings := func() *btree.BTreeG[ruleEnd] {
		return btree.NewBTreeGOptions(ruleEnd.before, btree.Options{NoLocks: true})
	}
	return &State{
		version: First,
		params:  Params{LeaseMillis: DefaultLeaseMillis, LongLeaseMillis: DefaultLongLeaseMillis, MinLease: DefaultMinLease},
		rules:   map[uint64]*rule{}, sessions: map[string]*session{}, signatures: newUsedSignatures(), calendar: endings(), sweep: endings(),
		ended:   btree.NewBTreeGOptions((*ended).before, btree.Options{NoLocks: true}),
		regions: regions{peers: map[string]*remoteRegion{}},
		looks:   btree.NewBTreeGOptions(endedLook.before, btree.Options{NoLocks: true}), closings: endings(), retired: map[uint64]*rule{},
	}
}

// Upgrade applies all further commands by version v. A lower version changes nothing.
func (s *State) Upgrade(v Version) {
	before := s.version
	s.version = max(s.version, v)
	if before < Fourth && v >= Fourth {
		s.beginRecords()
	}
}

// Incarnation returns the newest incarnation of a node whose frames were applied; 0 if
// there were none.
func (s *State) Incarnation(node string) uint64 {
	if ses := s.sessions[node]; ses != nil {
		return ses.incarnation
	}
	return 0
}

// Now is the cluster time of the newest command, in ms.
func (s *State) Now() int64 { return s.now }

// Advance moves cluster time forward to t. An earlier t changes nothing.
func (s *State) Advance(t int64) { s.now = max(s.now, t) }

// Many windows can end in the same moment, so the state removes ended callers and expired
// signatures a few at a time. Each log entry of frames removes up to sweptPerEntry of both.
// Each new caller removes up to sweptPerCaller callers more.
const (
	sweptPerEntry  = 256
	sweptPerCaller = 2
)

// BeginBatches starts a log entry of frames. From here on, p bounds the leases.
func (s *State) BeginBatches(p Params) {
	s.params = p
	s.entries++
	s.dropLeft()
	s.removeEnded(sweptPerEntry)
	s.closeEnded(sweptPerEntry)
	s.removeSignatures(sweptPerEntry)
}

// SetMembers sets the number of nodes that share the units.
func (s *State) SetMembers(n int) { s.members = n }

// TakeChanges returns the counters that entered a phase since the last call.
func (s *State) TakeChanges() []Info {
	list := s.changed
	s.changed = nil
	return list
}

// isLatest reports whether a holder is the newest incarnation of a member.
func (s *State) isLatest(h holder) bool {
	ses := s.sessions[h.node]
	return ses != nil && ses.incarnation == h.incarnation && ses.forgets == h.forgets
}

// Forget removes the session of a node that has left the cluster. Its leases stay open
// until they expire.
func (s *State) Forget(node string) {
	delete(s.sessions, node)
	if s.version >= Third { // a later session of this name is another holder
		s.forgets++
		return
	}
	for id, r := range s.rules { // the order does not matter: each rule changes by itself
		if slices.ContainsFunc(r.total.window.leases, func(l lease) bool { return l.holder.node == node }) {
			s.rule(id).total.window.orphan(node)
		}
	}
}

// Domains lists the domains with conditions, sorted.
func (s *State) Domains() []string { return s.domains.Keys() }

// Rules lists the rules of a domain. The domain's own rules come first, then those of its
// endpoints.
func (s *State) Rules(key string) []Rule {
	d, ok := s.domains.Get(key)
	if !ok {
		return nil
	}
	list := make([]Rule, 0, len(d.rules))
	for _, r := range d.rules {
		if r.isGone() {
			continue
		}
		one := Rule{ID: r.id, Limit: r.limit, Seed: r.seed}
		if r.total != nil {
			one.Info = r.total.at(s.now).info()
		}
		list = append(list, one)
	}
	return list
}

// Readings returns the state of a domain's conditions at the cluster time now, or at the
// newest command if that is later. The domain's own conditions come first, then those of
// its endpoints.
func (s *State) Readings(key string, now int64) []Reading {
	d, ok := s.domains.Get(key)
	if !ok {
		return nil
	}
	now = max(now, s.now)
	list := make([]Reading, 0, len(d.rules))
	for _, r := range d.rules {
		if r.isGone() {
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
	one := Reading{Limit: r.limit, Pool: r.limit.Max, WindowMax: r.limit.Max, Callers: r.callers.count()}
	one.Shared = r.callers.shared != nil && r.callers.shared.running(now)
	return one
}

// Replace replaces the rules and counters with those of another state, such as a backup.
// Replace takes over the data of from.
//
// What this state knows about nodes stays: sessions, terms and cluster time. No lease
// survives. Units that were leased in the backup count as used. Current leases lose their
// counters and windows, because all rules get new IDs and all windows get new serials. Used
// signatures of both states are kept, so that no signature becomes valid again.
//
// Units are recorded once. The windows of this state end. If own is set, the backup is of this cluster:
// its windows then begin with nothing served, because this state has recorded those calls. Else,
// the windows go on with what the backup says.
func (s *State) Replace(from *State, own bool) {
	offset := s.lastID
	s.lastID += from.lastID
	domains, claimed := from.domains, from.signatures
	s.domains.Scan(func(_ string, d *domain) bool {
		for _, r := range d.rules {
			s.retire(r)
		}
		return true
	})
	if !own {
		s.adopt(from, offset)
	}
	fresh := NewState()
	s.regions.rules, s.regions.leaving = nil, nil
	s.domains, s.rules, s.calendar, s.sweep = fresh.domains, fresh.rules, fresh.calendar, fresh.sweep
	s.changed, s.events = nil, nil
	domains.Scan(func(key string, d *domain) bool {
		d.epoch = s.epoch
		for _, r := range d.rules {
			r.epoch, r.id = s.epoch, r.id+offset
			r.since = s.recordsSince(&r.limit)
			if r.sharing != nil {
				r.sharing.self = s.regions.self
			}
			if r.total != nil {
				s.restart(r, r.total, own)
				continue
			}
			r.callers = s.restartAll(r, own)
		}
		s.add(key, d)
		return true
	})
	claimed.domains.Scan(func(key string, sig *domainSignatures) bool {
		s.changeSignatures(key, func(own *domainSignatures) {
			own.on, own.skew = sig.on, max(sig.skew, own.skew)
			own.forgotten = max(sig.forgotten, own.forgotten)
			before := own.used.Len()
			sig.used.Scan(func(one signature) bool {
				own.used.Set(one)
				return true
			})
			s.signatures.count += own.used.Len() - before
		})
		return true
	})
	var off []string // domains that check signatures here, but do not exist in from
	s.signatures.domains.Scan(func(key string, sig *domainSignatures) bool {
		if _, known := claimed.domains.Get(key); !known && sig.on {
			off = append(off, key)
		}
		return true
	})
	for _, key := range off {
		s.SetSingleUse(key, false, 0)
	}
	s.regions.epoch = max(s.regions.epoch, from.regions.epoch)
	s.LoseUnits(s.now)
}

// restart continues a counter under a new serial, without leases.
func (s *State) restart(r *rule, c *counter, own bool) {
	w := &c.window
	c.epoch = s.epoch
	if w.windowID == 0 {
		return
	}
	w.writeOff()
	w.leases, w.formerWindowID, w.drained = nil, 0, 0
	w.windowID = s.nextWindowID()
	if own {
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

// restartAll restarts all counters of a rule's callers.
func (s *State) restartAll(r *rule, own bool) *callers {
	cs := newCallers()
	r.callers.each(func(rec record, busy *counter) bool {
		if busy == nil {
			rec.windowID = s.nextWindowID()
			if own {
				rec.served = 0
			}
			cs.resting.Load(rec)
			cs.ends.Set(callerEnd{rec.ends, rec.caller})
			return true
		}
		s.restart(r, busy, own)
		busy.indexed = busy.window.ends
		cs.ends.Set(callerEnd{busy.window.ends, busy.caller})
		if busy.rests() {
			cs.resting.Load(busy.record())
		} else {
			cs.busy.Load(busyCaller{busy.caller, busy})
		}
		return true
	})
	if cs.shared = r.callers.shared; cs.shared != nil {
		s.restart(r, cs.shared, own)
	}
	return cs
}

// adopt takes over the windows of another cluster that have ended and are not recorded yet.
func (s *State) adopt(from *State, offset uint64) {
	if from.version < Fourth || s.version < Fourth {
		return
	}
	for id, r := range from.retired { // the order does not matter
		r.epoch, r.id = s.epoch, id+offset
		r.since = s.recordsSince(&r.limit)
		s.retired[r.id] = r
	}
	from.ended.Scan(func(e *ended) bool {
		own := *e
		own.rule += offset
		s.keepEnded(&own)
		return true
	})
}
