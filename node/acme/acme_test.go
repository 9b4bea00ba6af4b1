package acme

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"log/slog"
	"math/big"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	acmeca "github.com/mholt/acmez/v3/acme"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/tollgate/tollgate/cluster/pki"
	"github.com/tollgate/tollgate/store"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

const (
	keyOne = "first-key-of-a-cluster-0123456789"
	keyTwo = "other-key-of-a-cluster-0123456789"
)

// tcp is a store.Network with a single listener.
type tcp struct{ net.Listener }

func (tcp) Dial(_, addr string, timeout time.Duration) (net.Conn, error) {
	return net.DialTimeout("tcp", addr, timeout)
}

// bench is a single-store cluster with a fake CA that signs any request.
type bench struct {
	t     *testing.T
	store *store.Store
	// ahead is the clock offset.
	ahead atomic.Int64
	log   strings.Builder
	logMu sync.Mutex

	mu    sync.Mutex
	asked []string
	fails error
	// wants is the CA's renewal suggestion, and questions counts the queries for it.
	wants     acmeca.RenewalInfo
	questions int
}

func newBench(t *testing.T) *bench {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { ln.Close() })
	b := &bench{t: t}
	b.store, err = store.Open(store.Config{
		ID: "n1", Dir: t.TempDir(), Network: tcp{ln}, Address: ln.Addr().String(),
		Logger: slog.New(slog.DiscardHandler), Clock: time.Now, DiskTimeout: time.Minute, ElectionTimeout: time.Second,
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := b.store.Close(); err != nil {
			t.Error(err)
		}
	})
	if err := b.store.Bootstrap(); err != nil {
		t.Fatal(err)
	}
	b.store.RaiseLevel(store.Level5)
	poll.Until(t, "the store leads", func() error {
		_, _, err := b.store.ReadIndex(t.Context())
		return err
	})
	return b
}

func (b *bench) now() time.Time { return time.Now().Add(time.Duration(b.ahead.Load())) }

// Write captures the log.
func (b *bench) Write(p []byte) (int, error) {
	b.logMu.Lock()
	defer b.logMu.Unlock()
	return b.log.Write(p)
}

func (b *bench) logged() string {
	b.logMu.Lock()
	defer b.logMu.Unlock()
	return b.log.String()
}

// live deploys an API with these public URLs.
func (b *bench) live(key string, urls ...string) {
	b.t.Helper()
	put := catalog.Put(config.Draft{Key: key, Document: []byte("{}"), PublicURLs: urls}, true)
	if res, err := b.store.Apply(b.t.Context(), store.Command{Kind: store.KindCatalog, Catalog: &put}); err != nil || res.Err != nil {
		b.t.Fatal(err, res.Err)
	}
}

func (b *bench) config(key string) Config {
	keys, err := pki.Derive(key)
	if err != nil {
		b.t.Fatal(err)
	}
	return Config{
		Store: b.store, Keys: keys, Await: func(context.Context, uint64) {}, Covered: func(host string) bool { return host == "file.test" },
		Email: "ops@shop.test", CA: "https://127.0.0.1:1/dir", MetricsHosts: 10,
		Registerer: prometheus.NewRegistry(), Clock: b.now, Logger: slog.New(slog.NewTextHandler(b, nil)),
	}
}

// open starts a Certificates that is closed when the test ends.
func (b *bench) open(cfg Config) *Certificates {
	b.t.Helper()
	c := openWith(cfg, b)
	b.t.Cleanup(c.Close)
	return c
}

// fail makes the CA return err, or succeed again if err is nil.
func (b *bench) fail(err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.fails = err
}

func (b *bench) orders() []string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return slices.Clone(b.asked)
}

// renewal implements authority.
func (b *bench) renewal(context.Context, *x509.Certificate) (acmeca.RenewalInfo, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.questions++
	if !b.wants.HasWindow() {
		return b.wants, acmeca.ErrUnsupported
	}
	return b.wants, nil
}

// order implements authority. Its certificates are valid for 90 days.
func (b *bench) order(_ context.Context, host string, before *x509.Certificate) (r record, err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	replaces := "nothing"
	if before != nil {
		replaces = before.SerialNumber.String()
	}
	b.asked = append(b.asked, host+" replaces "+replaces)
	if b.fails != nil {
		return r, b.fails
	}
	return signed(b.t, host, b.now()), nil
}

