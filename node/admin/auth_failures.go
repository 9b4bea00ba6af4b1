package admin

import (
	"log/slog"
	"net"
	"net/netip"
	"sync"
	"time"
)

// Bounds on tracking failed authentication attempts.
const (
	// maxFailedSources is the number of addresses tracked individually. The rest share one entry.
	maxFailedSources = 1024
	// failureRetention is how long an address is tracked after its last failure.
	failureRetention = time.Minute
	// rejectionLogInterval is the minimum interval between log lines for one address.
	rejectionLogInterval = time.Second
)

// authFailures logs failed authentication attempts, rate-limited so that they cannot flood the log. Tokens are
// too long to guess, so no lockout is needed.
type authFailures struct {
	logger *slog.Logger

	mu      sync.Mutex
	sources map[netip.Prefix]*failedSource
}

// failedSource tracks the failed attempts from one address.
type failedSource struct {
	last     time.Time // time of the latest failure
	logged   time.Time // time of the latest log line
	unlogged int       // failures since that line
	pending  bool      // a line for unlogged is scheduled
}

func newAuthFailures(logger *slog.Logger) *authFailures {
	return &authFailures{logger: logger, sources: map[netip.Prefix]*failedSource{}}
}

// record records a failed attempt from the remote address. It logs the attempt immediately, or aggregates it
// with others in the same second.
func (f *authFailures) record(remote string, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()

	now := time.Now()
	network := networkOf(remote)
	source := f.sources[network]
	if source == nil {
		source, network = f.track(network, now)
	}

	source.last = now
	source.unlogged++
	switch rest := rejectionLogInterval - now.Sub(source.logged); {
	case source.pending: // the scheduled line will include it
	case rest <= 0:
		f.log(source, network, now, err)
	default:
		source.pending = true
		time.AfterFunc(rest, func() {
			f.mu.Lock()
			defer f.mu.Unlock()
			source.pending = false
			f.log(source, network, time.Now(), err)
		})
	}
}

// log writes the log line. The caller must hold f.mu.
func (f *authFailures) log(source *failedSource, network netip.Prefix, now time.Time, err error) {
	address := network.Addr().String()
	switch {
	case !network.IsValid():
		address = "others"
	case !network.IsSingleIP():
		address = network.String()
	}

	f.logger.Warn(
		"rejected admin requests without a valid token", "address", address, "count", source.unlogged, keyError, err)
	source.logged = now
	source.unlogged = 0
}

// track starts tracking an address, evicting idle ones if necessary. If the table is still full, it returns the
// shared entry. The caller must hold f.mu.
func (f *authFailures) track(network netip.Prefix, now time.Time) (*failedSource, netip.Prefix) {
	if len(f.sources) >= maxFailedSources {
		for p, source := range f.sources {
			if now.Sub(source.last) > failureRetention && !source.pending {
				delete(f.sources, p)
			}
		}
	}

	if len(f.sources) >= maxFailedSources {
		network = netip.Prefix{}
		if source := f.sources[network]; source != nil {
			return source, network
		}
	}

	source := &failedSource{}
	f.sources[network] = source
	return source, network
}

// networkOf returns the prefix under which a remote address is tracked: the address itself for IPv4, or its /64
// for IPv6. If the argument is not an IP address, the prefix is invalid.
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
	p, _ := ip.Prefix(bits) // cannot fail
	return p
}
