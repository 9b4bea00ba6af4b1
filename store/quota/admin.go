package quota

import (
	"cmp"
	"errors"
	"math"
	"net/netip"
	"slices"

	"github.com/tollgate/tollgate/store/wire"
)

var (
	// ErrNoLimit means that the domain has no such condition.
	ErrNoLimit = errors.New("no such condition")
	// ErrWindow means that the named window does not run, or that no window runs.
	ErrWindow = errors.New("that window does not run")
	// ErrShared means that other regions have units of the window.
	ErrShared = errors.New("a quota of several regions cannot be reset, because the others keep what they have; add to the maximum instead")
)

// Target names a window that an administrator wants to change.
type Target struct {
	Domain string
	Name   LimitName
	// Caller is the caller of the counter; zero for a condition of all calls.
	Caller Digest
	// Window is the serial that the running window must have; 0 accepts any.
	Window int64
}

// Append appends the encoding of the target. The comment of store.Command shows the format.
func (t Target) Append(b []byte) []byte {
	b = wire.AppendString(wire.AppendString(b, t.Domain), t.Name.Endpoint)
	b = wire.AppendUints(b, uint64(t.Name.ResetSeconds), uint64(t.Name.Period.Unit))
	b = wire.AppendString(wire.AppendString(b, t.Name.Period.Zone), string(t.Name.By))
	b = append(wire.AppendUints(b, bit(t.Name.Shadow)), t.Caller[:]...)
	return wire.AppendUints(b, uint64(t.Window))
}

// ReadTarget reads what Target.Append wrote.
func ReadTarget(of *wire.Reader) Target {
	r := reader{of}
	return Target{
		Domain: r.String("domain", 1, maxDomainBytes),
		Name: LimitName{
			Endpoint: r.String("endpoint", 0, maxEndpointBytes), ResetSeconds: uint32(r.Uint("reset", 0, math.MaxUint32)),
			Period: Period{Unit(r.Uint("unit", 0, uint64(Month))), r.String("zone", 0, maxNameBytes)},
			By:     By(r.String("by", 0, maxByBytes)), Shadow: r.flag("shadow"),
		},
		Caller: r.digest(),
		Window: r.time("window"),
	}
}

// target returns the counter, ready to be changed.
func (s *State) target(t Target) (*counter, error) {
	r := s.find(t.Domain, t.Name)
	if r == nil || (r.total == nil) == (t.Caller == Digest{}) {
		return nil, ErrNoLimit
	}
	c := r.total
	if c == nil {
		s.spares.free()
		c = s.get(r, t.Caller)
	}
	if c == nil || !c.running(s.now) || t.Window != 0 && t.Window != c.window.windowID {
		return nil, ErrWindow
	}
	return c, nil
}

// Reset ends the running window. The next call opens a new one. Nodes may still spend units
// that they have leased from the old window; these count in the old window. Reset fails
// with ErrNoLimit, ErrWindow or ErrShared.
func (s *State) Reset(t Target) error {
	c, err := s.target(t)
	if err != nil {
		return err
	}
	if c.rule.sharing != nil {
		return ErrShared
	}
	info := c.info()
	info.Phase, info.Window, info.Ends = Leasing, s.nextWindowID(), s.now // no window runs; the new serial makes nodes forget the old window
	s.changed = append(s.changed, info)
	if c.rule.total != nil {
		s.close(c.rule, c, &c.window)
		c.window, c.next = window{}, nil
	} else {
		s.remove(c.rule, callerEnd{c.indexed, c.caller})
	}
	return nil
}

// Adjust adds to the maximum of the running window, even if the window is exhausted. A
// later deployment keeps the addition. Adjust fails with ErrNoLimit or ErrWindow.
func (s *State) Adjust(t Target, add int64) error {
	c, err := s.target(t)
	if err != nil {
		return err
	}
	const most = 1 << 50 // keeps all sums far from overflowing
	adjust := max(min(c.window.adjust+max(min(add, most), -most), most), -most)
	c.raise(s, c.window.limitValue, adjust)
	s.alert(c)
	if c.rule.callers != nil {
		s.keep(c)
	}
	return nil
}

// Lookup finds a condition by its name, for example to get the seed of its callers'
// digests. A Period may leave out the time zone if only one condition fits.
func (s *State) Lookup(key string, name LimitName) (rule Rule, ok bool) {
	found := 0
	for _, r := range s.Rules(key) {
		like := r.Limit.Name()
		if name.Period.Zone == "" {
			like.Period.Zone = ""
		}
		if like == name {
			rule = r
			found++
		}
	}
	return rule, found == 1
}

// Carried is a caller whose use counts on another condition from now on.
type Carried struct {
	// From is the caller's value for the first condition, To that for the other one, with the Plan.
	From, To, Plan string
}

