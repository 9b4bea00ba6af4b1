package quota

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"slices"
	"strings"
)

// rule is a deployed limit with its counters.
type rule struct {
	epoch    uint64 // State.epoch when the rule was created or copied
	owner    string
	position int // index in ownerRules.rules

	id    uint64
	limit Limit
	seed  Seed
	// revision counts the deploys that have changed Max or Plans, and former holds the values before them, the latest
	// first. It is never modified in place. See revision.go.
	revision uint16
	former   []revisionValues
	// overrides lists the callers with their own limits.
	overrides Overrides
	// ends is the end of the current calendar window in cluster time, or 0 while it is unknown.
	ends int64
	// Only windows with an ID greater than the since field produce usage records. The retired field is set if
	// the limit has been removed but its last windows may still be recorded or corrected.
	since   int64
	retired bool
	// sharing is set if regions share the limit.
	sharing *sharing
	// Exactly one of these is set: total for a limit-wide counter, or callers for per-caller counters.
	total   *counter
	callers *callers
	// bulk holds the bulk leases, oldest first.
	bulk []bulkLease
}

// compareRules defines the order of an API's rules.
func compareRules(a, b *rule) int {
	x, y := &a.limit, &b.limit
	return cmp.Or(
		strings.Compare(x.Endpoint, y.Endpoint),
		cmp.Compare(x.ResetSeconds, y.ResetSeconds),
		cmp.Compare(x.Period.Unit, y.Period.Unit),
		strings.Compare(x.Period.Zone, y.Period.Zone),
		strings.Compare(string(x.By), string(y.By)),
		cmp.Compare(bit(x.Shadow), bit(y.Shadow)),
		cmp.Compare(bit(x.IsBucket()), bit(y.IsBucket())),
		cmp.Compare(a.id, b.id), // a removed rule can coexist with its successor
	)
}

// ownerRules holds one API's rules, sorted.
type ownerRules struct {
	epoch uint64
	rules []*rule
}

// hasCounterFor reports whether a digest suits the rule: it must be zero if, and only if, the counter is limit-wide.
func (r *rule) hasCounterFor(caller Digest) bool { return (r.total != nil) == (caller == Digest{}) }

// nextEnd returns the end of a window that opens now, or 0 if it is unknown.
func (r *rule) nextEnd(now int64) int64 {
	switch length := r.limit.Seconds() * 1000; {
	case r.limit.Fixed:
		return (now/length + 1) * length
	case r.limit.Period.Unit == NoUnit:
		return now + length
	case r.ends > now:
		return r.ends
	}
	return 0
}

// ruleKey is what a limit must keep across a deploy in order to keep its rule.
type ruleKey struct {
	LimitName
	shared bool // a limit that becomes shared starts from zero
}

func (l *Limit) ruleKey() ruleKey { return ruleKey{l.Name(), len(l.Regions) > 0} }

// SetLimits deploys an API's limits, or removes the API if the list is empty. A limit keeps its counters and
// usage as long as its name stays the same. Other counters are removed, although shared ones are kept until
// their windows end. New rules mix salt into their digests.
func (s *State) SetLimits(owner string, limits []Limit, salt string) {
	var oldRules []*rule
	old, existed := s.owners.Delete(owner)
	if existed {
		oldRules = old.rules
	}
	unmatched := map[ruleKey]*rule{}
	for _, r := range oldRules {
		unmatched[r.limit.ruleKey()] = r
		s.forgetRule(r)
	}

	deployed := &ownerRules{}
	for _, limit := range limits {
		r := unmatched[limit.ruleKey()]
		if r == nil {
			s.lastID++
			r = newRule(s, owner, limit, salt)
		} else {
			delete(unmatched, limit.ruleKey())
			r = r.clone(s.epoch)
			r.revise(s, &limit)
			s.relieveOverflow(r, &limit)
		}
		r.setLimit(s, limit)
		deployed.rules = append(deployed.rules, r)
	}

	for _, r := range oldRules {
		if unmatched[r.limit.ruleKey()] == r && r.sharing != nil && r.mayRun(s.now) {
			deployed.rules = append(deployed.rules, s.undeploy(r))
			delete(unmatched, r.limit.ruleKey())
		}
	}
	if len(deployed.rules) > 0 {
		s.addOwner(owner, deployed)
	}

	for _, r := range oldRules {
		if unmatched[r.limit.ruleKey()] == r {
			s.retire(r)
		}
	}
	s.agree()
}

