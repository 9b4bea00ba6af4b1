package dev

import (
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tollgate/tollgate/node/nodetest"
)

// TestWith: plugins beside the document stay when the document is generated anew, and no endpoint
// loses them in silence. Saving either file publishes again.
func TestWith(t *testing.T) {
	dir := t.TempDir()
	document, gateway := filepath.Join(dir, "openapi.json"), filepath.Join(dir, "gateway.yaml")
	save := func(path, text string) {
		t.Helper()
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	const generated = `{"openapi": "3.1.0", "info": {"title": "Shop"}, "paths": {"/items": {"get": {}}}}`
	const plugins = "x-toastcloud-apigw: {key: shop}\npaths:\n  /items:\n    get:\n      x-toastcloud-apigw: {plugins: {MOCK: {statusCode: 200, body: first}}}\n"
	save(document, generated)
	save(gateway, plugins)
	s := start(t, Config{File: document, With: []string{gateway}})
	s.await("openapi.json is live with " + gateway)
	s.await("Ctrl-C stops")
	url := s.urls()[0]
	responses := func(want string) {
		t.Helper()
		nodetest.Eventually(t, "the API answers "+want, func() bool { _, body := get(t, url); return body == want })
	}
	responses("first")
	save(gateway, strings.Replace(plugins, "first", "second", 1))
	responses("second")

	save(document, strings.Replace(generated, "/items", "/articles", 1))
	s.await(gateway + ":3: $.paths['/items']: is not in " + document + "; the nearest endpoint is GET /articles")
	s.await("the API stays live as it was")
	responses("second")
	save(gateway, strings.NewReplacer("/items", "/articles", "first", "third").Replace(plugins))
	url = strings.Replace(url, "/items", "/articles", 1)
	responses("third")

	save(gateway, strings.NewReplacer("/items", "/articles", "200", "2").Replace(plugins))
	s.await(gateway + ":5: $.paths['/articles'].get['x-toastcloud-apigw'].plugins.MOCK.statusCode: ")
	if status, _ := get(t, url); status != http.StatusOK {
		t.Errorf("status %d", status)
	}
}
