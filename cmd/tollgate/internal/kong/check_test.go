package kong

import (
	"strings"
	"testing"

	"github.com/tollgate/tollgate/store/config"
)

// TestCheck damages the generated files, and verifies that the final check notices.
func TestCheck(t *testing.T) {
	t.Parallel()
	f, err := read(`_format_version: "3.0"
services:
- {name: site, url: 'http://site/base', routes: [{paths: [/]}, {paths: ['~/secret$'], plugins: [{name: basic-auth}]}]}
- {name: admin, url: 'http://admin', routes: [{paths: [/admin/]}], plugins: [{name: key-auth}, {name: ip-restriction, config: {allow: [10.0.0.1]}}]}
`, &Options{})
	if err != nil {
		t.Fatal(err)
	}
	router := f.newRouter()
	for _, r := range f.routes {
		f.decide(r)
	}
	for damage, want := range map[[2]string]string{
		{"unchanged", ""}:                       "",
		{"require: apiKey", "require: none"}:    "would need other credentials",
		{"allowIps", "denyIps"}:                 "would need other credentials",
		{"/secret:", "/elsewhere:"}:             "/secret would be served",
		{"http://site/base", "http://site"}:     "would be forwarded to http://site/",
		{"http://admin", "http://site"}:         "would be forwarded to http://site/",
		{"requireSlash: true", "title: Admins"}: "/admin would need other credentials",
		{"- /admin\n", "- /moved\n"}:            "would need other credentials",
	} {
		l, err := newLayout(router, f.hosts(router), nil)
		if err != nil {
			t.Fatal(err)
		}
		var apis []*config.API
		for _, d := range l.documents("customers", newReport()) {
			text := nativeFile{APIs: map[string]*nativeAPI{d.name: d.api}}.text()
			api, err := parse([]byte(strings.ReplaceAll(string(text), damage[0], damage[1])))
			if err != nil {
				t.Fatal(err)
			}
			apis = append(apis, api)
		}
		failed, err := l.check(apis)
		got := ""
		for _, c := range failed {
			got += c.reason
		}
		if err != nil || !strings.Contains(got, want) || (want == "") != (got == "") {
			t.Errorf("%q: got %q and %v, want %q", damage, got, err, want)
		}
	}
}
