package acme

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tollgate/tollgate/store/testutil/poll"
)

// rejecting is a CA that creates accounts but rejects every order with a 30-minute Retry-After.
type rejecting struct {
	*httptest.Server
	mu sync.Mutex
	// accounts records the account requests, and orders the account behind each order.
	accounts []newAccount
	orders   []string
	// replaces records whether each order had that field. With rejectsReplaces, such orders get 403, as they do from
	// Let's Encrypt if another account ordered the old certificate.
	replaces        []bool
	rejectsReplaces bool
}

type newAccount struct {
	Contact  []string
	External *struct{ Protected string } `json:"externalAccountBinding"`
}

func startRejecting(t *testing.T) *rejecting {
	t.Helper()
	ca := &rejecting{}
	ca.Server = httptest.NewTLSServer(http.HandlerFunc(ca.serve))
	t.Cleanup(ca.Close)
	return ca
}

func (ca *rejecting) serve(w http.ResponseWriter, r *http.Request) {
	ca.mu.Lock()
	defer ca.mu.Unlock()
	w.Header().Set("Replay-Nonce", "nonce")
	w.Header().Set("Content-Type", "application/json")
	var signed struct{ Protected, Payload string }
	if r.Method == http.MethodPost {
		raw, _ := io.ReadAll(r.Body)
		_ = json.Unmarshal(raw, &signed)
	}
	head, _ := base64.RawURLEncoding.DecodeString(signed.Protected)
	payload, _ := base64.RawURLEncoding.DecodeString(signed.Payload)
	switch r.URL.Path {
	case "/dir":
		fmt.Fprintf(w, `{"newNonce":"%[1]s/nonce","newAccount":"%[1]s/account","newOrder":"%[1]s/order","renewalInfo":"%[1]s/ari"}`, ca.URL)
	case "/account":
		var account newAccount
		_ = json.Unmarshal(payload, &account)
		ca.accounts = append(ca.accounts, account)
		w.Header().Set("Location", fmt.Sprint(ca.URL, "/account/", len(ca.accounts)))
		w.WriteHeader(http.StatusCreated)
		fmt.Fprint(w, `{"status":"valid"}`)
	case "/order":
		var by struct{ Kid string }
		_ = json.Unmarshal(head, &by)
		ca.orders = append(ca.orders, strings.TrimPrefix(by.Kid, ca.URL))
		w.Header().Set("Content-Type", "application/problem+json")
		replaces := strings.Contains(string(payload), `"replaces"`)
		ca.replaces = append(ca.replaces, replaces)
		if replaces && ca.rejectsReplaces {
			w.WriteHeader(http.StatusForbidden)
			fmt.Fprint(w, `{"type":"urn:ietf:params:acme:error:unauthorized","detail":"another account ordered that certificate"}`)
			return
		}
		w.Header().Set("Retry-After", "1800")
		w.WriteHeader(http.StatusTooManyRequests)
		fmt.Fprint(w, `{"type":"urn:ietf:params:acme:error:rateLimited","detail":"too many"}`)
	}
}

// at returns a configuration that uses this CA.
func (ca *rejecting) at(b *bench) Config {
	cfg := b.config(keyOne)
	cfg.CA = ca.URL + "/dir"
	cfg.Roots = ca.Client().Transport.(*http.Transport).TLSClientConfig.RootCAs
	return cfg
}

// run orders with cfg until the host has failed the given number of times.
func (b *bench) run(cfg Config, host string, failures int) failure {
	b.t.Helper()
	cfg.Registerer = prometheus.NewRegistry()
	c := Open(cfg)
	defer c.Close()
	poll.Until(b.t, fmt.Sprint(failures, " orders have failed"), func() error {
		return poll.Equal(c.failure(host).Count, failures)
	})
	if s := c.Statuses(); !s[0].Next.Equal(time.UnixMilli(c.failure(host).Next)) {
		b.t.Errorf("people read that the next order is at %v", s[0].Next)
	}
	return c.failure(host)
}

// TestRetryAfter checks that the CA is not contacted before its Retry-After time.
func TestRetryAfter(t *testing.T) {
	t.Parallel()
	b, ca := newBench(t), startRejecting(t)
	b.live("a", "https://a.test")
	cfg := ca.at(b)
	for n := range 3 {
		f := b.run(cfg, "a.test", n+1)
		if pause := time.UnixMilli(f.Next).Sub(time.UnixMilli(f.At)); pause < 29*time.Minute || pause > 31*time.Minute || !strings.Contains(f.Error, "too many") {
			t.Errorf("the CA wants a pause of 30 minutes, and gets %v after %q", pause, f.Error)
		}
		b.ahead.Add(int64(31 * time.Minute))
	}
	if want := []string{"/account/1", "/account/1", "/account/1"}; len(ca.accounts) != 1 || !slices.Equal(ca.orders, want) {
		t.Errorf("%d accounts were made, and %v have ordered", len(ca.accounts), ca.orders)
	}
}

