package reference

import (
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tollgate/tollgate/node"
	"github.com/tollgate/tollgate/node/nodetest"
)

const metricPrefix = "tollgate_"

// metric is a metric's declaration.
type metric struct{ labels, help string }

// described parses a prometheus.Desc's string form, which is the only way to read it.
var described = regexp.MustCompile(`fqName: "(\w+)", help: "(.*?)", .*constLabels: \{([^}]*)\}, variableLabels: \{([^}]*)\}`)

var constLabel = regexp.MustCompile(`(\w+)="[^"]*"`)

var (
	declaredOnce sync.Once
	declared     map[string]metric
)

// metricsOf returns every metric by name, except for Go and process metrics. It starts a node with all the
// features that metrics depend on.
func metricsOf(t *testing.T) map[string]metric {
	t.Helper()
	declaredOnce.Do(func() {
		dir := t.TempDir()
		tokens, links := filepath.Join(dir, "tokens"), filepath.Join(dir, "link.key")
		if err := os.WriteFile(links, []byte(strings.Repeat("l", 32)), 0o600); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(tokens, []byte("admin kim "+strings.Repeat("0123456789", 4)+"\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		c := nodetest.Start(t, 1, func(cfg *nodetest.Config) {
			cfg.AccessLog, cfg.OTLPEndpoint, cfg.AdminTokenFile = filepath.Join(dir, "access.log"), "http://127.0.0.1:1", tokens
			cfg.ClusterKey, cfg.ACME.Email, cfg.ACME.CA = strings.Repeat("k", 32), "ops@shop.example", "https://127.0.0.1:1/" // nothing is ordered
			cfg.UsageWebhook = "http://127.0.0.1:1"
			cfg.Links = node.LinkConfig{Region: "eu", KeyFile: links, Others: []string{"us=https://127.0.0.1:1"}}
		})
		descriptions := make(chan *prometheus.Desc)
		go func() {
			defer close(descriptions)
			c.Nodes[0].Registry().Describe(descriptions)
		}()
		declared = map[string]metric{}
		for d := range descriptions {
			m := described.FindStringSubmatch(d.String())
			if m == nil {
				t.Errorf("unreadable: %s", d)
				continue
			}
			if !strings.HasPrefix(m[1], metricPrefix) {
				continue
			}
			var labels []string
			for _, l := range constLabel.FindAllStringSubmatch(m[3], -1) {
				labels = append(labels, l[1])
			}
			if m[4] != "" {
				labels = append(labels, strings.Split(m[4], ",")...)
			}
			declared[m[1]] = metric{strings.Join(labels, ", "), m[2]}
		}
	})
	return declared
}

// metrics generates the table of metrics with the given prefixes.
func metrics(t *testing.T, prefixes []string) string {
	all := metricsOf(t)
	var rows [][]string
	for _, prefix := range prefixes {
		for _, name := range slices.Sorted(maps.Keys(all)) {
			if strings.HasPrefix(name, metricPrefix+prefix) {
				rows = append(rows, []string{"`" + name + "`", all[name].labels, flagName.ReplaceAllString(sentence(all[name].help), "`$0`")})
			}
		}
	}
	return table([]string{"Metric", "Labels", "Description"}, rows)
}

// TestMetrics checks that docs/reference/metrics.md lists each metric once.
func TestMetrics(t *testing.T) {
	page, err := os.ReadFile("../../docs/reference/metrics.md")
	if err != nil {
		t.Fatal(err)
	}
	var prefixes []string
	for _, m := range place.FindAllStringSubmatch(string(page), -1) {
		if m[1] == "metrics" {
			prefixes = append(prefixes, strings.Fields(m[2])...)
		}
	}
	for name := range metricsOf(t) {
		in := 0
		for _, prefix := range prefixes {
			if strings.HasPrefix(name, metricPrefix+prefix) {
				in++
			}
		}
		if in != 1 {
			t.Errorf("%s is in %d tables of docs/reference/metrics.md", name, in)
		}
	}
}

var metricName = regexp.MustCompile(`\b` + metricPrefix + `[a-z_]+\b`)

// TestNamedMetrics checks that every metric mentioned in the docs exists.
func TestNamedMetrics(t *testing.T) {
	pages := manual(t)
	for _, page := range append(pages, "../../README.md", "../../bench/README.md") {
		text, err := os.ReadFile(page)
		if err != nil {
			t.Fatal(err)
		}
		for _, name := range metricName.FindAllString(string(text), -1) {
			if _, ok := metricsOf(t)[name]; !ok {
				t.Errorf("%s: a node has no metric %s", page, name)
			}
		}
	}
}
