package proxy

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"io"
	"math/big"
	"net"
	"net/http"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tollgate/tollgate/store/testutil/poll"
)

// TestTLS checks that any API is served over TLS, the backend sees https, and connections are reused.
func TestTLS(t *testing.T) {
	t.Parallel()
	up := startRecorder(t, says(ok200))
	ca := newAuthority(t)
	plain, secure := domainOf("plain", up.url(), everything...), domainOf("secure", up.url(), everything...)
	secure.Schemes = []string{"https"}
	g := startGateway(t, func(c *Config) {
		secured(&tls.Config{Certificates: []tls.Certificate{ca.pair("a.example")}})(c)
		c.RequireHTTPS = true
	}, plain, secure)
	c := dialTLS(t, g.addr, &tls.Config{RootCAs: ca.pool})
	defer c.Close()
	for _, target := range []string{"/plain/a", "/secure/a", "/plain/b"} {
		c.send(withFields(target, "X-Forwarded-Proto: http\r\n"))
		if a := c.read(); a == nil || a.StatusCode != 200 {
			t.Errorf("%s: got %+v", target, a)
		}
		if heard := strings.Join(up.requests(), ""); !strings.Contains(heard, "X-Forwarded-Proto: https\r\n") || !strings.Contains(heard, ";proto=https\r\n") {
			t.Errorf("%s: went on as %q", target, heard)
		}
	}
}

// TestTLSRejectsPlain checks that plain HTTP gets an error response and other non-TLS input is disconnected.
func TestTLSRejectsPlain(t *testing.T) {
	t.Parallel()
	ca := newAuthority(t)
	g := startGateway(t, secured(&tls.Config{Certificates: []tls.Certificate{ca.pair("a.example")}}))
	if a := ask(t, g.addr, withFields("/test/a", "")); a == nil || a.StatusCode != 403 || a.code() != 40301 || !a.Close {
		t.Errorf("plain HTTP: got %+v", a)
	}
	for _, garbage := range []string{"\x00\x01\x02\x03\x04\x05\x06", "\x16\x03\x01\xff\xff", "PROXY TCP4 1.1.1.1 2.2.2.2 1 2\r\n\x16\x03\x01", "\x16\x03\x01\x00\x05\x01\x00\x00\x01\x00"} {
		c := dial(t, g.addr)
		c.send(garbage)
		if tcp, ok := c.Conn.(*net.TCPConn); ok {
			_ = tcp.CloseWrite()
		}
		seen, _ := io.ReadAll(c.Conn) // an alert may come
		if len(seen) > 0 && seen[0] != 21 && !strings.HasPrefix(garbage, "PROXY") {
			t.Errorf("%q: got %q", garbage, seen)
		}
		_ = c.Close()
	}
	poll.Until(t, "all are counted and gone", func() error {
		return errors.Join(
			poll.Equal(g.metric(t, "tollgate_proxy_connections_unbegun_total", "tls"), 5),
			poll.Equal(g.metric(t, "tollgate_proxy_connections"), 0),
		)
	})
}

// TestTLSNames checks that SNI selects the certificate, with the first as the default.
func TestTLSNames(t *testing.T) {
	t.Parallel()
	ca := newAuthority(t)
	g := startGateway(t, secured(&tls.Config{Certificates: []tls.Certificate{ca.pair("first.example"), ca.pair("a.example", "b.example"), ca.pair("*.wild.example")}}))
	for asked, want := range map[string]string{
		"first.example": "first.example", "a.example": "a.example", "B.Example": "a.example", "x.wild.example": "*.wild.example",
		"y.x.wild.example": "first.example", "other.example": "first.example", "": "first.example",
	} {
		c, err := tls.Dial("tcp", g.addr, &tls.Config{ServerName: asked, InsecureSkipVerify: true})
		if err != nil {
			t.Fatal(err)
		}
		if got := c.ConnectionState().PeerCertificates[0].Subject.CommonName; got != want {
			t.Errorf("%q: shown %s, want %s", asked, got, want)
		}
		_ = c.Close()
	}
}

