package console

import (
	"crypto/sha256"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	cdpbrowser "github.com/chromedp/cdproto/browser"

	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/node/nodetest"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

// business is a company that sells maps by plan and a language model for prepaid dollars.
var business = []string{`
apis:
  geocode:
    backend: BACKEND
    auth: apiKey
    routes:
      GET /export: {scopes: export}
      GET /batch: {limits: 50/day by consumer}
`, `
products:
  maps:
    apis: geocode
    limits:
      - {max: 100, per: m, burst: 20, by: consumer}
      - 1000/day by consumer
      - 2000/month by consumer
    concurrency: 2 by consumer
    plans:
      team: {limits: [{max: 600, per: m, burst: 60}, 5000/day, 100_000/month], concurrency: 10, scopes: export}
      enterprise: {limits: [{max: 6000, per: m, burst: 600}, 500_000/day, 10_000_000/month], concurrency: 100, scopes: export}
`, `
apis:
  chat:
    auth: apiKey
    llm:
      providers:
        - {name: committed, type: openai, url: BACKEND/v1, limits: $2000/month}
        - {name: spare, type: openai, url: BACKEND/spare/v1, limits: $500/month}
      prices:
        large: {input: 1.25, output: 10, maxOutput: 8000}
`, `
products:
  assistant:
    apis: chat
    prepaid: true
    lowBalance: $5
    limits: $200/month by consumer
`}

// markup is a name that must stay text, both in a page and in a spreadsheet.
const markup = `=1+1 <img src=x onerror=alert(1)>`

const (
	adminToken, supportToken = "admin-admin-admin-admin-admin-admin", "support-support-support-support-support"
	importedKey              = "k7Qm2xVb9TzR4wLp8NcY3hJd"
)

// company is a node that runs the business, and whose clock can be set back.
type company struct {
	t     *testing.T
	node  *nodetest.Node
	admin api.Client
	ago   atomic.Int64
	keys  map[string]string // by consumer
}

func startCompany(t *testing.T, ago time.Duration) *company {
	tokens := filepath.Join(t.TempDir(), "tokens")
	if err := os.WriteFile(tokens, []byte("admin lee "+adminToken+"\nsupport kim "+supportToken+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	backend := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprint(w, `{"choices":[],"usage":{"prompt_tokens":80,"completion_tokens":6000}}`)
	}))
	t.Cleanup(backend.Close)
	t.Cleanup(clients.CloseIdleConnections)
	co := &company{t: t, keys: map[string]string{}}
	co.ago.Store(int64(ago))
	c := nodetest.Start(t, 1, steady, func(cfg *nodetest.Config) {
		cfg.AdminTokenFile, cfg.Clock = tokens, func() time.Time { return time.Now().Add(-time.Duration(co.ago.Load())) }
	})
	c.Raised()
	for _, file := range business {
		c.Deploy(strings.ReplaceAll(file, "BACKEND", backend.URL))
	}
	co.node = c.Nodes[0]
	co.admin = api.Client{URL: co.node.AdminURL(), Token: adminToken, HTTP: http.DefaultClient}
	return co
}

type fields = map[string]any

func (co *company) change(method, path string, body any) {
	co.t.Helper()
	if err := co.admin.Call(co.t.Context(), method, path, body, nil); err != nil {
		co.t.Fatal(err)
	}
}

// travel moves the clock forward. Leases run on another clock, so it recalls them first.
func (co *company) travel(ago time.Duration) {
	co.node.Cluster().RecallLeases(co.t.Context(), "maps", "geocode")
	co.ago.Store(int64(ago))
	co.change("GET", api.QuotaPath("maps"), nil)
}

func (co *company) signUp(product, id, name, plan string, key api.KeyRequest) {
	co.t.Helper()
	co.change("PUT", api.ConsumerPath(product, id), fields{"name": name, "plan": plan, "labels": fields{"contact": "ops@" + id + ".example"}})
	made, err := co.admin.AddKey(co.t.Context(), product, id, key)
	if err != nil {
		co.t.Fatal(err)
	}
	co.keys[id] = made.Key
}

// clients keeps enough connections for TestManyCustomers.
var clients = &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: 100}}

// send sends n requests, and returns the last one's status.
func (co *company) send(id, path string, n int) (status int) {
	co.t.Helper()
	for range n {
		r, _ := http.NewRequest("GET", "http://"+co.node.ProxyAddr()+path, nil)
		if strings.HasPrefix(path, "/chat") {
			r, _ = http.NewRequest("POST", r.URL.String(), strings.NewReader(`{"model":"large","messages":[{"role":"user","content":"hello"}]}`))
		}
		r.Header.Set("X-Api-Key", co.keys[id])
		resp, err := clients.Do(r)
		if err != nil {
			co.t.Fatal(err)
		}
		_, _ = io.Copy(io.Discard, resp.Body)
		resp.Body.Close()
		status = resp.StatusCode
	}
	return status
}

