package native

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/tollgate/tollgate/store/config"
)

// withTools returns a routes key with an MCP route, followed by the given routes.
func withTools(tools string, routes ...string) string {
	return "routes: {" + strings.Join(append([]string{"/mcp: {mcp: {tools: " + tools + "}}"}, routes...), ", ") + "}"
}

const (
	closedRest = "/**: {serve: false}"
	oneTool    = "{a: {}}"
	byToken    = "auth: {jwt: {secretKey: s}}"
)

func withResource(resource string) string {
	return "auth: {jwt: {issuer: 'https://login.example', resource: '" + resource + "'}}"
}

func TestMCPProblems(t *testing.T) {
	const bypass, mcp = "could be bypassed through", "mcp: {tools: {a: {}}}"
	for _, c := range [][2]string{
		{shop(withTools(oneTool)), `add "/**: {serve: false}" to routes`},
		{shop(withTools(oneTool, "POST /**: {serve: false}")), "needs an explicit /** route"},
		{shop("routes: {POST /mcp: {" + mcp + "}, /**: {}}"), "write the route as /mcp"},
		{shop("routes: {'/a#b': {" + mcp + "}, /**: {}}"), "without #"},
		{shop("routes: {/**: {limits: 1/m, " + mcp + "}}"), "move the limits"},
		{shop(spec, "routes: {/**: {serve: true, "+mcp+"}}"), "a literal path"},
		{shop(spec, "routes: {/health: {"+mcp+"}}"), "and serve: true"},
		{shop(withTools("{'a b': {}}", closedRest)), "must be a tool name"},
		{shop(withTools("{a: {cost: 0, limits: 1/m}}", closedRest)), "cost: 0"},
		{shop(withTools("{a: {cost: 2, limits: 1/m}}", closedRest)), "no request could pass"},
		{shop(withTools("{a: {limits: {max: 1, per: m, beforeAuth: true}}}", closedRest)), "can't be set on a tool"},
		{shop("limits: {max: 9, per: m, beforeAuth: true}", withTools("{a: {cost: 2}}", closedRest)), "counts: requests"},
		{shop(withTools("{a: {cost: {charge: /n, includeUsage: true}}}", closedRest)), "OpenAI-style"},
		{shop(withTools("{a: {scopes: x}}", closedRest)), "add auth: apiKey"},
		{shop("auth: {apiKey: {}, require: apiKey or none}", withTools("{a: {scopes: x}}", closedRest)), "must include apiKey or jwt"},
		{shop("routes: {/**: {backend: {balance: inOrder, targets: [{url: 'http://c', models: m}]}, " + mcp + "}}"), "can't be combined with targets that have models"},

		{shop(withTools(oneTool, closedRest, "POST /mcp: {}")), bypass + " POST /mcp"},
		{shop(withTools(oneTool, closedRest, "GET /mcp: {}")), bypass},
		{shop(withTools(oneTool, closedRest, "/mcp/: {}")), bypass},
		{shop(withTools(oneTool, closedRest, "/MCP: {}")), bypass},
		{shop(withTools(oneTool, closedRest, "/old: {rewrite: {from: /old, to: '/mcp?a'}}")), bypass + " /old"},
		{shop(withTools(oneTool, closedRest, "/v1/**: {rewrite: {from: '/v1/(.*)', to: /%1}}")), bypass},
		{shop("rewrite: {from: '/(.*)', to: /v1/%1}", withTools(oneTool, closedRest, "/health: {}")), "put it in the backend's URL"},
		{shop(withTools(oneTool, closedRest, "/: {backend: 'http://B:80/mcp'}")), bypass},
		{shop("routes: {/tools: {rewrite: {from: /tools, to: /mcp}, " + mcp + "}, /**: {}}"), bypass + " /**"},
		{shop("routes: {/mcp: {backend: 'http://b/v1', " + mcp + "}, /**: {}}"), bypass},
		{shop("routes: {/**: {" + mcp + "}, /a: {}}"), "could bypass its mcp"},
		{shop(spec, "routes: {/mcp: {serve: true, "+mcp+"}, /orders: {rewrite: {from: /orders, to: /mcp}}}"), bypass},

		{shop(withResource("https://a.example/mcp#x")), "without credentials, a query or a fragment"},
		{shop("requireSlash: true", withResource("https://a.example/shop/mcp")), "requireSlash"},
		{shop(withResource(`https://a.example/"`)), "must be the URL"},
		{shop(withResource("https://a.example/a/../b")), ".. segment"},
		{shop("auth: {jwt: {secretKey: s, resource: 'https://a.example/shop'}}"), "needs an issuer"},
		{shop("auth: {jwt: {issuer: 'https://login.example', cookie: c, resource: 'https://a.example/shop'}}"), "header or cookie"},
	} {
		if _, err := Parse([]byte(c[0]), importing); !strings.Contains(fmt.Sprint(err), c[1]) {
			t.Errorf("%s\ngot:  %v\nwant: %s", c[0], err, c[1])
		}
	}
}

