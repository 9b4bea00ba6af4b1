package slots

import (
	"crypto/sha256"
	"encoding/binary"

	"github.com/tollgate/tollgate/store/quota"
)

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
