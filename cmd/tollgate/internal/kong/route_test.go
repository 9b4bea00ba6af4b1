package kong_test

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tollgate/tollgate/cmd/tollgate/internal/consumercsv"
	"github.com/tollgate/tollgate/cmd/tollgate/internal/kong"
	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/node/nodetest"
)

// routed maps requests to the outcome that Kong documents: either the path and host that the backend receives,
// or a rejection status.
var routed = map[string]map[string]string{
	"paths": { // The longest path wins, and is stripped unless strip_path is false.
		"GET api.shop.example/orders/7?x=1":   "/orders-v2/7?x=1",
		"GET api.shop.example/orders":         "/orders-v2",
		"DELETE api.shop.example/o/7":         "/orders-v2/7",
		"GET api.shop.example/files/public/a": "/files/public/a",
		"GET api.shop.example/files/private":  "/web/files/private",
		"GET api.shop.example/auth/verify":    "/verify",
		"GET api.shop.example/":               "/web/",
	},
	"hosts": { // A route with a host beats one without, regardless of path length.
		"GET api.shop.example/a/long/path/x": "/partner/long/path/x",
		"GET api.shop.example/b":             "404",
		"GET kim.tenants.example/x":          "/tenant/x kim.tenants.example",
	},
	"methods": { // A method that a route doesn't accept falls through to the next route.
		"POST api.shop.example/items/7":   "/writer/7",
		"GET api.shop.example/items/7":    "/reader/7",
		"DELETE api.shop.example/items/7": "/rest/items/7",
		"GET api.shop.example/x":          "/rest/x",
	},
	"expressions": { // Regular expressions beat literal paths, and match a prefix.
		"GET api.shop.example/users/17/invoices":   "/invoices/users/17/invoices",
		"GET api.shop.example/users/17/invoices/1": "/users/17/invoices/1",
		"GET api.shop.example/users/kim/export/a":  "/exports/a",
		"GET api.shop.example/users/17/export":     "/users/17/export",
	},
	"generated": { // deck file openapi2kong writes such expressions.
		"GET api.shop.example/v1/orders/a-7.b":        "/shop/v1/orders/a-7.b",
		"GET api.shop.example/v1/orders/7/lines":      "404",
		"DELETE api.shop.example/v1/orders/7":         "404",
		"GET api.shop.example/v1/orders/7/files/a.b":  "/shop/v1/orders/7/files/a.b",
		"GET api.shop.example/v1/orders/7/files/a":    "404",
		"GET api.shop.example/v1/orders/7/files/a.b/": "404",
	},
	"beginnings": { // Kong also matches a prefix in mid-segment. Those requests must not reach another route.
		"GET api.shop.example/admin/x":         "401",
		"GET api.shop.example/admin-old/x":     "404",
		"GET api.shop.example/administer":      "404",
		"GET api.shop.example/adm":             "/site/adm",
		"GET api.shop.example/pages-old/x":     "/site/pages-old/x",
		"GET api.shop.example/files/report":    "/site/files/report",
		"GET api.shop.example/files/reports2":  "404",
		"POST api.shop.example/files/reports2": "/site/files/reports2",
	},
	"old-format": { // Before 3.0, a path with special characters is a regular expression.
		"GET api.shop.example/reports/17/pdf": "/reports/reports/17/pdf",
		"GET api.shop.example/reports/all/x":  "/reports/reports/all/x",
		"GET api.shop.example/reports/17":     "404",
	},
	"keys": {
		"GET api.shop.example/shop/1":                             "401",
		"GET api.shop.example/shop/status":                        "401",
		"GET api.shop.example/shop/1 invented-key-of-nobody":      "401",
		"GET api.shop.example/shop/1 invented-key-of-kim1":        "/shop/1",
		"GET api.shop.example/shop/status/x invented-key-of-kim2": "/shop/x",
	},
	"guarded": { // Unconverted routes are blocked, even if a route with a shorter path is open.
		"GET api.shop.example/x":           "/site/x",
		"GET api.shop.example/admin/x":     "503",
		"GET api.shop.example/accounts/17": "503",
		"GET api.shop.example/accounts/me": "/site/accounts/me",
		"GET api.shop.example/inner/x":     "503", // Go cannot compile the expression
		"GET api.shop.example/inner/help":  "503",
		"GET 10.0.0.1/site/x":              "/site/x", // addressed by API name
		"GET 10.0.0.1/site/admin/x":        "404",
	},
	"overlaps": { // The route that matches on the most attributes wins, with or without an expression.
		"GET api.shop.example/items/7":           "/reader/7",
		"PUT api.shop.example/items/7":           "/reader/",
		"GET api.shop.example/items":             "/reader",
		"POST api.shop.example/items":            "/",
		"POST api.shop.example/items/7":          "/7",
		"GET api.shop.example/items/special/7":   "/tenants/7", // a wildcard host beats no host
		"GET api.shop.example/@me":               "/tenants",
		"GET api.shop.example/users:batch/7":     "/tenants/7",
		"GET api.shop.example/v2/orders/7":       "/versions/v2/orders/7",
		"GET api.shop.example/v2/orders":         "/versions/v2/orders",
		"GET api.shop.example/v2/items":          "/second/items",
		"GET api.shop.example/v1/7":              "/versions/",
		"GET api.shop.example/all/some":          "/people/",
		"PUT api.shop.example/all/some":          "/people",
		"GET api.shop.example/people/7/orders":   "/people/",
		"GET api.shop.example/people/7/invoices": "/people/people/7/invoices",
	},
	"upstreams": {
		"GET api.shop.example/catalogue/1": "/catalogue/1",
	},
	"answers": {
		"GET api.shop.example/v1/x":     "410",
		"GET api.shop.example/v2/x":     "/old/x",
		"GET api.shop.example/v2/off/x": "/old/off/x",
	},
	"addresses": {
		"GET api.shop.example/inner/x": "403",
		"GET api.shop.example/outer/x": "/outer/x",
	},
}

