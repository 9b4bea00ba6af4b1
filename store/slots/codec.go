package slots

import (
	"bytes"
	"io"
	"math"

	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/wire"
)

// The encodings consist of uvarints (u) and length-prefixed strings (s).
//
//	batch   node:s incarnation:u seq:u items:u { counter limit:u keep:u want:u waited:u next:u spare:u ask:u step:u }
//	result  stale:u infos:u { step:u seq:u held:u others:u flags:u(1 asked, 2 full, 4 gone, 8 set aside: since level 7) }
//	counter rule:u caller:16 bytes

// Flags of an info.
const (
	infoAsked = 1 << iota
	infoFull
	infoGone
	infoSetAside
)

// Flags of a rule.
const (
	ruleShadow = 1 << iota
	ruleUncounted
	ruleAfterAuth
)

// Bounds on decoded strings.
const (
	maxNameBytes     = 64
	maxByBytes       = 128
	maxClaimBytes    = 1024
	maxEndpointBytes = 4096
)

// Append appends the encoded batch.
func (b *Batch) Append(buf []byte) []byte {
	buf = wire.AppendUints(b.Process.Append(buf), uint64(len(b.Items)))
	for _, item := range b.Items {
		buf = appendID(buf, item.Counter)
		buf = wire.AppendUints(buf, uint64(item.LimitValue), uint64(item.Keep), uint64(item.Want),
			uint64(item.Waited), uint64(item.Next), uint64(item.Spare), bit(item.Ask), item.Step)
	}
	return buf
}

// Append appends the encoded process.
func (p Process) Append(b []byte) []byte {
	return wire.AppendUints(wire.AppendString(b, p.Node), p.Incarnation, p.Seq)
}

// ReadProcess is the inverse of Process.Append.
func ReadProcess(r *wire.Reader) Process {
	return Process{
		Node:        r.String("node", 1, maxNameBytes),
		Incarnation: r.Uint("incarnation", 0, math.MaxUint64),
		Seq:         r.Uint("seq", 1, 1<<63),
	}
}

// DecodeBatch is the inverse of Batch.Append.
func DecodeBatch(b []byte) (*Batch, error) {
	r := wire.NewReader(b)
	batch := &Batch{Process: ReadProcess(r)}
	batch.Items = wire.List(r, "items", MaxItems, func() Item {
		number := func(field string) uint32 { return uint32(r.Uint(field, 0, math.MaxUint32)) }
		return Item{
			Counter:    readID(r),
			LimitValue: uint32(r.Uint("limit", 0, MaxSlots)),
			Keep:       number("keep"),
			Want:       uint32(r.Uint("want", 0, MaxSlots)),
			Waited:     number("waited"),
			Next:       number("next"),
			Spare:      uint32(r.Uint("spare", 0, MaxSlots)),
			Ask:        r.Uint("ask", 0, 1) == 1,
			Step:       r.Uint("step", 0, math.MaxUint64),
		}
	})
	return batch, r.Done()
}

// Append appends the encoded result.
func (res Result) Append(b []byte) []byte {
	b = wire.AppendUints(b, bit(res.Stale), uint64(len(res.Infos)))
	for _, info := range res.Infos {
		flags := flagIf(info.Asked, infoAsked) |
			flagIf(info.Full, infoFull) |
			flagIf(info.Gone, infoGone) |
			flagIf(info.SetAside, infoSetAside)
		b = wire.AppendUints(b, info.Step, info.Seq, uint64(info.Held), uint64(info.Others+1), flags)
	}
	return b
}

