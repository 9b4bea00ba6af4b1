//go:build unix

package proxy

import (
	"context"
	"crypto/tls"
	"fmt"
	"log/slog"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tollgate/tollgate/proxy/telemetry/accesslog"
	"github.com/tollgate/tollgate/proxy/telemetry/reqstats"
	"github.com/tollgate/tollgate/proxy/testutil/cpubench"
)

// BenchmarkFullAgainstBare compares the CPU time of a request through every
// plugin with that of a bare proxy. "Direct" is the client and the backend
// alone, which are in both figures and not the gateway's.
//
// It reports medians over the rounds: CPU µs a request of the gateway itself
// (less direct), and full in percent of bare. Give it -benchtime 50x or more.
func BenchmarkFullAgainstBare(b *testing.B) {
	g := leanGateway(b, nil, nil)
	request := map[string]string{}
	for _, p := range paths {
		request[p.name] = p.request
	}
	const end = "\r\n\r\nok"
	cpubench.Compare(b, cpubench.NewLoad(b, cpubench.Serve(b, "ok"), request["plain"], end),
		cpubench.NewLoad(b, g.addr, request["plain"], end), cpubench.NewLoad(b, g.addr, request["full"], end), "bare", "full")
}

// BenchmarkAccessLog compares the CPU time of a bare request with and without an
// access log in a file, in the same way: its writer is part of it.
func BenchmarkAccessLog(b *testing.B) {
	log, err := accesslog.Open(filepath.Join(b.TempDir(), "access.log"), slog.New(slog.DiscardHandler))
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { _ = log.Close(context.Background()) }) // it takes everything
	request, end := paths[0].request, paths[0].end
	cpubench.Compare(b, cpubench.NewLoad(b, cpubench.Serve(b, "ok"), request, end),
		cpubench.NewLoad(b, leanGateway(b, nil, nil).addr, request, end), cpubench.NewLoad(b, leanGateway(b, log, nil).addr, request, end), "bare", "logged")
}

// BenchmarkStats compares the CPU time of a bare request with and without statistics,
// in the same way.
func BenchmarkStats(b *testing.B) {
	request, end := paths[0].request, paths[0].end
	cpubench.Compare(b, cpubench.NewLoad(b, cpubench.Serve(b, "ok"), request, end),
		cpubench.NewLoad(b, leanGateway(b, nil, nil).addr, request, end), cpubench.NewLoad(b, leanGateway(b, nil, reqstats.New()).addr, request, end), "bare", "counted")
}

// BenchmarkToken compares the CPU time of a request with a token of 1.3 KB that nobody looks at,
// and with one that was checked before and whose claims go into headers and quotas.
func BenchmarkToken(b *testing.B) {
	p, url := startProvider(b), blunt(b)
	const quota = `"USAGE_QUOTA":{"usageQuotaBeans":[{"maxUsageQuota":1000000,"resetTimeSeconds":60%s}]}`
	g := startGateway(b, nil, parsed(b, "plain", url, fmt.Sprintf(quota, ""), "GET /a"),
		parsed(b, "token", url, fmt.Sprintf(`"JWT":{"issuer":%q,"claimHeaders":{"X-User":"sub"}},`+quota, p.URL, `,"by":"claim:sub"`), "GET /a"))
	request := func(key string) string {
		return "GET /" + key + "/a HTTP/1.1\r\nAuthorization: Bearer " + p.token(b, map[string]any{"sub": "kim", "fill": strings.Repeat("x", 750)}) + "\r\n" + usual[len(" HTTP/1.1\r\n"):]
	}
	const end = "\r\n\r\nok"
	cpubench.Compare(b, cpubench.NewLoad(b, cpubench.Serve(b, "ok"), request("plain"), end),
		cpubench.NewLoad(b, g.addr, request("plain"), end), cpubench.NewLoad(b, g.addr, request("token"), end), "plain", "token")
}

