package admin

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/formats"
	"github.com/tollgate/tollgate/store/config/reader"
	"github.com/tollgate/tollgate/store/config/toast"
	"github.com/tollgate/tollgate/store/quota"
)

// TestImportOptions checks that query parameters override the spec and are stored in it.
func TestImportOptions(t *testing.T) {
	const query = "key=other&name=Other&scheme=https&endpointServer=http://10.0.0.9"
	opts := reader.Options{Key: "other", Name: "Other", Scheme: "https", Backend: "http://10.0.0.9"}
	want := mustParse(t, shop, opts)
	run(t, []call{
		{name: "all", do: "POST /v1/domains?" + query, body: shop, status: 200,
			want:  `{"key":"other","revision":1,"deployed":false,"warnings":[],"pending":[],"example":"GET /other/x → http://10.0.0.9/x","notes":` + problemsJSON(toast.Notes(want.API)) + `}`,
			asked: fmt.Sprintf("domain other; put other {Deploy:false MustBeNew:false} %s", want.JSON)},
		{name: "bad ones", do: "POST /v1/domains?key=a/b&scheme=ftp", body: shop, status: 422,
			want: failed(42200, "the document was rejected: 2 problems",
				"$['x-toastcloud-apigw'].key", `the name passed with the document "a/b" has a slash, which a name cannot contain: must be 1 to 64 characters from A-Z a-z 0-9 . _ ~ -`,
				"$['x-toastcloud-apigw'].schemes", `the scheme passed with the document is "ftp": must be http, https, or both separated by a comma`)},
		{name: "key of a PUT", do: "PUT /v1/domains/shop?key=b", body: shop, status: 422,
			want: failed(42200, "the query was rejected: 1 problem", "?key", "unknown parameter; this route accepts deploy, diff, dryRun, endpointServer, name, note, publicUrl, scheme")},
	}, nil)
	if d := want.API; d.Key != "other" || d.Name != "Other" || d.Schemes[0] != "https" || d.Plugins.HTTPProxy.URL != "http://10.0.0.9" {
		t.Errorf("%+v", d)
	}
}

// TestImportOfFiles checks that source file names are stored, and that overlay plugins don't change the backend
// path.
func TestImportOfFiles(t *testing.T) {
	const document = `{"openapi":"3.1.0","info":{"title":"Orders"},"servers":[{"url":"http://localhost:8080/orders"}],"paths":{"/x":{"get":{}}},"x-toastcloud-apigw":{"plugins":{"CORS":{"allowedOrigins":["*"]}}}}`
	for _, c := range []struct{ files, from, backend string }{
		{"", "", "http://10.0.0.9"},
		{"openapi.json", ` from ["openapi.json"]`, "http://10.0.0.9"},
		{"openapi.json, my%20gateway.yaml, %zz", ` from ["openapi.json" "my gateway.yaml"]`, "http://10.0.0.9/orders"},
	} {
		want := mustParse(t, document, reader.Options{New: true, Backend: "http://10.0.0.9", Merged: c.backend != "http://10.0.0.9"})
		run(t, []call{{name: c.files, do: "POST /v1/domains?endpointServer=http://10.0.0.9", header: http.Header{api.FilesHeader: {c.files}}, body: document, status: 200,
			want:  `{"key":"orders","revision":1,"deployed":false,"warnings":[],"pending":[],"example":"GET /orders/x → ` + c.backend + `/x"}`,
			asked: fmt.Sprintf("domain orders; put orders {Deploy:false MustBeNew:false}%s %s", c.from, want.JSON)}}, nil)
	}
}

// TestImportOfAnotherTitle checks that two different specs named /shop don't overwrite each other.
func TestImportOfAnotherTitle(t *testing.T) {
	other := strings.Replace(shop, `"Shop"`, `"Shoes"`, 1)
	stored := mustParse(t, other, reader.Options{}).JSON
	rejection := func() string {
		return failed(40900, `API "shop" has the title "Shop", but the document has the title "Shoes"; to replace the API, use tollgate import --replace, ?replace=true or PUT /v1/apis/shop; to create a separate API, choose another name (--key, ?key=)`)
	}
	run(t, []call{
		{name: "refused", do: "POST /v1/domains", body: other, status: 409, want: rejection(), asked: "domain shop"},
		{name: "refused in a dry run", do: "POST /v1/domains?dryRun=true", body: other, status: 409, want: rejection(), asked: "domain shop"},
		{name: "412 goes first", do: "POST /v1/domains", header: http.Header{"If-None-Match": {"*"}}, body: other, status: 412,
			want: failed(41200, "the API already exists, but If-None-Match: * requires that it does not"), asked: "domain shop"},
		{name: "with leave", do: "POST /v1/domains?replace=true", body: other, status: 200,
			want:  `{"key":"shop","revision":4,"deployed":false,"warnings":` + noHMAC + `,"pending":[]` + toShop,
			asked: fmt.Sprintf("domain shop; put shop {Deploy:false MustBeNew:false} %s", stored)},
		{name: "PUT needs none", do: "PUT /v1/domains/shop", body: other, status: 200,
			want:  `{"key":"shop","revision":4,"deployed":false,"warnings":` + noHMAC + `,"pending":[]` + toShop,
			asked: fmt.Sprintf("domain shop; put shop {Deploy:false MustBeNew:false} %s", stored)},
	}, nil)
}

