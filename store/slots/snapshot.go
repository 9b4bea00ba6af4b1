package slots

import (
	"bytes"
	"io"
	"math"

	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/wire"
)

// The encoding of a state. Cluster time is not part of it, because the store has it.
//
//	state     step:u lastID:u sessions:u { process heard:u } domains:u { key:s rules:u rule* } counters:u { counter } grant*
//	rule      id:u seed:16 bytes endpoint:s by:s flags:u(1 shadow, 2 uncounted, 4 afterAuth) max:u wait:u
//	          plans:u { name:s max:u } planClaim:s maxCallers:u
//	counter   rule:u caller:16 bytes limit:u shares:u { node:s held:u want:u since:u(zigzag) next:u(zigzag) asked:u }
//	grant     rule:u caller:16 bytes node:s granted:u                 (unconfirmed grants; since feature level 7)

// WriteTo implements io.WriterTo. Equal states have equal bytes.
func (s *State) WriteTo(w io.Writer) (int64, error) {
	b := wire.AppendUints(nil, s.step, s.lastID, uint64(s.sessions.Len()))
	s.sessions.Scan(func(node string, ses session) bool {
		b = wire.AppendUints(Process{node, ses.incarnation, ses.seq}.Append(b), uint64(ses.heard))
		return true
	})
	b = wire.AppendUints(b, uint64(s.domains.Len()))
	s.domains.Scan(func(domain string, rules []*Rule) bool {
		b = wire.AppendUints(wire.AppendString(b, domain), uint64(len(rules)))
		for _, r := range rules {
			b = r.append(b)
		}
		return true
	})
	b = wire.AppendUints(b, uint64(s.counters.Len()))
	var grants []byte
	s.counters.Scan(func(c semaphore) bool {
		b = wire.AppendUints(appendID(b, c.id), uint64(c.limitValue), uint64(len(c.shares)))
		for _, sh := range c.shares {
			b = wire.AppendUints(wire.AppendString(b, sh.node), uint64(sh.held), uint64(sh.want), wire.Zigzag(sh.since), wire.Zigzag(sh.next), sh.asked)
			if sh.unconfirmed {
				grants = wire.AppendUints(wire.AppendString(appendID(grants, c.id), sh.node), uint64(sh.granted))
			}
		}
		return true
	})
	return bytes.NewReader(append(b, grants...)).WriteTo(w)
}

func (r *Rule) append(b []byte) []byte {
	b = append(wire.AppendUints(b, r.ID), r.Seed[:]...)
	b = wire.AppendString(wire.AppendString(b, r.Endpoint), string(r.By))
	b = wire.AppendUints(b, bit(r.Shadow)|bit(r.Uncounted)<<1|bit(r.AfterAuth)<<2, r.Max, uint64(r.Wait), uint64(len(r.Plans)))
	for _, p := range r.Plans {
		b = wire.AppendUints(wire.AppendString(b, p.Name), p.Max)
	}
	return wire.AppendUints(wire.AppendString(b, r.PlanClaim), uint64(r.MaxCallers))
}

// Decode is the inverse of State.WriteTo.
func Decode(b []byte) (*State, error) {
	const most = math.MaxInt32 // stops absurd lengths
	r := wire.NewReader(b)
	s := NewState()
	s.step = r.Uint("step", 0, math.MaxUint64)
	s.lastID = r.Uint("last ID", 0, math.MaxUint64)
	for range r.Uint("number of sessions", 0, most) {
		if r.Err() != nil {
			return nil, r.Err()
		}
		p := ReadProcess(r)
		s.sessions.Set(p.Node, session{p.Incarnation, p.Seq, int64(r.Uint("heard", 0, math.MaxInt64))})
	}
	for range r.Uint("number of domains", 0, most) {
		if r.Err() != nil {
			return nil, r.Err()
		}
		domain := r.String("domain", 1, 64)
		rules := wire.List(r, "rules", most, func() *Rule { return readRule(r, domain) })
		s.domains.Set(domain, rules)
		for _, one := range rules {
			s.rules.Set(one.ID, one)
		}
	}
	for range r.Uint("number of counters", 0, most) {
		if r.Err() != nil {
			return nil, r.Err()
		}
		c := semaphore{id: readID(r), limitValue: uint32(r.Uint("limit", 0, MaxSlots))}
		c.shares = wire.List(r, "shares", most, func() share {
			return share{
				node: r.String("node", 1, 64), held: uint32(r.Uint("held", 0, math.MaxUint32)), want: uint32(r.Uint("want", 0, MaxSlots)),
				since: wire.Unzigzag(r.Uint("since", 0, math.MaxUint64)), next: wire.Unzigzag(r.Uint("next", 0, math.MaxUint64)), asked: r.Uint("asked", 0, math.MaxUint64),
			}
		})
		if _, ok := s.rules.Get(c.id.Rule); !ok && r.Err() == nil {
			r.Fail("a counter of the rule %d, which does not exist", c.id.Rule)
		}
		s.counters.Set(c)
	}
	for r.Left() {
		c := s.counter(readID(r))
		node, granted := r.String("node", 1, 64), r.Uint("time of the grant", 0, math.MaxInt64)
		if i, ok := c.find(node); ok {
			c.shares[i].unconfirmed, c.shares[i].granted = true, int64(granted)
		} else {
			r.Fail("a grant to the node %q, which holds no slots", node)
		}
	}
	return s, r.Done()
}

func readRule(r *wire.Reader, domain string) *Rule {
	one := &Rule{ID: r.Uint("rule", 1, math.MaxUint64), Domain: domain}
	copy(one.Seed[:], r.Fixed("seed", len(one.Seed)))
	one.InFlight = true
	one.Endpoint, one.By = r.String("endpoint", 0, 4096), quota.By(r.String("by", 0, 128))
	flags := r.Uint("flags", 0, 7)
	one.Shadow, one.Uncounted, one.AfterAuth = flags&1 != 0, flags&2 != 0, flags&4 != 0
	one.Max, one.Wait = r.Uint("max", 1, MaxSlots), uint32(r.Uint("wait", 0, math.MaxUint32))
	one.Plans = wire.List(r, "plans", quota.MaxPlans, func() quota.Plan {
		return quota.Plan{Name: r.String("plan", 1, 64), Max: r.Uint("plan's maximum", 1, MaxSlots)}
	})
	one.PlanClaim, one.MaxCallers = r.String("plan's claim", 0, 1024), uint32(r.Uint("callers", 0, math.MaxUint32))
	return one
}
