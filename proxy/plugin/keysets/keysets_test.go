package keysets

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"encoding/json"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/prometheus/client_golang/prometheus/testutil"

	"github.com/tollgate/tollgate/store/config/jwks"
)

// provider is an identity provider that needs no network.
type provider struct {
	mu           sync.Mutex
	keys         []jose.JSONWebKey
	down         bool
	slow         time.Duration
	cacheControl string
	issuer       string // what the discovery document says; empty: the right one
	asked        []string
	at           []time.Time // of the fetches of keys
}

const issuer = "https://login.example/realms/shop"

// rotate replaces the keys by a new one.
func (p *provider) rotate(t *testing.T, id string) {
	t.Helper()
	private, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.keys = []jose.JSONWebKey{{Key: private.Public(), KeyID: id, Use: "sig"}}
}

func (p *provider) set(change func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	change()
}

// RoundTrip implements http.RoundTripper.
func (p *provider) RoundTrip(req *http.Request) (*http.Response, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.asked = append(p.asked, req.URL.String())
	if p.slow > 0 {
		p.mu.Unlock()
		select {
		case <-time.After(p.slow):
		case <-req.Context().Done():
		}
		p.mu.Lock()
		if err := req.Context().Err(); err != nil {
			return nil, err
		}
	}
	if p.down {
		return nil, errors.New("connection refused")
	}
	var body any
	if strings.HasSuffix(req.URL.Path, "/openid-configuration") {
		says := issuer
		if p.issuer != "" {
			says = p.issuer
		}
		body = map[string]string{"issuer": says, "jwks_uri": "https://login.example/keys"}
	} else {
		p.at = append(p.at, time.Now())
		body = jose.JSONWebKeySet{Keys: p.keys}
	}
	text, err := json.Marshal(body)
	if err != nil {
		return nil, err
	}
	return &http.Response{
		StatusCode: http.StatusOK, Header: http.Header{"Cache-Control": {p.cacheControl}, "Content-Type": {"application/json"}},
		Body: io.NopCloser(strings.NewReader(string(text))), Request: req,
	}, nil
}

func (p *provider) fetches() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.at)
}

// use is a set of the provider, which ends with the test.
func (p *provider) use(t *testing.T, dir string) (*Sets, *Set) {
	t.Helper()
	sets := New(Config{Transport: p, Dir: dir, Logger: slog.New(slog.DiscardHandler)})
	set := sets.Use(Source{Issuer: issuer})
	t.Cleanup(func() { sets.Release(set) })
	return sets, set
}

// TestRotation: the first token with a new key gets it, if keys change at least 10 s apart, and
// other tokens cause no more fetches.
func TestRotation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &provider{}
		p.rotate(t, "0")
		_, set := p.use(t, "")
		if !set.Renew(nil) {
			t.Fatal("there are no keys")
		}
		for i, id := range []string{"1", "2", "3"} {
			p.rotate(t, id)
			old := set.Current()
			var waiting sync.WaitGroup
			for range 1000 {
				waiting.Go(func() {
					if !set.Renew(old) {
						t.Errorf("key %s is not found", id)
					}
				})
			}
			waiting.Wait()
			if _, _, err := set.Current().Find(id, "ES256"); err != nil {
				t.Errorf("key %s: %v", id, err)
			}
			now := set.Current()
			for range 1000 {
				if set.Renew(now) {
					t.Error("there are other keys")
				}
			}
			if got := p.fetches(); got != i+2 {
				t.Errorf("%d fetches, want %d", got, i+2)
			}
			time.Sleep(retryInterval - time.Duration(i)*time.Millisecond) // a little early
		}
	})
}

// A fetch can finish after Renew has compared the keys but before it has found a fetch to wait for. The token must
// then be checked against the new keys, without triggering another fetch.
func TestRenewOvertakenByFetch(t *testing.T) {
	for name, asked := range map[string]time.Time{"triggered by a token": time.Now(), "scheduled": {}} {
		t.Run(name, func(t *testing.T) {
			set := &Set{triggeredAt: asked, due: time.Now().Add(defaultRefresh), next: newRound(), stopped: make(chan struct{})}
			defer close(set.stopped)

			set.mu.Lock()
			renewed := make(chan bool, 1)
			go func() { renewed <- set.Renew(nil) }()
			time.Sleep(50 * time.Millisecond) // lets Renew reach the lock; the test also passes if it doesn't
			set.keys.Store(&jwks.Set{})
			set.mu.Unlock()

			select {
			case ok := <-renewed:
				if !ok {
					t.Error("Renew missed the new keys")
				}
			case <-time.After(10 * time.Second):
				t.Error("Renew is waiting for another fetch")
			}
		})
	}
}

