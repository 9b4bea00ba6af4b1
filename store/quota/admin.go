package quota

import (
	"math"
	"net/netip"

	"github.com/tollgate/tollgate/store/errclass"
	"github.com/tollgate/tollgate/store/wire"
)

var (
	// ErrNoLimit means that the API has no such limit.
	ErrNoLimit = errclass.UnknownLimit.New("no such limit")
	// ErrWindow means that the given window is not the current one, or that no window is open.
	ErrWindow = errclass.StaleWindow.New("that window does not run")
	// ErrShared means that the window cannot be reset because other regions hold some of its units.
	ErrShared = errclass.Conflict.New("a multi-region quota cannot be reset, because the other regions keep their counts; adjust the limit instead")
)

// Target identifies a window, either for an administrative change or in a message to another region.
type Target struct {
	Owner string
	Name  LimitName
	// Caller selects a per-caller counter. It is zero if the limit counts all requests together.
	Caller Digest
	// Window is the ID that the current window must have, or 0 to accept any.
	Window int64
}

// Flags in the encoding of a Target.
const (
	targetShadow = 1 << iota
	targetBucket
)

// Append appends the target's encoding, which is documented at store.Command.
func (t Target) Append(b []byte) []byte {
	b = wire.AppendString(wire.AppendString(b, t.Owner), t.Name.Endpoint)
	b = wire.AppendUints(b, uint64(t.Name.ResetSeconds), uint64(t.Name.Period.Unit))
	b = wire.AppendString(wire.AppendString(b, t.Name.Period.Zone), string(t.Name.By))
	b = wire.AppendUints(b, flagIf(t.Name.Shadow, targetShadow)|flagIf(t.Name.Bucket, targetBucket))
	b = append(b, t.Caller[:]...)
	return wire.AppendUints(b, uint64(t.Window))
}

// ReadTarget decodes the output of Target.Append.
func ReadTarget(src *wire.Reader) Target {
	r := reader{src}
	t := Target{
		Owner: r.String("domain", 1, maxOwnerBytes),
		Name: LimitName{
			Endpoint:     r.String("endpoint", 0, maxEndpointBytes),
			ResetSeconds: uint32(r.Uint("reset", 0, math.MaxUint32)),
			Period:       Period{Unit(r.Uint("unit", 0, uint64(Month))), r.String("zone", 0, maxNameBytes)},
			By:           By(r.String("by", 0, maxByBytes)),
		},
	}

	flags := r.Uint("shadow and bucket", 0, targetShadow|targetBucket)
	t.Name.Shadow = flags&targetShadow != 0
	t.Name.Bucket = flags&targetBucket != 0
	t.Caller = r.digest()
	t.Window = r.time("window")
	return t
}

// target returns a mutable counter for t.
func (s *State) target(t Target) (*counter, error) {
	r := s.find(t.Owner, t.Name)
	if r == nil || !r.hasCounterFor(t.Caller) {
		return nil, ErrNoLimit
	}

	c := r.total
	if c == nil {
		s.spares.free()
		c = s.getCounter(r, t.Caller)
	}

	if c == nil || !c.running(s.now) {
		return nil, ErrWindow
	}
	if t.Window != 0 && t.Window != c.window.windowID {
		return nil, ErrWindow
	}
	return c, nil
}

// Reset ends the current window, so that the next request opens a new one. Nodes may still spend units that
// they leased from the old window, and those count against the old window. Reset fails with ErrNoLimit,
// ErrWindow or ErrShared.
func (s *State) Reset(t Target) error {
	if r := s.find(t.Owner, t.Name); r != nil && r.sharing == nil && s.openInherited(t) {
		t.Window = 0 // it was the shared window's ID
	}

	c, err := s.target(t)
	if err != nil {
		return err
	}
	if c.rule.sharing != nil {
		return ErrShared
	}

	s.announceReset(c)

	if c.rule.total != nil {
		s.closeWindow(c.rule, c, &c.window)
		c.window = window{}
		c.next = nil
	} else {
		s.remove(c.rule, callerEnd{c.indexed, c.caller})
		s.reopenAfterReset(c.rule, c.caller)
	}
	return nil
}

// announceReset tells the ledgers that the counter's window has ended early.
func (s *State) announceReset(c *counter) {
	info := c.info()
	info.Phase = Leasing
	info.Window = s.nextWindowID() // a new ID makes nodes forget the old window
	info.Ends = s.now
	s.changed = append(s.changed, info)
}

// Adjust raises the current window's limit by the given number of units, even if the window is exhausted. The
// addition survives later deploys. Adjust fails with ErrNoLimit or ErrWindow.
func (s *State) Adjust(t Target, add int64) error {
	if s.openInherited(t) {
		t.Window = 0 // it was the shared window's ID
	}

	c, err := s.target(t)
	if err != nil {
		return err
	}
	if c.isBucket() {
		return ErrNoLimit
	}

	const maxAdjust = 1 << 50 // keeps every sum far from overflow
	clamp := func(n int64) int64 { return max(min(n, maxAdjust), -maxAdjust) }
	adjust := clamp(c.window.adjust + clamp(add))
	c.raise(s, c.window.limitValue, adjust)

	s.usageChanged(c)
	if c.rule.callers != nil {
		s.storeCounter(c)
	}
	return nil
}

