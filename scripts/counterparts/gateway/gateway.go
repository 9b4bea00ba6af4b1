// Package gateway starts a data plane for clients of other makers.
package gateway

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"net"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/tollgate/tollgate/proxy"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/quota"
)

// admitAll is a quota that nobody uses up.
type admitAll struct{}

func (admitAll) Take(*quota.Request) (quota.Verdict, error) {
	return quota.Verdict{Admitted: true}, nil
}

func (admitAll) Standings(_ *quota.Request, into []quota.Standing) []quota.Standing { return into }

func (admitAll) UseSignature(string, []byte, time.Time) (bool, error) { return true, nil }

// timeout is how long a busy machine may take for a connection to a backend, and for the end of a gateway.
const timeout = time.Minute

// Gateway serves one document, without quotas.
type Gateway struct {
	*proxy.Proxy
	// Addr is the address for clients.
	Addr string
	t    *testing.T
	// serial counts the deploys.
	serial uint64
}

// Start starts a gateway, which ends with the test. cfg needs no quota.
func Start(t *testing.T, cfg proxy.Config, document string) *Gateway {
	t.Helper()
	cfg.Quota = admitAll{}
	cfg.UpstreamConnectTimeout = timeout // it is the machine that is slow
	p, err := proxy.New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	g := &Gateway{Proxy: p, Addr: ln.Addr().String(), t: t}
	g.Deploy(document)
	p.SetOpen(true)
	go func() { _ = p.Serve(ln) }() // until Shutdown
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), timeout)
		defer cancel()
		if err := p.Shutdown(ctx); err != nil {
			t.Error(err)
		}
	})
	return g
}

// Deploy makes a document live.
func (g *Gateway) Deploy(document string) {
	g.t.Helper()
	doc, err := catalog.Parse([]byte(document), catalog.ParseOptions{})
	if err != nil {
		g.t.Fatal(err)
	}
	g.serial++
	if err := g.Publish([]proxy.Deployment{{Domain: doc.Domain, Serial: g.serial}}); err != nil {
		g.t.Fatal(err)
	}
}

// Certificate is how a gateway serves "example.com" over TLS, and what clients trust.
func Certificate(t *testing.T) (server, client *tls.Config) {
	t.Helper()
	backed := httptest.NewUnstartedServer(nil)
	backed.StartTLS()
	defer backed.Close()
	pool := x509.NewCertPool()
	pool.AddCert(backed.Certificate())
	return &tls.Config{Certificates: backed.TLS.Certificates, NextProtos: []string{"h2", "http/1.1"}}, &tls.Config{RootCAs: pool, ServerName: "example.com"}
}
