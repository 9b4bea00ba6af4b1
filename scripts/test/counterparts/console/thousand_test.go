package console

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/tollgate/tollgate/node/nodetest"
)

// TestThousand loads the overview of a real cluster with 1,000 APIs. The load time is only logged, because it
// depends on how busy the machine is.
func TestThousand(t *testing.T) {
	if testing.Short() {
		t.Skip("1,000 deploys")
	}
	b := open(t)
	c := nodetest.Start(t, 3, steady)
	began := time.Now()
	var wg sync.WaitGroup
	for worker := range 8 {
		wg.Go(func() {
			for i := worker; i < 1000; i += 8 {
				c.Deploy(strings.ReplaceAll(shop("x", 100), `"/shop"`, fmt.Sprintf(`"/shop-%d"`, i)))
			}
		})
	}
	wg.Wait()
	t.Logf("1,000 deploys took %v", time.Since(began).Round(time.Second))
	for i := range 1000 {
		calls(t, c, fmt.Sprintf("/shop-%d/orders/7", i), 3)
	}
	b.goes(c.Nodes[0].AdminURL() + "/console/#/explain")
	b.sees("Paste a curl command")
	took := eval[float64](b, toOverview)
	t.Logf("the overview took %.0f ms", took)
	b.sees("1,000 APIs are healthy.")
	b.sees("page 1 of 10")
	b.sound(host(c.Nodes[0].AdminURL()))
}
