package quota

import (
	"errors"
	"math"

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
