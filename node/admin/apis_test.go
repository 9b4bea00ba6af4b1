package admin

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/node/admin/review"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/formats"
	"github.com/tollgate/tollgate/store/config/reader"
	"github.com/tollgate/tollgate/store/config/toast"
)

// plainSwagger is a spec with no Tollgate extensions.
const plainSwagger = `{"swagger":"2.0","info":{"title":"Shop"},"basePath":"/shop","schemes":["http"],"paths":{"/x":{"get":{}}}}`

func TestReadDomains(t *testing.T) {
	run(t, []call{
		{name: "list", do: "GET /v1/domains", status: 200, asked: "domains",
			want: `[{"key":"new","name":"New","draftRevision":1,"deployedRevision":null,"endpoints":0},{"key":"shop","name":"Shop","draftRevision":3,"deployedRevision":2,"endpoints":1}]`},
		{name: "draft without secrets", do: "GET /v1/domains/shop", status: 200, asked: "domain shop",
			want: string(formats.Export([]byte(secretShop), false))},
		{name: "draft with secrets", do: "GET /v1/domains/shop?secrets=true", status: 200, asked: "domain shop",
			want: string(formats.Export([]byte(secretShop), true)), heads: map[string]string{"Cache-Control": "no-store"}},
		{name: "what is live", do: "GET /v1/domains/shop?deployed=true", status: 200, asked: "domain shop",
			want: string(formats.Export([]byte(shop), false))},
		{name: "nothing is live", do: "GET /v1/domains/new?deployed=true", status: 404, asked: "domain new",
			want: failed(40400, `API "new" is not deployed`)},
		{name: "unknown", do: "GET /v1/domains/nope", status: 404, asked: "domain nope",
			want: failed(40400, `no API is named "nope"`)},
		{name: "key with a slash", do: "GET /v1/domains/a%2Fb", status: 422,
			want: failed(42200, `invalid API name "a/b": must be 1 to 64 characters from A-Z a-z 0-9 . _ ~ -`)},
		{name: "key that climbs", do: "GET /v1/domains/%2e%2e", status: 422,
			want: failed(42200, `invalid API name "..": must be 1 to 64 characters from A-Z a-z 0-9 . _ ~ -`)},
		{name: "key with a path", do: "GET /v1/domains/a/b", status: 404,
			want: failed(40400, "no such route: GET /v1/domains/a/b; the admin API includes /v1/cluster, /v1/apis, /v1/explain, /healthz, /readyz and /metrics")},
		{name: "no redirect", do: "GET /v1//domains", status: 404,
			want: failed(40400, "no such route: GET /v1//domains; the admin API includes /v1/cluster, /v1/apis, /v1/explain, /healthz, /readyz and /metrics")},
		{name: "no key", do: "GET /v1/domains/", status: 404,
			want: failed(40400, "no such route: GET /v1/domains/; the admin API includes /v1/cluster, /v1/apis, /v1/explain, /healthz, /readyz and /metrics")},
		{name: "every query problem", do: "GET /v1/domains/shop?secret=true&deployed=yes&secrets=true&secrets=true", status: 422,
			want: failed(42200, "the query was rejected: 3 problems",
				"?deployed", `must be true or false, got "yes"`,
				"?secret", "unknown parameter; this route accepts deployed, secrets",
				"?secrets", "is given 2 times; give it once")},
		{name: "no parameters", do: "GET /v1/domains?page=2", status: 422,
			want: failed(42200, "the query was rejected: 1 problem", "?page", "unknown parameter; this route accepts ratelimit")},
		{name: "query not readable", do: "GET /v1/domains/shop?a=%zz", status: 400,
			want: failed(40000, `cannot parse the query: invalid URL escape "%zz"`)},
		{name: "wrong method", do: "PATCH /v1/domains/shop", status: 405, heads: map[string]string{"Allow": "DELETE, GET, HEAD, PUT"},
			want: failed(40500, "method PATCH is not allowed for /v1/domains/shop; allowed: DELETE, GET, HEAD, PUT")},
	}, nil)
	empty := newFake()
	empty.domains = nil
	if got := get(New(Config{Control: empty}), "/v1/domains").Body.String(); got != "[]" {
		t.Errorf("no APIs: %s", got)
	}
}

