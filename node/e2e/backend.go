package e2e

import (
	"net/http"
	"net/http/httptest"
	"path"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"
)

// StatusBackend responds with the status in the last segment of the path. Below /slow/ it first waits for the test to send to
// Release, or for the gateway to give up.
type StatusBackend struct {
	*httptest.Server
	Release chan struct{}
	mu      sync.Mutex
	seen    map[string][]time.Time // by X-Test header
}

// Arrivals returns when the requests of an API have arrived.
func (b *StatusBackend) Arrivals(name string) []time.Time {
	b.mu.Lock()
	defer b.mu.Unlock()
	return slices.Clip(b.seen[name])
}

// API returns a native file with an API in front of the backend.
func (b *StatusBackend) API(name, keys string) string {
	return `{"apis":{"` + name + `":{"backend":"` + b.URL + `","requestHeaders":{"X-Test":"` + name + `"},` + keys + `}}}`
}

// NewStatusBackend starts a backend that runs until the test ends.
func NewStatusBackend(t *testing.T) *StatusBackend {
	b := &StatusBackend{Release: make(chan struct{}), seen: map[string][]time.Time{}}
	b.Server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		b.mu.Lock()
		b.seen[r.Header.Get("X-Test")] = append(b.seen[r.Header.Get("X-Test")], time.Now())
		b.mu.Unlock()

		if strings.HasPrefix(r.URL.Path, "/slow/") {
			select {
			case <-b.Release:
			case <-r.Context().Done():
			}
		}

		status, _ := strconv.Atoi(path.Base(r.URL.Path))
		w.Header().Set("X-Cost", "2")
		w.WriteHeader(status)
	}))
	t.Cleanup(b.Close)
	return b
}
