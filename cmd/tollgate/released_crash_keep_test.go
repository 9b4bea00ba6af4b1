package main

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

// crashConfig is deployed once before the snapshot and once after it, with the phase's name instead of each @.
const crashConfig = `
apis:
  geo-@:
    backend: ${env:BACKEND}
    auth: apiKey
    routes: {GET /read: {scopes: read, respond: {body: ok}}, GET /export: {scopes: export, respond: {body: ok}}}
  chat-@:
    backend: {url: "${env:BACKEND}", timeout: 10m}
    auth: apiKey
    routes: {GET /hold/small: {cost: {reserve: 100, statuses: 2xx}}, GET /hold/large: {cost: 150}}
  search-@: {backend: "${env:BACKEND}", auth: apiKey, cost: 7}
  old-@: {backend: "${env:BACKEND}", auth: apiKey, limits: 100/365d by consumer}
  ai-@:
    auth: apiKey
    limits: $50/365d by consumer
    llm:
      providers: [{type: openai, url: "${env:BACKEND}/v1"}]
      prices: {large: {input: 1.25, output: 10, maxOutput: 1000}}
  tail-@:
    backend: ${env:BACKEND}
    limits: {max: 100000, per: 365d, by: "header:X-Api-Key", statuses: 2xx}
    routes:
      GET /a: {limits: {max: 100, per: s, burst: 100, by: "header:X-Api-Key"}}
products:
  maps-@:
    apis: geo-@
    exclusive: true
    scopes: read
    limits:
      - {max: ${env:QUOTA}, per: 365d, by: consumer, statuses: 2xx}
      - 50/365d by key
      - {max: 100, per: s, by: consumer, wait: 1s}
    plans: {pro: {scopes: export, limits: unlimited/365d by consumer}}
  held-@:
    apis: chat-@
    prepaid: true
    limits: {max: 100, per: 365d, by: consumer, then: prepaid}
  paid-@:
    apis: search-@
    prepaid: true
    limits: {max: unlimited, per: "${env:PERIOD}", by: consumer}
  moved-@: {apis: old-@}
`

// crashRecorder builds a crashBaseline while it drives a release's cluster. Node n1 receives the admin requests and
// those that finish, n2 holds reservations and bulk leases until the end, and n3 crashes once in each phase.
type crashRecorder struct {
	*processes
	want  crashBaseline
	files string
	// backend responds at once, except that it holds requests below /hold, which it counts in holding.
	backend *httptest.Server
	holding atomic.Int64
	// phase is the current phase's name, which replaces each @ in commands and probes.
	phase string
	// clients tracks the background requests, which end once stop is closed and the nodes are gone.
	clients sync.WaitGroup
	stop    chan struct{}
}

// keepCrashed saves the data of a cluster that is killed under load. Each kind of state is created twice, so that the
// archive has it both in a snapshot and in the log after that.
func keepCrashed(t *testing.T) {
	dir := t.TempDir()
	r := &crashRecorder{processes: runIn(t, dir, *releasedBinary), files: t.TempDir(), stop: make(chan struct{})}
	r.backend = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		if strings.HasPrefix(req.URL.Path, "/hold/") {
			r.holding.Add(1)
			<-r.stop
		}
		w.Header().Set("Content-Type", "application/json")
		_, _ = io.WriteString(w, `{"usage":{"prompt_tokens":8,"completion_tokens":100}}`)
	}))
	crash := sync.OnceFunc(func() {
		for _, i := range []int{1, 2, 0} { // the holder goes first, so that it can't return anything
			r.all[i].kill()
		}
		close(r.stop)
		r.clients.Wait()
		r.backend.Close()
	})
	defer crash()

	r.populate("early")
	r.forceSnapshot()
	snapshot := r.metric(r.all[0], "tollgate_raft_snapshot_index")
	r.populate("late")
	for _, c := range r.want.Rejections {
		poll.Until(t, "the rejections are on disk", func() error {
			return poll.Equal(c.read(t, dir, time.Now()), c.Count)
		})
	}
	if r.metric(r.all[0], "tollgate_raft_snapshot_index") != snapshot {
		t.Fatal("a second snapshot has replaced the log of the late phase")
	}
	to, err := filepath.Abs(filepath.Join("testdata/released", *releasedName+"-crashed"))
	if err != nil {
		t.Fatal(err)
	}
	r.run("backup -o kept.backup")
	r.awaitBulkLeases(r.all[1], 4) // the backup has recalled them
	crash()

	for _, p := range r.all {
		<-p.run.Done()
		r.want.Members = append(r.want.Members, map[string]any{"id": p.id, "proxyAddress": p.listen, "adminAddress": p.admin, "clusterAddress": p.peers})
	}
	backup, err := os.ReadFile(filepath.Join(r.files, "kept.backup"))
	if err != nil {
		t.Fatal(err)
	}
	text, err := json.MarshalIndent(r.want, "", " ")
	if err != nil {
		t.Fatal(err)
	}
	for suffix, content := range map[string][]byte{".backup": backup, ".json": append(text, '\n')} {
		if err := os.WriteFile(to+suffix, content, 0o644); err != nil {
			t.Fatal(err)
		}
	}
	pack(t, dir, to+".tgz")
	checkCrashed(t, *releasedBinary, to) // the release itself must pass
}