func TestSaveDomain(t *testing.T) {
	json := http.Header{"Content-Type": {"application/json; charset=utf-8"}}
	stored := mustParse(t, shop, reader.Options{}).JSON
	plain := strings.Replace(plainSwagger, "/shop", "/plain", 1)
	proxied := mustParse(t, plain, reader.Options{Backend: "http://10.0.0.9:80"})
	_, noProxy := formats.Parse([]byte(plainSwagger), reader.Options{})
	run(t, []call{
		{name: "draft", do: "POST /v1/domains", header: json, body: shop, status: 200,
			want:  `{"key":"shop","revision":4,"deployed":false,"warnings":` + noHMAC + `,"pending":[]` + toShop,
			asked: fmt.Sprintf("domain shop; put shop {Deploy:false MustBeNew:false} %s", stored)},
		{name: "deploy", do: "POST /v1/domains?deploy=true", header: json, body: shop, status: 200,
			want:  `{"key":"shop","revision":4,"deployed":true,"warnings":` + noHMAC + `,"pending":[]` + toShop,
			asked: fmt.Sprintf("domain shop; put shop {Deploy:true MustBeNew:false} %s", stored)},
		{name: "dry run", do: "POST /v1/domains?deploy=true&dryRun=true", header: json, body: shop, status: 200,
			want: `{"key":"shop","revision":0,"deployed":false,"warnings":` + noHMAC + `,"pending":[]` + toShop, asked: "domain shop"},
		{name: "dry run of nothing good", do: "POST /v1/domains?dryRun=true", body: plainSwagger, status: 422,
			want: rejectedDocument(noProxy)},
		{name: "without plugins", do: "POST /v1/domains?endpointServer=http://10.0.0.9:80", body: plain, status: 200,
			want:  `{"key":"plain","revision":1,"deployed":false,"warnings":[],"pending":[],"example":"GET /plain/x → http://10.0.0.9:80/plain/x","notes":` + problemsJSON(toast.Notes(proxied.API)) + `}`,
			asked: fmt.Sprintf("domain plain; put plain {Deploy:false MustBeNew:false} %s", proxied.JSON)},
		{name: "replace", do: "PUT /v1/domains/shop?deploy=false", header: json, body: shop, status: 200,
			want:  `{"key":"shop","revision":4,"deployed":false,"warnings":` + noHMAC + `,"pending":[]` + toShop,
			asked: fmt.Sprintf("domain shop; put shop {Deploy:false MustBeNew:false} %s", stored)},
		{name: "replace another", do: "PUT /v1/domains/store", header: json, body: shop, status: 200,
			want:  `{"key":"store","revision":1,"deployed":false,"warnings":[],"pending":[],"example":"GET /store/x → http://127.0.0.1:8080/x","notes":` + problemsJSON(toast.Notes(mustParse(t, shop, reader.Options{}).API)) + `}`,
			asked: fmt.Sprintf("domain store; put store {Deploy:false MustBeNew:false} %s", mustParse(t, shop, reader.Options{Key: "store"}).JSON)},
		{name: "replace what cannot be", do: "PUT /v1/domains/a%20b", header: json, body: shop, status: 422,
			want: failed(42200, `invalid API name "a b": must be 1 to 64 characters from A-Z a-z 0-9 . _ ~ -`)},
		{name: "misspelt dry run", do: "POST /v1/domains?dryrun=true", body: shop, status: 422,
			want: failed(42200, "the query was rejected: 1 problem", "?dryrun", "unknown parameter; this route accepts deploy, diff, dryRun, endpointServer, key, name, note, publicUrl, replace, scheme")},
		{name: "form", do: "POST /v1/domains", header: http.Header{"Content-Type": {"text/plain"}}, body: shop, status: 415,
			want: failed(41500, "unsupported Content-Type text/plain: send application/json, or application/yaml for a document")},
		{name: "other JSON type", do: "POST /v1/domains?dryRun=true", header: http.Header{"Content-Type": {"application/swagger+json"}}, body: shop, status: 200,
			want: `{"key":"shop","revision":0,"deployed":false,"warnings":` + noHMAC + `,"pending":[]` + toShop, asked: "domain shop"},
		{name: "other charset", do: "POST /v1/domains", header: http.Header{"Content-Type": {"application/json;charset=euc-kr"}}, body: shop, status: 415,
			want: failed(41500, "unsupported charset euc-kr: send UTF-8")},
		{name: "compressed", do: "POST /v1/domains", header: http.Header{"Content-Encoding": {"gzip"}}, body: shop, status: 415,
			want: failed(41500, "unsupported Content-Encoding gzip: send the body uncompressed")},
		{name: "too large", do: "POST /v1/domains", body: strings.Repeat(" ", config.MaxDocumentBytes+1), status: 413,
			want: failed(41300, "the body has 20971521 bytes, but this route accepts at most 20971520")},
		{name: "no leader", do: "POST /v1/domains", body: shop, fail: ErrNoLeader, status: 503, heads: map[string]string{"Retry-After": "1"},
			want: failed(50300, "the cluster currently has no leader"), asked: "domain shop"},
	}, nil)
	for name, body := range map[string]string{"yaml": "swagger: \"2.0\n", "empty": "", "cut": shop[:40]} {
		_, err := formats.Parse([]byte(body), reader.Options{})
		run(t, []call{{name: name, do: "POST /v1/domains", body: body, status: 400,
			want: failed(40000, err.(config.Problems)[0].Message)}}, nil)
	}
}

