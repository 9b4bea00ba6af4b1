package toast

import (
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/tollgate/tollgate/store/config/reader"
)

func TestParsePublicURL(t *testing.T) {
	t.Parallel()
	for in, want := range map[string]string{
		"https://api.shop.example/v1":       "https://api.shop.example/v1",
		"HTTP://API.Shop.Example./V1/":      "http://api.shop.example/V1",
		"https://shop.example/":             "https://shop.example",
		"https://*.shop.example":            "https://*.shop.example",
		"https://Straße.example/%61/%C3%A9": "https://xn--strae-oqa.example/a/%C3%A9",
		"https://gateway/v1":                "https://gateway/v1",
		"https://my_api.internal":           "https://my_api.internal",
		"https://例え。テスト/あ":                  "https://xn--r8jz45g.xn--zckzah/%E3%81%82",

		"":                            "!must be a URL",
		"api.shop.example/v1":         "!must be a URL",
		"https:///v1":                 "!must be a URL",
		"https:api":                   "!must be a URL",
		"ftp://a.example":             "!http://",
		"https://a.example:443":       "!port",
		"https://a.example:":          "!port",
		"https://u@a.example":         "!user",
		"https://a.example/?":         "!query",
		"https://a.example/#":         "!query",
		"https://a.example/x?y":       "!query",
		"https://192.0.2.1/v1":        "!IP address",
		"https://[2001:db8::1]/v1":    "!IP address",
		"https://1.2/v1":              "!IP address",
		"https://*":                   "!first label",
		"https://a.*.example":         "!first label",
		"https://a*.example":          "!first label",
		"https://*.*.example":         "!first label",
		"https://a..example":          "!not a valid host name",
		"https://-a.example":          "!not a valid host name",
		"https://a,b.example":         "!not a valid host name",
		"https://a.example/{x}":       "!without variables",
		"https://a.example/**":        "!without variables",
		"https://a.example/a;b":       "!semicolon",
		"https://a.example/a%2Fb":     "!slash",
		"https://a.example/a%5Cb":     "!backslash",
		"https://a.example/a%00":      "!control",
		"https://a.example/%ff":       "!control",
		"https://a.example/a//b":      "!an empty, . or .. segment",
		"https://a.example/a/%2e%2e/": "!..",
		"https://" + strings.Repeat("a", 64) + ".example":  "!not a valid host name",
		"https://" + strings.Repeat("a.", 130) + "example": "!253",
		"https://a.example/" + strings.Repeat("é", 200):    "!1024",
	} {
		u, err := reader.ParsePublicURL(in)
		if fault, bad := strings.CutPrefix(want, "!"); bad {
			if err == nil || !strings.Contains(err.Error(), fault) {
				t.Errorf("%s: %v, %v; want %q", in, u, err, fault)
			}
		} else if err != nil || u.String() != want {
			t.Errorf("%s: %v, %v; want %s", in, u, err, want)
		}
	}
}

// FuzzParsePublicURL checks that an accepted URL is stored as ASCII and parses back to the same value.
func FuzzParsePublicURL(f *testing.F) {
	for _, s := range []string{"https://*.bücher.example/a%62/é", "http://a.example./%25/", "https://a:1@b?c#d", "HTTPS://。/"} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, s string) {
		u, err := reader.ParsePublicURL(s)
		if err != nil {
			return
		}
		text := u.String()
		again, err := reader.ParsePublicURL(text)
		if err != nil || again != u || strings.ContainsFunc(text, func(r rune) bool { return r <= ' ' || r > '~' }) {
			t.Errorf("%q is stored as %q, which is %v, %v", s, text, again, err)
		}
		if fault := keyFault(keyOf(u)); fault != "" {
			t.Errorf("%q gives the key %q: %s", s, keyOf(u), fault)
		}
	})
}

