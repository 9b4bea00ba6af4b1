package peers

import (
	"context"
	"fmt"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/tollgate/tollgate/bench/rig"
)

// duelRound is how long each proxy is under load per round.
const duelRound = 2 * time.Second

// duelPlan describes a comparison of proxies.
type duelPlan struct {
	connections, streams int
	http2                bool
	// cert is a PEM file with a certificate and its key, or empty to disable TLS.
	cert string
	// half loads the proxies at half the slowest one's throughput, and reports latency. rps is that rate per
	// connection.
	half bool
	rps  float64
	// path is the request path, without its leading slash. load holds extra arguments for h2load.
	path string
	load []string
	// flags are Tollgate's.
	flags []string
	// plugins starts one Tollgate node per name, with the given plugins, to compare with the node that has
	// none.
	plugins map[string]string
}

// duel loads nginx, HAProxy and a Tollgate node in turn, and reports the median of the per-round ratios to
// nginx.
func duel(b *testing.B, plan duelPlan) {
	b.Helper()
	if _, err := exec.LookPath("h2load"); err != nil {
		b.Skip("needs h2load (Debian: nghttp2-client)")
	}
	origin, err := rig.OpenOrigin()
	if err != nil {
		b.Fatal(err)
	}
	defer origin.Close()
	proxies := []*dueller{plan.peer(b, "nginx", origin.Addr()), plan.peer(b, "haproxy", origin.Addr()), plan.node(b, "tollgate", origin.URL(), "")}
	for name, plugins := range plan.plugins {
		proxies = append(proxies, plan.node(b, name, origin.URL(), plugins))
	}
	slowest := math.Inf(1)
	for _, p := range proxies {
		p.round(b, &plan) // the first round opens the backend connections
		slowest = min(slowest, p.rounds[0].rate)
		p.rounds = nil
	}
	if plan.half {
		plan.rps = slowest / 2 / float64(plan.connections)
	}
	for b.Loop() {
		for _, p := range proxies {
			p.round(b, &plan)
		}
	}
	base, plain := proxies[0], proxies[2]
	for _, p := range proxies {
		b.ReportMetric(p.ratio(base, func(r duelFigures) float64 { return r.rate }), p.name+"-rate/nginx")
		b.ReportMetric(p.ratio(base, func(r duelFigures) float64 { return r.cpu }), p.name+"-cpu/nginx")
		b.ReportMetric(median(p.rounds, func(r duelFigures) float64 { return r.cpu * 1e6 }), p.name+"-µs/req")
		if _, ok := plan.plugins[p.name]; ok {
			b.ReportMetric(p.ratio(plain, func(r duelFigures) float64 { return r.rate }), p.name+"-rate/tollgate")
			b.ReportMetric(p.ratio(plain, func(r duelFigures) float64 { return r.cpu }), p.name+"-cpu/tollgate")
		}
		if plan.half {
			b.ReportMetric(median(p.rounds, func(r duelFigures) float64 { return r.p99 * 1e3 }), p.name+"-p99-ms")
		}
	}
	b.ReportMetric(0, "ns/op")
}

// dueller is one of the proxies being compared.
type dueller struct {
	name, url string
	cpu       func() (float64, error)
	rounds    []duelFigures
}

// duelFigures holds requests per second, CPU seconds per request, and the p99 latency in seconds at half load.
type duelFigures struct{ rate, cpu, p99 float64 }

func (plan *duelPlan) scheme() string {
	if plan.cert != "" {
		return "https"
	}
	return "http"
}

// peer starts a third-party proxy.
func (plan *duelPlan) peer(b *testing.B, name, origin string) *dueller {
	b.Helper()
	i := slices.IndexFunc(Peers, func(p Peer) bool { return p.Name == name && p.Duty == Proxy })
	running, err := Peers[i].Start(context.Background(), Site{Directories: Directories(), Dir: b.TempDir(), Origin: origin, HTTP2: plan.http2, Cert: plan.cert})
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { _ = running.Stop() })
	return &dueller{name: name, url: plan.scheme() + "://" + running.Addresses[0] + "/" + plan.path, cpu: running.CPU}
}

