package native

import (
	"encoding/json"
	"fmt"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/reader"
	"github.com/tollgate/tollgate/store/config/source"
	"github.com/tollgate/tollgate/store/quota"
)

// shop returns a file with one API that has a backend and the given lines.
func shop(lines ...string) string {
	return "apis:\n  shop:\n    backend: http://b\n    " + strings.Join(lines, "\n    ") + "\n"
}

// prefixOverlaps stands in for the router: a pattern that ends in /** loses to the patterns below it.
func prefixOverlaps(list []config.Endpoint) (pairs []reader.Overlap) {
	for i, winner := range list {
		for j, loser := range list {
			if winner.Pattern != loser.Pattern && Names(loser.Pattern, winner.Pattern) {
				pairs = append(pairs, reader.Overlap{Winner: i, Loser: j})
			}
		}
	}
	return pairs
}

var importing = reader.Options{New: true, Advise: true, Overlaps: prefixOverlaps}

func mustParse(t *testing.T, text string) *reader.Document {
	t.Helper()
	doc, err := Parse([]byte(text), importing)
	if err != nil {
		t.Fatalf("%v\n%s", err, text)
	}
	return doc
}

func endpoint(t *testing.T, d *config.API, id string) *config.Endpoint {
	t.Helper()
	i := slices.IndexFunc(d.Endpoints, func(e config.Endpoint) bool { return e.ID() == id })
	if i < 0 {
		t.Fatalf("there is no endpoint %s", id)
	}
	return &d.Endpoints[i]
}

const (
	spec       = `openapi: {openapi: 3.2.0, paths: {/orders: {get: {}, post: {}}, "/orders/{id}": {$ref: "#/x-item"}, /health: {get: {security: []}}}, x-item: {get: {}}}`
	keyInQuery = `openapi: {openapi: 3.1.0, paths: {/x: {get: {security: [{k: []}]}}}, components: {securitySchemes: {k: {type: apiKey, in: query, name: key}}}}`
	basicSpec  = `openapi: {openapi: 3.1.0, paths: {/x: {get: {security: [{k: []}]}}}, components: {securitySchemes: {k: {type: http, scheme: basic}}}}`
	both       = `auth: {apiKey: {}, jwt: {secretKey: s}, require: apiKey or jwt}`
)

// TestDefaults pins the defaults, which must never change.
func TestDefaults(t *testing.T) {
	doc := mustParse(t, shop("limits: 100/m"))
	want := &config.API{
		Key: "shop", Name: "shop", Schemes: []string{"http", "https"}, GuardRoutes: true, VerbatimPath: true, IsNative: true,
		Plugins: config.APIPlugins{
			HTTPProxy:  &config.HTTPProxy{URL: "http://b"},
			UsageQuota: &config.UsageQuota{Order: config.OrderAfterAuthentication, Limits: []config.Limit{{Max: 100, ResetTimeSeconds: 60, AdmittedOnly: true}}},
			Errors:     &config.Errors{Format: config.ErrorsProblem, Statuses: map[int]int{20004: 429}},
		},
		Endpoints: []config.Endpoint{{Method: config.AnyMethod, Pattern: "/**", RateLimitHeaders: new(true)}},
	}
	if !reflect.DeepEqual(doc.API, want) || doc.Needs != Level || string(doc.JSON) != `{"apis":{"shop":{"backend":"http://b","limits":"100/m"}}}` {
		got, _ := json.Marshal(doc.API)
		t.Errorf("got %s from %s at level %d", got, doc.JSON, doc.Needs)
	}
}

