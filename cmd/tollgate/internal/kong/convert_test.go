package kong_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/tollgate/tollgate/cmd/tollgate/internal/kong"
)

const (
	version = "_format_version: '3.0'\n"
	// oneRoute is a file with the route r at /s.
	oneRoute = version + "services:\n- {name: s, url: 'http://10.0.0.5', routes: [{name: r, paths: [/s]}]}\n"
	withKim  = "consumers: [{username: kim, keyauth_credentials: [{key: an-invented-key-17}], jwt_secrets: [{key: issuer-1, secret: an invented secret}]}]\n"
)

// flat is a file with all entities at the top level, as `kong config db_export` writes it.
const flat = version + `services:
- {id: 5e1a7c1e, name: shop, host: shop-up, path: /base}
routes:
- {name: shop, paths: [/shop], service: 5e1a7c1e}
plugins:
- name: key-auth
- {name: rate-limiting, config: {minute: 10}}
- {name: rate-limiting, consumer: kim, service: shop, config: {minute: 1000}}
- {name: rate-limiting, consumer: anna, config: {minute: 1000}}
- {name: rate-limiting-advanced, consumer_group: gold, config: {limit: [50], window_size: [60]}}
- {name: cors, route: nowhere}
upstreams:
- {name: shop-up, algorithm: least-connections, healthchecks: {active: {healthy: {interval: 5}, http_path: /health}}}
targets:
- {upstream: shop-up, target: "10.0.0.1:8080", weight: 200}
- {upstream: shop-up, target: 10.0.0.3}
consumer_groups:
- {name: gold, consumers: [{username: lee}]}
consumers:
- username: kim
- username: lee
- {username: anna, custom_id: "4711"}
- {username: Zoë GmbH}
keyauth_credentials:
- {consumer: kim, key: an-invented-key-17}
- {consumer: {username: lee}, key: an-invented-key-18}
- {consumer: "4711", key: an-invented-key-19}
- {consumer: nobody, key: an-invented-key-20}
`

func convert(t *testing.T, text string, opts kong.Options) *kong.Result {
	t.Helper()
	opts.Product = "customers"
	result, err := kong.Convert([]byte(text), opts)
	if err != nil {
		t.Fatalf("%v\n%s", err, text)
	}
	return result
}

// TestOutput checks the report and the files for substrings. One that starts with ! must be absent.
func TestOutput(t *testing.T) {
	t.Parallel()
	anyOrigin := oneRoute + "plugins: [{name: cors, config: {origins: ['*'], credentials: true}}]"
	for name, c := range map[string]struct {
		text string
		opts kong.Options
		want []string
	}{
		"every host":    {text: oneRoute, want: []string{"--- s.yaml", "- /s\n", "--- partial-paths.yaml", "!--- not-converted.yaml", "!These URLs"}},
		"named hosts":   {oneRoute, kong.Options{Hosts: []string{"a.example"}}, []string{"- https://a.example/s\n", "only served at a.example"}},
		"any origin":    {text: anyOrigin, want: []string{"!credentials: true", "browsers send no credentials"}},
		"named origins": {anyOrigin, kong.Options{Origins: []string{"https://app.example"}}, []string{"credentials: true", "https://app.example"}},
		"without": {oneRoute + "plugins: [{name: custom-login}]", kong.Options{Without: []string{"custom-login"}},
			[]string{"--- s.yaml", "left out because of --without"}},
		"windows": {text: oneRoute + "plugins: [{name: rate-limiting, config: {second: 5, hour: 100, year: 900, error_code: 420}}]",
			want: []string{"5/1s by ip", "100/hour by ip", "900/365d by ip", "20004: 420", "failOpen: limits"}},
		"jwt": {text: oneRoute + withKim + "plugins: [{name: jwt}, {name: rate-limiting, config: {day: 7}}]",
			want: []string{"issuer: issuer-1", "secretKey: an invented secret", "7/day by claim:iss", "X-Consumer-Id:"}},
		"a blocked consumer's token": {text: oneRoute + withKim + "plugins: [{name: jwt}, {name: request-termination, consumer: kim}]",
			want: []string{"!an invented secret", "!--- s.yaml", "These consumers lose access:\n- consumer kim"}},
		"keys that expire or are elsewhere": {text: oneRoute + "plugins: [{name: key-auth}]\n" +
			"consumers: [{username: kim, keyauth_credentials: [{key: '{vault://env/kim}'}, {key: an-invented-key-17, ttl: 60}]}]",
			want: []string{"an API key is not in the file", "because its ttl is not converted", "kim,kim,,\n"}},
		"flat": {text: flat, want: []string{"balance: leastRequests", "path: /health", "url: http://10.0.0.1:8080/base", "url: http://10.0.0.3:8000/base\n          weight: 100",
			"- 10/minute by consumer", "own-anna:\n        limits: [1000/minute]", "gold:\n        limits: [50/60s]", "!own-kim:\n", "!an-invented-key",
			"can lower its other limits but not raise them", "has the ID Zoe-GmbH", "doesn't name exactly one of the file's consumers", "the entity that it is attached to"}},
		"a placeholder is reported once": {text: version + "services: [{name: s, host: up, routes: [{paths: [/a, /b]}]}]\nupstreams: [{name: up, targets: [{target: '<HOST>:8080'}]}]",
			want: []string{"- /a/**\n- /b/**\n", "the backend's address <HOST>:8080 is a placeholder", "!$."}},
		"a setting beyond our bounds closes only its route": {text: version + "services: [{name: s, url: 'http://h', routes: [{name: wide, paths: [/]},\n" +
			"  {name: odd, paths: ['~/odd$'], plugins: [{name: request-termination, config: {status_code: 101}}]}]}]",
			want: []string{"503:\n- /odd\n    route odd: Tollgate rejects its settings", "1 of 2 routes converted"}},
		"control characters": {text: version + "services: [{name: s, url: 'http://h', routes: [{name: \"r\\e[2J\\nNotes:\", paths: [/a], plugins: [{name: oauth2}]}]}]",
			want: []string{`route r\x1b[2J\nNotes:`, "!\x1b"}},
		"grpc": {text: version + "services: [{name: s, url: 'grpc://h:9', routes: [{paths: [/shop.Orders/], protocols: [grpcs]}]}]",
			want: []string{"url: http://h:9/shop.Orders\n", "protocol: h2c", "httpsOnly: true", "requireSlash: true"}},
		"markdown": {text: "# Setup\n\n```sh\nkong start\n```\n\n```yaml\n" + oneRoute + "```\n", want: []string{"--- s.yaml"}},
		"manifests": {text: "apiVersion: v1\nkind: ConfigMap\ndata:\n  kong.yml: |\n    " + strings.ReplaceAll(oneRoute, "\n", "\n    ") + "\n---\napiVersion: apps/v1\nkind: Deployment\n",
			want: []string{"--- s.yaml"}},
		"helm values": {text: "dblessConfig:\n  config:\n    " + strings.ReplaceAll(oneRoute, "\n", "\n    "), want: []string{"--- s.yaml"}},
	} {
		all := shown(convert(t, c.text, c.opts))
		for _, want := range c.want {
			if part, absent := strings.CutPrefix(want, "!"); strings.Contains(all, part) == absent {
				t.Errorf("%s: want %q in\n%s", name, want, all)
			}
		}
	}
}