// populate creates every kind of state once.
func (r *crashRecorder) populate(phase string) {
	r.phase = phase
	r.apply("1000", "day")
	r.addLimitsAndKeys()
	r.addNamesake()
	r.addSpending()
	r.addPrepaidUsage()
	r.addLosses()
}

// apply deploys crashConfig as one change set.
func (r *crashRecorder) apply(quota, period string) {
	text := strings.NewReplacer("@", r.phase, "${env:QUOTA}", quota, "${env:PERIOD}", period).Replace(crashConfig)
	if err := os.WriteFile(filepath.Join(r.files, "tollgate.yaml"), []byte(text), 0o600); err != nil {
		r.t.Fatal(err)
	}
	r.run("apply -f tollgate.yaml")
}

// addLimitsAndKeys creates an individual limit, a key with a name, a scope and a budget, and the audit entries and
// rejections that go with them.
func (r *crashRecorder) addLimitsAndKeys() {
	r.run("consumers put maps-@ acme --create-only --label team=red")
	r.run("consumers put maps-@ acme --plan pro --label team=blue")
	r.expectProbe(probe{Request: "GET /v1/audit?consumer=acme", Only: afterRestart}, `[{"domain":"maps-@","changes":[{"field":"plan","old":"","new":"pro"},{"old":"red","new":"blue"}]}]`)
	old := r.run("keys add maps-@ acme --name nightly --budget 2 --scope read")
	r.request("GET /geo-@/read", old, http.StatusOK)
	key := r.run("keys rotate maps-@ acme --overlap 1s --expires 2126-01-01 --key " + old[:11])
	r.request("GET /geo-@/read", key, http.StatusOK)
	r.request("GET /geo-@/export", key, http.StatusForbidden)
	r.want.Rejections = append(r.want.Rejections, rejectionCount{"n1", "maps-" + r.phase, "acme", 40302, 1})
	r.run("quota set maps-@ --by key 40/365d --caller " + key[:11])
	r.expect("GET /v1/apis/maps-@/quota?caller="+key[:11], `{"conditions":[{"by":"key","used":2,"pool":38}]}`)
	r.expect("GET /v1/apis/maps-@/consumers/acme", `{"keys":[{"prefix":"`+key[:11]+`","name":"nightly","scopes":["read"],"budget":{"units":2,"used":2}}]}`)
	r.expectProbe(probe{Request: "GET /geo-@/export", APIKey: key, Status: http.StatusForbidden}, "")
	r.expectProbe(probe{Request: "GET /geo-@/read", APIKey: key, Status: http.StatusPaymentRequired}, "")

	r.run("consumers put maps-@ kim")
	key = r.run("keys add maps-@ kim --name laptop")
	r.request("GET /geo-@/read", key, http.StatusOK)
	var kim api.Consumer
	poll.Until(r.t, "the key's use is recorded", func() error {
		_, body, _ := probe{Request: "GET /v1/apis/maps-" + r.phase + "/consumers/kim"}.send(r.all[0])
		return poll.That(json.Unmarshal(body, &kim) == nil && len(kim.Keys) == 1 && kim.Keys[0].LastUsedAt != "", body, kim)
	})
	r.expect("GET /v1/apis/maps-@/consumers/kim", `{"keys":[{"lastUsedAt":"`+kim.Keys[0].LastUsedAt+`"}]}`)
	r.run("quota set maps-@ --by consumer --caller kim 1/365d")
	r.expect("GET /v1/apis/maps-@/quota", `{"overrides":[{"by":"consumer","caller":"kim","max":1},{"by":"key","max":40}]}`)
	r.expectProbe(probe{Request: "GET /geo-@/read", APIKey: key, Status: http.StatusTooManyRequests}, "")

	r.run("consumers put maps-@ lee") // addPrepaidUsage lowers this consumer's running window
	key = r.run("keys add maps-@ lee --name server")
	r.request("GET /geo-@/read", key, http.StatusOK)
	r.run("quota reset maps-@ --window 31536000 --by key --caller " + key[:11])
	r.awaitUsage("maps-@&by=key", `{"groups":[{"keyName":"server","units":1}]}`)
	r.expect("GET /v1/apis/maps-@/quota?caller=lee", `{"conditions":[{"by":"consumer","used":1,"pool":899}]}`)
}

