package quota

import (
	"crypto/sha256"
	"encoding/binary"
	"slices"
)

// Regions can share a limit (see Limit.Regions). Each region is a separate cluster with its own log. It starts
// every window with its share of the limit, and regions transfer units to each other on demand. This file
// tracks the other regions, region_agreement.go decides which shares apply, and region_transfer.go moves units.
// region_shortage.go decides what happens to the requests of a region that has run out.

// RegionEntry is a log entry, or a message between regions. All its parts are optional.
type RegionEntry struct {
	// Self is this region's name, and Linked lists the regions that it has links to.
	Self   string
	Linked []string
	// Remove names a lost region that this one should stop waiting for. If the lost region comes back, it
	// starts from scratch.
	Remove string
	// Heard is a statement from another region.
	Heard *Statement
	// Ask and Response are a transfer request and a transfer response from another region.
	Ask      *TransferRequest
	Response *TransferResponse
	// Recall lists the counters whose leases are recalled (see State.Held). In a reply to another region, it
	// instead lists the counters that may still have units in this region (see State.Unsettled). Older releases
	// ignore it in replies.
	Recall []Target
	// Settled lists the counters whose transfer requests are complete.
	Settled []Settled
	// Stock and Reachable need feature level 7. They appear only in the log, never in messages between regions.
	Stock     *Stock
	Reachable *Reachability
}

// NeedsLevel7 reports whether the entry has parts that need feature level 7.
func (e *RegionEntry) NeedsLevel7() bool { return e.Stock != nil || e.Reachable != nil }

// ChangesOutlook reports whether, after this entry, requests that were failing because of an unreachable region
// might succeed.
func (e *RegionEntry) ChangesOutlook() bool {
	return e.Reachable != nil || e.Remove != "" || len(e.Linked) > 0
}

// Settled is a counter whose transfer request is complete.
type Settled struct {
	Target
	// Asked repeats Want.Asked, so that a later transfer request is not settled by mistake.
	Asked int64
}

// TransferRequest asks another region for units. A request that is sent again with the same Number gets the
// same response.
type TransferRequest struct {
	From string
	// Epoch increases whenever the sender loses state. Number counts its requests to this region, starting at
	// 1.
	Epoch, Number uint64
	Wants         []Want
}

// Sum returns a checksum of r.Wants.
func (r *TransferRequest) Sum() uint64 {
	sum := sha256.Sum256(r.appendWants(nil))
	return binary.LittleEndian.Uint64(sum[:])
}

// Want is a counter that needs units.
type Want struct {
	// Target.Window is the window's end in cluster time rather than its ID.
	Target
	// LimitValue is the caller's limit across all regions, and Used is the requesting region's usage.
	LimitValue, Used uint64
	// Last is set if the region has too few units left to admit its waiting requests.
	Last bool
	// Asked is the cluster time, in ms, at which the transfer request began. It is not sent to other regions.
	Asked int64
}

// TransferResponse is the response to a TransferRequest.
type TransferResponse struct {
	From string
	// ResponderEpoch is the responding region's epoch.
	ResponderEpoch uint64
	// Epoch and Number identify the request.
	Epoch, Number uint64
	// Sum is the request's TransferRequest.Sum.
	Sum   uint64
	Given []Given
	// Rejected is set if nothing was done because the requesting region has lost state. Epoch is then the
	// lowest acceptable epoch, and Number is the latest request that was served.
	Rejected bool
}

// Given is the number of units transferred for one counter.
type Given struct {
	Target
	Units uint64
}

// regions is the state of this region and what it knows about the others.
type regions struct {
	self  string
	epoch uint64
	// lostAt is the cluster time, in ms, at which state was last lost, or 0.
	lostAt          int64
	statementNumber uint64 // the number of the latest statement
	peers           map[string]*remoteRegion
	// rules holds the sorted IDs of all shared limits, and leaving holds those that are no longer deployed but
	// are kept until their windows end. Both lists are derived from the state's rules.
	rules, leaving []uint64
	// needs collects the results for TakeWants. It is not replicated state.
	needs []Want
}