// TestImportKeepsSecrets checks that an export with masked secrets can be edited and reimported.
func TestImportKeepsSecrets(t *testing.T) {
	masked := string(formats.Export([]byte(secretShop), false))
	stored := mustParse(t, secretShop, reader.Options{}).JSON
	secrets := func(cfg *Config) {
		cfg.Control.(*fakeControl).domains["shop"] = catalog.Entry{Key: "shop", Name: "Shop", Draft: catalog.Revision{Number: 3, Serial: 17, Document: stored}}
	}
	run(t, []call{
		{name: "kept", do: "POST /v1/domains", body: masked, status: 200,
			want:  `{"key":"shop","revision":4,"deployed":false,"warnings":[],"pending":[],"example":"GET /shop/y → http://127.0.0.1:8080/y"}`,
			asked: fmt.Sprintf("domain shop; put shop {Deploy:false MustBeNew:false} %s", stored)},
		{name: "kept by a PUT", do: "PUT /v1/domains/shop", body: masked, status: 200,
			want:  `{"key":"shop","revision":4,"deployed":false,"warnings":[],"pending":[],"example":"GET /shop/y → http://127.0.0.1:8080/y"}`,
			asked: fmt.Sprintf("domain shop; put shop {Deploy:false MustBeNew:false} %s", stored)},
	}, secrets)
	_, err := formats.Parse([]byte(masked), reader.Options{Key: "new"})
	run(t, []call{{name: "none is there", do: "POST /v1/domains?key=new", body: masked, status: 422, asked: "domain new", want: rejectedDocument(err)}}, secrets)
}

// TestSlipTakesNoAPIDown checks that a spec without endpoints is saved but not deployed, with an error that
// points to the typo. It is allowed if nothing is being served anyway.
func TestSlipTakesNoAPIDown(t *testing.T) {
	slip := strings.Replace(strings.Replace(shop, `"swagger":"2.0"`, `"openapi":"3.0.0","servers":[{"url":"/shop"}]`, 1), `"paths"`, `"pahts"`, 1)
	slip = strings.Replace(slip, `"basePath":"/shop","schemes":["http"],`, "", 1)
	empty := catalog.Revision{Number: 3, Serial: 17, Document: mustParse(t, slip, reader.Options{New: true}).JSON}
	served := catalog.Revision{Number: 2, Serial: 12, Document: []byte(shop)}
	asReleased := func(live catalog.Revision) func(*Config) {
		return func(cfg *Config) {
			cfg.Parse = reader.Options{New: true, Advise: true}
			cfg.Control.(*fakeControl).domains["shop"] = catalog.Entry{Key: "shop", Name: "Shop", Draft: empty, Deployed: live}
		}
	}
	rejected := failed(42200, "the deploy request was rejected: 2 problems",
		"$.paths", "has no routes, so it was not deployed: every request would fail with HTTP 404 (error 40401); to close an API, deploy it with the MAINTENANCE plugin, or delete it",
		"$.pahts", "is not a field of OpenAPI 3 and has no effect: did you mean paths?")
	run(t, []call{
		{name: "import", do: "POST /v1/domains?deploy=true", body: slip, status: 422, want: rejected, asked: "domain shop"},
		{name: "dry run", do: "POST /v1/domains?deploy=true&dryRun=true", body: slip, status: 422, want: rejected, asked: "domain shop"},
		{name: "deploy", do: "POST /v1/domains/shop/deploy", status: 422, want: rejected, asked: "domain shop"},
	}, asReleased(served))
	run(t, []call{
		{name: "never live", do: "POST /v1/domains/shop/deploy", status: 422, want: rejected, asked: "domain shop"},
	}, asReleased(catalog.Revision{}))
	run(t, []call{
		{name: "live without endpoints", do: "POST /v1/domains/shop/deploy", status: 200, asked: "domain shop; deploy shop",
			want: `{"key":"shop","revision":3,"deployed":true,"warnings":` + problemsJSON(mustParse(t, slip, reader.Options{Advise: true}).Warnings) + `,"pending":[]}`},
	}, asReleased(empty))
}

