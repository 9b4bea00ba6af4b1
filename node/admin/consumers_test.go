package admin

import (
	"encoding/json"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/store/quota"
)

// TestMistypedPlan: a plan that no quota knows is saved with a warning that names the plans.
func TestMistypedPlan(t *testing.T) {
	quotas := []quota.Limit{{Max: 9, ResetSeconds: 60, By: quota.ByConsumer, Plans: []quota.Plan{{Name: "free", Max: 1}, {Name: "pro", Max: 99}}},
		{Max: 9, ResetSeconds: 60, By: quota.ByClaim("sub"), PlanClaim: "tier", Plans: []quota.Plan{{Name: "gold", Max: 99}}}}
	for _, c := range []struct {
		plan, want string
		limits     []quota.Limit
	}{
		{"pron", `no quota of the domain knows the plan "pron"; there are free, pro`, quotas},
		{"gold", `no quota of the domain knows the plan "gold"; there are free, pro`, quotas},
		{"pro", "", quotas}, {"", "", quotas},
		{"pro", "has no effect: no quota of the domain has plans", nil},
	} {
		fake := newFake()
		entry := fake.domains["shop"]
		entry.Deployed.Limits = c.limits
		fake.domains["shop"] = entry
		r := httptest.NewRequest("PUT", "/v1/domains/shop/consumers/kim", strings.NewReader(`{"plan":"`+c.plan+`"}`))
		r.Host = "127.0.0.1:9001"
		w := httptest.NewRecorder()
		New(Config{Control: fake}).ServeHTTP(w, r)
		var saved api.Consumer
		if err := json.Unmarshal(w.Body.Bytes(), &saved); err != nil || w.Code != 200 {
			t.Fatalf("%d %s", w.Code, w.Body)
		}
		got := ""
		for _, p := range saved.Warnings {
			if p.Path == "$.plan" {
				got = p.Message
			}
		}
		if got != c.want {
			t.Errorf("%q: warned %q, want %q", c.plan, got, c.want)
		}
	}
}
