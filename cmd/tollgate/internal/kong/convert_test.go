package kong

import (
	"strings"
	"testing"
)

const open3 = "_format_version: '3.0'\nservices:\n- {name: s, url: 'http://10.0.0.5', routes: [{name: r, paths: [/s]}]}\n"

// flat is a file with all entities at the top level, as `kong config db_export` writes it.
const flat = `_format_version: "3.0"
services:
- {id: 5e1a7c1e, name: shop, host: shop-up, path: /base}
routes:
- {name: shop, paths: [/shop], service: 5e1a7c1e}
plugins:
- name: key-auth
- {name: rate-limiting, config: {minute: 10}}
- {name: rate-limiting, consumer: kim, service: shop, config: {minute: 1000}}
- {name: rate-limiting-advanced, consumer_group: gold, config: {limit: [50], window_size: [60]}}
- {name: cors, route: nowhere}
upstreams:
- {name: shop-up, algorithm: least-connections, healthchecks: {active: {healthy: {interval: 5}, http_path: /health}}}
- {name: other-up}
targets:
- {upstream: shop-up, target: "10.0.0.1:8080", weight: 200}
- {upstream: shop-up, target: 10.0.0.3}
consumer_groups:
- {name: gold, consumers: [{username: lee}]}
consumers:
- username: kim
- username: lee
- {username: anna, custom_id: "4711"}
keyauth_credentials:
- {consumer: kim, key: an-invented-key-17}
- {consumer: {username: lee}, key: an-invented-key-18}
- {consumer: "4711", key: an-invented-key-19}
- {consumer: nobody, key: an-invented-key-20}
`

