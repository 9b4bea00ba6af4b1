// Package keysets fetches and refreshes the key sets of identity providers. All APIs on a node that use the
// same provider share one set.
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

// Config configures Sets.
type Config struct {
	// Transport sends the requests. It should have a connect timeout.
	Transport http.RoundTripper
	// Allowed returns an error if a URL must not be fetched. If nil, every URL is allowed.
	Allowed func(*url.URL) error
	// Dir, if set, is the directory that stores the last valid key sets.
	Dir    string
	Logger *slog.Logger
}

// Sets manages a node's key sets. It is safe for concurrent use.
type Sets struct {
	cfg      Config
	client   *http.Client
	failures *prometheus.CounterVec

	mu       sync.Mutex
	bySource map[Source]*Set
}

// Source locates a provider's keys. Exactly one field is set.
type Source struct {
	// Issuer is the base URL for OpenID Connect discovery.
	Issuer string
	// URL is the key set's URL.
	URL string
}

// String returns the configured URL.
func (s Source) String() string {
	if s.URL != "" {
		return s.URL
	}
	return s.Issuer
}

// New returns an empty Sets, and deletes stored key sets that have been unused for months.
func New(cfg Config) *Sets {
	s := &Sets{cfg: cfg, bySource: map[Source]*Set{}}
	s.client = &http.Client{
		Transport: &boundedTransport{cfg.Transport, cfg.Allowed},
		// Following redirects could bypass the URL policy, and providers publish their exact URLs.
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
	s.failures = prometheus.NewCounterVec(prometheus.CounterOpts{
		Namespace: "tollgate",
		Subsystem: "proxy",
		Name:      "key_set_failures_total",
		Help:      "Failed attempts to fetch an identity provider's keys.",
	}, []string{labelProvider})

	if cfg.Dir != "" {
		removeOld(cfg.Dir)
	}
	return s
}

// Use returns the shared set for a source. It is refreshed until every Use has a matching Release.
func (s *Sets) Use(source Source) *Set {
	s.mu.Lock()
	defer s.mu.Unlock()

	set := s.bySource[source]
	if set == nil {
		set = s.open(source)
		s.bySource[source] = set
	}
	set.uses++
	return set
}

// Release undoes one Use. The set's keys remain readable.
func (s *Sets) Release(set *Set) {
	s.mu.Lock()
	set.uses--
	unused := set.uses == 0
	if unused {
		delete(s.bySource, set.source)
		s.failures.DeleteLabelValues(set.source.String())
	}
	s.mu.Unlock()

	if unused {
		set.close()
	}
}

func (s *Sets) open(source Source) *Set {
	ctx, stop := context.WithCancel(context.Background())
	set := &Set{
		sets:     s,
		source:   source,
		stop:     stop,
		wake:     make(chan struct{}, 1),
		stopped:  make(chan struct{}),
		log:      s.cfg.Logger.With("provider", source.String()),
		failures: s.failures.WithLabelValues(source.String()),
	}
	set.initialize()
	go set.run(ctx)
	return set
}

const (
	// retryInterval is the minimum time between fetches triggered by tokens, and the retry interval while there are
	// no keys.
	retryInterval = 10 * time.Second
	// maxStartDelay is the longest that a request waits for the next fetch to start.
	maxStartDelay = time.Second
	// fetchTimeout limits a fetch, including discovery.
	fetchTimeout = 5 * time.Second
	// The default, minimum and maximum refresh intervals.
	defaultRefresh = 10 * time.Minute
	minRefresh     = time.Minute
	maxRefresh     = time.Hour
)

// Set implements jwtauth.Keys for one provider.
type Set struct {
	sets     *Sets
	source   Source
	log      *slog.Logger
	failures prometheus.Counter
	uses     int // guarded by Sets.mu

	keys atomic.Pointer[jwks.Set]

	stop    context.CancelFunc
	stopped chan struct{} // closed when fetching has stopped
	wake    chan struct{} // signals that due has changed

	mu sync.Mutex
	// due is when the next fetch starts, and next represents that fetch.
	due  time.Time
	next *round
	// running is the fetch in progress, if any.
	running *round
	// triggeredAt is when a token last triggered a fetch.
	triggeredAt time.Time
	// fetchedAt is when the keys were last fetched, or when they were first needed if they have never been fetched.
	fetchedAt time.Time
	// keysURL is the discovered jwks_uri, and discoveredAt is when it was read.
	keysURL      string
	discoveredAt time.Time
	// failed counts consecutive failures, and problem is the latest error.
	failed  int
	problem error
}

// round is one fetch.
type round struct{ done chan struct{} }

func newRound() *round { return &round{make(chan struct{})} }

// initialize loads the last valid keys from disk.
func (s *Set) initialize() {
	s.due = time.Now()
	s.fetchedAt = time.Now()
	s.next = newRound()
	if s.sets.cfg.Dir == "" {
		return
	}

	keys, at, err := s.load()
	if err != nil {
		s.log.Warn("cannot read an identity provider's stored keys", "error", err)
	} else if keys != nil {
		s.keys.Store(keys)
		s.fetchedAt = at
	}
}

// Current implements jwtauth.Keys.
func (s *Set) Current() *jwks.Set { return s.keys.Load() }

// Renew implements jwtauth.Keys. It waits for any fetch in progress and then triggers another, unless a token
// has already triggered one in the last 10 seconds.
func (s *Set) Renew(old *jwks.Set) bool {
	for s.keys.Load() == old {
		wait := s.requestFetch(old)
		if wait == nil {
			return s.keys.Load() != old
		}
		select {
		case <-wait.done:
		case <-s.stopped:
			return false
		}
	}
	return true
}

// requestFetch returns the fetch to wait for, scheduling one if that is allowed. It returns nil if there is nothing to
// wait for, which includes the case that a fetch has replaced old since the caller looked.
func (s *Set) requestFetch(old *jwks.Set) *round {
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.keys.Load() != old {
		return nil
	}
	if s.running != nil {
		return s.running
	}

	now := time.Now()
	if s.due.Sub(now) <= maxStartDelay {
		return s.next
	}
	at := now
	if !s.triggeredAt.IsZero() {
		at = later(now, s.triggeredAt.Add(retryInterval))
	}
	if at.Sub(now) > maxStartDelay {
		return nil
	}

	s.due = at
	s.triggeredAt = at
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
	defer close(s.stopped)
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
		current := s.next
		s.running = current
		s.next = newRound()
		s.mu.Unlock()

		delay := s.refresh(ctx)

		s.mu.Lock()
		s.running = nil
		s.due = time.Now().Add(delay)
		s.mu.Unlock()
		close(current.done)
		timer.Reset(delay)
	}
}

