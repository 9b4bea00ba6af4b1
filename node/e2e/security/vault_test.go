package security

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io"
	"math/big"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/tollgate/tollgate/cluster/pki"
	"github.com/tollgate/tollgate/node"
	adminapi "github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/node/e2e"
	"github.com/tollgate/tollgate/node/nodetest"
	"github.com/tollgate/tollgate/node/vault"
	"github.com/tollgate/tollgate/store"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

const (
	firstClusterKey  = "the-first-cluster-key-0123456789abcdef"
	secondClusterKey = "the-second-cluster-key-0123456789abcdef"
)

// vaultNode is a one-node cluster with a backend that echoes the X-Upstream header.
type vaultNode struct {
	*nodetest.Node
	t       *testing.T
	backend string
}

func startVault(t *testing.T, key string) *vaultNode {
	backend := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { fmt.Fprint(w, r.Header.Get("X-Upstream")) }))
	t.Cleanup(backend.Close)
	tokens := filepath.Join(t.TempDir(), "tokens")
	var lines string
	for name, role := range vaultRoles {
		lines += fmt.Sprintln(role, name, name+e2e.ClusterKey)
	}
	if err := os.WriteFile(tokens, []byte(lines), 0o600); err != nil {
		t.Fatal(err)
	}
	c := nodetest.Start(t, 1, func(c *nodetest.Config) { c.ClusterKey, c.AdminTokenFile = key, tokens })
	c.Raised()
	return &vaultNode{c.Nodes[0], t, backend.URL}
}

var vaultRoles = map[string]string{"root": "admin", "ci": "deploy", "team": "admin:chat*"}

// as returns an admin client with the token of one of vaultRoles.
func (v *vaultNode) as(name string) *adminapi.Client {
	trust, err := node.AdminTrust("", v.Config().ClusterKey)
	if err != nil {
		v.t.Fatal(err)
	}
	return &adminapi.Client{URL: v.AdminURL(), Token: name + e2e.ClusterKey, HTTP: &http.Client{Transport: &http.Transport{TLSClientConfig: trust, DisableKeepAlives: true}}}
}

// check fails the test unless err is nil for status 200, or has the status and mentions the text.
func (v *vaultNode) check(err error, status int, text string) {
	v.t.Helper()
	if err == nil && status != http.StatusOK || err != nil && (adminapi.StatusOf(err) != status || !strings.Contains(err.Error(), text)) {
		v.t.Fatalf("got %v, want HTTP %d with %q", err, status, text)
	}
}

func (v *vaultNode) put(name, value string, apis ...string) error {
	_, err := v.as("root").PutSecret(v.t.Context(), name, adminapi.SecretChange{Value: value, APIs: apis})
	return err
}

// save imports an API that sends the given value to the backend.
func (v *vaultNode) save(who, name, value string, deploy bool) error {
	document := fmt.Sprintf(`{"apis":{%q:{"backend":%q,"requestHeaders":{"X-Upstream":%q}}}}`, name, v.backend, value)
	_, err := v.as(who).Do(v.t.Context(), adminapi.Request{Method: http.MethodPut, Path: adminapi.DomainsPath + "/" + name, Query: url.Values{"deploy": {fmt.Sprint(deploy)}}, Body: []byte(document)})
	return err
}

func (v *vaultNode) post(who, path, body string) error {
	return v.as(who).Call(v.t.Context(), http.MethodPost, adminapi.DomainsPath+path, json.RawMessage(body), nil)
}

// serves checks the response to a request for an API.
func (v *vaultNode) serves(name string, status int, text string) {
	v.t.Helper()
	client := http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
	resp, err := client.Get("http://" + v.ProxyAddr() + "/" + name)
	if err != nil {
		v.t.Fatal(err)
	}
	defer resp.Body.Close()
	if body, _ := io.ReadAll(resp.Body); resp.StatusCode != status || !strings.Contains(string(body), text) {
		v.t.Fatalf("/%s: got HTTP %d %s, want HTTP %d with %q", name, resp.StatusCode, body, status, text)
	}
}

func (v *vaultNode) restart(key string) {
	v.Stop()
	v.Config().ClusterKey = key
	v.Start()
	v.WaitReady()
}