// settingCases lists valid files, and parts of the JSON of their model. With an ID, that is an endpoint's model.
var settingCases = []struct{ file, id, want string }{
	{shop("urls: [/v1, https://A.example/x/, /shop]"), "", `"PublicURLs":[{"Scheme":"","Host":"","Path":"/v1"},{"Scheme":"https","Host":"a.example","Path":"/x"}],"GuardRoutes"`},
	{shop("requireSlash: true"), "", `"RequireSlash":true`},
	{shop("auth: {apiKey: {query: key}}"), "", `"APIKey":{"query":"key"}`},
	{shop("auth: {apiKey: {header: none, query: key}}"), "", `"APIKey":{"query":"key","queryOnly":true}`},
	{shop("auth: {apiKey: {query: key}, require: openapi}", keyInQuery), "GET /x", `"Ways":[{"Needs":1,`},
	{shop("requestHeaders: {A: a, B: {remove: true}, C: {ifAbsent: 1.10}}", "routes: {/x: {requestHeaders: {a: {ifPresent: ''}, b: b}}}"), "/x",
		`"requestHeaders":{"b":"b"},"responseHeaders":{},"requestEdits":{"C":{"ifAbsent":"1.10"},"a":{"ifPresent":""}}}`},
	{shop("responseHeaders: {A: {remove: true}}", "routes: {/x: {responseHeaders: {A: {remove: false}}}}"), "/x", `"responseEdits":{"A":{}}`},
	{shop("auth: {jwt: {secretKey: s, claimHeaders: {X-User: sub}}}", "requestHeaders: {X-User: {remove: true}}"), "/**", `"X-User":{"remove":true}`},
	{"products: {p: {apis: '*', limits: {max: 1, per: h, except: [b, z*, a]}}}", "", `"except":["z*","a","b"]`},
	{shop("urls: /"), "", `"OnlyPublicURLs":true`},
	{shop("maintenance: true"), "", `"Maintenance":{"isUse":true,"statusCode":503`},
	{shop("errors: toast"), "", `"Errors":null`},
	{shop("errors: {body: {e: '{code}'}, statuses: {20004: 403}}"), "", `"Errors":{"statuses":{"20004":403},"body":{"e":"{code}"}}`},
	{shop("cors: https://app.example"), "", `"allowedMethods":["*"],"allowedHeaders":["*"],"exposedHeaders":["RateLimit","RateLimit-Policy"]`},
	{shop("auth: {hmac: {secretKey: 007}}"), "", `"HMAC":{"secretKey":"007","clockSkew":300}`},
	{shop("auth: {hmac: {secretKey: s, clockSkew: none}}"), "", `"clockSkew":0`},
	{shop("auth: {jwt: {issuer: https://login.example, audience: any, cookie: c}}"), "", `"clockSkew":60,"issuer":"https://login.example","from":"cookie:c"`},
	{shop("auth: apiKey", "limits: [3/day by consumer, unlimited/hour by consumer]", "concurrency: 8 by consumer", "plans: {team: {limits: 50_000/day, concurrency: '32'}}"), "",
		`"period":{"unit":"day","timeZone":"UTC"},"by":"consumer","plans":{"team":50000}`},
	{shop("auth: apiKey", "limits: [1/60s by consumer, {max: 1, per: m, by: consumer, shadow: true}]", "plans: {a: {limits: {max: 2, per: min, shadow: true}}}"), "", `"plans":{"a":2},"shadow":true`},
	{shop("limits: {max: 5, per: 30d, beforeAuth: true, countRejected: true, counts: requests, alertAt: [100%, 80]}"), "", `"resetTimeSeconds":2592000,"alertPercent":"UGQ=","beforeAuth":true,"countsRequests":true}`},
	{shop("failOpen: concurrency", "concurrency: {max: 1, wait: 2s}"), "", `"limits":[{"max":1,"waitMillis":2000}],"onUnavailable":"admit"`},
	{shop("respond: {body: {a: [0x1F, '$${b}']}}"), "/**", `"statusCode":200,"headers":{"Content-Type":"application/json"},"body":"{\"a\":[31,\"${b}\"]}"`},
	{shop("requestHeaders: {X-A: 1.10, X-B: b}", "routes: {/x: {requestHeaders: {x-b: 0x1F}}}"), "/x", `"requestHeaders":{"X-A":"1.10","x-b":"0x1F"}`},
	{shop("preCheck: http://c", "routes: {/x: {preCheck: none}, /y: }"), "/x", `"PreAPI":null`},
	{shop("preCheck: http://c", "routes: {/x: {preCheck: none}, /y: }"), "/y", `"PreAPI":{"method":"GET","url":"http://c"}`},
	{shop("rewrite: {from: /a, to: /b}", "routes: {/x: {rewrite: none}}"), "/**", `"rewriteUri":"/b"`},
	{shop("rewrite: {from: /a, to: /b}", "routes: {/x: {rewrite: none}}"), "/x", `"URIRewrite":null`},
	{shop("routes: {/x: {backend: {timeout: 1m, maxRequestBody: 2MiB}}}"), "/x", `"url":"http://b","maxRequestBody":2097152,"timeoutMillis":60000`},
	{shop("routes: {/x: {backend: [http://c, {url: http://d, weight: 0}]}}"), "/x", `{"targets":[{"url":"http://c"},{"url":"http://d","weight":0}]}`},
	{shop("routes: {GET /x: {cost: 0, rateLimitHeaders: false}}"), "GET /x", `"Free":true,"RateLimitHeaders":false`},
	{shop("cost: {reserve: {from: /n, max: 90}, charge: 'header:X-Units'}"), "/**", `"units":90,"settleHeader":"X-Units","unitsFrom":["/n"],"maxUnits":90`},
	{shop(both), "/**", `"Ways":[{"Needs":1,"Scopes":null},{"Needs":2,"Scopes":null}],"Optional":false`},
	{shop(both, "routes: {/x: {auth: jwt, scopes: a}}"), "/x", `"Ways":[{"Needs":2,"Scopes":["a"]}]`},
	{shop("auth: {jwt: {secretKey: s}}", "scopes: a", "routes: {/x: {auth: none}}"), "/x", `"Access":{"Ways":null`},
	{shop("auth: apiKey", "routes: {/x: {auth: apiKey or none}}"), "/x", `"Optional":true`},
	{shop(spec, "routes: {/orders/**: {limits: 1/m}}"), "GET /orders/{id}", `"Route":"/orders/**"`},
	{shop(spec, "routes: {/orders: {serve: false}}"), "POST /orders", `"Closed":true`},
	{shop(spec, "auth: {apiKey: {}, require: openapi}"), "GET /health", `"Access":{"Ways":null`},
	// A catch-all that serves undocumented paths doesn't open those below a protected route.
	{shop(spec, "auth: {apiKey: {}, require: none}", "routes: {/**: {serve: true}, /orders/**: {auth: apiKey}}"), "/orders/**", `"Concurrency":null}}`},
	{shop("limits: {max: 1, per: m, statuses: [404, 2xx, 3XX, 401], wait: 1m}"), "", `"statuses":[{"From":200,"To":399},{"From":401,"To":401},{"From":404,"To":404}],"waitMillis":60000`},
	{shop("cost: {statuses: 200}"), "/**", `"UsageCost":{"units":1,"statuses":[{"From":200,"To":200}]}`},
	{shop("routes: {/x: {backend: [{url: http://c, name: c, limits: {max: 1, per: s, wait: 2s}}]}}"), "/x", `"waitMillis":2000`},
	{shop("auth: apiKey", "limits: 1/m by key", "plans: {a: {limits: 2/m}}"), "", `"by":"key","plans":{"a":2}`},
	{shop("auth: apiKey", "limits: 1/m by key", "plans: {a: {limits: unlimited/m}}"), "", fmt.Sprintf(`"plans":{"a":%d}`, uint64(quota.Unlimited))},
	{shop("auth: apiKey", "limits: {max: 1, per: s, burst: 1, by: consumer}", "plans: {a: {limits: unlimited/s}}"), "",
		fmt.Sprintf(`"plans":{"a":%d},"burst":1,"planBursts":{"a":%[1]d}`, quota.MaxBurst)},
	{shop("auth: apiKey", "concurrency: 1 by key", "plans: {a: {concurrency: unlimited}, b: {concurrency: unlimited by key}}"), "", `"plans":{"a":1000000,"b":1000000}`},
	{shop("auth: {apiKey: {header: none, basic: true}}"), "", `"APIKey":{"queryOnly":true,"basic":true}`},
	{shop("auth: {apiKey: {basic: true}, require: openapi}", basicSpec), "GET /x", `"Ways":[{"Needs":1,`},
	{shop(both, "scopes: a"), "/**", `"Ways":[{"Needs":1,"Scopes":["a"]},{"Needs":2,"Scopes":["a"]}]`},
	{shop("auth: apiKey", "plans: {a: {scopes: [y, x, y]}}"), "", `"Grants":{"Plans":{"a":["x","y"]}}`},
	{"products: {p: {apis: a, scopes: x, plans: {a: {scopes: y}}}}", "", `"Grants":{"All":["x"],"Plans":{"a":["y"]}}`},
	{"products: {p: {apis: a, exclusive: true}}", "", `"Exclusive":true`},
	{"products: {p: {apis: a-*, limits: 1/day by label:org, concurrency: 1, failOpen: concurrency}}", "", `"onUnavailable":"admit"`},
}

