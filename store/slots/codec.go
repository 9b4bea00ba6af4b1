package slots

import (
	"bytes"
	"io"
	"math"

	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/wire"
)

// Limits on a batch.
const (
	MaxBatchBytes = 64 << 10
	MaxItems      = 1024
	// MaxSlots is the highest possible concurrency limit.
	MaxSlots = 1_000_000
)

// Process identifies one run of a node, and its latest applied batch.
type Process struct {
	Node        string
	Incarnation uint64
	Seq         uint64
}

// Batch is a node's report to the state machine. A node has one batch in flight at a time, and resends it until
// it gets the result.
type Batch struct {
	// Incarnation increases every time the node starts. Seq numbers an incarnation's batches, starting at 1.
	Process
	Items []Item
}

// Item is a node's report on one counter.
type Item struct {
	Counter quota.ID
	// LimitValue is the limit from the caller's plan, or 0 if the limit has no plans.
	LimitValue uint32
	// Keep is the number of slots that the node keeps. It has already stopped using the rest.
	Keep uint32
	// Want is the number of waiting requests. Waited is how long the first of them has waited, and Next how
	// long the second has, both in ms.
	Want, Waited, Next uint32
	// Spare is the number of slots that the node would like for future requests.
	Spare uint32
	// Ask is true if a request needs to know whether all slots are taken. The other nodes must then release
	// their idle slots and report back.
	Ask bool
	// Step is the latest change to the counter that the node has seen.
	Step uint64
}

// Info is one node's view of a counter.
type Info struct {
	Counter quota.ID
	// Incarnation identifies the process that this view is for.
	Incarnation uint64
	// Step orders the updates. Seq is the node's latest batch that this update reflects.
	Step, Seq uint64
	// Held is the number of slots allocated to the node.
	Held uint32
	// Others is the longest time that a request has been waiting on another node, in ms, or -1 if none is
	// waiting. It has the special value Over if more slots are allocated than the limit allows.
	Others int64
	// Asked is true if the node must report how many slots it keeps.
	Asked bool
	// Full is true if every slot is allocated and in use.
	Full bool
	// SetAside is true if this node is waiting while the free slots are set aside for another node, which has
	// not confirmed its last grant. Only a new batch can end that situation, so the waiting node must keep
	// reporting.
	SetAside bool
	// Gone is true if the limit no longer exists.
	Gone bool
}

// Over is the value of Info.Others that takes priority over every waiting request.
const Over = math.MaxInt64

// Result is the result of a batch.
type Result struct {
	// Stale is true if a later batch from the node, or from a later incarnation, has already been applied.
	Stale bool
	// Infos has one entry per item in the batch.
	Infos []Info
}

// Info returns a node's view of a counter.
func (s *State) Info(node string, id quota.ID) Info {
	ses, _ := s.sessions.Get(node)
	info := Info{Counter: id, Incarnation: ses.incarnation, Step: s.step, Seq: ses.seq, Others: -1}
	r, ok := s.rules.Get(id.Rule)
	if !ok {
		info.Gone = true
		return info
	}
	c := s.counter(id)
	held, asked, unconfirmed := uint64(0), false, false
	for _, sh := range c.shares {
		held += uint64(sh.held)
		switch {
		case sh.node == node:
			info.Held, info.Asked = sh.held, sh.asked > 0
		case s.waits(sh):
			info.Others = max(info.Others, s.now-sh.turn(), 0)
		}
		asked = asked || sh.node != node && sh.asked > 0
		unconfirmed = unconfirmed || sh.unconfirmed
	}
	info.SetAside = unconfirmed && c.waits(node) && held < uint64(c.max(r))
	info.Full = c.waits(node) && !asked && held >= uint64(c.max(r))
	if held > uint64(c.max(r)) {
		info.Others = Over
	}
	return info
}

// TakeChanges returns the counters that have changed since the last call.
func (s *State) TakeChanges() []quota.ID {
	list := s.changed
	s.changed = nil
	return list
}

// Holders returns the processes that hold or are waiting for slots.
func (s *State) Holders() []Process {
	seen := map[string]bool{}
	s.counters.Scan(func(c semaphore) bool {
		for _, sh := range c.shares {
			seen[sh.node] = true
		}
		return true
	})
	var list []Process
	s.sessions.Scan(func(node string, ses session) bool {
		if seen[node] {
			list = append(list, Process{node, ses.incarnation, ses.seq})
		}
		return true
	})
	return list
}

// Incarnation returns the latest incarnation of a node that has sent a batch, or 0.
func (s *State) Incarnation(node string) uint64 {
	ses, _ := s.sessions.Get(node)
	return ses.incarnation
}

