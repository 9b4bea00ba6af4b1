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
	"github.com/tollgate/tollgate/store/catalog"
)

// TestRegeneratedDocument: whoever puts a document without plugins in the place of one that
// protects the API hears of each plugin and each quota that goes, before and after it is live.
func TestRegeneratedDocument(t *testing.T) {
	var paths []string
	for i := range 12 {
		paths = append(paths, fmt.Sprintf(`"/x%d":{"get":{"x-toastcloud-apigw":{"plugins":{"MOCK":{"statusCode":200},"ENDPOINT_USAGE_QUOTA":{"usageQuotaBeans":[{"maxUsageQuota":%d,"resetTimeSeconds":60}]}}}}}`, i, i+1))
	}
	protected := strings.Replace(shop, `"/x":{"get":{}}`, strings.Join(paths, ","), 1)
	protected = strings.Replace(protected, `"plugins":{"HTTP_PROXY":{"url":"http://127.0.0.1:8080"}}`, `"plugins":{"HTTP_PROXY":{"url":"http://127.0.0.1:8080","timeoutMillis":500},`+
		`"JWT":{"secretKey":"s3cret","clockSkew":0},"CORS":{"allowedOrigins":["*"]},`+
		`"USAGE_QUOTA":{"usageQuotaBeans":[{"maxUsageQuota":9,"period":{"unit":"month","timeZone":"UTC"}},{"maxUsageQuota":5,"resetTimeSeconds":60,"by":"ip","shadow":true}]}}`, 1)
	before, after := mustParse(t, protected, catalog.ParseOptions{}), mustParse(t, shop, catalog.ParseOptions{})
	revision := func(number uint64, doc *catalog.Document) catalog.Revision {
		return catalog.Revision{Number: number, Serial: number, Document: doc.JSON, Limits: doc.Domain.AllLimits()}
	}
	mock := `revision 1 has MOCK at GET /x0, GET /x1, GET /x2, GET /x3, GET /x4, GET /x5, GET /x6, GET /x7, GET /x8, GET /x9 and 2 more, and this document does not`
	want := []string{
		"revision 1 has HTTP_PROXY.timeoutMillis, and this document does not", "revision 1 has JWT, and this document does not",
		"revision 1 has CORS, and this document does not", mock,
		"revision 1 has a quota of 9 calls a month, and this document does not", "revision 1 has a quota of 5 calls in 60 seconds by ip (shadow), and this document does not",
		"revision 1 has a quota of 1 call in 60 seconds, and this document does not", "revision 1 has 4 more quotas that this document does not have",
	}
	for _, c := range []struct {
		name, do, body string
		live, draft    *catalog.Document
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
			told := func(message string) bool {
				return slices.ContainsFunc(saved.Warnings, func(p catalog.Problem) bool { return p.Message == message })
			}
			for _, message := range want {
				if !told(message) {
					t.Errorf("nobody says %q:\n%v", message, saved.Warnings)
				}
			}
			if len(saved.Warnings) > 15 {
				t.Errorf("%d warnings", len(saved.Warnings))
			}
		})
	}
}

// TestSameDocumentRemovesNothing: a document that still has its plugins gets no warnings.
func TestSameDocumentRemovesNothing(t *testing.T) {
	doc := mustParse(t, secretShop, catalog.ParseOptions{})
	rev := catalog.Revision{Number: 1, Document: doc.JSON}
	other := strings.Replace(string(doc.JSON), "s3cret", "another", 1)
	if warnings := removedPlugins([]byte(other), rev); warnings != nil {
		t.Errorf("%v", warnings)
	}
}
