package node_test

import (
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tollgate/tollgate/node/nodetest"
	"github.com/tollgate/tollgate/proxy/plugin/jwtauth"
)

// TestBudgets: the cost in a response counts on the quotas of domain and endpoint, by claim with a
// plan and a calendar month, by header, and in shadow.
func TestBudgets(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 3)
	c.Raised()
	api(t, c.Nodes[0], "POST", "/v1/domains?deploy=true", strings.NewReplacer(
		`"plugins":{"MOCK"`, `"plugins":{"ENDPOINT_USAGE_QUOTA":{"usageQuotaBeans":[{"maxUsageQuota":5000,"resetTimeSeconds":60,"by":"header:X-Team"}]},
			"USAGE_COST":{"units":300,"settleFrom":[{"at":["/usage/total_tokens"]}]},"MOCK"`,
		`"body":"ok"`, `"body":"{\"usage\":{\"total_tokens\":100}}"`,
	).Replace(callersDomain(`"JWT":{"secretKey":"s","clockSkew":0},"USAGE_QUOTA":{"order":"afterAuthentication","usageQuotaBeans":[
		{"maxUsageQuota":300,"period":{"unit":"month","timeZone":"Asia/Seoul"},"by":"claim:customer","plans":{"team":1000},"planClaim":"plan","alertPercent":[80]},
		{"maxUsageQuota":5000,"resetTimeSeconds":3600},{"maxUsageQuota":700,"resetTimeSeconds":3600,"shadow":true}]}`))).is(t, 200)
	token, err := jwtauth.Issue("s", "", time.Hour, time.Now(), map[string]any{"customer": "acme", "plan": "team"})
	if err != nil {
		t.Fatal(err)
	}
	// Each call reserves 300 units until its response arrives, so the last two cannot start.
	admitted := 0
	for i := range 10 {
		if r := with(t, c.Nodes[i%3], "/c/mock", "Authorization", "Bearer "+token, "X-Team", "acme"); r.status == http.StatusOK {
			admitted++
		} else if r.code != 20004 {
			t.Errorf("%v", r)
		}
	}
	if admitted != 8 {
		t.Errorf("%d calls were admitted, want 8", admitted)
	}
	type limit struct {
		By                     string
		Used, Reserved, Leased uint64
	}
	var read struct{ Conditions []limit }
	nodetest.Eventually(t, "all is settled", func() bool {
		api(t, c.Nodes[1], "GET", "/v1/domains/c/quota?caller=acme", "").into(t, &read)
		return !slices.ContainsFunc(read.Conditions, func(r limit) bool { return r.Reserved+r.Leased > 0 })
	})
	for _, r := range read.Conditions {
		if r.Used != 800 {
			t.Errorf("%+v, want 800 units used", r)
		}
	}
}