// setLimit gives a mutable rule its newly deployed limit.
func (r *rule) setLimit(s *State, limit Limit) {
	if r.sharing != nil && (r.sharing.undeployed || !r.limit.terms().equal(limit.terms())) {
		r.sharing.undeployed = false
		r.sharing.number = s.nextStatement()
	}

	r.limit = limit
	if !limit.AllowsOverrides() {
		r.overrides = nil
	}
	if r.total != nil && !limit.IsBucket() {
		r.total.setLimit(s, limit.Max)
	}
}

// undeploy keeps the rule of a shared limit that is no longer deployed.
func (s *State) undeploy(r *rule) *rule {
	r = r.clone(s.epoch)
	if !r.sharing.undeployed {
		r.sharing.undeploy(r)
		s.nextStatement()
	}
	return r
}

// dropUndeployed removes undeployed shared limits once their windows have ended.
func (s *State) dropUndeployed() {
	for _, id := range s.regions.leaving {
		r := s.rules[id]
		if r.mayRun(s.now) {
			continue
		}

		old, _ := s.owners.Delete(r.owner)
		deployed := &ownerRules{}
		for _, other := range old.rules {
			s.forgetRule(other)
			if other != r {
				deployed.rules = append(deployed.rules, other)
			}
		}
		if len(deployed.rules) > 0 {
			s.addOwner(r.owner, deployed)
		}

		s.retire(r)
		s.nextStatement()
	}
}

func newRule(s *State, owner string, limit Limit, salt string) *rule {
	r := &rule{epoch: s.epoch, id: s.lastID, limit: limit}
	r.since = s.recordsSince(&limit)
	if len(limit.Regions) > 0 {
		r.sharing = &sharing{self: s.regions.self, number: s.nextStatement(), unsure: true}
	}
	if limit.By == ByAll {
		r.total = &counter{epoch: s.epoch, rule: r}
		return r
	}

	r.seed = sharedSeed(owner, limit.Name())
	if r.sharing == nil {
		sum := sha256.Sum256(binary.BigEndian.AppendUint64([]byte(salt), r.id))
		r.seed = Seed(sum[:len(r.seed)])
	}
	if limit.Prepaid {
		r.seed = balanceSeed(owner)
	}
	r.callers = newCallers()
	return r
}

// clone returns a mutable copy of the rule, or the rule itself if it already belongs to the epoch.
func (r *rule) clone(epoch uint64) *rule {
	if r.epoch == epoch {
		return r
	}

	copied := *r
	copied.epoch = epoch
	if r.sharing != nil {
		sh := *r.sharing
		copied.sharing = &sh
	}
	if r.total != nil {
		copied.total = r.total.clone(epoch, &copied)
	} else {
		copied.callers = r.callers.clone()
		copied.bulk = cloneBulk(r.bulk)
	}
	return &copied
}

// addOwner inserts an API into the state.
func (s *State) addOwner(owner string, deployed *ownerRules) {
	slices.SortFunc(deployed.rules, compareRules)
	deployed.epoch = s.epoch
	s.owners.Set(owner, deployed)
	for i, r := range deployed.rules {
		r.owner = owner
		r.position = i
		s.rules[r.id] = r
		s.index(r)
	}
}

// index adds a rule to the indexes that track window ends.
func (s *State) index(r *rule) {
	if r.limit.Period.Unit != NoUnit && !r.isUndeployed() {
		s.calendar.Set(ruleEnd{r.ends, r.id})
	}
	s.indexShared(r)
	if r.callers != nil {
		s.sweepNext(r)
	}
	s.indexTally(r)
	s.indexBulk(r)
}