// TestExportAsYAML checks content negotiation: JSON by default, YAML on request, and the imported format if
// both are accepted.
func TestExportAsYAML(t *testing.T) {
	const text = "swagger: 2.0\ninfo:\n  title: Shop # the shop\nbasePath: /shop\npaths: {}\nx-toastcloud-apigw:\n  plugins:\n    HTTP_PROXY:\n      url: http://h\n"
	doc := mustParse(t, text, reader.Options{})
	asYAML := string(formats.ExportYAML(doc.JSON, false))
	asJSON := string(formats.Export(doc.JSON, false))
	if asYAML != strings.Replace(text, " # the shop", "", 1) {
		t.Errorf("exported\n%s", asYAML)
	}
	ofYAML := func(cfg *Config) {
		cfg.Control.(*fakeControl).domains["shop"] = catalog.Entry{Key: "shop", Name: "Shop", Draft: catalog.Revision{Number: 3, Serial: 17, Document: doc.JSON}}
	}
	for accept, want := range map[string]string{
		"": asJSON, "*/*": asJSON, "application/json": asJSON, "application/yaml": asYAML, "text/html, application/yaml;q=0.5": asYAML,
		"application/json, application/yaml": asYAML, "application/json, application/yaml;q=0": asJSON,
	} {
		header, heads := http.Header{}, map[string]string{"Vary": "Accept"}
		if accept != "" {
			header.Set("Accept", accept)
		}
		if want == asYAML {
			heads["Content-Type"] = "application/yaml"
		}
		run(t, []call{{name: accept, do: "GET /v1/domains/shop", header: header, status: 200, asked: "domain shop", want: want, heads: heads}}, ofYAML)
	}
}

// TestDeployDropsCounters checks that a deploy warns about the active counters that it discards.
func TestDeployDropsCounters(t *testing.T) {
	byIP, monthly := quota.Limit{Max: 9, ResetSeconds: 60, By: quota.ByIP}, quota.Limit{Max: 9, Period: quota.Period{Unit: quota.Month, Zone: "UTC"}}
	slower := strings.Replace(shop, `"HTTP_PROXY"`, `"USAGE_QUOTA":{"usageQuotaBeans":[{"maxUsageQuota":5,"resetTimeSeconds":3600}]},"HTTP_PROXY"`, 1)
	doc := mustParse(t, slower, reader.Options{})
	const unused = "$.paths['/x'].get['x-toastcloud-apigw'].plugins.ENDPOINT_USAGE_QUOTA"
	dropped := []config.Problem{{Path: "$['x-toastcloud-apigw'].plugins.USAGE_QUOTA", Message: "this deploy drops the live 60-second limit, which has counted 3 requests out of 9 in its current window; to keep counting, keep its resetTimeSeconds and route"},
		{Path: unused, Message: "revision 3 has a quota of 9 requests per 60 seconds, but this document does not"},
		{Path: "$['x-toastcloud-apigw'].plugins.USAGE_QUOTA", Message: "this deploy drops the live limit by ip, along with its callers' counters (7); to keep counting, keep its window, timeZone, by, shadow and route"},
		{Path: "$['x-toastcloud-apigw'].plugins.USAGE_QUOTA", Message: "this deploy drops the live per-month limit, which has counted 2 requests out of 9 in its current window; to keep counting, keep its period, timeZone and route"}}
	live := func(cfg *Config) {
		fake := cfg.Control.(*fakeControl)
		fake.domains["shop"] = catalog.Entry{Key: "shop", Name: "Shop",
			Draft:    catalog.Revision{Number: 4, Serial: 18, Document: doc.JSON, Limits: doc.API.AllLimits()},
			Deployed: catalog.Revision{Number: 3, Serial: 17, Document: []byte(shop), Limits: []quota.Limit{{Max: 9, ResetSeconds: 60}, {Endpoint: "GET /x", Max: 9, ResetSeconds: 60}, byIP, monthly}}}
		fake.readings = []quota.Reading{{Limit: quota.Limit{Max: 9, ResetSeconds: 60}, Used: 3}, {Limit: quota.Limit{Endpoint: "GET /x", Max: 9, ResetSeconds: 60}},
			{Limit: byIP, Callers: 7}, {Limit: monthly, Used: 2}}
	}
	run(t, []call{
		{name: "import", do: "POST /v1/domains?deploy=true&dryRun=true", body: slower, status: 200, asked: "domain shop; quota shop",
			want: `{"key":"shop","revision":0,"deployed":false,"warnings":` + problemsJSON(dropped) + `,"pending":[]` + toShop},
		{name: "deploy", do: "POST /v1/domains/shop/deploy", status: 200, asked: "domain shop; quota shop; deploy shop",
			want: `{"key":"shop","revision":4,"deployed":true,"warnings":` + problemsJSON(dropped) + `,"pending":[]}`},
		{name: "import alone", do: "POST /v1/domains?dryRun=true", body: slower, status: 200, asked: "domain shop",
			want: `{"key":"shop","revision":0,"deployed":false,"warnings":` + problemsJSON([]config.Problem{
				{Path: "$['x-toastcloud-apigw'].plugins.USAGE_QUOTA", Message: "revision 3 has a quota of 9 requests per 60 seconds, but this document does not"},
				{Path: unused, Message: "revision 3 has a quota of 9 requests per 60 seconds, but this document does not"},
				{Path: "$['x-toastcloud-apigw'].plugins.USAGE_QUOTA", Message: "revision 3 has a quota of 9 requests per 60 seconds by ip, but this document does not"},
				{Path: "$['x-toastcloud-apigw'].plugins.USAGE_QUOTA", Message: "revision 3 has a quota of 9 requests per month, but this document does not"}}) + `,"pending":[]` + toShop},
	}, live)
}