// TestWarnings checks that warnings are reported on save and again on deploy.
func TestWarnings(t *testing.T) {
	rewriting := strings.Replace(shop, `"HTTP_PROXY"`, `"URI_REWRITE":{"uriPattern":"/(","rewriteUri":"/x"},"HTTP_PROXY"`, 1)
	options := reader.Options{Rewrite: func(pattern, _ string) error { return fmt.Errorf("%s has an open group", pattern) }}
	doc := mustParse(t, rewriting, options)
	if len(doc.Warnings) == 0 {
		t.Fatal("no warnings to test with")
	}
	warnings := problemsJSON(doc.Warnings)
	configure := func(cfg *Config) {
		cfg.Parse = options
		fake := cfg.Control.(*fakeControl)
		fake.domains["shop"] = catalog.Entry{Key: "shop", Name: "Shop", Draft: catalog.Revision{Number: 3, Document: doc.JSON}}
	}
	run(t, []call{
		{name: "save", do: "POST /v1/domains?dryRun=true", body: rewriting, status: 200,
			asked: "domain shop",
			want:  `{"key":"shop","revision":0,"deployed":false,"warnings":` + warnings + `,"pending":[],"example":"GET /shop/x → http://127.0.0.1:8080/x, unless URI_REWRITE changes the path"}`},
		{name: "deploy", do: "POST /v1/domains/shop/deploy", status: 200, asked: "domain shop; deploy shop",
			want: `{"key":"shop","revision":3,"deployed":true,"warnings":` + warnings + `,"pending":[]}`},
	}, configure)
}

