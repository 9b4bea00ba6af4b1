package security

import (
	"bufio"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"math/big"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/tollgate/tollgate/cluster/pki"
	"github.com/tollgate/tollgate/node"
	"github.com/tollgate/tollgate/node/e2e"
	"github.com/tollgate/tollgate/node/nodetest"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

// TestSecrets checks that nodes join over TLS using only their certificates, while all other callers need a
// token with the right role.
func TestSecrets(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 3, e2e.Secured(t))
	client := e2e.SecureClient(t, e2e.ClusterKey)
	for _, n := range c.Nodes {
		poll.Until(t, n.ID+" reaches all members", func() error { // each member has one second to respond
			r := e2e.SecureAdmin(t, client, n, e2e.Token("read"), "GET", "/v1/cluster", "")
			return poll.That(r.Status == 200 && strings.Count(r.Body, `"reachable":true`) == 3, r)
		})
		if r := e2e.SecureAdmin(t, client, n, "", "GET", "/v1/cluster", ""); r.Status != 401 || r.Code != 40100 {
			t.Errorf("%s without a token: %v", n.ID, r)
		}
		poll.Until(t, n.ID+" says without a token that it is ready", func() error {
			return poll.Equal(e2e.SecureAdmin(t, client, n, "", "GET", "/readyz", "").Status, 200)
		})
		if r := e2e.SecureAdmin(t, client, n, e2e.Token("metrics"), "GET", "/metrics", ""); r.Status != 200 || !strings.Contains(r.Body, "go_goroutines") {
			t.Errorf("%s, metrics: %d", n.ID, r.Status)
		}
		if r := e2e.SecureAdmin(t, client, n, e2e.Token("metrics"), "GET", "/v1/domains", ""); r.Status != 403 || !r.Says("this requires the read role, but metrics's token has the metrics role") {
			t.Errorf("%s, metrics token: %v", n.ID, r)
		}
	}
	if r := e2e.SecureAdmin(t, client, c.Nodes[2], e2e.Token("deploy"), "POST", "/v1/domains?deploy=true", e2e.Swagger("live", "Live", "ok", "")); r.Status != 200 {
		t.Error(r)
	}
	if r := e2e.Call(t, e2e.Client, "GET", c.Nodes[0].ProxyAddr(), "/live/x", ""); r.Status != 200 {
		t.Error(r)
	}
	// A client with the wrong cluster key gets an error that says so.
	if _, err := e2e.SecureClient(t, e2e.ClusterKey+"x").Get(c.Nodes[0].AdminURL() + "/readyz"); err == nil || !strings.Contains(err.Error(), "a different cluster key") {
		t.Errorf("a client with another key: %v", err)
	}
}

// TestJoinByCertificate checks that a node certificate only lets the node that it names join, and that
// certificates from other keys are rejected.
func TestJoinByCertificate(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 1, e2e.Secured(t))
	n := c.Nodes[0]
	member := func(key, id string) tls.Certificate {
		a, err := pki.Derive(key)
		if err != nil {
			t.Fatal(err)
		}
		cert, err := a.Member("", id)
		if err != nil {
			t.Fatal(err)
		}
		return cert
	}
	body := fmt.Sprintf(`{"id":"n7","clusterAddress":%q,"adminAddress":%q,"proxyAddress":%q}`, nodetest.FreeAddr(t), nodetest.FreeAddr(t), nodetest.FreeAddr(t))
	for name, who := range map[string]struct {
		cert         tls.Certificate
		method, path string
		status       int
		says         string
	}{
		// The certificate is accepted, but the cluster cannot reach the node.
		"its own":      {member(e2e.ClusterKey, "n7"), "POST", "/v1/cluster/join", 422, "n7"},
		"another's":    {member(e2e.ClusterKey, "n8"), "POST", "/v1/cluster/join", 403, "the certificate belongs to node n8, so it cannot be used to join as n7"},
		"foreign key":  {member(e2e.ClusterKey+"x", "n7"), "POST", "/v1/cluster/join", 401, "the peer has a different cluster key"},
		"of no node":   {selfSigned(t, "n7"), "POST", "/v1/cluster/join", 401, "the peer has a different cluster key"},
		"another call": {member(e2e.ClusterKey, "n7"), "GET", "/v1/cluster", 401, "the certificate of node n7 is not enough"},
		"leaving":      {member(e2e.ClusterKey, "n7"), "POST", "/v1/cluster/leave", 401, "the certificate of node n7 is not enough"},
	} {
		if r := e2e.SecureAdmin(t, showing(t, who.cert), n, "", who.method, who.path, body); r.Status != who.status || !r.Says(who.says) {
			t.Errorf("%s: %v, want %d %s", name, r, who.status, who.says)
		}
	}
}

// showing returns a client that always presents cert, even if the server asks for a different CA.
func showing(t *testing.T, cert tls.Certificate) *http.Client {
	client := e2e.SecureClient(t, e2e.ClusterKey)
	client.Transport.(*http.Transport).TLSClientConfig.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &cert, nil }
	return client
}

