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

// sharing is what a region keeps of a shared condition, beside the deployed Condition.
//
// The regions never use more than the terms of one deployment allow together, although each learns late what
// the others do. So a region goes on with its share until it knows that all others want the same new terms.
// Then it keeps within the old and the new ones (cap), and takes the share of the new ones alone when it knows
// that all others keep within them, too (raise).
type sharing struct {
	// self is the name of this region. It is not encoded with the rule.
	self string
	// gone: the condition is not deployed any more. It is remembered until its windows end, because it may
	// come back.
	gone bool
	// number is that of the first statement with the deployed terms.
	number uint64
	// The share is the least of all terms: of now in windows that end at until or before, and of later in others.
	// Without terms, the region has no share.
	now, later []Terms
	until      int64
	// lost: the region has no share up to until, because it has lost state.
	lost bool
	// unsure: the end of the running window is not known yet. If the region lost state in this window,
	// it has no share of it.
	unsure bool
}

// maxTerms is how many terms a share can be the least of. With more, there is no share.
const maxTerms = 4

// in returns the terms for a window with that end.
func (sh *sharing) in(end int64) []Terms {
	if end <= sh.until {
		return sh.now
	}
	return sh.later
}

// elsewhere returns how many units of a maximum do not belong to this region when its window begins.
func (r *rule) elsewhere(limitValue uint64, end int64) uint64 {
	if r.sharing == nil {
		return 0
	}
	all := r.sharing.in(end)
	if len(all) == 0 {
		return limitValue
	}
	least := limitValue
	for _, t := range all {
		least = min(least, t.share(r.sharing.self, t.limitValue(&r.limit, limitValue)))
	}
	return limitValue - least
}

// end returns the end of the running window; 0 if it is unknown.
func (r *rule) end(now int64) int64 {
	if r.ends > now {
		return r.ends
	}
	return 0
}

// leave begins the time in which the condition is only remembered.
func (sh *sharing) leave(r *rule) {
	sh.keepNow(r.ends)
	sh.gone, sh.later = true, nil
}

// mayRun reports whether the newest window still runs in a region whose clock is behind.
func (r *rule) mayRun(now int64) bool { return r.ends != 0 && now < r.ends+clockMargin }

// lose takes all shares away until the running window has ended, and until all regions agree again.
func (sh *sharing) lose(r *rule, now int64) {
	sh.now, sh.later, sh.until, sh.unsure, sh.lost = nil, nil, max(sh.until, r.end(now)), true, true
}

// clockMargin is how far the clocks of two regions may be apart, in ms. The clock may also be behind that of a lost state: a
// window that begins so soon after the loss may have begun before it.
const clockMargin = int64(time.Minute / time.Millisecond)

// learnEnd notes the end of the running window. The former one ended at before; 0: there was none.
func (s *State) learnEnd(r *rule, before int64) {
	if !r.sharing.unsure {
		return
	}
	if lost := s.regions.lostAt; lost != 0 && r.mayHaveBegun(before, lost) {
		if r.sharing.until < r.ends {
			r.sharing.until, r.sharing.lost = r.ends, true
		}
		return // the next window may come soon
	}
	r.sharing.unsure = false
}

// mayHaveBegun reports whether the window that ends at r.ends may have begun by that time. The former one ended at before; 0 if
// that is unknown.
func (r *rule) mayHaveBegun(before, by int64) bool {
	longest := r.limit.Seconds() * 1000 * 32 / 30 // a month has up to 31 days, and a day up to 25 hours
	begun := max(before, r.ends-longest)
	return begun <= by+min(clockMargin, (r.ends-begun)/8)
}

// keepNow lets a change of later have no effect on windows up to that end.
func (sh *sharing) keepNow(end int64) {
	if sh.until < end {
		sh.now, sh.until, sh.lost = sh.later, end, false
	}
}

func (sh *sharing) isCapped(t Terms) bool {
	return len(sh.later) == 0 || slices.ContainsFunc(sh.later, t.equal)
}