// forgetRule removes a rule from all maps and indexes.
func (s *State) forgetRule(r *rule) {
	delete(s.rules, r.id)
	s.calendar.Delete(ruleEnd{r.ends, r.id})
	s.forgetShared(r)
	if r.callers != nil {
		s.sweep.Delete(ruleEnd{r.sweptAt(r.callers.firstEnd()), r.id})
	}
}

// rule returns the mutable rule with that ID, or nil.
func (s *State) rule(id uint64) *rule {
	r := s.rules[id]
	if r == nil {
		return nil
	}
	if r.epoch != s.epoch {
		r = s.copyRule(r)
	}
	if r.total != nil {
		r.total.advanceWindow(s.now)
	}
	return r
}

// copyRule copies a rule that is shared with a snapshot, puts the copy in its place, and returns the copy.
func (s *State) copyRule(r *rule) *rule {
	deployed, _ := s.owners.Get(r.owner)
	if deployed.epoch != s.epoch {
		deployed = &ownerRules{epoch: s.epoch, rules: slices.Clone(deployed.rules)}
		s.owners.Set(r.owner, deployed)
	}

	r = r.clone(s.epoch)
	deployed.rules[r.position] = r
	s.rules[r.id] = r
	return r
}

// find returns the mutable rule for the named limit, or nil.
func (s *State) find(owner string, name LimitName) *rule {
	deployed, _ := s.owners.Get(owner)
	if deployed == nil {
		return nil
	}
	for _, r := range deployed.rules {
		if r.limit.Name() == name && !r.isUndeployed() {
			return s.rule(r.id)
		}
	}
	return nil
}

// findShared is like find for a shared limit, which may no longer be deployed.
func (s *State) findShared(owner string, name LimitName) *rule {
	if r := s.peekShared(owner, name); r != nil {
		return s.rule(r.id)
	}
	return nil
}

// peekShared is the read-only form of findShared.
func (s *State) peekShared(owner string, name LimitName) *rule {
	deployed, _ := s.owners.Get(owner)
	if deployed == nil {
		return nil
	}
	for _, r := range deployed.rules {
		if r.limit.Name() == name && r.sharing != nil {
			return r
		}
	}
	return nil
}

// isUndeployed reports whether the rule belongs to a shared limit that is no longer deployed.
func (r *rule) isUndeployed() bool { return r.sharing != nil && r.sharing.undeployed }

// ruleEnd pairs a rule with the end of one of its windows.
type ruleEnd struct {
	at   int64 // cluster time, ms
	rule uint64
}

func (a ruleEnd) before(b ruleEnd) bool {
	return a.at < b.at || (a.at == b.at && a.rule < b.rule)
}

// CalendarEnd is the end of a rule's calendar window.
type CalendarEnd struct {
	Rule uint64
	End  int64 // cluster time, ms
}

// CalendarDue lists up to n rules whose calendar window has ended by the given cluster time, or has no known
// end. Each End is the previous window's end, or 0.
func (s *State) CalendarDue(at int64, n int) (due []CalendarEnd, periods []Period) {
	s.calendar.Scan(func(e ruleEnd) bool {
		if e.at > at || len(due) == n {
			return false
		}
		due = append(due, CalendarEnd{e.rule, e.at})
		periods = append(periods, s.rules[e.rule].limit.Period)
		return true
	})
	return due, periods
}

// SetEnd sets the end of a rule's current calendar window. It has no effect if that end is in the past or the
// previous window is still open.
func (s *State) SetEnd(e CalendarEnd) {
	known := s.rules[e.Rule]
	hasCalendar := known != nil && known.limit.Period.Unit != NoUnit && !known.isUndeployed()
	if !hasCalendar || e.End <= s.now || known.ends > s.now {
		return
	}

	r := s.rule(e.Rule)
	s.calendar.Delete(ruleEnd{r.ends, r.id})
	before := r.ends
	r.ends = e.End
	s.calendar.Set(ruleEnd{r.ends, r.id})

	if r.sharing != nil {
		s.learnEnd(r, before)
		s.agree()
	}
}
