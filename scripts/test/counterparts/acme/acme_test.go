// Package acme tests automatic certificates against Pebble, and never contacts another CA.
package acme

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"math/big"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tollgate/tollgate/node/nodetest"
	"github.com/tollgate/tollgate/scripts/test/counterparts/authority"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

const clusterKey = "key-of-a-test-cluster-0123456789"

// with makes nodes order certificates from a CA. ahead is how far their clocks are ahead.
func with(a *authority.CA, ahead *atomic.Int64) nodetest.Option {
	return func(cfg *nodetest.Config) {
		cfg.ClusterKey = clusterKey
		cfg.ACME.Email, cfg.ACME.CA, cfg.ACME.Root = "ops@shop.test", a.URL, a.RootFile
		cfg.ACME.Pause = 50 * time.Millisecond
		cfg.Clock = func() time.Time { return time.Now().Add(time.Duration(ahead.Load())) }
	}
}

// documentOf returns an API with a public URL.
func documentOf(host string) string {
	key := strings.ReplaceAll(host, ".", "-")
	return fmt.Sprintf(`{"swagger":"2.0","info":{"title":"%s","version":"1"},"basePath":"/%s","schemes":["https"],
		"paths":{"/x":{"get":{"x-toastcloud-apigw":{"plugins":{"MOCK":{"statusCode":200,"headers":{},"body":"hello"}}}}}},
		"x-toastcloud-apigw":{"publicUrls":["https://%s"],"plugins":{"HTTP_PROXY":{"url":"http://127.0.0.1:1"}}}}`, key, key, host)
}

// lead routes a CA's challenges to any node of a cluster.
func lead(a *authority.CA, c *nodetest.Cluster) {
	var addresses []string
	for _, n := range c.Nodes {
		addresses = append(addresses, n.ProxyAddr())
	}
	a.TLS.To(addresses...)
}

// shown returns the certificate that an address presents for a host.
func shown(ctx context.Context, address, host string, roots *x509.CertPool) (*x509.Certificate, error) {
	d := tls.Dialer{Config: &tls.Config{ServerName: host, RootCAs: roots}}
	conn, err := d.DialContext(ctx, "tcp", address)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	return conn.(*tls.Conn).ConnectionState().PeerCertificates[0], nil
}

// awaitShown waits until all nodes present a new certificate for a host, and returns its serial number.
func awaitShown(t *testing.T, a *authority.CA, c *nodetest.Cluster, host string, before *big.Int) (serial *big.Int) {
	t.Helper()
	for _, n := range c.Nodes {
		poll.Until(t, n.ID+" shows a certificate for "+host, func() error {
			cert, err := shown(t.Context(), n.ProxyAddr(), host, a.Roots)
			if err == nil {
				serial = cert.SerialNumber
			}
			return poll.That(err == nil && (before == nil || serial.Cmp(before) != 0), err, serial)
		})
	}
	return serial
}

// late is the age at which any 24-hour certificate is due for renewal. The CA may suggest any time, but nodes
// cap it at 90% of the certificate's lifetime.
const late = int64(22 * time.Hour)

// TestRenewal checks that certificates are renewed in time, without affecting clients.
func TestRenewal(t *testing.T) {
	t.Parallel()
	var ahead atomic.Int64
	a := authority.Start(t, 24*time.Hour)
	c := nodetest.Start(t, 3, with(a, &ahead))
	lead(a, c)
	c.Deploy(documentOf("a.shop.test"))
	first := awaitShown(t, a, c, "a.shop.test", nil)

	var clients sync.WaitGroup
	var handshakes atomic.Int64
	done := make(chan struct{})
	for _, n := range c.Nodes {
		for range 3 {
			clients.Go(func() {
				for {
					select {
					case <-done:
						return
					case <-time.After(10 * time.Millisecond): // leave some CPU for the nodes
					}
					if _, err := shown(context.Background(), n.ProxyAddr(), "a.shop.test", a.Roots); err != nil {
						t.Errorf("%s: %v", n.ID, err)
						return
					}
					handshakes.Add(1)
				}
			})
		}
	}
	ahead.Store(late)
	second := awaitShown(t, a, c, "a.shop.test", first)
	awaitShown(t, a, c, "a.shop.test", second) // the clocks still say that it is due
	close(done)
	clients.Wait()
	t.Logf("%d handshakes during %d renewals", handshakes.Load(), a.Issued.Load()-1)
}

// TestErrors checks that a failing CA is retried with increasing backoff, while the old certificate stays in
// use.
func TestErrors(t *testing.T) {
	t.Parallel()
	var ahead atomic.Int64
	a := authority.Start(t, 24*time.Hour)
	c := nodetest.Start(t, 1, with(a, &ahead))
	lead(a, c)
	c.Deploy(documentOf("a.shop.test"))
	first := awaitShown(t, a, c, "a.shop.test", nil)
	a.Fails.Store(true)
	ahead.Store(late)
	n := c.Nodes[0]
	for _, failures := range []float64{1, 2, 3} {
		poll.Until(t, fmt.Sprintf("order %v has failed", failures), func() error {
			return poll.AtLeast(metric(t, n, "tollgate_acme_order_failures"), failures)
		})
		if cert, err := shown(t.Context(), n.ProxyAddr(), "a.shop.test", a.Roots); err != nil || cert.SerialNumber.Cmp(first) != 0 {
			t.Errorf("after %v failures: %v", failures, err)
		}
	}
	a.Fails.Store(false)
	awaitShown(t, a, c, "a.shop.test", first)
}

// TestExternalAccount checks ordering from a CA that requires external account binding.
func TestExternalAccount(t *testing.T) {
	t.Parallel()
	var ahead atomic.Int64
	const id, key = "customer-7", "zWNDZM6eQGHWpSRTPal5eIUYFTu7EajVIoguysqZ9wG44nMEtx3MUAsUDkMTQ12W"
	a := authority.Start(t, 24*time.Hour, [2]string{id, key})
	file := filepath.Join(t.TempDir(), "eab.key")
	if err := os.WriteFile(file, []byte(key+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	c := nodetest.Start(t, 1, with(a, &ahead), func(cfg *nodetest.Config) { cfg.ACME.ExternalKeyID, cfg.ACME.ExternalKeyFile = id, file })
	lead(a, c)
	c.Deploy(documentOf("a.shop.test"))
	awaitShown(t, a, c, "a.shop.test", nil)
}

// metric returns the value of a metric's only sample, or 0 if there is none.
func metric(t *testing.T, n *nodetest.Node, name string) float64 {
	t.Helper()
	families, err := n.Registry().Gather()
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range families {
		if f.GetName() == name {
			return f.GetMetric()[0].GetGauge().GetValue()
		}
	}
	return 0
}

// TestHTTPChallenge checks that the HTTP port serves the challenge when no load balancer passes TLS through.
func TestHTTPChallenge(t *testing.T) {
	t.Parallel()
	var ahead atomic.Int64
	a := authority.Start(t, 24*time.Hour)
	c := nodetest.Start(t, 2, with(a, &ahead), func(cfg *nodetest.Config) { cfg.HTTPListen = "127.0.0.1:0" })
	a.HTTP.To(c.Nodes[0].HTTPAddr(), c.Nodes[1].HTTPAddr())
	c.Deploy(documentOf("a.shop.test"))
	awaitShown(t, a, c, "a.shop.test", nil)
}
