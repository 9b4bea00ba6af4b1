package main

import (
	"cmp"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/tollgate/tollgate/node/nodetest"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

// TestStatus checks that status shows the leader, lagging nodes, down backends and nearly exhausted quotas.
func TestStatus(t *testing.T) {
	t.Parallel()
	responses := map[string]string{
		"/v1/cluster":                clusterResponse,
		"/v1/domains":                `[{"key":"shop","name":"Shop","draftRevision":3,"deployedRevision":2,"endpoints":1},{"key":"new","name":"New","draftRevision":1,"deployedRevision":null,"endpoints":1}]`,
		"/v1/overview":               `{"domains":[{"key":"shop","down":[{"target":"10.0.0.9:8080","since":1767323045,"nodes":["n1","n2"]}]},{"key":"new","down":[]}]}`,
		"/v1/products":               `[{"key":"partners","name":"Partners","draftRevision":1,"deployedRevision":1,"apis":["shop"],"domains":["shop"]}]`,
		"/v1/domains/partners/quota": `{"conditions":[],"top":[{"endpoint":null,"by":"label:organisation","window":"month","caller":"acme","digest":"0c","used":9,"windowMax":10,"windowId":4,"windowEndsAt":"2026-01-02T03:04:05.000Z"}]}`,
		"/v1/domains/shop/quota": `{"conditions":[{"endpoint":null,"maxUsageQuota":10,"resetTimeSeconds":60,"used":8,"phase":"strict"},` +
			`{"endpoint":"GET /x","maxUsageQuota":10,"resetTimeSeconds":60,"used":10,"phase":"exhausted"},{"endpoint":null,"maxUsageQuota":10,"resetTimeSeconds":1,"used":7,"phase":"leasing"},` +
			`{"endpoint":null,"maxUsageQuota":10,"windowMax":20,"resetTimeSeconds":9,"used":10,"phase":"leasing"},{"endpoint":null,"by":"consumer","callers":2,"shared":true,"maxUsageQuota":5,"resetTimeSeconds":60,"used":0}],` +
			`"top":[{"endpoint":null,"by":"consumer","window":60,"caller":"kim","digest":"0a","used":30,"windowMax":30,"windowId":4,"windowEndsAt":"2026-01-02T03:04:05.000Z"},` +
			`{"endpoint":null,"by":"consumer","window":60,"caller":"lee","digest":"0b","used":3,"windowMax":5,"windowId":4,"windowEndsAt":"2026-01-02T03:04:05.000Z"}]}`,
	}
	old := false
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if old && (r.URL.Path == "/v1/overview" || r.URL.Path == "/v1/products") {
			w.Header().Set("Content-Type", "application/json")
			w.WriteHeader(http.StatusNotFound)
			_, _ = w.Write([]byte(`{"header":{"resultCode":40400,"resultMessage":"40400 no such path","isSuccessful":false}}`))
			return
		}
		_, _ = w.Write([]byte(responses[r.URL.Path]))
	}))
	defer s.Close()
	const down = "BACKEND DOWN  TARGET         SINCE                 FOR NODES\n" +
		"shop          10.0.0.9:8080  2026-01-02T03:04:05Z  n1, n2\n\n"
	const product = "partners              (all routes)  90 %   9 of 10   -          label:organisation acme\n"
	got := command{args: []string{"status", "--admin-url", s.URL}}.run(t.Context())
	want := outcome{0, "" +
		"Cluster c-1, leader n1, term 7, 1 of 2 members reachable\n" +
		"MEMBER    ROLE         LAG  VERSION  RULES  PROXY\n" +
		"n1        leader       0    1.2      3      10.0.0.1:8001\n" +
		"node-two  UNREACHABLE  ?    -        0      10.0.0.2:8001\n" +
		"\n2 APIs, 1 live, 1 with undeployed changes\n" +
		"shop (all routes): the limit per 60 s by consumer has more callers than maxCallers, so new ones share an " +
		"overflow counter. Raise maxCallers.\n\n" + down +
		"QUOTA NEAR ITS LIMIT  ROUTE         USED   UNITS     PHASE      BY\n" +
		"shop                  GET /x        100 %  10 of 10  exhausted  -\n" +
		"shop                  (all routes)  100 %  30 of 30  -          consumer kim\n" + product +
		"shop                  (all routes)  80 %   8 of 10   strict     -\n", ""}
	if got != want {
		t.Errorf("got %+v\nwant %+v", got, want)
	}
	old = true // an old release reports neither down backends nor products
	want.out = strings.Replace(strings.Replace(want.out, down, "", 1), product, "", 1)
	if got := (command{args: []string{"status", "--admin-url", s.URL}}).run(t.Context()); got != want {
		t.Errorf("of an old node: got %+v\nwant %+v", got, want)
	}
}

