// Package keysets fetches the key sets of identity providers and keeps them fresh. All
// domains of a node that name the same provider share one set.
package keysets

import (
	"context"
	"log/slog"
	"net/http"
	"net/url"
	"sync"

	"github.com/prometheus/client_golang/prometheus"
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