func TestMCPWarnings(t *testing.T) {
	backend := func(keys string) string {
		return shop("routes: {/**: {mcp: {tools: {a: {}}}, backend: {timeout: 5m, targets: [http://a, http://b]" + keys + "}}}")
	}
	patient := "/mcp: {backend: {timeout: 5m}, mcp: {tools: {a: {}}}}"
	for file, want := range map[string]string{
		shop(withTools(oneTool, closedRest)): "set backend.timeout",
		backend(""):                          "set backend.balance to hash",
		backend(", balance: hash, hashHeader: mcp-session-id"): "without hashHeader",
		backend(", balance: hash"):                             "",
		shop(withResource("https://a.example/mcp")):            "is not below any of the API's urls",
		shop(withResource("https://a.example/shop/mcp")):       "",

		shop(withResource("https://a.example/shop"), "routes: {"+patient+", /**: {}}"):                "such as https://a.example/shop/mcp",
		shop(withResource("https://a.example/shop/v1/mcp"), "routes: {"+patient+", /**: {}}"):         "such as https://a.example/shop/mcp",
		shop(withResource("https://a.example/shop/mcp/"), "routes: {"+patient+", /**: {}}"):           "",
		shop(withResource("https://a.example/shop"), "routes: {/"+patient[len("/mcp"):]+", /**: {}}"): "",
		shop(withResource("https://a.example/shop/a/mcp"), "routes: {/*"+patient+", /**: {}}"):        "",

		shop("routes: {" + patient + ", /**: {limits: 1/m}}"):                                                  "move the limits to the API if they should",
		shop("routes: {" + patient + ", /**: {}, GET /mcp: {respond: {status: 405}}}"):                         "",
		shop("routes: {" + patient + ", /**: {}, /a: {backend: 'http://c', rewrite: {from: /a, to: /mcp}}}"):   "",
		shop("routes: {" + patient + ", /**: {}, /v1/**: {rewrite: {from: '/v1/(.*)', to: '/mcp-admin/%1'}}}"): "",
	} {
		if got := config.Problems(mustParse(t, file).Warnings).Error(); !strings.Contains(got, want) || want == "" && got != "" {
			t.Errorf("%s\ngot:  %s\nwant: %s", file, got, want)
		}
	}
}

func TestToolRanking(t *testing.T) {
	d := mustParse(t, shop(withTools(`{"*": , get_*: {cost: 2}, "*_all": {cost: 9}, get_secret*: {serve: false}, get_secret_hint: , "*_key": {serve: false}}`, closedRest))).API
	m := endpoint(t, d, "/mcp").Plugins.MCP
	for name, want := range map[string]string{
		"other": "*", "Other": "*", "get_a": "get_*", "get_A": "get_*", "get_all": "*_all", "get_secret_hint": "get_secret_hint",
		"get_key": "", "get_secret_all": "", "GET_SECRET": "", "get_ſecret": "", "get_key ": "", "Get_a": "",
	} {
		got := ""
		if i := m.Find(name); i >= 0 {
			got = m.Tools[i].Name
		}
		if got != want {
			t.Errorf("%q belongs to %q, want %q", name, got, want)
		}
	}
}

// TestToolIDs pins the IDs, which counters and usage records store.
func TestToolIDs(t *testing.T) {
	var ids []string
	for _, l := range mustParse(t, shop(byToken, withTools("{a: {limits: 1/m}, export_*: {limits: 1/h by claim:sub}}", closedRest))).API.AllLimits() {
		ids = append(ids, l.Endpoint)
	}
	if want := []string{"/mcp#export_*", "/mcp#a"}; !slices.Equal(ids, want) {
		t.Errorf("got %q, want %q", ids, want)
	}
}

func TestResource(t *testing.T) {
	for _, c := range [][3]string{
		{"[https://a.example/v1, /v1]", "https://A.example/v1/mcp", "https://a.example" + config.MetadataPath + "/v1/mcp"},
		{"https://*.a.example", "https://b.a.example/", "https://*.a.example" + config.MetadataPath},
		{"/shop", "http://127.0.0.1:8080/shop/mcp", config.MetadataPath + "/shop/mcp"},
	} {
		d := mustParse(t, shop("urls: "+c[0], withResource(c[1]))).API
		if urls := d.PublicURLStrings(); urls[len(urls)-1] != c[2] || !slices.Equal(d.Plugins.JWT.Audience, []string{c[1]}) {
			t.Errorf("%s claims %q, with the audience %q", c[1], urls, d.Plugins.JWT.Audience)
		}
	}
	d := mustParse(t, shop("auth: {jwt: {resource: 'https://a.example/shop', providers: [{issuer: 'https://x.example'}, {issuer: 'https://y.example', audience: any}]}}")).API
	if p := d.Plugins.JWT.Providers; len(p[0].Audience) != 1 || p[1].Audience != nil {
		t.Errorf("got %+v", p)
	}
}
