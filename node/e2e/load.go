package e2e

import (
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/tollgate/tollgate/node/nodetest"
	"github.com/tollgate/tollgate/store/quota"
)

// QuotaSpec returns an API named "d" with API-level quotas and quotas for GET /x/**. Each is a limit and a
// window in seconds.
func QuotaSpec(apiLimits, endpointLimits [][2]int) string {
	encode := func(list [][2]int) string {
		s := ""
		for i, limit := range list {
			if i > 0 {
				s += ","
			}
			s += fmt.Sprintf(`{"maxUsageQuota":%d,"resetTimeSeconds":%d}`, limit[0], limit[1])
		}
		return s
	}

	plugins := `"HTTP_PROXY":{"url":"http://127.0.0.1:1"}`
	if len(apiLimits) > 0 {
		plugins += `,"USAGE_QUOTA":{"usageQuotaBeans":[` + encode(apiLimits) + `]}`
	}

	endpointPlugins := `"MOCK":{"statusCode":200,"headers":{},"body":"ok"}`
	if len(endpointLimits) > 0 {
		endpointPlugins += `,"ENDPOINT_USAGE_QUOTA":{"usageQuotaBeans":[` + encode(endpointLimits) + `]}`
	}

	return `{"swagger":"2.0","info":{"title":"d","version":"1"},"basePath":"/d","schemes":["http"],
		"paths":{"/x/**":{"get":{"x-toastcloud-apigw":{"plugins":{` + endpointPlugins + `}}}}},
		"x-toastcloud-apigw":{"plugins":{` + plugins + `}}}`
}

// QuotaEndpoint is the only endpoint of QuotaSpec.
const QuotaEndpoint = "GET /x/**"

type takeFunc = func(*quota.Request) (quota.Verdict, error)

// Tally is the result of a load.
type Tally struct {
	Admitted, Rejected, Undecided atomic.Int64
	// Late counts admitted requests that started after a 20004.
	Late atomic.Int64
	// Exhausted is true after the first 20004.
	Exhausted atomic.Bool
}

// Take has one request to the API of QuotaSpec decided, and counts the result.
func (t *Tally) Take(take takeFunc, endpoint string) {
	wasExhausted := t.Exhausted.Load()
	v, err := take(&quota.Request{Owner: "d", Endpoint: endpoint})
	switch {
	case err != nil:
		t.Undecided.Add(1)
	case v.Admitted:
		t.Admitted.Add(1)
		if wasExhausted {
			t.Late.Add(1)
		}
	default:
		t.Rejected.Add(1)
		t.Exhausted.Store(true)
	}
}

// Load runs several sequential clients across all nodes.
func Load(c *nodetest.Cluster, clients, calls int, endpoint string, t *Tally) {
	var wg sync.WaitGroup
	nodes := c.Up()
	for i := range clients {
		wg.Go(func() {
			cl := nodes[i%len(nodes)].Cluster()
			for range calls / clients {
				t.Take(cl.Take, endpoint)
			}
		})
	}
	wg.Wait()
}

// Consumer is a caller with an API key.
type Consumer string

func (c Consumer) CallerBy(quota.By) []byte { return []byte(c) }

func (Consumer) CallerPlan(string) string { return "" }
