package cluster

import (
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"testing"

	adminapi "github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/node/e2e"
	"github.com/tollgate/tollgate/node/nodetest"
	"github.com/tollgate/tollgate/store"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

// limited returns a spec with a quota.
func limited(body string, limit int) string {
	return fmt.Sprintf(`{"swagger":"2.0","info":{"title":"d","version":"1"},"basePath":"/d","schemes":["http"],
		"paths":{"/x":{"get":{"x-toastcloud-apigw":{"plugins":{"MOCK":{"statusCode":200,"headers":{},"body":%q}}}}}},
		"x-toastcloud-apigw":{"plugins":{"HTTP_PROXY":{"url":"http://127.0.0.1:1"},
		"USAGE_QUOTA":{"usageQuotaBeans":[{"maxUsageQuota":%d,"resetTimeSeconds":3600}]}}}}`, body, limit)
}

// get sends a request to the API through a node.
func get(t *testing.T, n *nodetest.Node) (status int, body string) {
	t.Helper()
	resp, err := http.Get("http://" + n.ProxyAddr() + "/d/x")
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	raw, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return resp.StatusCode, string(raw)
}

// TestRollBack checks that after a rollback, every node not listed as pending serves the old revision, and that
// the audit log records the caller.
func TestRollBack(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 3)
	for i, body := range []string{"one", "two", "three"} {
		r := e2e.Admin(t, c.Nodes[i], "POST", "/v1/domains?deploy=true&note=as+"+body, limited(body, 1000))
		if r.Status != 200 {
			t.Fatal(r)
		}
	}
	type saved struct {
		Revision uint64
		Deployed bool
		Warnings []struct{ Message string }
		Pending  []string
	}
	back := e2e.Decode[saved](t, e2e.AdminAtOnce(t, c.Nodes[1], "POST", "/v1/domains/d/deploy", `{"revision":1}`))
	if back.Revision != 1 || !back.Deployed || len(back.Warnings) != 1 {
		t.Errorf("rolled back: %+v", back)
	}
	for _, n := range c.Nodes {
		if status, body := get(t, n); status != 200 || body != "one" && !slices.Contains(back.Pending, n.ID) {
			t.Errorf("%s returns %d %q, and the response named %v", n.ID, status, body, back.Pending)
		}
	}
	type revision struct {
		Revision uint64
		At, Note string
		Deployed bool
	}
	list := e2e.Decode[[]revision](t, e2e.Admin(t, c.Nodes[2], "GET", "/v1/domains/d/revisions", ""))
	if len(list) != 3 || list[0].Revision != 3 || list[0].Note != "as three" || list[0].Deployed || !list[2].Deployed || list[2].At == "" {
		t.Errorf("revisions: %+v", list)
	}
	actions := ""
	for _, a := range e2e.Decode[[]struct{ Action, Role, Address string }](t, e2e.Admin(t, c.Nodes[0], "GET", "/v1/audit?limit=3", "")) {
		actions += a.Action + " " + a.Role + " " + a.Address + "; "
	}
	if want := "rollback admin 127.0.0.1; deploy admin 127.0.0.1; import admin 127.0.0.1; "; actions != want {
		t.Errorf("the audit says %s, want %s", actions, want)
	}
}

// TestBackupAndRestore checks that a new cluster serves the old one's APIs and admits only the remaining quota.
// Restoring over existing APIs requires confirmation.
func TestBackupAndRestore(t *testing.T) {
	t.Parallel()
	from, to := nodetest.Start(t, 3), nodetest.Start(t, 3)
	from.Deploy(limited("old", 10))
	for i := range 4 {
		if status, body := get(t, from.Nodes[i%3]); status != 200 {
			t.Fatalf("%d %s", status, body)
		}
	}
	from.Settled("d")
	file := e2e.Backup(t, from.Nodes[2])

	if r := e2e.Restore(t, to.Nodes[1], file, ""); r.Status != 200 || !strings.Contains(r.Body, `"domains":1`) {
		t.Fatalf("into a new cluster: %v", r)
	}
	admitted := 0
	for i := range 12 {
		if status, body := get(t, to.Nodes[i%3]); status == 200 && body == "old" {
			admitted++
		} else if status != 403 {
			t.Errorf("%d %s", status, body)
		}
	}
	if admitted != 6 {
		t.Errorf("%d requests were admitted, want the 6 that were left", admitted)
	}
	to.Digest()

	to.Deploy(strings.Replace(limited("new", 1000), `"/d"`, `"/other"`, 1))
	if r := e2e.Restore(t, to.Nodes[0], file, ""); r.Status != 409 {
		t.Errorf("restoring over existing APIs without confirmation: %v", r)
	}
	if r := e2e.Restore(t, to.Nodes[0], file[:len(file)-2], "?confirm=true"); r.Status != 422 {
		t.Errorf("a damaged one: %v", r)
	}
	if r := e2e.Restore(t, to.Nodes[2], file, "?confirm=true"); r.Status != 200 {
		t.Fatalf("restoring over existing APIs: %v", r)
	}
	if r := e2e.Admin(t, to.Nodes[0], "GET", "/v1/domains/other", ""); r.Status != 404 {
		t.Errorf("the previous API: %v", r)
	}
	admitted = 0
	for i := range 12 {
		if status, _ := get(t, to.Nodes[i%3]); status == 200 {
			admitted++
		}
	}
	if admitted != 6 {
		t.Errorf("after another restore %d requests were admitted, want the 6 that were left", admitted)
	}
	to.Digest()
}