func TestSettings(t *testing.T) {
	for _, c := range settingCases {
		d := mustParse(t, c.file).API
		got, _ := json.Marshal(d)
		if c.id != "" {
			got, _ = json.Marshal(endpoint(t, d, c.id))
		}
		if !strings.Contains(string(got), c.want) {
			t.Errorf("%s\nhas %s\nwant %s", c.file, got, c.want)
		}
	}
}

// problemCases lists invalid files and their first problem. If shape is set, the schema rejects the file too.
var problemCases = []struct {
	file, want string
	shape      bool
}{
	{shop("limts: 1/m"), "$.apis.shop.limts: is unknown; did you mean limits?", true},
	{shop("rateLimit: 1/m"), "did you mean limits?", true},
	{shop("requestHeaders: {A: {name}}"), "quote the value", true},
	{shop("requestHeaders: {A: {ifabsent: a}}"), "did you mean ifAbsent?", true},
	{shop("requestHeaders: {A: [a]}"), "must be a string, or a map with remove", true},
	{shop("requestHeaders: {A: {}}"), "is empty", false},
	{shop("requestHeaders: {A: {remove: true, ifAbsent: a}}"), "can't be combined with remove", false},
	{shop("requestHeaders: {A: a, a: {remove: true}}"), "is the same header as A", false},
	{shop("requestHeaders: {Host: {remove: true}}"), "is set by the gateway", false},
	{shop("requestHeaders: {Host: a, host: b}"), "is set by the gateway", false},
	{shop("requestHeaders: {Host: 'http://a'}"), "must be a host such as", false},
	{shop("requestHeaders: {Host: '${secret:a}'}"), "must be a host such as", false},
	{shop(`routes: {/a: {backend: {host: "a\r\nX: y"}}}`), "must be a host such as", false},
	{shop("routes: {/a: {backend: {host: a}, requestHeaders: {Host: b}}}"), "can't be combined with backend.host", false},
	{shop("routes: {/a: {backend: {host: a, preserveHost: true}}}"), "can't be combined with preserveHost", false},
	{shop("routes: {/a: {backend: {serverName: 'a:443'}}}"), "must be a host name such as", false},
	{shop(`responseHeaders: {A: {ifPresent: "a\nb"}}`), "control character", false},
	{shop("respond: {headers: {A: {remove: true}}}"), "must be a string", true},
	{shop("auth: {jwt: {secretKey: s, claimHeaders: {A: sub}}}", "requestHeaders: {A: {ifAbsent: a}}"), "also in claimHeaders", false},
	{shop("auth: {apiKey: {header: none}}"), "set query too", false},
	{shop("auth: {apiKey: {query: 'a=b'}}"), "1 to 64 letters", true},
	{shop("auth: {apiKey: {query: k}, require: openapi}", keyInQuery), "reads the X-Api-Key header or the k query parameter", false},
	{shop("limits: {max: 1, per: h, except: a}"), "only be set on a product's limit", false},
	{"products: {p: {apis: a, concurrency: {max: 1, except: a}}}", "except: is unknown", true},
	{"products: {p: {apis: a, limits: {max: 1, per: h, except: [a, a]}}}", "twice", false},
	{shop("auth:"), "auth: has no value", true},
	{"apis: {shop: {limits: 1/m}}", "backend: is missing", true},
	{"apis: {a/b: {backend: http://b}}", "has a slash", true},
	{"apis: {a: {backend: b.example}}", `must start with "http://"`, true},
	{"version: 1\n" + shop("cost: 1"), "$.version: is unknown", true},
	{shop("httpsOnly: on"), "write true or false", true},
	{shop("limits: [1,000/day]"), "write 1000 or 1_000", true},
	{shop("limits: 1,000/day"), "write 1000 or 1_000", true},
	{shop("limits: {max: 1,000, per: m}"), "write 1000 or 1_000", true},
	{shop("limits: 100"), "add a window, as in 100/m", true},
	{shop("limits: 0/m"), "from 1 to", false},
	{shop("limits: 100/d"), "write day", true},
	{shop("limits: 100/mounth"), "did you mean month?", true},
	{shop("limits: 100/m by user"), `must be "ip"`, true},
	{shop("allowIps:", "- 2001:db8::"), "quote the value", true},
	{shop("allowIps: []"), "is empty", true},
	{shop("rewrite: {from: /a, to: {name}}"), "quote the value", true},
	{shop("routes: {/x: {limits:100/m}}"), "put a space after the colon", true},
	{shop("routes: {ANY /x: {}}"), "for any method, write only /x", true},
	{shop("routes: {get /x: {}}"), "must be spelled GET /x", true},
	{shop("routes:", "  /x:", "  limits: 1/m"), "indent it under the route", true},
	{shop("routes: {/x: {cors: https://a.example}}"), "only be set on the API", true},
	{shop("routes: {/x: {backend: {timeout: 30}}}"), "followed by ms, s, m, h or d", true},
	{shop("limits: {max: 1, per: minute, burst: 2}"), "must be a duration", false},
	{shop("limits: {max: 1, per: m, burst: 2, alertAt: 80%}"), "can't be combined with burst", false},
	{shop("limits: {max: 1, per: m, burst: 2, countRejected: true}"), "can't be combined with burst", false},
	{shop("limits: {max: 1, per: 24h, burst: 400}"), "more than a year", false},
	{shop("limits: {max: 9, per: m, burst: 2, counts: cost}", "cost: 3"), "has a burst of only 2", false},
	{shop("auth: apiKey", "limits: 9/m by consumer", "plans: {a: {limits: {max: 9, per: m, burst: 2}}}"), "limit per m with a burst", false},
	{shop("limits: {max: 1, per: m, statuses: 20x}"), "a class such as 2xx", true},
	{shop("limits: {max: 1, per: m, statuses: [200, 600]}"), "a class such as 2xx", false},
	{shop("limits: {max: 1, per: m, statuses: []}"), "is empty", true},
	{shop("limits: {max: 1, per: m, statuses: 401, countRejected: true}"), "can't be combined with countRejected", false},
	{shop("limits: [1/m, {max: 1, per: m, statuses: 401}]"), "to limit different statuses", false},
	{shop("concurrency: {max: 1, statuses: 2xx}"), "statuses: is unknown", true},
	{shop("routes: {/x: {backend: [{url: http://c, name: c, limits: {max: 1, per: s, statuses: 2xx}}]}}"), "can't set statuses on a target's limit", true},
	{"products: {p: {apis: a, prepaid: true, limits: {max: 1, per: h, by: consumer, then: prepaid, statuses: 2xx}}}", "set cost.statuses", false},
	{"products: {p: {apis: a, prepaid: true, limits: {max: 1, per: h, by: consumer, then: prepaid, wait: 1s}}}", "can't be set on an allowance", false},
	{shop("limits: {max: 1, per: m, wait: 61s}"), "from 0s to 1m", false},
	{shop("limits: {max: 1, per: m, wait: 1s, shadow: true}"), "never rejects", false},
	{shop("limits: {max: unlimited, per: h, wait: 1s}"), "never rejects", false},
	{shop("limits: {max: 1, per: day, regions: {eu: 1}, statuses: 2xx}"), "statuses: can't be combined with regions", false},
	{shop("limits: {max: 1, per: day, regions: {eu: 1}, wait: 1s}"), "wait: can't be combined with regions", false},
	{shop("auth: apiKey", "limits: {max: 1, per: day, regions: {eu: 1}, by: key}"), "key can't be combined with regions", false},
	{shop("auth: apiKey", "limits: {max: 1, per: day, regions: {eu: 1}, by: consumer}", "plans: {a: {limits: unlimited/day}}"), "unlimited can't be combined with regions", false},
	{shop("limits: {max: 1, per: day, regions: {eu: 1}}", "routes: {/x: {cost: {statuses: 2xx}}}"), "applies to a limit with regions", false},
	{shop("cost: {statuses: 2xx}", "routes: {/x: {limits: {max: 1, per: day, regions: {eu: 1}}}}"), "applies to a limit with regions", false},
	{shop("limits: 1/m by key"), "add auth: apiKey", false},
	{shop("auth: apiKey", "limits: {max: 1, per: m, by: key, beforeAuth: true}"), "only after authentication", false},
	{shop(both, "routes: {/x: {auth: jwt, limits: 1/m by key}}"), "the route's auth rule takes none", false},
	{shop("auth: apiKey", "routes: {/x: {auth: none, concurrency: 1 by key}}"), "the route's auth rule takes none", false},
	{shop("concurrency: unlimited"), "must be a limit such as 8", true},
	{shop("auth: {apiKey: {basic: true}, jwt: {secretKey: s}, require: apiKey or jwt}"), "remove basic", false},
	{shop("auth: apiKey", "routes: {/x: {auth: apiKey or none, scopes: a}}"), "could skip the scopes", false},
	{shop("auth: apiKey", "routes: {/x: {plans: {a: {scopes: a}}}}"), "move it to the API's plans", false},
	{shop("plans: {a: {scopes: a}}"), "add auth: apiKey", false},
	{"products: {p: {apis: a, scopes: a b}}", "is not a valid scope", false},
	{shop("prepaid: true"), "not in this release", true},
	{shop("responseHeaders: {A: '${secret:a}'}"), "only allowed in requestHeaders", false},
	{shop("title: ${env:A}"), "nodes read neither", false},
	{shop("respond: {body: ['${a}']}"), "write $${", false},
	{shop("openapi: a.json"), "nodes don't read files", false},
	{"apis: {a: {backend: http://b}, c: {backend: http://b}}", "one at a time", false},
	{shop("limits: 1/m by consumer"), "add auth: apiKey", false},
	{shop("limits: [1/m, 2/60s]"), "same window", false},
	{shop("limits: [100/m, {max: 2, per: m, counts: requests}]"), "such as m and minute", false},
	{shop("limits: unlimited/m"), "too short", false},
	{shop("limits: {max: 1, per: h, timeZone: UTC}"), "calendar word", false},
	{shop("limits: {max: 1, per: h, by: ip, countRejected: true}"), "can't be combined with by", false},
	{shop("auth: apiKey", "limits: {max: 1, per: h, by: consumer, beforeAuth: true}"), "only after authentication", false},
	{shop("auth: apiKey", "limits: 1/h by consumer", "plans: {a: {limits: 2/hour}}"), "fits no limit", false},
	{shop(both, "limits: [1/h by consumer, 1/h by claim:sub]", "plans: {a: {limits: 2/h}}"), "fits 2 limits", false},
	{shop("auth: apiKey", "limits: {max: 1, per: h, by: consumer, then: prepaid}"), "limit of a product", false},
	{"products: {p: {apis: a, limits: {max: 1, per: h, by: consumer, then: prepaid}}}", "needs prepaid: true", false},
	{"products: {p: {apis: a, lowBalance: 5}}", "needs prepaid: true", false},
	{"products: {p: {apis: a, prepaid: true, limits: {max: 1, per: h, then: prepaid}}}", "needs by: consumer", false},
	{"products: {p: {apis: a, prepaid: true, limits: {max: unlimited, per: h, by: consumer, then: prepaid}}}", "would never pay", false},
	{"products: {p: {apis: a, prepaid: true, limits: {max: 1, per: h, by: consumer, shadow: true, then: prepaid}}}", "would never pay", false},
	{"products: {p: {apis: a, prepaid: true, limits: {max: 1, per: day, by: consumer, regions: {eu: 1}, then: prepaid}}}", "one cluster", false},
	{"products: {p: {apis: a, prepaid: true, limits: {max: 1, per: h, by: consumer, burst: 1, then: prepaid}}}", "combined with burst", false},
	{"products: {p: {apis: [a, b*], prepaid: true, limits: [{max: 1, per: h, by: consumer, then: prepaid, except: a}, {max: 1, per: day, by: consumer, then: prepaid, except: b1}]}}", "earlier limit for b*", false},
	{shop("limits: 4/m", "cost: 5"), "no request could pass", false},
	{shop("routes: {/x: {cost: 0, limits: 1/m}}"), "cost: 0", false},
	{shop("auth: {}"), "defines no method", false},
	{shop("auth: {apiKey: {}, jwt: {secretKey: s}}"), "require: is missing", false},
	{shop("auth: {jwt: {issuer: https://login.example}}"), "audience: any", false},
	{shop("auth: {hmac: {secretKey: s}, require: hmac or none}"), "must be hmac or none", false},
	{shop("routes: {/x: {auth: apiKey}}"), "doesn't define", false},
	{shop("auth: {hmac: {secretKey: s}}", "scopes: a"), "must include apiKey or jwt", false},
	{shop("auth: {jwt: {secretKey: s}}", "scopes: a", "routes: {/x: {auth: jwt or none}}"), "must include apiKey or jwt", false},
	{shop("cors: {origins: https://a.example, credentials: true}"), "methods: is missing", false},
	{shop("auth: {jwt: {secretKey: s, issuer: ''}}"), "would accept any issuer", false},
	{shop("routes: {'/a/{rest...}': {}}"), "write ** for the rest", false},
	{shop("routes: {'/a/{$}': {}}"), "write ** for the rest", false},
	{shop("routes: {/a/:id: {}}"), "write {id}", false},
	{shop("validate: true"), "name one with openapi", false},
	{shop(both, "routes: {/a/**: {auth: jwt}, /a/b: {cost: 2}}"), "routes['/a/b']: takes requests from the route /a/**, which sets auth", false},
	{shop(spec, "routes: {/**: {preCheck: http://c}, GET /health: {}}"), "which sets preCheck", false},
	{shop(spec, "routes: {POST /order: {}}"), "the nearest operation is POST /orders", false},
	{shop("openapi: {swagger: '2.0', paths: {/x: {get: {x-toastcloud-apigw: {}}}}}"), "tollgate convert", false},
}

