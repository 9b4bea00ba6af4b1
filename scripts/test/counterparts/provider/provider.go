// Package provider runs the example OpenID provider from github.com/zitadel/oidc on loopback, with signing keys
// that tests can rotate.
package provider

import (
	"context"
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/go-jose/go-jose/v4"

	"github.com/zitadel/oidc/v3/example/server/exampleop"
	"github.com/zitadel/oidc/v3/example/server/storage"
	"github.com/zitadel/oidc/v3/pkg/op"
)

// Audience is the aud claim in the tokens that Token returns.
const Audience = client

const (
	client = "sid1" // a service user defined by the example
	secret = "verysecret"
)

// Provider is a running provider.
type Provider struct {
	// Issuer is the provider's URL.
	Issuer string
	// Fetches counts requests for the key set.
	Fetches atomic.Int64

	t       testing.TB
	addr    string
	handler http.Handler
	server  *http.Server
	keys    *keys
}

// Start runs a provider with an RS256 key until the test ends.
func Start(t testing.TB) *Provider {
	t.Helper()
	p := &Provider{t: t, addr: "127.0.0.1:0", keys: &keys{}}
	p.Rotate(jose.RS256)
	ln := p.listen()
	p.addr = ln.Addr().String()
	p.Issuer = "http://" + p.addr + "/"

	p.keys.Storage = storage.NewStorage(storage.NewUserStore(p.Issuer))
	router := exampleop.SetupServer(p.Issuer, p.keys, slog.New(slog.DiscardHandler), false)
	p.handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasSuffix(r.URL.Path, "/keys") {
			p.Fetches.Add(1)
		}
		// The MCP SDK doubles the slash at the end of an issuer when it looks for the provider's metadata.
		r.URL.Path = strings.Replace(r.URL.Path, "//", "/", 1)
		router.ServeHTTP(w, r)
	})

	p.serve(ln)
	t.Cleanup(p.Stop)
	return p
}

func (p *Provider) listen() net.Listener {
	ln, err := net.Listen("tcp", p.addr)
	if err != nil {
		p.t.Fatal(err)
	}
	return ln
}

func (p *Provider) serve(ln net.Listener) {
	p.server = &http.Server{Handler: p.handler}
	go func() { _ = p.server.Serve(ln) }()
}

// Stop shuts the provider down. It is idempotent.
func (p *Provider) Stop() { _ = p.server.Close() }

// Rotate generates a new RS256 or ES256 key. The previous key stays published because its tokens are still in
// use.
func (p *Provider) Rotate(algorithm jose.SignatureAlgorithm) {
	p.t.Helper()
	var private crypto.Signer
	var err error
	if algorithm == jose.ES256 {
		private, err = ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	} else {
		private, err = rsa.GenerateKey(rand.Reader, 2048)
	}
	if err != nil {
		p.t.Fatal(err)
	}
	p.keys.add(key{rand.Text(), algorithm, private})
}

// Public returns the latest public key.
func (p *Provider) Public() crypto.PublicKey {
	p.keys.mu.Lock()
	defer p.keys.mu.Unlock()
	return p.keys.list[0].private.Public()
}

// Token requests an access token from the provider.
func (p *Provider) Token() string {
	p.t.Helper()
	resp, err := http.PostForm(p.Issuer+"oauth/token", url.Values{
		"grant_type": {"client_credentials"}, "client_id": {client}, "client_secret": {secret}, "scope": {"openid"},
	})
	if err != nil {
		p.t.Fatal(err)
	}
	defer resp.Body.Close()
	body, _ := io.ReadAll(resp.Body)
	var response struct {
		Token string `json:"access_token"`
	}
	if err := json.Unmarshal(body, &response); err != nil || response.Token == "" {
		p.t.Fatalf("no token: %d %s", resp.StatusCode, body)
	}
	return response.Token
}

// keys wraps the example's storage to replace its signing keys and issue JWT access tokens.
type keys struct {
	*storage.Storage
	mu   sync.Mutex
	list []key // latest first
}

func (k *keys) add(fresh key) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.list = append([]key{fresh}, k.list[:min(1, len(k.list))]...)
}

// SigningKey implements op.Storage.
func (k *keys) SigningKey(context.Context) (op.SigningKey, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	return signing{k.list[0]}, nil
}

// SignatureAlgorithms implements op.Storage.
func (k *keys) SignatureAlgorithms(context.Context) ([]jose.SignatureAlgorithm, error) {
	return []jose.SignatureAlgorithm{jose.RS256, jose.ES256}, nil
}

// KeySet implements op.Storage.
func (k *keys) KeySet(context.Context) (all []op.Key, err error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, entry := range k.list {
		all = append(all, public{entry})
	}
	return all, nil
}

// ClientCredentials implements op.ClientCredentialsStorage.
func (k *keys) ClientCredentials(ctx context.Context, id, secret string) (op.Client, error) {
	found, err := k.Storage.ClientCredentials(ctx, id, secret)
	if err != nil {
		return nil, fmt.Errorf("the example has another client: %w", err)
	}
	return withJWT{found}, nil
}

// GetClientByClientID implements op.Storage.
func (k *keys) GetClientByClientID(ctx context.Context, id string) (op.Client, error) {
	found, err := k.Storage.GetClientByClientID(ctx, id)
	if err != nil {
		return nil, err
	}
	return withJWT{found}, nil
}

// GetPrivateClaimsFromScopes implements op.Storage. It lists the scopes in the token, as RFC 9068 does.
func (k *keys) GetPrivateClaimsFromScopes(_ context.Context, _, _ string, scopes []string) (map[string]any, error) {
	return map[string]any{"scope": strings.Join(scopes, " ")}, nil
}

type withJWT struct{ op.Client }

// IsScopeAllowed implements op.Client.
func (withJWT) IsScopeAllowed(string) bool { return true }

// AccessTokenType implements op.Client.
func (withJWT) AccessTokenType() op.AccessTokenType { return op.AccessTokenTypeJWT }

type key struct {
	id        string
	algorithm jose.SignatureAlgorithm
	private   crypto.Signer
}

// ID implements op.SigningKey and op.Key.
func (k key) ID() string { return k.id }

// signing implements op.SigningKey.
type signing struct{ key }

func (s signing) SignatureAlgorithm() jose.SignatureAlgorithm { return s.algorithm }
func (s signing) Key() any                                    { return s.private }

// public implements op.Key.
type public struct{ key }

func (p public) Algorithm() jose.SignatureAlgorithm { return p.algorithm }
func (p public) Use() string                        { return "sig" }
func (p public) Key() any                           { return p.private.Public() }
