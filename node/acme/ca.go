package acme

import (
	"context"
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mholt/acmez/v3"
	acmeca "github.com/mholt/acmez/v3/acme"
)

const (
	// orderTimeout is the timeout for a whole order. CAs can be slow.
	orderTimeout = 10 * time.Minute
	// callTimeout is the timeout for one request to the CA, and for a renewal information query.
	callTimeout = 30 * time.Second
)

// authority is a CA. The leader calls it concurrently for different hosts.
type authority interface {
	// order obtains a certificate for a new key. If it replaces an existing certificate, the caller passes that
	// one as replaced. If the CA says when to retry, the error is a *retryAfterError.
	order(ctx context.Context, host string, replaced *x509.Certificate) (record, error)
	// renewal returns the CA's current suggestion for when to renew a certificate.
	renewal(ctx context.Context, leaf *x509.Certificate) (acmeca.RenewalInfo, error)
}

// ca implements authority using ACME.
type ca struct {
	c    *Certificates
	http *http.Client
	// accountMu prevents concurrent orders from creating several accounts.
	accountMu sync.Mutex
}

func newCA(c *Certificates) *ca {
	transport := http.DefaultTransport.(*http.Transport).Clone()
	transport.TLSClientConfig = &tls.Config{RootCAs: c.cfg.Roots}
	return &ca{c: c, http: &http.Client{Timeout: callTimeout, Transport: retryAfterTransport{transport, c.cfg.Clock}}}
}

// client returns a client for one order. It caches the CA's directory.
func (a *ca) client() *acmez.Client {
	solvers := map[string]acmez.Solver{acmeca.ChallengeTypeTLSALPN01: challenges{a.c}}
	if a.c.cfg.HTTP {
		solvers[acmeca.ChallengeTypeHTTP01] = challenges{a.c}
	}

	return &acmez.Client{
		Client: &acmeca.Client{
			Directory:   a.c.cfg.CA,
			HTTPClient:  a.http,
			UserAgent:   "Tollgate",
			PollTimeout: orderTimeout,
		},
		ChallengeSolvers: solvers,
	}
}

// order implements authority.
func (a *ca) order(ctx context.Context, host string, replaced *x509.Certificate) (r record, err error) {
	ctx, cancel := context.WithTimeout(ctx, orderTimeout)
	defer cancel()
	ctx, retry := captureRetryAfter(ctx)

	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return r, err
	}
	keyDER, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return r, err
	}
	request, err := acmez.NewCSR(key, []string{host})
	if err != nil {
		return r, err
	}

	chains, err := a.obtain(ctx, request, replaced)
	if err != nil {
		return r, retry.wrap(err)
	}
	if len(chains) == 0 {
		return r, errors.New("the CA returned no certificate")
	}

	r = record{
		Chain: string(chains[0].ChainPEM),
		CA:    a.c.cfg.CA,
		Key:   string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: keyDER})),
	}
	leaf, err := r.leaf()
	if err != nil {
		return r, fmt.Errorf("cannot parse the certificate from the CA: %w", err)
	}
	r.Renew = firstRenewal(leaf, chains[0].RenewalInfo).Unix()
	return r, nil
}

// obtain orders a certificate, creating a new account if the CA no longer knows the stored one. If the CA
// rejects an order that names the certificate being replaced, obtain retries without naming it.
func (a *ca) obtain(
	ctx context.Context, request *x509.CertificateRequest, replaced *x509.Certificate,
) ([]acmeca.Certificate, error) {
	client := a.client()
	for forgotten := false; ; forgotten = true {
		account, err := a.ensureAccount(ctx, client.Client, forgotten)
		if err != nil {
			return nil, err
		}
		order, err := acmez.OrderParametersFromCSR(account, request)
		if err != nil {
			return nil, err
		}

		order.Replaces = replaced
		chains, err := client.ObtainCertificate(ctx, order)
		if replaced != nil && mayBeAboutReplaces(err) {
			order.Replaces = nil
			chains, err = client.ObtainCertificate(ctx, order)
		}

		var problem acmeca.Problem
		unknownAccount := errors.As(err, &problem) && problem.Type == acmeca.ProblemTypeAccountDoesNotExist
		if !unknownAccount || forgotten {
			return chains, err
		}
	}
}