func TestChangeDomain(t *testing.T) {
	clone := func(key, name string) string {
		renamed, err := formats.Rename([]byte(secretShop), key, name)
		if err != nil {
			t.Fatal(err)
		}
		return fmt.Sprintf("domain shop; put %s {Deploy:false MustBeNew:true} %s", key, renamed)
	}
	_, badName := formats.Rename([]byte(shop), "b b", "")
	run(t, []call{
		{name: "deploy", do: "POST /v1/domains/shop/deploy", body: "{}", status: 200, asked: "domain shop; deploy shop",
			want: `{"key":"shop","revision":3,"deployed":true,"warnings":[],"pending":[]}`},
		{name: "deploy nothing", do: "POST /v1/domains/nope/deploy", status: 404, asked: "domain nope",
			want: failed(40400, `no API is named "nope"`)},
		{name: "deploy with wishes", do: "POST /v1/domains/shop/deploy", body: `{"version":2}`, status: 422,
			want: failed(42200, "the deploy request was rejected: 1 problem", "$.version", "unknown field; valid fields: revision")},
		{name: "clone", do: "POST /v1/domains/shop/clone", body: `{"key":"shop2","name":"Second"}`, status: 200, asked: clone("shop2", "Second"),
			want: `{"key":"shop2","revision":1,"deployed":false,"warnings":[],"pending":[]}`},
		{name: "clone by its name", do: "POST /v1/domains/shop/clone", body: `{"key":"shop2"}`, status: 200, asked: clone("shop2", "Shop"),
			want: `{"key":"shop2","revision":1,"deployed":false,"warnings":[],"pending":[]}`},
		{name: "clone to what is", do: "POST /v1/domains/shop/clone", body: `{"key":"new"}`, status: 409, asked: clone("new", "Shop"),
			want: failed(40900, `there is a domain "new" already`)},
		{name: "clone badly", do: "POST /v1/domains/shop/clone", body: `{"key":"b b","name":""}`, status: 422, asked: "domain shop",
			want: failed(42200, "the clone request was rejected: 2 problems", flat(badName)...)},
		{name: "clone to nowhere", do: "POST /v1/domains/shop/clone", body: `{"name":7}`, status: 422, asked: "domain shop",
			want: failed(42200, "the clone request was rejected: 2 problems", "$.name", "must be a string, got a number",
				"$.key", "is missing: must be the new API's name, 1 to 64 characters from A-Z a-z 0-9 . _ ~ -")},
		{name: "clone nothing", do: "POST /v1/domains/nope/clone", body: `{"key":"shop2"}`, status: 404, asked: "domain nope",
			want: failed(40400, `no API is named "nope"`)},
		{name: "delete", do: "DELETE /v1/domains/shop?confirm=shop", status: 200, asked: "delete shop; domains",
			want: `{"key":"shop","deleted":true}`},
		{name: "delete unconfirmed", do: "DELETE /v1/domains/shop", status: 422,
			want: failed(42200, "the delete request was rejected: 1 problem", "?confirm", "must repeat the API's name: ?confirm=shop")},
		{name: "delete the other", do: "DELETE /v1/domains/shop?confirm=store", status: 422,
			want: failed(42200, "the delete request was rejected: 1 problem", "?confirm", `must repeat the API's name: ?confirm=shop, got "store"`)},
		{name: "delete nothing", do: "DELETE /v1/domains/nope?confirm=nope", status: 404, asked: "delete nope",
			want: failed(40400, `no API is named "nope"`)},
	}, nil)
}

func mustParse(t *testing.T, raw string, opts reader.Options) *reader.Document {
	t.Helper()
	doc, err := formats.Parse([]byte(raw), opts)
	if err != nil {
		t.Fatal(err)
	}
	return doc
}

// flat converts problems to the format that failed takes.
func flat(err error) []string {
	var list []string
	for _, p := range err.(config.Problems) {
		list = append(list, p.Path, p.Message)
	}
	return list
}

func rejectedDocument(err error) string {
	details := flat(err)
	count := fmt.Sprintf("%d problems", len(details)/2)
	if len(details) == 2 {
		count = "1 problem"
	}
	return failed(42200, "the document was rejected: "+count, details...)
}

