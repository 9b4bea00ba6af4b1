package prometheus

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/tollgate/tollgate/node/nodetest"
	"github.com/tollgate/tollgate/store/testutil/needs"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

const (
	rulesFile     = "alerts.yml"
	testsFile     = "alerts_test.yml"
	dashboardFile = "../grafana/tollgate.json"
)

type rules struct {
	Groups []struct {
		Name  string
		Rules []struct {
			Alert, Expr         string
			Labels, Annotations map[string]string
		}
	}
}

func readRules(t *testing.T) (all rules) {
	t.Helper()
	raw, err := os.ReadFile(rulesFile)
	if err == nil {
		err = yaml.Unmarshal(raw, &all)
	}
	if err != nil {
		t.Fatal(err)
	}
	return all
}

type gridPos struct{ H, W, X, Y int }

type dashboard struct {
	UID, Title string
	Templating struct {
		List []struct {
			Name, Type, Definition string
		}
	}
	Panels []struct {
		ID                       int
		Type, Title, Description string
		GridPos                  gridPos
		Datasource               struct{ UID string }
		Targets                  []struct{ Expr, RefID string }
	}
}

func readDashboard(t *testing.T) (d dashboard) {
	t.Helper()
	raw, err := os.ReadFile(dashboardFile)
	if err == nil {
		err = json.Unmarshal(raw, &d)
	}
	if err != nil {
		t.Fatal(err)
	}
	return d
}

// promtool runs promtool, or ends the test if it is not installed.
func promtool(t *testing.T, args ...string) {
	t.Helper()
	tool := needs.Tool(t, "promtool")
	out, err := exec.Command(tool, args...).CombinedOutput()
	if err != nil {
		t.Errorf("promtool %s: %v\n%s", strings.Join(args, " "), err, out)
	}
}

// TestRules checks that Prometheus accepts the rules, and that each alert fires when it should and no earlier.
func TestRules(t *testing.T) {
	promtool(t, "check", "rules", rulesFile)
	promtool(t, "test", "rules", testsFile)
}

// TestRulesTested checks that each alert has a test case, a description and a severity.
func TestRulesTested(t *testing.T) {
	tests, err := os.ReadFile(testsFile)
	if err != nil {
		t.Fatal(err)
	}
	for _, g := range readRules(t).Groups {
		for _, r := range g.Rules {
			if !strings.Contains(string(tests), "  - name: "+r.Alert+"\n") {
				t.Errorf("%s has no case in %s", r.Alert, testsFile)
			}
			if !slices.Contains([]string{"critical", "warning", "info"}, r.Labels["severity"]) || r.Annotations["summary"] == "" || r.Annotations["description"] == "" {
				t.Errorf("%s: severity %q, %v", r.Alert, r.Labels["severity"], r.Annotations)
			}
		}
	}
}

