//go:build unix

package proxy

import (
	"context"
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
