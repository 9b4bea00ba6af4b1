package quota

import (
	"crypto/sha256"
	"encoding/binary"
	"slices"
)

// Some conditions share their units among regions (Condition.Regions). Each region is a cluster with a log
// of its own. A window begins with the region's share of the maximum, and regions move units to each other.
// This file has what a region remembers of the others. region_agreement.go decides which shares hold, and
// region_transfer.go moves units.

// RegionEntry is what an entry of the log says about the regions. Empty parts say nothing.
type RegionEntry struct {
	// Self is the name of this region, and Linked are the others to which it has links.
	Self   string
	Linked []string
	// Remove is a region that is lost: the others need not wait for what it says. If it comes back, it
	// begins anew.
	Remove string
	// Heard is what another region has said.
	Heard *Statement
	// Ask is the question of another region, and Answer the answer of another region.
	Ask      *TransferRequest
	Response *TransferResponse
	// Recall lists the counters whose leases are recalled (see State.Held). In a reply to another region, it
	// lists the counters that may still have units here (see State.Unsettled); older releases ignore it there.
	Recall []Target
	// Settled are counters whose calls wait for no other region any more.
	Settled []Settled
	// Stock and Reachable need version Fifth. They appear only in the log, never in messages between regions.
	Stock     *Stock
	Reachable *Reachability
}

// NeedsFifth reports whether the entry has parts that earlier versions cannot read.
func (e *RegionEntry) NeedsFifth() bool { return e.Stock != nil || e.Reachable != nil }

// ChangesOutlook reports whether the entry may let a request proceed that failed for an unreachable region.
func (e *RegionEntry) ChangesOutlook() bool {
	return e.Reachable != nil || e.Remove != "" || len(e.Linked) > 0
}

// Settled is a counter for which a question is answered.
type Settled struct {
	Target
	// Asked is that of the Want. Calls go on waiting for the answers to a later question.
	Asked int64
}

// TransferRequest is the question of a region for units. A question with the number of the one before gets the same
// answer.
type TransferRequest struct {
	From string
	// Epoch rises when the region has lost state. Number counts the questions to this region from 1.
	Epoch, Number uint64
	Wants         []Want
}

// Sum tells the wants of one question from those of another.
func (a *TransferRequest) Sum() uint64 {
	sum := sha256.Sum256(a.appendWants(nil))
	return binary.LittleEndian.Uint64(sum[:])
}

// Want is a counter that needs units.
type Want struct {
	// Target.Window is the end of the window, in cluster time, ms.
	Target
	// LimitValue is the maximum of the caller's whole window, and Used what the asking region has used of it.
	LimitValue, Used uint64
	// Last: the region has no free units, and refuses calls if it gets none.
	Last bool
	// Asked is when the region began to ask, in cluster time, ms. Other regions are not told.
	Asked int64
}

// TransferResponse answers an Ask.
type TransferResponse struct {
	From string
	// Of is the epoch of the answering region.
	Of uint64
	// Epoch and Number are those of the question.
	Epoch, Number uint64
	// Sum is that of the question: see Ask.Sum.
	Sum   uint64
	Given []Given
	// Rejected: nothing was done, because the asking region has lost state: Epoch is the least epoch that the
	// answering region accepts, and Number the newest question that it has answered.
	Rejected bool
}

// Given is what a counter gets.
type Given struct {
	Target
	Units uint64
}

// regions is what the state knows of its own region and of the others.
type regions struct {
	self  string
	epoch uint64
	// lostAt is when state was last lost, in cluster time, ms; 0: never.
	lostAt int64
	said   uint64 // number of the newest statement
	peers  map[string]*remoteRegion
	// rules has the IDs of the shared conditions, sorted. leaving has those that are gone, and remembered until
	// their windows end. Both can be derived.
	rules, leaving []uint64
	// needs lists what TakeWants returns. Replicas may differ in it.
	needs []Want
}

// remoteRegion is another region.
type remoteRegion struct {
	// removed is the newest epoch of a removed region. Nothing of that epoch counts any more.
	removed uint64
	heard   Statement // the newest; Epoch 0: none
	// past has the conditions of former epochs. unknown is when the region had last lost state before the first contact;
	// 0: never.
	past    []past
	unknown int64
	// epoch and answer belong to the newest question that was answered. accepted is the newest answer that
	// was taken in.
	epoch    uint64
	response TransferResponse
	accepted uint64
	// unreachable is set while the region does not respond to this region's leader.
	unreachable bool
}