// mayBeAboutReplaces reports whether the CA may have rejected an order because of its "replaces" field (RFC
// 9773). That happens when another account ordered the old certificate, or when the CA no longer knows it. CAs
// do not agree on an error type for this case, and acmez identifies the failed step only in the error message.
func mayBeAboutReplaces(err error) bool {
	var problem acmeca.Problem
	if !errors.As(err, &problem) || !strings.HasPrefix(err.Error(), "creating new order") {
		return false
	}
	return problem.Type != acmeca.ProblemTypeRateLimited && problem.Type != acmeca.ProblemTypeAccountDoesNotExist &&
		problem.Status != http.StatusTooManyRequests && problem.Status != http.StatusServiceUnavailable
}

// renewal implements authority.
func (a *ca) renewal(ctx context.Context, leaf *x509.Certificate) (acmeca.RenewalInfo, error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	return a.client().GetRenewalInfo(ctx, leaf)
}

// ExternalAccount is an external account binding (RFC 8555 7.3.4). The zero value disables it.
type ExternalAccount struct{ eab acmeca.EAB }

// NewExternalAccount returns a binding for a key ID and a key. It accepts any base64 variant, because CAs
// differ.
func NewExternalAccount(id, key string) (ExternalAccount, error) {
	toURLAlphabet := strings.NewReplacer("+", "-", "/", "_")
	key = toURLAlphabet.Replace(strings.TrimSpace(key))
	key = strings.TrimRight(key, "=")

	if raw, err := base64.RawURLEncoding.DecodeString(key); err != nil || len(raw) == 0 {
		return ExternalAccount{}, errors.New("must contain the base64-encoded key provided by the CA")
	}
	return ExternalAccount{acmeca.EAB{KeyID: id, MACKey: key}}, nil
}

// ensureAccount returns the ACME account. It creates one if none is stored or if forgotten is set.
func (a *ca) ensureAccount(ctx context.Context, client *acmeca.Client, forgotten bool) (account acmeca.Account, err error) {
	a.accountMu.Lock()
	defer a.accountMu.Unlock()

	location := a.accountLocation()
	if !forgotten {
		if account, err = a.loadAccount(location); err == nil && account.Status == acmeca.StatusValid {
			return account, nil
		}
	}

	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return account, err
	}
	account = acmeca.Account{Contact: []string{"mailto:" + a.c.cfg.Email}, TermsOfServiceAgreed: true, PrivateKey: key}
	if eab := a.c.cfg.External.eab; eab.KeyID != "" {
		if err := account.SetExternalAccountBinding(ctx, client, eab); err != nil {
			return account, fmt.Errorf("external account binding: %w", err)
		}
	}
	if account, err = client.NewAccount(ctx, account); err != nil {
		return account, fmt.Errorf("creating the ACME account: %w", err)
	}

	return account, a.saveAccount(ctx, location, account, key)
}

// saveAccount writes an account and its key to the log.
func (a *ca) saveAccount(ctx context.Context, location string, account acmeca.Account, key *ecdsa.PrivateKey) error {
	registration, err := json.Marshal(account)
	if err != nil {
		return err
	}
	keyDER, err := x509.MarshalECPrivateKey(key)
	if err != nil {
		return err
	}

	sealed, err := a.c.sealAll(map[string][]byte{
		location + ".json": registration,
		location + ".key":  pem.EncodeToMemory(&pem.Block{Type: "EC PRIVATE KEY", Bytes: keyDER}),
	})
	if err != nil {
		return err
	}

	_, err = a.c.apply(ctx, sealed...)
	return err
}

// loadAccount reads an account from the log.
func (a *ca) loadAccount(location string) (account acmeca.Account, err error) {
	registration, err := a.c.open(location + ".json")
	if err == nil {
		err = json.Unmarshal(registration, &account)
	}
	if err != nil {
		return account, err
	}

	text, err := a.c.open(location + ".key")
	if err != nil {
		return account, err
	}
	account.PrivateKey, err = readKey(text)
	return account, err
}