// TestInventedKeys: tokens with keys that nobody has cause one fetch in 10 s.
func TestInventedKeys(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &provider{}
		p.rotate(t, "0")
		_, set := p.use(t, "")
		set.Renew(nil)
		keys := set.Current()
		for range 10_000 {
			set.Renew(keys)
			time.Sleep(5 * time.Millisecond)
		}
		for i := 2; i < len(p.at); i++ {
			if d := p.at[i].Sub(p.at[i-1]); d < retryInterval {
				t.Errorf("two fetches within %v", d)
			}
		}
		if n := p.fetches(); n > 7 {
			t.Errorf("%d fetches in 50 s", n)
		}
	})
}

// TestRefresh: keys are fetched again when Cache-Control says so, within bounds, and the
// discovery document once an hour.
func TestRefresh(t *testing.T) {
	for _, c := range []struct {
		says string
		want time.Duration
	}{
		{"", 10 * time.Minute}, {"public, max-age=21600", time.Hour}, {"max-age=300, must-revalidate", 5 * time.Minute},
		{"MAX-AGE=\"120\"", 2 * time.Minute}, {"max-age=5", time.Minute}, {"no-store, max-age=900", time.Minute}, {"max-age=-1", 10 * time.Minute},
		{"max-age=99999999999999999999", 10 * time.Minute}, {"private", 10 * time.Minute},
	} {
		synctest.Test(t, func(t *testing.T) {
			p := &provider{cacheControl: c.says}
			p.rotate(t, "0")
			p.use(t, "")
			time.Sleep(3 * time.Hour)
			synctest.Wait()
			if got := p.at[1].Sub(p.at[0]); got != c.want {
				t.Errorf("%q: again after %v, want %v", c.says, got, c.want)
			}
			if n := len(p.asked) - len(p.at); n > 4 {
				t.Errorf("%q: the discovery document was read %d times in 3 h", c.says, n)
			}
		})
	}
}

// TestSameKeys: keys that come again are the same set, so that checked tokens stay known.
func TestSameKeys(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &provider{}
		p.rotate(t, "0")
		_, set := p.use(t, "")
		set.Renew(nil)
		had := set.Current()
		time.Sleep(time.Hour)
		synctest.Wait()
		if set.Current() != had {
			t.Error("the same keys are another set")
		}
	})
}

// TestProviderDown: the last good keys serve while the provider is down, also after a restart,
// which fetches them at once. A node that never had keys asks every 10 s.
func TestProviderDown(t *testing.T) {
	dir := t.TempDir()
	p := &provider{}
	p.rotate(t, "0")
	synctest.Test(t, func(t *testing.T) {
		_, set := p.use(t, dir)
		set.Renew(nil)
		p.set(func() { p.down = true })
		time.Sleep(time.Hour)
		if set.Current() == nil {
			t.Error("the keys are gone")
		}
	})
	synctest.Test(t, func(t *testing.T) {
		sets, set := p.use(t, dir)
		if had := set.Current(); had == nil {
			t.Fatal("no keys after a restart")
		}
		synctest.Wait()
		if got := testutil.ToFloat64(sets.failures.WithLabelValues(issuer)); got != 1 {
			t.Errorf("%v failures at the start, want 1", got)
		}
		p.set(func() { p.down = false })
		p.rotate(t, "1")
		if !set.Renew(set.Current()) {
			t.Error("the new key is not found when the provider is back")
		}
	})
	p.set(func() { p.down, p.asked = true, nil })
	synctest.Test(t, func(t *testing.T) {
		_, set := p.use(t, t.TempDir())
		for range 1000 {
			if set.Renew(nil) {
				t.Fatal("there are keys")
			}
		}
		if err := set.Problem(); err == nil || !strings.Contains(err.Error(), "connection refused") {
			t.Errorf("the problem is %v", err)
		}
		p.set(func() { p.down = false })
		time.Sleep(retryInterval)
		synctest.Wait()
		if set.Current() == nil {
			t.Error("the provider is back, and there are no keys")
		}
		if n := len(p.asked); n != 3 { // one failed
			t.Errorf("%d requests", n)
		}
	})
}