// Lookup finds a limit by name. The name's Period may omit the time zone if only one limit matches. A name
// that matches no window selects the bucket that is otherwise the same.
func (s *State) Lookup(owner string, name LimitName) (rule Rule, ok bool) {
	found := 0
	for _, r := range s.Rules(owner) {
		candidate := r.Limit.Name()
		if name.Period.Zone == "" {
			candidate.Period.Zone = ""
		}
		if candidate == name {
			rule = r
			found++
		}
	}

	if found == 0 && !name.Bucket {
		name.Bucket = true
		return s.Lookup(owner, name)
	}
	return rule, found == 1
}

// Carried is a caller whose usage moves from one limit to another.
type Carried struct {
	// From identifies the caller under the old limit, and To under the new one. Plan is the caller's plan under
	// the new limit.
	From, To, Plan string
}

// Carry adds the callers' usage under one limit to their usage under another with the same window length. Each
// caller's new window ends when its old one does, and the old limit is left unchanged.
//
// Leased units count as used, because the log cannot know whether they were spent. The new limit is therefore
// never exceeded, as long as no request is decided against the old limit alone after the carry.
func (s *State) Carry(fromOwner string, fromName LimitName, toOwner string, toName LimitName, list []Carried) {
	from := s.find(fromOwner, fromName)
	to := s.find(toOwner, toName)
	bothPerCaller := from != nil && to != nil && from.callers != nil && to.callers != nil
	if !bothPerCaller || fromName.Bucket || to.limit.Excepts(fromOwner) {
		return
	}

	for _, item := range list {
		s.carryCaller(from, to, item)
	}
}

// carryCaller implements Carry for one caller.
func (s *State) carryCaller(from, to *rule, item Carried) {
	source := DigestOf(from.seed, []byte(item.From))
	c := from.peek(source)
	if c == nil || !c.running(s.now) {
		c = from.unopened(source, s.now)
		if c.mayHaveUsed() == 0 {
			return
		}
	}

	s.spares.free()
	caller := DigestOf(to.seed, []byte(item.To))
	w := window{
		start:      c.window.start,
		ends:       c.window.ends,
		limitValue: to.limit.PlanLimit(item.Plan),
		revision:   to.revision,
		used:       c.mayHaveUsed(),
		moves:      c.window.moves,
		inherited:  c.window.inherited,
	}

	if existing := s.getCounter(to, caller); existing != nil {
		// As with Reset, nodes may still spend their leases on the replaced window.
		if existing.running(s.now) {
			w.used += existing.mayHaveUsed()
			w.inherited += existing.window.inherited
			for _, m := range existing.window.moves {
				w.addMove(m.region, m.units)
			}
		}
		s.remove(to, callerEnd{existing.indexed, caller})
	} else if s.isFull(to) {
		return // the caller uses the overflow counter
	}

	if custom := to.overrides.find(caller); custom != nil {
		w.limitValue = custom.max
	}
	w.elsewhere = to.elsewhere(w.limitValue, w.ends)
	w.windowID = s.nextWindowID()

	carried := s.spares.next()
	*carried = counter{epoch: to.epoch, rule: to, caller: caller, window: w}
	if carried.startsStrict(s) {
		carried.window.phase = Strict
	}
	s.openTally(carried) // earlier usage is billed under the old limit
	s.announce(carried)
	s.storeCounter(carried)
}

// mayHaveUsed returns the window's usage if all leased units were spent.
func (c *counter) mayHaveUsed() uint64 {
	aside, _ := c.aside()
	return c.window.used + c.window.leased() + aside
}

// AddressValue returns the value that identifies a client for ByIP: an IPv4 address, or the /64 network of an
// IPv6 address.
func AddressValue(addr netip.Addr) []byte {
	addr = addr.Unmap().WithZone("")
	if addr.Is6() {
		p, _ := addr.Prefix(64)
		addr = p.Addr()
	}
	raw := addr.As16()
	return raw[:]
}

// CallerReading is a Reading of one caller's counter.
type CallerReading struct {
	Reading
	Digest Digest
	// Value identifies the caller. It is empty if only the digest is known.
	Value string
}

// Callers returns one caller's state under each of an API's per-caller limits. It calls the value function to
// get the caller's identifying value for each By; that function may return nothing.
func (s *State) Callers(owner string, now int64, value func(By) []byte) []Reading {
	return s.readCallers(owner, now, value, s.readOwn)
}

// callerReader reads one caller's state under a rule, at a cluster time.
type callerReader func(r *rule, caller Digest, now int64) Reading

func (s *State) readCallers(owner string, now int64, value func(By) []byte, read callerReader) (list []Reading) {
	deployed, _ := s.owners.Get(owner)
	if deployed == nil {
		return nil
	}

	now = max(now, s.now)
	for _, r := range deployed.rules {
		if r.callers == nil || r.isUndeployed() {
			continue
		}
		list = append(list, read(r, DigestOf(r.seed, value(r.limit.By)), now))
	}
	return list
}

// readOwn reads a caller's own counter, which is unused if the caller has none.
func (s *State) readOwn(r *rule, caller Digest, now int64) Reading {
	reading := r.unopened(caller, now).unused()
	if c := r.peek(caller); c != nil {
		c.preview(0)
		reading = c.read(s, now)
	}
	if reading.Window == 0 {
		reading.addLostBulk(r.unopened(caller, now))
	}
	return reading
}