// TestTLSClientCertificates checks that a trusted client certificate or none is accepted, and an untrusted one
// is rejected.
func TestTLSClientCertificates(t *testing.T) {
	t.Parallel()
	up := startRecorder(t, says(ok200))
	ca, clients, others := newAuthority(t), newAuthority(t), newAuthority(t)
	g := startGateway(t, secured(&tls.Config{
		Certificates: []tls.Certificate{ca.pair("a.example")}, ClientCAs: clients.pool, ClientAuth: tls.VerifyClientCertIfGiven,
	}), domainOf("test", up.url(), everything...))
	known, stranger := clients.pair("me"), others.pair("me")
	for name, tc := range map[string]struct {
		cert *tls.Certificate
		ok   bool
	}{"none": {nil, true}, "known": {&known, true}, "stranger's": {&stranger, false}} {
		asked := false
		cfg := &tls.Config{RootCAs: ca.pool, GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
			asked = true
			if tc.cert == nil {
				return new(tls.Certificate), nil
			}
			return tc.cert, nil
		}}
		client := &http.Client{Transport: &http.Transport{TLSClientConfig: cfg, DisableKeepAlives: true}, Timeout: timeout}
		resp, err := client.Get("https://" + g.addr + "/test/a")
		if err == nil {
			resp.Body.Close()
		}
		if !asked || (err == nil && resp.StatusCode == 200) != tc.ok {
			t.Errorf("%s: asked %v, %v", name, asked, err)
		}
	}
}

// TestTLSStranger checks that a stalled handshake times out without blocking other clients or shutdown.
func TestTLSStranger(t *testing.T) {
	t.Parallel()
	up := startRecorder(t, says(ok200))
	ca := newAuthority(t)
	for _, wait := range []time.Duration{200 * time.Millisecond, 10 * time.Minute} {
		g := startGateway(t, func(c *Config) {
			secured(&tls.Config{Certificates: []tls.Certificate{ca.pair("a.example")}})(c)
			c.HeaderTimeout = wait
		}, domainOf("test", up.url(), everything...))
		var strangers []*client
		for i := range 20 {
			c := dial(t, g.addr)
			defer c.Close()
			c.send("\x16\x03\x01\x02\x00\x01\x00"[:i%7]) // the beginning of a handshake
			strangers = append(strangers, c)
		}
		if wait > time.Minute {
			poll.Until(t, "all are there", func() error { return poll.Equal(g.metric(t, "tollgate_proxy_connections"), 20) })
			c := dialTLS(t, g.addr, &tls.Config{RootCAs: ca.pool})
			c.send(withFields("/test/a", ""))
			if a := c.read(); a == nil || a.StatusCode != 200 {
				t.Errorf("beside them: got %+v", a)
			}
			_ = c.Close()
			ctx, cancel := context.WithTimeout(context.Background(), 20*time.Millisecond)
			_ = g.Shutdown(ctx) // past its deadline it closes them
			cancel()
		}
		for _, c := range strangers {
			if _, err := io.Copy(io.Discard, c.Conn); isTimeout(err) {
				t.Error("an unknown client is still tracked")
			}
		}
		poll.Until(t, "no client is counted", func() error {
			return poll.Equal(g.metric(t, "tollgate_proxy_connections"), 0)
		})
	}
}