// TestFailsClosed adds a route below an open one, and checks that whatever isn't understood closes it.
func TestFailsClosed(t *testing.T) {
	t.Parallel()
	const plugin = "paths: [/admin], plugins: [%s]"
	for _, fields := range []string{
		"paths: [/admin], a_field_from_the_future: false",
		"paths: [/admin], filter_chains: [{filters: [{name: auth}]}]",
		"paths: [/admin], headers: {X-Role: [admin]}",
		"paths: [/admin], sources: [{ip: 10.0.0.1}]",
		"paths: ['~/admin(?!-public)'], plugins: [{name: key-auth}]",
		"paths: ['/${PREFIX}/'], plugins: [{name: key-auth}]",
		`expression: 'http.path ^= "/admin" && net.src.ip in 10.0.0.0/8'`,
		`expression: '!(http.path ^= "/public")', plugins: [{name: key-auth}]`,
		`expression: 'http.path == "/a" && http.method == "GET" || http.path == "/b"', strip_path: false, preserve_host: true`,
		fmt.Sprintf(plugin, "{name: a-custom-plugin}"),
		fmt.Sprintf(plugin, "{name: response-ratelimiting}"),
		fmt.Sprintf(plugin, "{name: jwt, config: {maximum_expiration: 60}}"),
		fmt.Sprintf(plugin, "{name: jwt, config: {key_claim_name: kid}}"),
		fmt.Sprintf(plugin, "{name: key-auth, config: {anonymous: kim}}"),
		fmt.Sprintf(plugin, "{name: key-auth, config: {identity_realms: [{scope: realm}]}}"),
		fmt.Sprintf(plugin, "{name: key-auth, ordering: {before: {access: [acl]}}}"),
		fmt.Sprintf(plugin, "{name: key-auth}, {name: key-auth, config: {key_names: [other]}}"),
		fmt.Sprintf(plugin, "{name: key-auth}, {name: acl, config: {allow: [admins]}}"),
		fmt.Sprintf(plugin, "{name: acl, config: {deny: [guests]}}"),
		fmt.Sprintf(plugin, "{name: ip-restriction, config: {allow: [10.0.0.0/8], deny: [10.0.0.1]}}"),
		fmt.Sprintf(plugin, "{name: ip-restriction, config: {allow: [not an address]}}"),
		fmt.Sprintf(plugin, "{name: rate-limiting, config: {minute: 5, limit_by: path}}"),
		fmt.Sprintf(plugin, "{name: request-termination, config: {trigger: X-Debug}}"),
		fmt.Sprintf(plugin, "{name: request-transformer, config: {remove: {querystring: [sudo]}}}"),
		fmt.Sprintf(plugin, "{name: response-transformer, config: {remove: {json: [password]}}}"),
	} {
		result := convert(t, version+withKim+"services: [{name: s, url: 'http://h', routes: [{paths: [/]}, {name: admin, "+fields+"}]}]", kong.Options{})
		tollgate := explainer(t, result)
		for _, method := range []string{"GET", "OPTIONS", "PROPFIND"} {
			if got := tollgate(request{method: method, host: "a.example", path: "/admin/x", key: true}); got != "503" {
				t.Errorf("%s: %s gets %s\n%s", fields, method, got, shown(result))
			}
		}
		if !result.Closed || !strings.HasPrefix(result.Report, "These URLs now respond with HTTP 503:") || !strings.Contains(result.Report, "    route admin: ") {
			t.Errorf("%s: the report is\n%s", fields, result.Report)
		}
	}
}