// toastNames matches the names that only the TOAST format has.
var toastNames = regexp.MustCompile(`(?i:toastcloud|\bdomain|plugin|bean|maxUsage|resetTime|uriPattern|rewriteUri)|[A-Z]+_[A-Z]{3,}|VALIDATE`)

func TestProblems(t *testing.T) {
	for _, c := range problemCases {
		_, err := Parse([]byte(c.file), importing)
		if first, _, _ := strings.Cut(fmt.Sprint(err), "\n"); !strings.Contains(first, c.want) || toastNames.MatchString(fmt.Sprint(err)) {
			t.Errorf("%s\ngot:  %v\nwant: %s", c.file, err, c.want)
		}
	}
}

func TestIndependentProblemsAreAllListed(t *testing.T) {
	_, err := Parse([]byte(shop("atuh: apiKey", "limits: 1/m by consumer", spec, "routes: {POST /order: {}}")), importing)
	if got := fmt.Sprint(err); strings.Count(got, "\n") != 1 || !strings.Contains(got, "did you mean auth?") || !strings.Contains(got, "nearest operation") {
		t.Errorf("got %s", got)
	}
}

func TestWarnings(t *testing.T) {
	for file, want := range map[string]string{
		shop("cost: 0", "limits: 1/m"):                                                                                 "count no request",
		shop("routes: {/a/**: {cost: 10}, /a/b: {}}"):                                                                  "whose cost won't apply",
		shop("routes: {GET /a: {preCheck: http://c}, HEAD /a: {}}"):                                                    "doesn't set preCheck as the route GET /a does",
		shop("routes: {/a: {preCheck: http://c}, GET /a/: {}}"):                                                        "doesn't set preCheck as the route /a does",
		shop("openapi: {swagger: '2.0', paths: {/a/b: {get: {}}, /**: {get: {}}}}", "routes: {/a/**: {serve: false}}"): "doesn't apply to the operation GET /**",
		shop("routes: {/a/**: {limits: 1/m}, /a/b: {}}"):                                                               "whose limits won't count them",
		shop("auth: apiKey", "limits: 1/m by consumer", "routes: {/a: {auth: none}}"):                                  "add cost: 0",
		shop("openapi: {swagger: '2.0', basePath: /v1, paths: {}}"):                                                    "write backend: http://b/v1",
		shop("openapi: {swagger: '2.0', x-tollgate: {}, paths: {}}"):                                                   "put the gateway's settings in tollgate.yaml",
	} {
		if got := config.Problems(mustParse(t, file).Warnings).Error(); !strings.Contains(got, want) {
			t.Errorf("%s\ngot:  %s\nwant: %s", file, got, want)
		}
	}
}