// TestTLSHandshakesAtOnce checks that handshakes queue at the concurrency limit while requests continue.
func TestTLSHandshakesAtOnce(t *testing.T) {
	t.Parallel()
	up := startRecorder(t, says(ok200))
	ca := newAuthority(t)
	pair, slow := ca.pair("a.example"), make(chan struct{})
	var working atomic.Int32
	g := startGateway(t, secured(&tls.Config{GetCertificate: func(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
		if hello.ServerName == "slow.example" { // a handshake that takes long to work on
			working.Add(1)
			<-slow
		}
		return &pair, nil
	}}), domainOf("test", up.url(), everything...))
	request := func(c *client) {
		t.Helper()
		c.send(withFields("/test/a", ""))
		if a := c.read(); a == nil || a.StatusCode != 200 {
			t.Errorf("got %+v", a)
		}
	}
	before := dialTLS(t, g.addr, &tls.Config{RootCAs: ca.pool})
	defer before.Close()
	request(before)
	places := max(1, runtime.GOMAXPROCS(0)/2)
	for range places {
		stranger := dial(t, g.addr)
		defer stranger.Close()
		go func() {
			_ = tls.Client(stranger.Conn, &tls.Config{InsecureSkipVerify: true, ServerName: "slow.example"}).Handshake()
		}()
	}
	poll.Until(t, "all slots are taken", func() error { return poll.Equal(int(working.Load()), places) })
	c := dial(t, g.addr)
	defer c.Close()
	secure := tls.Client(c.Conn, &tls.Config{RootCAs: ca.pool, ServerName: "a.example"})
	done := make(chan error, 1)
	go func() { done <- secure.Handshake() }()
	poll.Until(t, "it has come", func() error {
		return poll.Equal(int(g.metric(t, "tollgate_proxy_connections")), 2+places)
	})
	request(before)
	select {
	case err := <-done:
		t.Errorf("the handshake did not wait: %v", err)
	default:
	}
	close(slow)
	if err := <-done; err != nil {
		t.Error(err)
	}
	request(newClient(t, secure))
}

// TestTLSTurnedAway checks that an excess connection receives its error over TLS.
func TestTLSTurnedAway(t *testing.T) {
	t.Parallel()
	ca := newAuthority(t)
	g := startGateway(t, func(c *Config) {
		secured(&tls.Config{Certificates: []tls.Certificate{ca.pair("a.example")}})(c)
		c.MaxConns, c.MaxConnsPerClient = 2, 1
	})
	one := dialTLS(t, g.addr, &tls.Config{RootCAs: ca.pool})
	defer one.Close()
	poll.Until(t, "a handshake within the half second that the gateway gives it", func() error {
		conn, err := tls.Dial("tcp", g.addr, &tls.Config{RootCAs: ca.pool})
		if err != nil {
			return err
		}
		defer conn.Close()
		_ = conn.SetDeadline(time.Now().Add(timeout))
		c := newClient(t, conn)
		a := c.read()
		if a != nil && (a.code() != 42900 || !a.Close) {
			t.Errorf("got %+v", a)
		}
		c.wantClosed()
		return poll.That(a != nil, a)
	})
}

// TestTLSStreams checks large bodies in both directions, including to a slow reader.
func TestTLSStreams(t *testing.T) {
	t.Parallel()
	body := strings.Repeat("0123456789abcdef", 1<<16) // 1 MiB
	up := startRecorder(t, func(c net.Conn, _ int, request string) bool {
		_, sent, _ := strings.Cut(request, "\r\n\r\n")
		_, err := fmt.Fprintf(c, "HTTP/1.1 200 OK\r\nX-Sent: %d\r\nContent-Length: %d\r\n\r\n%s", len(sent), len(body), body)
		return err == nil
	})
	ca := newAuthority(t)
	g := startGateway(t, func(c *Config) {
		secured(&tls.Config{Certificates: []tls.Certificate{ca.pair("a.example")}})(c)
		c.WriteTimeout = 5 * time.Second
	}, domainOf("test", up.url(), everything...))
	for _, version := range []uint16{tls.VersionTLS12, tls.VersionTLS13} {
		c := dialTLS(t, g.addr, &tls.Config{RootCAs: ca.pool, MinVersion: version, MaxVersion: version})
		for range 2 {
			c.send(fmt.Sprintf("POST /test/a HTTP/1.1\r\nHost: h\r\nContent-Length: %d\r\n\r\n%s", len(body), body))
			if a := c.read(); a == nil || a.body != body || a.Header.Get("X-Sent") != fmt.Sprint(len(body)) {
				t.Errorf("version %x: not the body that was sent", version)
			}
		}
		_ = c.Close()
	}

	conn, err := net.Dial("tcp", g.addr)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	_ = conn.(*net.TCPConn).SetReadBuffer(128 << 10)
	_ = conn.SetDeadline(time.Now().Add(timeout))
	slow := &slowConn{Conn: conn}
	c := newClient(t, tls.Client(slow, &tls.Config{RootCAs: ca.pool, ServerName: "a.example"}))
	c.send("GET /test/a HTTP/1.1\r\nHost: h\r\n\r\n")
	if a := c.read(); a == nil || a.body != body {
		t.Error("a slow reader did not get the whole body")
	}
}

