package limits

import (
	"fmt"
	"testing"

	"github.com/tollgate/tollgate/node/e2e"
	"github.com/tollgate/tollgate/node/nodetest"
)

func TestLoweredLimitAppliesToRunningWindows(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 3)
	c.Raised()
	n := c.Nodes[0]
	deploy := func(base, pro, team int) {
		e2e.Admin(t, n, "POST", "/v1/domains?deploy=true&replace=true", e2e.NativeAPI("a", fmt.Sprintf(`,"auth":"apiKey","usagePath":"/usage",
			"limits":"%d/h by consumer","plans":{"pro":{"limits":"%d/h"},"team":{"limits":"%d/h"}}`, base, pro, team))).WantStatus(t, 200)
	}
	move := func(name, plan string) {
		e2e.Admin(t, n, "PUT", "/v1/domains/a/consumers/"+name, `{"plan":"`+plan+`"}`).WantStatus(t, 200)
	}
	const used = 30 // enough for the nodes to hold leases
	consumers := []struct {
		name, plan, movesTo string
		want                int
	}{
		{"base", "", "", 20},
		{"pro", "pro", "", 60},
		{"adjusted", "pro", "", 65},
		{"team", "team", "", 1000},
		{"downgraded", "team", "pro", 1000},
		{"both", "pro", "unlisted", 60},
	}
	deploy(1000, 5000, 9000)
	keys := map[string]string{}
	for _, one := range consumers {
		keys[one.name] = e2e.NewKey(t, n, "a", one.name)
		if one.plan != "" {
			move(one.name, one.plan)
		}
	}
	for i := range used {
		for _, key := range keys {
			e2e.Get(t, c.Nodes[i%3], "/a/x", "X-Api-Key", key).WantStatus(t, 200)
		}
	}
	e2e.Admin(t, n, "POST", "/v1/domains/a/quota/adjust", `{"window":3600,"by":"consumer","caller":"adjusted","add":5}`).WantStatus(t, 200)
	for _, one := range consumers {
		if one.movesTo != "" {
			move(one.name, one.movesTo)
		}
	}
	deploy(20, 60, 1000) // team gets the value that the base limit had
	e2e.Get(t, n, "/a/usage", "X-Api-Key", keys["pro"]).WantNative(t, 200, `{"max":60,`)
	for _, one := range consumers {
		admitted := used
		for admitted <= max(one.want, used) {
			if r := e2e.Get(t, c.Nodes[admitted%3], "/a/x", "X-Api-Key", keys[one.name]); r.Status != 200 {
				r.WantStatus(t, 429)
				break
			}
			admitted++
		}
		if admitted != max(one.want, used) {
			t.Errorf("%s was admitted %d times under a limit of %d", one.name, admitted, one.want)
		}
	}
}