// TestPublicKey checks that a key derived from a public URL is unlikely to collide with another team's.
func TestPublicKey(t *testing.T) {
	t.Parallel()
	const document = `{"openapi":"3.0.3","info":{"title":"T"},"servers":[{"url":"https://{h}.shop.example:{p}/v1","variables":{"h":{"default":"api"},"p":{"default":8443}}}],"paths":{"/a":{"get":{}}}`
	long := "https://" + strings.Repeat("a", 60) + ".example/"
	for _, tc := range []struct {
		more, key string
		given     []string
		want      string
	}{
		{"", "", nil, "v1"},
		{"", "", []string{reader.OwnPublicURLs}, "api.shop.example-v1"},
		{"", "shop", []string{reader.OwnPublicURLs}, "shop"},
		{`,"x-toastcloud-apigw":{"key":"own"}`, "", []string{reader.OwnPublicURLs}, "own"},
		{"", "", []string{"https://*.shop.example/a/b%20c", "https://x.example"}, "_.shop.example-a-b-c"},
		{`,"x-toastcloud-apigw":{"publicUrls":["https://x.example"]}`, "", nil, "v1"},
		{"", "", []string{long + "1"}, strings.Repeat("a", 55) + "-093e1c05"},
		{"", "", []string{long + "2"}, strings.Repeat("a", 55) + "-218880e5"},
	} {
		doc := mustParse(t, document+tc.more+"}", reader.Options{New: true, Key: tc.key, PublicURLs: tc.given, Backend: "http://b"})
		if doc.API.Key != tc.want {
			t.Errorf("%q, %s, %q: the key is %s, want %s", tc.more, tc.key, tc.given, doc.API.Key, tc.want)
		}
		if tc.given != nil && doc.API.Plugins.HTTPProxy.URL != "http://b/v1" {
			t.Errorf("%q: the backend is %s", tc.given, doc.API.Plugins.HTTPProxy.URL)
		}
		if isPublic := doc.API.PublicURLs != nil; isPublic != (doc.Needs == publicSince) || !slices.Equal(doc.Draft().PublicURLs, doc.API.PublicURLStrings()) {
			t.Errorf("%q: public URLs %v need rules %d", tc.given, doc.API.PublicURLs, doc.Needs)
		}
	}
}

// TestOwnPublicURLs checks the public URLs derived from a document's servers.
func TestOwnPublicURLs(t *testing.T) {
	t.Parallel()
	swagger := func(more string) string {
		return `{"swagger":"2.0","info":{"title":"T"},"paths":{"/a":{"get":{}}}` + more + `}`
	}
	openapi := func(servers string) string {
		return `{"openapi":"3.1.0","info":{"title":"T"},"paths":{"/a":{"get":{}}},"servers":` + servers + `}`
	}
	for document, want := range map[string]string{
		swagger(`,"host":"api.example","basePath":"/v1"`):                                      "https://api.example/v1",
		swagger(`,"host":"api.example:8080","schemes":["http","ws"],"basePath":"/v1/"`):        "http://api.example/v1",
		swagger(`,"host":"api.example","schemes":["http","https"]`):                            "https://api.example",
		openapi(`[{"url":"//api.example/v1"},{"url":"http://api.example/v1"}]`):                "https://api.example/v1",
		openapi(`[{"url":"http://localhost:3000/v1"}]`):                                        "http://localhost/v1",
		openapi(`[{"url":"http://localhost:3000/v1"},{"url":"http://a.example?b"}]`):           "http://a.example",
		openapi(`[{"url":"/v1"},{"url":"https://{a}.example","variables":{"a":{}}}]`):          "",
		openapi(`[{"url":"http://10.0.0.1/v1"}]`):                                              "",
		swagger(`,"basePath":"/v1"`):                                                           "",
		swagger(`,"basePath":"/v1","x-toastcloud-apigw":{"publicUrls":["https://a.example"]}`): "",
	} {
		doc, err := Parse([]byte(document), reader.Options{New: true, PublicURLs: []string{reader.OwnPublicURLs}, Backend: "http://b"})
		if want == "" {
			if err == nil || !strings.Contains(err.Error(), "--public-url") {
				t.Errorf("%s: %v", document, err)
			}
		} else if err != nil || strings.Join(doc.API.PublicURLStrings(), " ") != want {
			t.Errorf("%s: %v; want %s", document, err, want)
		}
	}
}