// TestSlowProvider: a fetch ends after 5 s, and so does the wait of a token.
func TestSlowProvider(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &provider{slow: time.Hour}
		_, set := p.use(t, "")
		start := time.Now()
		if set.Renew(nil) {
			t.Error("there are keys")
		}
		if took := time.Since(start); took != fetchTimeout {
			t.Errorf("it took %v", took)
		}
	})
}

// TestBadProviders: what is no key set of this issuer is not taken.
func TestBadProviders(t *testing.T) {
	response := func(text string) http.RoundTripper {
		return transport(func(req *http.Request) (*http.Response, error) {
			return &http.Response{StatusCode: http.StatusOK, Header: http.Header{}, Body: io.NopCloser(strings.NewReader(text)), Request: req}, nil
		})
	}
	other := &provider{issuer: issuer + "/"}
	other.rotate(t, "0")
	good := &provider{}
	good.rotate(t, "0")
	keys, err := json.Marshal(jose.JSONWebKeySet{Keys: good.keys})
	if err != nil {
		t.Fatal(err)
	}
	for name, c := range map[string]struct {
		transport http.RoundTripper
		source    Source
		allowed   func(*url.URL) error
		ok        bool
	}{
		"good":              {good, Source{Issuer: issuer}, nil, true},
		"another issuer":    {other, Source{Issuer: issuer}, nil, false},
		"keys":              {response(string(keys)), Source{URL: "https://x/"}, nil, true},
		"long":              {response(string(keys) + strings.Repeat(" ", maxResponse)), Source{URL: "https://x/"}, nil, false},
		"no keys":           {response(`{"keys":[]}`), Source{URL: "https://x/"}, nil, false},
		"a page":            {response(`<html>`), Source{URL: "https://x/"}, nil, false},
		"plain keys":        {response(`{"issuer":"https://x","jwks_uri":"http://x/keys"}`), Source{Issuer: "https://x"}, nil, false},
		"keys not allowed":  {good, Source{Issuer: issuer}, func(u *url.URL) error { return only("/realms/", u) }, false},
		"only what is said": {good, Source{Issuer: issuer}, func(u *url.URL) error { return only("/", u) }, true},
	} {
		synctest.Test(t, func(t *testing.T) {
			sets := New(Config{Transport: c.transport, Allowed: c.allowed, Logger: slog.New(slog.DiscardHandler)})
			set := sets.Use(c.source)
			defer sets.Release(set)
			if got := set.Renew(nil); got != c.ok {
				t.Errorf("%s: %v", name, got)
			}
		})
	}
}

func only(prefix string, u *url.URL) error {
	if !strings.HasPrefix(u.Path, prefix) {
		return errors.New("is not for this")
	}
	return nil
}

type transport func(*http.Request) (*http.Response, error)

// RoundTrip implements http.RoundTripper.
func (f transport) RoundTrip(req *http.Request) (*http.Response, error) { return f(req) }

// TestShared: domains share the set of a provider, and it ends with the last of them.
func TestShared(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &provider{}
		p.rotate(t, "0")
		sets, set := p.use(t, "")
		again := sets.Use(Source{Issuer: issuer})
		if set != again {
			t.Error("two sets of one provider")
		}
		if n := testutil.CollectAndCount(sets); n != 2 {
			t.Errorf("%d metrics", n)
		}
		sets.Release(again)
		time.Sleep(time.Hour)
		synctest.Wait()
		if n := p.fetches(); n < 6 {
			t.Errorf("%d fetches in an hour with one user", n)
		}
	})
}

func FuzzLifetime(f *testing.F) {
	f.Add("public, max-age=60")
	f.Add(`max-age="1e9", no-cache`)
	f.Fuzz(func(t *testing.T, cacheControl string) {
		if lives := lifetime([]string{cacheControl}); lives < minRefresh || lives > maxRefresh {
			t.Errorf("%q: %v", cacheControl, lives)
		}
	})
}
