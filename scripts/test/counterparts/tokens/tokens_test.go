package tokens

import (
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/golang-jwt/jwt/v5"

	"github.com/tollgate/tollgate/node/nodetest"
	"github.com/tollgate/tollgate/scripts/test/counterparts/provider"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

// pause is the minimum interval between key fetches triggered by tokens.
const pause = 10 * time.Second

// start runs a node whose API requires the provider's tokens.
func start(t *testing.T, p *provider.Provider) *nodetest.Node {
	t.Helper()
	n := nodetest.Start(t, 1).Nodes[0]
	document := fmt.Sprintf(`{"swagger":"2.0","info":{"title":"Shop","version":"1"},"basePath":"/shop","schemes":["http"],
		"paths":{"/x":{"get":{"x-toastcloud-apigw":{"plugins":{"MOCK":{"statusCode":200}}}}}},
		"x-toastcloud-apigw":{"plugins":{"HTTP_PROXY":{"url":"http://127.0.0.1:1"},"JWT":{"issuer":%q,"audience":[%q]}}}}`, p.Issuer, provider.Audience)
	resp, err := http.Post(n.AdminURL()+"/v1/domains?deploy=true", "application/json", strings.NewReader(document))
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	if resp.StatusCode/100 != 2 {
		body, _ := io.ReadAll(resp.Body)
		t.Fatalf("import: %d %s", resp.StatusCode, body)
	}
	return n
}

var client = &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: 64}}

// call returns the status of a request with a token.
func call(t *testing.T, n *nodetest.Node, token string) int {
	t.Helper()
	req, err := http.NewRequest(http.MethodGet, "http://"+n.ProxyAddr()+"/shop/x", nil)
	if err != nil {
		t.Fatal(err)
	}
	req.Header.Set("Authorization", "Bearer "+token)
	resp, err := client.Do(req)
	if err != nil {
		t.Error(err)
		return 0
	}
	defer resp.Body.Close()
	_, _ = io.Copy(io.Discard, resp.Body)
	return resp.StatusCode
}

// TestRotation checks that no request is rejected while the provider rotates its keys and their algorithm under
// load.
func TestRotation(t *testing.T) {
	t.Parallel()
	p := provider.Start(t)
	n := start(t, p)
	var calls atomic.Int64
	var load sync.WaitGroup
	stop := make(chan struct{})
	for range 8 {
		load.Go(func() {
			for {
				select {
				case <-stop:
					return
				default:
				}
				token := p.Token()
				for range 20 {
					if status := call(t, n, token); status != http.StatusOK {
						t.Errorf("status %d after %d requests", status, calls.Load())
						return
					}
					calls.Add(1)
				}
			}
		})
	}
	for _, algorithm := range []jose.SignatureAlgorithm{jose.ES256, jose.RS256, jose.ES256} {
		before := p.Fetches.Load()
		p.Rotate(algorithm)
		poll.Until(t, "the node has the new key", func() error {
			return poll.That(t.Failed() || p.Fetches.Load() > before, p.Fetches.Load())
		})
		time.Sleep(pause) // the provider's pace, which lets the node fetch the next key
	}
	poll.Until(t, "1000 requests are made", func() error { return poll.That(t.Failed() || calls.Load() >= 1000, calls.Load()) })
	close(stop)
	load.Wait()
	t.Logf("%d requests, %d fetches of keys", calls.Load(), p.Fetches.Load())
}

// TestProviderDown checks that a node that restarts while the provider is down still accepts tokens signed with
// keys that it knew.
func TestProviderDown(t *testing.T) {
	t.Parallel()
	p := provider.Start(t)
	n := start(t, p)
	known, later := p.Token(), p.Token()
	if status := call(t, n, known); status != http.StatusOK {
		t.Fatalf("status %d", status)
	}
	p.Stop()
	n.Stop()
	n.Start()
	n.WaitReady()
	for name, token := range map[string]string{"a known token": known, "a new token": later} {
		if status := call(t, n, token); status != http.StatusOK {
			t.Errorf("%s: status %d", name, status)
		}
	}
}

// TestInventedKeys checks that 10,000 tokens with unknown keys cause one fetch per 10 s, and that a public key
// is not accepted as a secret.
func TestInventedKeys(t *testing.T) {
	t.Parallel()
	p := provider.Start(t)
	n := start(t, p)
	good := p.Token()
	if status := call(t, n, good); status != http.StatusOK {
		t.Fatalf("status %d", status)
	}
	_, rest, _ := strings.Cut(good, ".")
	claims, signature, _ := strings.Cut(rest, ".")
	before, begin := p.Fetches.Load(), time.Now()
	var flood sync.WaitGroup
	for worker := range 20 {
		flood.Go(func() {
			for i := range 500 {
				invented := jwt.New(jwt.SigningMethodRS256)
				invented.Header["kid"] = fmt.Sprintf("%d-%d", worker, i)
				head, err := invented.SigningString()
				if err != nil {
					t.Error(err)
					return
				}
				head, _, _ = strings.Cut(head, ".")
				if status := call(t, n, head+"."+claims+"."+signature); status != http.StatusUnauthorized {
					t.Errorf("status %d", status)
				}
			}
		})
	}
	flood.Wait()
	took := time.Since(begin)
	if fetches := p.Fetches.Load() - before; fetches > 1+int64(took/pause) {
		t.Errorf("%d fetches in %v", fetches, took)
	}
	if status := call(t, n, good); status != http.StatusOK {
		t.Errorf("the good token: status %d", status)
	}

	der, err := x509.MarshalPKIXPublicKey(p.Public())
	if err != nil {
		t.Fatal(err)
	}
	forged := jwt.NewWithClaims(jwt.SigningMethodHS256, jwt.MapClaims{"iss": p.Issuer, "aud": provider.Audience, "exp": time.Now().Add(time.Hour).Unix()})
	text, err := forged.SignedString(pem.EncodeToMemory(&pem.Block{Type: "PUBLIC KEY", Bytes: der}))
	if err != nil {
		t.Fatal(err)
	}
	if status := call(t, n, text); status != http.StatusUnauthorized {
		t.Errorf("HS256 with the public key: status %d", status)
	}
}
