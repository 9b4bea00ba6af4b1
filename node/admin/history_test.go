package admin

import (
	"encoding/json"
	"fmt"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config/formats"
)

// TestRevisions checks that revisions can be listed, read, compared and redeployed without revealing secrets.
func TestRevisions(t *testing.T) {
	run(t, []call{
		{name: "list", do: "GET /v1/domains/shop/revisions", status: 200, asked: "domain shop",
			want: `[{"revision":3,"at":"2023-11-14T22:13:20.000Z","name":"kim","note":"with a key","deployed":false},` +
				`{"revision":2,"at":"","name":"","note":"","deployed":true}]`},
		{name: "before there were histories", do: "GET /v1/domains/new/revisions", status: 200, asked: "domain new",
			want: `[{"revision":1,"at":"","name":"","note":"","deployed":false}]`},
		{name: "of an unknown domain", do: "GET /v1/domains/nope/revisions", status: 404, asked: "domain nope",
			want: failed(40400, `no API is named "nope"`)},
		{name: "one", do: "GET /v1/domains/shop/revisions/2", status: 200, asked: "domain shop",
			want: string(formats.Export([]byte(shop), false))},
		{name: "one with a secret", do: "GET /v1/domains/shop/revisions/3", status: 200, asked: "domain shop",
			want: string(formats.Export([]byte(secretShop), false))},
		{name: "one that is gone", do: "GET /v1/domains/shop/revisions/1", status: 404, asked: "domain shop",
			want: failed(40400, `API "shop" has no revision 1; revisions 2 to 3 are available`)},
		{name: "no number", do: "GET /v1/domains/shop/revisions/last", status: 422, asked: "domain shop",
			want: failed(42200, `invalid revision "last": revisions are numbered from 1`)},
		{name: "difference", do: "GET /v1/domains/shop/diff?from=2&to=3", status: 200, asked: "domain shop",
			want: `{"key":"shop","from":2,"to":3,"equal":false,"changes":[{"path":"$.paths['/x']","from":{"get":{}}},{"path":"$.paths['/y']","to":{"get":{}}},` +
				`{"path":"$.schemes","from":["http"]},` +
				`{"path":"$['x-toastcloud-apigw'].plugins.HMAC","to":{"clockSkew":0,"secretKey":"********"}}],"truncated":false}`},
		{name: "difference of equals", do: "GET /v1/domains/shop/diff?to=2", status: 200, asked: "domain shop",
			want: `{"key":"shop","from":2,"to":2,"equal":true,"changes":[],"truncated":false}`},
		{name: "difference with nothing live", do: "GET /v1/domains/new/diff?to=1", status: 404, asked: "domain new",
			want: failed(40400, `API "new" is not deployed: use ?from= to choose the revision to compare with`)},
		{name: "roll back", do: "POST /v1/domains/shop/deploy", body: `{"revision":2}`, status: 200, asked: "domain shop; deploy shop, revision 2",
			want: `{"key":"shop","revision":2,"deployed":true,"warnings":[{"path":"$","message":"the draft is still revision 3, which differs from the live revision 2; a deploy without a revision makes the draft live"}],"pending":[]}`},
		{name: "roll back to what is gone", do: "POST /v1/domains/shop/deploy", body: `{"revision":1}`, status: 404, asked: "domain shop",
			want: failed(40400, `API "shop" has no revision 1; revisions 2 to 3 are available`)},
		{name: "roll back to no number", do: "POST /v1/domains/shop/deploy", body: `{"revision":"2"}`, status: 422,
			want: failed(42200, "the deploy request was rejected: 1 problem", "$.revision", "must be a revision number, 1 or higher")},
		{name: "a note that is too long", do: "PUT /v1/domains/shop?note=" + strings.Repeat("x", catalog.MaxNoteRunes+1), body: shop, status: 422,
			want: failed(42200, "the query was rejected: 1 problem", "?note", "must be at most 1000 characters of UTF-8")},
	}, nil)
}