// slowConn reads little at once, with pauses, until it has read much.
type slowConn struct {
	net.Conn
	read int
}

func (s *slowConn) Read(p []byte) (int, error) {
	if s.read < 200<<10 {
		time.Sleep(time.Millisecond) // being slow is what is tested
		p = p[:min(len(p), 512)]
	}
	n, err := s.Conn.Read(p)
	s.read += n
	return n, err
}

// TestTLSCutResponse checks that a truncated response never looks complete over TLS.
func TestTLSCutResponse(t *testing.T) {
	t.Parallel()
	ca := newAuthority(t)
	for _, head := range []string{"Content-Length: 300000\r\n\r\n", "Transfer-Encoding: chunked\r\n\r\n30000\r\n", "\r\n"} {
		up := startRecorder(t, func(c net.Conn, _ int, _ string) bool {
			_, _ = io.WriteString(c, "HTTP/1.1 200 OK\r\n"+head+strings.Repeat("x", 150_000))
			if head == "\r\n" {
				_ = c.(*net.TCPConn).SetLinger(0) // an orderly end would be the body's
			}
			return false
		})
		g := startGateway(t, secured(&tls.Config{Certificates: []tls.Certificate{ca.pair("a.example")}}), domainOf("test", up.url(), everything...))
		for _, version := range []string{"1.1", "1.0"} {
			c := dialTLS(t, g.addr, &tls.Config{RootCAs: ca.pool})
			c.send("GET /test/a HTTP/" + version + "\r\nHost: h\r\n\r\n")
			resp, err := http.ReadResponse(c.r, nil)
			if err == nil {
				var n int64
				if n, err = io.Copy(io.Discard, resp.Body); err == nil {
					t.Errorf("%q to HTTP/%s: %d bytes came whole", head, version, n)
				}
			}
			_ = c.Close()
		}
	}
}

// TestTLSLinger checks that a rejection reaches a client that is still sending its body.
func TestTLSLinger(t *testing.T) {
	t.Parallel()
	up := startRecorder(t, says(ok200))
	ca := newAuthority(t)
	g := startGateway(t, func(c *Config) {
		secured(&tls.Config{Certificates: []tls.Certificate{ca.pair("a.example")}})(c)
		c.MaxRequestBody = 1 << 10
	}, domainOf("test", up.url(), everything...))
	for range 20 {
		c := dialTLS(t, g.addr, &tls.Config{RootCAs: ca.pool})
		c.send("POST /test/a HTTP/1.1\r\nHost: h\r\nContent-Length: 100000\r\n\r\n" + strings.Repeat("x", 100_000))
		if a := c.read(); a == nil || a.code() != 41300 {
			t.Fatalf("got %+v", a)
		}
		c.wantClosed()
		_ = c.Close()
	}
}

// TestTLSReload checks that reloading certificates under load fails no request, and that new connections get
// the new certificate.
func TestTLSReload(t *testing.T) {
	t.Parallel()
	up := startRecorder(t, says(ok200))
	ca := newAuthority(t)
	var now atomic.Pointer[tls.Config]
	serve := func(name string) {
		now.Store(&tls.Config{Certificates: []tls.Certificate{ca.pair(name)}, NextProtos: []string{"http/1.1"}, MinVersion: tls.VersionTLS12})
	}
	serve("first.example")
	g := startGateway(t, func(c *Config) { c.ClientTLS = now.Load }, domainOf("test", up.url(), everything...))
	stop := make(chan struct{})
	var requests atomic.Int64
	var wg sync.WaitGroup
	cache := tls.NewLRUClientSessionCache(10)
	for i := range 6 {
		wg.Go(func() {
			client := &http.Client{Timeout: timeout, Transport: &http.Transport{
				DisableKeepAlives: i%2 == 0, TLSClientConfig: &tls.Config{RootCAs: ca.pool, ClientSessionCache: cache},
			}}
			defer client.CloseIdleConnections()
			for {
				select {
				case <-stop:
					return
				default:
				}
				resp, err := client.Get("https://" + g.addr + "/test/a")
				if err != nil {
					t.Errorf("a request failed: %v", err)
					return
				}
				body, err := io.ReadAll(resp.Body)
				resp.Body.Close()
				if err != nil || string(body) != "ok" {
					t.Errorf("got %d %q, %v", resp.StatusCode, body, err)
				}
				requests.Add(1)
			}
		})
	}
	for i := range 20 {
		name := fmt.Sprintf("n%d.example", i)
		before := requests.Load()
		serve(name)
		c := dialTLS(t, g.addr, &tls.Config{RootCAs: ca.pool})
		if got := c.Conn.(*tls.Conn).ConnectionState().PeerCertificates[0].Subject.CommonName; got != name {
			t.Errorf("shown %s, want %s", got, name)
		}
		_ = c.Close()
		poll.Until(t, "requests continue", func() error { return poll.That(requests.Load() > before+10 || t.Failed(), requests.Load()) })
	}
	close(stop)
	wg.Wait()
}

