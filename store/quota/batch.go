package quota

// Bounds of a frame. Frames beyond them are neither encoded nor decoded.
const (
	MaxBatchBytes = 64 << 10
	// MaxBatchItems is the largest length of each list in a frame.
	MaxBatchItems = 2048
	// MaxRequests is the largest number of calls that one item stands for.
	MaxRequests = 1 << 20
	// MaxCounters is the largest number of conditions that apply to one call: those of the
	// domain and those of the endpoint.
	MaxCounters = 64

	maxNodeBytes     = 64
	maxDomainBytes   = 64
	maxEndpointBytes = 4096
	maxNameBytes     = 64
	maxByBytes       = 128
)

// Batch carries everything that waits at one node. A node has one frame in flight, and
// repeats this frame until it has the result.
type Batch struct {
	// Node and Incarnation name the sender. Incarnation rises with every start of the node.
	Node        string
	Incarnation uint64
	// Seq numbers the frames of an incarnation, from 1.
	Seq uint64
	// The state applies the lists in this order: Returns, Settles, what Reports return,
	// Takes, Charges, what Reports ask for, Signatures, Corrections.
	Returns     []Return
	Settles     []Settle
	Reports     []Report
	Takes       []Take
	Charges     []Charge
	Signatures  []SignatureUse
	Corrections []Correction
	// Version is the version of the encoding. First has no callers.
	Version Version
}

// Item is one counter that a Take uses.
type Item struct {
	ID ID
	// LimitValue is the maximum that the caller's plan gives; 0 if the condition has no plans.
	LimitValue uint64
}

// Take asks for N calls that need Units units each of every counter in Items. Items leaves
// out the counters that the node has already paid from its leases.
type Take struct {
	Items   []Item // sorted by rule
	N       uint32 // 1 to MaxRequests
	Units   uint32 // 1 to MaxUnits
	Reserve bool   // keep the units reserved until they are settled
	// Recall calls back a common lease that has the units. Without Recall, the calls stay
	// undecided, and Decision.Held is set.
	Recall bool
}

// Report says what a holder has done with its lease, and what it asks for.
type Report struct {
	Counter ID
	// Window is the serial of the leased window.
	Window int64
	// Spent is the number of units spent since the last report. Back is the number of units
	// that the holder returns; it has already subtracted them from its own count. Reserved
	// is the part of Spent that is still to be settled.
	Spent, Back, Reserved uint64
	// Want is the number of additional units that the holder asks for in the running
	// window; 0 for none. A Report opens no window: only calls do.
	Want uint32
	// Renew extends the lease without more units.
	Renew bool
	// Common says that the holder spends the units for the calls of all nodes.
	Common bool
	// Next asks for the window after the running one, which then begins when the running one ends.
	// Grant describes the next window. Only common leases have it.
	Next bool
}

// Return returns N units that no call has used. Either a Take has taken them for callers
// that gave up, or a call has paid them from a lease that was closed before the call ended.
type Return struct {
	Counter ID
	Window  int64
	N       uint64
}

// Charge counts N units of calls that the node has already decided. Either another
// condition has refused the calls, and refused calls count. Or the condition is a shadow: its units
// count as served, but for those in Corrections.
type Charge struct {
	Counter ID
	N       uint64
	// LimitValue is like Item.Limit.
	LimitValue uint64
}

// Settle gives the final number of units that were reserved.
type Settle struct {
	Counter ID
	Window  int64
	// Reserved is the number of units that are settled. Back is the part of them that
	// returns to the window.
	Reserved, Back uint64
	// Over is the number of units used beyond the reserved ones.
	Over uint64
}

// Result answers a frame.
type Result struct {
	// Stale: the state has already applied a newer frame of this node, or a frame of a
	// later incarnation. This frame changed nothing, and the result of its calls is
	// unknown.
	Stale bool
	// Now is the cluster time, ms, at which the frame was applied.
	Now int64
	// Each list has one entry for each entry of a list in the frame: Decisions for Takes,
	// Grants for Reports, Signatures for Signatures.
	Decisions  []Decision
	Grants     []Grant
	Signatures []SignatureResult
	// Version is the version of the encoding.
	Version Version
}

// Decision answers a Take. The first Decided of its N calls are decided. The first Admitted
// of these are admitted, and the others are refused. The remaining calls are undecided and
// were not charged; the node must ask for them again.
type Decision struct {
	Decided, Admitted uint32
	// Superseded: one of the rules no longer exists, and nothing was decided. The node must
	// ask again when its replica has the new rules.
	Superseded bool
	// ByCaller: a condition with By has refused the calls.
	ByCaller bool
	// Held: the undecided calls need units of a common lease. The node should ask its holder.
	Held bool
	// AwaitsRegions: no request was decided, because the outcome depends on other regions. The counters
	// concerned have an entry in Taken, without a Window. Unreachable: one of those regions is known to be
	// unreachable, so the requests should fail rather than wait.
	AwaitsRegions, Unreachable bool
	// RetryAfter is the time in ms until the last exceeded window ends; 0 if no call was
	// refused. It is at most rejectedForNowMillis if the calls were refused only for now.
	RetryAfter int64
	// Taken has one entry for each of Take.Items, in the same order.
	Taken []Taken
}