// cap keeps the share within these terms, too, from the next window on.
func (sh *sharing) cap(t Terms, end int64) {
	sh.keepNow(end)
	if sh.later = append(slices.Clone(sh.later), t); len(sh.later) > maxTerms {
		sh.later = nil
	}
}

// Statement is what a region tells another one of its shared conditions.
type Statement struct {
	From string
	// Epoch rises when the region has lost state. Number rises when the statement changes.
	Epoch, Number uint64
	// HeardEpoch and Heard are those of the newest statement of the receiver that the region knows.
	HeardEpoch, Heard uint64
	// Taken is the number of the receiver's newest answer that the region has taken in.
	Taken uint64
	// LostAt is when the region last lost state, in its cluster time, ms; 0: never.
	LostAt int64
	Limits []Stated
}

// Stated is what a region says of one shared condition.
type Stated struct {
	// Limit has no Caller and no Window.
	Limit Target
	// Terms is the digest of the deployed terms; zero if the condition is gone.
	Terms Digest
	// Capped: in windows that end after Until, the region keeps within these terms.
	Capped bool
	Until  int64 // cluster time, ms
	// Lost: up to Until, the region has no share, because it has lost state.
	Lost bool
}

// say begins a new statement.
func (s *State) say() uint64 {
	s.regions.said++
	return s.regions.said
}

// Say returns what this region tells another one.
func (s *State) Say(to string) Statement {
	g := &s.regions
	st := Statement{From: g.self, Epoch: g.epoch, Number: g.said, LostAt: g.lostAt}
	if p := g.peers[to]; p != nil {
		st.HeardEpoch, st.Heard, st.Taken = p.heard.Epoch, p.heard.Number, p.accepted
		if p.heard.Epoch == 0 && p.removed > 0 {
			st.HeardEpoch = p.removed + 1 // the region must begin anew: see hear
		}
	}
	for _, id := range g.rules {
		r := s.rules[id]
		sh, deployed := r.sharing, r.limit.terms()
		one := Stated{Limit: Target{Domain: r.domain, Name: r.limit.Name()}, Capped: sh.isCapped(deployed), Until: sh.until, Lost: sh.lost}
		if !sh.gone {
			one.Terms = deployed.Digest()
			if slices.ContainsFunc(sh.now, deployed.equal) {
				one.Until = 0
			}
		}
		st.Limits = append(st.Limits, one)
	}
	return st
}

// IsNews reports whether a statement says something that this region does not know.
func (s *State) IsNews(st *Statement) bool {
	p := s.regions.peers[st.From]
	if p == nil {
		return true
	}
	return st.Epoch > p.removed && st.compare(&p.heard) > 0
}

// compare orders two statements of a region to the same receiver by their age.
func (st *Statement) compare(o *Statement) int {
	return cmp.Or(cmp.Compare(st.Epoch, o.Epoch), cmp.Compare(st.Number, o.Number), cmp.Compare(st.HeardEpoch, o.HeardEpoch), cmp.Compare(st.Heard, o.Heard), cmp.Compare(st.Taken, o.Taken))
}

// Says reports whether two statements of a region to the same receiver say the same.
func (st *Statement) Says(o *Statement) bool { return st.compare(o) == 0 }

// hear takes a statement in.
func (s *State) hear(st *Statement) {
	if st.From == "" || st.From == s.regions.self || !s.IsNews(st) {
		return
	}
	p, g := s.peer(st.From), &s.regions
	switch {
	case p.heard.Epoch == 0 && p.removed == 0:
		p.unknown = st.LostAt
	case st.Epoch > p.heard.Epoch:
		p.endEpoch(s.now)
	}
	p.heard = *st
	// The other region has heard this one before, and this one does not remember that.
	forgotten := st.HeardEpoch > g.epoch || st.HeardEpoch == g.epoch && st.Heard > g.said || st.HeardEpoch != 0 && st.HeardEpoch < g.epoch && g.lostAt == 0
	if forgotten {
		g.epoch = max(g.epoch, st.HeardEpoch)
		s.loseUnits(s.now)
	}
}