// node starts a Tollgate node with one API.
func (plan *duelPlan) node(b *testing.B, name, origin, plugins string) *dueller {
	b.Helper()
	document := filepath.Join(b.TempDir(), "k.json")
	if err := os.WriteFile(document, fmt.Appendf(nil, `{"swagger":"2.0","info":{"title":"k"},"basePath":"/k","paths":{"/**":{"get":{},"post":{}}},
		"x-toastcloud-apigw":{"plugins":{"HTTP_PROXY":{"url":%q}%s}}}`, origin, plugins), 0o600); err != nil {
		b.Fatal(err)
	}
	flags := plan.flags
	if plan.cert != "" {
		flags = append(slices.Clone(flags), "--tls-cert", plan.cert, "--tls-key", plan.cert)
	}
	nodes := startNodes(b, flags)
	nodes.command(b, "import", "--deploy", document)
	return &dueller{name: name, url: plan.scheme() + "://" + nodes.listen[0] + "/k/" + plan.path, cpu: nodes.cpu}
}

var duelDone = regexp.MustCompile(`(?s)finished in ([0-9.]+)s.*?status codes: (\d+) 2xx, 0 3xx, 0 4xx, 0 5xx`)

// round loads the proxy for one round.
func (p *dueller) round(b *testing.B, plan *duelPlan) {
	b.Helper()
	before, err := p.cpu()
	if err != nil {
		b.Fatal(err)
	}
	args := []string{"-D", strconv.Itoa(int(duelRound.Seconds())), "-c", strconv.Itoa(plan.connections), "-m", strconv.Itoa(max(plan.streams, 1))}
	if !plan.http2 {
		args = append(args, "--h1")
	}
	log := filepath.Join(b.TempDir(), "log")
	if plan.rps > 0 {
		args = append(args, "--rps", strconv.FormatFloat(plan.rps, 'f', 2, 64), "--log-file", log)
	}
	out, err := exec.Command("h2load", append(append(args, plan.load...), p.url)...).CombinedOutput()
	after, cpuErr := p.cpu()
	found := duelDone.FindStringSubmatch(string(out))
	if err != nil || cpuErr != nil || found == nil || found[2] == "0" {
		b.Fatalf("%s: %v, %v\n%s", p.name, err, cpuErr, out)
	}
	seconds, _ := strconv.ParseFloat(found[1], 64)
	n, _ := strconv.ParseFloat(found[2], 64)
	figures := duelFigures{rate: n / seconds, cpu: (after - before) / n}
	if plan.rps > 0 {
		figures.p99 = percentile99(b, log)
	}
	p.rounds = append(p.rounds, figures)
}

// percentile99 reads the time of each request, in microseconds, from the third column of a log
// of h2load.
func percentile99(b *testing.B, log string) float64 {
	b.Helper()
	text, err := os.ReadFile(log)
	if err != nil {
		b.Fatal(err)
	}
	var all []int
	for line := range strings.Lines(string(text)) {
		if columns := strings.Fields(line); len(columns) >= 3 {
			took, err := strconv.Atoi(columns[2])
			if err != nil {
				b.Fatalf("%q: %v", line, err)
			}
			all = append(all, took)
		}
	}
	if len(all) == 0 {
		b.Fatal("the log of h2load is empty")
	}
	slices.Sort(all)
	return float64(all[len(all)*99/100]) / 1e6
}

// ratio is the median of the rounds' ratios.
func (p *dueller) ratio(to *dueller, of func(duelFigures) float64) float64 {
	var all []float64
	for i, r := range p.rounds {
		all = append(all, of(r)/of(to.rounds[i]))
	}
	slices.Sort(all)
	return all[len(all)/2]
}

func median(rounds []duelFigures, of func(duelFigures) float64) float64 {
	var all []float64
	for _, r := range rounds {
		all = append(all, of(r))
	}
	slices.Sort(all)
	return all[len(all)/2]
}
