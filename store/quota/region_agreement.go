package quota

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"maps"
	"slices"
	"time"

	"github.com/tollgate/tollgate/store/wire"
)

// sharing is a region's state for a shared limit, in addition to the deployed Limit.
//
// A region learns of the others' deploys with a delay, yet together the regions must never exceed what a single
// deploy allows. A region therefore keeps its share until it knows that all others want the same new terms. It
// then stays within both the old and the new terms (see sharing.cap). Once it knows that all others stay within
// the new terms too, it drops the old ones.
type sharing struct {
	// self is this region's name. It is not encoded with the rule.
	self string
	// undeployed is set if the limit is no longer deployed. It is kept until its windows end, in case it is deployed
	// again.
	undeployed bool
	// number identifies the first statement that announced the deployed terms.
	number uint64
	// The region's share is the smallest that any of the terms in a list allows, or zero if the list is empty.
	// Windows that end no later than the time in until use the current list, and all others use the later list.
	current, later []Terms
	until          int64
	// lost is set if the region has lost state, and so has no share before the time in until.
	lost bool
	// unsure is set until the current window's end is known. If the region lost state during that window, it
	// gets no share of it.
	unsure bool
}

// maxTerms is the maximum length of a list of terms. A region that would need a longer list gets no share.
const maxTerms = 4

// termsFor returns the terms for the window with the given end time.
func (sh *sharing) termsFor(end int64) []Terms {
	if end <= sh.until {
		return sh.current
	}
	return sh.later
}

// elsewhere returns the part of limitValue that other regions start the window with.
func (r *rule) elsewhere(limitValue uint64, end int64) uint64 {
	if r.sharing == nil {
		return 0
	}
	all := r.sharing.termsFor(end)
	if len(all) == 0 {
		return limitValue
	}

	smallest := limitValue
	for _, t := range all {
		smallest = min(smallest, t.share(r.sharing.self, t.limitValue(&r.limit, limitValue)))
	}
	return limitValue - smallest
}

// end returns the current window's end, or 0 if it is unknown.
func (r *rule) end(now int64) int64 {
	if r.ends > now {
		return r.ends
	}
	return 0
}

// undeploy marks the limit as no longer deployed.
func (sh *sharing) undeploy(r *rule) {
	sh.freezeUntil(r.ends)
	sh.undeployed = true
	sh.later = nil
}

// mayRun reports whether the latest window could still be open in a region whose clock is behind.
func (r *rule) mayRun(now int64) bool { return r.ends != 0 && now < r.ends+clockMargin }

// lose drops the region's share until the current window has ended and all regions have agreed again.
func (sh *sharing) lose(r *rule, now int64) {
	sh.current = nil
	sh.later = nil
	sh.until = max(sh.until, r.end(now))
	sh.unsure = true
	sh.lost = true
}

// clockMargin is the tolerated clock skew between regions, in ms. It also applies to a restored state, so a
// window that starts this soon after a loss is assumed to have started before it.
const clockMargin = int64(time.Minute / time.Millisecond)

// learnEnd is called when the current window's end becomes known. The before argument is the previous window's
// end, or 0.
func (s *State) learnEnd(r *rule, before int64) {
	if !r.sharing.unsure {
		return
	}
	if lost := s.regions.lostAt; lost != 0 && r.mayHaveBegun(before, lost) {
		if r.sharing.until < r.ends {
			r.sharing.until = r.ends
			r.sharing.lost = true
		}
		return // the next window may be affected too
	}
	r.sharing.unsure = false
}

// mayHaveBegun reports whether the window that ends at r.ends could have started by the given time. The before
// argument is the previous window's end, or 0 if that is unknown.
func (r *rule) mayHaveBegun(before, at int64) bool {
	longest := r.limit.Seconds() * 1000 * 32 / 30 // a month has up to 31 days, and a day up to 25 hours
	begun := max(before, r.ends-longest)
	return begun <= at+min(clockMargin, (r.ends-begun)/8)
}

// freezeUntil ensures that changes to sh.later do not affect windows that end by the given time.
func (sh *sharing) freezeUntil(end int64) {
	if sh.until < end {
		sh.current = sh.later
		sh.until = end
		sh.lost = false
	}
}

// isCapped reports whether the share stays within t in later windows, which is also true if there is no share.
func (sh *sharing) isCapped(t Terms) bool {
	return len(sh.later) == 0 || slices.ContainsFunc(sh.later, t.equal)
}