func signed(t *testing.T, host string, now time.Time) record {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	template := &x509.Certificate{
		SerialNumber: big.NewInt(now.UnixNano()), Subject: pkix.Name{Organization: []string{"Test"}, CommonName: "R1"},
		DNSNames: []string{host}, NotBefore: now.Add(-time.Minute), NotAfter: now.Add(90 * 24 * time.Hour),
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		t.Fatal(err)
	}
	leaf, err := x509.ParseCertificate(der)
	if err != nil {
		t.Fatal(err)
	}
	keyDER, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		t.Fatal(err)
	}
	return record{
		Chain: string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})),
		Key:   string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: keyDER})),
		CA:    "https://127.0.0.1:1/dir", Renew: firstRenewal(leaf, nil).Unix(),
	}
}

// serial returns the serial number of a host's certificate, or nil.
func serial(t *testing.T, c *Certificates, host string) *big.Int {
	t.Helper()
	found, err := c.GetCertificate(&tls.ClientHelloInfo{ServerName: host, SupportedProtos: []string{"h2"}})
	if err != nil {
		t.Fatal(err)
	}
	if found == nil {
		return nil
	}
	return found.Leaf.SerialNumber
}

// TestHosts checks that each deployed host is ordered once, except for wildcards and hosts covered by a file.
// After a restart, nothing is reordered.
func TestHosts(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	c := b.open(b.config(keyOne))
	b.live("a", "https://a.test/v1", "https://*.a.test", "http://b.test")
	b.live("b", "https://a.test/v2", "https://file.test")
	poll.Until(t, "both hosts have certificates", func() error {
		return poll.That(serial(t, c, "a.test") != nil && serial(t, c, "B.test.") != nil)
	})
	for _, none := range []string{"", "x.a.test", "file.test", "unknown.test"} {
		if serial(t, c, none) != nil {
			t.Errorf("there is a certificate for %q", none)
		}
	}
	first := serial(t, c, "a.test")
	for i := range 20 {
		c.Close()
		c = b.open(b.config(keyOne))
		if got := serial(t, c, "a.test"); got == nil || got.Cmp(first) != 0 {
			t.Fatalf("life %d shows %v, want %v", i, got, first)
		}
	}
	b.live("c", "https://c.test") // ordering this one implies that the others were checked
	poll.Until(t, "the next host has a certificate", func() error { return poll.That(serial(t, c, "c.test") != nil) })
	got := b.orders()
	slices.Sort(got)
	if want := []string{"a.test replaces nothing", "b.test replaces nothing", "c.test replaces nothing"}; !slices.Equal(got, want) {
		t.Errorf("ordered were %v, want %v", got, want)
	}
	if all := b.store.SealedUnder(""); len(all) != 3 || slices.ContainsFunc(all, func(v store.Sealed) bool { return strings.Contains(string(v.Value), "BEGIN") }) {
		t.Errorf("the log has %d values, or readable ones", len(all))
	}
}

// TestFailures checks that failed orders back off exponentially across leader changes, that the previous
// certificate stays in use, and that the error is reported.
func TestFailures(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	c := b.open(b.config(keyOne))
	b.live("a", "https://a.test")
	poll.Until(t, "there is a certificate", func() error { return poll.That(serial(t, c, "a.test") != nil) })
	first := serial(t, c, "a.test")
	b.fail(errors.New("busy"))
	b.ahead.Store(int64(61 * 24 * time.Hour)) // two thirds of its lifetime
	for n, pause := range []time.Duration{time.Minute, 2 * time.Minute, 4 * time.Minute} {
		poll.Until(t, fmt.Sprint(n+1, " failures"), func() error { return poll.Equal(c.failure("a.test").Count, n+1) })
		f := c.failure("a.test")
		if got := time.Duration(f.Next-f.At) * time.Millisecond; got != pause || !c.due("a.test").Equal(time.UnixMilli(f.Next)) {
			t.Errorf("after failure %d, the pause is %v, want %v; due at %v", n+1, got, pause, c.due("a.test"))
		}
		if got := serial(t, c, "a.test"); got == nil || got.Cmp(first) != 0 {
			t.Errorf("after failure %d, %v is shown", n+1, got)
		}
		c.Close()
		c = b.open(b.config(keyOne)) // as a new leader would
		if s := c.Statuses(); len(s) != 1 || s[0].Failures != n+1 || s[0].Error != "busy" || s[0].Issuer != "Test R1" || s[0].Ends.IsZero() {
			t.Errorf("after failure %d, it stands %+v", n+1, s)
		}
		b.ahead.Add(int64(pause + time.Second))
	}
	b.fail(nil)
	b.ahead.Add(int64(time.Hour))
	poll.Until(t, "obtained a new certificate", func() error {
		return poll.That(serial(t, c, "a.test").Cmp(first) != 0)
	})
	if f := c.failure("a.test"); f.Count != 0 {
		t.Errorf("it remembers %+v", f)
	}
	b.fail(errors.New("busy"))
	b.ahead.Add(int64(61 * 24 * time.Hour))
	poll.Until(t, "it fails again", func() error { return poll.Above(c.failure("a.test").Count, 0) })
	c.Close()
	cfg := b.config(keyOne)
	cfg.CA = "https://127.0.0.1:9/dir"
	c = b.open(cfg)
	poll.Until(t, "another CA is asked at once", func() error {
		f := c.failure("a.test")
		return poll.That(f.CA == cfg.CA && f.Count == 1, f)
	})
	if got := c.backoff(100); got != maxBackoff {
		t.Errorf("after 100 failures, the pause is %v", got)
	}
}