// isRemoved reports whether the region was removed and has not come back.
func (p *remoteRegion) isRemoved() bool { return p.heard.Epoch == 0 && p.removed != 0 }

// hasReceived reports whether the responses up to number taken include the latest one. A response of an
// earlier epoch is lost, so the region will never receive it.
func (p *remoteRegion) hasReceived(taken uint64) bool {
	return p.heard.Epoch != p.epoch || taken >= p.response.Number
}

// peer returns a region's record, which it makes if there is none. Snapshots do not share records.
func (s *State) peer(name string) *remoteRegion {
	p := s.regions.peers[name]
	if p == nil {
		p = &remoteRegion{}
		s.regions.peers[name] = p
	}
	return p
}

// ApplyRegions applies an entry about the regions. It returns the answer to the entry's question.
func (s *State) ApplyRegions(e *RegionEntry) (a TransferResponse) {
	if e.Self != "" && e.Self != s.regions.self {
		s.name(e.Self)
	}
	for _, name := range e.Linked {
		s.peer(name)
	}
	if e.Remove != "" && e.Remove != s.regions.self {
		p := s.peer(e.Remove)
		p.endEpoch(s.now)
		p.removed = max(p.removed, p.heard.Epoch, p.epoch, 1)
		p.heard = Statement{}
	}
	if e.Reachable != nil {
		s.setReachable(e.Reachable.Regions)
	}
	if e.Heard != nil {
		s.hear(e.Heard)
	}
	s.agree()
	for _, t := range e.Recall {
		s.recall(t)
	}
	if e.Ask != nil {
		a = s.respond(e.Ask)
	}
	if e.Response != nil {
		s.accept(e.Response)
	}
	if e.Stock != nil {
		s.noteStock(e.Stock)
	}
	for _, t := range e.Settled {
		s.settleWait(t)
	}
	return a
}

// name gives this region a name.
func (s *State) name(self string) {
	former := s.regions.self
	s.regions.self = self
	for _, id := range s.regions.rules {
		s.rule(id).sharing.self = self
	}
	if former != "" { // the shares of the former name are not those of the new one
		s.loseUnits(s.now)
	} else {
		s.regions.epoch = max(s.regions.epoch, uint64(s.now), 1)
	}
}

// LoseUnits is for a state that is older than the region was: it no longer knows which units it has given
// away. Until the end of the running windows, it has only what other regions give it. at is the present time,
// in ms.
func (s *State) LoseUnits(at int64) {
	if s.regions.self != "" || len(s.regions.rules) > 0 { // a backup can come before the name of the region
		s.loseUnits(at)
	}
}

func (s *State) loseUnits(at int64) {
	g := &s.regions
	g.epoch, g.lostAt = max(g.epoch+1, uint64(at)), max(g.lostAt, at, 1)
	for _, p := range g.peers {
		p.accepted = 0
	}
	for _, id := range g.rules {
		r := s.rule(id)
		r.sharing.lose(r, s.now)
		r.sharing.number = s.say()
		s.emptyWindows(r)
	}
}

// emptyWindows ends the running windows of a rule. What they count belongs to an older state.
func (s *State) emptyWindows(r *rule) {
	if r.total != nil {
		s.close(r, r.total, &r.total.window)
		info := r.total.info()
		r.total.window, r.total.next = window{}, nil
		info.Phase, info.Window, info.Ends = Leasing, s.nextWindowID(), s.now
		s.changed = append(s.changed, info)
		return
	}
	for r.callers.count() > 0 {
		first, _ := r.callers.ends.Min()
		s.remove(r, first)
	}
	if c := r.callers.shared; c != nil {
		former := c.window
		s.close(r, c, &former)
		r.callers.shared = nil
	}
}

// Region returns the name of this region. It is empty if it does not know one of the linked regions yet.
func (s *State) Region(linked []string) string {
	for _, name := range linked {
		if s.regions.peers[name] == nil {
			return ""
		}
	}
	return s.regions.self
}