// DecodeResult is the inverse of Result.Append. It needs the batch that the result belongs to.
func DecodeResult(b []byte, batch *Batch) (Result, error) {
	r := wire.NewReader(b)
	res := Result{Stale: r.Uint("stale", 0, 1) == 1}
	res.Infos = wire.List(r, "infos", MaxItems, func() Info {
		info := Info{
			Step:   r.Uint("step", 0, math.MaxUint64),
			Seq:    r.Uint("seq", 0, math.MaxUint64),
			Held:   uint32(r.Uint("held", 0, math.MaxUint32)),
			Others: int64(r.Uint("others", 0, 1<<63)) - 1,
		}

		flags := r.Uint("flags", 0, infoAsked|infoFull|infoGone|infoSetAside)
		info.Asked = flags&infoAsked != 0
		info.Full = flags&infoFull != 0
		info.Gone = flags&infoGone != 0
		info.SetAside = flags&infoSetAside != 0
		return info
	})

	if r.Err() == nil && !res.Stale && len(res.Infos) != len(batch.Items) {
		r.Fail("%d infos for %d items", len(res.Infos), len(batch.Items))
	}
	for i := range res.Infos {
		if r.Err() == nil {
			res.Infos[i].Counter = batch.Items[i].Counter
			res.Infos[i].Incarnation = batch.Incarnation
		}
	}
	return res, r.Done()
}

func appendID(b []byte, id quota.ID) []byte {
	return append(wire.AppendUints(b, id.Rule), id.Caller[:]...)
}

func readID(r *wire.Reader) quota.ID {
	id := quota.ID{Rule: r.Uint("rule", 1, math.MaxUint64)}
	copy(id.Caller[:], r.Fixed("caller", len(id.Caller)))
	return id
}

func bit(b bool) uint64 { return flagIf(b, 1) }

// flagIf returns the flag if set is true, and otherwise 0.
func flagIf(set bool, flag uint64) uint64 {
	if set {
		return flag
	}
	return 0
}

// The encoding of a State. It omits the cluster time, which the store provides.
//
//	state     step:u lastID:u sessions:u { process heard:u } owners:u { owner:s rules:u rule* } counters:u { counter } grant*
//	rule      id:u seed:16 bytes endpoint:s by:s flags:u(1 shadow, 2 uncounted, 4 afterAuth) max:u wait:u
//	          plans:u { name:s max:u } planClaim:s maxCallers:u
//	counter   rule:u caller:16 bytes limit:u shares:u { node:s held:u want:u since:u(zigzag) next:u(zigzag) asked:u }
//	grant     rule:u caller:16 bytes node:s granted:u                 (unconfirmed grants; since feature level 7)

// WriteTo implements io.WriterTo. Equal states produce identical bytes.
func (s *State) WriteTo(w io.Writer) (int64, error) {
	b := wire.AppendUints(nil, s.step, s.lastID, uint64(s.sessions.Len()))
	s.sessions.Scan(func(node string, ses session) bool {
		b = wire.AppendUints(Process{node, ses.incarnation, ses.seq}.Append(b), uint64(ses.heard))
		return true
	})

	b = wire.AppendUints(b, uint64(s.owners.Len()))
	s.owners.Scan(func(owner string, rules []*Rule) bool {
		b = wire.AppendUints(wire.AppendString(b, owner), uint64(len(rules)))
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
			b = wire.AppendString(b, sh.node)
			b = wire.AppendUints(b, uint64(sh.held), uint64(sh.want), wire.Zigzag(sh.since), wire.Zigzag(sh.next), sh.asked)
			if sh.unconfirmed {
				grants = appendID(grants, c.id)
				grants = wire.AppendString(grants, sh.node)
				grants = wire.AppendUints(grants, uint64(sh.granted))
			}
		}
		return true
	})
	return bytes.NewReader(append(b, grants...)).WriteTo(w)
}

func (r *Rule) append(b []byte) []byte {
	b = append(wire.AppendUints(b, r.ID), r.Seed[:]...)
	b = wire.AppendString(wire.AppendString(b, r.Endpoint), string(r.By))

	flags := flagIf(r.Shadow, ruleShadow) | flagIf(r.Uncounted, ruleUncounted) | flagIf(r.AfterAuth, ruleAfterAuth)
	b = wire.AppendUints(b, flags, r.Max, uint64(r.Wait), uint64(len(r.Plans)))
	for _, p := range r.Plans {
		b = wire.AppendUints(wire.AppendString(b, p.Name), p.Max)
	}
	return wire.AppendUints(wire.AppendString(b, r.PlanClaim), uint64(r.MaxCallers))
}

