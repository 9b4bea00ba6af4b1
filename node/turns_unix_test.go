//go:build unix

package node_test

import (
	"fmt"
	"testing"

	"github.com/tollgate/tollgate/node/nodetest"
	"github.com/tollgate/tollgate/proxy/testutil/cpubench"
)

// BenchmarkQuotaAgainstBare compares the CPU time per request with two quotas and with none. It includes all
// work on three nodes, including the log.
func BenchmarkQuotaAgainstBare(b *testing.B) {
	const quota = `USAGE_QUOTA":{"usageQuotaBeans":[{"maxUsageQuota":1000000000,"resetTimeSeconds":3600}]}`
	compare(b, [2]kind{{"bare", "", ""}, {"quota", `"ENDPOINT_` + quota, `"` + quota}})
}

// BenchmarkConcurrencyAgainstQuota similarly compares a concurrency limit with a quota.
func BenchmarkConcurrencyAgainstQuota(b *testing.B) {
	compare(b, [2]kind{
		{"quota", "", `"USAGE_QUOTA":{"usageQuotaBeans":[{"maxUsageQuota":1000000000,"resetTimeSeconds":3600}]}`},
		{"concurrency", "", `"CONCURRENCY":{"limits":[{"max":10000}]}`},
	})
}

// kind is an API with endpoint-level and API-level plugins.
type kind struct{ name, endpoint, domain string }

// compare compares the CPU time of two kinds of requests.
func compare(b *testing.B, kinds [2]kind) {
	cl := nodetest.Start(b, 3)
	server := cpubench.Serve(b, "ok")
	load := func(addr, target string) *cpubench.Load {
		return cpubench.NewLoad(b, addr, "GET "+target+" HTTP/1.1\r\nHost: gateway.example.com\r\nUser-Agent: curl/8.5.0\r\nAccept: */*\r\n\r\n", "\r\n\r\nok")
	}
	var loads [2]*cpubench.Load
	for i, k := range kinds {
		plugins := fmt.Sprintf(`"HTTP_PROXY":{"url":"http://%s"}`, server)
		if k.domain != "" {
			plugins += "," + k.domain
		}
		cl.Deploy(fmt.Sprintf(`{"swagger":"2.0","info":{"title":"%[1]s","version":"1"},"basePath":"/%[1]s",
			"paths":{"/x/**":{"get":{"x-toastcloud-apigw":{"plugins":{%[2]s}}}}},"x-toastcloud-apigw":{"plugins":{%[3]s}}}`, k.name, k.endpoint, plugins))
		loads[i] = load(cl.Nodes[0].ProxyAddr(), "/"+k.name+"/x/1")
	}
	cpubench.Compare(b, load(server, "/x/1"), loads[0], loads[1], kinds[0].name, kinds[1].name)
}
