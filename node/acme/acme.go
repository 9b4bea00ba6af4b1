// Package acme obtains certificates for the hosts of deployed public URLs and stores them in the replicated
// log, so that every node can serve them.
//
// See DESIGN.md.
package acme

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/mholt/acmez/v3"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/tollgate/tollgate/cluster/pki"
	"github.com/tollgate/tollgate/store"
)

// LetsEncrypt is the Let's Encrypt production directory.
const LetsEncrypt = "https://acme-v02.api.letsencrypt.org/directory"

// Config configures Open. Fields are required unless noted.
type Config struct {
	Store *store.Store
	// Keys encrypts the stored values.
	Keys *pki.Authority
	// Await waits until all reachable members have applied the log up to index.
	Await func(ctx context.Context, index uint64)
	// Email is the account's contact address, and CA is the ACME directory URL.
	Email, CA string
	// External is the optional external account binding.
	External ExternalAccount
	// Roots verifies the CA's server. If it is nil, the system roots are used.
	Roots *x509.CertPool
	// Covered reports whether the node already has a certificate for host from another source, in which case
	// there is no need to order one.
	Covered func(host string) bool
	// HTTP enables HTTP-01 challenges in addition to TLS-ALPN-01.
	HTTP bool
	// Pause is the backoff after the first failure. It defaults to one minute.
	Pause time.Duration
	// MetricsHosts is the maximum number of hosts to export metrics for.
	MetricsHosts int
	Registerer   prometheus.Registerer
	Clock        func() time.Time
	Logger       *slog.Logger
}

// Certificates manages the cluster's ACME certificates. It is safe for concurrent use.
type Certificates struct {
	cfg Config
	ca  authority

	certificates decodeCache[*certificate]
	failures     decodeCache[failure]
	warned       decodeCache[struct{}]
	orders       *prometheus.CounterVec
	// presented contains the storage keys of this node's pending challenges.
	presented sync.Map

	// ctx is canceled by Close.
	ctx       context.Context
	stop      context.CancelFunc
	wg        sync.WaitGroup
	closeOnce sync.Once
}

// Open starts responding to challenges. It also orders certificates whenever this node is the leader.
func Open(cfg Config) *Certificates { return openWith(cfg, nil) }

// openWith is like Open, but lets tests supply a CA.
func openWith(cfg Config, issuer authority) *Certificates {
	if cfg.Pause == 0 {
		cfg.Pause = minBackoff
	}

	c := &Certificates{cfg: cfg, ca: issuer}
	if issuer == nil {
		c.ca = newCA(c)
	}

	c.ctx, c.stop = context.WithCancel(context.Background())
	c.register()
	c.wg.Go(func() { c.run(c.ctx) })
	return c
}

// Close cancels pending orders, which the next leader will restart. It is idempotent.
func (c *Certificates) Close() {
	c.closeOnce.Do(func() {
		c.stop()
		c.wg.Wait()
	})
}

// GetCertificate implements tls.Config.GetCertificate, including TLS-ALPN-01 challenges. It returns nil, nil if
// the host has no certificate.
func (c *Certificates) GetCertificate(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
	host := normalizeHost(hello.ServerName)
	if IsChallenge(hello) {
		if found := c.challenge(host); found != nil {
			return acmez.TLSALPN01ChallengeCert(*found)
		}
		return nil, nil
	}

	if found := c.certificate(host); found != nil {
		return &found.keyPair, nil
	}
	return nil, nil
}

// applyTimeout keeps a write from waiting indefinitely for a quorum.
const applyTimeout = 10 * time.Second

var errNoLeader = errors.New("this node is not the leader")

// apply writes values in a single log entry. It fails unless this node is the leader.
func (c *Certificates) apply(ctx context.Context, list ...store.Sealed) (index uint64, err error) {
	ctx, cancel := context.WithTimeout(ctx, applyTimeout)
	defer cancel()
	defer context.AfterFunc(c.ctx, cancel)()

	if !c.cfg.Store.IsLeader() {
		return 0, errNoLeader
	}

	done, err := c.cfg.Store.Apply(ctx, store.Command{Kind: store.KindSealed, Sealed: list})
	if err == nil {
		err = done.Err
	}
	return done.Index, err
}