// cap additionally restricts the share to t, starting with the next window.
func (sh *sharing) cap(t Terms, end int64) {
	sh.freezeUntil(end)
	sh.later = append(slices.Clone(sh.later), t)
	if len(sh.later) > maxTerms {
		sh.later = nil
	}
}

// Statement tells another region which shared limits this one has, and on what terms.
type Statement struct {
	From string
	// Epoch increases when the region loses state, and Number when the statement changes.
	Epoch, Number uint64
	// HeardEpoch and Heard identify the latest statement that the sender has from the receiver.
	HeardEpoch, Heard uint64
	// Taken is the number of the latest transfer response that the sender has from the receiver.
	Taken uint64
	// LostAt is when the sender last lost state, in its own cluster time, or 0.
	LostAt int64
	Limits []StatedLimit
}

// StatedLimit is the part of a Statement about one limit.
type StatedLimit struct {
	// Limit identifies the limit. Its Caller and Window fields are not set.
	Limit Target
	// Terms is the digest of the deployed terms, or zero if the limit is no longer deployed.
	Terms Digest
	// Capped is set if the region stays within these terms in all windows that end after Until.
	Capped bool
	Until  int64 // cluster time, ms
	// Lost is set if the region has no share before Until because it has lost state.
	Lost bool
}

// nextStatement starts a new statement and returns its number.
func (s *State) nextStatement() uint64 {
	s.regions.statementNumber++
	return s.regions.statementNumber
}

// StatementFor returns the current statement for another region.
func (s *State) StatementFor(to string) Statement {
	local := &s.regions
	st := Statement{From: local.self, Epoch: local.epoch, Number: local.statementNumber, LostAt: local.lostAt}
	if p := local.peers[to]; p != nil {
		st.HeardEpoch = p.heard.Epoch
		st.Heard = p.heard.Number
		st.Taken = p.accepted
		if p.heard.Epoch == 0 && p.removed > 0 {
			st.HeardEpoch = p.removed + 1 // forces the region to start over; see applyStatement
		}
	}

	for _, id := range local.rules {
		r := s.rules[id]
		sh := r.sharing
		deployed := r.limit.terms()
		stated := StatedLimit{
			Limit:  Target{Owner: r.owner, Name: r.limit.Name()},
			Capped: sh.isCapped(deployed),
			Until:  sh.until,
			Lost:   sh.lost,
		}
		if !sh.undeployed {
			stated.Terms = deployed.Digest()
			if slices.ContainsFunc(sh.current, deployed.equal) {
				stated.Until = 0
			}
		}
		st.Limits = append(st.Limits, stated)
	}
	return st
}

// IsNews reports whether a statement is newer than the one in the log.
func (s *State) IsNews(st *Statement) bool {
	p := s.regions.peers[st.From]
	if p == nil {
		return true
	}
	return st.Epoch > p.removed && st.compare(&p.heard) > 0
}

// compare orders two statements with the same sender and receiver by age.
func (st *Statement) compare(o *Statement) int {
	return cmp.Or(
		cmp.Compare(st.Epoch, o.Epoch),
		cmp.Compare(st.Number, o.Number),
		cmp.Compare(st.HeardEpoch, o.HeardEpoch),
		cmp.Compare(st.Heard, o.Heard),
		cmp.Compare(st.Taken, o.Taken),
	)
}

// Equivalent reports whether two statements with the same sender and receiver are equivalent.
func (st *Statement) Equivalent(o *Statement) bool { return st.compare(o) == 0 }

// applyStatement applies another region's statement.
func (s *State) applyStatement(st *Statement) {
	if st.From == "" || st.From == s.regions.self || !s.IsNews(st) {
		return
	}

	p := s.peer(st.From)
	local := &s.regions
	switch {
	case p.heard.Epoch == 0 && p.removed == 0:
		p.lostBeforeContact = st.LostAt
	case st.Epoch > p.heard.Epoch:
		p.endEpoch(s.now)
	}
	p.heard = *st

	// If the sender has seen a statement that this region does not remember making, this region has lost state.
	sawLater := st.HeardEpoch > local.epoch || (st.HeardEpoch == local.epoch && st.Heard > local.statementNumber)
	sawUnknownEpoch := st.HeardEpoch != 0 && st.HeardEpoch < local.epoch && local.lostAt == 0
	if sawLater || sawUnknownEpoch {
		local.epoch = max(local.epoch, st.HeardEpoch)
		s.loseUnits(s.now)
	}
}

