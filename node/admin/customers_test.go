package admin_test

import (
	"crypto/sha256"
	"encoding/csv"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/node/nodetest"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

// helpDesk is a cluster with an admin token, and a backend that holds the requests to /hold until the test ends.
type helpDesk struct {
	*nodetest.Cluster
	t       *testing.T
	backend string
}

func deskToken(grant string) string { return grant + strings.Repeat("-", 32) }

func newHelpDesk(t *testing.T) *helpDesk {
	tokens := filepath.Join(t.TempDir(), "tokens")
	var file strings.Builder
	for _, grant := range []string{"admin", "support:geo", "support:maps"} {
		fmt.Fprintln(&file, grant, "kim", deskToken(grant))
	}
	if err := os.WriteFile(tokens, []byte(file.String()), 0o600); err != nil {
		t.Fatal(err)
	}
	c := nodetest.Start(t, 1, func(cfg *nodetest.Config) { cfg.AdminTokenFile = tokens })
	c.Raised()
	backend := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/hold" {
			<-t.Context().Done()
		}
		if r.URL.Path == "/sick" {
			w.WriteHeader(http.StatusServiceUnavailable)
		}
	}))
	t.Cleanup(backend.Close)
	return &helpDesk{c, t, backend.URL}
}

func (d *helpDesk) deploy(documents ...string) {
	for _, document := range documents {
		d.Deploy(strings.ReplaceAll(document, "BACKEND", d.backend))
	}
}

func (d *helpDesk) client(grant string) *api.Client {
	return &api.Client{URL: d.Nodes[0].AdminURL(), Token: deskToken(grant), HTTP: http.DefaultClient}
}

// fields is the body of an admin request.
type fields = map[string]any

func (d *helpDesk) change(method, path string, body fields) {
	d.t.Helper()
	if err := d.client("admin").Call(d.t.Context(), method, path, body, nil); err != nil {
		d.t.Fatal(err)
	}
}

func deskGet[T any](d *helpDesk, grant, path string) (value T) {
	d.t.Helper()
	if err := d.client(grant).Call(d.t.Context(), http.MethodGet, path, nil, &value); err != nil {
		d.t.Fatal(err)
	}
	return value
}

// customer creates a consumer and returns its key.
func (d *helpDesk) customer(owner, id string, consumer fields, key api.KeyRequest) string {
	d.t.Helper()
	d.change(http.MethodPut, api.ConsumerPath(owner, id), consumer)
	made, err := d.client("admin").AddKey(d.t.Context(), owner, id, key)
	if err != nil {
		d.t.Fatal(err)
	}
	return made.Key
}

const chatPath, searchPath = "/v1/chat/completions", "/search/x"

// send returns the status of a request, or 0 if it fails.
func (d *helpDesk) send(key, path string) int {
	r, _ := http.NewRequestWithContext(d.t.Context(), http.MethodGet, "http://"+d.Nodes[0].ProxyAddr()+path, nil)
	if strings.HasSuffix(path, chatPath) {
		r, _ = http.NewRequest(http.MethodPost, r.URL.String(), strings.NewReader(`{"model":"large","messages":[{"role":"user","content":"hello"}]}`))
	}
	if path == searchPath {
		r, _ = http.NewRequest(http.MethodPost, r.URL.String(), strings.NewReader(`{}`))
	}
	r.Header.Set("X-Api-Key", key)
	resp, err := http.DefaultClient.Do(r)
	if err != nil {
		return 0
	}
	resp.Body.Close()
	return resp.StatusCode
}