// TestDashboard checks that every dashboard query is valid with Grafana's variables substituted, and that no
// two panels share a position.
func TestDashboard(t *testing.T) {
	d := readDashboard(t)
	type rule struct {
		Record string `yaml:"record"`
		Expr   string `yaml:"expr"`
	}
	var all []rule
	variables := strings.NewReplacer("$__rate_interval", "5m", "$domain", ".*", "$instance", ".*", "$job", ".*")
	ids, taken := map[int]string{}, map[[2]int]string{}
	for _, p := range d.Panels {
		if other, twice := ids[p.ID]; twice {
			t.Errorf("%s and %s have one id", p.Title, other)
		}
		ids[p.ID] = p.Title
		for x := p.GridPos.X; x < p.GridPos.X+p.GridPos.W; x++ {
			for y := p.GridPos.Y; y < p.GridPos.Y+p.GridPos.H; y++ {
				if other, ok := taken[[2]int{x, y}]; ok {
					t.Fatalf("%s lies over %s", p.Title, other)
				}
				taken[[2]int{x, y}] = p.Title
			}
		}
		if p.Type == "row" {
			continue
		}
		if len(p.Targets) == 0 || p.Description == "" || p.Datasource.UID != "${datasource}" || p.GridPos.X+p.GridPos.W > 24 {
			t.Errorf("%s: %+v", p.Title, p)
		}
		for _, q := range p.Targets {
			expr := variables.Replace(q.Expr)
			if strings.Contains(expr, "$") {
				t.Errorf("%s: an unknown variable in %s", p.Title, q.Expr)
			}
			all = append(all, rule{"a:b:c", expr})
		}
	}
	if d.UID == "" || d.Title != "Tollgate" || len(all) < 30 {
		t.Errorf("%q, %q: %d queries", d.UID, d.Title, len(all))
	}
	file := filepath.Join(t.TempDir(), "dashboard.yml")
	// Use one group per query, because promtool treats rules with the same name as duplicates.
	type group struct {
		Name  string `yaml:"name"`
		Rules []rule `yaml:"rules"`
	}
	var groups []group
	for i, r := range all {
		r.Record += strings.Repeat("x", i)
		groups = append(groups, group{r.Record, []rule{r}})
	}
	var text bytes.Buffer
	if err := yaml.NewEncoder(&text).Encode(map[string]any{"groups": groups}); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(file, text.Bytes(), 0o600); err != nil {
		t.Fatal(err)
	}
	promtool(t, "check", "rules", file)
}

var (
	metricName = regexp.MustCompile(`\b(?:tollgate|process|go)_[a-z_]+\b`)
	labelUsed  = regexp.MustCompile(`by \(([a-z, ]+)\)`)
)

// TestMetricsThere checks that a running node exports every metric and grouping label that the rules and
// dashboard use.
func TestMetricsThere(t *testing.T) {
	told := metricsOfNode(t) + metricsOfOrders(t)
	asked := map[string]string{}
	for _, g := range readRules(t).Groups {
		for _, r := range g.Rules {
			asked[r.Expr] = r.Alert
		}
	}
	d := readDashboard(t)
	for _, p := range d.Panels {
		for _, q := range p.Targets {
			asked[q.Expr] = p.Title
		}
	}
	for _, v := range d.Templating.List {
		asked[v.Definition] = "variable " + v.Name
	}
	for expr, who := range asked {
		names := metricName.FindAllString(expr, -1)
		if len(names) == 0 && expr != "" && !strings.HasPrefix(expr, "up{") {
			t.Errorf("%s asks for nothing: %s", who, expr)
		}
		for _, name := range names {
			samples := regexp.MustCompile(`(?m)^` + name + `(\{.*\})? .*$`).FindString(told)
			if samples == "" {
				t.Errorf("%s: a node has no %s", who, name)
			}
		}
		for _, m := range labelUsed.FindAllStringSubmatch(expr, -1) {
			for label := range strings.SplitSeq(m[1], ",") {
				label = strings.TrimSpace(label)
				if label != "instance" && len(names) > 0 && !regexp.MustCompile(`(?m)^`+names[0]+`\{(.*,)?`+label+`="`).MatchString(told) {
					t.Errorf("%s: %s has no label %s", who, names[0], label)
				}
			}
		}
	}
}

