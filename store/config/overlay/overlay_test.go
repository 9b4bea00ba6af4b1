package overlay

import (
	"testing"

	"github.com/tollgate/tollgate/store/config"
)

func TestOverlay(t *testing.T) {
	const document = `{"openapi":"3.0.3","info":{"title":"Shop"},"tags":["a"],"paths":{"/a":{"get":{"tags":["x","y"],"x-traits":["paged"]},"post":{}},"/b":{"get":{"tags":["y"]}}}}`
	const header = "overlay: 1.2.0\ninfo: {title: Ours, version: 1.0.0}\n"
	for _, c := range []struct{ name, actions, want string }{
		{"the root", "- target: $\n  update: {x-toastcloud-apigw: {key: shop}, tags: [b]}",
			`"tags":["a","b"],"paths":{"/a":{"get":{"tags":["x","y"],"x-traits":["paged"]},"post":{}},"/b":{"get":{"tags":["y"]}}},"x-toastcloud-apigw":{"key":"shop"}`},
		{"all of a kind", "- target: $.paths.*.get\n  update: {security: []}",
			`"tags":["a"],"paths":{"/a":{"get":{"tags":["x","y"],"x-traits":["paged"],"security":[]},"post":{}},"/b":{"get":{"tags":["y"],"security":[]}}}`},
		{"a filter", "- target: $.paths[?@.get['x-traits'][?@ == 'paged']].get\n  update: {security: []}",
			`"tags":["a"],"paths":{"/a":{"get":{"tags":["x","y"],"x-traits":["paged"],"security":[]},"post":{}},"/b":{"get":{"tags":["y"]}}}`},
		{"items of a list", "- target: $.paths.*.get.tags[?@ == 'y']\n  remove: true\n- target: $.tags\n  update: c",
			`"tags":["a","c"],"paths":{"/a":{"get":{"tags":["x"],"x-traits":["paged"]},"post":{}},"/b":{"get":{"tags":[]}}}`},
		{"a path is renamed", "- {target: $.paths, update: {/c: {}}}\n- {target: \"$.paths['/c']\", copy: \"$.paths['/b']\"}\n- {target: \"$.paths['/b']\", remove: true}\n- {target: \"$.paths['/c'].get.tags[0]\", update: z}",
			`"tags":["a"],"paths":{"/a":{"get":{"tags":["x","y"],"x-traits":["paged"]},"post":{}},"/c":{"get":{"tags":["z"]}}}`},
		{"a shared action", "- {$ref: '#/components/actions/open', target: \"$.paths['/b'].get\"}\ncomponents: {actions: {open: {fields: {update: {security: []}}}}}",
			`"tags":["a"],"paths":{"/a":{"get":{"tags":["x","y"],"x-traits":["paged"]},"post":{}},"/b":{"get":{"tags":["y"],"security":[]}}}`},
		{"a filter for other documents", "- {target: \"$.paths[?@['x-internal'] == true]\", remove: true}",
			`"tags":["a"],"paths":{"/a":{"get":{"tags":["x","y"],"x-traits":["paged"]},"post":{}},"/b":{"get":{"tags":["y"]}}}`},
		{"no match", "- {target: \"$.paths['/bb'].get\", update: {security: []}}",
			"gateway.yaml:4: $.actions[0].target: $.paths['/bb'].get selects nothing in shop.json; the closest route is GET /b"},
		{"no match of a wildcard that has a quota", "- {target: $.paths.*.put, update: {x-toastcloud-apigw: {plugins: {}}}}",
			"gateway.yaml:4: $.actions[0].target: $.paths.*.put selects nothing in shop.json; the closest route is GET /a"},
		{"no JSONPath", "- {target: paths, remove: true}", "gateway.yaml:4: $.actions[0].target: is not a valid JSONPath (RFC 9535): unexpected identifier at position 1"},
		{"a name without quotes", "- {target: '$.paths[?@.x-internal]', remove: true}", "gateway.yaml:4: $.actions[0].target: is not a valid JSONPath (RFC 9535): invalid number literal at position 13; write .x-internal as ['x-internal']"},
		{"another kind", "- {target: $.tags, update: [b]}\n- {target: $.info, update: {title: [b]}}", "gateway.yaml:5: $.actions[1].update: is a list, but shop.json has a single value here"},
		{" header, so", "- {target: $.tags}", "gateway.yaml:4: $.actions[0]: needs update, copy or remove: true"},
		{"a slip", "- {target: $.tags, updates: [b]}", "gateway.yaml:4: $.actions[0].updates: is unknown: an action has target, description, update, copy, remove, $ref"},
	} {
		got := merged(t, document, header+"actions:\n"+c.actions)
		if got != c.want {
			t.Errorf("%s\n got %s\nwant %s", c.name, got, c.want)
		}
	}
	if got := merged(t, document, "overlay: 1.0.0\naction: []"); got != "gateway.yaml:2: $.action: is unknown; did you mean actions?" {
		t.Errorf("a slip: %s", got)
	}
	if got := merged(t, document, "overlay: 2.0.0\nactions: []"); got != "gateway.yaml:1: $.overlay: must be 1.0, 1.1 or 1.2, not \"2.0.0\"" {
		t.Errorf("version: %s", got)
	}
}

func TestOverlayLocations(t *testing.T) {
	const overlay = "overlay: 1.0.0\nactions:\n  - target: $.paths.*.get\n    update:\n      x-toastcloud-apigw:\n        plugins: {HEADER: 1}\n"
	d, err := Merge(File{"shop.json", []byte(shop)}, File{"overlay.yaml", []byte(overlay)})
	if err != nil {
		t.Fatal(err)
	}
	got := d.Locate([]config.Problem{{Path: "$.paths['/items'].get['x-toastcloud-apigw'].plugins.HEADER"}})
	if location := got[0].Location(); location != "overlay.yaml:6" {
		t.Errorf("got %s", location)
	}
}