// TestConsumerStatus checks the verdict in each situation against what the proxy then does with a request.
func TestConsumerStatus(t *testing.T) {
	d := newHelpDesk(t)
	d.deploy(`{"apis":{"geo":{"backend":"BACKEND","auth":"apiKey","routes":{
			"GET /export":{"scopes":"export"},"GET /report":{"limits":"1/day by consumer"},"GET /health":{"cost":0}}}}}`,
		`{"apis":{"tiles":{"backend":"BACKEND","auth":"apiKey","cost":3}}}`,
		`{"products":{"maps":{"apis":["geo"],"concurrency":"1 by consumer",
			"limits":[{"max":60,"per":"24h","burst":50,"by":"consumer"},"100/month by consumer","20/week by key","30/month by label:org"],
			"plans":{"pro":{"scopes":"export"},"tiny":{"scopes":"export","limits":["2/month"]},"slow":{"scopes":"export","limits":[{"max":24,"per":"24h","burst":2}]}}}}}`,
		`{"products":{"credit":{"apis":["tiles"],"prepaid":true,"limits":[{"max":3,"per":"month","by":"consumer","then":"prepaid"}]}}}`)
	d.deploy(`{"apis":{"ai":{"auth":"apiKey","limits":"$0.005/month by consumer",
		"llm":{"providers":[{"name":"main","type":"openai","url":"BACKEND"}],"prices":{"large":{"input":1,"output":10,"maxOutput":1000}}}}}}`)
	d.deploy(`{"apis":{"shared":{"backend":"BACKEND","auth":"apiKey","limits":"1/day"}}}`,
		`{"apis":{"capped":{"backend":{"targets":[{"name":"only","url":"BACKEND","limits":"1/day"}]},"auth":"apiKey"}}}`,
		`{"apis":{"sold":{"backend":"BACKEND","auth":"apiKey"}}}`)
	const prices = `"prices":{"large":{"input":1,"output":10,"maxOutput":1000},"small":{"input":0.1,"output":0.4,"maxOutput":1000}}`
	d.deploy(`{"apis":{"search":{"backend":"BACKEND","auth":"apiKey","limits":"50/month by consumer","cost":{"reserve":{"from":"/limit","default":20,"max":1000}}}}}`,
		`{"apis":{"mixed":{"auth":"apiKey","limits":"$0.005/month by consumer","llm":{"providers":[{"name":"main","type":"openai","url":"BACKEND"}],`+prices+`}}}}`,
		`{"apis":{"provider":{"auth":"apiKey","llm":{"providers":[{"name":"main","type":"openai","url":"BACKEND","limits":"$0.005/month"}],`+prices+`}}}}`,
		`{"apis":{"sick":{"backend":{"targets":["BACKEND"],"healthCheck":{"path":"/sick","interval":"1s"}},"auth":"apiKey"}}}`,
		`{"apis":{"well":{"backend":{"targets":["BACKEND"],"healthCheck":"/well"},"auth":"apiKey"}}}`,
		`{"apis":{"tiers":{"backend":"BACKEND","auth":"apiKey","limits":"2/month by consumer","plans":{"pro":{"limits":"3/month"},"one":{"limits":"1/month"}}}}}`,
		`{"apis":{"locked":{"backend":"BACKEND","auth":"apiKey","plans":{"pro":{"scopes":"export"}},"routes":{"GET /export":{"scopes":"export"},"/**":{"serve":false}}}}}`)
	pro := func(org string) fields { return fields{"plan": "pro", "labels": fields{"org": org}} }
	on := func(plan string) fields { return fields{"plan": plan, "labels": fields{"org": plan}} }
	set := func(by, caller, window string, most int) func(string) {
		return func(key string) {
			d.change(http.MethodPost, api.QuotaPath("maps")+"/set", fields{"by": by, "caller": strings.Replace(caller, "KEY", api.CreatedKeyPrefix(key), 1), "window": window, "max": most})
		}
	}
	topUp := func(id string, amount int) func(string) {
		return func(string) {
			d.change(http.MethodPost, api.BalancePath("credit", id), fields{"id": "first", "amount": amount})
		}
	}
	for _, c := range []struct {
		owner, id string
		consumer  fields
		key       api.KeyRequest
		prepare   func(key string)
		// admitted requests go to path before the status is read, and then one more, which gets next.
		path           string
		admitted, next int
		verdict        api.Verdict
		ends           bool
		reason, note   string
	}{
		{owner: "maps", id: "fine", consumer: pro("a"), path: "/geo/x", admitted: 2, next: 200, verdict: api.VerdictYes},
		{owner: "maps", id: "suspended", consumer: fields{"plan": "pro", "suspended": true}, path: "/geo/x", next: 403, verdict: api.VerdictNo, reason: "is suspended"},
		{owner: "maps", id: "expired", consumer: pro("b"), key: api.KeyRequest{Expires: "1s"}, path: "/geo/x", next: 401, verdict: api.VerdictNo, reason: "has expired",
			prepare: func(key string) {
				poll.Until(t, "the key expires", func() error { return poll.Equal(d.send(key, "/geo/health"), 401) })
			}},
		{owner: "maps", id: "window", consumer: on("tiny"), path: "/geo/x", admitted: 2, next: 429, verdict: api.VerdictNo, ends: true, reason: "The limit of 2 requests per month is used up."},
		{owner: "maps", id: "bucket", consumer: on("slow"), path: "/geo/x", admitted: 2, next: 429, verdict: api.VerdictNo, ends: true, reason: "24 requests per 24 hours is reached"},
		{owner: "maps", id: "route", consumer: pro("c"), path: "/geo/report", admitted: 1, next: 429, verdict: api.VerdictPartly, reason: "for GET /report on geo is used up"},
		{owner: "maps", id: "scope", consumer: on(""), path: "/geo/export", next: 403, verdict: api.VerdictYes, note: "doesn't include the scope export, which is required for GET /export on geo"},
		{owner: "locked", id: "nothing", path: "/locked/export", next: 403, verdict: api.VerdictNo, reason: "doesn't include the scope export"},
		{owner: "tiers", id: "typo", consumer: fields{"plan": "porr"}, path: "/tiers/x", next: 200, verdict: api.VerdictYes, note: "tiers has no plan named porr"},
		{owner: "tiers", id: "spare", path: "/tiers/x", next: 200, verdict: api.VerdictYes, note: "an expired API key (tg_",
			prepare: func(string) {
				old := d.customer("tiers", "spare", fields{}, api.KeyRequest{Expires: "1s"})
				poll.Until(t, "the key expires", func() error {
					return poll.That(len(deskGet[api.ConsumerStatus](d, "admin", api.ConsumerStatusPath("tiers", "spare")).Notes) > 0 && d.send(old, "/tiers/x") == 401)
				})
			}},
		{owner: "tiers", id: "downgraded", consumer: fields{"plan": "pro"}, path: "/tiers/x", admitted: 2, next: 429, verdict: api.VerdictNo, ends: true,
			reason: "The limit of 3 requests per month is used up. After the reset, the limit is 1 request per month.",
			prepare: func(key string) {
				d.send(key, "/tiers/x")
				d.change(http.MethodPut, api.ConsumerPath("tiers", "downgraded"), fields{"plan": "one"})
			}},
		{owner: "search", id: "default", path: searchPath, admitted: 2, next: 429, verdict: api.VerdictPartly, reason: "has 10 left, which is too little for a request that reserves the default of 20"},
		{owner: "mixed", id: "models", path: "/mixed" + chatPath, next: 429, verdict: api.VerdictPartly, reason: "too low for a request to large without"},
		{owner: "provider", id: "cap", path: "/provider" + chatPath, next: 429, verdict: api.VerdictPartly, reason: "caps of main on provider have too little left for a request to large without"},
		{owner: "well", id: "up", path: "/well/x", next: 200, verdict: api.VerdictYes},
		{owner: "sick", id: "down", path: "/sick/x", next: 502, verdict: api.VerdictNo, reason: "All backends for sick are down.",
			prepare: func(key string) {
				poll.Until(t, "the health check fails", func() error { return poll.Equal(d.send(key, "/sick/x"), 502) })
			}},
		{owner: "maps", id: "budget", consumer: pro("d"), key: api.KeyRequest{Budget: 2}, path: "/geo/x", admitted: 2, next: 402, verdict: api.VerdictNo, reason: "The budget of 2 for the API key"},
		{owner: "maps", id: "individual", consumer: pro("e"), prepare: set("consumer", "individual", "month", 1), path: "/geo/x", admitted: 1, next: 429, verdict: api.VerdictNo, ends: true, reason: "1 request per month"},
		{owner: "maps", id: "lifted", consumer: on("tiny"), prepare: set("consumer", "lifted", "month", 9), path: "/geo/x", admitted: 3, next: 200, verdict: api.VerdictYes},
		{owner: "maps", id: "key", consumer: pro("f"), prepare: set("key", "KEY", "week", 1), path: "/geo/x", admitted: 1, next: 429, verdict: api.VerdictNo, ends: true, reason: "per week for the API key tg_"},
		{owner: "maps", id: "label", consumer: pro("g"), prepare: set("label:org", "g", "month", 1), path: "/geo/x", admitted: 1, next: 429, verdict: api.VerdictNo, ends: true, reason: "all customers with org=g share"},
		{owner: "maps", id: "slots", consumer: pro("h"), path: "/geo/x", next: 429, verdict: api.VerdictNo, ends: true, reason: "1 request at a time is reached",
			prepare: func(key string) {
				go d.send(key, "/geo/hold")
				poll.Until(t, "the slot is taken", func() error {
					return poll.Equal(deskGet[api.Quota](d, "admin", api.QuotaPath("maps")).InFlight[0].Running, 1)
				})
			}},
		{owner: "shared", id: "everyone", path: "/shared/x", admitted: 1, next: 429, verdict: api.VerdictNo, ends: true, reason: "which all customers share"},
		{owner: "capped", id: "cap", path: "/capped/x", admitted: 1, next: 429, verdict: api.VerdictNo, ends: true, reason: "spending caps"},
		{owner: "sold", id: "excluded", path: "/sold/x", next: 403, verdict: api.VerdictNo, reason: "sold only through the product only",
			prepare: func(string) { d.deploy(`{"products":{"only":{"apis":"sold","exclusive":true}}}`) }},
		{owner: "ai", id: "cents", path: "/ai" + chatPath, next: 429, verdict: api.VerdictPartly, reason: "too low for a request to large without a token limit, which reserves at least $0.01"},
		{owner: "credit", id: "allowance", path: "/tiles/x", next: 200, verdict: api.VerdictYes},
		{owner: "credit", id: "paying", prepare: topUp("paying", 6), path: "/tiles/x", admitted: 2, next: 200, verdict: api.VerdictYes},
		{owner: "credit", id: "short", prepare: topUp("short", 5), path: "/tiles/x", admitted: 2, next: 402, verdict: api.VerdictNo, ends: true, reason: "has 2 left, which is too little for a request that costs 3"},
	} {
		if c.consumer == nil {
			c.consumer = fields{}
		}
		key := d.customer(c.owner, c.id, c.consumer, c.key)
		if c.prepare != nil {
			c.prepare(key)
		}
		for range c.admitted {
			if got := d.send(key, c.path); got != 200 {
				t.Fatalf("%s: got %d too early", c.id, got)
			}
		}
		s := deskGet[api.ConsumerStatus](d, "admin", api.ConsumerStatusPath(c.owner, c.id))
		if s.Verdict != c.verdict || s.Until.IsZero() == c.ends || !strings.Contains(fmt.Sprint(s.Obstacles), c.reason) || len(s.Obstacles) > 1 {
			t.Errorf("%s: %s until %v, because %+v", c.id, s.Verdict, s.Until, s.Obstacles)
		}
		if notes := strings.Join(s.Notes, " "); !strings.Contains(notes, c.note) || c.note == "" && c.verdict == api.VerdictYes && notes != "" {
			t.Errorf("%s: the notes are %q", c.id, s.Notes)
		}
		if wait := s.Until.Sub(s.Now); c.id == "bucket" && (wait > time.Hour || wait < 50*time.Minute) {
			t.Errorf("the bucket has a unit again in %v, want an hour", wait)
		}
		if got := d.send(key, c.path); got != c.next {
			t.Errorf("%s: the next request gets %d, want %d", c.id, got, c.next)
		}
	}

	d.change(http.MethodPut, api.ConsumerPath("maps", "window"), fields{"plan": "pro"})
	if s := deskGet[api.ConsumerStatus](d, "admin", api.ConsumerStatusPath("maps", "window")); s.Verdict != api.VerdictYes {
		t.Errorf("after an upgrade: %+v", s.Obstacles)
	}
	for id, want := range map[string]string{"window": "2 requests per month", "individual": "1 request per month", "slots": "1 request at a time", "route": ""} {
		path := api.DomainPath("maps") + "/rejections?caller=" + id + "&from=" + time.Now().Add(-time.Hour).UTC().Format(time.RFC3339)
		if rows := deskGet[api.Rejections](d, "support:maps", path).Minutes; len(rows) != 1 || rows[0].API == "geo" || rows[0].Limit != want {
			t.Errorf("%s: a token for the product sees %+v, want the limit %q", id, rows, want)
		}
	}
	spelled := func(grant string) (list []string) {
		for _, l := range deskGet[api.ConsumerStatus](d, grant, api.ConsumerStatusPath("maps", "individual")).Limits {
			list = append(list, strings.TrimSpace(l.Config+" "+l.Source))
		}
		return list
	}
	const product = "60/24h by consumer; 20/week by key; 1/month by consumer individual; 30/month by label:org; 1 by consumer"
	for grant, want := range map[string]string{"admin": product + "; 1/day by consumer", "support:maps": product} {
		if got := strings.Join(spelled(grant), "; "); got != want {
			t.Errorf("%s sees the limits %s", grant, got)
		}
	}
}