// TestAuditTrail checks that the audit log is an array, latest first, and records each caller's identity and
// address.
func TestAuditTrail(t *testing.T) {
	fake := newFake()
	cfg := Config{Control: fake, Gatherer: prometheus.NewRegistry()}
	withTokens(&cfg)
	for target, want := range map[string]string{
		"/v1/audit": `[{"at":"2023-11-14T22:13:20.000Z","name":"READ","role":"read","address":"192.0.2.1","action":"deploy","domain":"shop","revision":3},` +
			`{"at":"2020-09-13T12:26:40.000Z","name":"kim","role":"admin","address":"192.0.2.1","action":"member.leave","domain":"n3","revision":0}]`,
		"/v1/audit?limit=1":     `[{"at":"2023-11-14T22:13:20.000Z","name":"READ","role":"read","address":"192.0.2.1","action":"deploy","domain":"shop","revision":3}]`,
		"/v1/audit?limit=10001": strings.TrimSpace(failed(42200, "the query was rejected: 1 problem", "?limit", "must be an integer from 1 to 10000")),
	} {
		r := httptest.NewRequest("GET", target, nil)
		r.Header.Set("Authorization", "Bearer "+tokenFor(RoleRead))
		w := httptest.NewRecorder()
		New(cfg).ServeHTTP(w, r)
		if got := strings.TrimSpace(w.Body.String()); got != want {
			t.Errorf("%s: %s\nwant %s", target, got, want)
		}
	}
}

func TestDiff(t *testing.T) {
	run(t, []call{
		{name: "changed", do: "GET /v1/domains/shop/diff", status: 200, asked: "domain shop",
			want: `{"key":"shop","draftRevision":3,"deployedRevision":2,"equal":false,"changes":[` +
				`{"path":"$.paths['/x']","deployed":{"get":{}}},` +
				`{"path":"$.paths['/y']","draft":{"get":{}}},` +
				`{"path":"$.schemes","deployed":["http"]},` +
				`{"path":"$['x-toastcloud-apigw'].plugins.HMAC","draft":{"clockSkew":0,"secretKey":"********"}}],"truncated":false}`},
		{name: "not live", do: "GET /v1/domains/new/diff", status: 200, asked: "domain new",
			want: `{"key":"new","draftRevision":1,"deployedRevision":null,"equal":false,"changes":[],"truncated":false}`},
		{name: "unknown", do: "GET /v1/domains/nope/diff", status: 404, asked: "domain nope",
			want: failed(40400, `no API is named "nope"`)},
		{name: "no such key", do: "GET /v1/domains/a%20b/diff", status: 422,
			want: failed(42200, `invalid API name "a b": must be 1 to 64 characters from A-Z a-z 0-9 . _ ~ -`)},
		{name: "no parameters", do: "GET /v1/domains/shop/diff?secrets=true", status: 422,
			want: failed(42200, "the query was rejected: 1 problem", "?secrets", "unknown parameter; this route accepts from, to")},
		{name: "no leader", do: "GET /v1/domains/shop/diff", fail: ErrNoLeader, status: 503, asked: "domain shop",
			want: failed(50300, "the cluster currently has no leader")},
	}, nil)
}

// TestDiffOf checks what counts as a change, and that secrets are masked.
func TestDiffOf(t *testing.T) {
	for name, c := range map[string]struct{ draft, deployed, want string }{
		"same":         {`{"a":1}`, `{"a":1}`, ``},
		"order, space": {`{"a":1,"b":[{"c":"\u0041","d":null}]}`, `{"b":[{"d":null, "c":"A"}],"a":1}`, ``},
		"null is a value": {`{"a":null,"c":1}`, `{"b":null,"c":null}`,
			`{"path":"$.a","draft":null},{"path":"$.b","deployed":null},{"path":"$.c","draft":1,"deployed":null}`},
		"empty values": {`{"a":"","b":false,"c":0,"d":{},"e":[]}`, `{"d":[],"e":{}}`,
			`{"path":"$.a","draft":""},{"path":"$.b","draft":false},{"path":"$.c","draft":0},{"path":"$.d","draft":{},"deployed":[]},{"path":"$.e","draft":[],"deployed":{}}`},
		"big numbers": {`{"a":9007199254740993}`, `{"a":9007199254740992}`, `{"path":"$.a","draft":9007199254740993,"deployed":9007199254740992}`},
		"lists":       {`{"a":[1,2,3]}`, `{"a":[1,4]}`, `{"path":"$.a[1]","draft":2,"deployed":4},{"path":"$.a[2]","draft":3}`},
		"names":       {`{"it's":1,"/x":{"ge\\t":1}}`, `{"/x":{}}`, `{"path":"$['/x']['ge\\\\t']","draft":1},{"path":"$['it\\'s']","draft":1}`},
		"secret changed": {`{"p":{"secretKey":"hunter2"}}`, `{"p":{"secretKey":"hunter3"}}`,
			`{"path":"$.p.secretKey","draft":"********","deployed":"********"}`},
		"key of a client certificate": {`{"clientCertificate":{"certificate":"c","key":"hunter2"},"requestHeaders":{"key":"a"}}`, `{"clientCertificate":{"certificate":"c","key":"hunter3"},"requestHeaders":{"key":"b"}}`,
			`{"path":"$.clientCertificate.key","draft":"********","deployed":"********"},{"path":"$.requestHeaders.key","draft":"a","deployed":"b"}`},
		"client certificate is new": {`{"clientCertificate":{"key":"hunter2"}}`, `{}`, `{"path":"$.clientCertificate","draft":{"key":"********"}}`},
		"secret same":               {`{"p":{"secretKey":"hunter2"},"a":1}`, `{"p":{"secretKey":"hunter2"}}`, `{"path":"$.a","draft":1}`},
		"secret is new":             {`{"p":{"secretKey":"hunter2"}}`, `{"p":{}}`, `{"path":"$.p.secretKey","draft":"********"}`},
		"secret of any form":        {`{"secretKey":{"a":"hunter2"}}`, `{"secretKey":["hunter2"]}`, `{"path":"$.secretKey","draft":"********","deployed":"********"}`},
		"secret with others":        {`{"p":[{"q":{"SecretKey":["hunter2"],"b":1}}]}`, `{}`, `{"path":"$.p","draft":[{"q":{"SecretKey":"********","b":1}}]}`},
		"secret for a text":         {`{"p":{"secretKey":"hunter2"}}`, `{"p":"x"}`, `{"path":"$.p","draft":{"secretKey":"********"},"deployed":"x"}`},
		"no objects":                {`[]`, `"x"`, `{"path":"$","draft":[],"deployed":"x"}`},
	} {
		got := diffOf(t, c.draft, c.deployed)
		want := fmt.Sprintf(`{"key":"shop","draftRevision":3,"deployedRevision":2,"equal":%t,"changes":[%s],"truncated":false}`, c.want == "", c.want)
		if got != want || strings.Contains(got, "hunter") {
			t.Errorf("%s\n got %s\nwant %s", name, got, want)
		}
	}
}

