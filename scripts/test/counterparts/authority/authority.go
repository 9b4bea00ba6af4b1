// Package authority runs Pebble, the ACME test server from Let's Encrypt, on loopback. Every host name resolves
// to the nodes under test.
package authority

import (
	"crypto/x509"
	"encoding/pem"
	"io"
	"log"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/letsencrypt/pebble/v2/ca"
	"github.com/letsencrypt/pebble/v2/db"
	"github.com/letsencrypt/pebble/v2/va"
	"github.com/letsencrypt/pebble/v2/wfe"
	"github.com/miekg/dns"
)

// Pebble reads these variables at startup. They make it validate without delay and issue challenges for every
// order.
func init() {
	for name, value := range map[string]string{"PEBBLE_VA_NOSLEEP": "1", "PEBBLE_WFE_AUTHZREUSE": "0"} {
		_ = os.Setenv(name, value)
	}
}

// CA is a running Pebble instance.
type CA struct {
	// URL is the ACME directory URL, and RootFile contains the certificate to trust when connecting to it.
	URL, RootFile string
	// Roots verifies the certificates that the CA issues.
	Roots *x509.CertPool
	// TLS and HTTP forward each challenge connection to a random node.
	TLS, HTTP *Balancer
	// Orders counts new orders, and Issued counts finalized ones.
	Orders, Issued atomic.Int64
	// Fails makes every request fail.
	Fails atomic.Bool
}

// Start runs a CA until the test ends. The certificates that it issues have the given lifetime. If external
// account IDs and keys are given, only those accounts can register.
func Start(t testing.TB, life time.Duration, external ...[2]string) *CA {
	t.Helper()
	a := &CA{TLS: Balance(t), HTTP: Balance(t), Roots: x509.NewCertPool()}
	logger := log.New(io.Discard, "", 0)
	if os.Getenv("NODETEST_LOG") != "" {
		logger = log.New(os.Stderr, "pebble ", 0)
	}

	store := db.NewMemoryStore()
	for _, account := range external {
		if err := store.AddExternalAccountKeyByID(account[0], account[1]); err != nil {
			t.Fatal(err)
		}
	}

	profiles := map[string]ca.Profile{"default": {ValidityPeriod: uint64(life.Seconds())}}
	signer := ca.New(logger, store, "", "ecdsa", 0, 1, profiles)
	a.Roots.AddCert(signer.GetRootCert(0).Cert)
	validator := va.New(logger, a.HTTP.port(), a.TLS.port(), false, resolver(t), store)
	front := wfe.New(logger, store, validator, signer, []string{"pebble.test"}, false, len(external) > 0, 1, 1)
	handler := front.Handler()

	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if a.Fails.Load() {
			w.Header().Set("Content-Type", "application/problem+json")
			w.WriteHeader(http.StatusServiceUnavailable)
			_, _ = io.WriteString(w, `{"type":"urn:ietf:params:acme:error:serverInternal","detail":"down for a test"}`)
			return
		}

		response := &status{ResponseWriter: w}
		handler.ServeHTTP(response, r)
		switch {
		case response.code >= 300:
		case strings.HasPrefix(r.URL.Path, "/order-plz"):
			a.Orders.Add(1)
		case strings.HasPrefix(r.URL.Path, "/finalize-order/"):
			a.Issued.Add(1)
		}
	}))
	t.Cleanup(server.Close)

	a.URL = server.URL + wfe.DirectoryPath
	a.RootFile = filepath.Join(t.TempDir(), "ca.pem")
	root := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})
	if err := os.WriteFile(a.RootFile, root, 0o600); err != nil {
		t.Fatal(err)
	}
	return a
}

// status records a response's status code.
type status struct {
	http.ResponseWriter
	code int
}

func (s *status) WriteHeader(code int) {
	s.code = code
	s.ResponseWriter.WriteHeader(code)
}

// resolver starts a DNS server that resolves every name to 127.0.0.1, and returns its address.
func resolver(t testing.TB) string {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}

	server := &dns.Server{Listener: ln, Handler: dns.HandlerFunc(func(w dns.ResponseWriter, question *dns.Msg) {
		response := new(dns.Msg)
		response.SetReply(question)
		if q := question.Question[0]; q.Qtype == dns.TypeA {
			response.Answer = append(response.Answer, &dns.A{
				Hdr: dns.RR_Header{Name: q.Name, Rrtype: dns.TypeA, Class: dns.ClassINET, Ttl: 1},
				A:   net.IPv4(127, 0, 0, 1),
			})
		}
		_ = w.WriteMsg(response)
	})}

	go func() { _ = server.ActivateAndServe() }() // until Shutdown
	t.Cleanup(func() { _ = server.Shutdown() })
	return ln.Addr().String()
}

// Balancer is a TCP passthrough load balancer.
type Balancer struct {
	ln     net.Listener
	mu     sync.Mutex
	to     []string
	before func()
}

// Balance runs a balancer until the test ends.
func Balance(t testing.TB) *Balancer {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	b := &Balancer{ln: ln}
	t.Cleanup(func() { ln.Close() })
	go func() {
		for {
			c, err := ln.Accept()
			if err != nil {
				return
			}
			go b.pass(c)
		}
	}()
	return b
}

// Addr returns the balancer's address.
func (b *Balancer) Addr() string { return b.ln.Addr().String() }

func (b *Balancer) port() int { return b.ln.Addr().(*net.TCPAddr).Port }

// To sets the addresses that new connections are forwarded to.
func (b *Balancer) To(addresses ...string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.to = addresses
}

// Before sets a function to call before each new connection is forwarded.
func (b *Balancer) Before(f func()) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.before = f
}

// pass forwards a client to a random node that accepts the connection.
func (b *Balancer) pass(client net.Conn) {
	defer client.Close()
	b.mu.Lock()
	before, to := b.before, append([]string(nil), b.to...)
	b.mu.Unlock()
	if before != nil {
		before()
	}

	rand.Shuffle(len(to), func(i, j int) { to[i], to[j] = to[j], to[i] })
	for _, address := range to {
		node, err := net.Dial("tcp", address)
		if err != nil {
			continue
		}
		defer node.Close()
		go func() {
			_, _ = io.Copy(node, client)
			_ = node.(*net.TCPConn).CloseWrite()
		}()
		_, _ = io.Copy(client, node)
		return
	}
}