// TestRestoreNamesKeys checks that the API keys that a restore would reinstate or revoke are listed before
// anything changes.
func TestRestoreNamesKeys(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 1)
	n := c.Nodes[0]
	c.Raised()
	c.Deploy(limited("x", 10))
	if r := e2e.Admin(t, n, "PUT", "/v1/domains/d/consumers/kim", `{}`); r.Status != 200 {
		t.Fatal(r)
	}
	add := func() (prefix string) {
		t.Helper()
		made := e2e.Decode[struct{ Prefix string }](t, e2e.Admin(t, n, "POST", "/v1/domains/d/consumers/kim/keys", ""))
		return made.Prefix
	}
	stolen, kept := add(), add()
	file := e2e.Backup(t, n)
	if r := e2e.Admin(t, n, "DELETE", "/v1/domains/d/consumers/kim/keys/"+stolen, ""); r.Status != 200 {
		t.Fatal(r)
	}
	newer := add()

	r := e2e.Restore(t, n, file, "")
	if r.Status != 409 || !strings.Contains(r.Body, "the key "+stolen+"… becomes valid again") || !strings.Contains(r.Body, "the key "+newer+"… is revoked") || strings.Contains(r.Body, kept) {
		t.Errorf("not confirmed: %v", r)
	}
	if list := e2e.Admin(t, n, "GET", "/v1/domains/d/consumers/kim", ""); strings.Contains(list.Body, stolen) {
		t.Errorf("an unconfirmed restore has changed something: %v", list)
	}
	done := e2e.Decode[adminapi.Restored](t, e2e.Restore(t, n, file, "?confirm=true"))
	if want := []adminapi.RestoredKey{{Domain: "d", Consumer: "kim", Prefix: stolen, Valid: true}, {Domain: "d", Consumer: "kim", Prefix: newer}}; !slices.Equal(done.Keys, want) || done.KeysRestored != 1 || done.KeysEnded != 1 {
		t.Errorf("the restore lists %+v, want %+v", done, want)
	}
}

// TestRecover loses two of three nodes. The third continues as the cluster's second generation, keeping its
// APIs and quota usage. A former member that returns with old data is told to wipe it, and can then join.
func TestRecover(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 3)
	c.Deploy(limited("kept", 10))
	for range 4 {
		if status, body := get(t, c.Nodes[2]); status != 200 {
			t.Fatalf("%d %s", status, body)
		}
	}
	c.Settled("d")
	c.Digest()
	id := c.Nodes[2].Store().ClusterID()
	for _, n := range c.Nodes {
		n.Stop()
	}
	left := c.Nodes[2]
	dir := left.Config().DataDir

	off := errors.New("not yet")
	if _, err := store.Recover(dir, "", slog.New(slog.DiscardHandler), func(found store.Recoverable) ([]store.Server, error) {
		if found.ID != left.ID || len(found.Before) != 3 || found.Index == 0 {
			t.Errorf("found %+v", found)
		}
		return nil, off
	}); !errors.Is(err, off) {
		t.Fatalf("called off: %v", err)
	}
	r, err := store.Recover(dir, "", slog.New(slog.DiscardHandler), func(store.Recoverable) ([]store.Server, error) { return nil, nil })
	if err != nil || r.ClusterID != id || r.Generation != 2 || r.APIs != 1 {
		t.Fatalf("%+v, %v", r, err)
	}
	left.Start()
	left.WaitReady()
	if got := left.Store().ClusterID(); got != id || len(left.Store().Servers().List) != 1 {
		t.Errorf("it is of %s, with %+v", got, left.Store().Servers().List)
	}
	admitted := 0
	for range 10 {
		if status, _ := get(t, left); status == 200 {
			admitted++
		}
	}
	if admitted != 6 {
		t.Errorf("%d requests were admitted, want the 6 that were left", admitted)
	}

	back := c.Nodes[0]
	back.Start()
	poll.Until(t, "the former member logs what to do", func() error {
		r := e2e.Admin(t, back, "GET", "/readyz", "")
		return poll.That(r.Status == 503 && strings.Contains(r.Body, "recovered without this node") && strings.Contains(r.Body, id+"-g2"), r)
	})
	if !left.Ready() {
		t.Error("the recovered node is no longer ready")
	}
	back.Stop()
	back.Config().DataDir = t.TempDir()
	back.Config().Bootstrap, back.Config().Join = false, []string{left.AdminURL()}
	back.Start()
	back.WaitReady()
	if got := len(left.Store().Servers().List); got != 2 {
		t.Errorf("there are %d members", got)
	}
	if status, _ := get(t, back); status != 403 {
		t.Errorf("the new member returns %d, the quota is used up", status)
	}
}