// metricsOfNode returns the metrics of a two-node cluster's leader after one request of each kind.
func metricsOfNode(t *testing.T) string {
	t.Helper()
	c := nodetest.Start(t, 2, func(cfg *nodetest.Config) {
		cfg.AccessLog = filepath.Join(t.TempDir(), "access.log")
		cfg.OTLPEndpoint, cfg.UsageWebhook = "http://127.0.0.1:1", "http://127.0.0.1:1" // nothing listens there
	})
	c.Deploy(`{"swagger":"2.0","info":{"title":"d"},"basePath":"/d","schemes":["http"],
		"paths":{"/x":{"get":{}},"/pre":{"get":{"x-toastcloud-apigw":{"plugins":{"PRE_API":{"method":"GET","url":"http://127.0.0.1:1/"}}}}}},
		"x-toastcloud-apigw":{"plugins":{"HTTP_PROXY":{"url":"http://127.0.0.1:1"},"USAGE_QUOTA":{"usageQuotaBeans":[{"maxUsageQuota":100,"resetTimeSeconds":60}]}}}}`)
	provider := httptest.NewServer(http.NotFoundHandler())
	t.Cleanup(provider.Close)
	c.Deploy(`{"swagger":"2.0","info":{"title":"t"},"basePath":"/t","schemes":["http"],"paths":{"/x":{"get":{}}},
		"x-toastcloud-apigw":{"plugins":{"HTTP_PROXY":{"url":"` + provider.URL + `"},"JWT":{"jwksUrl":"` + provider.URL + `"}}}}`)
	c.Deploy(`{"products":{"p":{"apis":"t","prepaid":true}}}`)
	c.Deploy(`{"apis":{"ai":{"auth":"none","llm":{"providers":{"type":"openai","url":"` + provider.URL + `"},"prices":{"m":{"input":1}}}}}}`)
	var text string
	poll.Until(t, "the leader reports the end of a request", func() error {
		leader := c.Leader() // it may have just changed on a busy machine
		leader.WaitReady()
		for _, path := range []string{"/d/x", "/d/pre"} {
			get(t, "http://"+leader.ProxyAddr()+path)
		}
		resp, err := http.Post("http://"+leader.ProxyAddr()+"/ai/v1/embeddings", "application/json", strings.NewReader(`{"model":"m"}`))
		if err != nil {
			t.Fatal(err)
		}
		_ = resp.Body.Close()
		text = get(t, leader.AdminURL()+"/metrics")
		return poll.That(strings.Contains(text, `tollgate_proxy_request_seconds_count{domain="d"`) && strings.Contains(text, "tollgate_proxy_llm_requests_total{") &&
			strings.Contains(text, "tollgate_quota_prepaid_lost_units{") && leader.Store().IsLeader(), text, leader)
	})
	return text
}

// pair writes a certificate and its key into files.
func pair(t *testing.T) (certificate, key string) {
	t.Helper()
	server := httptest.NewTLSServer(http.NotFoundHandler())
	defer server.Close()
	private, err := x509.MarshalPKCS8PrivateKey(server.TLS.Certificates[0].PrivateKey)
	if err != nil {
		t.Fatal(err)
	}
	certificate, key = filepath.Join(t.TempDir(), "a.pem"), filepath.Join(t.TempDir(), "a.key")
	for file, block := range map[string]pem.Block{certificate: {Type: "CERTIFICATE", Bytes: server.Certificate().Raw}, key: {Type: "PRIVATE KEY", Bytes: private}} {
		if err := os.WriteFile(file, pem.EncodeToMemory(&block), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return certificate, key
}

// metricsOfOrders returns the metrics of a node that has one certificate and cannot reach the CA for another.
func metricsOfOrders(t *testing.T) (text string) {
	t.Helper()
	certificate, key := pair(t)
	c := nodetest.Start(t, 1, func(cfg *nodetest.Config) {
		cfg.ClusterKey, cfg.ACME.Email, cfg.ACME.CA = strings.Repeat("k", 32), "ops@shop.test", "https://127.0.0.1:1/" // nothing listens there
		cfg.TLSCert, cfg.TLSKey = []string{certificate}, []string{key}
	})
	c.Deploy(`{"swagger":"2.0","info":{"title":"d"},"basePath":"/d","schemes":["https"],"paths":{"/x":{"get":{}}},
		"x-toastcloud-apigw":{"publicUrls":["https://a.shop.test"],"plugins":{"HTTP_PROXY":{"url":"http://127.0.0.1:1"}}}}`)
	poll.Until(t, "a failed order is reported", func() error {
		text = get(t, c.Nodes[0].AdminURL()+"/metrics")
		return poll.Contains(text, `tollgate_acme_order_failures{host="a.shop.test"} 1`)
	})
	return text
}

// client accepts any certificate, because it only talks to the test's nodes.
var client = &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}}

func get(t *testing.T, url string) string {
	t.Helper()
	response, err := client.Get(url)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}
