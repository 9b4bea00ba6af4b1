package proxy

import (
	"strings"
	"testing"
)

func TestRewriteOfOtherSpellings(t *testing.T) {
	t.Parallel()
	url := requestLineBackend(t)
	const users = `rewrite: {from: "/users/{id}", to: "/public/users/{id}"}`
	old := domainOf("old", url, "GET /users/{id}")
	old.Plugins.URIRewrite = nativeAPI(t, "a", url, users).Plugins.URIRewrite
	startGateway(t, nil, old,
		nativeAPI(t, "a", url, "routes:", "  GET /users/{id}: {"+users+"}", "  /**: {serve: false}",
			`  /dir/{name}/: {rewrite: {from: "/dir/{name}/", to: "/public/{name}/"}}`,
			`  /v1/**: {rewrite: {from: "/v1/(.*)", to: "/public/%1"}}`,
			`  /n/{id}: {rewrite: {from: '/n/(\d+)', to: "/public/%1"}}`),
		nativeAPI(t, "b", url, users),
		nativeAPI(t, "c", url, `rewrite: {from: "(.*)/", to: "%1/index.html"}`),
	).wantOutcomes(t, map[string]string{
		"GET /a/users/7": "GET /public/users/7", "GET /a//users/7": "GET /public/users/7", "GET /a/users//7": "GET /public/users/7",
		"GET /a/users/7/": "GET /public/users/7", "HEAD /a///users//%37//?q": "HEAD /public/users/%37?q",
		"GET /a/USERS/7": "40000", "GET /a/users;a/7": "40000",
		"GET /a/dir/x": "GET /public/x/", "GET /a/dir//x//": "GET /public/x/",
		"GET /a/v1": "GET /public/", "GET /a//v1/x/": "GET /public/x/", "GET /a/v1/x//y": "GET /public/x//y",
		"GET /a/n/7;a": "40000", "GET /a/n/7%3Ba/": "40000", "GET /a/n/x": "GET /n/x",
		"GET /b//users/7/": "GET /public/users/7", "GET /b/users;a/7": "40000", "GET /b//other;a/": "GET //other;a/",
		"GET /c/a/": "GET /a/index.html", "GET /c/a.css": "GET /a.css",
		"GET /old/users//7": "GET /users//7",
	})
}

func TestEncodedSlashes(t *testing.T) {
	t.Parallel()
	url := requestLineBackend(t)
	const allow = "allowEncodedSlashes: true"
	const spec = `openapi: {openapi: 3.1.0, paths: {/p/a/b: {get: {}}, "/p/{id}": {get: {parameters: [{name: id, in: path, required: true, schema: {pattern: "^[a-zA-Z]/[a-z]$"}}]}}}}`
	g := startGateway(t, withKim, domainOf("old", url, everything...), nativeAPI(t, "strict", url),
		nativeAPI(t, "site", url+"/site", allow, "urls: [/, /v1]"),
		nativeAPI(t, "spec", url, allow, spec, "validate: true"),
		nativeAPI(t, "closed", url, allow, "routes: {'/users/{id}': {}, /files/**: {}, /**: {serve: false}}"),
		nativeAPI(t, "keyed", url, allow, "auth: apiKey", "routes: {'/public/{id}': {auth: none}}"),
		nativeAPI(t, "shop", url, allow, "auth: {apiKey: {}, require: none}", "routes:", "  /admin/**: {auth: apiKey}", "  /login: {limits: 1/m}",
			"  /projects/{id}: {limits: 1/m}", "  /projects/a/secret: {auth: apiKey}", "  /free/{id}: {cost: 0}",
			`  /r/**: {rewrite: {from: "/r/{id}", to: "/new/{id}"}}`, `  /s/**: {rewrite: {from: "/s/a/(.*)", to: "/hidden"}}`,
			`  /t/**: {rewrite: {from: "/t/x(.*)", to: "/%1"}}`))
	g.wantOutcomes(t, map[string]string{
		"GET /shop/a%2Fb?c=%2F": "GET /a%2Fb?c=%2F", "PROPFIND /%73hop/%61%2fb": "PROPFIND /%61%2fb", "GET /a%2Fb": "GET /site/a%2Fb",
		"GET /old/a%2Fb": "40000", "GET /strict/a%2Fb": "40000", "PROPFIND /old/a%2Fb": "50100",
		"GET /shop/a%2F..%2Fb": "40000", "GET /shop/a%2f%2e%2e": "40000", "GET /shop/..;a%2Fb": "40000", "GET /shop/a%2F./b": "40000",
		"GET /shop/a%2Fb%5C": "40000", "GET /shop/a%2Fb%00": "40000", "GET /shop/a%2Fb%252F": "40000", "GET /shop/a%252F": "GET /a%252F",
		"GET /shop%2Fa": "40000", "GET /SHOP%2Fa": "40000", "GET /%2Fold/a": "40000", "GET /v1%2Fa": "40000",
		"GET /shop/admin%2Fa": "40000", "GET /shop/ADMIN%2Fa": "40000", "GET /shop/%2Fadmin/a": "40000", "GET /shop/login%2F": "40000",
		"GET /shop/projects/a%2Fb": "GET /projects/a%2Fb", "GET /shop/projects/a%2Fsecret": "40000", "GET /shop/projects/A%2Fsecret": "40000",
		"GET /shop/projects%2Fa": "40000", "GET /shop/free/a%2Fb": "40000", "GET /keyed/public/a%2Fb": "40000",
		"GET /closed/users/a%2Fb": "40000", "GET /closed/files/a%2Fb": "GET /files/a%2Fb",
		"GET /shop/r/a%2Fb": "GET /new/a%2Fb", "GET /shop/s/a%2Fb": "40000", "GET /shop/t/x..%2Fb": "40000",
		"GET /spec/p/x%2Fy": "GET /p/x%2Fy", "GET /spec/p/a%2Fb": "40000", "GET /spec/p/A%2Fb": "40000",
	})
	if a := g.get(t, "/old/a%2F..%2Fb"); !strings.Contains(a.body, "backslash or encoded slash in the path") {
		t.Errorf("the error of a TOAST document changed: %s", a.body)
	}
}
