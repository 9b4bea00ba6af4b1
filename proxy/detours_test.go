package proxy

import (
	"strings"
	"testing"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/native"
	"github.com/tollgate/tollgate/store/config/reader"
)

func TestWarningsAboutBypassedRoutes(t *testing.T) {
	t.Parallel()
	const (
		stripV1  = `rewrite: {from: "/v1/(.*)", to: "/%1"}`
		stripOld = `rewrite: {from: "/old/(.*)", to: "/%1"}`
		admin    = "/admin/**: {auth: apiKey}"
		noDelete = "DELETE /**: {serve: false}"
		spec     = "openapi: {openapi: 3.1.0, paths: {/sacks/a: {get: {}, delete: {}}, /b: {delete: {}}}}"
	)
	for _, c := range []struct{ api, routes, want string }{
		{stripV1, "/v1/admin/**: {auth: apiKey}", "lets GET /admin/x reach the same backend path as /v1/admin/x, and so bypass auth on the route /v1/admin/**, because the implicit catch-all"},
		{stripV1, admin, "lets GET /v1/admin/x reach"},
		{stripV1, "DELETE /v1/a/*: {serve: false}", "lets DELETE /a/x reach"},
		{stripV1, "/v1/admin/**: {auth: apiKey}, /admin/**: {serve: false}", ""},
		{stripV1, "/v1/admin/**: {auth: apiKey}, " + admin, ""},
		{stripV1, "/v1/admin/**: {auth: apiKey}, /v1/**: {}, /**: {serve: false}", ""},
		{`rewrite: {from: '/v\d+(/.*)?', to: "%1"}`, admin, "lets GET /v9/admin/x reach"},
		{"", "/v1/admin/**: {auth: apiKey, " + stripV1 + "}", "lets GET /admin/x reach"},
		{"", "/old/**: {" + stripOld + "}, " + admin, "lets GET /old/admin/x reach the same backend path as /admin/x, and so bypass auth on the route /admin/**, because the route /old/** serves it"},
		{"", "/old/**: {" + stripOld + "}, /admin/**: {preCheck: http://c}", "bypass preCheck"},
		{"", "/old/**: {" + stripOld + "}, /admin/**: {forwardAuth: http://c}", "bypass forwardAuth"},
		{"", `/old/**: {rewrite: {from: "/[^/]+/(.*)", to: "/%1"}}, ` + admin, "lets GET /old/admin/x reach"},
		{"", `/stats: {rewrite: {from: /stats, to: /admin/stats}}, ` + admin, "lets GET /stats reach"},
		{"", `"/u/{id}": {rewrite: {from: '/u/(\d+)', to: /admin/users/%1}}, ` + admin, "lets GET /u/9 reach"},
		{"", "/old/**: {" + stripOld + "}, /old/admin/**: {serve: false}, " + admin, ""},
		{"", "/old/**: {" + stripOld + "}, /old/admin/**: {auth: apiKey}, " + admin, ""},
		{"", "/old/**: {" + stripOld + "}, /old/admin/**: {auth: apiKey, " + stripOld + "}, " + admin, ""},
		{"", "/old/**: {" + stripOld + "}, /old/internal/**: {serve: false}", "lets GET /internal/x reach"},
		{"", "/old/**: {" + stripOld + "}, /internal/**: {serve: false}", "lets GET /old/internal/x reach"},
		{"", "/old/**: {auth: apiKey, " + stripOld + "}, /**: {serve: false}, " + admin, ""},
		{"", `"GET /users/{id}": {rewrite: {from: "/users/{id}", to: "/public/users/{id}"}}, /**: {serve: false}`, ""},
		{"", "/old/**: {backend: http://other, " + stripOld + "}, " + admin, ""},
		{"", "/old/**: {respond: {}, " + stripOld + "}, " + admin, ""},
		{"", `/old/**: {rewrite: {from: "/old/(.*)", to: "/public/%1"}}, ` + admin, ""},
		{"", `/v2/**: {rewrite: {from: "/v2/(.*)", to: "/v1/%1"}}, /v1/**: {serve: false}`, ""},
		{"", "/old/**: {" + stripOld + "}, /**: {serve: false}", ""},
		{"", "/a/**: {auth: apiKey, backend: http://b/internal}", "lets GET /internal/a/x reach"},
		{"", noDelete + ", /sacks/**: {limits: 100/m}", "reopens DELETE requests that the route DELETE /** closes"},
		{spec, noDelete + ", /sacks/**: {limits: 100/m}", "reopens DELETE requests"},
		{"", noDelete + ", /sacks/**: {limits: 100/m}, DELETE /sacks/**: {serve: false}", ""},
		{"", noDelete + ", GET /sacks/**: {limits: 100/m}, DELETE /sacks/a: {}", ""},
		{"", "/**: {serve: false}, /sacks/**: {limits: 100/m}", ""},
	} {
		text := "apis:\n  shop:\n    backend: http://b\n    auth: {apiKey: {}, require: none}\n    " + c.api + "\n    routes: {" + c.routes + "}\n"
		doc, err := native.Parse([]byte(text), reader.Options{Overlaps: Overlaps, Detours: Detours})
		if err != nil {
			t.Errorf("%s%v", text, err)
			continue
		}
		if got := config.Problems(doc.Warnings).Error(); !strings.Contains(got, c.want) || c.want == "" && got != "" {
			t.Errorf("%sgot:  %s\nwant: %s", text, got, c.want)
		}
	}
}