// addNamesake creates a consumer with the ID of one that has moved to a product, and which must be counted separately.
func (r *crashRecorder) addNamesake() {
	r.run("consumers put old-@ kim")
	key := r.run("keys add old-@ kim")
	r.request("GET /old-@/a", key, http.StatusOK)
	r.request("GET /old-@/a", key, http.StatusOK)
	probe{Request: "POST /v1/apis/old-" + r.phase + "/move", Body: `{"to":"moved-` + r.phase + `"}`}.await(r.t, r.all[0])
	r.run("consumers put old-@ kim")
	r.request("GET /old-@/a", r.run("keys add old-@ kim"), http.StatusOK)
	r.expect("GET /v1/apis/old-@/quota?caller=kim", `{"conditions":[{"by":"consumer","used":1}]}`)
}

// addSpending charges an LLM request to a limit in dollars.
func (r *crashRecorder) addSpending() {
	r.run("consumers put ai-@ ana")
	chat := probe{Request: "POST /ai-" + r.phase + "/v1/chat/completions", APIKey: r.run("keys add ai-@ ana"), Body: `{"model":"large","messages":[]}`}
	chat.await(r.t, r.all[0])
	r.expect("GET /v1/apis/ai-@/quota?caller=ana", `{"conditions":[{"used":1010,"maxUsageQuota":50000000,"unit":"microdollar"}]}`)
}

// addPrepaidUsage records what a balance has paid, and leaves the top-up ID of a deleted consumer behind.
func (r *crashRecorder) addPrepaidUsage() {
	r.run("consumers put paid-@ acme")
	r.run("balance add paid-@ acme 500 --id invoice-1")
	key := r.run("keys add paid-@ acme")
	for range 3 {
		r.request("GET /search-@/a", key, http.StatusOK)
	}
	r.expect("GET /v1/apis/paid-@/consumers/acme/balance", `{"added":500,"paid":21,"balance":479}`)
	r.expectProbe(probe{Request: "GET /v1/audit?consumer=acme", Only: afterRestart}, `[{"domain":"paid-@","topUpId":"invoice-1","amount":500}]`)
	r.apply("900", "h") // a new period ends the balance's window, which is then recorded
	r.awaitUsage("paid-@&by=consumer", `{"groups":[{"key":"acme","prepaid":21}]}`)

	r.run("consumers put paid-@ gone")
	r.run("balance add paid-@ gone 5 --id invoice-2")
	probe{Request: "POST /v1/apis/paid-" + r.phase + "/consumers/gone/balance", Body: `{"id":"undo","amount":-5}`}.await(r.t, r.all[0])
	probe{Request: "DELETE /v1/apis/paid-" + r.phase + "/consumers/gone"}.await(r.t, r.all[0])
	r.run("consumers put paid-@ gone")
	again := probe{Request: "POST /v1/apis/paid-@/consumers/gone/balance", Body: `{"id":"invoice-2","amount":5}`}
	r.expectProbe(again, `{"repeated":true,"balance":0}`)
}