// Decode is the inverse of State.WriteTo.
func Decode(b []byte) (*State, error) {
	const maxCount = math.MaxInt32 // a sanity check that real lengths never reach
	r := wire.NewReader(b)
	s := NewState()
	s.step = r.Uint("step", 0, math.MaxUint64)
	s.lastID = r.Uint("last ID", 0, math.MaxUint64)

	for range r.Uint("number of sessions", 0, maxCount) {
		if r.Err() != nil {
			return nil, r.Err()
		}
		p := ReadProcess(r)
		s.sessions.Set(p.Node, session{p.Incarnation, p.Seq, int64(r.Uint("heard", 0, math.MaxInt64))})
	}

	for range r.Uint("number of domains", 0, maxCount) {
		if r.Err() != nil {
			return nil, r.Err()
		}
		owner := r.String("domain", 1, maxNameBytes)
		rules := wire.List(r, "rules", maxCount, func() *Rule { return readRule(r, owner) })
		s.owners.Set(owner, rules)
		for _, rule := range rules {
			s.rules.Set(rule.ID, rule)
		}
	}

	for range r.Uint("number of counters", 0, maxCount) {
		if r.Err() != nil {
			return nil, r.Err()
		}
		c := semaphore{id: readID(r), limitValue: uint32(r.Uint("limit", 0, MaxSlots))}
		c.shares = wire.List(r, "shares", maxCount, func() share {
			return share{
				node:  r.String("node", 1, maxNameBytes),
				held:  uint32(r.Uint("held", 0, math.MaxUint32)),
				want:  uint32(r.Uint("want", 0, MaxSlots)),
				since: wire.Unzigzag(r.Uint("since", 0, math.MaxUint64)),
				next:  wire.Unzigzag(r.Uint("next", 0, math.MaxUint64)),
				asked: r.Uint("asked", 0, math.MaxUint64),
			}
		})
		if _, ok := s.rules.Get(c.id.Rule); !ok && r.Err() == nil {
			r.Fail("a counter of the rule %d, which does not exist", c.id.Rule)
		}
		s.counters.Set(c)
	}

	for r.Left() {
		c := s.counter(readID(r))
		node := r.String("node", 1, maxNameBytes)
		granted := r.Uint("time of the grant", 0, math.MaxInt64)
		if i, ok := c.find(node); ok {
			c.shares[i].unconfirmed = true
			c.shares[i].granted = int64(granted)
		} else {
			r.Fail("a grant to the node %q, which holds no slots", node)
		}
	}
	return s, r.Done()
}

func readRule(r *wire.Reader, owner string) *Rule {
	rule := &Rule{ID: r.Uint("rule", 1, math.MaxUint64), Owner: owner}
	copy(rule.Seed[:], r.Fixed("seed", len(rule.Seed)))
	rule.InFlight = true
	rule.Endpoint = r.String("endpoint", 0, maxEndpointBytes)
	rule.By = quota.By(r.String("by", 0, maxByBytes))

	flags := r.Uint("flags", 0, ruleShadow|ruleUncounted|ruleAfterAuth)
	rule.Shadow = flags&ruleShadow != 0
	rule.Uncounted = flags&ruleUncounted != 0
	rule.AfterAuth = flags&ruleAfterAuth != 0

	rule.Max = r.Uint("max", 1, MaxSlots)
	rule.Wait = uint32(r.Uint("wait", 0, math.MaxUint32))
	rule.Plans = wire.List(r, "plans", quota.MaxPlans, func() quota.Plan {
		return quota.Plan{Name: r.String("plan", 1, maxNameBytes), Max: r.Uint("plan's maximum", 1, MaxSlots)}
	})
	rule.PlanClaim = r.String("plan's claim", 0, maxClaimBytes)
	rule.MaxCallers = uint32(r.Uint("callers", 0, math.MaxUint32))
	return rule
}
