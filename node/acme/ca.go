package acme

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/mholt/acmez/v3"
	acmeca "github.com/mholt/acmez/v3/acme"
)

const (
	// orderTimeout bounds one order; the CA may take its time.
	orderTimeout = 10 * time.Minute
	// callTimeout bounds each request to the CA, and the question when to renew a certificate.
	callTimeout = 30 * time.Second
)

// authority is a CA. The leader calls it, for several hosts at the same time.
type authority interface {
	// order has a certificate signed for a new key. before is the one that it replaces; nil:
	// there is none. If the CA names the time for another attempt, the error is a *laterError.
	order(ctx context.Context, host string, before *x509.Certificate) (record, error)
	// renewal tells when the CA wants a certificate to be replaced, as of now.
	renewal(ctx context.Context, leaf *x509.Certificate) (acmeca.RenewalInfo, error)
}

// ca is a CA that speaks ACME. It implements authority.
type ca struct {
	c    *Certificates
	http *http.Client
	// account is held while there may be no account yet, so that only one is made.
	account sync.Mutex
}

func newCA(c *Certificates) *ca {
	transport := http.DefaultTransport.(*http.Transport).Clone()
	transport.TLSClientConfig = &tls.Config{RootCAs: c.cfg.Roots}
	return &ca{c: c, http: &http.Client{Timeout: callTimeout, Transport: patient{transport, c.cfg.Clock}}}
}

// client is for one order: it remembers what the CA's directory says.
func (a *ca) client() *acmez.Client {
	solvers := map[string]acmez.Solver{acmeca.ChallengeTypeTLSALPN01: challenges{a.c}}
	if a.c.cfg.HTTP {
		solvers[acmeca.ChallengeTypeHTTP01] = challenges{a.c}
	}
	return &acmez.Client{
		Client:           &acmeca.Client{Directory: a.c.cfg.CA, HTTPClient: a.http, UserAgent: "Tollgate", PollTimeout: orderTimeout},
		ChallengeSolvers: solvers,
	}
}

// order implements authority.
func (a *ca) order(ctx context.Context, host string, before *x509.Certificate) (r record, err error) {
	ctx, cancel := context.WithTimeout(ctx, orderTimeout)
	defer cancel()
	ctx, later := listen(ctx)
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
	chains, err := a.obtain(ctx, request, before)
	if err != nil {
		return r, later.add(err)
	}
	if len(chains) == 0 {
		return r, errors.New("the CA has sent no certificate")
	}
	r = record{Chain: string(chains[0].ChainPEM), CA: a.c.cfg.CA, Key: string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: keyDER}))}
	leaf, err := r.leaf()
	if err != nil {
		return r, fmt.Errorf("the CA has sent a certificate that cannot be read: %w", err)
	}
	r.Renew = firstRenewal(leaf, chains[0].RenewalInfo).Unix()
	return r, nil
}

// obtain orders a certificate. If the CA has forgotten the account, obtain makes another one. If it
// rejects an order that names the certificate to be replaced, obtain orders again without naming it.
func (a *ca) obtain(ctx context.Context, request *x509.CertificateRequest, before *x509.Certificate) ([]acmeca.Certificate, error) {
	client := a.client()
	for forgotten := false; ; forgotten = true {
		account, err := a.accountOf(ctx, client.Client, forgotten)
		if err != nil {
			return nil, err
		}
		order, err := acmez.OrderParametersFromCSR(account, request)
		if err != nil {
			return nil, err
		}
		order.Replaces = before
		chains, err := client.ObtainCertificate(ctx, order)
		if before != nil && mayBeAboutReplaces(err) {
			order.Replaces = nil
			chains, err = client.ObtainCertificate(ctx, order)
		}
		var problem acmeca.Problem
		if !errors.As(err, &problem) || problem.Type != acmeca.ProblemTypeAccountDoesNotExist || forgotten {
			return chains, err
		}
	}
}

// mayBeAboutReplaces reports whether the CA may have rejected an order because of its "replaces" field (RFC 9773).
// That happens when another account ordered the old certificate, or when the CA no longer knows it, and CAs do not
// agree on an error type for it. acmez marks the failed step only in the text of the error.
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
