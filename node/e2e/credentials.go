package e2e

import (
	"crypto/tls"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/tollgate/tollgate/cluster/pki"
	"github.com/tollgate/tollgate/node"
	"github.com/tollgate/tollgate/node/nodetest"
)

// ClusterKey is the cluster key of the nodes that Secured configures.
var ClusterKey = strings.Repeat("s", pki.MinKeyLength)

// Token returns a token for a role.
func Token(role string) string { return role + "-" + strings.Repeat("t", 32) }

// TokenFile writes a file with a token for each role.
func TokenFile(t *testing.T, roles ...string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "tokens")
	WriteTokens(t, path, roles...)
	return path
}

// WriteTokens replaces a file with one that has a token for each role.
func WriteTokens(t *testing.T, path string, roles ...string) {
	t.Helper()
	var text strings.Builder
	for _, role := range roles {
		fmt.Fprintf(&text, "%s %s %s\n", role, role, Token(role))
	}
	ReplaceFile(t, path, text.String())
}

// ReplaceFile replaces a file atomically, as editors and Kubernetes do.
func ReplaceFile(t *testing.T, path, content string) {
	t.Helper()
	if err := os.WriteFile(path+".new", []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := os.Rename(path+".new", path); err != nil {
		t.Fatal(err)
	}
}

// Secured configures a cluster key and admin tokens.
func Secured(t *testing.T) nodetest.Option {
	tokens := TokenFile(t, "read", "deploy", "admin", "metrics")
	return func(cfg *nodetest.Config) { cfg.ClusterKey, cfg.AdminTokenFile = ClusterKey, tokens }
}

// SecureClient returns a client for secured nodes. It presents certs if the server asks for a certificate.
func SecureClient(t *testing.T, key string, certs ...tls.Certificate) *http.Client {
	t.Helper()
	trust, err := node.AdminTrust("", key)
	if err != nil {
		t.Fatal(err)
	}
	trust.Certificates = certs
	return &http.Client{Timeout: nodetest.Timeout, Transport: &http.Transport{DisableKeepAlives: true, TLSClientConfig: trust}}
}

// SecureAdmin calls the admin API. An empty token is not sent.
func SecureAdmin(t *testing.T, client *http.Client, n *nodetest.Node, token, method, path, body string) Response {
	t.Helper()

	begin := time.Now()
	r, err := WithLeader(t, func() (Response, error) {
		req, err := http.NewRequest(method, n.AdminURL()+path, strings.NewReader(body))
		if err != nil {
			return Response{}, err
		}
		if token != "" {
			req.Header.Set("Authorization", "Bearer "+token)
		}
		return Send(client, req)
	})
	if err != nil {
		t.Fatal(err)
	}

	if method != http.MethodGet {
		awaitMembers(n, r, begin)
	}
	return r
}