func problemsJSON(problems []config.Problem) string {
	var list []string
	for _, p := range problems {
		list = append(list, fmt.Sprintf(`{"path":%q,"message":%q}`, p.Path, p.Message))
	}
	return "[" + strings.Join(list, ",") + "]"
}

// TestPublicURLMovesPath checks the warning when adding a public URL changes the backend path, and that the
// suggested URL silences it.
func TestPublicURLMovesPath(t *testing.T) {
	parse := reader.Options{New: true}
	live := mustParse(t, shop, parse)
	public := strings.Replace(shop, `"x-toastcloud-apigw":{`, `"x-toastcloud-apigw":{"publicUrls":["https://api.shop.example/v1"],`, 1)
	const want = "for requests to /shop/x, the backend now gets http://127.0.0.1:8080/shop/x instead of http://127.0.0.1:8080/x; to keep the old path, use the backend URL http://127.0.0.1:8080/ (--backend, ?endpointServer=)"
	fake := newFake()
	fake.domains["shop"] = catalog.Entry{Key: "shop", Name: "Shop", Draft: catalog.Revision{Number: 1, Serial: 1, Document: live.JSON}, Deployed: catalog.Revision{Number: 1, Serial: 1, Document: live.JSON}}
	handler := New(Config{Control: fake, Parse: parse})
	call := func(target, body string) string {
		r := httptest.NewRequest("POST", target, strings.NewReader(body))
		r.Host = "127.0.0.1:9001"
		w := httptest.NewRecorder()
		handler.ServeHTTP(w, r)
		var saved api.Saved
		if err := json.Unmarshal(w.Body.Bytes(), &saved); err != nil || w.Code != 200 {
			t.Fatalf("%s: %d %s", target, w.Code, w.Body)
		}
		return config.Problems(saved.Warnings).Error()
	}
	for target, moves := range map[string]bool{
		"/v1/domains?key=shop&publicUrl=https://api.shop.example/v1":                                       true,
		"/v1/domains?key=shop&publicUrl=https://api.shop.example/v1&endpointServer=http://127.0.0.1:8080/": false,
		"/v1/domains": false,
	} {
		if got := call(target, shop); strings.Contains(got, want) != moves || !moves && strings.Contains(got, "/ (--backend, ?endpointServer=)") {
			t.Errorf("%s says\n%s\nwant %s: %t", target, got, want, moves)
		}
	}
	next := mustParse(t, public, parse)
	entry := fake.domains["shop"]
	entry.Draft = catalog.Revision{Number: 2, Serial: 2, Document: next.JSON, PublicURLs: next.Draft().PublicURLs}
	fake.domains["shop"] = entry
	if got := call("/v1/domains/shop/deploy", ""); !strings.Contains(got, want) {
		t.Errorf("the deploy says\n%s", got)
	}
}