// Taken is the state of one counter after a Take.
type Taken struct {
	// Window is the serial of the window from which the units were taken; 0 if none were.
	Window int64
	// EndsIn is the time until the window ends, in ms. Max is the maximum of the window.
	// Left is the number of units left in the pool.
	EndsIn    int64
	Max, Left uint64
}

// Grant answers a Report.
type Grant struct {
	// Units is the number of units in the holder's lease after the report. It is 0 if the
	// holder has no lease, or none that it may spend.
	Units uint64
	// LeaseMillis is how long the holder may spend the units, in ms. The time starts before
	// the frame was first sent.
	LeaseMillis int64
	// Window is the serial of the running window. EndsIn is the time until the window ends,
	// in ms.
	Window, EndsIn int64
	// Max is the maximum of the window.
	Max   uint64
	Phase Phase
}

// Apply applies a frame exactly once. If the frame was applied before, Apply counts nothing
// and returns the same result as then.
func (s *State) Apply(f *Batch) Result {
	ses := s.sessions[f.Node]
	switch {
	case ses == nil || f.Incarnation > ses.incarnation:
		ses = &session{incarnation: f.Incarnation, forgets: s.forgets}
		s.sessions[f.Node] = ses
	case f.Incarnation < ses.incarnation || f.Seq < ses.seq:
		return Result{Stale: true, Now: s.now, Version: s.version.encoding()}
	case f.Seq == ses.seq:
		return ses.result
	}
	res := s.once(holder{f.Node, f.Incarnation, ses.forgets}, f)
	ses.seq, ses.result = f.Seq, res
	return res
}

// once applies a frame that is new.
func (s *State) once(h holder, f *Batch) Result {
	for _, r := range f.Returns {
		s.with(r.Counter, r.Window, by{h, entry{served: -int64(r.N)}}, func(c *counter) { c.giveBack(s, r.Window, r.N) })
	}
	for _, r := range f.Settles {
		s.with(r.Counter, r.Window, by{h, r.entry()}, func(c *counter) { c.settleReserved(s, h, r) })
	}
	for _, r := range f.Reports {
		s.with(r.Counter, r.Window, by{h, r.entry()}, func(c *counter) { c.applyReport(s, h, r) })
	}
	res := Result{
		Now: s.now, Version: s.version.encoding(),
		Decisions: make([]Decision, len(f.Takes)), Grants: make([]Grant, len(f.Reports)),
	}
	decide := s.decide
	if s.version < Third {
		decide = s.decideFirst
	}
	taken := slab[Taken]{room: f.items()}
	for i := range f.Takes {
		t := &f.Takes[i]
		res.Decisions[i] = decide(h, t, taken.take(len(t.Items)))
	}
	for _, ch := range f.Charges {
		s.charge(ch)
	}
	for i, r := range f.Reports {
		res.Grants[i] = Grant{Phase: Strict}
		s.with(r.Counter, 0, by{}, func(c *counter) { res.Grants[i] = c.respondToReport(s, h, r) })
	}
	for _, c := range f.Signatures {
		res.Signatures = append(res.Signatures, s.useSignature(c))
	}
	for _, r := range f.Corrections {
		s.with(r.Counter, r.Window, by{h, r.entry()}, func(*counter) {})
	}
	return res
}

// items returns the number of items in all Takes.
func (f *Batch) items() (n int) {
	for i := range f.Takes {
		n += len(f.Takes[i].Items)
	}
	return n
}

// with calls do with the counter, if its window runs. If window is the serial of the shared counter,
// with uses the shared counter. The entry counts in the tally of that window, whether it runs or not.
func (s *State) with(id ID, window int64, of by, do func(*counter)) {
	r := s.rule(id.Rule)
	switch {
	case r == nil:
		if r = s.retiredRule(id.Rule); r != nil {
			s.settleEnded(r, id.Caller, window, of)
		}
	case r.total != nil:
		if id.Caller == (Digest{}) {
			s.settle(r, r.total, id.Caller, window, of)
			do(r.total)
			s.alert(r.total)
		}
	default:
		s.spares.free()
		c := s.get(r, id.Caller)
		if shared := r.callers.shared; shared != nil && shared.owns(window, c, of, s.now) {
			c = shared.clone(r.epoch, r)
		}
		changed := s.settle(r, c, id.Caller, window, of)
		if c != nil && c.running(s.now) {
			do(c)
			s.alert(c)
			changed = true
		}
		if changed {
			s.keep(c)
		}
	}
}