func TestVariableBelowClosedRoute(t *testing.T) {
	opts := reader.Options{Overlaps: func([]config.Endpoint) []reader.Overlap { return []reader.Overlap{{Winner: 1, Loser: 0}} }}
	for route, warnings := range map[string]int{"/{x}/status": 1, "/internal/status": 0} {
		doc, err := Parse([]byte(shop("routes: {/internal/**: {serve: false}, '"+route+"': {}}")), opts)
		if err != nil || len(doc.Warnings) != warnings {
			t.Errorf("%s: got %+v, %v", route, doc, err)
		}
	}
}

func TestOverrides(t *testing.T) {
	file := "apis: {old: {urls: [https://a.example, /old], backend: {targets: http://b, retries: 1}, routes: {GET /x: {backend: http://c}}}}"
	opts := reader.Options{Key: "new", Name: "New", Scheme: "https", Backend: "http://d", PublicURLs: []string{"https://e.example"}}
	if _, err := Parse([]byte(file), opts); !strings.Contains(fmt.Sprint(err), "has its own backend") {
		t.Errorf("a route kept its backend: %v", err)
	}
	opts.RouteBackends = map[string]string{"GET /x": "http://f"}
	doc, err := Parse([]byte(file), opts)
	const want = `{"apis":{"new":{"urls":["https://e.example","/new"],"backend":{"retries":1,"url":"http://d"},"routes":{"GET /x":{"backend":"http://f"}},"title":"New","httpsOnly":true}}}`
	if err != nil || string(doc.JSON) != want {
		t.Fatalf("got %+v, %v", doc, err)
	}
	if clone, err := Rename(doc.JSON, "copy", "copy"); err != nil || strings.Contains(string(clone), "urls") || TitleOf(clone) != "copy" {
		t.Errorf("the clone is %s, %v", clone, err)
	}
}