// NextTransferRequest returns the epoch and the number of the next question to a region.
func (s *State) NextTransferRequest(to string) (epoch, number uint64) {
	if p := s.regions.peers[to]; p != nil {
		return s.regions.epoch, p.accepted + 1
	}
	return s.regions.epoch, 1
}

// TakeWants returns the counters that have needed units since the last call. A counter may come again and again
// until it gets an answer.
func (s *State) TakeWants() []Want {
	list := s.regions.needs
	s.regions.needs = nil
	return list
}

// indexShared puts a rule into the lists of shared conditions.
func (s *State) indexShared(r *rule) {
	if r.sharing == nil {
		return
	}
	add := func(list []uint64) []uint64 {
		if i, ok := slices.BinarySearch(list, r.id); !ok {
			list = slices.Insert(slices.Clone(list), i, r.id)
		}
		return list
	}
	s.regions.rules = add(s.regions.rules)
	if r.sharing.gone {
		s.regions.leaving = add(s.regions.leaving)
	}
}

func (s *State) forgetShared(r *rule) {
	drop := func(list []uint64) []uint64 {
		return slices.DeleteFunc(slices.Clone(list), func(id uint64) bool { return id == r.id })
	}
	if r.sharing != nil {
		s.regions.rules, s.regions.leaving = drop(s.regions.rules), drop(s.regions.leaving)
	}
}

// RegionsReading is what this region knows of the others, for people to read.
type RegionsReading struct {
	// Self is the name of this region; empty if it has none.
	Self string
	// Others are the regions that have said something, or that shared conditions name, sorted.
	Others []RegionReading
	// Limits are the shared ones, those of a domain together.
	Limits []SharedReading
}

// RegionReading is another region.
type RegionReading struct {
	Name string
	// Heard: the region has said what it has deployed. Removed: it counts as lost, until it comes back.
	Heard, Removed bool
	// Unreachable is set while the region does not respond to this region's leader.
	Unreachable bool
	// OnTheWay is the number of units that were given to the region, and that it has not confirmed.
	OnTheWay uint64
}

// SharedReading is a condition whose units belong to several regions.
type SharedReading struct {
	Domain string
	Limit
	// Share is what this region has of Max at the beginning of the running window, and Next the same of the next
	// window.
	Share, Next uint64
	// WaitsFor are the regions that have not confirmed the deployed maximum and shares.
	WaitsFor []string
}

// RegionMove is the number of units that a region has given, less what it has got. It is below zero if it has got
// more.
type RegionMove struct {
	Region string
	Units  int64
}

// ReadRegions returns what this region knows of the others.
func (s *State) ReadRegions() RegionsReading {
	g := &s.regions
	out := RegionsReading{Self: g.self}
	names := map[string]bool{}
	for name := range g.peers {
		names[name] = true
	}
	for _, id := range g.rules {
		r := s.rules[id]
		for _, name := range s.partners(r) {
			names[name] = true
		}
		if r.isGone() {
			continue
		}
		end := max(r.end(s.now), 1)
		out.Limits = append(out.Limits, SharedReading{
			Domain: r.domain, Limit: r.limit, Share: r.limit.Max - r.elsewhere(r.limit.Max, end),
			Next: r.limit.Max - r.elsewhere(r.limit.Max, max(r.sharing.until, end)+1), WaitsFor: s.waitsFor(r),
		})
	}
	for _, name := range sorted(names) {
		one := RegionReading{Name: name}
		if p := g.peers[name]; p != nil {
			one.Heard, one.Removed = p.heard.Epoch != 0, p.isRemoved()
			one.OnTheWay, one.Unreachable = p.onTheWay(s.now), p.unreachable
		}
		out.Others = append(out.Others, one)
	}
	return out
}

// onTheWay returns the units of running windows that the region has not confirmed. If it has begun a new epoch, they are
// lost.
func (p *remoteRegion) onTheWay(now int64) (units uint64) {
	if p.hasReceived(p.heard.Taken) {
		return 0
	}
	for _, g := range p.response.Given {
		if g.Window > now {
			units += g.Units
		}
	}
	return units
}

// waitsFor returns the regions that have not confirmed the deployed terms.
func (s *State) waitsFor(r *rule) (names []string) {
	if r.isAgreed() {
		return nil
	}
	for _, name := range s.partners(r) {
		if does, _ := s.stance(r, name); does < keeps {
			names = append(names, name)
		}
	}
	return names
}