// addLosses crashes n3 while it has reservations and bulk leases, and refunds one consumer. It then leaves the same
// open at n2, which the final crash loses.
func (r *crashRecorder) addLosses() {
	holder, victim := r.all[1], r.all[2]
	r.reserve(victim, "lost")
	r.reserve(victim, "refunded")
	r.request("GET /tail-@/a", "quiet", http.StatusOK)
	r.sendLongTail(victim)
	r.awaitBulkLeases(victim, 2) // one on the quota, and one on the bucket
	victim.kill()
	<-victim.run.Done()
	victim.start()
	r.settle(r.all...)
	const lost = `{"added":500,"paid":0,"reserved":0,"lost":150,"lostAllowance":100,"balance":350}`
	for _, consumer := range []string{"lost", "refunded"} {
		r.probe(probe{Request: "GET /v1/apis/held-@/consumers/" + consumer + "/balance"}, lost).await(r.t, r.all[0])
	}
	probe{Request: "POST /v1/apis/held-" + r.phase + "/consumers/refunded/balance/refund"}.await(r.t, r.all[0])
	r.expect("GET /v1/apis/held-@/consumers/lost/balance", lost)
	r.expect("GET /v1/apis/held-@/consumers/refunded/balance", `{"added":600,"lost":0,"lostAllowance":0,"balance":600,"topUps":[{"amount":100}]}`)
	r.reserve(holder, "open")
	r.expect("GET /v1/apis/held-@/consumers/open/balance", lost)
	r.expect("GET /v1/apis/held-@/consumers/open", `{"keys":[{"budget":{"units":1000,"used":250,"lost":250}}]}`)

	// Each lost bulk lease costs every caller 4 units. A backup has only the victim's, because it recalls the others.
	const quiet = "GET /v1/apis/tail-@/quota?caller=quiet"
	r.probe(probe{Request: quiet}, `{"conditions":[{"used":5,"lost":4}]}`).await(r.t, r.all[0])
	r.expectProbe(probe{Request: quiet, Only: afterRestore}, `{"conditions":[{"used":5,"lost":4}]}`)
	leases := r.metric(holder, "tollgate_quota_bulk_leases")
	r.sendLongTail(holder)
	r.awaitBulkLeases(holder, leases+2)
	r.expectProbe(probe{Request: quiet, Only: afterRestart}, `{"conditions":[{"used":9,"lost":8}]}`)
	r.expectProbe(probe{Request: "GET /tail-@/a", APIKey: "new", Status: http.StatusBadGateway}, "") // admitted, but the backend is gone
}

// reserve creates a consumer with two running requests at a node. The first holds its allowance, and the second part of
// its balance, because it costs more than the whole allowance.
func (r *crashRecorder) reserve(node *process, consumer string) {
	r.run("consumers put held-@ " + consumer)
	r.run("balance add held-@ " + consumer + " 500 --id first")
	key := r.run("keys add held-@ " + consumer + " --budget 1000")
	for _, size := range []string{"small", "large"} {
		hold := probe{Request: "GET /chat-" + r.phase + "/hold/" + size, APIKey: key}
		before := r.holding.Load()
		r.clients.Go(func() { _, _, _ = hold.send(node) }) // fails when the node is killed
		poll.Until(r.t, "the backend holds "+consumer+"'s request", func() error {
			return poll.Above(r.holding.Load(), before)
		})
	}
}

// sendLongTail keeps sending a node the requests of many rare callers, which makes it take bulk leases, until
// that process exits.
func (r *crashRecorder) sendLongTail(node *process) {
	request, exited := "GET /tail-"+r.phase+"/a", node.run.Done()
	for client := range 16 {
		r.clients.Go(func() {
			tick := time.NewTicker(50 * time.Millisecond)
			defer tick.Stop()
			for i := 0; ; i++ {
				select {
				case <-exited:
					return
				case <-tick.C:
					_, _, _ = probe{Request: request, APIKey: fmt.Sprint(client, "-", i%200)}.send(node)
				}
			}
		})
	}
}