// TestRoutes deploys converted files and sends the requests in routed.
func TestRoutes(t *testing.T) {
	t.Parallel()
	backend := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprintf(w, "%s %s", r.RequestURI, r.Host)
	}))
	t.Cleanup(backend.Close)
	for name, requests := range routed {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := nodetest.Start(t, 1)
			c.Raised()
			result := converted(t, name, strings.TrimPrefix(backend.URL, "http://"))
			publish(t, c, result)
			for request, want := range requests {
				method, rest, _ := strings.Cut(request, " ")
				target, key, _ := strings.Cut(rest, " ")
				host, path, _ := strings.Cut(target, "/")
				r, err := http.NewRequest(method, "http://"+c.Nodes[0].ProxyAddr()+"/"+path, nil)
				if err != nil {
					t.Fatal(err)
				}
				if r.Host = host; key != "" {
					r.Header.Set("X-Shop-Key", key)
				}
				response, err := http.DefaultClient.Do(r)
				if err != nil {
					t.Fatal(err)
				}
				body, _ := io.ReadAll(response.Body)
				response.Body.Close()
				got := string(body)
				if response.StatusCode != 200 {
					got = fmt.Sprint(response.StatusCode)
				} else if !strings.Contains(want, " ") {
					want += " " + strings.TrimPrefix(backend.URL, "http://")
				}
				if got != want {
					t.Errorf("%s: got %s, want %s", request, got, want)
				}
			}
			if t.Failed() {
				t.Log(result.Report)
			}
		})
	}
}

// converted converts a testdata file, pointing it at backend.
func converted(t *testing.T, name, backend string) *kong.Result {
	t.Helper()
	text, err := os.ReadFile(filepath.Join("testdata", name+".yaml"))
	if err != nil {
		t.Fatal(err)
	}
	host, port, _ := strings.Cut(backend, ":")
	result, err := kong.Convert([]byte(strings.NewReplacer("BACKEND-HOST", host, "BACKEND-PORT", port, "BACKEND", backend).Replace(string(text))),
		kong.Options{Hosts: []string{"api.shop.example"}, Product: "customers"})
	if err != nil {
		t.Fatal(err)
	}
	return result
}

// publish deploys the specs and imports the consumers.
func publish(t *testing.T, c *nodetest.Cluster, result *kong.Result) {
	t.Helper()
	for _, f := range result.Files {
		if f.Name != kong.CustomersFile {
			c.Deploy(string(f.Text))
			continue
		}
		list, err := consumercsv.Read(strings.TrimPrefix(string(f.Text), "\ufeff"), false)
		if err != nil {
			t.Fatal(err)
		}
		body, _ := json.Marshal(api.ConsumerRows{Consumers: list.Rows})
		client := api.Client{URL: "http://" + c.Nodes[0].AdminAddr(), HTTP: http.DefaultClient}
		if _, err := client.Do(t.Context(), api.Request{Method: "POST", Path: api.ConsumersPath("customers"), Body: body}); err != nil {
			t.Fatal(err)
		}
	}
}
