package admin_test

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

// expectAdmitted sends n requests, and checks how many of them pass.
func (d *helpDesk) expectAdmitted(key, path string, n, want int) {
	d.t.Helper()

	admitted := 0
	for range n {
		if d.send(key, path) == http.StatusOK {
			admitted++
		}
	}
	if admitted != want {
		d.t.Errorf("%d of %d requests were admitted, want %d", admitted, n, want)
	}
}

// sell deploys the API geo, and the product maps with one limit and the plan pro.
func (d *helpDesk) sell(limit, pro string) {
	d.deploy(`{"apis":{"geo":{"backend":"BACKEND","auth":"apiKey"}}}`,
		fmt.Sprintf(`{"products":{"maps":{"apis":["geo"],"limits":%s,"plans":{"pro":{"limits":%q}}}}}`, limit, pro))
}

func TestUpgradeAfterAdjustment(t *testing.T) {
	d := newHelpDesk(t)
	d.sell(`"10/24h by consumer"`, "20/24h")
	key := d.customer("maps", "acme", fields{}, api.KeyRequest{})
	d.expectAdmitted(key, "/geo/x", 12, 10)

	window := fields{"window": 86400, "by": "consumer", "caller": "acme", "add": 10}
	d.change(http.MethodPost, api.QuotaPath("maps")+"/adjust", window)
	d.expectAdmitted(key, "/geo/x", 15, 10)

	d.change(http.MethodPut, api.ConsumerPath("maps", "acme"), fields{"plan": "pro"})
	d.expectAdmitted(key, "/geo/x", 15, 10)
}

func TestStatementWarnsOfFormerPlan(t *testing.T) {
	t.Parallel() // a window takes ten seconds to be recorded

	for name, windowEndsFirst := range map[string]bool{"within a window": false, "between windows": true} {
		t.Run(name, func(t *testing.T) {
			d := newHelpDesk(t)
			d.sell(`"10/month by consumer"`, "unlimited/month")
			key := d.customer("maps", "acme", fields{"plan": "pro"}, api.KeyRequest{})
			d.expectAdmitted(key, "/geo/x", 12, 12)
			if s := deskGet[api.Statement](d, "admin", api.StatementPath("maps")); len(s.Warnings) > 0 {
				t.Errorf("before the change, the warnings are %v", s.Warnings)
			}

			if windowEndsFirst {
				window := fields{"window": "month", "by": "consumer", "caller": "acme"}
				d.change(http.MethodPost, api.QuotaPath("maps")+"/reset", window)
				poll.Until(t, "the window is recorded", func() error {
					s := deskGet[api.Statement](d, "admin", api.StatementPath("maps"))
					return poll.That(!s.Provisional, s)
				})
			}
			d.change(http.MethodPut, api.ConsumerPath("maps", "acme"), fields{"plan": ""})
			d.expectAdmitted(key, "/geo/x", 1, 1)

			s := deskGet[api.Statement](d, "admin", api.StatementPath("maps"))
			warns := slices.ContainsFunc(s.Warnings, func(w api.UsageWarning) bool {
				return w.Code == api.UsageConsumerChanged && strings.Contains(w.Message, `"pro"`)
			})
			if !warns || len(s.Rows) != 1 || s.Rows[0].Units != 13 {
				t.Errorf("the statement is %+v, want one row of 13 units and a warning", s)
			}
		})
	}
}

func TestCustomerBeyondMaxCallers(t *testing.T) {
	const limit = `{"max":5,"per":"month","by":"consumer","maxCallers":%d}`
	d := newHelpDesk(t)
	d.sell(fmt.Sprintf(limit, 1), "20/month")
	d.expectAdmitted(d.customer("maps", "first", fields{}, api.KeyRequest{}), "/geo/x", 1, 1)
	key := d.customer("maps", "acme", fields{"plan": "pro"}, api.KeyRequest{})

	expect := func(verdict api.Verdict, left uint64, overflows bool) {
		t.Helper()
		s := deskGet[api.ConsumerStatus](d, "admin", api.ConsumerStatusPath("maps", "acme"))
		noted := strings.Contains(fmt.Sprint(s.Notes), "maxCallers")
		if counter := s.Limits[0].Counter; s.Verdict != verdict || counter.Left != left || noted != overflows {
			t.Errorf("the verdict is %s with %d left and the notes %q", s.Verdict, counter.Left, s.Notes)
		}

		poll.Until(t, "readiness agrees about the overflow", func() error {
			ready, err := http.Get(d.Nodes[0].AdminURL() + api.ReadyPath)
			if err != nil {
				return err
			}
			defer ready.Body.Close()

			checks, err := io.ReadAll(ready.Body)
			return poll.That(err == nil && strings.Contains(string(checks), "maxCallers") == overflows, string(checks))
		})
	}

	d.expectAdmitted(key, "/geo/x", 2, 2)
	expect(api.VerdictYes, 3, true)
	d.expectAdmitted(key, "/geo/x", 5, 3)
	expect(api.VerdictNo, 0, true)

	d.sell(fmt.Sprintf(limit, 2), "20/month")
	expect(api.VerdictYes, 15, false)
	d.expectAdmitted(key, "/geo/x", 20, 15)
	expect(api.VerdictNo, 0, false)

	billed := map[string]int64{}
	for _, row := range deskGet[api.Statement](d, "admin", api.StatementPath("maps")).Rows {
		billed[row.Consumer] = row.Units
	}
	if billed["acme"] != 15 || billed["others"] != 5 {
		t.Errorf("the statement bills %v", billed)
	}
}

func TestDollarAlertsFollowSpending(t *testing.T) {
	d := newHelpDesk(t)
	provider := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		fmt.Fprint(w, `{"choices":[],"usage":{"prompt_tokens":0,"completion_tokens":4000}}`)
	}))
	defer provider.Close()

	// Each request reserves $9 and costs $0.40.
	d.deploy(`{"apis":{"ai":{"auth":"apiKey","limits":{"max":"$10","per":"month","by":"consumer","alertAt":["80%","100%"]},
		"llm":{"providers":[{"name":"main","type":"openai","url":"` + provider.URL + `"}],
		"prices":{"large":{"input":1,"output":100,"maxOutput":90000}}}}}}`)
	key := d.customer("ai", "acme", fields{}, api.KeyRequest{})
	for range 3 {
		d.expectAdmitted(key, "/ai"+chatPath, 1, 1)
		poll.Until(t, "the request is settled", func() error {
			return poll.That(!d.Nodes[0].Store().HoldsUnits(d.Nodes[0].ID))
		})
	}
	d.expectAdmitted(key, "/ai"+chatPath, 2, 0)

	poll.Until(t, "the only alert is 100% at $1.20", func() error {
		events := deskGet[[]api.RecentEvent](d, "admin", api.RecentEventsPath)
		return poll.That(len(events) == 1 && events[0].Percent == 100 && events[0].Used == 1_200_000, events)
	})
}