// remoteRegion is what this region knows about another.
type remoteRegion struct {
	// removed is the epoch in which the region was removed. Messages from that epoch or earlier are ignored.
	removed uint64
	heard   Statement // the latest statement, or zero
	// past lists the limits that the region had in earlier epochs. lostBeforeContact is the time when the
	// region last lost state before its first contact with this one, or 0.
	past              []pastLimit
	lostBeforeContact int64
	// epoch and response belong to the region's latest transfer request. The accepted field is the number of
	// the latest response received from the region.
	epoch    uint64
	response TransferResponse
	accepted uint64
	// unreachable is set while the region does not respond to this region's leader.
	unreachable bool
}

// isRemoved reports whether the region was removed and has not come back.
func (r *remoteRegion) isRemoved() bool { return r.heard.Epoch == 0 && r.removed != 0 }

// hasReceived reports whether the region has our latest response, given that it has received all responses up
// to the number in taken. A response from an earlier epoch is lost, so the region will never receive it.
func (r *remoteRegion) hasReceived(taken uint64) bool {
	return r.heard.Epoch != r.epoch || taken >= r.response.Number
}

// peer returns the entry for a region, creating it if necessary. Snapshots do not share these entries.
func (s *State) peer(name string) *remoteRegion {
	p := s.regions.peers[name]
	if p == nil {
		p = &remoteRegion{}
		s.regions.peers[name] = p
	}
	return p
}

// ApplyRegions applies a region entry and returns the response to its transfer request, if it has one.
func (s *State) ApplyRegions(e *RegionEntry) (response TransferResponse) {
	if e.Self != "" && e.Self != s.regions.self {
		s.setRegionName(e.Self)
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
		s.applyStatement(e.Heard)
	}
	s.agree()

	for _, t := range e.Recall {
		s.recall(t)
	}
	if e.Ask != nil {
		response = s.respond(e.Ask)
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
	return response
}

// setRegionName sets this region's name.
func (s *State) setRegionName(self string) {
	former := s.regions.self
	s.regions.self = self
	for _, id := range s.regions.rules {
		s.rule(id).sharing.self = self
	}

	if former != "" { // the old name's shares do not carry over
		s.loseUnits(s.now)
	} else {
		s.regions.epoch = max(s.regions.epoch, uint64(s.now), 1)
	}
}

// LoseUnits declares that the state was rolled back, so the region no longer knows which units it has given
// away. Until the current windows end, it has only what other regions transfer to it. The argument is the
// current time, in ms.
func (s *State) LoseUnits(at int64) {
	if s.regions.self != "" || len(s.regions.rules) > 0 { // a backup can be restored before the region is named
		s.loseUnits(at)
	}
}

func (s *State) loseUnits(at int64) {
	local := &s.regions
	local.epoch = max(local.epoch+1, uint64(at))
	local.lostAt = max(local.lostAt, at, 1)
	for _, p := range local.peers {
		p.accepted = 0
	}

	for _, id := range local.rules {
		r := s.rule(id)
		r.sharing.lose(r, s.now)
		r.sharing.number = s.nextStatement()
		s.emptyWindows(r)
	}
}

// emptyWindows ends a rule's open windows, whose counts are out of date.
func (s *State) emptyWindows(r *rule) {
	if r.total != nil {
		s.closeWindow(r, r.total, &r.total.window)
		s.announceReset(r.total)
		r.total.window = window{}
		r.total.next = nil
		return
	}

	for r.callers.count() > 0 {
		first, _ := r.callers.ends.Min()
		s.remove(r, first)
	}
	if c := r.callers.overflow; c != nil {
		former := c.window
		s.closeWindow(r, c, &former)
		r.callers.overflow = nil
	}
}

// Region returns this region's name, or "" if any of the linked regions is not in the log yet.
func (s *State) Region(linked []string) string {
	for _, name := range linked {
		if s.regions.peers[name] == nil {
			return ""
		}
	}
	return s.regions.self
}

// NextTransferRequest returns the epoch and number for the next transfer request to a region.
func (s *State) NextTransferRequest(to string) (epoch, number uint64) {
	if p := s.regions.peers[to]; p != nil {
		return s.regions.epoch, p.accepted + 1
	}
	return s.regions.epoch, 1
}

// TakeWants returns and clears the counters that need units. A counter can appear repeatedly until its request
// is settled.
func (s *State) TakeWants() []Want {
	list := s.regions.needs
	s.regions.needs = nil
	return list
}

// indexShared adds a rule to the lists of shared limits.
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
	if r.sharing.undeployed {
		s.regions.leaving = add(s.regions.leaving)
	}
}