// agree looks which shared conditions can go on to their deployed terms.
func (s *State) agree() {
	for _, id := range s.regions.rules {
		if r := s.rules[id]; !r.sharing.gone && !r.sharing.unsure && !r.isAgreed() {
			s.agreeOn(r)
		}
	}
}

// isAgreed reports whether the deployed terms alone hold from the next window on.
func (r *rule) isAgreed() bool {
	return len(r.sharing.later) == 1 && r.sharing.later[0].equal(r.limit.terms())
}

func (s *State) agreeOn(r *rule) {
	all, until := true, int64(0)
	for _, name := range s.partners(r) {
		does, end := s.stance(r, name)
		if does < wants {
			return
		}
		all, until = all && does >= keeps, max(until, end)
	}
	deployed, end := r.limit.terms(), r.end(s.now)
	if !r.sharing.isCapped(deployed) {
		r = s.rule(r.id)
		r.sharing.cap(deployed, end)
		s.say()
	}
	if !all || r.sharing.until < until && end < until { // the window of another region ends later
		return
	}
	r = s.rule(r.id)
	if len(r.sharing.in(end)) > 0 { // the running window goes on as it is
		until = max(until, end)
	}
	r.sharing.keepNow(until)
	r.sharing.later = []Terms{deployed}
	s.say()
}

// stance is what another region does about the deployed terms of a condition.
type stance uint8

const (
	// silent: nobody knows what the region does.
	silent stance = iota
	// differs: it wants other terms.
	differs
	// wants: it wants these terms, too, or does not have the condition.
	wants
	// keeps: it also keeps within these terms, and knows that this region wants them.
	keeps
)

// stance returns what a region does about the deployed terms, and the end of the last window for which that
// does not hold.
func (s *State) stance(r *rule, region string) (does stance, until int64) {
	p := s.regions.peers[region]
	switch {
	case p == nil || p.heard.Epoch == 0 && p.removed == 0:
		return silent, 0
	case p.heard.Epoch == 0: // it counts as lost
		return keeps, s.usedBefore(p, r)
	}
	// What it has said before it knew what this region wants may change without a word.
	knows := p.heard.HeardEpoch == s.regions.epoch && p.heard.Heard >= r.sharing.number
	capped := true
	if said := p.said(r); said != nil {
		if until = said.Until; said.Lost && s.usedBefore(p, r) == 0 {
			until = 0 // the condition is new for all
		}
		if said.Terms != (Digest{}) {
			capped = said.Capped
			if said.Terms != r.limit.terms().Digest() {
				return differs, 0
			}
		}
	}
	until = max(until, s.usedBefore(p, r))
	if capped && knows {
		return keeps, until
	}
	return wants, until
}

// said returns what the region has said of a condition; nil if it does not have it.
func (p *remoteRegion) said(r *rule) *Stated {
	for i := range p.heard.Limits {
		if one := &p.heard.Limits[i]; one.Limit.Domain == r.domain && one.Limit.Name == r.limit.Name() {
			return one
		}
	}
	return nil
}

// partners returns the other regions that may have a share of the condition, sorted. A region that has lost state does not
// know which regions had one, so all count.
func (s *State) partners(r *rule) []string {
	names := map[string]bool{}
	for name := range s.regions.peers {
		names[name] = true
	}
	for _, all := range [][]Terms{r.sharing.now, r.sharing.later, {r.limit.terms()}} {
		for _, t := range all {
			for _, one := range t.Regions {
				names[one.Name] = true
			}
		}
	}
	delete(names, r.sharing.self)
	return slices.Sorted(maps.Keys(names))
}

// Terms say how many units each region has at the beginning of a window.
type Terms struct {
	Max     uint64
	Plans   []Plan
	Regions []RegionShare
}

func (c *Limit) terms() Terms { return Terms{c.Max, c.Plans, c.Regions} }

func (t Terms) equal(o Terms) bool {
	return t.Max == o.Max && slices.Equal(t.Plans, o.Plans) && slices.Equal(t.Regions, o.Regions)
}

// Digest names the terms in statements. It is never zero.
func (t Terms) Digest() Digest {
	sum := sha256.Sum256(t.append(nil))
	return Digest(sum[:])
}

