// Package acme orders certificates for the hosts of the live public URLs, keeps them in the
// replicated log, and has every node show them.
//
// See DESIGN.md.
package acme

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"log/slog"
	"sync"
	"time"

	"github.com/mholt/acmez/v3"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/tollgate/tollgate/cluster/pki"
	"github.com/tollgate/tollgate/store"
)

// LetsEncrypt is the directory of the CA that most people want.
const LetsEncrypt = "https://acme-v02.api.letsencrypt.org/directory"

// Config is what Certificates are opened with. Optional fields say so.
type Config struct {
	Store *store.Store
	// Keys encrypt what is stored.
	Keys *pki.Authority
	// Await returns once the members that answer have applied the log up to an index.
	Await func(ctx context.Context, index uint64)
	// Email is that of the account, CA the URL of the CA's directory.
	Email, CA string
	// External is the account that the CA's customer has; the zero value: the CA needs none.
	External ExternalAccount
	// Roots are trusted at the CA's URL; nil is those of the system.
	Roots *x509.CertPool
	// Covered reports whether the node has another certificate for a host, which is then
	// not ordered.
	Covered func(host string) bool
	// HTTP reports whether the nodes answer challenges without TLS, too.
	HTTP bool
	// Pause is between a first failure and the next attempt; 0 is a minute.
	Pause time.Duration
	// MetricsHosts bounds the hosts with metrics of their own.
	MetricsHosts int
	Registerer   prometheus.Registerer
	Clock        func() time.Time
	Logger       *slog.Logger
}

// Certificates are those that the cluster has ordered. All methods may be called at any time.
type Certificates struct {
	cfg Config
	ca  authority

	certificates memory[*certificate]
	failures     memory[failure]
	warned       memory[struct{}]
	orders       *prometheus.CounterVec
	// presented has the places of the challenges that this node has under way.
	presented sync.Map

	// life ends when the node stops.
	life      context.Context
	stop      context.CancelFunc
	wg        sync.WaitGroup
	closeOnce sync.Once
}

// Open starts to order, while this node leads, and to answer challenges.
func Open(cfg Config) *Certificates { return openWith(cfg, nil) }

// openWith is Open; tests bring a CA.
func openWith(cfg Config, from authority) *Certificates {
	if cfg.Pause == 0 {
		cfg.Pause = firstInterval
	}
	c := &Certificates{cfg: cfg, ca: from}
	if from == nil {
		c.ca = newCA(c)
	}
	c.life, c.stop = context.WithCancel(context.Background())
	c.register()
	c.wg.Go(func() { c.run(c.life) })
	return c
}

// Close ends the orders that are under way; the next leader begins them again. It is
// idempotent.
func (c *Certificates) Close() {
	c.closeOnce.Do(func() {
		c.stop()
		c.wg.Wait()
	})
}

// GetCertificate is for tls.Config: it answers challenges, and gives the certificate of a
// host. It is nil, without an error, if there is none.
func (c *Certificates) GetCertificate(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
	host := normal(hello.ServerName)
	if IsChallenge(hello) {
		if found := c.challenge(host); found != nil {
			return acmez.TLSALPN01ChallengeCert(*found)
		}
		return nil, nil
	}
	if found := c.certificate(host); found != nil {
		return &found.shown, nil
	}
	return nil, nil
}