// TestOtherKey checks that a certificate encrypted with an unknown cluster key is reordered with a warning.
// During a key rotation it is encrypted for both keys, and afterwards only for the new one.
func TestOtherKey(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	c := b.open(b.config(keyOne))
	b.live("a", "https://a.test")
	poll.Until(t, "there is a certificate", func() error { return poll.That(serial(t, c, "a.test") != nil) })
	first := serial(t, c, "a.test")
	for _, keys := range []string{keyTwo + "\n" + keyOne, keyTwo} {
		c.Close()
		cfg := b.config(keys)
		c = b.open(cfg)
		if got := serial(t, c, "a.test"); got == nil || got.Cmp(first) != 0 {
			t.Fatalf("with %q, %v is shown", keys, got)
		}
		poll.Until(t, "it is encrypted for these keys alone", func() error {
			_, lasting, err := cfg.Keys.Open("certificates/a.test", b.store.Sealed("certificates/a.test"))
			return poll.That(err == nil && lasting, err, lasting)
		})
	}
	c.Close()
	c = b.open(b.config(keyOne)) // the old key can no longer read it
	poll.Until(t, "there is another certificate", func() error {
		got := serial(t, c, "a.test")
		return poll.That(got != nil && got.Cmp(first) != 0, got)
	})
	if log := b.logged(); !strings.Contains(log, "level=WARN") || !strings.Contains(log, "a different cluster key") {
		t.Errorf("the log says\n%s", log)
	}
}

// TestTidy checks that a removed host's certificate is kept until it expires, while its order state is deleted.
func TestTidy(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	c := b.open(b.config(keyOne))
	b.live("a", "https://a.test")
	poll.Until(t, "there is a certificate", func() error { return poll.That(serial(t, c, "a.test") != nil) })
	for _, key := range []string{"failures/gone.test", "acme/ca/challenge_tokens/gone.test.json", "acme/ca/users/ops/ops.key"} {
		sealed, err := c.seal(key, failure{Count: 1})
		if err == nil {
			_, err = c.apply(t.Context(), sealed)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	b.live("a", "https://b.test")
	poll.Until(t, "there is a certificate of the other host", func() error {
		return poll.That(serial(t, c, "b.test") != nil)
	})
	keys := func() string {
		text := ""
		for _, v := range b.store.SealedUnder("") {
			text += v.Key + " "
		}
		return text
	}
	b.ahead.Store(int64(2 * time.Minute))
	poll.Until(t, "orders are forgotten", func() error {
		return poll.Equal(keys(), "acme/ca/users/ops/ops.key certificates/a.test certificates/b.test ")
	})
	b.ahead.Store(int64(91 * 24 * time.Hour))
	poll.Until(t, "the old certificate goes", func() error {
		return poll.Equal(keys(), "acme/ca/users/ops/ops.key certificates/b.test ")
	})
}

// TestChallengeOfAnother checks that any node responds to the leader's challenges, over TLS and HTTP.
func TestChallengeOfAnother(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	leader, other := b.open(b.config(keyOne)), b.open(b.config(keyOne))
	next := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusTeapot) })
	hello := &tls.ClientHelloInfo{ServerName: "a.test", SupportedProtos: []string{Protocol}}
	if cert, err := other.GetCertificate(hello); cert != nil || err != nil {
		t.Errorf("an unknown challenge got a response: %v", err)
	}
	challenge := acmeca.Challenge{
		Type: acmeca.ChallengeTypeHTTP01, Token: "token", KeyAuthorization: "token.thumb",
		Identifier: acmeca.Identifier{Type: "dns", Value: "a.test"},
	}
	if err := (challenges{leader}).Present(t.Context(), challenge); err != nil {
		t.Fatal(err)
	}
	if b.store.Sealed("acme/127.0.0.1-1-dir/challenge_tokens/a.test.json") == nil {
		t.Error("nodes of release dde1f2a do not find it")
	}
	if cert, err := other.GetCertificate(hello); err != nil || cert == nil {
		t.Errorf("no response to a challenge: %v", err)
	}
	for path, want := range map[string]string{"/.well-known/acme-challenge/token": "200 token.thumb", "/.well-known/acme-challenge/other": "418 ", "/": "418 "} {
		w := httptest.NewRecorder()
		other.Challenges(next).ServeHTTP(w, httptest.NewRequest("GET", "http://A.test:80"+path, nil))
		if got := fmt.Sprint(w.Code, " ", w.Body); got != want {
			t.Errorf("%s: %s, want %s", path, got, want)
		}
	}
	if err := (challenges{leader}).CleanUp(t.Context(), challenge); err != nil {
		t.Fatal(err)
	}
	if cert, _ := other.GetCertificate(hello); cert != nil {
		t.Error("a finished challenge got a response")
	}
}

