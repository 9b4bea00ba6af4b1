package kong_test

import (
	"net/http"
	"net/http/httptest"
	"testing"
)

// TestCORS checks which websites may call a backend that itself admits all of them.
func TestCORS(t *testing.T) {
	t.Parallel()
	backend := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.Header().Set("Access-Control-Allow-Origin", "*") }))
	defer backend.Close()
	g := serve(t, version+`services:
- name: s
  url: http://BACKEND
  routes:
  - {paths: [/regex], plugins: [{name: cors, config: {origins: ['https://.*\.shop\.example']}}]}
  - {paths: [/port], plugins: [{name: cors, config: {origins: ['https://app.example:443', 'http://b.example:80/', 'https://c.example:x'], headers: ['A, B', 'c d']}}]}
  - {paths: [/keyed], plugins: [{name: key-auth, config: {key_names: [X-Shop-Key]}}, {name: cors, config: {origins: ['https://app.example'], credentials: true, methods: [PUT]}}]}
  - {paths: [/mixed], strip_path: false}
  - {paths: ['~/mixed/\d+$'], strip_path: false, plugins: [{name: cors, config: {origins: ['https://app.example']}}]}
`, backend)
	for _, c := range []struct {
		path, origin, method, headers string // method is empty unless the request is a preflight
		allowed                       bool
	}{
		{"regex", "https://evil.example", "", "", false},
		{"port", "https://app.example", "", "", true},
		{"port", "http://b.example", "PUT", "a, b", true},
		{"port", "https://evil.example", "", "", false},
		{"keyed", "https://app.example", "POST", "content-type, x-shop-key", true},
		{"keyed", "https://app.example", "DELETE", "", false},
		{"mixed/7", "https://app.example", "", "", true},
		{"mixed/7", "https://evil.example", "", "", false},
	} {
		method := "GET"
		if c.method != "" {
			method = "OPTIONS"
		}
		r, _ := g.send(method+" api.shop.example/"+c.path, "Origin", c.origin, "Access-Control-Request-Method", c.method, "Access-Control-Request-Headers", c.headers)
		if got := r.Header.Get("Access-Control-Allow-Origin"); (got != "") != c.allowed || r.StatusCode == http.StatusServiceUnavailable {
			t.Errorf("%+v: got %d and the origin %q\n%s", c, r.StatusCode, got, shown(g.result))
		}
	}
}
