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

// routed are requests by the rules that Kong documents: to which backend they go, with which path and
// host, or with which status they are refused. An answer of the backend is its path and the host.
var routed = map[string]map[string]string{
	"paths": { // The longest path decides, and is removed unless strip_path is false.
		"GET api.shop.example/orders/7?x=1":   "/orders-v2/7?x=1",
		"GET api.shop.example/orders":         "/orders-v2",
		"DELETE api.shop.example/o/7":         "/orders-v2/7",
		"GET api.shop.example/files/public/a": "/files/public/a",
		"GET api.shop.example/files/private":  "/web/files/private",
		"GET api.shop.example/auth/verify":    "/verify",
		"GET api.shop.example/":               "/web/",
	},
	"hosts": { // A route with a host comes before one without, whatever the length of the paths.
		"GET api.shop.example/a/long/path/x": "/partner/long/path/x",
		"GET api.shop.example/b":             "404",
		"GET kim.tenants.example/x":          "/tenant/x kim.tenants.example",
	},
	"methods": { // A method that a route does not take goes to the next one.
		"POST api.shop.example/items/7":   "/writer/7",
		"GET api.shop.example/items/7":    "/reader/7",
		"DELETE api.shop.example/items/7": "/rest/items/7",
		"GET api.shop.example/x":          "/rest/x",
	},
	"expressions": { // Regular expressions come before paths, and match the beginning.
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
	"beginnings": { // Kong sends paths that begin like that of a route there, too. Nobody else may get them.
		"GET api.shop.example/admin/x":         "401",
		"GET api.shop.example/admin-old/x":     "404",
		"GET api.shop.example/administer":      "404",
		"GET api.shop.example/adm":             "/site/adm",
		"GET api.shop.example/pages-old/x":     "/site/pages-old/x",
		"GET api.shop.example/files/report":    "/site/files/report",
		"GET api.shop.example/files/reports2":  "404",
		"POST api.shop.example/files/reports2": "/site/files/reports2",
	},
	"old-format": { // Before 3.0, a path with other characters is a regular expression.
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
	"guarded": { // What is not converted is closed, although a route with a shorter path is open.
		"GET api.shop.example/x":           "/site/x",
		"GET api.shop.example/admin/x":     "503",
		"GET api.shop.example/accounts/17": "503",
		"GET api.shop.example/accounts/me": "/site/accounts/me",
		"GET api.shop.example/inner/x":     "503", // Go does not know the expression
		"GET api.shop.example/inner/help":  "503",
		"GET 10.0.0.1/site/x":              "/site/x", // by the key of the document
		"GET 10.0.0.1/site/admin/x":        "404",
	},
	"overlaps": { // The route that asks for the most attributes decides, whatever has an expression.
		"GET api.shop.example/items/7":           "/reader/7",
		"PUT api.shop.example/items/7":           "/reader/",
		"GET api.shop.example/items":             "/reader",
		"POST api.shop.example/items":            "/",
		"POST api.shop.example/items/7":          "/7",
		"GET api.shop.example/items/special/7":   "/tenants/7", // a host with * comes before none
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

// TestRoutes publishes converted files, and sends the requests of routed.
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

// converted converts a file of testdata for a backend.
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

// publish makes the documents live, and imports the consumers.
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