// window returns renewal information with the given suggested window.
func window(start, end time.Time) (said acmeca.RenewalInfo) {
	said.SuggestedWindow.Start, said.SuggestedWindow.End, said.SelectedTime = start, end, start
	said.ExplanationURL = "https://ca.test/incident"
	return said
}

// TestRevocation checks that the cluster polls renewal information twice a day, renews immediately when the CA
// asks, and names the certificate being replaced.
func TestRevocation(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	begin := b.now()
	b.wants = window(begin.Add(55*24*time.Hour), begin.Add(65*24*time.Hour))
	cfg := b.config(keyOne)
	// The order finishes after the clock has advanced, as on a slow machine.
	later := make(chan struct{})
	cfg.Await = func(ctx context.Context, _ uint64) {
		select {
		case <-later:
		case <-ctx.Done():
		}
	}
	c := b.open(cfg)
	b.live("a", "https://a.test")
	poll.Until(t, "there is a certificate", func() error { return poll.That(serial(t, c, "a.test") != nil) })
	first := serial(t, c, "a.test")
	asked := func() int {
		b.mu.Lock()
		defer b.mu.Unlock()
		return b.questions
	}
	for day := range 3 {
		before := asked()
		b.ahead.Add(int64(13 * time.Hour))
		if day == 0 {
			close(later)
		}
		poll.Until(t, "the CA is asked again", func() error { return poll.Above(asked(), before) })
		if got := serial(t, c, "a.test"); got.Cmp(first) != 0 {
			t.Fatalf("on day %d, there is another certificate", day)
		}
	}
	b.mu.Lock()
	b.wants = window(b.now().Add(-time.Hour), b.now().Add(-time.Minute))
	b.mu.Unlock()
	b.ahead.Add(int64(13 * time.Hour))
	poll.Until(t, "obtained a new certificate", func() error {
		return poll.That(serial(t, c, "a.test").Cmp(first) != 0)
	})
	if want := []string{"a.test replaces nothing", "a.test replaces " + first.String()}; !slices.Equal(b.orders(), want) {
		t.Errorf("ordered were %v, want %v", b.orders(), want)
	}
	if log := b.logged(); !strings.Contains(log, "https://ca.test/incident") {
		t.Errorf("the log says\n%s", log)
	}
}

// TestNewRenewal checks that a planned renewal is kept while it is within the CA's window.
func TestNewRenewal(t *testing.T) {
	now := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	r := signed(t, "a.test", now)
	leaf, err := r.leaf()
	if err != nil {
		t.Fatal(err)
	}
	day := func(n int) time.Time { return now.Add(time.Duration(n) * 24 * time.Hour) }
	for _, c := range []struct{ start, end, want int }{
		{50, 70, 60}, {60, 61, 60}, {61, 62, 61}, {5, 6, 5}, {85, 89, 81},
	} {
		said := window(day(c.start), day(c.end))
		if got := newRenewal(leaf, day(60), &said); got.Sub(day(c.want)).Abs() > time.Hour {
			t.Errorf("planned on day 60, and the CA wants days %d to %d: %v, want %v", c.start, c.end, got, day(c.want))
		}
	}
}
