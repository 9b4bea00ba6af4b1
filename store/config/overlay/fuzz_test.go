package overlay

import (
	"encoding/json"
	"testing"

	"github.com/tollgate/tollgate/store/config"
)

// FuzzMerge: whatever the files hold, the result is JSON, or each problem has its place.
func FuzzMerge(f *testing.F) {
	for _, beside := range []string{
		"paths: {'*': {'*': {security: []}}, /items: {post: null}}\nadd: {/a: {get: {}}}",
		"overlay: 1.0.0\nactions:\n- {target: $.paths.*.get, update: {security: []}}\n- {target: '$..get', remove: true}\n- {target: $.paths, copy: $.info}",
		"overlay: 1.2.0\nactions:\n- {$ref: '#/components/actions/a', target: $.servers}\ncomponents: {actions: {a: {fields: {update: [1]}}}}",
		"x-toastcloud-apigw: &a {plugins: {MOCK: null}}\nservers:",
	} {
		f.Add(shop, beside)
	}
	f.Add("swagger: 2\npaths: {/a: {$ref: '#/paths/~1a'}}", "paths: {/a: {get: {}}}")
	f.Fuzz(func(t *testing.T, document, beside string) {
		d, err := Merge(File{"document", []byte(document)}, File{"beside", []byte(beside)})
		if err != nil {
			_ = err.Error()
			return
		}
		if !json.Valid(d.Text) {
			t.Fatalf("no JSON: %s", d.Text)
		}
		d.Locate([]config.Problem{{Path: "$.paths['/a'].get"}, {Path: "$.servers[0]"}})
	})
}
