package node_test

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
	"github.com/tollgate/tollgate/node/nodetest"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

// tokenOf returns a token for a role.
func tokenOf(role string) string { return role + "-" + strings.Repeat("t", 32) }

// tokenFile writes a file with a token for each role.
func tokenFile(t *testing.T, roles ...string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "tokens")
	writeTokens(t, path, roles...)
	return path
}

func writeTokens(t *testing.T, path string, roles ...string) {
	t.Helper()
	var text strings.Builder
	for _, role := range roles {
		fmt.Fprintf(&text, "%s %s %s\n", role, role, tokenOf(role))
	}
	replaceFile(t, path, text.String())
}

// replaceFile replaces a file atomically, as editors and Kubernetes do.
func replaceFile(t *testing.T, path, content string) {
	t.Helper()
	if err := os.WriteFile(path+".new", []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := os.Rename(path+".new", path); err != nil {
		t.Fatal(err)
	}
}

// secured configures a cluster key and admin tokens.
func secured(t *testing.T) nodetest.Option {
	tokens := tokenFile(t, "read", "deploy", "admin", "metrics")
	return func(cfg *nodetest.Config) { cfg.ClusterKey, cfg.AdminTokenFile = secret, tokens }
}

// secure returns a client for secured nodes. It presents certs if the server asks for a certificate.
func secure(t *testing.T, key string, certs ...tls.Certificate) *http.Client {
	t.Helper()
	trust, err := node.AdminTrust("", key)
	if err != nil {
		t.Fatal(err)
	}
	trust.Certificates = certs
	return &http.Client{Timeout: nodetest.Timeout, Transport: &http.Transport{DisableKeepAlives: true, TLSClientConfig: trust}}
}

// securely calls the admin API. An empty token is not sent.
func securely(t *testing.T, client *http.Client, n *nodetest.Node, token, method, path, body string) reply {
	t.Helper()
	begin := time.Now()
	r, err := withLeader(t, func() (reply, error) {
		req, err := http.NewRequest(method, n.AdminURL()+path, strings.NewReader(body))
		if err != nil {
			return reply{}, err
		}
		if token != "" {
			req.Header.Set("Authorization", "Bearer "+token)
		}
		return send(client, req)
	})
	if err != nil {
		t.Fatal(err)
	}
	if method != http.MethodGet {
		spread(n, r, begin)
	}
	return r
}

// TestSecrets checks that nodes join over TLS using only their certificates, while all other callers need a
// token with the right role.
func TestSecrets(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 3, secured(t))
	client := secure(t, secret)
	for _, n := range c.Nodes {
		poll.Until(t, n.ID+" reaches all members", func() error { // each member has one second to respond
			r := securely(t, client, n, tokenOf("read"), "GET", "/v1/cluster", "")
			return poll.That(r.status == 200 && strings.Count(r.body, `"reachable":true`) == 3, r)
		})
		if r := securely(t, client, n, "", "GET", "/v1/cluster", ""); r.status != 401 || r.code != 40100 {
			t.Errorf("%s without a token: %v", n.ID, r)
		}
		poll.Until(t, n.ID+" says without a token that it is ready", func() error {
			return poll.Equal(securely(t, client, n, "", "GET", "/readyz", "").status, 200)
		})
		if r := securely(t, client, n, tokenOf("metrics"), "GET", "/metrics", ""); r.status != 200 || !strings.Contains(r.body, "go_goroutines") {
			t.Errorf("%s, metrics: %d", n.ID, r.status)
		}
		if r := securely(t, client, n, tokenOf("metrics"), "GET", "/v1/domains", ""); r.status != 403 || !r.says("this requires the read role, but metrics's token has the metrics role") {
			t.Errorf("%s, metrics token: %v", n.ID, r)
		}
	}
	if r := securely(t, client, c.Nodes[2], tokenOf("deploy"), "POST", "/v1/domains?deploy=true", swagger("live", "Live", "ok", "")); r.status != 200 {
		t.Error(r)
	}
	if r := call(t, web, "GET", c.Nodes[0].ProxyAddr(), "/live/x", ""); r.status != 200 {
		t.Error(r)
	}
	// A client with the wrong cluster key gets an error that says so.
	if _, err := secure(t, secret+"x").Get(c.Nodes[0].AdminURL() + "/readyz"); err == nil || !strings.Contains(err.Error(), "a different cluster key") {
		t.Errorf("a client with another key: %v", err)
	}
}