func TestMaskedExportKeepsSecrets(t *testing.T) {
	doc := mustParse(t, shop("auth: {jwt: {secretKey: 'hidden$${'}}"))
	masked, _ := Export(doc.JSON, false)
	if strings.Contains(masked, "hidden") {
		t.Fatalf("the export is %s", masked)
	}
	again, err := Parse([]byte(masked), reader.Options{Stored: func(string) []byte { return doc.JSON }})
	if err != nil || string(again.JSON) != string(doc.JSON) || again.API.Plugins.JWT.SecretKey != "hidden${" {
		t.Errorf("got %+v, %v", again, err)
	}
	if _, err := Parse([]byte(masked), reader.Options{}); err == nil {
		t.Error("the placeholder became the secret")
	}
}

// FuzzParse checks that whatever the reader accepts can be stored, reads the same on every node and after an
// export, and is valid according to the schema.
func FuzzParse(f *testing.F) {
	for _, c := range settingCases {
		f.Add(c.file)
	}
	for _, c := range problemCases {
		f.Add(c.file)
	}
	schema := compileSchema(f)
	f.Fuzz(func(t *testing.T, file string) {
		doc, err := Parse([]byte(file), importing)
		if err != nil {
			return
		}
		if draft := doc.Draft(); draft.Check() != nil {
			t.Errorf("the catalog would reject it: %v", draft.Check())
		}
		export, _ := Export(doc.JSON, true)
		for _, text := range [][]byte{doc.JSON, source.ToYAML(export)} {
			again, err := Parse(text, reader.Options{})
			if err != nil || string(again.JSON) != string(doc.JSON) || !reflect.DeepEqual(again.API, doc.API) {
				t.Errorf("%s reads differently: %v", text, err)
			}
		}
		if err := validateJSON(schema, string(doc.JSON)); err != nil {
			t.Errorf("the schema rejects %s: %v", doc.JSON, err)
		}
	})
}

