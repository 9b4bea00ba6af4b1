package proxy

import (
	"crypto/sha256"
	"fmt"
	"io"
	"maps"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tollgate/tollgate/proxy/plugin"
	"github.com/tollgate/tollgate/proxy/plugin/jwtauth"
	"github.com/tollgate/tollgate/proxy/telemetry/reqstats"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/reader"
	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/slots"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

// members is a Keys with consumers of domains and products. The key of each consumer is tg_ and its
// ID.
type members struct {
	list []*catalog.Consumer
	apis map[string][]string // of each product
}

func (m members) access(c *catalog.Consumer, domain string) catalog.KeyAccess {
	switch apis, isProduct := m.apis[c.Owner]; {
	case c.Owner == domain || slices.Contains(apis, domain):
		return catalog.KeyAllowed
	case isProduct:
		return catalog.KeyElsewhere
	}
	return catalog.KeyUnknown
}

func (m members) Caller(domain string, key [sha256.Size]byte) (*catalog.Consumer, catalog.KeyAccess) {
	for _, c := range m.list {
		if key == sha256.Sum256([]byte("tg_"+c.ID)) {
			return c, m.access(c, domain)
		}
	}
	return nil, catalog.KeyUnknown
}

// expiredKeys is a Keys in which every key has expired.
type expiredKeys struct{ noKeys }

func (expiredKeys) Caller(domain string, _ [sha256.Size]byte) (*catalog.Consumer, catalog.KeyAccess) {
	return &catalog.Consumer{Owner: domain, ID: "kim"}, catalog.KeyExpired
}

// excludedKeys gives every key to an API's own consumer, whom an exclusive product locks out.
type excludedKeys struct{ noKeys }

func (excludedKeys) Caller(domain string, _ [sha256.Size]byte) (*catalog.Consumer, catalog.KeyAccess) {
	return &catalog.Consumer{Owner: domain, ID: "kim"}, catalog.KeyExcluded
}

func (m members) CallerByClaim(domain, issuer, claim, value string) (*catalog.Consumer, catalog.KeyAccess) {
	for _, c := range m.list {
		if c.Claim == value && issuer == "idp" && claim == "client_id" {
			return c, m.access(c, domain)
		}
	}
	return nil, catalog.KeyUnknown
}

// asked is a Quota that notes who calls. by and plan are the condition of the product.
type asked struct {
	onlyTakes
	by      quota.By
	plan    string
	mu      sync.Mutex
	said    string
	verdict quota.Verdict
	err     error
}

func (q *asked) Take(c *quota.Request) (quota.Verdict, error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.said = fmt.Sprintf("%s%s units=%d %s/%s", c.Owner, c.Endpoint, c.Cost(), c.Caller.CallerBy(quota.ByConsumer), c.Caller.CallerPlan(""))
	if c.Product != "" {
		q.said += fmt.Sprintf(" %s %s/%s", c.Product, c.ProductCaller.CallerBy(quota.ByConsumer), c.ProductCaller.CallerPlan(q.plan))
		q.said += fmt.Sprintf(" %s", c.ProductCaller.CallerBy(q.by)) // the next value reuses the memory of the last
	}
	return q.verdict, q.err
}

func (*asked) Queues(_ *quota.Request, into []quota.Queue) []quota.Queue { return into }

// Standings has one condition of the domain, and one of the product.
func (*asked) Standings(c *quota.Request, into []quota.Standing) []quota.Standing {
	into = append(into, quota.Standing{Scope: quota.ScopeAPI, Name: quota.LimitName{ResetSeconds: 60}, Max: 9, Remaining: 7, ResetMillis: 1000, Known: true})
	if c.Product != "" {
		into = append(into, quota.Standing{Scope: quota.ScopeProduct, Name: quota.LimitName{ResetSeconds: 60, By: quota.ByConsumer}, Max: 5, Remaining: 4, ResetMillis: 2000, Known: true})
	}
	return into
}

func (q *asked) take() string {
	q.mu.Lock()
	defer q.mu.Unlock()
	said := q.said
	q.said = ""
	return said
}

// productOf parses the document of a product.
func productOf(t testing.TB, text string) *config.API {
	t.Helper()
	doc, err := parseTOAST(t, []byte(text), reader.Options{})
	if err != nil {
		t.Fatal(err)
	}
	return doc.API
}

const partners = `{"product":"partners","apis":["shop","chat","tokens","both"],"consumerClaim":{"issuer":"idp","claim":"client_id"},
	"quotas":[{"maxUsageQuota":9,"resetTimeSeconds":60,"by":"consumer"}],"passLabels":["organisation"]}`

// startPartners starts a gateway with a product and five domains, of which "solo" is not in the
// product.
func startPartners(t *testing.T, q Quota, url string, more ...func(*Config)) *gateway {
	const keys, jwt = `"API_KEY":{}`, `"JWT":{"secretKey":"s"}`
	return startGateway(t, func(c *Config) {
		c.Quota = q
		c.Keys = members{
			list: []*catalog.Consumer{
				{Owner: "partners", ID: "acme", Plan: "team", Claim: "0oa1", Labels: []catalog.Label{{Name: "organisation", Value: "Acme, Inc."}, {Name: "secret", Value: "s"}}},
				{Owner: "partners", ID: "late", Claim: "0oa2", Suspended: true},
				{Owner: "shop", ID: "kim", Plan: "pro"},
				{Owner: "new", ID: "early"}, // of a product that the gateway does not serve yet
			},
			apis: map[string][]string{"partners": {"shop", "chat", "tokens", "both"}, "new": {"shop"}},
		}
		for _, set := range more {
			set(c)
		}
	}, parsed(t, "shop", url, keys+`,"USAGE_QUOTA":{"headers":true,"usageQuotaBeans":[{"maxUsageQuota":9,"resetTimeSeconds":60,"by":"consumer"}]}`, "GET /**"),
		parsed(t, "chat", url, keys, `GET /** "USAGE_COST":{"units":3}`), parsed(t, "solo", url, keys, "GET /**"),
		parsed(t, "tokens", url, jwt, "GET /**"), parsed(t, "both", url, keys+","+jwt, "GET /**"), productOf(t, partners))
}

// tokenOf returns a token with client_id and other claims, as pairs of name and value.
func tokenOf(t *testing.T, issuer, client string, more ...string) string {
	t.Helper()
	claims := map[string]any{"client_id": client}
	for pair := range slices.Chunk(more, 2) {
		claims[pair[0]] = pair[1]
	}
	token, err := jwtauth.Issue("s", issuer, time.Hour, time.Now(), claims)
	if err != nil {
		t.Fatal(err)
	}
	return "Authorization: Bearer " + token + "\r\n"
}

// TestConsumersOfProducts checks which credentials are accepted, who is charged and what the backend is told.
func TestConsumersOfProducts(t *testing.T) {
	t.Parallel()
	up := startRecorder(t, says(ok200))
	q := &asked{verdict: quota.Verdict{Admitted: true}, by: quota.ByLabel("organisation")}
	g := startPartners(t, q, up.url())
	const key, forged = "X-Api-Key: tg_", "X-Consumer-Id: forged\r\nx-consumer-product: forged\r\nX-Consumer-Label-Organisation: forged\r\nX-CONSUMER-LABEL-role: forged\r\nX-Consumer-Name: mine\r\n"
	const acme = "X-Consumer-Id: acme\r\nX-Consumer-Product: partners\r\nX-Consumer-Label-Organisation: Acme, Inc.\r\n"
	token, late := tokenOf(t, "idp", "0oa1"), tokenOf(t, "idp", "0oa2")
	for _, c := range []struct {
		path, fields string
		code         int
		counted      string
		backend      string
		why          string // of Explain, if it is tested
	}{
		{"/shop", key + "acme\r\n", 0, "shop units=1 partners/acme/ partners acme/team Acme, Inc.", acme, ""},
		{"/chat", key + "acme\r\n", 0, " units=3 partners/acme/ partners acme/team Acme, Inc.", acme, ""},
		{"/solo", key + "acme\r\n", 40303, "", "", "the consumer acme belongs to the product partners, which does not include this API"},
		{"/shop", key + "kim\r\n", 0, "shop units=1 kim/pro", "X-Consumer-Id: kim\r\n", ""},
		{"/chat", key + "kim\r\n", 40100, "", "", ""},
		{"/shop", key + "late\r\n", 40304, "", "", "the consumer late of the product partners is suspended"},
		{"/shop", key + "early\r\n", 40303, "", "", ""},
		{"/shop", token, 40100, "", "", ""}, // it has no JWT
		{"/tokens", "", 20002, "", "", ""},
		{"/tokens", token, 0, " units=1 partners/acme/ partners acme/team Acme, Inc.", acme, ""},
		{"/tokens", tokenOf(t, "idp", "else"), 0, "", "", ""},
		{"/tokens", tokenOf(t, "other", "0oa1"), 0, "", "", ""},
		{"/tokens", late, 40304, "", "", ""},
		{"/both", "", 40100, "", "", ""},
		{"/both", token, 0, " units=1 partners/acme/ partners acme/team Acme, Inc.", acme, ""},
		{"/both", tokenOf(t, "idp", "else"), 40100, "", "", ""},
		{"/both", tokenOf(t, "idp", "else") + key + "acme\r\n", 0, " units=1 partners/acme/ partners acme/team Acme, Inc.", acme, ""},
		{"/both", key + "acme\r\n", 20002, "", "", ""}, // both are asked for, and only the key can be missing
		{"/both", token + key + "nobody\r\n", 40100, "", "", ""},
		{"/both", late, 40304, "", "", ""},
	} {
		name := c.path + " " + c.fields
		a := ask(t, g.addr, withFields(c.path+"/x", forged+c.fields))
		if counted := q.take(); a.code() != c.code || counted != c.counted {
			t.Errorf("%s: got %d, counted as %q; want %d, %q", name, a.code(), counted, c.code, c.counted)
		}
		got := up.requests()
		if c.code != 0 {
			if len(got) > 0 {
				t.Errorf("%s: the backend got a request that was rejected", name)
			}
		} else if len(got) != 1 || strings.Contains(got[0], "forged") || !strings.Contains(got[0], "X-Consumer-Name: mine\r\n") || strings.Contains(got[0], "secret") ||
			!strings.Contains(got[0], c.backend) || strings.Count(strings.ToLower(got[0]), "x-consumer-") != 1+strings.Count(c.backend, "\r\n") {
			t.Errorf("%s: the backend got %q, want %q in it", name, got, c.backend)
		}
		e := g.Explain(ExplainRequest{Method: "GET", URL: c.path + "/x", Headers: headersOf(c.fields)})
		if want := c.why; want != "" && !slices.ContainsFunc(e.Plugins, func(p plugin.Finding) bool { return p.Reason == want }) {
			t.Errorf("%s: explained as %+v, want %q", name, e.Plugins, want)
		}
		if said := e.Response; (said == nil) != (c.code == 0) || said != nil && said.ResultCode != c.code {
			t.Errorf("%s: explained as %+v %+v", name, said, e.Plugins)
		}
	}
}

// TestLevelThatRejects checks that the log, metrics and Explain name the rejecting level and product.
func TestLevelThatRejects(t *testing.T) {
	t.Parallel()
	up := startRecorder(t, says(ok200))
	q := &asked{verdict: quota.Verdict{Scope: quota.ScopeProduct, ByCaller: true, RetryAfter: time.Minute}}
	g := startPartners(t, q, up.url())
	if a := ask(t, g.addr, withFields("/shop/x", "X-Api-Key: tg_acme\r\n")); a.code() != 20004 || a.Header.Get("Retry-After") != "60" {
		t.Errorf("got %s", a.raw)
	}
	if n := g.metric(t, "tollgate_proxy_quota_refused_total", "shop", "product", "partners"); n != 1 {
		t.Errorf("%v rejections are counted, want 1", n)
	}
	counters := func(key string, caller func(quota.By) []byte) (int64, []quota.Reading, error) {
		c := quota.Limit{Max: 9, ResetSeconds: 60, By: quota.ByConsumer}
		r := quota.Reading{Limit: c, WindowMax: 9, Window: 1, WindowEnds: 60_000, Pool: 9}
		if key == "partners" && string(caller(quota.ByConsumer)) == "acme" {
			r.Used, r.Pool, r.Phase = 9, 0, quota.Exhausted
		}
		return 1000, []quota.Reading{r}, nil
	}
	e := g.Explain(ExplainRequest{Method: "GET", URL: "/shop/x", Headers: map[string]string{"X-Api-Key": "tg_acme"}, Counters: counters})
	if e.Response == nil || e.Response.ResultCode != 20004 || e.Response.Headers["Retry-After"] != "59" || !strings.Contains(e.Plugins[1].Reason, "the product's (partners) quota of 9 per 60 s by consumer (acme) is exhausted") {
		t.Errorf("explained as %+v %+v", e.Response, e.Plugins)
	}
}

// TestProductChangesWhileServed checks that APIs can join and leave a product without being redeployed, and
// keep their connections if unaffected.
func TestProductChangesWhileServed(t *testing.T) {
	t.Parallel()
	up := startRecorder(t, says(ok200))
	q := &asked{verdict: quota.Verdict{Admitted: true}}
	g := startPartners(t, q, up.url())
	all := []Deployment{{parsed(t, "shop", up.url(), `"API_KEY":{}`, "GET /**"), 1, nil}, {parsed(t, "solo", up.url(), `"API_KEY":{}`, "GET /**"), 1, nil}}
	publish := func(product string, serial uint64) *liveAPI {
		t.Helper()
		if err := g.Publish(append(all, Deployment{productOf(t, product), serial, nil})); err != nil {
			t.Fatal(err)
		}
		return g.table.Load().apis["shop"]
	}
	first := publish(partners, 2)
	if publish(strings.Replace(partners, `:9,`, `:90,`, 1), 3) != first {
		t.Error("an API is recompiled when its product's limit changes")
	}
	if publish(strings.Replace(partners, `"shop",`, ``, 1), 4) == first {
		t.Error("an API stays in a product that does not include it")
	}
	if a := ask(t, g.addr, withFields("/shop/x", "X-Api-Key: tg_acme\r\n")); a.code() != 40303 {
		t.Errorf("outside the product: %s", a.raw)
	}
	if publish(partners, 5) == nil || g.table.Load().apis["partners"] != nil {
		t.Error("a product is served as an API")
	}
	if a := ask(t, g.addr, withFields("/shop/x", "X-Api-Key: tg_acme\r\n")); a.code() != 0 {
		t.Errorf("back in the product: %s", a.raw)
	}
}

// TestQuotasOfProductsByClaim checks that a product can use token claims to identify callers and plans.
func TestQuotasOfProductsByClaim(t *testing.T) {
	t.Parallel()
	up := startRecorder(t, says(ok200))
	q := &asked{verdict: quota.Verdict{Admitted: true}, by: quota.ByClaim("team"), plan: "tier"}
	const jwt, product = `"JWT":{"secretKey":"s"}`, `{"product":"partners","apis":["a"],"consumerClaim":{"issuer":"idp","claim":"client_id"},
		"quotas":[{"maxUsageQuota":9,"resetTimeSeconds":60,"by":"claim:team","plans":{"gold":99},"planClaim":"tier"}]}`
	g := startGateway(t, func(c *Config) {
		c.Quota = q
		c.Keys = members{list: []*catalog.Consumer{{Owner: "partners", ID: "acme", Claim: "0oa1"}}, apis: map[string][]string{"partners": {"a"}}}
	}, parsed(t, "a", up.url(), jwt, "GET /**"), productOf(t, product))
	token := tokenOf(t, "idp", "0oa1", "team", "red", "tier", "gold")
	if a := ask(t, g.addr, withFields("/a/x", token)); a.code() != 0 {
		t.Errorf("got %s", a.raw)
	}
	if got, want := q.take(), " units=1 partners/acme/ partners acme/gold red"; got != want {
		t.Errorf("counted as %q, want %q", got, want)
	}
}

// TestConsumersOutsideProducts checks that a reservation made in case a product rejects the request is settled
// before the backend is called.
func TestConsumersOutsideProducts(t *testing.T) {
	t.Parallel()
	q := &noting{plan: "-"}
	before := make(chan []string, 1)
	up := startRecorder(t, func(c net.Conn, n int, request string) bool {
		before <- q.said()
		return says(ok200)(c, n, request)
	})
	g := startGateway(t, func(c *Config) { c.Quota, c.Keys = q, consumers{} },
		parsed(t, "shop", up.url(), `"API_KEY":{},"USAGE_QUOTA":{"usageQuotaBeans":[{"maxUsageQuota":90,"resetTimeSeconds":60}]}`, "GET /**"), productOf(t, partners))
	ask(t, g.addr, withFields("/shop/x", "X-Api-Key: tg_kim\r\n"))
	if got, want := <-before, []string{"take shop 0 of 1", "settle 0: 1"}; !slices.Equal(got, want) {
		t.Errorf("before the backend responds, the quota has heard %q, want %q", got, want)
	}
}

// TestStatsOfProducts checks that a product's statistics count its consumers' requests per API.
func TestStatsOfProducts(t *testing.T) {
	t.Parallel()
	up := startRecorder(t, says(ok200))
	stats := reqstats.New()
	q := &asked{verdict: quota.Verdict{Admitted: true}}
	g := startPartners(t, q, up.url(), func(c *Config) { c.Stats = stats })
	ask(t, g.addr, withFields("/shop/x", "X-Api-Key: tg_acme\r\n"))
	ask(t, g.addr, withFields("/shop/x", "X-Api-Key: tg_kim\r\n"))
	q.mu.Lock()
	q.verdict = quota.Verdict{Scope: quota.ScopeProduct}
	q.mu.Unlock()
	ask(t, g.addr, withFields("/chat/x", "X-Api-Key: tg_acme\r\n"))
	ask(t, g.addr, withFields("/chat/x", "X-Api-Key: tg_late\r\n")) // is suspended
	if err := g.Publish(nil); err != nil {                          // the series last until their calls are taken
		t.Fatal(err)
	}
	sums, got, total := map[string]*reqstats.Counts{}, map[string]string{}, uint64(0)
	poll.Until(t, "all requests have ended", func() error {
		stats.Take(func(domain, endpoint string, c *reqstats.Counts) {
			key := domain + " " + endpoint
			if sums[key] == nil {
				sums[key] = &reqstats.Counts{}
			}
			sums[key].Add(c)
			got[key] = fmt.Sprintf("%d+%d %v", sums[key].Successes, sums[key].Failures, sums[key].Rejections)
			total += c.Total()
		})
		return poll.Equal(total, 7)
	})
	want := map[string]string{"shop GET /**": "2+0 []", "chat GET /**": "0+2 [{20004 1} {40304 1}]", "partners shop": "1+0 []", "partners chat": "0+2 [{20004 1} {40304 1}]"}
	if !maps.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

// TestRateLimitFieldsOfProducts checks that the RateLimit headers include the product's quotas.
func TestRateLimitFieldsOfProducts(t *testing.T) {
	t.Parallel()
	up := startRecorder(t, says(ok200))
	g := startPartners(t, &asked{verdict: quota.Verdict{Admitted: true}}, up.url())
	for _, c := range []struct{ path, key, policy, limit string }{
		{"/shop/x", "kim", `"domain-60s";q=9;w=60`, `"domain-60s";r=7;t=1`},
		{"/shop/x", "acme", `"domain-60s";q=9;w=60, "product-60s-consumer";q=5;w=60`, `"domain-60s";r=7;t=1, "product-60s-consumer";r=4;t=2`},
		{"/chat/x", "acme", "", ""}, // the domain has no headers
	} {
		a := ask(t, g.addr, withFields(c.path, "X-Api-Key: tg_"+c.key+"\r\n"))
		if policy, limit := a.Header.Get("RateLimit-Policy"), a.Header.Get("RateLimit"); policy != c.policy || limit != c.limit {
			t.Errorf("%s for %s: RateLimit-Policy: %s, RateLimit: %s", c.path, c.key, policy, limit)
		}
	}
}

// TestUndecidedRequestsOfProducts checks that an API's onUnavailable never admits a request that a product
// might reject.
func TestUndecidedRequestsOfProducts(t *testing.T) {
	t.Parallel()
	up := startRecorder(t, says(ok200))
	const admits = `"API_KEY":{},"USAGE_QUOTA":{"onUnavailable":"admit","order":"afterAuthentication","usageQuotaBeans":[{"maxUsageQuota":90,"resetTimeSeconds":60}]}`
	for quotas, code := range map[string]int{
		`{"maxUsageQuota":9,"resetTimeSeconds":60}`:               50300,
		`{"maxUsageQuota":9,"resetTimeSeconds":60,"shadow":true}`: 0,
		``: 0,
	} {
		g := startGateway(t, func(c *Config) {
			c.Quota, c.Keys = &asked{err: io.ErrNoProgress}, everybody{Consumer: &catalog.Consumer{Owner: "partners", ID: "acme"}}
		}, parsed(t, "a", up.url(), admits, "GET /**"), productOf(t, `{"product":"partners","apis":["a"],"quotas":[`+quotas+`]}`))
		if a := ask(t, g.addr, withFields("/a/x", "X-Api-Key: tg_acme\r\n")); a.code() != code {
			t.Errorf("with the quota %s of the product, the request gets %d, want %d", quotas, a.code(), code)
		}
	}
}

// movingConsumer is a Keys whose only consumer moves from the shop API to a product during the first quota decision.
type movingConsumer struct {
	members
	onlyTakes
	mu      sync.Mutex
	counted []string
}

func (m *movingConsumer) Caller(string, [sha256.Size]byte) (*catalog.Consumer, catalog.KeyAccess) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if len(m.counted) == 0 {
		return &catalog.Consumer{Owner: "shop", ID: "kim"}, catalog.KeyAllowed
	}
	return &catalog.Consumer{Owner: "partners", Former: "shop", ID: "kim"}, catalog.KeyAllowed
}

func (m *movingConsumer) Take(c *quota.Request) (quota.Verdict, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.counted = append(m.counted, c.Owner+"+"+c.Product)
	return quota.Verdict{Admitted: true}, nil
}

// TestRequestDuringMove checks that the product counts a request that was authenticated before its consumer moved,
// because the count may already have been carried over.
func TestRequestDuringMove(t *testing.T) {
	t.Parallel()
	m := &movingConsumer{}
	g := startPartners(t, m, startRecorder(t, says(ok200)).url(), func(c *Config) { c.Keys = m })
	for range 2 {
		if a := ask(t, g.addr, withFields("/shop/x", "X-Api-Key: tg_kim\r\n")); a.code() != 0 {
			t.Fatalf("got %s", a.raw)
		}
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if want := []string{"shop+", "+partners", "shop+partners"}; !slices.Equal(m.counted, want) {
		t.Errorf("counted %q, want %q", m.counted, want)
	}
}

// invoice is a Quota that keeps the usage record of one limit per stage, as the ledger would.
type invoice struct {
	onlyTakes
	mu sync.Mutex
	// billed is the recorded units per stage. open is the number of unsettled reservations.
	billed [2]int64
	open   int
	// postponed counts the calls to Postpone.
	postponed atomic.Int64
}

func (v *invoice) add(stage quota.Stage, units int64, open int) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.billed[stage] += units
	v.open += open
}

func (v *invoice) String() string {
	v.mu.Lock()
	defer v.mu.Unlock()
	return fmt.Sprint(v.billed, v.open)
}

// reset returns the state of the invoice and clears it.
func (v *invoice) reset() string {
	state := v.String()
	v.mu.Lock()
	defer v.mu.Unlock()
	v.billed, v.open = [2]int64{}, 0
	return state
}

func (v *invoice) Take(c *quota.Request) (quota.Verdict, error) {
	switch {
	case c.Stage == quota.AfterAuth && c.Owner == "exhausted":
		return quota.Verdict{ByCaller: true}, nil
	case c.Stage == quota.AfterAuth && c.Owner == "undecided":
		return quota.Verdict{}, io.ErrNoProgress
	}
	c.Receipt.Issuer = v
	c.Receipt.Items = append(c.Receipt.Items, quota.ReceiptItem{Counter: quota.ID{Rule: uint64(c.Stage)}})
	if c.Reserve {
		v.add(c.Stage, 0, 1)
		return quota.Verdict{Admitted: true, Reservation: invoiceReservation{v, c.Stage}}, nil
	}
	v.add(c.Stage, int64(c.Cost()), 0)
	return quota.Verdict{Admitted: true}, nil
}

func (v *invoice) Void(items []quota.ReceiptItem, units uint64) {
	for _, item := range items {
		v.add(quota.Stage(item.Counter.Rule), -int64(item.Units(units)), 0)
	}
}

func (v *invoice) Postpone(items []quota.ReceiptItem, units uint64) (resume func()) {
	v.Void(items, units)
	v.postponed.Add(1)
	items = slices.Clone(items)
	return func() {
		for _, item := range items {
			v.add(quota.Stage(item.Counter.Rule), int64(item.Units(units)), 0)
		}
	}
}

type invoiceReservation struct {
	*invoice
	stage quota.Stage
}

func (r invoiceReservation) Settle(units uint64)      { r.add(r.stage, int64(units), -1) }
func (r invoiceReservation) Refund(bool)              { r.add(r.stage, 0, -1) }
func (r invoiceReservation) Split() quota.Reservation { return nil }

// TestOnlyServedRequestsAreBilled checks that a request stays in the usage records only if it was sent to a
// backend or answered by a mock.
func TestOnlyServedRequestsAreBilled(t *testing.T) {
	t.Parallel()
	up := startRecorder(t, says(ok200)).url()
	failing := startRecorder(t, says("HTTP/1.1 500 Oops\r\nContent-Length: 0\r\n\r\n")).url()
	garbled := startRecorder(t, says("not HTTP\r\n\r\n")).url()
	const (
		early  = `"API_KEY":{},"USAGE_QUOTA":{"usageQuotaBeans":[{"maxUsageQuota":90,"resetTimeSeconds":3600}]}`
		both   = `"API_KEY":{},"USAGE_QUOTA":{"usageQuotaBeans":[{"maxUsageQuota":90,"resetTimeSeconds":3600},{"maxUsageQuota":90,"resetTimeSeconds":3600,"by":"consumer"}]}`
		busy   = `,"CONCURRENCY":{"limits":[{"max":1}]}`
		cost   = `GET /** "USAGE_COST":{"units":3}`
		header = `GET /** "USAGE_COST":{"units":3,"settleHeader":"X-Units"}`
	)
	cases := []struct {
		api, backend, plugins, route, key string
		status                            int
		want                              [2]int64
	}{
		{"served", up, both, cost, "tg_kim", 200, [2]int64{3, 3}},
		{"failing", failing, both, cost, "tg_kim", 500, [2]int64{3, 3}},
		{"garbled", garbled, both, cost, "tg_kim", 502, [2]int64{3, 3}},
		{"mock", up, both, cost + `,"MOCK":{"statusCode":404,"body":"m"}`, "tg_kim", 404, [2]int64{3, 3}},
		{"unreachable", vacant(t).url(), both, cost, "tg_kim", 502, [2]int64{}},
		{"busy", up, both + busy, cost, "tg_kim", 429, [2]int64{}},
		{"busy-reserved", up, both + busy, header, "tg_kim", 429, [2]int64{}},
		{"stranger", up, early, cost, "tg_lee", 401, [2]int64{}},
		{"stranger-reserved", up, both, cost, "tg_lee", 401, [2]int64{}},
		{"exhausted", up, both, cost, "tg_kim", 403, [2]int64{}},
		{"undecided", up, both, cost, "tg_kim", 503, [2]int64{}},
	}
	v := new(invoice)
	g := startGateway(t, func(c *Config) {
		c.Quota, c.Keys = v, consumers{}
		c.Places = placesFunc(func(*slots.Request) (slots.Verdict, error) { return slots.Verdict{Scope: quota.ScopeAPI}, nil })
	})
	for i, c := range cases {
		g.deploy(t, uint64(i+2), parsed(t, c.api, c.backend, c.plugins, c.route))
		a := ask(t, g.addr, strings.Join([]string{"GET /" + c.api + "/x HTTP/1.1", "Host: h", "X-Api-Key: " + c.key, "\r\n"}, "\r\n"))
		if got, want := v.reset(), fmt.Sprint(c.want, 0); a.StatusCode != c.status || got != want {
			t.Errorf("%s: status %d, billed units and open reservations %s; want %d and %s", c.api, a.StatusCode, got, c.status, want)
		}
	}
}

// TestQueuedRequestsAreNotBilled checks that a request is missing from the usage records for as long as it waits for a
// concurrency slot, which is what a crash would leave behind.
func TestQueuedRequestsAreNotBilled(t *testing.T) {
	t.Parallel()
	up := startRecorder(t, says(ok200)).url()
	const plugins = `"API_KEY":{},"CONCURRENCY":{"limits":[{"max":1,"waitMillis":60000}]},` +
		`"USAGE_QUOTA":{"usageQuotaBeans":[{"maxUsageQuota":90,"resetTimeSeconds":3600},{"maxUsageQuota":90,"resetTimeSeconds":3600,"by":"consumer"}]}`
	cases := []struct {
		name, cost    string
		getsSlot      bool
		queued, after string
	}{
		{"served", `{"units":3}`, true, "[0 0] 0", "[3 3] 0"},
		{"rejected", `{"units":3}`, false, "[0 0] 0", "[0 0] 0"},
		{"reserved", `{"units":3,"settleHeader":"X-Units"}`, true, "[0 0] 2", "[3 3] 0"},
	}
	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			v, queued := new(invoice), make(chan string, 1)
			g := startGateway(t, func(cfg *Config) {
				cfg.Quota, cfg.Keys = v, consumers{}
				cfg.Places = placesFunc(func(*slots.Request) (slots.Verdict, error) {
					for v.postponed.Load() == 0 && t.Context().Err() == nil {
						time.Sleep(time.Millisecond) // polling interval
					}
					queued <- v.String()
					return slots.Verdict{Admitted: c.getsSlot, Scope: quota.ScopeAPI, Waited: time.Second}, nil
				})
			})
			g.deploy(t, 2, parsed(t, "shop", up, plugins, `GET /** "USAGE_COST":`+c.cost))
			ask(t, g.addr, "GET /shop/x HTTP/1.1\r\nHost: h\r\nX-Api-Key: tg_kim\r\n\r\n")
			if during, after := <-queued, v.String(); during != c.queued || after != c.after {
				t.Errorf("billed units and open reservations are %s in the queue and %s afterward, want %s and %s", during, after, c.queued, c.after)
			}
		})
	}
}
