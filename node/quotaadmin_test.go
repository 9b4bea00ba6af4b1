package node_test

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"

	"github.com/tollgate/tollgate/node/nodetest"
)

// startMeteredProduct starts a cluster in which kim, a consumer of the API c, and acme, a consumer of a product, have
// each sent one request. lee has sent none.
func startMeteredProduct(t *testing.T, nodes int) *nodetest.Node {
	c := nodetest.Start(t, nodes)
	c.Raised()
	n := c.Nodes[nodes-1]
	deployAt(t, c, callersDomain(`"API_KEY":{},"USAGE_QUOTA":{"usageQuotaBeans":[
		{"maxUsageQuota":1,"resetTimeSeconds":3600,"by":"consumer","alertPercent":[100]},{"meter":true,"resetTimeSeconds":7200,"by":"consumer"}]}`))
	deployAt(t, c, `{"product":"partners","apis":["c"],"quotas":[{"maxUsageQuota":1,"resetTimeSeconds":3600,"by":"label:org","alertPercent":[100]}]}`)
	api(t, n, "POST", "/v1/domains/c/consumers", `{"consumers":[{"id":"kim","sha256":["`+digest("kim")+`"]},{"id":"lee"}]}`).is(t, 200)
	api(t, n, "POST", "/v1/domains/partners/consumers", `{"consumers":[{"id":"acme","labels":{"org":"inc"},"sha256":["`+digest("acme")+`"]}]}`).is(t, 200)
	for _, key := range []string{"kim", "acme"} {
		with(t, n, "/c/mock", "X-Api-Key", key).is(t, 200)
	}
	return n
}

func TestAlertsNameConsumers(t *testing.T) {
	t.Parallel()
	n := startMeteredProduct(t, 1)
	type named struct{ Domain, Consumer, Product, Caller string }
	var events []named
	nodetest.Eventually(t, "three alerts", func() bool {
		events = decodeInto[[]named](t, api(t, n, "GET", "/v1/events/recent", ""))
		return len(events) >= 3
	})
	for _, want := range []named{{"c", "kim", "", "kim"}, {"c", "acme", "partners", "partners/acme"}, {"partners", "", "", "inc"}} {
		if !slices.Contains(events, want) {
			t.Errorf("%+v is not among %+v", want, events)
		}
	}
}

func TestAdjustSaysWhatHappened(t *testing.T) {
	t.Parallel()
	n := startMeteredProduct(t, 2)
	for _, c := range []struct {
		body   string
		status int
		want   string
	}{
		{`"window":7200,"caller":"kim"`, 422, "this is a meter"},
		{`"window":3600,"caller":"kmi"`, 404, `"c" has no consumer "kmi"`},
		{`"window":3600,"caller":"partners/kim"`, 404, `"partners" has no consumer "kim"`},
		{`"window":3600,"caller":"acme"`, 404, "use the caller partners/acme"},
		{`"window":3600,"caller":"lee"`, 409, `the consumer "lee" has no current window`},
		{`"window":3600,"caller":"kim","windowId":999999`, 409, "window 999999 is not the current window"},
	} {
		r := api(t, n, "POST", "/v1/domains/c/quota/adjust", `{"by":"consumer","add":5,`+c.body+`}`)
		var refusal struct {
			Header struct{ ResultMessage string }
		}
		if err := json.Unmarshal([]byte(r.body), &refusal); err != nil || r.status != c.status || !strings.Contains(refusal.Header.ResultMessage, c.want) {
			t.Errorf("%s: got %v, want %d with %q", c.body, r, c.status, c.want)
		}
	}

	api(t, n, "POST", "/v1/domains/c/quota/adjust", `{"window":3600,"by":"consumer","caller":"kim","add":5}`).is(t, 200)
	api(t, n, "POST", "/v1/domains/partners/quota/adjust", `{"window":3600,"by":"label:org","caller":"inc","add":-1}`).is(t, 200)
	api(t, n, "POST", "/v1/domains/c/quota/reset", `{"window":3600,"by":"consumer","caller":"partners/acme"}`).is(t, 200)
	type entry struct {
		Action, Consumer, Label string
		Amount                  int64
	}
	got := decodeInto[[]entry](t, api(t, n, "GET", "/v1/audit?limit=3", ""))
	if want := []entry{{"quota.reset", "partners/acme", "", 0}, {"quota.adjust", "", "org=inc", -1}, {"quota.adjust", "kim", "", 5}}; !slices.Equal(got, want) {
		t.Errorf("the audit log has %+v, want %+v", got, want)
	}
}

func TestImportSuspends(t *testing.T) {
	t.Parallel()
	n := startMeteredProduct(t, 1)
	for _, c := range []struct {
		fields string
		code   int
	}{{`,"suspended":true`, 40304}, {`,"name":"Kim"`, 40304}, {`,"suspended":false`, 20004}} {
		api(t, n, "POST", "/v1/domains/c/consumers", `{"consumers":[{"id":"kim"`+c.fields+`}]}`).is(t, 200)
		if r := with(t, n, "/c/mock", "X-Api-Key", "kim"); r.code != c.code {
			t.Errorf("after an import with %s: %v, want %d", c.fields, r, c.code)
		}
	}
}