// TestCustomerReports checks the search, the statement, the summary and the overview, also for a token that may see an API
// but not the product that sells it.
func TestCustomerReports(t *testing.T) {
	d := newHelpDesk(t)
	d.deploy(`{"apis":{"geo":{"backend":"BACKEND","auth":"apiKey","limits":"3/month by consumer"}}}`,
		`{"products":{"maps":{"apis":"geo","prepaid":true,"limits":[{"max":2,"per":"month","by":"consumer","then":"prepaid"}],"plans":{"pro":{"limits":"20000/month"}}}}}`)
	const imported = "a-key-from-another-gateway"
	key := d.customer("maps", "acme", fields{"name": "=Acme()", "labels": fields{"org": "Roadrunner"}}, api.KeyRequest{})
	d.customer("maps", "a-acme", fields{"plan": "pro"}, api.KeyRequest{SHA256: fmt.Sprintf("%x", sha256.Sum256([]byte(imported)))})
	d.customer("geo", "acme-eu", fields{}, api.KeyRequest{})
	d.change(http.MethodPost, api.BalancePath("maps", "acme"), fields{"id": "first", "amount": 10})
	for range 20 {
		d.send(key, "/geo/x")
	}
	d.send(imported, "/geo/x")

	for _, c := range []struct{ grant, text, want string }{
		{"admin", "ACME", "3 maps/acme geo/acme-eu maps/a-acme"}, {"support:geo", "acme", "1 geo/acme-eu"}, {"support:geo", "maps/acme", "0"},
		{"admin", "roadrun", "1 maps/acme"}, {"admin", "org=Roadrunner", "1 maps/acme"}, {"admin", "maps/acme", "1 maps/acme"},
		{"admin", key[:9], "1 maps/acme"}, {"admin", key, "1 maps/acme"}, {"admin", "nobody", "0"},
	} {
		found := deskGet[api.FoundConsumers](d, c.grant, api.ConsumerSearchPath+"?search="+url.QueryEscape(c.text))
		got := fmt.Sprint(found.Total)
		for _, one := range found.Consumers {
			got += " " + one.Domain + "/" + one.ID
		}
		if got != c.want {
			t.Errorf("%s finds %s for %q, want %s", c.grant, got, c.text, c.want)
		}
	}

	page := deskGet[api.Statement](d, "admin", api.StatementPath("maps")+"?sort=balance&limit=1&offset=1")
	if want := (api.StatementRow{Consumer: "acme", Domain: "maps", ID: "acme", Name: "=Acme()", Units: 2, Prepaid: 1, Balance: 9}); page.Total != 2 || page.Sum.Units != 3 || len(page.Rows) != 1 || page.Rows[0] != want {
		t.Errorf("the second page is %+v", page)
	}
	r, _ := http.NewRequest(http.MethodGet, d.Nodes[0].AdminURL()+api.StatementPath("maps")+"?csv=true", nil)
	r.Header.Set("Authorization", "Bearer "+deskToken("admin"))
	file, err := http.DefaultClient.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer file.Body.Close()
	rows, err := csv.NewReader(file.Body).ReadAll()
	if got := fmt.Sprint(rows); err != nil || got != "[[\ufeffconsumer name plan units lost prepaid balance provisional] [acme '=Acme()  2 0 1 9 true] [a-acme  pro 1 0 0 0 true]]" {
		t.Errorf("the CSV file has %s, %v", got, err)
	}

	summary := deskGet[api.Summary](d, "admin", api.SummaryPath("geo"))
	if len(summary.Backends) != 1 || summary.Backends[0].Requests != 4 || len(summary.Plans) != 2 || !strings.Contains(fmt.Sprint(summary.Plans[1]), "[ pro] [1 1] [{limits by consumer, then: prepaid [2/month 20_000/month]}]") {
		t.Errorf("the summary is %+v", summary)
	}
	for _, one := range deskGet[api.Overview](d, "admin", api.OverviewPath).Domains {
		if len(one.Problems) > 0 || one.ClientErrorShare < 0.5 || len(one.Callers) != 1 || one.Quota.Consumer.Name != "=Acme()" || one.Quota.Allowance != one.Product {
			t.Errorf("a customer at their limit must be named, and be no problem: %+v", one)
		}
	}
	for _, path := range []string{api.OverviewPath, api.SummaryPath("geo"), api.StatementPath("geo")} {
		if got := strings.ToLower(fmt.Sprint(deskGet[fields](d, "support:geo", path))); strings.Contains(got, "maps/") || strings.Contains(got, ":maps") || strings.Contains(got, "acme") {
			t.Errorf("%s reveals the product: %s", path, got)
		}
	}
}