// TestDiffBounds checks the limits on the number of changes and on path length.
func TestDiffBounds(t *testing.T) {
	list := func(n int, value string) string {
		return `{"` + strings.Repeat("ä", 300) + `":[` + strings.Repeat(value+",", n) + `0]}`
	}
	for _, n := range []int{maxChanges, maxChanges + 1} {
		var d struct {
			Changes   []struct{ Path string }
			Equal     bool
			Truncated bool
		}
		if err := json.Unmarshal([]byte(diffOf(t, list(n, "1"), list(n, "2"))), &d); err != nil {
			t.Fatal(err)
		}
		if len(d.Changes) != maxChanges || d.Equal || d.Truncated != (n > maxChanges) {
			t.Errorf("%d changes: %d are listed, truncated %t", n, len(d.Changes), d.Truncated)
		}
		if want := "$['" + strings.Repeat("ä", 100) + "…'][9]"; d.Changes[9].Path != want {
			t.Errorf("path %s", d.Changes[9].Path)
		}
	}
}

func diffOf(t *testing.T, draft, deployed string) string {
	t.Helper()
	fake := newFake()
	fake.domains["shop"] = catalog.Entry{
		Key: "shop", Draft: catalog.Revision{Number: 3, Document: []byte(draft)},
		Deployed: catalog.Revision{Number: 2, Document: []byte(deployed)},
	}
	return get(New(Config{Control: fake}), "/v1/domains/shop/diff").Body.String()
}

// TestDiffMasksTargetHeaders checks that a diff hides what an export hides, however deep the change lies.
func TestDiffMasksTargetHeaders(t *testing.T) {
	with := func(backend string) string { return `{"apis":{"shop":{"backend":` + backend + `}}}` }
	target := func(key string) string { return `{"url":"http://a","requestHeaders":{"X-Token":"` + key + `"}}` }
	for _, c := range []struct{ draft, deployed, want string }{
		{`{"targets":[` + target("sk-2") + `]}`, `{"targets":[` + target("sk-1") + `]}`, `"draft":"********","deployed":"********"`},
		{`{"targets":` + target("sk-1") + `}`, `"http://a"`, `"X-Token":"********"`},
		{`["http://b"]`, `["http://b",` + target("sk-1") + `]`, `"X-Token":"********"`},
		{`[` + target("Bearer ${secret:a}") + `]`, `[` + target("sk-1") + `]`, `"draft":"Bearer ${secret:a}","deployed":"********"`},
		{`[` + target("sk-1") + `]`, `[` + target("sk-1") + `]`, `"equal":true`},
	} {
		if got := diffOf(t, with(c.draft), with(c.deployed)); strings.Contains(got, "sk-") || !strings.Contains(got, c.want) {
			t.Errorf("%s to %s: got %s, want %s", c.deployed, c.draft, got, c.want)
		}
	}
}