// TestDryRunWithDiff checks that a dry run returns the diff that apply shows.
func TestDryRunWithDiff(t *testing.T) {
	other := strings.Replace(shop, `"Shop"`, `"Shoes"`, 1)
	live := func(cfg *Config) {
		stored := mustParse(t, shop, reader.Options{}).JSON
		rev := catalog.Revision{Number: 3, Serial: 17, Document: stored}
		cfg.Control.(*fakeControl).domains["shop"] = catalog.Entry{Key: "shop", Name: "Shop", Draft: rev, Deployed: rev}
	}
	const start = `{"key":"shop","revision":0,"deployed":false,"warnings":[],"pending":[],`
	run(t, []call{
		{name: "unchanged", do: "POST /v1/domains?dryRun=true&diff=true", body: shop, status: 200, asked: "domain shop",
			want: start + `"unchanged":true,"diff":{"key":"shop","draftRevision":3,"deployedRevision":3,"equal":true,"changes":[],"truncated":false}` + toShop},
		{name: "changed", do: "POST /v1/domains?dryRun=true&diff=true&replace=true", body: other, status: 200, asked: "domain shop",
			want: start + `"unchanged":false,"diff":{"key":"shop","draftRevision":3,"deployedRevision":3,"equal":false,"changes":[{"path":"$.info.title","draft":"Shoes","deployed":"Shop"}],"truncated":false}` + toShop},
		{name: "without a dry run", do: "POST /v1/domains?diff=true", body: shop, status: 422,
			want: failed(42200, "the query was rejected: 1 problem", "?diff", "requires dryRun=true; after a real import, use GET …/diff instead")},
	}, live)
}

// TestApplyReadsOnce checks that an import reuses the preceding dry run's result, unless the spec or the draft
// that supplied its secrets has changed.
func TestApplyReadsOnce(t *testing.T) {
	masked := string(formats.Export([]byte(secretShop), false))
	synctest.Test(t, func(t *testing.T) {
		read := 0
		fake := newFake()
		handler := New(Config{Control: fake, Parse: reader.Options{Pattern: func(string) error { read++; return nil }}})
		call := func(query, body string, want int) {
			t.Helper()
			read = 0
			r := httptest.NewRequest("POST", "/v1/domains?deploy=true&replace=true"+query, strings.NewReader(body))
			r.Host = "127.0.0.1:9001"
			w := httptest.NewRecorder()
			handler.ServeHTTP(w, r)
			if w.Code != 200 || read != want {
				t.Errorf("%s: %d, and the document was read %d times, want %d", query, w.Code, read, want)
			}
		}
		for _, body := range []string{shop, masked} {
			call("&dryRun=true", body, 1)
			call("&dryRun=true", body, 0)
			call("", body, 0)
			call("", body, 1) // the cache entry was consumed
			call("&dryRun=true", body, 1)
			call("&name=Other", body, 1)
			call("", strings.Replace(body, "127.0.0.1", "127.0.0.2", 1), 1)
		}
		entry := fake.domains["shop"]
		entry.Draft.Serial++
		fake.domains["shop"] = entry
		call("", masked, 1) // the secrets may have changed
		time.Sleep(parseCacheTTL)
		synctest.Wait()
		call("", shop, 1) // the cache entry has expired
	})
}