// refresh fetches the keys once and returns the time until the next fetch.
func (s *Set) refresh(ctx context.Context) time.Duration {
	ctx, cancel := context.WithTimeout(ctx, fetchTimeout)
	defer cancel()
	fetched, err := s.fetchKeys(ctx)
	if err != nil {
		return s.handleFailure(ctx, err)
	}

	previous := s.keys.Load()
	if previous == nil || !previous.Equal(fetched.keys) {
		s.keys.Store(fetched.keys)
		s.log.Info("an identity provider's keys have changed", "keys", fetched.keys.Len())
	}

	s.mu.Lock()
	s.fetchedAt = time.Now()
	s.failed = 0
	s.problem = nil
	s.mu.Unlock()

	if s.sets.cfg.Dir != "" {
		if err := s.save(fetched.text); err != nil {
			s.log.Error("cannot store an identity provider's keys", "error", err)
		}
	}
	return fetched.ttl
}

// handleFailure handles a failed fetch, keeping the existing keys.
func (s *Set) handleFailure(ctx context.Context, err error) time.Duration {
	if context.Cause(ctx) == context.Canceled {
		return retryInterval // the set was released
	}

	s.failures.Inc()
	hasKeys := s.keys.Load() != nil
	s.mu.Lock()
	s.failed++
	s.problem = err
	failed := s.failed
	if !hasKeys {
		s.triggeredAt = time.Now() // otherwise the next token would trigger a retry immediately
	}
	s.mu.Unlock()

	if failed&(failed-1) == 0 { // 1, 2, 4, 8, …
		s.log.Warn("cannot fetch an identity provider's keys", "error", err, "attempts", failed, "hasKeys", hasKeys)
	}
	if hasKeys {
		return minRefresh
	}
	return retryInterval
}

// close stops fetching.
func (s *Set) close() {
	s.stop()
	<-s.stopped
}

// Problem returns the error from the last fetch, if any.
func (s *Set) Problem() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.problem
}

const labelProvider = "provider" // the issuer, or the URL of the keys

var ageDesc = prometheus.NewDesc("tollgate_proxy_key_set_age_seconds",
	"Time since the node last fetched an identity provider's keys or, if it has none, since an API first needed them.",
	[]string{labelProvider}, nil)

// Describe implements prometheus.Collector.
func (s *Sets) Describe(to chan<- *prometheus.Desc) {
	to <- ageDesc
	s.failures.Describe(to)
}

// Collect implements prometheus.Collector.
func (s *Sets) Collect(to chan<- prometheus.Metric) {
	s.mu.Lock()
	ages := map[string]float64{} // an issuer may be the URL of another provider's keys
	for source, set := range s.bySource {
		set.mu.Lock()
		ages[source.String()] = max(ages[source.String()], time.Since(set.fetchedAt).Seconds())
		set.mu.Unlock()
	}
	s.mu.Unlock()

	for provider, age := range ages {
		to <- prometheus.MustNewConstMetric(ageDesc, prometheus.GaugeValue, age, provider)
	}
	s.failures.Collect(to)
}