func TestSecretLifecycle(t *testing.T) {
	t.Parallel()
	v := startVault(t, firstClusterKey)
	root := v.as("root")
	v.check(v.save("ci", "chat", "${secret:k}", true), 422, `requestHeaders['X-Upstream']: the secret "k" does not exist`)
	v.check(v.save("ci", "chat", "Bearer ${secret:k} $${secret:k}", false), 200, "")
	v.check(v.post("ci", "/chat/deploy", `{}`), 422, "does not exist")
	v.check(v.put("k", "one", "chat*"), 200, "")
	v.check(v.post("ci", "/chat/deploy", `{}`), 200, "")
	v.serves("chat", 200, "Bearer one ${secret:k}")

	v.check(v.put("k", "two"), 200, "")
	v.serves("chat", 200, "Bearer two ")
	v.check(v.put("k", ""), 422, "is empty")
	v.check(v.put("k", "a\r\nX-Other: b"), 422, "not valid in a header")
	v.check(v.put("k", "two "), 422, `the live API "chat" cannot use`)
	v.check(v.put("k", strings.Repeat("x", 9000)), 422, "too long for a header")
	v.check(v.put("k", "three", "shop"), 409, `the live API "chat" uses`)
	_, err := v.as("ci").PutSecret(t.Context(), "k", adminapi.SecretChange{Value: "mine"})
	v.check(err, 403, "")
	v.serves("chat", 200, "Bearer two ")

	// The restriction has survived the new value.
	v.check(v.save("ci", "shop", "${secret:k}", false), 422, "restricted to other APIs")
	v.check(v.post("ci", "/chat/clone", `{"key":"shop"}`), 422, "restricted to other APIs")
	v.check(v.post("ci", "/chat/clone", `{"key":"chat2"}`), 200, "")
	list, err := root.Secrets(t.Context())
	if err != nil || len(list) != 1 || fmt.Sprint(list[0].APIs, list[0].UsedBy) != "[chat*] [chat chat2]" || time.Since(list[0].ChangedAt).Abs() > time.Hour {
		t.Fatalf("the list is %+v, %v", list, err)
	}

	v.check(v.save("ci", "chat", "plain", true), 200, "")
	v.check(root.DeleteSecret(t.Context(), "k"), 409, "used by chat2")
	v.check(v.put("k", "three", "chat2"), 200, "")
	v.check(v.post("ci", "/chat/deploy", `{"revision":1}`), 422, "restricted to other APIs")
	v.check(v.save("ci", "chat2", "plain", false), 200, "")
	v.check(root.DeleteSecret(t.Context(), "k"), 200, "")
	v.check(root.DeleteSecret(t.Context(), "k"), 404, "no secret")
	v.check(v.post("ci", "/chat/deploy", `{"revision":1}`), 422, "does not exist")
	if last := v.Store().Audit(1)[0]; last.Action != store.ActionDeleteSecret || last.Subject != "k" || last.Name != "root" {
		t.Errorf("the latest audit entry is %+v", last)
	}
}

func TestScopedTokenNeedsListedSecret(t *testing.T) {
	t.Parallel()
	v := startVault(t, firstClusterKey)
	const rejected = "only if its --apis names"
	v.check(v.put("open", "one"), 200, "")
	v.check(v.put("listed", "two", "chat"), 200, "")
	v.check(v.save("root", "chat", "${secret:open}", true), 200, "")
	v.check(v.save("team", "chat", "${secret:open}", false), 403, rejected)
	v.check(v.save("team", "chat", "${secret:future}", false), 403, rejected)
	v.check(v.post("team", "/chat/deploy", `{}`), 403, rejected)
	v.check(v.post("team", "/chat/clone", `{"key":"chat2"}`), 403, rejected)
	v.check(v.save("team", "chat", "${secret:listed}", true), 200, "")
	v.check(v.post("team", "/chat/clone", `{"key":"chat2"}`), 403, rejected)
	v.check(v.post("team", "/chat/deploy", `{"revision":1}`), 403, rejected)
	v.check(v.as("team").DeleteSecret(t.Context(), "open"), 403, "unscoped")
	v.serves("chat", 200, "two")
}

func TestSecretAsClientKey(t *testing.T) {
	t.Parallel()
	v := startVault(t, firstClusterKey)
	newPair := func() (certificate, key string) {
		private, _ := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
		template := &x509.Certificate{SerialNumber: big.NewInt(77), NotAfter: time.Now().Add(time.Hour)}
		der, _ := x509.CreateCertificate(rand.Reader, template, template, private.Public(), private)
		raw, _ := x509.MarshalPKCS8PrivateKey(private)
		return string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})), string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: raw}))
	}
	backend := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprint(w, "serial ", r.TLS.PeerCertificates[0].SerialNumber)
	}))
	backend.TLS = &tls.Config{ClientAuth: tls.RequireAnyClientCert}
	backend.StartTLS()
	defer backend.Close()
	certificate, key := newPair()
	_, otherKey := newPair()
	deploy := func() error {
		_, err := v.as("ci").Deploy(t.Context(), fmt.Appendf(nil, `{"apis":{"bank":{"backend":{"url":%q,"caCertificate":%q,"clientCertificate":{"certificate":%q,"key":"${secret:tls}"}}}}}`,
			backend.URL, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: backend.Certificate().Raw}), certificate))
		return err
	}
	v.check(v.put("tls", otherKey), 200, "")
	v.check(deploy(), 422, "does not match the certificate")
	v.check(v.put("tls", strings.TrimSpace(key)), 200, "")
	v.check(deploy(), 200, "")
	v.check(v.put("tls", otherKey), 422, "does not match the certificate")
	v.serves("bank", 200, "serial 77")
	v.check(v.save("ci", "chat", "${secret:tls}", true), 422, "not valid in a header")
	v.restart(secondClusterKey)
	v.serves("bank", 503, "50303")
}