// TestRegeneratedDocument checks that replacing a spec with one that has no plugins warns about each lost
// plugin and quota, on both save and deploy.
func TestRegeneratedDocument(t *testing.T) {
	var paths []string
	for i := range 12 {
		paths = append(paths, fmt.Sprintf(`"/x%d":{"get":{"x-toastcloud-apigw":{"plugins":{"MOCK":{"statusCode":200},"ENDPOINT_USAGE_QUOTA":{"usageQuotaBeans":[{"maxUsageQuota":%d,"resetTimeSeconds":60}]}}}}}`, i, i+1))
	}
	protected := strings.Replace(shop, `"/x":{"get":{}}`, strings.Join(paths, ","), 1)
	protected = strings.Replace(protected, `"plugins":{"HTTP_PROXY":{"url":"http://127.0.0.1:8080"}}`, `"plugins":{"HTTP_PROXY":{"url":"http://127.0.0.1:8080","timeoutMillis":500},`+
		`"JWT":{"secretKey":"s3cret","clockSkew":0},"CORS":{"allowedOrigins":["*"]},`+
		`"USAGE_QUOTA":{"usageQuotaBeans":[{"maxUsageQuota":9,"period":{"unit":"month","timeZone":"UTC"}},{"maxUsageQuota":5,"resetTimeSeconds":60,"by":"ip","shadow":true}]}}`, 1)
	before, after := mustParse(t, protected, reader.Options{}), mustParse(t, shop, reader.Options{})
	revision := func(number uint64, doc *reader.Document) catalog.Revision {
		return catalog.Revision{Number: number, Serial: number, Document: doc.JSON, Limits: doc.API.AllLimits()}
	}
	mock := `revision 1 has MOCK at GET /x0, GET /x1, GET /x10, GET /x11, GET /x2, GET /x3, GET /x4, GET /x5, GET /x6, GET /x7 and 2 more, but this document does not`
	want := []string{
		"revision 1 has HTTP_PROXY.timeoutMillis, but this document does not", "revision 1 has JWT, but this document does not",
		"revision 1 has CORS, but this document does not", mock,
		"revision 1 has a quota of 9 requests per month, but this document does not", "revision 1 has a quota of 5 requests per 60 seconds by ip (shadow), but this document does not",
		"revision 1 has a quota of 1 request per 60 seconds, but this document does not", "revision 1 has 4 more quotas that this document does not have",
	}
	for _, c := range []struct {
		name, do, body string
		live, draft    *reader.Document
	}{
		{"import", "POST /v1/domains", shop, before, before},
		{"import and deploy", "POST /v1/domains?deploy=true", shop, before, before},
		{"what dev and apply do", "POST /v1/domains?deploy=true&replace=true", shop, before, before},
		{"what the console asks first", "PUT /v1/domains/shop?dryRun=true&diff=true", shop, before, before},
		{"import over a draft", "POST /v1/domains", shop, nil, before},
		{"deploy of a draft", "POST /v1/domains/shop/deploy", "", before, after},
		{"what the console asks before a deploy", "GET /v1/domains/shop/diff?from=1&to=2", "", before, after},
	} {
		t.Run(c.name, func(t *testing.T) {
			fake := newFake()
			entry := catalog.Entry{Key: "shop", Name: "Shop", Draft: revision(1, c.draft)}
			if c.live != nil {
				entry.Deployed = revision(1, c.live)
			}
			if c.live != nil && c.draft != c.live {
				entry.Draft = revision(2, c.draft)
				entry.History = []catalog.Past{{Revision: entry.Deployed}, {Revision: entry.Draft}}
			}
			fake.domains["shop"] = entry
			method, target, _ := strings.Cut(c.do, " ")
			r := httptest.NewRequest(method, target, strings.NewReader(c.body))
			r.Host = "127.0.0.1:9001"
			w := httptest.NewRecorder()
			New(Config{Control: fake}).ServeHTTP(w, r)
			var saved api.Saved
			if err := json.Unmarshal(w.Body.Bytes(), &saved); err != nil || w.Code != http.StatusOK {
				t.Fatalf("%d %s", w.Code, w.Body)
			}
			reported := func(message string) bool {
				return slices.ContainsFunc(saved.Warnings, func(p config.Problem) bool { return p.Message == message })
			}
			for _, message := range want {
				if !reported(message) {
					t.Errorf("no message contains %q:\n%v", message, saved.Warnings)
				}
			}
			if len(saved.Warnings) > 15 {
				t.Errorf("%d warnings", len(saved.Warnings))
			}
		})
	}
}

// TestSameDocumentRemovesNothing checks that a spec that keeps its plugins gets no warnings.
func TestSameDocumentRemovesNothing(t *testing.T) {
	doc := mustParse(t, secretShop, reader.Options{})
	rev := catalog.Revision{Number: 1, Document: doc.JSON}
	other := mustParse(t, strings.Replace(secretShop, "s3cret", "another", 1), reader.Options{})
	if warnings := review.Removals(other, nil, rev, nil); warnings != nil {
		t.Errorf("%v", warnings)
	}
}