// Carry adds what callers have used of one condition to their use of another one, which has windows
// of the same length. The caller's window then ends when that of the first condition does.
//
// Units that nodes hold count as used: nobody knows yet whether calls have spent them. So the other
// condition never admits more than its maximum, if all calls that count on the first condition alone
// had begun before. The first condition stays as it is.
func (s *State) Carry(domain string, name LimitName, other string, otherName LimitName, list []Carried) {
	from, to := s.find(domain, name), s.find(other, otherName)
	if from == nil || to == nil || from.callers == nil || to.callers == nil {
		return
	}
	for _, one := range list {
		c := from.peek(DigestOf(from.seed, []byte(one.From)))
		if c == nil || !c.running(s.now) {
			continue
		}
		s.spares.free()
		caller := DigestOf(to.seed, []byte(one.To))
		w := window{start: c.window.start, ends: c.window.ends, limitValue: to.limit.PlanLimit(one.Plan), used: c.window.used + c.window.leased(), moves: c.window.moves}
		if before := s.get(to, caller); before != nil {
			// As with Reset, nodes may still spend what they have leased of this window.
			if before.running(s.now) {
				w.used += before.window.used + before.window.leased()
				for _, m := range before.window.moves {
					w.addMove(m.region, m.units)
				}
			}
			s.remove(to, callerEnd{before.indexed, caller})
		} else if to.callers.count() >= int(to.limit.MaxCallers) {
			continue // the caller shares a counter with others
		}
		w.elsewhere = to.elsewhere(w.limitValue, w.ends)
		w.windowID = s.nextWindowID()
		made := s.spares.next()
		*made = counter{epoch: to.epoch, rule: to, caller: caller, window: w}
		if made.startsStrict(s) {
			made.window.phase = Strict
		}
		s.openTally(made) // what was served before is in the record of the first condition
		s.announce(made)
		s.keep(made)
	}
}

// AddressValue returns the value by which ByIP identifies a client: the whole address for
// IPv4, the /64 network for IPv6.
func AddressValue(addr netip.Addr) []byte {
	addr = addr.Unmap().WithZone("")
	if addr.Is6() {
		p, _ := addr.Prefix(64)
		addr = p.Addr()
	}
	raw := addr.As16()
	return raw[:]
}

// CallerReading is the state of one caller's counter, for people to read.
type CallerReading struct {
	Reading
	Digest Digest
	// Value is the value that identifies the caller; empty if the reader does not know it.
	Value string
}

// Callers returns one caller's state for each condition with By of a domain. value returns
// what identifies the caller to such a condition; empty if nothing does.
func (s *State) Callers(key string, now int64, value func(By) []byte) (list []Reading) {
	d, _ := s.domains.Get(key)
	if d == nil {
		return nil
	}
	now = max(now, s.now)
	for _, r := range d.rules {
		if r.callers == nil || r.isGone() {
			continue
		}
		one := Reading{Limit: r.limit, Pool: r.limit.Max, WindowMax: r.limit.Max}
		if c := r.peek(DigestOf(r.seed, value(r.limit.By))); c != nil {
			one = c.read(s, now)
		}
		list = append(list, one)
	}
	return list
}

// MostUsed and Nearest are orders of callers, for Top: by what they have used, and by the part
// of their maximum that they have used.
func MostUsed(r *Reading) float64 { return float64(r.Used) }
func Nearest(r *Reading) float64  { return float64(r.Used) / float64(max(r.WindowMax, 1)) }

// Top returns, for each condition with By of a domain, up to n callers that come first by an
// order in their running windows, the greatest first. It visits all callers.
func (s *Snapshot) Top(key string, now int64, n int, order func(*Reading) float64) (list []CallerReading) {
	d, _ := s.domains.Get(key)
	if d == nil {
		return nil
	}
	for _, r := range d.rules {
		if r.callers == nil || r.isGone() {
			continue
		}
		var top []CallerReading
		r.callers.each(func(rec record, busy *counter) bool {
			c := CallerReading{Digest: rec.caller, Reading: Reading{Limit: r.limit, Used: rec.used, WindowMax: rec.limitValue, Window: rec.windowID, WindowEnds: rec.ends, Phase: rec.phase}}
			if busy != nil {
				w := &busy.window
				c = CallerReading{Digest: busy.caller, Reading: Reading{Limit: r.limit, Used: w.used, Leased: w.leased(), WindowMax: w.whole(), Window: w.windowID, WindowEnds: w.ends, Phase: w.phase}}
			}
			if c.WindowEnds <= now || len(top) == n && order(&c.Reading) <= order(&top[n-1].Reading) {
				return true
			}
			i, _ := slices.BinarySearchFunc(top, c, func(a, b CallerReading) int { return cmp.Compare(order(&b.Reading), order(&a.Reading)) })
			top = slices.Insert(top, i, c)
			top = top[:min(len(top), n)]
			return true
		})
		list = append(list, top...)
	}
	return list
}
