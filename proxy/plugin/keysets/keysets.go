// Package keysets fetches the key sets of identity providers and keeps them fresh. All
// domains of a node that name the same provider share one set.
package keysets

import (
	"context"
	"log/slog"
	"net/http"
	"net/url"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tollgate/tollgate/store/config/jwks"
)

// Config is what Sets need.
type Config struct {
	// Transport makes the requests. It should bound the time to connect.
	Transport http.RoundTripper
	// Allowed says why no request may go to a URL; nil allows all.
	Allowed func(*url.URL) error
	// Dir is the folder that keeps the last good sets; empty: nothing keeps them.
	Dir    string
	Logger *slog.Logger
}

// Sets are the key sets that a node needs. Its methods may be called at the same time.
type Sets struct {
	cfg      Config
	client   *http.Client
	failures *prometheus.CounterVec

	mu    sync.Mutex
	users map[Source]*Set
}

// Source says where the keys of a provider are. One of the two fields is empty.
type Source struct {
	// Issuer is the URL whose discovery document names the URL of the keys.
	Issuer string
	// URL is that of the keys.
	URL string
}

// String is the URL that people know.
func (s Source) String() string {
	if s.URL != "" {
		return s.URL
	}
	return s.Issuer
}

// New makes Sets without any set. It removes files that nobody has needed for months.
func New(cfg Config) *Sets {
	s := &Sets{cfg: cfg, users: map[Source]*Set{}}
	s.client = &http.Client{
		Transport: &bounded{cfg.Transport, cfg.Allowed},
		// The provider names its URLs itself. A redirect would lead past what is allowed.
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
	s.failures = prometheus.NewCounterVec(prometheus.CounterOpts{Namespace: "tollgate", Subsystem: "proxy", Name: "key_set_failures_total",
		Help: "Failed attempts to fetch the keys of an identity provider."}, []string{labelProvider})
	if cfg.Dir != "" {
		removeOld(cfg.Dir)
	}
	return s
}

// Use is the set of a source, the same for the same. It is fetched from now on, until Release
// has been called as often as Use.
func (s *Sets) Use(source Source) *Set {
	s.mu.Lock()
	defer s.mu.Unlock()
	set := s.users[source]
	if set == nil {
		set = s.open(source)
		s.users[source] = set
	}
	set.uses++
	return set
}

// Release ends a use. The keys that a set has stay readable.
func (s *Sets) Release(set *Set) {
	s.mu.Lock()
	set.uses--
	over := set.uses == 0
	if over {
		delete(s.users, set.source)
		s.failures.DeleteLabelValues(set.source.String())
	}
	s.mu.Unlock()
	if over {
		set.close()
	}
}

func (s *Sets) open(source Source) *Set {
	ctx, stop := context.WithCancel(context.Background())
	set := &Set{
		sets: s, source: source, stop: stop, wake: make(chan struct{}, 1), over: make(chan struct{}),
		log: s.cfg.Logger.With("provider", source.String()), failures: s.failures.WithLabelValues(source.String()),
	}
	set.begin()
	go set.run(ctx)
	return set
}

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

const labelProvider = "provider" // the issuer, or the URL of the keys

var ageDesc = prometheus.NewDesc("tollgate_proxy_key_set_age_seconds",
	"Time since the node last fetched the keys of an identity provider. Without any keys, time since a domain needs them.", []string{labelProvider}, nil)

// Describe implements prometheus.Collector.
func (s *Sets) Describe(to chan<- *prometheus.Desc) {
	to <- ageDesc
	s.failures.Describe(to)
}

// Collect implements prometheus.Collector.
func (s *Sets) Collect(to chan<- prometheus.Metric) {
	s.mu.Lock()
	ages := map[string]float64{} // an issuer may be the URL of another provider's keys
	for source, set := range s.users {
		set.mu.Lock()
		ages[source.String()] = max(ages[source.String()], time.Since(set.fresh).Seconds())
		set.mu.Unlock()
	}
	s.mu.Unlock()
	for provider, age := range ages {
		to <- prometheus.MustNewConstMetric(ageDesc, prometheus.GaugeValue, age, provider)
	}
	s.failures.Collect(to)
}
