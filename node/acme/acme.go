// Package acme orders certificates for the hosts of the live public URLs, keeps them in the
// replicated log, and has every node show them.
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

// applyTimeout bounds a change of the log: without a majority, it would wait for one.
const applyTimeout = 10 * time.Second

var errNoLeader = errors.New("this node does not lead")

// apply changes values in one entry of the log. Only the leader can.
func (c *Certificates) apply(ctx context.Context, list ...store.Sealed) (index uint64, err error) {
	ctx, cancel := context.WithTimeout(ctx, applyTimeout)
	defer cancel()
	defer context.AfterFunc(c.life, cancel)()
	if !c.cfg.Store.IsLeader() {
		return 0, errNoLeader
	}
	done, err := c.cfg.Store.Apply(ctx, store.Command{Kind: store.KindSealed, Sealed: list})
	if err == nil {
		err = done.Err
	}
	return done.Index, err
}

// change changes any number of values.
func (c *Certificates) change(ctx context.Context, list []store.Sealed) error {
	for some := range slices.Chunk(list, store.MaxSealedAtOnce) {
		if _, err := c.apply(ctx, some...); err != nil {
			return err
		}
	}
	return nil
}

// open decrypts a value. One that the present cluster key cannot decrypt is as good as none.
func (c *Certificates) open(key string) ([]byte, error) {
	raw := c.cfg.Store.Sealed(key)
	if raw == nil {
		return nil, fs.ErrNotExist
	}
	value, _, err := c.cfg.Keys.Open(key, raw)
	if err != nil {
		c.warned.get(key, raw, func() (none struct{}, _ error) {
			c.cfg.Logger.Warn("a value of an account at the CA, or of a challenge, cannot be read; it is made again", "key", key, "error", err)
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
			return nil, fmt.Errorf("%s has %d bytes, at most %d fit", location, len(sealed), store.MaxSealedBytes)
		}
		list = append(list, store.Sealed{Key: location, Value: sealed})
	}
	return list, nil
}

var (
	endsDesc = prometheus.NewDesc("tollgate_acme_certificate_ends_seconds",
		"Unix time at which the certificate ends that the cluster has ordered for a host; 0 while there is none.", []string{"host"}, nil)
	failuresDesc = prometheus.NewDesc("tollgate_acme_order_failures",
		"How many orders of the certificate of a host have failed since the last success.", []string{"host"}, nil)
)

func (c *Certificates) register() {
	c.orders = prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "tollgate_acme_orders_total",
		Help: "Orders of certificates that this node has ended, by result: ok or failed.",
	}, []string{"result"})
	c.orders.WithLabelValues("ok")
	c.orders.WithLabelValues("failed")
	c.cfg.Registerer.MustRegister(c.orders, collector{c})
}

// collector tells how it stands with each host. It implements prometheus.Collector.
type collector struct{ c *Certificates }

// Describe implements prometheus.Collector.
func (collector) Describe(ch chan<- *prometheus.Desc) {
	ch <- endsDesc
	ch <- failuresDesc
}

// Collect implements prometheus.Collector. Hosts in trouble come first, in case there are
// more than may have metrics.
func (m collector) Collect(ch chan<- prometheus.Metric) {
	list := m.c.Standings()
	for _, s := range list[:min(len(list), m.c.cfg.MetricsHosts)] {
		ends := 0.0
		if !s.Ends.IsZero() {
			ends = float64(s.Ends.Unix())
		}
		ch <- prometheus.MustNewConstMetric(endsDesc, prometheus.GaugeValue, ends, s.Host)
		ch <- prometheus.MustNewConstMetric(failuresDesc, prometheus.GaugeValue, float64(s.Failures), s.Host)
	}
}

// IssuerOf names who has signed a certificate.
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
