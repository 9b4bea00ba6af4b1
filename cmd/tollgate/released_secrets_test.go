package main

import (
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tollgate/tollgate/node/nodetest"
	"github.com/tollgate/tollgate/node/nodetest/program"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

// The credentials of the nodes in testdata/released/secrets, which protect nothing else.
const (
	releasedClusterKey = "l4S4ItZqhdAhRfoHpHq5S-V6xnviXO3HUUXHH9nDcZM"
	releasedSecret     = "a secret that only these tests use"
)

// TestReleasedDataWithSecrets checks that the secrets stored by each release can still be decrypted. They need a
// cluster key, and so can't be part of the other archives.
func TestReleasedDataWithSecrets(t *testing.T) {
	t.Parallel()
	if *releasedBinary != "" {
		keepSecrets(t)
		return
	}
	archives, err := filepath.Glob("testdata/released/secrets/*.tgz")
	if err != nil || len(archives) == 0 {
		t.Fatalf("%d archives, %v", len(archives), err)
	}
	binary := program.Path(t)
	for _, archive := range archives {
		t.Run(filepath.Base(archive), func(t *testing.T) {
			dir := t.TempDir()
			unpack(t, archive, dir)
			p, run := startWithClusterKey(t, binary, dir)
			req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+p.listen+"/signed", nil)
			if err != nil {
				t.Fatal(err)
			}
			req.Header.Set("Authorization", strings.TrimSpace(run("", "token", "--secret-key", releasedSecret)))
			resp, err := patient.Do(req)
			if err != nil {
				t.Fatal(err)
			}
			defer resp.Body.Close()
			if listed := run("", "secrets"); resp.StatusCode != http.StatusOK || !strings.Contains(listed, "sign*") {
				t.Errorf("got %s, and these secrets:\n%s", resp.Status, listed)
			}
		})
	}
}

// keepSecrets saves the data of a node whose API verifies tokens with a secret.
func keepSecrets(t *testing.T) {
	dir, file := t.TempDir(), filepath.Join(t.TempDir(), "tollgate.yaml")
	const api = `apis: {signed: {backend: "http://127.0.0.1:9", auth: {jwt: {secretKey: "${secret:jwt}"}}, respond: {body: ok}}}`
	if err := os.WriteFile(file, []byte(api), 0o600); err != nil {
		t.Fatal(err)
	}
	p, run := startWithClusterKey(t, *releasedBinary, dir)
	run(releasedSecret, "secrets", "put", "jwt", "--apis", "sign*")
	run("", "apply", "-f", file)
	p.kill()
	<-p.run.Done()
	if err := os.MkdirAll("testdata/released/secrets", 0o755); err != nil {
		t.Fatal(err)
	}
	pack(t, dir, "testdata/released/secrets/"+*releasedName+".tgz")
}

// startWithClusterKey starts a single node in dir, and returns a function that runs commands against it.
func startWithClusterKey(t *testing.T, binary, dir string) (*process, func(input string, args ...string) string) {
	t.Helper()
	p := &process{t: t, id: "n1", listen: nodetest.FreeAddr(t), admin: nodetest.FreeAddr(t), peers: nodetest.FreeAddr(t), binary: binary}
	p.log, p.env = filepath.Join(dir, "n1.log"), []string{"TOLLGATE_CLUSTER_KEY=" + releasedClusterKey}
	p.args = []string{"node", "--id", p.id, "--data-dir", filepath.Join(dir, p.id), "--bootstrap", "--disk-timeout", "1m",
		"--listen", p.listen, "--admin", p.admin, "--cluster", p.peers}
	p.start()
	t.Cleanup(p.run.Kill)
	command := func(args ...string) *exec.Cmd {
		cmd := exec.Command(binary, args...)
		cmd.Env = append(os.Environ(), p.env[0], "TOLLGATE_ADMIN_URL=https://"+p.admin)
		return cmd
	}
	poll.Until(t, "the node is ready", func() error { return command("ready").Run() })
	return p, func(input string, args ...string) string {
		t.Helper()
		cmd := command(args...)
		cmd.Stdin, cmd.Stderr = strings.NewReader(input), t.Output()
		out, err := cmd.Output()
		if err != nil {
			t.Fatalf("%v: %v\n%s", args, err, out)
		}
		return string(out)
	}
}
