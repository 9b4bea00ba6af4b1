// Package gateway starts a data plane for tests that use third-party clients.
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
	"github.com/tollgate/tollgate/store/config/formats"
	"github.com/tollgate/tollgate/store/config/reader"
	"github.com/tollgate/tollgate/store/quota"
)

// admitAll is a quota that admits every request.
type admitAll struct{}

func (admitAll) Take(*quota.Request) (quota.Verdict, error) {
	return quota.Verdict{Admitted: true}, nil
}

func (admitAll) Queues(_ *quota.Request, into []quota.Queue) []quota.Queue { return into }

func (admitAll) Standings(_ *quota.Request, into []quota.Standing) []quota.Standing { return into }

func (admitAll) UseSignature(string, []byte, time.Time) (bool, error) { return true, nil }

// timeout applies to backend connections and shutdown. It is generous to allow for a busy machine.
const timeout = time.Minute

// Gateway serves one API, without quotas.
type Gateway struct {
	*proxy.Proxy
	// Addr is the address that clients connect to.
	Addr string
	t    *testing.T
	// serial counts the deploys.
	serial uint64
}

// Start runs a gateway until the test ends. It sets cfg.Quota itself.
func Start(t *testing.T, cfg proxy.Config, document string) *Gateway {
	t.Helper()
	cfg.Quota = admitAll{}
	cfg.UpstreamConnectTimeout = timeout // allow for a slow machine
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

// Deploy parses and deploys a document.
func (g *Gateway) Deploy(document string) {
	g.t.Helper()
	doc, err := formats.Parse([]byte(document), reader.Options{})
	if err != nil {
		g.t.Fatal(err)
	}
	g.serial++
	if err := g.Publish([]proxy.Deployment{{API: doc.API, Serial: g.serial}}); err != nil {
		g.t.Fatal(err)
	}
}

// Certificate returns matching server and client TLS configurations for example.com.
func Certificate(t *testing.T) (server, client *tls.Config) {
	t.Helper()
	backed := httptest.NewUnstartedServer(nil)
	backed.StartTLS()
	defer backed.Close()
	pool := x509.NewCertPool()
	pool.AddCert(backed.Certificate())
	return &tls.Config{
		Certificates: backed.TLS.Certificates,
		NextProtos:   []string{"h2", "http/1.1"},
	}, &tls.Config{RootCAs: pool, ServerName: "example.com"}
}
