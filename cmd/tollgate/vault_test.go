package main

import (
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/tollgate/tollgate/cmd/cli"
	"github.com/tollgate/tollgate/cmd/tollgate/internal/client"
	"github.com/tollgate/tollgate/node/nodetest"
)

func TestSecretCommands(t *testing.T) {
	t.Parallel()
	const oldKey, newKey = "the-old-cluster-key-0123456789abcdef", "the-new-cluster-key-0123456789abcdef"
	cluster := func(key string) func(stdin, line string, status int, want string) {
		c := nodetest.Start(t, 1, func(c *nodetest.Config) { c.ClusterKey = key })
		c.Raised()
		env := []string{client.EnvAdminURL + "=" + c.Nodes[0].AdminURL(), envClusterKey + "=" + key}
		return func(stdin, line string, status int, want string) {
			t.Helper()
			got := command{args: words(line), stdin: stdin, env: env}.run(t.Context())
			if text := strings.Join(words(got.out+got.err), " "); got.status != status || !strings.Contains(text, want) || strings.Contains(text, "sk-") {
				t.Fatalf("%s: got %+v, want status %d with %q and no value", line, got, status, want)
			}
		}
	}
	first, second := cluster(oldKey), cluster(newKey)
	file := writeFile(t, "chat.yaml", "apis:\n  chat:\n    backend: http://127.0.0.1:1\n    requestHeaders:\n      A: ${secret:k}\n")
	backup := filepath.Join(t.TempDir(), "backup")
	first("", "validate "+file, 0, "when you deploy it: k")
	first("", "apply -f "+file, cli.Failed, "chat.yaml:5")
	first("\n", "secrets put k", cli.Usage, "is empty")
	first("sk-1\nsk-2\n", "secrets put k", cli.Usage, "not valid in a header")
	first("sk-1\r\n", "secrets put k --apis chat*,shop", 0, "k: stored on all nodes")
	first("", "apply -f "+file, 0, "chat")
	first("", "secrets put k --file "+writeFile(t, "value", "sk-2\n"), 0, "stored")
	first("", "secrets", 0, "chat*,shop chat")
	first("sk-3", "secrets put k --apis=", 0, "stored")
	first("", "secrets", 0, "any chat")
	first("", "secrets delete k", cli.Failed, "used by chat")
	first("", "audit", 0, "secret.put k")
	first("", "backup -o "+backup, 0, "bytes")
	second("", "restore "+backup, cli.Failed, "--backup-key-file")
	second("", "restore --without-secrets "+backup, 0, "1 API")
	second("", "secrets", 0, "no secrets")
	second("", "restore --confirm --backup-key-file "+writeFile(t, "old.key", oldKey+"\n")+" "+backup, 0, "1 API")
	second("", "secrets", 0, "any chat")
	first("", "delete chat --confirm chat", 0, "")
	first("", "secrets delete k", 0, "k: deleted")
}

// The example request must work with a signing key from --secret, which reaches neither the output nor the disk.
func TestDevSecret(t *testing.T) {
	t.Parallel()
	const value = "sk-0123456789-0123456789-0123456789"
	key, dir := writeFile(t, "signing.key", value+"\n"), t.TempDir()
	file := writeFile(t, "shop.yaml", "apis:\n  shop:\n    backend: http://127.0.0.1:1\n    respond: {body: hello}\n    auth: {jwt: {secretKey: '${secret:k}'}}\n")
	c := startDev(t, file, "--secret", "k="+key, "--data-dir", dir, "--nodes", "2")
	if !strings.Contains(c.text, "--secret-key-file") || strings.Contains(c.text, value) {
		t.Errorf("the output is %s", c.text)
	}
	_, url, _ := strings.Cut(c.text[strings.Index(c.text, "curl "):], "http://")
	url, _, _ = strings.Cut(url, "/")
	req, _ := http.NewRequest(http.MethodGet, "http://"+url+"/shop", nil)
	req.Header.Set("Authorization", "Bearer "+strings.TrimSpace(command{args: words("token --secret-key-file " + key)}.run(t.Context()).out))
	resp, err := patient.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	if body, _ := io.ReadAll(resp.Body); string(body) != "hello" {
		t.Errorf("got %s", body)
	}
	if err := c.cmd.Process.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	c.gone(t)
	err = filepath.WalkDir(dir, func(path string, _ os.DirEntry, err error) error {
		if data, _ := os.ReadFile(path); strings.Contains(string(data), value) {
			t.Errorf("%s contains the value", path)
		}
		return err
	})
	if err != nil {
		t.Error(err)
	}
}