// TestPublicBackend checks which path the backend receives.
func TestPublicBackend(t *testing.T) {
	t.Parallel()
	document := func(own string) string {
		return `{"openapi":"3.0.3","info":{"title":"T"},"servers":[{"url":"/v1"}],"paths":{"/a":{"get":{}}},"x-toastcloud-apigw":{"key":"k","publicUrls":["https://a.example/x"]` + own + `}}`
	}
	for _, tc := range []struct{ own, given, want string }{
		{`,"plugins":{"HTTP_PROXY":{"url":"http://b"}}`, "", "http://b/v1"},
		{`,"plugins":{"HTTP_PROXY":{"url":"http://b/"}}`, "", "http://b/"},
		{`,"plugins":{"HTTP_PROXY":{"url":"http://b/in"}}`, "", "http://b/in"},
		{`,"plugins":{"HTTP_PROXY":{"url":"http://b/in"}}`, "http://c", "http://c/v1"},
		{`,"endpointServer":"http://b"`, "", "http://b/v1"},
		{`,"endpointServer":"http://b/in"`, "", "http://b/in"},
		{`,"endpointServer":"http://b","plugins":{"HTTP_PROXY":{"url":"http://c/in"}}`, "", "http://b/v1"},
		{"", "http://c", "http://c/v1"},
		{"", "http://c/", "http://c/"},
		{"", "http://c/in", "http://c/in"},
	} {
		opts := reader.Options{New: true, Backend: tc.given}
		doc := mustParse(t, document(tc.own), opts)
		if got := doc.API.Plugins.HTTPProxy.URL; got != tc.want {
			t.Errorf("%s, %s: %s, want %s", tc.own, tc.given, got, tc.want)
		}
		checkRoundTrip(t, []byte(document(tc.own)), opts, doc)
		renamed, err := Rename(doc.JSON, "copy", "Copy")
		if err != nil {
			t.Fatal(err)
		}
		clone := mustParse(t, string(renamed), reader.Options{})
		if clone.API.PublicURLs != nil || !reflect.DeepEqual(clone.API.Plugins, doc.API.Plugins) {
			t.Errorf("%s, %s: the clone is %s", tc.own, tc.given, renamed)
		}
	}
}

// TestPublicBackendOfEndpoint does the same for an endpoint's backend.
func TestPublicBackendOfEndpoint(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct{ own, given, want string }{
		{"http://d", "", "http://d/v1"},
		{"http://d/in", "", "http://d/in"},
		{"http://d/in", "GET /a=http://e", "http://e/v1"},
		{"http://d", "GET /a=http://e/", "http://e/"},
		{"http://d", "GET /a=http://e/in", "http://e/in"},
	} {
		document := `{"openapi":"3.0.3","info":{"title":"T"},"servers":[{"url":"/v1"}],"paths":{"/a":{"get":{"x-toastcloud-apigw":{"plugins":{"HTTP_PROXY":{"url":"` + tc.own + `"}}}}}},` +
			`"x-toastcloud-apigw":{"key":"k","publicUrls":["https://a.example"],"plugins":{"HTTP_PROXY":{"url":"http://b/in"}}}}`
		opts := reader.Options{New: true}
		if tc.given != "" {
			if err := opts.SetBackends([]string{tc.given}); err != nil {
				t.Fatal(err)
			}
		}
		doc := mustParse(t, document, opts)
		if got := doc.API.Endpoints[0].Plugins.HTTPProxy.URL; got != tc.want {
			t.Errorf("%+v: %s", tc, got)
		}
		checkRoundTrip(t, []byte(document), opts, doc)
	}
}
