//go:build unix

package proxy

import (
	"fmt"
	"strings"
	"testing"

	"github.com/tollgate/tollgate/proxy/testutil/cpubench"
)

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
			domains = append(domains, Deployment{d, 1})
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
