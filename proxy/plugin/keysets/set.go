package keysets

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tollgate/tollgate/store/config/jwks"
)

const (
	// interval is the least time between two fetches that tokens ask for, and between failed ones
	// while there are no keys.
	interval = 10 * time.Second
	// timeout is how long a token waits for the end of a pause.
	timeout = time.Second
	// fetchTimeout bounds a fetch, with the discovery document.
	fetchTimeout = 5 * time.Second
	// The time until the next fetch: by default, and its bounds.
	refresh, minRefresh, maxRefresh = 10 * time.Minute, time.Minute, time.Hour
)

// Set is the keys of one provider. It implements jwtauth.Keys.
type Set struct {
	sets     *Sets
	source   Source
	log      *slog.Logger
	failures prometheus.Counter
	uses     int // under Sets.mu

	keys atomic.Pointer[jwks.Set]

	stop context.CancelFunc
	over chan struct{} // closed when nothing is fetched any more
	wake chan struct{} // due has changed

	mu sync.Mutex
	// due is when the next fetch begins, next ends with it.
	due  time.Time
	next *round
	// running is the fetch that is under way, nil for none.
	running *round
	// asked is when the last fetch began that a token has asked for.
	asked time.Time
	// fresh is when the keys were last fetched, or since when they are needed.
	fresh time.Time
	// keysURL is where the discovery document has put the keys, as it was read at found.
	keysURL string
	found   time.Time
	// failed is how many fetches have failed since the last good one, problem is why the last
	// of them did.
	failed  int
	problem error
}

// round is one fetch.
type round struct{ done chan struct{} }

func newRound() *round { return &round{make(chan struct{})} }

// begin takes the last good keys from the disk.
func (s *Set) begin() {
	s.due, s.fresh, s.next = time.Now(), time.Now(), newRound()
	if s.sets.cfg.Dir == "" {
		return
	}
	keys, at, err := s.load()
	if err != nil {
		s.log.Warn("the stored keys of an identity provider cannot be read", "error", err)
	} else if keys != nil {
		s.keys.Store(keys)
		s.fresh = at
	}
}

// Current implements jwtauth.Keys.
func (s *Set) Current() *jwks.Set { return s.keys.Load() }

// Renew implements jwtauth.Keys. It waits for a fetch that is under way, and for one more,
// unless a token has asked for one in the last 10 s.
func (s *Set) Renew(old *jwks.Set) bool {
	for s.keys.Load() == old {
		wait := s.ask()
		if wait == nil {
			return false
		}
		select {
		case <-wait.done:
		case <-s.over:
			return false
		}
	}
	return true
}

// ask is the fetch that a token has to wait for; nil: there is none.
func (s *Set) ask() *round {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.running != nil {
		return s.running
	}
	now := time.Now()
	if s.due.Sub(now) <= timeout {
		return s.next
	}
	at := now
	if !s.asked.IsZero() {
		at = later(now, s.asked.Add(interval))
	}
	if at.Sub(now) > timeout {
		return nil
	}
	s.due, s.asked = at, at
	select {
	case s.wake <- struct{}{}:
	default:
	}
	return s.next
}

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}

// run fetches the keys whenever they are due.
func (s *Set) run(ctx context.Context) {
	defer close(s.over)
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-s.wake:
		case <-timer.C:
		}
		s.mu.Lock()
		wait := time.Until(s.due)
		if wait > 0 {
			s.mu.Unlock()
			timer.Reset(wait)
			continue
		}
		this := s.next
		s.running, s.next = this, newRound()
		s.mu.Unlock()
		pause := s.fetch(ctx)
		s.mu.Lock()
		s.running, s.due = nil, time.Now().Add(pause)
		s.mu.Unlock()
		close(this.done)
		timer.Reset(pause)
	}
}

// fetch gets the keys once. It returns the time until they are due again.
func (s *Set) fetch(ctx context.Context) time.Duration {
	ctx, cancel := context.WithTimeout(ctx, fetchTimeout)
	defer cancel()
	got, err := s.get(ctx)
	if err != nil {
		return s.miss(ctx, err)
	}
	had := s.keys.Load()
	if had == nil || !had.Equal(got.keys) {
		s.keys.Store(got.keys)
		s.log.Info("the keys of an identity provider are new", "keys", got.keys.Len())
	}
	s.mu.Lock()
	s.fresh, s.failed, s.problem = time.Now(), 0, nil
	s.mu.Unlock()
	if s.sets.cfg.Dir != "" {
		if err := s.save(got.text); err != nil {
			s.log.Error("the keys of an identity provider cannot be stored", "error", err)
		}
	}
	return got.lives
}

// miss counts a fetch that has failed. The keys that there are stay.
func (s *Set) miss(ctx context.Context, err error) time.Duration {
	if context.Cause(ctx) == context.Canceled {
		return interval // nobody needs the keys any more
	}
	s.failures.Inc()
	hasKeys := s.keys.Load() != nil
	s.mu.Lock()
	s.failed++
	s.problem = err
	failed := s.failed
	if !hasKeys {
		s.asked = time.Now() // each token would ask again at once
	}
	s.mu.Unlock()
	if failed&(failed-1) == 0 { // 1, 2, 4, 8, …
		s.log.Warn("the keys of an identity provider cannot be fetched", "error", err, "attempts", failed, "hasKeys", hasKeys)
	}
	if hasKeys {
		return minRefresh
	}
	return interval
}

// close ends the fetches.
func (s *Set) close() {
	s.stop()
	<-s.over
}

// Problem is why the last fetch has failed; nil if it has not.
func (s *Set) Problem() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.problem
}