func TestNewKeysNeedLevel8(t *testing.T) {
	for line, want := range map[string]uint32{
		"requestHeaders: {X-Host: a}":                                                    7,
		"allowEncodedSlashes: true":                                                      8,
		"requestHeaders: {host: a}":                                                      8,
		"routes: {/a: {backend: {host: a}}}":                                             8,
		"routes: {/a: {backend: {serverName: a}}}":                                       8,
		"limits: {max: 1, per: m, statuses: 401}":                                        8,
		"limits: {max: 1, per: m, wait: 0s}":                                             8,
		"concurrency: {max: 1, wait: 1s}":                                                7,
		"cost: {statuses: 2xx}":                                                          8,
		"auth: {apiKey: {basic: false}}":                                                 8,
		"auth: apiKey; concurrency: 1 by key":                                            8,
		"auth: apiKey; scopes: a":                                                        8,
		"auth: {jwt: {secretKey: s}}; scopes: a":                                         7,
		"auth: apiKey; plans: {a: {scopes: a}}":                                          8,
		"auth: apiKey; concurrency: 1 by consumer; plans: {a: {concurrency: unlimited}}": 8,
	} {
		if got := mustParse(t, shop(strings.Split(line, "; ")...)).Needs; got != want {
			t.Errorf("%s needs level %d, want %d", line, got, want)
		}
	}
}

func TestSubjectsOfSeveralProviders(t *testing.T) {
	const one, other = "{issuer: https://a.example, audience: x}", "{issuer: https://b.example, audience: x}"
	for _, c := range []struct {
		providers, limit string
		warns            bool
	}{
		{one + "," + other, "limits: 1/m by claim:sub", true},
		{one + "," + other, "routes: {/a: {concurrency: 1 by claim:/sub}}", true},
		{one + "," + other, "limits: 1/m by claim:email", false},
		{one, "limits: 1/m by claim:sub", false},
	} {
		got := config.Problems(mustParse(t, shop("auth: {jwt: {providers: ["+c.providers+"]}}", c.limit)).Warnings).Error()
		if strings.Contains(got, "merges the users of different providers") != c.warns {
			t.Errorf("%s with %s: got %q", c.limit, c.providers, got)
		}
	}
}
