package main

import (
	"encoding/base64"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"maps"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/tollgate/tollgate/cmd/cli"
	"github.com/tollgate/tollgate/node"
	"github.com/tollgate/tollgate/node/nodetest"
	"github.com/tollgate/tollgate/node/nodetest/program"
	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

var (
	releasedBinary = flag.String("released.binary", "", "write testdata/released/NAME.txt from this binary of a release")
	releasedName   = flag.String("released.name", "", "the release's name")
)

// TestNothingGoes checks backward compatibility: every released command, flag, environment variable, admin
// route, field, error code, metric and label must still exist. "make release" generates testdata/released/*.txt
// from each release's binary, except for the error codes, which come from its source.
func TestNothingGoes(t *testing.T) {
	if *releasedBinary != "" {
		text := strings.Join(surfaceOf(t, *releasedBinary), "\n") + "\n"
		if err := os.WriteFile("testdata/released/"+*releasedName+".txt", []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
		return
	}
	binary := program.Path(t)
	have := map[string]bool{}
	for _, line := range surfaceOf(t, binary) {
		have[line] = true
	}
	lists, err := filepath.Glob("testdata/released/*.txt")
	if err != nil || len(lists) < 2 {
		t.Fatalf("%d lists, %v", len(lists), err)
	}
	for _, list := range lists {
		raw, err := os.ReadFile(list)
		if err != nil {
			t.Fatal(err)
		}
		for line := range strings.Lines(string(raw)) {
			line = strings.TrimSpace(line)
			if !have[line] && !hidden(line) {
				t.Errorf("%s had, and this release lacks: %s", strings.TrimSuffix(filepath.Base(list), ".txt"), line)
			}
		}
	}
}

// hidden reports whether a command or flag is accepted even though the help omits it.
func hidden(line string) bool {
	words := strings.Fields(line)
	switch words[0] {
	case "variable":
		return slices.ContainsFunc(node.Former, func(s node.Setting) bool { return s.Env() == words[1] })
	case "command":
	default:
		return false
	}
	a := &app{Process: &cli.Process{}}
	root := a.rootCommand()
	cmd, rest, err := root.Find(slices.DeleteFunc(slices.Clone(words[1:]), func(w string) bool { return strings.HasPrefix(w, "-") }))
	if err != nil || cmd == root {
		return false
	}
	cmd.InitDefaultHelpFlag()
	last := words[len(words)-1]
	return cmd.DisableFlagParsing || len(rest) == 0 && (!strings.HasPrefix(last, "--") || cmd.Flags().Lookup(last[2:]) != nil)
}

// surfaceOf lists a binary's public surface, one item per line.
func surfaceOf(t *testing.T, binary string) []string {
	t.Helper()
	lines := map[string]bool{}
	add := func(format string, args ...any) { lines[fmt.Sprintf(format, args...)] = true }
	commandsOf(t, binary, nil, add)
	for line := range maps.Clone(lines) { // every node setting has a variable
		if name, ok := strings.CutPrefix(line, "command node --"); ok && name != "help" && name != flagCheck {
			add("variable %s%s", node.EnvPrefix, strings.ToUpper(strings.ReplaceAll(name, "-", "_")))
		}
	}

	p := &process{t: t, id: "n1", listen: nodetest.FreeAddr(t), admin: nodetest.FreeAddr(t), peers: nodetest.FreeAddr(t), binary: binary}
	dir := t.TempDir()
	p.log = filepath.Join(dir, "log")
	p.args = []string{"node", "--id", p.id, "--data-dir", filepath.Join(dir, "n1"), "--listen", p.listen, "--admin", p.admin, "--cluster", p.peers, "--bootstrap", "--disk-timeout", "1m", "--quota-wait", "20s"}
	p.start()
	t.Cleanup(p.run.Kill)
	poll.Until(t, "the node is ready", p.ready)
	for _, call := range adminCalls {
		method, path, _ := strings.Cut(call[0], " ")
		var response fetched
		poll.Until(t, call[0]+" gets a response", func() error {
			var err error
			if response, err = fetch(patient, method, p.admin, path, call[1]); err != nil {
				t.Fatalf("%s: %v", call[0], err)
			}
			if binary == *releasedBinary {
				return nil
			}
			ok := !strings.Contains(path, "holders=true") || strings.Contains(response.body, `"holders":{"`)
			if !ok {
				_, _ = fetch(patient, "GET", p.listen, "/shop/down", "") // makes the node hold a lease
			}
			counted := !strings.HasSuffix(path, "/stats") || strings.Contains(response.body, `"40000":`) // the last request is counted just after its response
			return poll.That(ok && counted && response.status != http.StatusServiceUnavailable, ok, counted, response)
		})
		if strings.Contains(response.body, "no such call") || strings.Contains(response.body, `"path":"?`) {
			continue // added in a later release
		}
		var body any
		if json.Unmarshal([]byte(response.body), &body) != nil {
			add("answer %s %d", call[0], response.status)
			continue
		}
		for _, field := range fieldsOf("", body) {
			add("answer %s %d %s", call[0], response.status, field)
		}
		if path == "/v1/domains?deploy=true" {
			callClients(t, p, add)
		}
	}
	metricsOf(t, p, add)
	return slices.Sorted(maps.Keys(lines))
}

var (
	commandLine = regexp.MustCompile(`(?m)^  ([a-z]+) +\S`)
	notCommands = regexp.MustCompile(`(?m)^(Usage|Aliases|Examples):\n(  .*\n)*`)
	flagLine    = regexp.MustCompile(`(?m)^ +(?:-[a-z], )?--([a-z0-9-]+)`)
)

// commandsOf reads the commands and their flags from the help.
func commandsOf(t *testing.T, binary string, path []string, add func(string, ...any)) {
	t.Helper()
	help, err := exec.Command(binary, append(slices.Clone(path), "--help")...).Output()
	if err != nil {
		t.Fatalf("%v --help: %v", path, err)
	}
	name := strings.Join(append([]string{"command"}, path...), " ")
	list, flags, _ := strings.Cut(string(help), "\nFlags:\n")
	for _, found := range flagLine.FindAllStringSubmatch(flags, -1) {
		add("%s --%s", name, found[1])
	}
	list = notCommands.ReplaceAllString(list[strings.Index(list, "Usage:\n"):], "")
	for _, found := range commandLine.FindAllStringSubmatch(list, -1) {
		if found[1] != "help" {
			add("%s %s", name, found[1])
			commandsOf(t, binary, append(slices.Clone(path), found[1]), add)
		}
	}
}

const surfaceDocument = `{"swagger":"2.0","info":{"title":"Shop","version":"1"},"basePath":"/shop","schemes":["http"],
	"paths":{"/mock":{"get":{"x-toastcloud-apigw":{"plugins":{"MOCK":{"statusCode":200,"headers":{},"body":"ok"},
		"ENDPOINT_USAGE_QUOTA":{"usageQuotaBeans":[{"maxUsageQuota":1,"resetTimeSeconds":3600}]}}}}},"/down":{"get":{}}},
	"x-toastcloud-apigw":{"plugins":{"HTTP_PROXY":{"url":"http://127.0.0.1:1"},"USAGE_QUOTA":{"usageQuotaBeans":[{"maxUsageQuota":1000000,"resetTimeSeconds":3600}]}}}}`

const surfaceProduct = `{"product":"partners","title":"Partners","apis":["shop"],"quotas":[{"maxUsageQuota":5,"period":{"unit":"day","timeZone":"UTC"},"by":"consumer","plans":{"team":50}}]}`

const surfaceNative = `{"apis":{"chat":{"auth":"apiKey","routes":{"/**":{"serve":true}},
	"backend":{"targets":[{"name":"a","url":"http://127.0.0.1:1","models":"large-*","limits":"100/day"}]}}}}`

const surfacePrepaid = `{"products":{"credits":{"apis":"chat","prepaid":true}}}`

// adminCalls lists admin requests and their bodies, in order.
var adminCalls = [][2]string{
	{"GET /healthz"},
	{"GET /readyz"},
	{"GET /v1/cluster"},
	{"GET /v1/cluster?clocks=true"},
	{"GET /v1/cluster/self"},
	{"GET /v1/whoami"},
	{"POST /v1/domains?dryRun=true", surfaceDocument},
	{"POST /v1/domains?deploy=true", surfaceDocument},
	{"POST /v1/domains", `{"swagger":"2.0"}`},
	{"PUT /v1/domains/shop", surfaceDocument},
	{"GET /v1/domains"},
	{"GET /v1/domains/shop"},
	{"GET /v1/domains/shop?deployed=true&secrets=true"},
	{"GET /v1/domains/none"},
	{"POST /v1/domains/shop/deploy"},
	{"POST /v1/domains/shop/clone", `{"key":"copy","name":"Copy"}`},
	{"GET /v1/domains/shop/diff"},
	{"GET /v1/domains/shop/quota"},
	{"GET /v1/domains/shop/quota?top=3&holders=true"},
	{"GET /v1/domains/shop/stats"},
	{"GET /v1/domains/shop/revisions"},
	{"GET /v1/domains/shop/revisions/1"},
	{"POST /v1/domains/shop/quota/adjust", `{"window":3600,"add":1}`},
	{"POST /v1/domains/shop/quota/reset", `{"window":3600}`},
	{"PUT /v1/domains/shop/consumers/kim", `{"name":"Kim","plan":"pro"}`},
	{"POST /v1/domains/shop/consumers/kim/keys"},
	{"GET /v1/domains/shop/consumers"},
	{"GET /v1/domains/shop/consumers/kim"},
	{"DELETE /v1/domains/shop/consumers/kim"},
	{"POST /v1/domains/shop/quota/reset", `{"endpoint":"GET /mock","window":3600}`}, // otherwise the explanation stops at the quota
	{"POST /v1/explain", `{"method":"GET","url":"/shop/mock"}`},
	{"POST /v1/domains", surfaceProduct},
	{"POST /v1/domains/partners/deploy"},
	{"GET /v1/products"},
	{"GET /v1/domains/partners"},
	{"PUT /v1/domains/partners/consumers/acme", `{"name":"Acme","plan":"team","labels":{"organisation":"acme"}}`},
	{"PUT /v1/domains/shop/consumers/lee", `{"name":"Lee"}`},
	{"POST /v1/domains/partners/consumers", `{"consumers":[{"id":"kim","name":"Kim","sha256":[]}]}`},
	{"POST /v1/domains/shop/move", `{"to":"partners"}`},
	{"GET /v1/domains/partners/consumers?search=a"},
	{"GET /v1/domains/partners/quota?caller=acme"},
	{"GET /v1/usage?domain=partners"},
	{"GET /v1/usage"},
	{"POST /v1/apis?deploy=true", surfaceNative},
	{"POST /v1/apis?deploy=true", surfacePrepaid},
	{"GET /v1/apis"},
	{"GET /v1/apis/chat/quota"},
	{"PUT /v1/apis/credits/consumers/acme", `{"name":"Acme"}`},
	{"POST /v1/apis/credits/consumers/acme/keys", `{"expires":"2126-01-01T00:00:00Z"}`},
	{"POST /v1/apis/credits/consumers/acme/keys/rotate", `{"overlap":"7d"}`},
	{"POST /v1/apis/credits/consumers/acme/balance", `{"id":"first","amount":5}`},
	{"GET /v1/apis/credits/consumers/acme/balance"},
	{"GET /v1/apis/credits/balances"},
	{"POST /v1/apis/credits/quota/refund", `{"caps":true}`},
	{"POST /v1/apis/credits/balances/refund"},
	{"POST /v1/apis/credits/consumers/acme/balance/refund"},
	{"GET /v1/secrets"},
	{"PUT /v1/secrets/a", `{"value":"x"}`},
	{"DELETE /v1/secrets/a"},
	{"GET /v1/regions"},
	{"DELETE /v1/regions/ap"},
	{"GET /v1/overview"},
	{"GET /v1/certificates"},
	{"GET /v1/events/recent"},
	{"GET /v1/audit"},
	{"POST /v1/cluster/transfer", `{"id":"n9"}`},
	{"POST /v1/cluster/leave", `{"id":"n9"}`},
	{"POST /v1/cluster/join", `{"id":"n9"}`},
	{"DELETE /v1/domains/copy"},
	{"DELETE /v1/domains/copy?confirm=copy"},
	{"POST /v1/apis/partners/quota/set", `{"by":"consumer","caller":"acme","window":"day","max":7}`},
	{"GET /v1/apis/partners/consumers/acme/status"},
	{"POST /v1/apis/partners/quota/unset", `{"by":"consumer","caller":"acme"}`},
	{"GET /v1/apis/credits/consumers/acme/status"},
	{"GET /v1/apis/credits/statement"},
	{"GET /v1/apis/chat/summary"},
	{"GET /v1/consumers?search=acme"},
	{"POST /v1/apply?dryRun=true", `{"documents":[{"content":"` + base64.StdEncoding.EncodeToString([]byte(surfacePrepaid)) + `"}]}`},
	{"POST /v1/restore", "x"},
	{"GET /console/"},
}

// fieldsOf lists the fields of a JSON value with their types.
func fieldsOf(at string, value any) (list []string) {
	switch v := value.(type) {
	case map[string]any:
		for key, inner := range v {
			list = append(list, fieldsOf(at+"."+key, inner)...)
		}
	case []any:
		for _, inner := range v {
			list = append(list, fieldsOf(at+"[]", inner)...)
		}
	case nil:
		list = []string{at}
	default:
		list = []string{fmt.Sprintf("%s %T", at, v)}
	}
	if at == ".header" { // an error's code is part of the surface
		list = append(list, fmt.Sprint("resultCode ", value.(map[string]any)["resultCode"]))
	}
	return list
}

// callClients sends client requests with various outcomes, so that their metrics appear.
func callClients(t *testing.T, p *process, add func(string, ...any)) {
	t.Helper()
	for _, path := range []string{"/shop/mock", "/shop/mock", "/shop/none", "/none", "/shop/down", "/shop/../x"} {
		response, err := fetch(patient, "GET", p.listen, path, "")
		if err != nil {
			t.Fatal(err)
		}
		var rejection struct{ Header struct{ ResultCode int } }
		_ = json.Unmarshal([]byte(response.body), &rejection) // a 200 has no error body
		add("call GET %s %d %d", path, response.status, rejection.Header.ResultCode)
	}
	for _, code := range apierror.Codes { // a release is built from this checkout too
		add("code %d", code)
	}
}

var metricLine = regexp.MustCompile(`(?m)^(tollgate_\w+)(?:\{(.*)\})? `)

// metricsOf lists the metrics with their labels.
func metricsOf(t *testing.T, p *process, add func(string, ...any)) {
	t.Helper()
	resp, err := http.Get("http://" + p.admin + "/metrics")
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	label := regexp.MustCompile(`(\w+)="(?:[^"\\]|\\.)*"`)
	for _, found := range metricLine.FindAllStringSubmatch(string(text), -1) {
		add("metric %s", found[1])
		for _, l := range label.FindAllStringSubmatch(found[2], -1) {
			add("metric %s{%s}", found[1], l[1])
		}
	}
}