// TestTLSShutdown checks that shutdown closes idle TLS connections cleanly.
func TestTLSShutdown(t *testing.T) {
	t.Parallel()
	up := startRecorder(t, says(ok200))
	ca := newAuthority(t)
	g := startGateway(t, secured(&tls.Config{Certificates: []tls.Certificate{ca.pair("a.example")}}), domainOf("test", up.url(), everything...))
	c := dialTLS(t, g.addr, &tls.Config{RootCAs: ca.pool})
	defer c.Close()
	c.send(withFields("/test/a", ""))
	c.read()
	if err := g.Shutdown(context.Background()); err != nil {
		t.Error(err)
	}
	if _, err := c.Conn.Read(make([]byte, 1)); !errors.Is(err, io.EOF) {
		t.Errorf("read: %v, want the end", err)
	}
}

// authority is a CA of a test's own.
type authority struct {
	t    testing.TB
	cert *x509.Certificate
	key  *ecdsa.PrivateKey
	pool *x509.CertPool
}

func newAuthority(t testing.TB) *authority {
	t.Helper()
	a := &authority{t: t, pool: x509.NewCertPool()}
	a.cert, a.key = a.sign(&x509.Certificate{
		Subject: pkix.Name{CommonName: "a test's own CA"}, IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign,
	}, nil)
	a.pool.AddCert(a.cert)
	return a
}

func (a *authority) sign(template, parent *x509.Certificate) (*x509.Certificate, *ecdsa.PrivateKey) {
	a.t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		a.t.Fatal(err)
	}
	template.SerialNumber = big.NewInt(time.Now().UnixNano())
	template.NotBefore, template.NotAfter = time.Now().Add(-time.Hour), time.Now().Add(24*time.Hour)
	by := a.key
	if parent == nil {
		parent, by = template, key
	}
	der, err := x509.CreateCertificate(rand.Reader, template, parent, key.Public(), by)
	if err != nil {
		a.t.Fatal(err)
	}
	cert, err := x509.ParseCertificate(der)
	if err != nil {
		a.t.Fatal(err)
	}
	return cert, key
}

// pair is a certificate for names and 127.0.0.1, good for servers and clients.
func (a *authority) pair(names ...string) tls.Certificate {
	a.t.Helper()
	cert, key := a.sign(&x509.Certificate{
		Subject: pkix.Name{CommonName: names[0]}, DNSNames: names, IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth}, KeyUsage: x509.KeyUsageDigitalSignature,
	}, a.cert)
	return tls.Certificate{Certificate: [][]byte{cert.Raw}, PrivateKey: key, Leaf: cert}
}

// secured makes a gateway serve TLS.
func secured(cfg *tls.Config) func(*Config) {
	return func(c *Config) { c.ClientTLS = func() *tls.Config { return cfg } }
}

// dialTLS connects over TLS.
func dialTLS(t testing.TB, addr string, cfg *tls.Config) *client {
	t.Helper()
	c, err := tls.Dial("tcp", addr, cfg)
	if err != nil {
		t.Fatal(err)
	}
	_ = c.SetDeadline(time.Now().Add(timeout))
	return newClient(t, c)
}