// signIn opens the console with a support token.
func (co *company) signIn() *browser {
	b := open(co.t)
	b.expected = []string{"401 (Unauthorized)"}
	b.goes(co.node.AdminURL() + "/console/")
	b.sees("Enter a token from")
	b.enter("Token", supportToken)
	b.run(pressEnter)
	b.sees("Find a customer")
	return b
}

// visit opens a page, and waits until it shows the text.
func (b *browser) visit(page, text string) {
	b.t.Helper()
	eval[any](b, `document.getElementById("main").replaceChildren(); history.pushState(null, "", "#/`+page+`"); dispatchEvent(new Event("hashchange"))`)
	b.sees(text)
}

// find searches for a customer and opens the only match.
func (b *browser) find(text string) {
	b.t.Helper()
	b.visit("customers", "Find a customer")
	b.enter("Find a customer", text)
	b.run(pressEnter)
	b.sees("Usage and rejections")
}

// TestSupport finds the reasons for rejections of an hour ago with nothing but a support token, and then visits the API,
// usage and overview pages of the same business.
func TestSupport(t *testing.T) {
	const day, chat = 24 * time.Hour, "/chat/v1/chat/completions"
	co := startCompany(t, 12*day)
	co.signUp("maps", "acme", "Acme Logistics", "team", api.KeyRequest{Name: "production"})
	for ago := 11; ago > 0; ago-- {
		co.send("acme", "/geocode/places", 20+ago*17%35)
		co.travel(time.Duration(ago) * day)
	}

	// The monthly limits must not reset between the rejections and the search.
	now := time.Now().UTC()
	monthStart := time.Date(now.Year(), now.Month(), 1, 0, 0, 0, 0, time.UTC)
	rejectedAgo := min(time.Hour, now.Sub(monthStart))
	co.travel(rejectedAgo)
	co.signUp("maps", "globex", "Globex", "", api.KeyRequest{})
	co.signUp("maps", "initech", "Initech", "team", api.KeyRequest{Expires: "30m"})
	co.signUp("maps", "hooli", markup, "enterprise", api.KeyRequest{SHA256: fmt.Sprintf("%x", sha256.Sum256([]byte(importedKey)))})
	co.keys["hooli"] = importedKey
	co.signUp("assistant", "umbrella", "Umbrella Labs", "", api.KeyRequest{Budget: 50e6})
	co.signUp("assistant", "stark", "Stark Research", "", api.KeyRequest{})
	co.change("POST", api.BalancePath("assistant", "stark"), fields{"id": "invoice-1041", "amount": 100e6})
	co.change("POST", api.QuotaPath("maps")+"/set", fields{"by": "consumer", "caller": "globex", "window": "month", "max": 10})
	co.send("hooli", "/geocode/places", 35)
	co.send("initech", "/geocode/places", 12)
	co.send("stark", chat, 25)
	co.change("PUT", api.ConsumerPath("maps", "hooli"), fields{"suspended": true})
	co.change("PUT", api.KeyPath("maps", "initech", api.CreatedKeyPrefix(co.keys["initech"])), fields{"expires": "1s"})
	co.travel(rejectedAgo - 2*time.Second)
	for _, r := range []struct {
		id, path  string
		n, status int
	}{
		{"globex", "/geocode/export", 2, 403}, {"globex", "/geocode/places", 14, 429}, {"initech", "/geocode/places", 3, 401},
		{"hooli", "/geocode/places", 4, 403}, {"umbrella", chat, 5, 402}, {"acme", "/geocode/batch", 55, 429}, {"acme", "/geocode/places", 150, 429},
	} {
		poll.Until(t, fmt.Sprint(r.id, " gets ", r.status), func() error {
			return poll.Equal(co.send(r.id, r.path, r.n), r.status)
		})
	}
	co.travel(0)
	co.change("POST", api.BalancePath("assistant", "umbrella"), fields{"id": "invoice-1042", "amount": 25e6})
	co.change("PUT", api.ConsumerPath("maps", "acme"), fields{"plan": "enterprise"})
	co.send("umbrella", chat, 8)
	co.send("acme", "/geocode/places", 20)

	b := co.signIn()
	b.sees("6 customers")
	b.each("customers")
	for _, c := range []struct {
		search, picture string
		texts           []string
	}{
		{"ops@globex", "customer-limit", []string{"Limit reached: 10 requests per month", "Scope missing", "10/month by consumer"}},
		{"Bearer " + co.keys["initech"], "", []string{"No, this customer cannot make requests until something is changed.", "API key expired"}},
		{importedKey, "", []string{markup, "The customer is suspended.", "Customer suspended", "suspended: false → true"}},
		{"umbrella labs", "customer-prepaid", []string{"Yes, this customer can make requests right now.", "Prepaid balance too low", "$200/month by consumer", "invoice-1042"}},
		{"acme", "customer", []string{"Limit reached: 50 requests per day", "Limit reached: 600 requests per minute", "plan: team → enterprise", "Usage by day"}},
	} {
		b.find(c.search)
		for _, text := range c.texts {
			b.sees(text)
		}
		if c.picture != "" {
			b.each(c.picture)
		}
	}
	b.shot("console-customer", 1300)
	co.signUp("maps", "wayne", "Wayne Freight", "taem", api.KeyRequest{})
	b.find("wayne")
	for _, text := range []string{"Yes, this customer can make requests right now.", "no such plan", "maps has no plan named taem", "plan doesn't include the scope"} {
		b.sees(text)
	}
	if text := strings.ToLower(b.text()); strings.Contains(text, "lease") {
		t.Errorf("the customer page mentions leases:\n%s", text)
	}
	b.visit("customers", "Find a customer")
	const unknownKey = "Zx81Kq0pWm5Rt7Yv2Bn6Lc4H"
	b.enter("Find a customer", unknownKey)
	b.sees("only its start was sent")
	for _, key := range []string{co.keys["initech"][:12], importedKey[:8], unknownKey[:9]} {
		if b.hasSent(key) {
			t.Errorf("%s… has left the browser", key)
		}
	}

	b.visit("domains/geocode", "Plans of the product maps")
	b.sees("10_000_000/month")
	b.each("api")
	b.visit("domains/chat", "Providers")
	b.sees("$2000/month")
	b.each("api-llm")

	b.visit("usage/assistant", "Stark Research")
	b.sees("$24.5192")
	b.each("usage-dollars")
	b.visit("usage/maps", "Acme Logistics")
	b.press("Sort by Name")
	poll.Until(t, "the rows are sorted by name", func() error {
		return poll.That(strings.HasPrefix(eval[string](b, `document.querySelector("tbody").innerText.trim()`), "hooli"))
	})
	b.each("usage")
	downloads := t.TempDir()
	b.run(cdpbrowser.SetDownloadBehavior(cdpbrowser.SetDownloadBehaviorBehaviorAllow).WithDownloadPath(downloads))
	b.press("Download CSV")
	poll.Until(t, "the file is downloaded, with its formula escaped", func() error {
		file, _ := os.ReadFile(filepath.Join(downloads, "maps-"+time.Now().UTC().Format("2006-01")+".csv"))
		return poll.That(strings.HasPrefix(string(file), "\ufeffconsumer,name,plan,units,lost,provisional\nhooli,'"+markup+",enterprise,"), file)
	})

	b.visit("overview", "4 APIs are healthy.")
	b.sees("Customers at or near a limit")
	b.each("overview-customers")
	b.press("Globex")
	b.sees("No, this customer cannot make requests until")
	b.sound(host(co.node.AdminURL()))
}