func (r *crashRecorder) awaitBulkLeases(node *process, count float64) {
	r.t.Helper()
	poll.Until(r.t, fmt.Sprint(node.id, " holds ", count, " bulk leases"), func() error {
		return poll.AtLeast(r.metric(node, "tollgate_quota_bulk_leases"), count)
	})
}

// forceSnapshot grows the log until every node has taken a snapshot. It keeps suspending and resuming the same consumers,
// because that compresses well and, unlike renaming them, adds nothing to the usage files.
func (r *crashRecorder) forceSnapshot() {
	for round := 0; r.metric(r.all[0], "tollgate_raft_log_since_snapshot_bytes") < 9<<20 && r.metric(r.all[0], "tollgate_raft_snapshot_index") == 0; round++ {
		var rows []string
		for i := range 1000 {
			rows = append(rows, fmt.Sprintf(`{"id":"%0100d","name":"%0100d","suspended":%t}`, i, 0, round%2 == 0))
		}
		probe{Request: "POST /v1/apis/moved-early/consumers", Body: `{"consumers":[` + strings.Join(rows, ",") + `]}`}.await(r.t, r.all[0])
	}
	for _, p := range r.all {
		poll.Until(r.t, p.id+" has a snapshot", func() error {
			return poll.Above(r.metric(p, "tollgate_raft_snapshot_index"), 0)
		})
	}
	r.awaitBulkLeases(r.all[1], 2)
}

// metric returns the value of a metric without labels.
func (r *crashRecorder) metric(node *process, name string) float64 {
	r.t.Helper()
	response, err := fetch(patient, "GET", node.admin, "/metrics", "")
	if err != nil {
		r.t.Fatal(err)
	}
	_, rest, _ := strings.Cut(response.body, "\n"+name+" ")
	text, _, _ := strings.Cut(rest, "\n")
	value, err := strconv.ParseFloat(text, 64)
	if err != nil {
		r.t.Fatalf("%s: %v", name, err)
	}
	return value
}

// run runs one of the release's commands, and returns its output.
func (r *crashRecorder) run(command string) string {
	r.t.Helper()
	cmd := exec.Command(*releasedBinary, strings.Fields(strings.ReplaceAll(command, "@", r.phase))...)
	cmd.Dir, cmd.Stderr = r.files, r.t.Output()
	cmd.Env = append(os.Environ(), "BACKEND="+r.backend.URL, "TOLLGATE_ADMIN_URL=http://"+r.all[0].admin)
	out, err := cmd.Output()
	if err != nil {
		r.t.Fatalf("%s: %v\n%s", command, err, out)
	}
	return strings.TrimSpace(string(out))
}

// request sends a client's request to n1.
func (r *crashRecorder) request(request, key string, status int) {
	r.t.Helper()
	r.probe(probe{Request: request, APIKey: key, Status: status}, "").await(r.t, r.all[0])
}

// probe completes a probe with the phase's name and the JSON that it expects, if any.
func (r *crashRecorder) probe(p probe, want string) probe {
	r.t.Helper()
	p.Request = strings.ReplaceAll(p.Request, "@", r.phase)
	if want == "" {
		return p
	}
	if err := json.Unmarshal([]byte(strings.ReplaceAll(want, "@", r.phase)), &p.Want); err != nil {
		r.t.Fatal(err)
	}
	return p
}

// expectProbe adds a probe that must pass after the crash.
func (r *crashRecorder) expectProbe(p probe, want string) {
	r.want.Probes = append(r.want.Probes, r.probe(p, want))
}

func (r *crashRecorder) expect(request, want string) { r.expectProbe(probe{Request: request}, want) }

// awaitUsage waits until usage has been recorded, and expects the same report after the crash.
func (r *crashRecorder) awaitUsage(query, want string) {
	r.t.Helper()
	r.expect("GET /v1/usage?from=2026-01-01&to=2126-01-01&domain="+query, want)
	r.want.Probes[len(r.want.Probes)-1].await(r.t, r.all[0])
}