// agree advances every shared limit as far toward its deployed terms as the statements allow.
func (s *State) agree() {
	for _, id := range s.regions.rules {
		if r := s.rules[id]; !r.sharing.undeployed && !r.sharing.unsure && !r.isAgreed() {
			s.agreeOn(r)
		}
	}
}

// isAgreed reports whether only the deployed terms apply from the next window on.
func (r *rule) isAgreed() bool {
	return len(r.sharing.later) == 1 && r.sharing.later[0].equal(r.limit.terms())
}

// agreeOn takes as many of the steps described at sharing as the other regions' statements allow.
func (s *State) agreeOn(r *rule) {
	allComply := true
	until := int64(0)
	for _, name := range s.partners(r) {
		position, end := s.stance(r, name)
		if position < stanceAgrees {
			return
		}
		allComply = allComply && position >= stanceComplies
		until = max(until, end)
	}

	// No region wants other terms, so stay within both the old and the new ones.
	deployed := r.limit.terms()
	end := r.end(s.now)
	if !r.sharing.isCapped(deployed) {
		r = s.rule(r.id)
		r.sharing.cap(deployed, end)
		s.nextStatement()
	}

	otherEndsLater := r.sharing.until < until && end < until // another region's window
	if !allComply || otherEndsLater {
		return
	}

	// All regions stay within the new terms, so drop the old ones.
	r = s.rule(r.id)
	if len(r.sharing.termsFor(end)) > 0 { // leave the current window unchanged
		until = max(until, end)
	}
	r.sharing.freezeUntil(until)
	r.sharing.later = []Terms{deployed}
	s.nextStatement()
}

// stance is another region's position on a limit's deployed terms.
type stance uint8

const (
	// stanceSilent means that the region has not sent a statement.
	stanceSilent stance = iota
	// stanceDiffers means that it has deployed different terms.
	stanceDiffers
	// stanceAgrees means that it has deployed the same terms, or does not have the limit.
	stanceAgrees
	// stanceComplies means that it also stays within these terms, and knows that this region wants them.
	stanceComplies
)

// stance returns a region's position on the deployed terms. It also returns a window end: the position applies
// only to windows that end after that time.
func (s *State) stance(r *rule, region string) (position stance, until int64) {
	p := s.regions.peers[region]
	switch {
	case p == nil || (p.heard.Epoch == 0 && p.removed == 0):
		return stanceSilent, 0
	case p.heard.Epoch == 0: // the region was removed
		return stanceComplies, s.usedBefore(p, r)
	}

	// A statement made before the region knew our terms could be retracted without notice.
	knows := p.heard.HeardEpoch == s.regions.epoch && p.heard.Heard >= r.sharing.number
	capped := true
	if stated := p.statedLimit(r); stated != nil {
		until = stated.Until
		if stated.Lost && s.usedBefore(p, r) == 0 {
			until = 0 // the limit is new in every region
		}
		if stated.Terms != (Digest{}) {
			capped = stated.Capped
			if stated.Terms != r.limit.terms().Digest() {
				return stanceDiffers, 0
			}
		}
	}

	until = max(until, s.usedBefore(p, r))
	if capped && knows {
		return stanceComplies, until
	}
	return stanceAgrees, until
}

// statedLimit returns the region's statement about a limit, or nil if it does not have that limit.
func (r *remoteRegion) statedLimit(rule *rule) *StatedLimit {
	for i := range r.heard.Limits {
		if stated := &r.heard.Limits[i]; stated.Limit.Owner == rule.owner && stated.Limit.Name == rule.limit.Name() {
			return stated
		}
	}
	return nil
}

// partners returns the sorted names of the other regions that might have a share of the limit. It includes
// every known region, because a region that has lost state cannot tell which ones had a share.
func (s *State) partners(r *rule) []string {
	names := map[string]bool{}
	for name := range s.regions.peers {
		names[name] = true
	}
	for _, all := range [][]Terms{r.sharing.current, r.sharing.later, {r.limit.terms()}} {
		for _, t := range all {
			for _, region := range t.Regions {
				names[region.Name] = true
			}
		}
	}

	delete(names, r.sharing.self)
	return slices.Sorted(maps.Keys(names))
}

// Terms determine how many units each region starts a window with.
type Terms struct {
	Max     uint64
	Plans   []Plan
	Regions []RegionShare
}

func (l *Limit) terms() Terms { return Terms{l.Max, l.Plans, l.Regions} }