func TestSecretsFollowTheClusterKey(t *testing.T) {
	t.Parallel()
	v := startVault(t, firstClusterKey)
	v.check(v.put("k", "one"), 200, "")
	v.check(v.save("ci", "chat", "${secret:k}", true), 200, "")
	v.check(v.save("ci", "shop", "plain", true), 200, "")
	before := v.Store().Secrets()["k"]

	v.restart(secondClusterKey + "\n" + firstClusterKey)
	second, err := pki.Derive(secondClusterKey)
	if err != nil {
		t.Fatal(err)
	}
	poll.Until(t, "the new key decrypts the secret", func() error {
		_, _, err := vault.Vault{Keys: second}.Open(v.Store().Secrets()["k"])
		return err
	})
	v.restart(secondClusterKey)
	v.serves("chat", 200, "one")
	if after := v.Store().Secrets()["k"]; after.ChangedAt != before.ChangedAt {
		t.Errorf("re-encrypting moved the change time from %d to %d", before.ChangedAt, after.ChangedAt)
	}
	poll.Until(t, "the old key is dropped", func() error {
		_, lasting, _ := vault.Vault{Keys: second}.Open(v.Store().Secrets()["k"])
		return poll.That(lasting)
	})

	v.restart(firstClusterKey) // without a rotation
	v.serves("chat", 503, "50303")
	v.serves("shop", 200, "plain")
	if list, err := v.as("root").Secrets(t.Context()); err != nil || !list[0].Unreadable {
		t.Errorf("the list is %+v, %v", list, err)
	}
	v.check(v.put("k", "two"), 200, "")
	v.serves("chat", 200, "two")
}

func TestRestoreSecrets(t *testing.T) {
	t.Parallel()
	from, other, keyless := startVault(t, firstClusterKey), startVault(t, secondClusterKey), startVault(t, "")
	from.check(from.put("k", "one", "chat"), 200, "")
	from.check(from.save("ci", "chat", "${secret:k}", true), 200, "")
	var backup bytes.Buffer
	_, err := from.as("root").Backup(t.Context(), &backup)
	from.check(err, 200, "")
	restore := func(v *vaultNode, key string, without bool) error {
		_, err := v.as("root").Do(t.Context(), adminapi.Request{
			Method: http.MethodPost, Path: adminapi.RestorePath, Body: backup.Bytes(), Type: "application/octet-stream", BackupKey: key,
			Query: url.Values{"confirm": {"true"}, "withoutSecrets": {fmt.Sprint(without)}},
		})
		return err
	}
	from.check(from.put("k", "two"), 200, "")
	from.check(restore(from, "", false), 200, "")
	from.serves("chat", 200, "one")

	other.check(restore(other, "", false), 409, "--backup-key-file")
	other.check(restore(other, secondClusterKey, false), 409, "--without-secrets")
	other.serves("chat", 404, "")
	other.check(restore(other, "", true), 200, "")
	other.serves("chat", 503, "50303")
	other.check(restore(other, secondClusterKey+"\n"+firstClusterKey, false), 200, "")
	other.serves("chat", 200, "one")
	other.check(other.save("ci", "shop", "${secret:k}", true), 422, "restricted")

	keyless.check(keyless.put("k", "one"), 409, "no cluster key")
	keyless.check(restore(keyless, firstClusterKey, false), 409, "no cluster key")
	keyless.check(restore(keyless, "", true), 200, "")
	keyless.serves("chat", 503, "50303")

	// A secret that was skipped keeps its restriction, even through another backup, and replaces no stored value.
	backup.Reset()
	_, err = keyless.as("root").Backup(t.Context(), &backup)
	keyless.check(err, 200, "")
	keyless.check(restore(keyless, "", false), 200, "")
	fresh := startVault(t, secondClusterKey)
	fresh.check(restore(fresh, "", false), 200, "")
	fresh.check(fresh.put("k", "three"), 200, "")
	fresh.serves("chat", 200, "three")
	fresh.check(fresh.save("root", "shop", "${secret:k}", true), 422, "restricted")
	fresh.check(restore(fresh, "", true), 200, "")
	fresh.serves("chat", 200, "three")
}
