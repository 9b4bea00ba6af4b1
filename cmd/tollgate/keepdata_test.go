package main

import (
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/tollgate/tollgate/store/testutil/poll"
)

// keptFiles is the input for a release's cluster, covering every kind of data. Only year-long windows count
// requests, because shorter ones would change over time.
var keptFiles = map[string]string{
	"shop.yaml": `
swagger: "2.0"
info: {title: Shop, version: "1"}
basePath: /shop
schemes: [http]
paths:
  /items:
    get:
      x-toastcloud-apigw:
        plugins:
          MOCK: {statusCode: 200, headers: {}, body: ok}
          ENDPOINT_USAGE_QUOTA: {usageQuotaBeans: [{maxUsageQuota: 50, resetTimeSeconds: 31536000}]}
x-toastcloud-apigw:
  plugins:
    API_KEY: {}
    HTTP_PROXY: {url: "http://127.0.0.1:9"}
    CONCURRENCY: {limits: [{max: 8, by: consumer, plans: {team: 32}, waitMillis: 2000}]}
    USAGE_QUOTA:
      usageQuotaBeans:
        - {maxUsageQuota: 100, resetTimeSeconds: 31536000, by: ip}
        - {maxUsageQuota: 1000000, resetTimeSeconds: 31536000, by: consumer, plans: {team: 5000000}, alertPercent: [80, 100]}
`,
	"quiet.yaml": `
swagger: "2.0"
info: {title: Quiet, version: "1"}
basePath: /quiet
schemes: [http]
paths: {/**: {get: {}}}
x-toastcloud-apigw:
  plugins:
    HMAC: {secretKey: c2hvcA==, clockSkew: 60}
    HTTP_PROXY: {url: "http://127.0.0.1:9"}
    USAGE_QUOTA: {usageQuotaBeans: [{maxUsageQuota: 1000, period: {unit: month, timeZone: Asia/Seoul}, by: ip}]}
`,
	"partners.yaml": `
product: partners
title: Partner APIs
apis: [shop, "orders-*"]
passLabels: [organisation]
quotas:
  - {maxUsageQuota: 3000, resetTimeSeconds: 31536000, by: consumer, plans: {team: 50000}}
  - {meter: true, period: {unit: day, timeZone: UTC}, by: consumer}
  - {maxUsageQuota: 2000000, resetTimeSeconds: 31536000, by: "label:organisation"}
`,
	"limits.yaml": `
domain: edge
descriptors:
  - key: user
    rate_limit: {unit: year, requests_per_unit: 20}
`,
	"native.yaml": `
apis:
  tools:
    backend: ${env:BACKEND}
    auth: {apiKey: {bearer: true}}
    limits: {max: 600, per: m, burst: 100}
    routes:
      /mcp: {mcp: {tools: {search: {cost: 2, limits: 100/365d by consumer}, export_*: {serve: false}}}}
      /**: {serve: false}
  llm:
    auth: {apiKey: {bearer: true}}
    backend:
      balance: inOrder
      targets:
        - {name: committed, url: "${env:BACKEND}/a", models: large-*, limits: 20/365d, requestHeaders: {Api-Key: first}}
        - {name: spare, url: "${env:BACKEND}/b", models: {large-2: vendor}, limits: 1000/365d}
    routes:
      POST /chat: {cost: {reserve: 10, charge: /used}}
      /**: {serve: false}
products:
  agents:
    apis: [tools, llm]
    prepaid: true
    usagePath: /usage
    limits: {max: 10, per: 365d, by: consumer, then: prepaid, except: tools}
`,
	"customers.csv": "id,name,plan,key,label:organisation\nacme,Acme Inc.,team,4f1c0e5d2b7a4c03,acme-inc\nkim,Kim,,77a1d0c2b94e4f6e,\n",
}

