package admin

import (
	"log/slog"
	"net"
	"net/netip"
	"sync"
	"time"
)

// Bounds of what is remembered of callers whose token was refused.
const (
	// maxSuspects bounds the addresses; the others share one place.
	maxSuspects = 1024
	// suspicion is how long an address is remembered after its last refusal.
	suspicion = time.Minute
	// rejectionLogInterval is the least time between two lines about one address.
	rejectionLogInterval = time.Second
)

// rejections logs callers who try tokens, without letting them fill the log. A token is too
// long to be guessed, so the lines are enough.
type rejections struct {
	logger *slog.Logger

	mu       sync.Mutex
	suspects map[netip.Prefix]*suspect
}

// suspect is an address from which tokens were refused.
type suspect struct {
	last     time.Time // of the failures
	logged   time.Time // of the newest line
	unlogged int       // refusals after that line
	pending  bool      // a line for unlogged is under way
}

func newRejections(logger *slog.Logger) *rejections {
	return &rejections{logger: logger, suspects: map[netip.Prefix]*suspect{}}
}

// rejected counts a refusal of a caller at remote and logs it, at once or with the others of
// the same second.
func (r *rejections) rejected(remote string, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := time.Now()
	at := networkOf(remote)
	s := r.suspects[at]
	if s == nil {
		s, at = r.admit(at, now)
	}
	s.last = now
	s.unlogged++
	switch rest := rejectionLogInterval - now.Sub(s.logged); {
	case s.pending: // the line to come counts this one too
	case rest <= 0:
		r.log(s, at, now, err)
	default:
		s.pending = true
		time.AfterFunc(rest, func() {
			r.mu.Lock()
			defer r.mu.Unlock()
			s.pending = false
			r.log(s, at, time.Now(), err)
		})
	}
}

// log writes the line. r.mu is held.
func (r *rejections) log(s *suspect, at netip.Prefix, now time.Time, err error) {
	address := at.Addr().String()
	switch {
	case !at.IsValid():
		address = "others"
	case !at.IsSingleIP():
		address = at.String()
	}
	r.logger.Warn("admin calls refused: no token that is known here", "address", address, "count", s.unlogged, keyError, err)
	s.logged, s.unlogged = now, 0
}

// admit remembers one more address, if there is room once the quiet ones are
// forgotten. r.mu is held.
func (r *rejections) admit(at netip.Prefix, now time.Time) (*suspect, netip.Prefix) {
	if len(r.suspects) >= maxSuspects {
		for p, s := range r.suspects {
			if now.Sub(s.last) > suspicion && !s.pending {
				delete(r.suspects, p)
			}
		}
	}
	if len(r.suspects) >= maxSuspects {
		at = netip.Prefix{}
		if s := r.suspects[at]; s != nil {
			return s, at
		}
	}
	s := &suspect{}
	r.suspects[at] = s
	return s, at
}

// networkOf is whom an address belongs to: itself, and for IPv6 its /64. It is
// no valid prefix where remote is no IP address.
func networkOf(remote string) netip.Prefix {
	host, _, err := net.SplitHostPort(remote)
	if err != nil {
		host = remote
	}
	ip, err := netip.ParseAddr(host)
	if err != nil {
		return netip.Prefix{}
	}
	ip = ip.Unmap().WithZone("")
	bits := 32
	if ip.Is6() {
		bits = 64
	}
	p, _ := ip.Prefix(bits) // bits fit: no error
	return p
}
