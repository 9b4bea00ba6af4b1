package node_test

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/tollgate/tollgate/node/nodetest"
	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/usage"
)

// aConsumer calls with a key.
type aConsumer string

func (c aConsumer) CallerBy(quota.By) []byte { return []byte(c) }
func (aConsumer) CallerPlan(string) string   { return "" }

// metered is a domain with a meter by consumer, and a quota of all that refuses some calls.
func metered(plugins string) string {
	return `{"swagger":"2.0","info":{"title":"d","version":"1"},"basePath":"/d","schemes":["http"],
		"paths":{"/x":{"get":{"x-toastcloud-apigw":{"plugins":{"MOCK":{"statusCode":200,"headers":{},"body":"ok"}}}}}},
		"x-toastcloud-apigw":{"plugins":{"HTTP_PROXY":{"url":"http://127.0.0.1:1"},"API_KEY":{}` + plugins + `}}}`
}

// usageOf returns the usage of each consumer, as a node knows it.
func usageOf(t *testing.T, n *nodetest.Node, by usage.Group) (list []string) {
	t.Helper()
	sums, err := n.Store().UsageSum(usage.Query{Domain: "d"}, by, time.UTC)
	if err != nil {
		t.Fatal(err)
	}
	for _, s := range sums.Groups {
		list = append(list, fmt.Sprintf("%s %s %d+%d", s.Key, s.Name, s.Units, s.Lost))
	}
	return list
}

// TestUsageRecords: consumers call through all nodes, and another quota refuses some calls. The records
// have exactly the calls that were served, on each node: also on one that has lost its disk, and in a new
// cluster that gets a backup. A consumer that was deleted keeps the name.
func TestUsageRecords(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 3)
	c.Raised()
	c.Deploy(metered(`,"USAGE_QUOTA":{"usageQuotaBeans":[
		{"meter":true,"period":{"unit":"month","timeZone":"UTC"},"by":"consumer"},
		{"maxUsageQuota":2000,"resetTimeSeconds":7200}],"order":"afterAuthentication"}`))
	const consumers = 5
	for i := range consumers {
		if r := api(t, c.Nodes[i%3], "PUT", fmt.Sprintf("/v1/domains/d/consumers/c%d", i), fmt.Sprintf(`{"name":"Customer %d","plan":"gold"}`, i)); r.status >= 300 {
			t.Fatal(r)
		}
	}
	var mu sync.Mutex
	var wg sync.WaitGroup
	served := [consumers]int{}
	for client := range 30 {
		wg.Go(func() {
			cl, who := c.Nodes[client%3].Cluster(), client%consumers
			for range 100 {
				v, err := cl.Take(&quota.Request{Domain: "d", Stage: quota.AfterAuth, Caller: aConsumer(fmt.Sprint("c", who))})
				if err != nil {
					t.Errorf("undecided: %v", err)
				}
				if v.Admitted {
					mu.Lock()
					served[who]++
					mu.Unlock()
				}
			}
		})
	}
	wg.Wait()
	var want []string
	all := 0
	for i, n := range served {
		all += n
		want = append(want, fmt.Sprintf("c%d Customer %d %d+0", i, i, n))
	}
	if all != 2000 {
		t.Errorf("%d calls were served, want 2000", all)
	}
	c.Deploy(metered("")) // the windows end with their conditions
	if r := api(t, c.Nodes[1], "DELETE", "/v1/domains/d/consumers/c3", ""); r.status >= 300 {
		t.Fatal(r)
	}
	has := func(n *nodetest.Node) func() bool {
		return func() bool { return slices.Equal(usageOf(t, n, usage.GroupCaller), want) }
	}
	for _, n := range c.Nodes {
		nodetest.Eventually(t, n.ID+" has recorded all calls", has(n))
	}
	if got := usageOf(t, c.Nodes[0], usage.GroupPlan); !slices.Equal(got, []string{"gold  2000+0"}) {
		t.Errorf("by plan: %q", got)
	}

	wiped := c.Nodes[2]
	wiped.Stop()
	if err := os.RemoveAll(wiped.Config().DataDir); err != nil {
		t.Fatal(err)
	}
	wiped.Config().Join = []string{c.Nodes[0].AdminURL()}
	wiped.Start()
	wiped.WaitReady()
	nodetest.Eventually(t, "a node without a disk has copied the records", has(wiped))

	file := backup(t, wiped)
	fresh := nodetest.Start(t, 1)
	if r := restore(t, fresh.Nodes[0], file, ""); r.status != 200 {
		t.Fatal(r)
	}
	if got := usageOf(t, fresh.Nodes[0], usage.GroupCaller); !slices.Equal(got, want) {
		t.Errorf("after the restore of a backup: %s", strings.Join(got, ", "))
	}
}