// TestJoinByCertificate checks that a node certificate only lets the node that it names join, and that
// certificates from other keys are rejected.
func TestJoinByCertificate(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 1, secured(t))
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
		"its own":      {member(secret, "n7"), "POST", "/v1/cluster/join", 422, "n7"},
		"another's":    {member(secret, "n8"), "POST", "/v1/cluster/join", 403, "the certificate belongs to node n8, so it cannot be used to join as n7"},
		"foreign key":  {member(secret+"x", "n7"), "POST", "/v1/cluster/join", 401, "the peer has a different cluster key"},
		"of no node":   {selfSigned(t, "n7"), "POST", "/v1/cluster/join", 401, "the peer has a different cluster key"},
		"another call": {member(secret, "n7"), "GET", "/v1/cluster", 401, "the certificate of node n7 is not enough"},
		"leaving":      {member(secret, "n7"), "POST", "/v1/cluster/leave", 401, "the certificate of node n7 is not enough"},
	} {
		if r := securely(t, showing(t, who.cert), n, "", who.method, who.path, body); r.status != who.status || !r.says(who.says) {
			t.Errorf("%s: %v, want %d %s", name, r, who.status, who.says)
		}
	}
}

// showing returns a client that always presents cert, even if the server asks for a different CA.
func showing(t *testing.T, cert tls.Certificate) *http.Client {
	client := secure(t, secret)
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
	replaceFile(t, keyFile, string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key})))
	replaceFile(t, certFile, string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert.Certificate[0]})))
}

// TestTokenFileChanges checks that the token file is reloaded. If the new file has an error, the tokens in it
// stay valid and all others are revoked. The log, /readyz and a metric report the error and its start time.
func TestTokenFileChanges(t *testing.T) {
	t.Parallel()
	tokens := tokenFile(t, "read")
	var log lockedBuffer
	c := nodetest.Start(t, 1, func(cfg *nodetest.Config) { cfg.AdminTokenFile, cfg.Logger = tokens, log.logger() })
	n := c.Nodes[0]
	status := func(role string) int {
		return securely(t, web, n, tokenOf(role), "GET", "/v1/cluster", "").status
	}
	if status("read") != 200 || status("deploy") != 401 {
		t.Fatal("the tokens differ from the file's")
	}
	writeTokens(t, tokens, "deploy")
	poll.Until(t, "the new token is good, the old one is not", func() error {
		return errors.Join(
			poll.Equal(status("deploy"), 200),
			poll.Equal(status("read"), 401),
		)
	})
	writeTokens(t, tokens, "deploy", "admin", "metrics")
	poll.Until(t, "more tokens", func() error { return poll.Equal(status("admin"), 200) })
	replaceFile(t, tokens, "deploy one short\n"+"adnim two "+tokenOf("admin")+"\nread three "+tokenOf("read")+"\nmetrics metrics "+tokenOf("metrics")+"\n")
	poll.Until(t, "the log says what is wrong", func() error {
		return errors.Join(
			poll.Contains(log.String(), "line 1: one's token has 5 characters, but needs at least 32"),
			poll.Contains(log.String(), "line 2: unknown role"),
		)
	})
	if status("deploy") != 401 || status("admin") != 200 || status("read") != 200 {
		t.Errorf("after an error in the file: %d for a removed token, %d for one on the invalid line, %d for one on a valid line", status("deploy"), status("admin"), status("read"))
	}
	if r := securely(t, web, n, "", "GET", "/readyz", ""); r.status != 200 || !strings.Contains(r.body, "files: broken since 20") || !strings.Contains(r.body, "line 1: ") {
		t.Errorf("readiness: %v", r)
	}
	brokenSince := regexp.MustCompile(`tollgate_file_broken_since_seconds{setting="admin-token-file"} [1-9][.\d]*e\+09`)
	if r := securely(t, web, n, tokenOf("metrics"), "GET", "/metrics", ""); !brokenSince.MatchString(r.body) {
		t.Error("the metric does not say since when")
	}
	writeTokens(t, tokens, "deploy")
	poll.Until(t, "all is well", func() error {
		return errors.Join(
			poll.Equal(status("deploy"), 200),
			poll.That(!strings.Contains(securely(t, web, n, "", "GET", "/readyz", "").body, "files:")),
		)
	})
	open := tokenFile(t, "read") // the node may poll at any time, so set the mode before replacing the file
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
		cfg.ClusterKey, cfg.AdminTLSCert, cfg.AdminTLSKey, cfg.AdminCA = secret, cert, key, cert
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
	replaceFile(t, cert, "no certificate")
	if err := c.Nodes[0].Reload(); err == nil || !strings.Contains(err.Error(), "--admin-tls-cert "+cert) || shown() != "second" {
		t.Errorf("a broken certificate: %v, it shows %s", err, shown())
	}
}

// TestPlainToTLS checks that a plain HTTP client is told to use TLS.
func TestPlainToTLS(t *testing.T) {
	t.Parallel()
	cfg := alone(t)
	cfg.ClusterKey = secret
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
	open, bad, openKey := write("open", "admin me "+tokenOf("admin"), 0o644), write("bad", "admin me", 0o600), write("openkey", string(pair), 0o604)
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
		cfg := alone(t)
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