// TestRetryAfterForms checks that both seconds and dates are parsed, and that the delay is capped.
func TestRetryAfterForms(t *testing.T) {
	now := time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
	for text, want := range map[string]time.Duration{
		"1800": 30 * time.Minute, "0": 0, "": 0, "-5": 0, "soon": 0, "Fri, 02 Jan 2026 04:04:05 GMT": time.Hour, "Fri, 02 Jan 2015 04:04:05 GMT": 0, "99999999": maxRetryAfter,
	} {
		got := retryAfter(text, now)
		if want == 0 && !got.IsZero() || want != 0 && !got.Equal(now.Add(want)) {
			t.Errorf("%q: %v, want %v", text, got, want)
		}
	}
}

// TestAccounts checks that an account stored by an older release is reused, that external account binding is
// sent, and that each binding gets a separate account.
func TestAccounts(t *testing.T) {
	t.Parallel()
	b, ca := newBench(t), startRejecting(t)
	b.live("a", "https://a.test")
	cfg := ca.at(b)
	location := locationOf(cfg.CA) + "/users/ops@shop.test/ops"
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	keyDER, err := x509.MarshalECPrivateKey(key)
	if err != nil {
		t.Fatal(err)
	}
	b.fail(errors.New("not asked"))
	c := openWith(cfg, b)
	poll.Until(t, "an order has failed", func() error { return poll.Equal(c.failure("a.test").Count, 1) })
	sealed, err := c.sealAll(map[string][]byte{
		location + ".json": []byte(`{"status": "valid", "contact": ["mailto:ops@shop.test"], "termsOfServiceAgreed": true, "location": "` + ca.URL + `/account/old"}`),
		location + ".key":  pem.EncodeToMemory(&pem.Block{Type: "EC PRIVATE KEY", Bytes: keyDER}),
	})
	if err == nil {
		_, err = c.apply(t.Context(), sealed...)
	}
	if err != nil {
		t.Fatal(err)
	}
	c.Close()
	b.ahead.Add(int64(2 * time.Hour))
	b.run(cfg, "a.test", 2)
	for n, id := range []string{"one", "two"} {
		if cfg.External, err = NewExternalAccount(id, " c2Vj+mV/ \n"); err != nil {
			t.Fatal(err)
		}
		b.ahead.Add(int64(2 * time.Hour))
		b.run(cfg, "a.test", 3+n)
	}
	if want := []string{"/account/old", "/account/1", "/account/2"}; !slices.Equal(ca.orders, want) {
		t.Errorf("%v have ordered, want %v", ca.orders, want)
	}
	for n, id := range []string{"one", "two"} {
		account := ca.accounts[n]
		if account.External == nil || !slices.Equal(account.Contact, []string{"mailto:ops@shop.test"}) {
			t.Fatalf("%+v", account)
		}
		if head, _ := base64.RawURLEncoding.DecodeString(account.External.Protected); !strings.Contains(string(head), `"kid":"`+id+`"`) {
			t.Errorf("the external account is %s, want %s", head, id)
		}
	}
	if _, err := NewExternalAccount("id", "no base64!"); err == nil {
		t.Error("an invalid key is accepted")
	}
}

// TestRenewalByAnotherAccount changes --acme-email, so that the CA rejects an order that replaces the old
// account's certificate. That order must be retried without the replaces field, while other failures are not
// retried.
func TestRenewalByAnotherAccount(t *testing.T) {
	t.Parallel()
	for _, foreign := range []bool{true, false} {
		b, server := newBench(t), startRejecting(t)
		server.rejectsReplaces = foreign
		cfg := server.at(b)
		cfg.Registerer = prometheus.NewRegistry()
		c := b.open(cfg)
		old := signed(t, "a.test", time.Now())
		leaf, err := old.leaf()
		if err != nil {
			t.Fatal(err)
		}
		_, err = newCA(c).order(t.Context(), "a.test", leaf)
		want := []bool{true}
		if foreign {
			want = append(want, false)
		}
		if err == nil || !strings.Contains(err.Error(), "too many") || !slices.Equal(server.replaces, want) {
			t.Errorf("another account %v: the orders have the field replaces: %v, want %v; error: %v", foreign, server.replaces, want, err)
		}
	}
}