// TestManyPaths checks a route with more paths than an API can have URLs.
func TestManyPaths(t *testing.T) {
	t.Parallel()
	var paths []string
	for i := range 70 {
		paths = append(paths, fmt.Sprintf("/p%d-", i))
	}
	tollgate := explainer(t, convert(t, version+"services: [{name: s, url: 'http://h', routes: [{paths: [/]}, {paths: ["+strings.Join(paths, ",")+
		"], plugins: [{name: request-termination, config: {status_code: 403}}]}]}]", kong.Options{}))
	for _, path := range paths {
		if got := tollgate(request{method: "GET", host: "a.example", path: path}); got != "403" {
			t.Errorf("%s gets %s", path, got)
		}
	}
}

// services returns a file with n services that need an API key.
func services(n int) string {
	var text strings.Builder
	text.WriteString(version + withKim + "plugins: [{name: key-auth}, {name: rate-limiting, config: {day: 7}}]\nservices:\n")
	for i := range n {
		fmt.Fprintf(&text, "- {name: s%d, url: 'http://backend%[1]d', routes: [{paths: [/service%[1]d]}]}\n", i)
	}
	return text.String()
}

func TestManyServices(t *testing.T) {
	t.Parallel()
	result := convert(t, services(1100), kong.Options{})
	if result.APIs != 1100 || result.Consumers != 1 || result.Closed {
		t.Errorf("got %d APIs and %d consumers\n%s", result.APIs, result.Consumers, result.Report)
	}
}

func BenchmarkConvert(b *testing.B) {
	for _, n := range []int{200, 2000} {
		b.Run(fmt.Sprint(n), func(b *testing.B) {
			for text := []byte(services(n)); b.Loop(); {
				if _, err := kong.Convert(text, kong.Options{Product: "customers"}); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}

func TestErrors(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		"services: []":                                "has no _format_version",
		"_format_version: '4'":                        "only 1.1 to 3.0 are supported",
		"_format_version: [":                          "is neither YAML nor JSON",
		"{{- if .Values.x }}\n" + oneRoute:            "is a template",
		"apiVersion: v1\nkind: Service":               "is a Kubernetes manifest without",
		version + "---\n" + version:                   "contains 2 Kong configurations",
		oneRoute + "---\nplugins: [{name: key-auth}]": "has several YAML documents",
		oneRoute + "plugins: [{name: rate-limiting, config: {minute: five}}]":                     `global plugin rate-limiting minute: must be a number, got "five"`,
		oneRoute + "plugins: [{name: key-auth, config: {key_in_query: 1}}]":                       "key_in_query: must be true or false",
		oneRoute + "plugins: [key-auth]":                                                          `plugin 1: must be a mapping, got "key-auth"`,
		oneRoute + "plugins: [{name: rate-limiting, config: {minute: '${{ env \"DECK_X\" }}'}}]":  "`deck file render`",
		oneRoute + "consumers: [{username: kim, keyauth_credentials: [{key: 0123456789012345}]}]": "line 4: YAML reads this key as a number",
		version + "routes: [{name: r, paths: [orders]}]":                                          "route r paths: must be a path that begins with /",
		version + "routes: [{name: r, paths: [/a//b]}]":                                           "must be a path without empty, . or .. segments",
	} {
		if _, err := kong.Convert([]byte(text), kong.Options{}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %s", text, err, want)
		}
	}
}

// FuzzConvert checks that Convert never panics, and that a node accepts what it writes.
func FuzzConvert(f *testing.F) {
	f.Add(flat)
	f.Add(oneRoute + withKim + "plugins: [{name: jwt}, {name: cors}]")
	f.Add("_format_version: '2.1'\nservices: [{url: 'http://x', routes: [{paths: ['~/a/(b|c)$', '/d+']}]}]\nupstreams: [{name: x, targets: [{target: '1'}]}]")
	f.Add(version + "services: [{url: 'http://x', routes: [{hosts: ['*.example', '']}, {paths: ['~/a(?!b)', '~/(a|b)/c.*d', /a/c]}]}]")
	f.Add(version + `services: [{url: 'http://x', routes: [{expression: '(http.path ^= "/a" || http.path ~ r#"^/b"#) && http.method == "GET"'}]}]`)
	f.Fuzz(func(t *testing.T, text string) {
		if result, err := kong.Convert([]byte(text), kong.Options{Product: "customers"}); err == nil {
			parsed(t, result)
		}
	})
}