// share returns the units of a region, of a maximum of limit units. What the weights do not divide evenly goes
// to the regions with the largest remainders, and to the first ones of these.
func (t Terms) share(region string, limitValue uint64) uint64 {
	sum := uint64(0)
	for _, r := range t.Regions {
		sum += uint64(r.Weight)
	}
	own, rest, at := uint64(0), limitValue, -1
	for i, r := range t.Regions {
		part := limitValue * uint64(r.Weight) / sum
		if rest -= part; r.Name == region {
			own, at = part, i
		}
	}
	if at < 0 {
		return 0
	}
	remainder := func(i int) uint64 { return limitValue * uint64(t.Regions[i].Weight) % sum }
	before := uint64(0)
	for i := range t.Regions {
		if a, b := remainder(i), remainder(at); a > b || a == b && i < at {
			before++
		}
	}
	if before < rest {
		own++
	}
	return own
}

// limitValue returns the maximum that these terms give a caller to whom the condition gives limit. The condition
// may have changed since. Where several plans have that maximum, the least counts.
func (t Terms) limitValue(limit *Limit, limitValue uint64) uint64 {
	if t.equal(limit.terms()) {
		return limitValue
	}
	of := Limit{Max: t.Max, Plans: t.Plans}
	least := min(limitValue, of.Most())
	if limit.Max == limitValue {
		least = min(least, t.Max)
	}
	for _, p := range limit.Plans {
		if p.Max == limitValue {
			least = min(least, of.PlanLimit(p.Name))
		}
	}
	return least
}

// sharedSeed returns the seed of a shared condition. It is the same in all regions, so that they have the same
// digests of callers.
func sharedSeed(domain string, name LimitName) Seed {
	sum := sha256.Sum256(Target{Domain: domain, Name: name}.Append(binary.BigEndian.AppendUint32(nil, 1)))
	return Seed(sum[:len(Seed{})])
}

func (t Terms) append(b []byte) []byte {
	b = wire.AppendUints(b, t.Max, uint64(len(t.Plans)))
	for _, p := range t.Plans {
		b = wire.AppendUints(wire.AppendString(b, p.Name), p.Max)
	}
	return appendShares(b, t.Regions)
}

// A region that has lost state, or was removed, does not know what it has used of the running windows. The other
// regions know which conditions it had: it names each condition to them before it has a share. So they remember the
// conditions of its former epochs, and a condition that is not among them is new for all.

// past is a condition that a region had in a former epoch. The epoch had ended by at, in cluster time, ms.
type past struct {
	limit Target
	at    int64
}

// longestPast is how long past conditions are remembered, in ms: no window is longer.
const longestPast = int64(400 * 24 * 3_600_000)

// endEpoch remembers what the region has told of its conditions. Snapshots do not share the list.
func (p *remoteRegion) endEpoch(now int64) {
	list := slices.DeleteFunc(slices.Clone(p.past), func(one past) bool { return one.at < now-longestPast })
	for i := range p.heard.Limits {
		name := p.heard.Limits[i].Limit
		if at := slices.IndexFunc(list, func(one past) bool { return one.limit == name }); at >= 0 {
			list[at].at = now
		} else {
			list = append(list, past{name, now})
		}
	}
	p.past = list
}

// usedBefore returns the end of the running window if the region may have used units of it in a former epoch, and a later
// time if it may have used units of the next window, because its clock is ahead. It returns 0 if the region has used nothing.
func (s *State) usedBefore(p *remoteRegion, r *rule) int64 {
	by := p.unknown
	for i := range p.past {
		if one := &p.past[i]; one.limit.Domain == r.domain && one.limit.Name == r.limit.Name() {
			by = max(by, one.at)
		}
	}
	switch {
	case by == 0:
		return 0
	case r.end(s.now) == 0: // nobody knows yet when the running window ends
		return s.now + 1
	case by+clockMargin >= r.ends:
		return r.ends + 1
	case r.mayHaveBegun(0, by):
		return r.ends
	}
	return 0
}