// keepData runs three nodes of a release, and saves their data and admin API responses.
func keepData(t *testing.T) {
	dir, files := t.TempDir(), t.TempDir()
	for name, text := range keptFiles {
		if err := os.WriteFile(filepath.Join(files, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	c := runIn(t, dir, *releasedBinary)
	leader := c.all[0]
	backend := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, `{"used":7}`) }))
	defer backend.Close()
	run := func(args ...string) string {
		t.Helper()
		cmd := exec.Command(*releasedBinary, append(args, "--admin-url", "http://"+leader.admin)...)
		cmd.Dir, cmd.Env = files, append(os.Environ(), "BACKEND="+backend.URL)
		cmd.Stderr = t.Output()
		out, err := cmd.Output()
		if err != nil {
			t.Fatalf("%v: %v\n%s", args, err, out)
		}
		return string(out)
	}
	run("import", "--deploy", "shop.yaml")
	run("import", "--deploy", "quiet.yaml")
	run("import", "--deploy", "partners.yaml")
	run("ratelimit", "apply", "-f", "limits.yaml")
	run("consumers", "import", "partners", "customers.csv")
	run("consumers", "put", "shop", "lee", "--plan", "team")
	own := strings.TrimSpace(run("keys", "add", "shop", "lee"))
	send := func(i int, method, path, key, body string) {
		t.Helper()
		poll.Until(t, path+" is served", func() error {
			req, err := http.NewRequest(method, "http://"+c.all[i%2].listen+path, strings.NewReader(body))
			if err != nil {
				t.Fatal(err)
			}
			req.Header.Set("X-Api-Key", key)
			resp, err := patient.Do(req)
			if err != nil {
				return err
			}
			defer resp.Body.Close()
			return poll.Equal(resp.StatusCode, http.StatusOK)
		})
	}
	for i := range 30 {
		send(i, "GET", "/shop/items", []string{own, "4f1c0e5d2b7a4c03", "77a1d0c2b94e4f6e"}[i%3], "")
	}
	run("apply", "-f", "native.yaml")
	run("consumers", "put", "agents", "bot")
	run("balance", "add", "agents", "bot", "500", "--id", "invoice-1")
	expiring := strings.TrimSpace(run("keys", "add", "agents", "bot", "--expires", "2126-01-01"))
	for i := range 4 {
		send(i, "POST", "/tools/mcp", expiring, `{"jsonrpc":"2.0","id":1,"method":"tools/call","params":{"name":"search"}}`)
		send(i, "POST", "/llm/chat", expiring, `{"model":"large-2"}`)
	}
	for _, caller := range []string{"acme", "kim"} { // produces usage records
		run("quota", "reset", "partners", "--window", "day", "--by", "consumer", "--caller", caller)
	}
	poll.Until(t, "the use is recorded", func() error {
		used := run("usage", "partners", "--by", "consumer")
		return poll.That(strings.Contains(used, "acme") && strings.Contains(used, "kim"), used)
	})

	r := &released{t: t, nodes: c.all, moved: map[string]string{}}
	for _, p := range c.all {
		for _, addr := range []string{p.listen, p.admin, p.peers} {
			r.moved[addr] = addr
		}
	}
	var state map[string]any
	poll.Until(t, "no node holds units", func() error {
		before := state
		state = r.state()
		time.Sleep(time.Second)
		return poll.That(before != nil && reflect.DeepEqual(before, state), before, state)
	})
	delete(state, "usage agents") // the balance's payments are recorded once their calendar window ends
	to := filepath.Join("testdata/released", *releasedName+"-everything")
	run("backup", "-o", "kept.backup") // a backup has the format of a snapshot, whereas the directories have only a log
	backup, err := os.ReadFile(filepath.Join(files, "kept.backup"))
	if err == nil {
		err = os.WriteFile(to+".backup", backup, 0o644)
	}
	if err != nil {
		t.Fatal(err)
	}
	for _, p := range c.all {
		p.run.Kill()
		<-p.run.Done()
	}
	text, err := json.MarshalIndent(state, "", " ")
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(to+".json", append(text, '\n'), 0o644); err != nil {
		t.Fatal(err)
	}
	pack(t, dir, to+".tgz")
}

// pack archives the data directories in dir, without the nodes' output.
func pack(t *testing.T, dir, archive string) {
	t.Helper()
	if out, err := exec.Command("tar", "-czf", archive, "--exclude", "n?.log", "-C", dir, ".").CombinedOutput(); err != nil {
		t.Fatalf("tar: %v\n%s", err, out)
	}
}