// TestBackupFile checks that a backup is private to its owner, and that an interrupted one leaves the previous
// file intact.
func TestBackupFile(t *testing.T) {
	t.Parallel()
	whole := true
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/v1/backup" {
			t.Errorf("asked for %s", r.URL.Path)
		}
		w.Header().Set("Content-Length", "8")
		_, _ = w.Write([]byte("a backup")[:map[bool]int{true: 8, false: 5}[whole]])
	}))
	defer s.Close()
	name := filepath.Join(t.TempDir(), "b")
	backUp := func() outcome {
		return command{args: []string{"backup", "-o", name, "--admin-url", s.URL}}.run(t.Context())
	}
	if got := backUp(); got != (outcome{0, name + ": 8 bytes\n", ""}) {
		t.Errorf("%+v", got)
	}
	whole = false
	if got := backUp(); got.status != 1 {
		t.Errorf("an interrupted backup: %+v", got)
	}
	raw, err := os.ReadFile(name)
	info, _ := os.Stat(name)
	if err != nil || string(raw) != "a backup" || info.Mode() != 0o600 {
		t.Errorf("%q, %v, %v", raw, info.Mode(), err)
	}
	whole = true
	link := filepath.Join(t.TempDir(), "newest")
	if err := os.Symlink(name, link); err != nil {
		t.Fatal(err)
	}
	if got := (command{args: []string{"backup", "-o", link, "--admin-url", s.URL}}).run(t.Context()); got.status != 0 {
		t.Errorf("through a link: %+v", got)
	}
	if to, err := os.Readlink(link); err != nil || to != name {
		t.Errorf("the link leads to %q: %v", to, err)
	}
	if got := (command{args: []string{"backup", "-o", t.TempDir(), "--admin-url", s.URL}}).run(t.Context()); got.status != 1 || !strings.Contains(got.err, "is a directory") {
		t.Errorf("to a directory: %+v", got)
	}
	pipe := filepath.Join(t.TempDir(), "pipe")
	if err := syscall.Mkfifo(pipe, 0o600); err != nil {
		t.Fatal(err)
	}
	read := make(chan string)
	go func() {
		raw, _ := os.ReadFile(pipe)
		read <- string(raw)
	}()
	if got := (command{args: []string{"backup", "-o", pipe, "--admin-url", s.URL}}).run(t.Context()); got.status != 0 || <-read != "a backup" {
		t.Errorf("to a pipe: %+v", got)
	}
	if left, _ := filepath.Glob(name + ".*"); len(left) > 0 {
		t.Errorf("left behind: %v", left)
	}
}

func TestStatusShowsExpiredCertificates(t *testing.T) {
	t.Parallel()
	responses := map[string]string{
		"/v1/cluster": clusterResponse,
		"/v1/overview": `{"now":1767323046,"certificates":[{"use":"clients","names":["old.example"],"endsAt":1767323045,"nodes":["n1"]},` +
			`{"use":"backend","domain":"shop","names":["soon.example"],"endsAt":1767409445,"nodes":["n1","n2"]}]}`,
	}
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = w.Write([]byte(cmp.Or(responses[r.URL.Path], "[]")))
	}))
	defer s.Close()
	const want = "\n\nCERTIFICATE   STATE         VALID UNTIL           USE           NODES\n" +
		"old.example   expired       2026-01-02T03:04:05Z  clients       n1\n" +
		"soon.example  expires soon  2026-01-03T03:04:05Z  backend shop  n1, n2\n\nNo quota"
	if got := (command{args: []string{"status", "--admin-url", s.URL}}).run(t.Context()); !strings.Contains(got.out, want) {
		t.Errorf("got %+v\nwant %s", got, want)
	}
	if got := (command{args: []string{"status", "--json", "--admin-url", s.URL}}).run(t.Context()); !strings.Contains(got.out, `"expired":true`) {
		t.Errorf("got %+v", got)
	}
}

func TestStatusWithoutQuorum(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 3)
	c.Nodes[1].Kill()
	c.Nodes[2].Kill()
	status := func(more ...string) outcome {
		return command{args: append([]string{"status", "--admin-url", c.Nodes[0].AdminURL()}, more...)}.run(t.Context())
	}
	var got outcome
	poll.Until(t, "the node has no leader", func() error {
		got = status()
		return poll.Contains(got.out, "NO KNOWN LEADER")
	})
	if got.status != 1 || strings.Count(got.out, "UNREACHABLE") != 2 || strings.Contains(got.out, "0 APIs") ||
		!strings.Contains(got.err, "1 of 3 voters, but a quorum needs 2") || !strings.Contains(got.err, "tollgate recover") {
		t.Errorf("got %+v", got)
	}
	if got := status("--json"); got.status != 1 || strings.Count(got.out, `"reachable":false`) != 2 {
		t.Errorf("got %+v", got)
	}
}