func (t Terms) equal(o Terms) bool {
	return t.Max == o.Max && slices.Equal(t.Plans, o.Plans) && slices.Equal(t.Regions, o.Regions)
}

// Digest identifies the terms in statements. It is never zero.
func (t Terms) Digest() Digest {
	sum := sha256.Sum256(t.append(nil))
	return Digest(sum[:])
}

// share returns a region's part of limitValue. Units left over after dividing by weight go to the regions with
// the largest remainders, with ties broken by list order.
func (t Terms) share(region string, limitValue uint64) uint64 {
	sum := uint64(0)
	for _, r := range t.Regions {
		sum += uint64(r.Weight)
	}

	units := uint64(0)
	leftover := limitValue
	at := -1
	for i, r := range t.Regions {
		part := limitValue * uint64(r.Weight) / sum
		leftover -= part
		if r.Name == region {
			units = part
			at = i
		}
	}
	if at < 0 {
		return 0
	}

	remainder := func(i int) uint64 { return limitValue * uint64(t.Regions[i].Weight) % sum }
	rank := uint64(0)
	for i := range t.Regions {
		if a, b := remainder(i), remainder(at); a > b || (a == b && i < at) {
			rank++
		}
	}

	if rank < leftover {
		units++
	}
	return units
}

// limitValue converts a caller's limit under the deployed Limit, which may have changed since t applied, into
// that caller's limit under t. If several plans match, the lowest result applies.
func (t Terms) limitValue(limit *Limit, limitValue uint64) uint64 {
	if t.equal(limit.terms()) {
		return limitValue
	}

	former := Limit{Max: t.Max, Plans: t.Plans}
	lowest := min(limitValue, former.HighestMax())
	if limit.Max == limitValue {
		lowest = min(lowest, t.Max)
	}
	for _, p := range limit.Plans {
		if p.Max == limitValue {
			lowest = min(lowest, former.PlanLimit(p.Name))
		}
	}
	return lowest
}

// sharedSeed returns a shared limit's seed. It is the same in every region, so that caller digests match.
func sharedSeed(owner string, name LimitName) Seed {
	sum := sha256.Sum256(Target{Owner: owner, Name: name}.Append(binary.BigEndian.AppendUint32(nil, 1)))
	return Seed(sum[:len(Seed{})])
}

func (t Terms) append(b []byte) []byte {
	b = wire.AppendUints(b, t.Max)
	b = appendPlans(b, t.Plans)
	return appendShares(b, t.Regions)
}

// A region that has lost state or was removed does not know how much of the current windows it has used.
// However, it announces every limit before it gets a share, so the other regions can remember which limits it
// had in earlier epochs. Any limit that is not among those is new to every region.

// pastLimit is a limit that a region had in an earlier epoch. The at field is the latest cluster time at which that
// epoch can have ended.
type pastLimit struct {
	limit Target
	at    int64
}

// longestPast is how long past limits are remembered, in ms. It is longer than any window.
const longestPast = int64(400 * 24 * 3_600_000)

// endEpoch adds the limits in the region's latest statement to r.past. It replaces the list rather than
// modifying it.
func (r *remoteRegion) endEpoch(now int64) {
	list := slices.DeleteFunc(slices.Clone(r.past), func(old pastLimit) bool { return old.at < now-longestPast })
	for i := range r.heard.Limits {
		name := r.heard.Limits[i].Limit
		if at := slices.IndexFunc(list, func(old pastLimit) bool { return old.limit == name }); at >= 0 {
			list[at].at = now
		} else {
			list = append(list, pastLimit{name, now})
		}
	}
	r.past = list
}

// usedBefore returns 0 if the region cannot have used any of the current window's units in an earlier epoch.
// Otherwise it returns the window's end, or a later time if a fast clock could have let the region use the next
// window too.
func (s *State) usedBefore(p *remoteRegion, r *rule) int64 {
	lostAt := p.lostBeforeContact
	for i := range p.past {
		if old := &p.past[i]; old.limit.Owner == r.owner && old.limit.Name == r.limit.Name() {
			lostAt = max(lostAt, old.at)
		}
	}

	switch {
	case lostAt == 0:
		return 0
	case r.end(s.now) == 0: // the current window's end is not known yet
		return s.now + 1
	case lostAt+clockMargin >= r.ends:
		return r.ends + 1
	case r.mayHaveBegun(0, lostAt):
		return r.ends
	}
	return 0
}