// TestManyCustomers opens each page of a product with 100,000 customers, all of whom have usage. The times are only logged,
// because they depend on how busy the machine is.
func TestManyCustomers(t *testing.T) {
	if !*many {
		t.Skip("takes a minute; make test-release runs it with -many")
	}
	const n = 100_000
	co := startCompany(t, 0)
	rows := make([]api.ConsumerRow, n)
	for i := range rows {
		id := fmt.Sprintf("customer-%d", i)
		co.keys[id] = "key-" + id
		rows[i] = api.ConsumerRow{
			ID: id, Name: new(fmt.Sprintf("Company %d", i)), Labels: map[string]string{"contact": id + "@mail.example"},
			SHA256: []string{fmt.Sprintf("%x", sha256.Sum256([]byte(co.keys[id])))},
		}
	}
	co.change("POST", api.ConsumersPath("maps"), api.ConsumerRows{Consumers: rows})
	var wg sync.WaitGroup
	for part := range slices.Chunk(rows, n/100) {
		wg.Go(func() {
			for _, row := range part {
				co.send(row.ID, "/geocode/places", 1)
			}
		})
	}
	wg.Wait()
	b := co.signIn()
	for _, p := range [][2]string{
		{"customers?search=company", "of 100,000 customers"}, {"customers?search=customer-99999", "Company 99999"}, {"customers/maps/customer-99999", "Usage by day"},
		{"usage/maps", "1 to 100 of 100,000"}, {"usage/maps?sort=-name", "Company 99999"}, {"domains/geocode", "100,000"}, {"domains/maps/consumers", "Company 1"}, {"overview", "Company "},
	} {
		began := time.Now()
		b.visit(p[0], p[1])
		t.Logf("%s took %v", p[0], time.Since(began).Round(10*time.Millisecond))
	}
	b.sound(host(co.node.AdminURL()))
}