// BenchmarkTLSAgainstPlain compares the CPU time of a request over a kept TLS
// connection with that of one over a plain connection. They take turns in one
// run. What clients and backend take is measured without the gateway,
// plain and over TLS, and taken off: of TLS, half is the client's.
//
// It reports medians over the rounds. Give it -benchtime 50x or more.
func BenchmarkTLSAgainstPlain(b *testing.B) {
	ca := newAuthority(b)
	served := &tls.Config{Certificates: []tls.Certificate{ca.pair("a.example")}, NextProtos: []string{"http/1.1"}, MinVersion: tls.VersionTLS12}
	server := blunt(b)
	plain := startGateway(b, nil, domainOf("plain", server, "GET /members/{id}"))
	secure := startGateway(b, secured(served), domainOf("plain", server, "GET /members/{id}"))
	const request, end = "GET /plain/members/1?x=1" + usual, "\r\n\r\nok"
	kinds := []*cpubench.Load{
		cpubench.NewLoad(b, server[len("http://"):], request, end),
		cpubench.NewLoad(b, bluntTLS(b, served), request, end),
		cpubench.NewLoad(b, plain.addr, request, end),
		cpubench.NewLoad(b, secure.addr, request, end),
	}
	for i, l := range kinds {
		if i%2 == 1 {
			for _, c := range l.Clients {
				c.Conn = tls.Client(c.Conn, &tls.Config{RootCAs: ca.pool, ServerName: "a.example"})
			}
		}
	}
	var without, with, ratio, both []float64
	cpubench.Take(b, kinds, func(us []float64) {
		client := (us[1] - us[0]) / 2
		off, on := us[2]-us[0], us[3]-us[0]-client
		without, with, ratio = append(without, off), append(with, on), append(ratio, 100*on/off)
		both = append(both, us[3]-us[0])
	})
	b.ReportMetric(cpubench.Median(without), "plain-cpu-µs/req")
	b.ReportMetric(cpubench.Median(with), "tls-cpu-µs/req")
	b.ReportMetric(cpubench.Median(ratio), "tls-%-of-plain")
	b.ReportMetric(cpubench.Median(both), "tls-and-client-cpu-µs/req")
}

// bluntTLS is a backend's address over TLS.
func bluntTLS(b *testing.B, cfg *tls.Config) string {
	ln, err := tls.Listen("tcp", "127.0.0.1:0", cfg)
	if err != nil {
		b.Fatal(err)
	}
	cpubench.ServeOn(b, ln, "ok")
	return ln.Addr().String()
}

// BenchmarkHandshake is what a new TLS connection and one request on it cost,
// client and gateway together.
func BenchmarkHandshake(b *testing.B) {
	ca := newAuthority(b)
	g := startGateway(b, secured(&tls.Config{Certificates: []tls.Certificate{ca.pair("a.example")}}), domainOf("plain", blunt(b), "GET /members/{id}"))
	request, end := []byte("GET /plain/members/1?x=1"+usual), []byte("\r\n\r\nok")
	before := cpubench.CPUTime(b)
	for b.Loop() {
		c := cpubench.Dial(b, g.addr)
		c.Conn = tls.Client(c.Conn, &tls.Config{RootCAs: ca.pool, ServerName: "a.example"})
		c.Ask(b, request, end)
		_ = c.Close()
	}
	b.ReportMetric(float64((cpubench.CPUTime(b)-before).Microseconds())/float64(b.N), "cpu-µs/op")
}

// BenchmarkPublicURLs compares the CPU time of a request by a public URL where it is the
// only one with that where there are 10,000, in the way of BenchmarkFullAgainstBare.
func BenchmarkPublicURLs(b *testing.B) {
	server := blunt(b)
	with := func(n int) string {
		g := newGateway(b, nil)
		var domains []Deployment
		for at := 0; at < n; {
			d := domainOf(fmt.Sprint("k", at), server, "GET /members/{id}")
			for end := min(n, at+32); at < end; at++ {
				withPublic(b, d, fmt.Sprintf("https://api-%d.example.com/v1", at))
			}
			domains = append(domains, Deployment{d, 1, nil})
		}
		if err := g.Publish(domains); err != nil {
			b.Fatal(err)
		}
		g.SetOpen(true)
		return g.addr
	}
	const end = "\r\n\r\nok"
	request := "GET /v1/members/1?x=1" + strings.Replace(usual, "gateway", "api-0", 1)
	cpubench.Compare(b, cpubench.NewLoad(b, cpubench.Serve(b, "ok"), request, end),
		cpubench.NewLoad(b, with(1), request, end), cpubench.NewLoad(b, with(10_000), request, end), "one", "many")
}
