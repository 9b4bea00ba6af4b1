package quota

import (
	"cmp"
	"net/netip"
	"slices"
)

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
