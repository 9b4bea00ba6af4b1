package bench

import (
	"flag"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/tollgate/tollgate/bench/report"
)

var update = flag.Bool("update", false, "copy the published run's figures into the README and the manual")

var (
	// publishedRun matches the link from RESULTS.md to its run.
	publishedRun = regexp.MustCompile(`\[The run's directory\]\(([^)]+)\)`)
	// measured matches a block that quotes the run, and captures the name of its excerpt.
	measured = regexp.MustCompile(`(?s)(<!-- measured: (\S+) -->\n).*?(<!-- end measured -->)`)
)

// excerpts holds the tables that quote the run. In them, {cpu NAME} is a result's CPU time per request, {p50
// NAME} is its median latency, and {added NAME} is its p50 and p99 minus the backend's own.
var excerpts = map[string]string{
	"comparison": `| Per request | Tollgate | Compared with |
|---|--:|---|
| Added latency at 5,000 per second, p50/p99 | {added latency} | nginx: {added latency@nginx}, HAProxy: {added latency@haproxy} |
| CPU time for proxying | {cpu proxy} | nginx: {cpu proxy@nginx}, HAProxy: {cpu proxy@haproxy}, Caddy: {cpu proxy@caddy} |
| CPU time for a limit shared by three nodes, without a backend | {cpu shared-quota} | envoyproxy/ratelimit with Redis (gRPC): {cpu shared-quota@ratelimit+redis} |
`,
	"cpu": `| Request | CPU time |
|---|--:|
| Proxied by one node, without a limit | {cpu proxy} |
| Proxied by three nodes, well below two limits | {cpu quota-far} |
| Proxied with JWT, limits, an IP list and rewrites | {cpu pipeline/auth=jwt} |
| Rejected by an exhausted limit | {cpu shared-exact} |
| 1,000 consumers, each sending 5 requests per second under a limit of 10, without a backend | {cpu consumers-slow} |
| 100,000 callers with individual limits, each sending a request every ten seconds, without a backend | {cpu callers-rare} |
`,
	"tail": `| Limit per key | CPU time | Median latency |
|---|--:|--:|
| None | {cpu tail} | {p50 tail} |
| 100,000 per month | {cpu tail-month} | {p50 tail-month} |
| 600 per minute | {cpu tail-minute} | {p50 tail-minute} |
`,
}

var placeholder = regexp.MustCompile(`\{(cpu|p50|added) (\S+)\}`)

// fillIn replaces an excerpt's placeholders with the run's figures.
func fillIn(t *testing.T, excerpt string, run *report.Run) string {
	t.Helper()
	medians := func(name string) report.Medians {
		at := slices.IndexFunc(run.Results, func(r report.Result) bool { return r.Name() == name })
		if at < 0 {
			t.Fatalf("the published run has no result %s: run make bench-peers bench", name)
		}
		return run.Results[at].Medians()
	}
	return placeholder.ReplaceAllStringFunc(excerpt, func(text string) string {
		m := placeholder.FindStringSubmatch(text)
		switch result := medians(m[2]); m[1] {
		case "cpu":
			return fmt.Sprintf("%.0f µs", result.CPU)
		case "p50":
			return fmt.Sprintf("%.1f ms", result.P50)
		default:
			added := result.Above(medians("latency@" + report.Direct))
			return fmt.Sprintf("%.2f/%.2f ms", added.P50, added.P99)
		}
	})
}

func readText(t *testing.T, file string) string {
	t.Helper()
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// TestPublished checks that the README and the manual quote the run that RESULTS.md shows.
func TestPublished(t *testing.T) {
	link := publishedRun.FindStringSubmatch(readText(t, "RESULTS.md"))
	if link == nil {
		t.Fatal("RESULTS.md has no link to its run")
	}
	run, err := report.Load(link[1])
	if err != nil {
		t.Fatalf("%v (commit the run with git add --force)", err)
	}
	if failures := Failed(run); len(failures) > 0 || strings.HasSuffix(run.Commit, "+dirty") {
		t.Errorf("only a successful run of a clean commit can be published, but this one is of %s, with the failures %q", run.Commit, failures)
	}
	quoted := map[string]bool{}
	for _, page := range []string{"../README.md", "../docs/concepts/performance.md"} {
		had := readText(t, page)
		want := measured.ReplaceAllStringFunc(had, func(block string) string {
			m := measured.FindStringSubmatch(block)
			if quoted[m[2]] = true; excerpts[m[2]] == "" {
				t.Fatalf("%s: there is no excerpt named %s", page, m[2])
			}
			return m[1] + fillIn(t, excerpts[m[2]], run) + m[3]
		})
		switch {
		case want == had:
		case !*update:
			t.Errorf("%s disagrees with bench/RESULTS.md: run make docs", page)
		default:
			if err := os.WriteFile(page, []byte(want), 0o644); err != nil {
				t.Fatal(err)
			}
		}
	}
	for name := range excerpts {
		if !quoted[name] {
			t.Errorf("no page has the excerpt %s", name)
		}
	}
}