// The encodings consist of uvarints (u) and length-prefixed strings (s).
//
//	batch   node:s incarnation:u seq:u items:u { counter limit:u keep:u want:u waited:u next:u spare:u ask:u step:u }
//	result  stale:u infos:u { step:u seq:u held:u others:u flags:u(1 asked, 2 full, 4 gone, 8 set aside: since level 7) }
//	counter rule:u caller:16 bytes

// Append appends the encoded batch.
func (b *Batch) Append(buf []byte) []byte {
	buf = wire.AppendUints(b.Process.Append(buf), uint64(len(b.Items)))
	for _, i := range b.Items {
		buf = wire.AppendUints(appendID(buf, i.Counter), uint64(i.LimitValue), uint64(i.Keep), uint64(i.Want), uint64(i.Waited), uint64(i.Next), uint64(i.Spare), bit(i.Ask), i.Step)
	}
	return buf
}

// Append appends the encoded process.
func (p Process) Append(b []byte) []byte {
	return wire.AppendUints(wire.AppendString(b, p.Node), p.Incarnation, p.Seq)
}

// ReadProcess is the inverse of Process.Append.
func ReadProcess(r *wire.Reader) Process {
	return Process{r.String("node", 1, 64), r.Uint("incarnation", 0, math.MaxUint64), r.Uint("seq", 1, 1<<63)}
}

// DecodeBatch is the inverse of Batch.Append.
func DecodeBatch(b []byte) (*Batch, error) {
	r := wire.NewReader(b)
	f := &Batch{Process: ReadProcess(r)}
	f.Items = wire.List(r, "items", MaxItems, func() Item {
		number := func(what string) uint32 { return uint32(r.Uint(what, 0, math.MaxUint32)) }
		return Item{
			Counter: readID(r), LimitValue: uint32(r.Uint("limit", 0, MaxSlots)),
			Keep: number("keep"), Want: uint32(r.Uint("want", 0, MaxSlots)), Waited: number("waited"), Next: number("next"), Spare: uint32(r.Uint("spare", 0, MaxSlots)),
			Ask: r.Uint("ask", 0, 1) == 1, Step: r.Uint("step", 0, math.MaxUint64),
		}
	})
	return f, r.Done()
}

// Append appends the encoded result.
func (res Result) Append(b []byte) []byte {
	b = wire.AppendUints(b, bit(res.Stale), uint64(len(res.Infos)))
	for _, i := range res.Infos {
		b = wire.AppendUints(b, i.Step, i.Seq, uint64(i.Held), uint64(i.Others+1), bit(i.Asked)|bit(i.Full)<<1|bit(i.Gone)<<2|bit(i.SetAside)<<3)
	}
	return b
}

// DecodeResult is the inverse of Result.Append. f is the batch that the result belongs to.
func DecodeResult(b []byte, f *Batch) (Result, error) {
	r := wire.NewReader(b)
	res := Result{Stale: r.Uint("stale", 0, 1) == 1}
	res.Infos = wire.List(r, "infos", MaxItems, func() Info {
		i := Info{Step: r.Uint("step", 0, math.MaxUint64), Seq: r.Uint("seq", 0, math.MaxUint64), Held: uint32(r.Uint("held", 0, math.MaxUint32)), Others: int64(r.Uint("others", 0, 1<<63)) - 1}
		flags := r.Uint("flags", 0, 15)
		i.Asked, i.Full, i.Gone, i.SetAside = flags&1 != 0, flags&2 != 0, flags&4 != 0, flags&8 != 0
		return i
	})
	if r.Err() == nil && !res.Stale && len(res.Infos) != len(f.Items) {
		r.Fail("%d infos for %d items", len(res.Infos), len(f.Items))
	}
	for i := range res.Infos {
		if r.Err() == nil {
			res.Infos[i].Counter, res.Infos[i].Incarnation = f.Items[i].Counter, f.Incarnation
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

func bit(b bool) uint64 {
	if b {
		return 1
	}
	return 0
}

// The encoding of a State. It omits the cluster time, which the store provides.
//
//	state     step:u lastID:u sessions:u { process heard:u } domains:u { key:s rules:u rule* } counters:u { counter } grant*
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
	s.owners.Scan(func(domain string, rules []*Rule) bool {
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
	const most = math.MaxInt32 // a sanity check that real lengths never reach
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
		s.owners.Set(domain, rules)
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
	one := &Rule{ID: r.Uint("rule", 1, math.MaxUint64), Owner: domain}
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
