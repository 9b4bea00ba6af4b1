package admin

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/quota"
)

// TestMistypedPlan checks that an unknown plan is saved with a warning that lists the known ones.
func TestMistypedPlan(t *testing.T) {
	quotas := []quota.Limit{{Max: 9, ResetSeconds: 60, By: quota.ByConsumer, Plans: []quota.Plan{{Name: "free", Max: 1}, {Name: "pro", Max: 99}}},
		{Max: 9, ResetSeconds: 60, By: quota.ByClaim("sub"), PlanClaim: "tier", Plans: []quota.Plan{{Name: "gold", Max: 99}}}}
	for _, c := range []struct {
		plan, want string
		limits     []quota.Limit
	}{
		{"pron", `the API has no limit with plan "pron"; its plans are free, pro`, quotas},
		{"gold", `the API has no limit with plan "gold"; its plans are free, pro`, quotas},
		{"pro", "", quotas}, {"", "", quotas},
		{"pro", "changes no limit: the API has no limits with plans", nil},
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

// An import stops at its limits without reading on. Each body ends in a syntax error that must not be reached.
func TestImportLimits(t *testing.T) {
	t.Parallel()
	bodies := map[string]string{
		"at most 1048576 bytes":     `{"consumers":[{"id":"a","sha256":[` + strings.Repeat(`"",`, maxImportValueBytes),
		"at most 1000000 consumers": `{"consumers":[{"id":"\"]"},` + strings.Repeat(`{},`, api.MaxImportConsumers),
	}
	for want, body := range bodies {
		_, _, err := readImport([]byte(body+"!"), time.Time{})
		if e, ok := errors.AsType[*apierror.Error](err); !ok || e.Status != 413 || !strings.Contains(e.Error(), want) {
			t.Errorf("got %v, want 413 with %q", err, want)
		}
	}
}

// clearLabels can replace all 16 of a consumer's labels with 16 others, and leaves unnamed labels alone.
func TestImportClearsLabels(t *testing.T) {
	t.Parallel()
	s := catalog.NewState()
	if _, err := s.Apply(catalog.Put(config.Draft{Key: "a", Document: []byte("{}")}, true), 1); err != nil {
		t.Fatal(err)
	}
	names := func(prefix, suffix string) string {
		var list []string
		for i := range config.MaxLabels {
			list = append(list, fmt.Sprintf(`"%s%x"%s`, prefix, i, suffix))
		}
		return strings.Join(list, ",")
	}
	for _, c := range []struct {
		labels, cleared, first string
		count                  int
	}{
		{names("old", `:"x"`), "", "old0", 16},
		{names("new", `:"x"`), names("old", "") + "," + names("new", ""), "new0", 16},
		{"", `"new0"`, "new1", 15},
	} {
		list, problems, err := readImport([]byte(`{"consumers":[{"id":"kim","labels":{`+c.labels+`}}],"clearLabels":[`+c.cleared+`]}`), time.Time{})
		if err != nil || problems != nil {
			t.Fatal(err, problems)
		}
		rest, _, faults := s.PlanConsumerImport("a", list)
		change := catalog.ImportConsumers("a", rest)
		if change, err = catalog.DecodeCommand(change.Append(nil)); err != nil || faults != nil {
			t.Fatal(err, faults)
		}
		if _, err := s.Apply(change, 1); err != nil {
			t.Fatal(err)
		}
		if got := s.Consumer("a", "kim").Labels; len(got) != c.count || got[0].Name != c.first {
			t.Errorf("got %v, want %d labels from %s on", got, c.count, c.first)
		}
	}
}

// ask sends a request to an unauthenticated admin API.
func ask(t *testing.T, fake *fakeControl, do, body string, into any) int {
	t.Helper()
	method, target, _ := strings.Cut(do, " ")
	r := httptest.NewRequest(method, target, strings.NewReader(body))
	r.Host = "127.0.0.1:9001"
	w := httptest.NewRecorder()
	New(Config{Control: fake}).ServeHTTP(w, r)
	if err := json.Unmarshal(w.Body.Bytes(), into); err != nil {
		t.Fatalf("%s: %d %s", do, w.Code, w.Body)
	}
	return w.Code
}

// withProduct adds a deployed product.
func withProduct(fake *fakeControl, apis ...string) {
	rev := catalog.Revision{Number: 1, Serial: 50, Document: []byte(`{"product":"partners","apis":["x"]}`), Offer: &config.Offer{APIs: apis}}
	fake.domains["partners"] = catalog.Entry{Key: "partners", Name: "Partners", Draft: rev, Deployed: rev}
}

// TestProductsAreNoAPIs checks that products are listed separately from APIs.
func TestProductsAreNoAPIs(t *testing.T) {
	fake := newFake()
	withProduct(fake, "sh*", "later")
	var products []api.Product
	ask(t, fake, "GET /v1/products", "", &products)
	if len(products) != 1 || products[0].Key != "partners" || strings.Join(products[0].APIs, " ") != "sh* later" || strings.Join(products[0].Domains, " ") != "shop" {
		t.Errorf("%+v", products)
	}
	var domains []catalog.Summary
	ask(t, fake, "GET /v1/domains", "", &domains)
	for _, d := range domains {
		if d.Key == "partners" {
			t.Error("the product is listed among the APIs")
		}
	}
}

// TestProductWarnings checks that a product warns about APIs that won't admit its consumers, and that an
// undeployed API warns about products whose patterns match it.
func TestProductWarnings(t *testing.T) {
	warned := func(fake *fakeControl, document string) string {
		var saved api.Saved
		if code := ask(t, fake, "POST /v1/domains?dryRun=true&replace=true", document, &saved); code != 200 {
			t.Fatalf("%d for %s", code, document)
		}
		text := ""
		for _, w := range saved.Warnings {
			text += w.Path + ": " + w.Message + "\n"
		}
		return text
	}
	fake := newFake()
	got := warned(fake, `{"product":"staff","apis":["shop","later","n*"],"quotas":[]}`)
	for _, want := range []string{`$.apis[0]: API "shop" has no API_KEY plugin`, `$.apis[1]: there is no API "later" yet`} {
		if !strings.Contains(got, want) {
			t.Errorf("%q lacks %q", got, want)
		}
	}
	withProduct(fake, "ne*", "shop")
	withKeys := func(key string) string {
		return `{"swagger":"2.0","info":{"title":"N","version":"1"},"basePath":"/` + key + `","paths":{"/x":{"get":{}}},"x-toastcloud-apigw":{"plugins":{"HTTP_PROXY":{"url":"http://127.0.0.1:9"},"API_KEY":{}}}}`
	}
	const taken = `product "partners" includes this API through a pattern`
	for key, want := range map[string]bool{"new": true, "news": true, "shop": false, "other": false} {
		if got := warned(fake, withKeys(key)); strings.Contains(got, taken) != want {
			t.Errorf("%s: %q", key, got)
		}
	}
}

// TestProductMistakes checks that errors name the affected products, keys and fields.
func TestProductMistakes(t *testing.T) {
	const api, product = `{"swagger":"2.0","info":{"title":"Partners","version":"1"},"basePath":"/partners","paths":{"/x":{"get":{}}},"x-toastcloud-apigw":{"plugins":{"HTTP_PROXY":{"url":"http://127.0.0.1:9"}}}}`, `{"product":"%s","apis":["x"]}`
	for do, c := range map[string]struct{ body, want string }{
		"POST /v1/domains?replace=true":             {fmt.Sprintf(product, "shop"), `"shop" is an API, but the document declares a product with the same name: choose another name, or delete "shop" first`},
		"PUT /v1/domains/partners":                  {api, `"partners" is a product, but the document declares an API with the same name`},
		"PUT /v1/domains/partners?dryRun=true":      {fmt.Sprintf(product, "partners"), `message:revision 1 has a quota of 9 requests per day, but this document does not path:$.quotas]`},
		"PUT /v1/domains/partners?deploy=true":      {fmt.Sprintf(product, "partners"), `message:revision 1 has a concurrency limit of 4 requests, but this document does not path:$.concurrency]`},
		"DELETE /v1/domains/shop?confirm=shop":      {"", `products:[partners]`},
		"GET /v1/usage?domain=shop&from=2999-01-01": {"", `must be later than from, got 20`},
		"GET /v1/usage?domain=shop&to=2001-02-03":   {"", `must be later than from, got 2001-02-03T00:00:00Z and 20`},
	} {
		fake := newFake()
		withProduct(fake, "shop", "chat*")
		e := fake.domains["partners"]
		e.Draft.Limits = []quota.Limit{{Max: 9, Period: quota.Period{Unit: quota.Day, Zone: "UTC"}}, {Max: 4, InFlight: true}}
		e.Deployed = e.Draft
		fake.domains["partners"] = e
		var response map[string]any
		ask(t, fake, do, c.body, &response)
		if got := fmt.Sprint(response); !strings.Contains(got, c.want) {
			t.Errorf("%s: %s, want %s", do, got, c.want)
		}
	}
}

// TestConsumerFields checks that omitted fields are kept and invalid ones are named.
func TestConsumerFields(t *testing.T) {
	for body, want := range map[string]string{
		`{"labels":{"Organisation":"Acme","old":null},"suspended":true}`: "",
		`{"labels":{"a b":"x"}}`:                            "$.labels['a b']",
		`{"labels":{"a":7}}`:                                "$.labels.a",
		`{"labels":{"a":"x","A":"y"}}`:                      "$.labels.a",
		`{"labels":{"a":" x"}}`:                             "$.labels.a",
		`{"labels":"x"}`:                                    "$.labels",
		`{"suspended":"yes"}`:                               "$.suspended",
		`{"claimValue":"` + strings.Repeat("x", 257) + `"}`: "$.claimValue",
	} {
		var response struct{ Errors []config.Problem }
		code := ask(t, newFake(), "PUT /v1/domains/shop/consumers/kim", body, &response)
		if want == "" && code != 200 || want != "" && (code != 422 || response.Errors[0].Path != want) {
			t.Errorf("%s: %d %+v, want %q", body, code, response, want)
		}
	}
}