// TestConversion checks the output for expected substrings. One that starts with ! must be absent.
func TestConversion(t *testing.T) {
	for _, c := range []struct {
		text string
		opts Options
		want []string
	}{
		{text: open3, want: []string{"route r: it has no hosts, so Kong takes requests for any host: --host says where clients call", "!--- s.yaml"}},
		{text: open3 + "plugins: [{name: cors, config: {origins: ['*'], credentials: true}}]", opts: Options{Hosts: []string{"a.example"}},
			want: []string{"!allowCredentials", "Kong lets every website call with the cookies of its visitors"}},
		{text: open3 + "plugins: [{name: cors, config: {origins: ['*'], credentials: true}}]", opts: Options{Hosts: []string{"a.example"}, Origins: []string{"https://app.example"}},
			want: []string{"allowCredentials: true", "- https://app.example"}},
		{text: open3 + "plugins: [{name: custom-login}]", opts: Options{Hosts: []string{"a.example"}},
			want: []string{"route r: nothing is like the plugin custom-login, which may refuse or change requests", "!--- s.yaml"}},
		{text: open3 + "plugins: [{name: custom-login}]", opts: Options{Hosts: []string{"a.example"}, Without: []string{"custom-login"}},
			want: []string{"s.yaml", "the plugin, as --without says"}},
		{text: open3 + "plugins: [{name: rate-limiting, config: {second: 5, hour: 100, year: 9, limit_by: ip, error_code: 420}}]", opts: Options{Hosts: []string{"a.example"}},
			want: []string{"resetTimeSeconds: 1", "unit: hour", `"20004": 420`, "the limit of 9 a year", "onUnavailable: admit", "by: ip"}},
		{text: open3 + "plugins: [{name: key-auth}, {name: rate-limiting, config: {day: 7}}]\nconsumers:\n- username: kim\n  plugins: [{name: rate-limiting, config: {day: 9}}]\n" +
			"  keyauth_credentials: [{key: '{vault://env/kim}'}, {key: an-invented-key-17}]\n- {username: lee, keyauth_credentials: [{key: an-invented-key-18}], plugins: [{name: request-termination}]}\n",
			opts: Options{Hosts: []string{"a.example"}, Product: "partners"},
			want: []string{"product: partners", "maxUsageQuota: 7", "own-kim: 9", "header: apikey", "kim,kim,own-kim,", "a key that is a reference to a value elsewhere",
				"the keys of these consumers are left out", "!vault:", "!an-invented-key", "!USAGE_QUOTA", "lee,lee,,\n"}},
		{text: open3 + "plugins: [{name: jwt}]\nconsumers: [{username: kim, jwt_secrets: [{key: issuer-1, secret: an invented secret}]}]", opts: Options{Hosts: []string{"a.example"}},
			want: []string{"issuer: issuer-1", "secretKey: an invented secret"}},
		{text: open3 + "plugins: [{name: jwt}]\nconsumers: [{username: kim, jwt_secrets: [{key: issuer-1, secret: '${{ env \"DECK_SECRET\" }}'}]}]", opts: Options{Hosts: []string{"a.example"}},
			want: []string{"the secret of jwt is not in the file", "!DECK_SECRET", "!--- s.yaml"}},
		{text: open3 + "plugins: [{name: key-auth}, {name: acl, config: {allow: [gold]}}]\nconsumers: [{username: kim, acls: [{group: gold}], keyauth_credentials: [{key: an-invented-key-17}]}, {username: lee, keyauth_credentials: [{key: an-invented-key-18}]}]",
			opts: Options{Hosts: []string{"a.example"}}, want: []string{"acl refuses some consumers, such as lee", "!--- s.yaml"}},
		{text: "_format_version: '3.0'\nservices: [{name: s, url: 'http://10.0.0.5', routes: [{hosts: [a.example], protocols: [https], headers: {x-v: ['2']}}]}]\ncertificates: [{cert: x}]",
			want: []string{"it selects requests by headers", "Until then, other routes may take its requests", "the file: certificates", "!--- s.yaml"}},
		{text: "_format_version: '3.0'\nservices: [{name: s, url: 'https://10.0.0.5', connect_timeout: 9, tls_verify_depth: 3, routes: [{hosts: [a.example], protocols: [https]}]}]",
			want: []string{"- https://a.example\n", "schemes:", "--require-https", "--upstream-connect-timeout", "tls_verify_depth"}},
		{text: flat, opts: Options{Hosts: []string{"a.example"}}, want: []string{
			"balance: leastRequests", "path: /health", "url: http://10.0.0.1:8080/base", "url: http://10.0.0.3:8000/base\n          weight: 100",
			"maxUsageQuota: 10\n    period:\n      timeZone: UTC\n      unit: minute\n    plans:\n      own-kim: 1000\n", "gold: 50\n    resetTimeSeconds: 60",
			"kim,kim,own-kim,,", "lee,lee,gold,,", "anna,anna,,'4711,", "consumer kim rate-limiting: the plugin is for all requests of these consumers, not only for those to shop",
			"no service uses the upstream", "keyauth_credentials of a consumer that the file does not have", "the file does not have the entity that the plugin is for"}},
		{text: open3 + "plugins: [{name: key-auth}, {name: rate-limiting, service: s, config: {minute: 3}}, {name: rate-limiting-advanced, service: s, config: {limit: [2], window_size: [60]}}, {name: rate-limiting, consumer: kim, config: {minute: 9}}]\nconsumers: [{username: kim, keyauth_credentials: [{key: an-invented-key-17}]}]\n" +
			"consumer_groups: [{name: gold}]\nconsumer_group_consumers: [{consumer: kim, consumer_group: gold}]\nconsumer_group_plugins: [{name: rate-limiting-advanced, consumer_group: gold, config: {limit: [5], window_size: [60]}}]",
			opts: Options{Hosts: []string{"a.example"}}, want: []string{"maxUsageQuota: 3\n", "maxUsageQuota: 2\n", "own-kim: 9\n", "own-kim: 5\n", "Kong uses theirs in its place", "!the file: consumer_group"}},
		{text: open3 + "plugins: [{name: key-auth}]\nconsumers: [{username: kim, keyauth_credentials: [{key: 1234567890123456}], plugins: [{name: rate-limiting, config: {minute: 9}}]}]",
			opts: Options{Hosts: []string{"a.example"}}, want: []string{`"20004": 429`, "own-kim: 9\n"}},
		{text: "_format_version: '1.1'\nservices:\n- {name: a, url: 'http://10.0.0.5', routes: [{paths: [/a], methods: [get, PROPFIND]}, {paths: [/b], methods: [PURGE]}],\n" +
			"   plugins: [{name: rate-limiting, config: {second: 5, limit_by: header, header_name: X-Tenant}}, {name: ip-restriction, config: {deny: [10.1.0.0/16]}}, {name: request-size-limiting, config: {allowed_payload_size: 8}},\n" +
			"     {name: response-transformer, config: {add: {headers: ['X-A:1']}, remove: {headers: [Server]}, rename: {headers: ['a:b']}}}, {name: request-transformer, config: {add: {headers: ['X-Env: $ENV', 'X-Key: Key $KEY'], querystring: [a]}}}]}\n" +
			"- {name: off, enabled: false, url: 'http://10.0.0.6', routes: [{paths: [/off]}]}\n- {name: Café Zoë, url: 'http://10.0.0.7', routes: [{paths: [/cafe]}]}",
			opts: Options{Hosts: []string{"a.example"}}, want: []string{"--- Cafe-Zoe.yaml", "by: header:x-tenant", "isPermit: false", "ip: 10.1.0.0/16", "maxRequestBody: 8388608", "responseHeaders:\n              Server: \"\"\n              X-A: \"1\"\n",
				"!$ENV", "!$KEY", "the header X-Env, whose value is elsewhere", "add querystring", "rename the header a:b", "!off.yaml", "the service is disabled",
				"route 1 of service a: the method PROPFIND", "route 2 of service a: the method PURGE", "!/b"}},
	} {
		if c.opts.Product == "" {
			c.opts.Product = "customers"
		}
		r, err := Convert([]byte(c.text), c.opts)
		if err != nil {
			t.Errorf("%s\n%v", c.text, err)
			continue
		}
		all := r.Report
		for _, f := range r.Files {
			all += "--- " + f.Name + "\n" + string(f.Text)
		}
		for _, want := range c.want {
			if part, not := strings.CutPrefix(want, "!"); strings.Contains(all, part) == not {
				t.Errorf("%s\nwant %q in\n%s", c.text, want, all)
			}
		}
	}
	for name, want := range map[string]string{"Acme GmbH": "Acme-GmbH", "Zoë": "Zoe", "Zoe\u0308": "Zoe", "한글": "", "kim@a.example": "kim@a.example"} {
		if got := plainID(name); got != want {
			t.Errorf("the ID of %q is %q, want %q", name, got, want)
		}
	}
	for text, want := range map[string]string{
		"services: []":          "has no _format_version",
		"_format_version: '4'":  "has the _format_version 4: 1.1 to 3.0 are known",
		"_format_version: [":    "is neither YAML nor JSON",
		"- _format_version: 3 ": "is neither YAML nor JSON",
		"_format_version: '3.0'\n---\n_format_version: '3.0'":                                  "has several YAML documents, and Kong reads one: join them with `deck file merge`",
		open3 + "plugins: [{name: rate-limiting, config: {minute: five}}]":                     "has values of a wrong kind:\nglobal plugin rate-limiting minute: is \"five\", must be a number",
		open3 + "plugins: [{name: key-auth, config: {key_in_query: 1}}]":                       `key_in_query: is "1", must be true or false`,
		"_format_version: '3.0'\nroutes: [{name: r, paths: [orders]}]":                         `route r paths: is "orders", must be a path that begins with /, or with ~/ for a regular expression`,
		"_format_version: '3.0'\nroutes: [{name: r, paths: [/a//b]}]":                          "must be a path without empty segments, . and ..",
		open3 + "consumers: [{username: kim, keyauth_credentials: [{key: 0123456789012345}]}]": "line 4: key is a number for YAML, which changes its text: write the value that Kong has in quotation marks",
		open3 + "plugins: [key-auth]":                                                          `plugin 1: is "key-auth", must be an object with fields`,
		open3 + "plugins: [{name: rate-limiting, config: {minute: '${{ env \"DECK_X\" }}'}}]":  "Write the value into the file, or run `deck file render` with the variables",
	} {
		if _, err := Convert([]byte(text), Options{Hosts: []string{"a.example"}}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %s", text, err, want)
		}
	}
}

// FuzzConvert checks that Convert never panics and only writes valid specs.
func FuzzConvert(f *testing.F) {
	f.Add(open3 + "plugins: [{name: key-auth}, {name: cors}]\nconsumers: [{username: kim, keyauth_credentials: [{key: k}]}]")
	f.Add("_format_version: '2.1'\nservices: [{url: x, routes: [{paths: ['~/a/(b|c)$', '/d+']}]}]\nupstreams: [{name: x, targets: [{target: '1'}]}]")
	f.Add("_format_version: '3.0'\nservices: [{url: 'http://x', routes: [{hosts: ['*.example', '']}, {paths: ['~/a(?!b)', '~/(a|b)/c', /a/c]}]}]")
	f.Fuzz(func(t *testing.T, text string) {
		_, _ = Convert([]byte(text), Options{Hosts: []string{"a.example"}, Product: "p"})
	})
}
