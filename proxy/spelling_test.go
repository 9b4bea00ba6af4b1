package proxy

import "testing"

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