// selfSigned returns a self-signed certificate for 127.0.0.1.
func selfSigned(t *testing.T, name string) tls.Certificate {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	template := &x509.Certificate{
		SerialNumber: big.NewInt(time.Now().UnixNano()), Subject: pkix.Name{CommonName: name},
		NotBefore: time.Unix(0, 0), NotAfter: time.Date(9999, 1, 1, 0, 0, 0, 0, time.UTC),
		IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}, IsCA: true, BasicConstraintsValid: true,
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		t.Fatal(err)
	}
	leaf, err := x509.ParseCertificate(der)
	if err != nil {
		t.Fatal(err)
	}
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key, Leaf: leaf}
}

// writePair writes a certificate and its key as PEM files.
func writePair(t *testing.T, cert tls.Certificate, certFile, keyFile string) {
	t.Helper()
	key, err := x509.MarshalPKCS8PrivateKey(cert.PrivateKey)
	if err != nil {
		t.Fatal(err)
	}
	e2e.ReplaceFile(t, keyFile, string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key})))
	e2e.ReplaceFile(t, certFile, string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert.Certificate[0]})))
}

// TestTokenFileChanges checks that the token file is reloaded. If the new file has an error, the tokens in it
// stay valid and all others are revoked. The log, /readyz and a metric report the error and its start time.
func TestTokenFileChanges(t *testing.T) {
	t.Parallel()
	tokens := e2e.TokenFile(t, "read")
	var log e2e.LogBuffer
	c := nodetest.Start(t, 1, func(cfg *nodetest.Config) { cfg.AdminTokenFile, cfg.Logger = tokens, log.Logger() })
	n := c.Nodes[0]
	status := func(role string) int {
		return e2e.SecureAdmin(t, e2e.Client, n, e2e.Token(role), "GET", "/v1/cluster", "").Status
	}
	if status("read") != 200 || status("deploy") != 401 {
		t.Fatal("the tokens differ from the file's")
	}
	e2e.WriteTokens(t, tokens, "deploy")
	poll.Until(t, "the new token is good, the old one is not", func() error {
		return errors.Join(
			poll.Equal(status("deploy"), 200),
			poll.Equal(status("read"), 401),
		)
	})
	e2e.WriteTokens(t, tokens, "deploy", "admin", "metrics")
	poll.Until(t, "more tokens", func() error { return poll.Equal(status("admin"), 200) })
	e2e.ReplaceFile(t, tokens, "deploy one short\n"+"adnim two "+e2e.Token("admin")+"\nread three "+e2e.Token("read")+"\nmetrics metrics "+e2e.Token("metrics")+"\n")
	poll.Until(t, "the log says what is wrong", func() error {
		return errors.Join(
			poll.Contains(log.String(), "line 1: one's token has 5 characters, but needs at least 32"),
			poll.Contains(log.String(), "line 2: unknown role"),
		)
	})
	if status("deploy") != 401 || status("admin") != 200 || status("read") != 200 {
		t.Errorf("after an error in the file: %d for a removed token, %d for one on the invalid line, %d for one on a valid line", status("deploy"), status("admin"), status("read"))
	}
	if r := e2e.SecureAdmin(t, e2e.Client, n, "", "GET", "/readyz", ""); r.Status != 200 || !strings.Contains(r.Body, "files: broken since 20") || !strings.Contains(r.Body, "line 1: ") {
		t.Errorf("readiness: %v", r)
	}
	brokenSince := regexp.MustCompile(`tollgate_file_broken_since_seconds{setting="admin-token-file"} [1-9][.\d]*e\+09`)
	if r := e2e.SecureAdmin(t, e2e.Client, n, e2e.Token("metrics"), "GET", "/metrics", ""); !brokenSince.MatchString(r.Body) {
		t.Error("the metric does not say since when")
	}
	e2e.WriteTokens(t, tokens, "deploy")
	poll.Until(t, "all is well", func() error {
		return errors.Join(
			poll.Equal(status("deploy"), 200),
			poll.That(!strings.Contains(e2e.SecureAdmin(t, e2e.Client, n, "", "GET", "/readyz", "").Body, "files:")),
		)
	})
	open := e2e.TokenFile(t, "read") // the node may poll at any time, so set the mode before replacing the file
	if err := errors.Join(os.Chmod(open, 0o644), os.Rename(open, tokens)); err != nil {
		t.Fatal(err)
	}
	if err := n.Reload(); err == nil || !strings.Contains(err.Error(), "chmod o-rw "+tokens) || status("deploy") != 200 {
		t.Errorf("a world-readable file: %v", err)
	}
	if err := os.Chmod(tokens, 0o640); err != nil {
		t.Fatal(err)
	}
	if err := n.Reload(); err != nil || status("read") != 200 {
		t.Errorf("reloaded by hand: %v", err)
	}
}