// applyAll writes any number of values, using as many entries as needed.
func (c *Certificates) applyAll(ctx context.Context, list []store.Sealed) error {
	for batch := range slices.Chunk(list, store.MaxSealedAtOnce) {
		if _, err := c.apply(ctx, batch...); err != nil {
			return err
		}
	}
	return nil
}

// open decrypts a stored value. A value that the current cluster key cannot decrypt is treated as missing.
func (c *Certificates) open(key string) ([]byte, error) {
	raw := c.cfg.Store.Sealed(key)
	if raw == nil {
		return nil, fs.ErrNotExist
	}

	value, _, err := c.cfg.Keys.Open(key, raw)
	if err != nil {
		c.warned.get(key, raw, func() (none struct{}, _ error) {
			c.cfg.Logger.Warn("cannot read a stored ACME account or challenge; recreating it", "key", key, "error", err)
			return none, nil
		})
		return nil, fs.ErrNotExist
	}
	return value, nil
}

// sealAll encrypts values for the log.
func (c *Certificates) sealAll(values map[string][]byte) (list []store.Sealed, err error) {
	for location, value := range values {
		sealed, err := c.cfg.Keys.Seal(location, value)
		if err != nil {
			return nil, err
		}
		if len(sealed) > store.MaxSealedBytes {
			return nil, fmt.Errorf("%s has %d bytes, but the limit is %d", location, len(sealed), store.MaxSealedBytes)
		}
		list = append(list, store.Sealed{Key: location, Value: sealed})
	}
	return list, nil
}

var (
	endsDesc = prometheus.NewDesc("tollgate_acme_certificate_ends_seconds",
		"Unix time at which a host's ACME certificate expires, or 0 if none has been issued yet.", []string{"host"}, nil)
	failuresDesc = prometheus.NewDesc("tollgate_acme_order_failures",
		"Failed certificate orders for a host since the last successful one.", []string{"host"}, nil)
)

func (c *Certificates) register() {
	c.orders = prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "tollgate_acme_orders_total",
		Help: "Certificate orders that this node completed, by result: ok or failed.",
	}, []string{"result"})
	c.orders.WithLabelValues("ok")
	c.orders.WithLabelValues("failed")
	c.cfg.Registerer.MustRegister(c.orders, collector{c})
}

// collector exports each host's certificate status.
type collector struct{ c *Certificates }

// Describe implements prometheus.Collector.
func (collector) Describe(ch chan<- *prometheus.Desc) {
	ch <- endsDesc
	ch <- failuresDesc
}

// Collect implements prometheus.Collector. It exports failing hosts first, so that they are included even if
// there are more than MetricsHosts hosts.
func (m collector) Collect(ch chan<- prometheus.Metric) {
	list := m.c.Statuses()
	for _, s := range list[:min(len(list), m.c.cfg.MetricsHosts)] {
		ends := 0.0
		if !s.Ends.IsZero() {
			ends = float64(s.Ends.Unix())
		}
		ch <- prometheus.MustNewConstMetric(endsDesc, prometheus.GaugeValue, ends, s.Host)
		ch <- prometheus.MustNewConstMetric(failuresDesc, prometheus.GaugeValue, float64(s.Failures), s.Host)
	}
}

// IssuerOf returns a readable name for a certificate's issuer.
func IssuerOf(cert *x509.Certificate) string {
	name := cert.Issuer.CommonName
	if len(cert.Issuer.Organization) > 0 && !strings.Contains(name, cert.Issuer.Organization[0]) {
		name = strings.TrimSpace(cert.Issuer.Organization[0] + " " + name)
	}
	if name == "" {
		return cert.Issuer.String()
	}
	return name
}