// readKey parses an account's private key.
func readKey(text []byte) (crypto.Signer, error) {
	block, _ := pem.Decode(text)
	if block == nil {
		return nil, errors.New("the ACME account key is not valid PEM")
	}
	return x509.ParseECPrivateKey(block.Bytes)
}

// accountLocation returns the account's storage key, which depends on the external account. It follows
// certmagic's layout for compatibility with older releases.
func (a *ca) accountLocation() string {
	email := strings.ToLower(a.c.cfg.Email)
	user, _, _ := strings.Cut(email, "@")
	if id := a.c.cfg.External.eab.KeyID; id != "" {
		user += "-" + id
	}
	return locationOf(a.c.cfg.CA) + "/users/" + escapeName(email) + "/" + escapeName(user)
}

// locationOf returns the storage key prefix for a CA.
func locationOf(directory string) string {
	name := directory
	if u, err := url.Parse(directory); err == nil {
		name = u.Host
		if path := strings.Trim(strings.ReplaceAll(u.Path, "/", "-"), "-"); path != "" {
			name += "-" + path
		}
	}
	return "acme/" + escapeName(name)
}

var unsafeInLocations = regexp.MustCompile(`[^\w@.-]`)

// escapeName escapes a name for use in a storage key, the same way as certmagic.
func escapeName(name string) string {
	name = strings.NewReplacer(" ", "_", "+", "_plus_", "*", "wildcard_", ":", "-", "..", "").Replace(strings.ToLower(name))
	return unsafeInLocations.ReplaceAllLiteralString(name, "")
}

// maxRetryAfter caps a CA's Retry-After. Let's Encrypt has weekly rate limits.
const maxRetryAfter = 7 * 24 * time.Hour

// retryAfterError is an error from a CA that asked us not to retry before a given time.
type retryAfterError struct {
	error
	at time.Time
}

// Unwrap returns the underlying error.
func (e *retryAfterError) Unwrap() error { return e.error }

// retryAfterRecord captures the Retry-After header of an order's latest response, because acmez does not expose
// it. The value is a time in Unix milliseconds. It is 0 unless that response was an error and included the
// header.
type retryAfterRecord struct{ at atomic.Int64 }

type retryAfterKey struct{}

// captureRetryAfter returns a context that captures Retry-After for requests made with it.
func captureRetryAfter(ctx context.Context) (context.Context, *retryAfterRecord) {
	r := &retryAfterRecord{}
	return context.WithValue(ctx, retryAfterKey{}, r), r
}

// wrap wraps err in a retryAfterError if a Retry-After was captured.
func (r *retryAfterRecord) wrap(err error) error {
	if at := r.at.Load(); at > 0 {
		return &retryAfterError{err, time.UnixMilli(at)}
	}
	return err
}

// retryAfterTransport is a transport that records Retry-After in the request's context.
type retryAfterTransport struct {
	http.RoundTripper
	clock func() time.Time
}

// RoundTrip implements http.RoundTripper.
func (t retryAfterTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	resp, err := t.RoundTripper.RoundTrip(r)
	if captured, ok := r.Context().Value(retryAfterKey{}).(*retryAfterRecord); ok && err == nil {
		captured.at.Store(0)
		if resp.StatusCode >= http.StatusBadRequest {
			if at := retryAfter(resp.Header.Get("Retry-After"), t.clock()); !at.IsZero() {
				captured.at.Store(at.UnixMilli())
			}
		}
	}
	return resp, err
}

// retryAfter parses a Retry-After value in seconds or as a date. It returns the zero time if the value is
// invalid or in the past.
func retryAfter(text string, now time.Time) time.Time {
	at, err := http.ParseTime(text)
	if seconds, parseErr := strconv.ParseUint(text, 10, 31); parseErr == nil {
		at, err = now.Add(time.Duration(seconds)*time.Second), nil
	}

	if err != nil || !at.After(now) {
		return time.Time{}
	}
	if last := now.Add(maxRetryAfter); at.After(last) {
		return last
	}
	return at
}