// TestOwnCertificate checks that a custom admin certificate is used and reloaded, and that others can join
// through it with --admin-ca.
func TestOwnCertificate(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	cert, key := filepath.Join(dir, "cert.pem"), filepath.Join(dir, "key.pem")
	writePair(t, selfSigned(t, "first"), cert, key)
	// Each node in these tests has its own IP address.
	c := nodetest.Start(t, 2, func(cfg *nodetest.Config) {
		cfg.Admin = "127.0.0.1:0"
		cfg.ClusterKey, cfg.AdminTLSCert, cfg.AdminTLSKey, cfg.AdminCA = e2e.ClusterKey, cert, key, cert
	})
	shown := func() string {
		conn, err := tls.Dial("tcp", c.Nodes[0].AdminAddr(), &tls.Config{InsecureSkipVerify: true})
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		return conn.ConnectionState().PeerCertificates[0].Subject.CommonName
	}
	if got := shown(); got != "first" {
		t.Errorf("it shows %s", got)
	}
	writePair(t, selfSigned(t, "second"), cert, key)
	poll.Until(t, "the new certificate is shown", func() error { return poll.Equal(shown(), "second") })
	e2e.ReplaceFile(t, cert, "no certificate")
	if err := c.Nodes[0].Reload(); err == nil || !strings.Contains(err.Error(), "--admin-tls-cert "+cert) || shown() != "second" {
		t.Errorf("a broken certificate: %v, it shows %s", err, shown())
	}
}

// TestPlainToTLS checks that a plain HTTP client is told to use TLS.
func TestPlainToTLS(t *testing.T) {
	t.Parallel()
	cfg := e2e.SingleNodeConfig(t)
	cfg.ClusterKey = e2e.ClusterKey
	n, err := node.Open(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	defer n.Close(t.Context())
	conn, err := net.Dial("tcp", n.AdminAddr())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	fmt.Fprintf(conn, "GET /v1/cluster HTTP/1.1\r\nHost: %s\r\n\r\n", n.AdminAddr())
	response, _ := io.ReadAll(bufio.NewReader(conn))
	if !strings.HasPrefix(string(response), "HTTP/1.0 400 Bad Request\r\n") || !strings.Contains(string(response), "Client sent an HTTP request to an HTTPS server.") {
		t.Errorf("%s", response)
	}
	old, err := tls.Dial("tcp", n.AdminAddr(), &tls.Config{InsecureSkipVerify: true, MaxVersion: tls.VersionTLS11})
	if err == nil {
		old.Close()
		t.Error("it speaks TLS 1.1")
	}
}

// TestSecretsThatAreNone checks that a world-readable or unreadable secret prevents startup, names the file and
// leaves nothing behind.
func TestSecretsThatAreNone(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	write := func(name, content string, mode os.FileMode) string {
		path := filepath.Join(dir, name)
		if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		if err := os.Chmod(path, mode); err != nil {
			t.Fatal(err)
		}
		return path
	}
	cert, key := filepath.Join(dir, "cert.pem"), filepath.Join(dir, "key.pem")
	writePair(t, selfSigned(t, "n1"), cert, key)
	pair, err := os.ReadFile(key)
	if err != nil {
		t.Fatal(err)
	}
	open, bad, openKey := write("open", "admin me "+e2e.Token("admin"), 0o644), write("bad", "admin me", 0o600), write("openkey", string(pair), 0o604)
	for name, c := range map[string]struct {
		change func(*node.Config)
		want   string
	}{
		"open tokens": {func(c *node.Config) { c.AdminTokenFile = open }, "--admin-token-file " + open + ": is readable or writable by every user on this machine (mode 0644): run chmod o-rw " + open},
		"no tokens":   {func(c *node.Config) { c.AdminTokenFile = "/nowhere" }, "--admin-token-file /nowhere: no such file or directory"},
		"bad tokens":  {func(c *node.Config) { c.AdminTokenFile = bad }, "--admin-token-file " + bad + ": line 1: must have three words (ROLE NAME TOKEN), got 2"},
		"open key":    {func(c *node.Config) { c.AdminTLSCert, c.AdminTLSKey = cert, openKey }, "--admin-tls-key " + openKey + ": is readable or writable by every user on this machine (mode 0604): run chmod o-rw " + openKey},
		"no pair":     {func(c *node.Config) { c.AdminTLSCert, c.AdminTLSKey = key, key }, "--admin-tls-cert " + key + ", --admin-tls-key " + key + ": "},
		"no CA":       {func(c *node.Config) { c.AdminCA = "/nowhere" }, "--admin-ca /nowhere: no such file or directory"},
	} {
		cfg := e2e.SingleNodeConfig(t)
		c.change(&cfg)
		n, err := node.Open(t.Context(), cfg)
		if err == nil {
			n.Close(t.Context())
		}
		if err == nil || !strings.HasPrefix(err.Error(), c.want) {
			t.Errorf("%s: %v, want %s", name, err, c.want)
		}
		if _, err := os.Stat(cfg.DataDir); err == nil {
			t.Errorf("%s: it began to make its data directory", name)
		}
	}
}