func (s *State) forgetShared(r *rule) {
	drop := func(list []uint64) []uint64 {
		return slices.DeleteFunc(slices.Clone(list), func(id uint64) bool { return id == r.id })
	}
	if r.sharing != nil {
		s.regions.rules = drop(s.regions.rules)
		s.regions.leaving = drop(s.regions.leaving)
	}
}

// RegionsReading describes the other regions and the shared limits, for display.
type RegionsReading struct {
	// Self is this region's name, if it has one.
	Self string
	// Others lists the regions that are linked or that a shared limit names, sorted.
	Others []RegionReading
	// Limits lists the shared limits, grouped by API.
	Limits []SharedReading
}

// RegionReading describes another region.
type RegionReading struct {
	Name string
	// Heard is set once the region has reported its limits. Removed is set from its removal until it comes
	// back.
	Heard, Removed bool
	// Unreachable is set while the region does not respond to this region's leader.
	Unreachable bool
	// OnTheWay counts the units sent to the region that it has not confirmed.
	OnTheWay uint64
}

// SharedReading describes a limit that several regions share.
type SharedReading struct {
	Owner string
	Limit
	// Share is the part of Max that this region starts the current window with. Next is the same for the next
	// window.
	Share, Next uint64
	// WaitsFor lists the regions that have not confirmed the deployed limit and shares.
	WaitsFor []string
}

// RegionMove is the net number of units given to a region. It is negative if more were received.
type RegionMove struct {
	Region string
	Units  int64
}

// ReadRegions describes the other regions and the shared limits.
func (s *State) ReadRegions() RegionsReading {
	local := &s.regions
	out := RegionsReading{Self: local.self}
	names := map[string]bool{}
	for name := range local.peers {
		names[name] = true
	}

	for _, id := range local.rules {
		r := s.rules[id]
		for _, name := range s.partners(r) {
			names[name] = true
		}
		if r.isUndeployed() {
			continue
		}

		end := max(r.end(s.now), 1)
		out.Limits = append(out.Limits, SharedReading{
			Owner:    r.owner,
			Limit:    r.limit,
			Share:    r.limit.Max - r.elsewhere(r.limit.Max, end),
			Next:     r.limit.Max - r.elsewhere(r.limit.Max, max(r.sharing.until, end)+1),
			WaitsFor: s.waitsFor(r),
		})
	}

	for _, name := range sortedKeys(names) {
		other := RegionReading{Name: name}
		if p := local.peers[name]; p != nil {
			other.Heard = p.heard.Epoch != 0
			other.Removed = p.isRemoved()
			other.OnTheWay = p.unconfirmedUnits(s.now)
			other.Unreachable = p.unreachable
		}
		out.Others = append(out.Others, other)
	}
	return out
}

// unconfirmedUnits returns the unconfirmed units sent to the region for windows that are still open. If the region has
// started a new epoch, they are lost and not counted.
func (r *remoteRegion) unconfirmedUnits(now int64) (units uint64) {
	if r.hasReceived(r.heard.Taken) {
		return 0
	}
	for _, g := range r.response.Given {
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
		if position, _ := s.stance(r, name); position < stanceComplies {
			names = append(names, name)
		}
	}
	return names
}
