package overlay

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"
	"unicode/utf16"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/reader"
	"github.com/tollgate/tollgate/store/config/toast"
)

const shop = `{
  "openapi": "3.0.3",
  "info": {"title": "Shop"},
  "servers": [{"url": "/v1"}],
  "paths": {
    "/items": {"get": {"operationId": "list"}, "post": {}},
    "/items/{id}": {"get": {"x-toastcloud-apigw": {"plugins": {"MOCK": {"statusCode": 200}}}}, "delete": {}},
    "/users/{id}": {"get": {}}
  }
}`

// merged returns the problems, or else the merged document without its openapi and info fields.
func merged(t *testing.T, document string, beside ...string) string {
	t.Helper()
	var files []File
	for i, text := range beside {
		files = append(files, File{[]string{"gateway.yaml", "second.yaml"}[i], []byte(text)})
	}
	d, err := Merge(File{"shop.json", []byte(document)}, files...)
	if err != nil {
		var problems Problems
		if !errors.As(err, &problems) {
			t.Fatalf("%T is not of type Problems: %v", err, err)
		}
		return err.Error()
	}
	text, ok := strings.CutPrefix(string(d.Text), `{"openapi":"3.0.3","info":{"title":"Shop"},`)
	if !ok || !json.Valid(d.Text) {
		t.Fatalf("not the document: %s", d.Text)
	}
	return strings.TrimSuffix(text, "}")
}

func TestGateway(t *testing.T) {
	const paths = `"paths":{"/items":{"get":{"operationId":"list"},"post":{}},"/items/{id}":{"get":{"x-toastcloud-apigw":{"plugins":{"MOCK":{"statusCode":200}}}},"delete":{}},"/users/{id}":{"get":{}}}`
	for _, c := range []struct{ name, gateway, want string }{
		{"at the top", `{x-toastcloud-apigw: {key: shop}, servers: [], security: [{a: []}]}`,
			`"servers":[],` + paths + `,"x-toastcloud-apigw":{"key":"shop"},"security":[{"a":[]}]`},
		{"objects merge", `paths: {"/items/{id}": {get: {x-cloudtoast-apigw: {plugins: {MOCK: {body: hi}, HEADER: {}}}}}}`,
			`"servers":[{"url":"/v1"}],` + strings.Replace(paths, `{"statusCode":200}`, `{"statusCode":200,"body":"hi"},"HEADER":{}`, 1)},
		{"null removes", `{servers: null, paths: {/items: {post: null}, "/users/{id}": ~, "/items/{id}": {get: {x-toastcloud-apigw: {plugins: {MOCK: {statusCode: null}}}}}}}`,
			`"paths":{"/items":{"get":{"operationId":"list"}},"/items/{id}":{"get":{"x-toastcloud-apigw":{"plugins":{"MOCK":{}}}},"delete":{}}}`},
		{"letter case of methods", `paths: {/items: {POST: {security: []}}}`,
			`"servers":[{"url":"/v1"}],` + strings.Replace(paths, `"post":{}`, `"post":{"security":[]}`, 1)},
		{"anchors", "x-public: &public {security: []}\npaths: {/items: {post: *public}}",
			`"servers":[{"url":"/v1"}],` + strings.Replace(paths, `"post":{}`, `"post":{"security":[]}`, 1)},
		{"add", `add: {/health: {HEAD: {}}, /items: {head: {summary: x}}}`,
			`"servers":[{"url":"/v1"}],` + strings.NewReplacer(`"post":{}`, `"post":{},"head":{"summary":"x"}`, `"/users/{id}":{"get":{}}`, `"/users/{id}":{"get":{}},"/health":{"head":{}}`).Replace(paths)},
	} {
		if got := merged(t, shop, c.gateway); got != c.want {
			t.Errorf("%s\n got %s\nwant %s", c.name, got, c.want)
		}
	}
	for _, paths := range []string{"", `,"paths":null`, `,"paths":{}`} {
		got := merged(t, `{"openapi":"3.0.3","info":{"title":"Shop"},"x":1`+paths+"}", `add: {'/a/{id}': {parameters: [1], get: {}}}`)
		if want := `"x":1,"paths":{"/a/{id}":{"parameters":[1],"get":{}}}`; got != want {
			t.Errorf("add to %q\n got %s\nwant %s", paths, got, want)
		}
	}
}

// TestNearerEntries checks that a specific entry overrides a wildcard, regardless of their order.
func TestNearerEntries(t *testing.T) {
	const document = `{"openapi":"3.0.3","info":{"title":"Shop"},"paths":{"/a":{"get":{},"post":{}},"/b":{"get":{},"post":{}}}}`
	entries := []string{
		`  "*": {"*": {security: [1]}, get: {security: [2]}}`,
		`  /a: {"*": {security: [3]}}`,
		`  /b: {post: {security: [4]}}`,
	}
	const want = `"paths":{"/a":{"get":{"security":[3]},"post":{"security":[3]}},"/b":{"get":{"security":[2]},"post":{"security":[4]}},"/c":{"get":{"security":[5]},"head":{"security":[1]}}}`
	for _, order := range [][3]int{{0, 1, 2}, {2, 1, 0}, {1, 0, 2}} {
		gateway := "paths:\n"
		for _, i := range order {
			gateway += entries[i] + "\n"
		}
		if got := merged(t, document, gateway+"add: {/c: {get: {security: [5]}, head: {}}}"); got != want {
			t.Errorf("order %v\n got %s\nwant %s", order, got, want)
		}
	}
	// One endpoint opts out of what all the others have.
	got := merged(t, document, `paths: {"*": {get: {x-toastcloud-apigw: {plugins: {MOCK: {}}}}}, /b: {get: {x-toastcloud-apigw: {plugins: {MOCK: null}}}}}`)
	if want := `"paths":{"/a":{"get":{"x-toastcloud-apigw":{"plugins":{"MOCK":{}}}},"post":{}},"/b":{"get":{"x-toastcloud-apigw":{"plugins":{}}},"post":{}}}`; got != want {
		t.Errorf("without\n got %s\nwant %s", got, want)
	}
}

func TestSeveralFiles(t *testing.T) {
	got := merged(t, shop, `add: {/health: {get: {}}}`, `paths: {/health: {get: {security: []}}, "*": {delete: {security: []}}}`)
	if !strings.Contains(got, `"/health":{"get":{"security":[]}}`) || !strings.Contains(got, `"delete":{"security":[]}`) {
		t.Errorf("got %s", got)
	}
}

// TestMistakes checks that input that would be silently ignored is rejected with its line number.
func TestMistakes(t *testing.T) {
	const add = ". To serve a route that the document omits, list it under add"
	for _, c := range []struct{ gateway, want string }{
		{"paths:\n  /products/{id}:\n    get: {security: []}",
			"gateway.yaml:2: $.paths['/products/{id}']: is not in shop.json; the closest route is GET /items/{id}" + add},
		{"paths:\n  /Items: {get: {security: []}}",
			"gateway.yaml:2: $.paths['/Items']: is not in shop.json, which has /items: letter case and trailing slashes matter"},
		{"paths:\n  /items/: {get: {security: []}}",
			"gateway.yaml:2: $.paths['/items/']: is not in shop.json, which has /items: letter case and trailing slashes matter"},
		{"paths:\n  /items:\n    put: {security: []}",
			"gateway.yaml:3: $.paths['/items'].put: is not in shop.json; the closest route is GET /items" + add},
		{"paths:\n  /items/**:\n    get: {security: []}",
			"gateway.yaml:2: $.paths['/items/**']: is not in shop.json; the closest route is GET /items. Only \"*\" by itself matches all paths"},
		{"paths:\n  '*':\n    patch: {security: []}",
			"gateway.yaml:3: $.paths['*'].patch: matches no route in shop.json"},
		{"paths:\n  /items: # its quota is a comment\n    get:",
			"gateway.yaml:3: $.paths['/items'].get: is empty: write null to remove the operation from the document, or remove the line"},
		{"paths:\n  /items:\n", "gateway.yaml:2: $.paths['/items']: is empty: write null to remove the path from the document, or remove the line"},
		{"paths:\n  /items: 5", "gateway.yaml:2: $.paths['/items']: must be an object with operations such as get, or \"*\" for all of them"},
		{"paths:\n  '*': null", "gateway.yaml:2: $.paths['*']: must be an object with operations such as get, or \"*\" for all of them"},
		{"servers:", "gateway.yaml:1: $.servers: is empty: write null to remove it from the document, or remove the line"},
		{"paths:\n  /items:\n    get:\n      security: null",
			"gateway.yaml:4: $.paths['/items'].get.security: null removes a value, but there is nothing to remove; use [] to make the route public"},
		{"paths:\n  /items: {get: {x-toastcloud-apigv: {}}}",
			"gateway.yaml:2: $.paths['/items'].get['x-toastcloud-apigv']: is unknown here: an operation can only contain the gateway's additions, which are x-toastcloud-apigw, servers, security; did you mean x-toastcloud-apigw?"},
		{"Paths: {}", "gateway.yaml:1: $.Paths: is unknown here: the file can only contain the gateway's additions, which are x-toastcloud-apigw, servers, security, paths, add, components, securityDefinitions, host, basePath, schemes; did you mean paths?"},
		{"add:\n  /items: {get: {}}", "gateway.yaml:2: $.add['/items'].get: is already in shop.json: move this entry from add to paths"},
		{"paths:\n  /items: {get: {security: []}}\n  /items: {post: {security: []}}",
			"gateway.yaml:2: $.paths['/items']: the key \"/items\" appears more than once in this object: keep one"},
		{"# nothing yet\n{}", "gateway.yaml:2: is empty: must have x-toastcloud-apigw, servers, security, paths, add, components, securityDefinitions, host, basePath, schemes"},
		{"openapi: 3.0.3", "gateway.yaml:1: has openapi or swagger, so it is a complete document: a gateway file contains only the gateway's additions"},
		{"paths:\n\t/items: {}", "gateway.yaml:2: not YAML: line 2: found character that cannot start any token (line 2 is indented with a tab: use spaces); must be a file with plugins in JSON or YAML"},
		{"plugins: {}", "gateway.yaml:1: $.plugins: is unknown here: the file can only contain the gateway's additions, which are x-toastcloud-apigw, servers, security, paths, add, components, securityDefinitions, host, basePath, schemes; plugins belong in x-toastcloud-apigw, as in x-toastcloud-apigw: {plugins: {CORS: …}}"},
		{"paths:\n  *:\n    get: {}", "gateway.yaml:2: not YAML: line 2: did not find expected alphabetic or numeric character (line 2: write \"*\" with its quotes); must be a file with plugins in JSON or YAML"},
		{"# nothing yet", "gateway.yaml: the document is empty: must be a file with plugins in JSON or YAML"},
	} {
		if got := merged(t, shop, c.gateway); got != c.want {
			t.Errorf("%s\n got %s\nwant %s", c.gateway, got, c.want)
		}
	}
}

// TestRenamed checks that the suggestion for a renamed endpoint is the one that the file has no entry for.
func TestRenamed(t *testing.T) {
	renamed := strings.ReplaceAll(shop, "/items", "/articles")
	got := merged(t, renamed, "paths:\n  /items/{id}: {get: {security: []}}\n  /users/{id}: {get: {security: []}}")
	if !strings.Contains(got, "the closest route is GET /articles/{id}.") {
		t.Errorf("got %s", got)
	}
}

// TestNearestOfDocument checks that suggestions prefer the document's endpoints over those that another file
// added.
func TestNearestOfDocument(t *testing.T) {
	got := merged(t, shop, "add: {/item: {get: {}}}", "paths: {/items: {get: {security: []}, post: {security: []}, put: {security: []}}}")
	if !strings.Contains(got, "the closest route is GET /items.") {
		t.Errorf("got %s", got)
	}
}

// TestSaved checks that the result does not depend on how an editor saves the file.
func TestSaved(t *testing.T) {
	const gateway = "x-toastcloud-apigw:\n  plugins:\n    MOCK: {statusCode: 200, body: Grüße}\npaths:\n  /items:\n    get: {security: []}\n"
	const asJSON = `{"x-toastcloud-apigw": {"plugins": {"MOCK": {"statusCode": 200, "body": "Gr\u00fc\u00dfe"}}},"paths":{"\/items":{"get":{"security":[]}}}}`
	want := merged(t, shop, gateway)
	for name, text := range map[string]string{
		"CRLF":            strings.ReplaceAll(gateway, "\n", "\r\n"),
		"byte order mark": "\ufeff" + gateway,
		"UTF-16":          string(utf16LE("\ufeff" + gateway)),
		"JSON":            strings.ReplaceAll(asJSON, `Gr\u00fc\u00dfe`, "Grüße"),
		"marks":           "---\n" + gateway + "...\n",
	} {
		if got := merged(t, shop, text); got != want {
			t.Errorf("%s\n got %s\nwant %s", name, got, want)
		}
	}
	latin := strings.NewReplacer("ü", "\xfc", "ß", "\xdf").Replace(gateway)
	if got := merged(t, shop, latin); !strings.HasPrefix(got, "gateway.yaml:3: not UTF-8 at line 3, column") {
		t.Errorf("Latin-1: %s", got)
	}
}

func utf16LE(text string) []byte {
	var b bytes.Buffer
	for _, unit := range utf16.Encode([]rune(text)) {
		b.Write([]byte{byte(unit), byte(unit >> 8)})
	}
	return b.Bytes()
}

// TestLocate checks that a problem in the merged document names the value's source file and line.
func TestLocate(t *testing.T) {
	gateway := "# ours\nx-toastcloud-apigw:\n  plugins:\n    JWT:\n      issuer: x\npaths:\n  '*':\n    get:\n      servers:\n        - url: /a\n"
	d, err := Merge(File{"shop.json", []byte(shop)}, File{"gateway.yaml", []byte(gateway)})
	if err != nil {
		t.Fatal(err)
	}
	for path, want := range map[string]string{
		"$": "shop.json:1",
		"$['x-toastcloud-apigw'].plugins.JWT.issuer":                               "gateway.yaml:5",
		"$['x-toastcloud-apigw'].plugins.HTTP_PROXY":                               "gateway.yaml:3",
		"$.paths['/users/{id}'].get.servers[0].url":                                "gateway.yaml:10",
		"$.paths['/items'].get.operationId":                                        "shop.json:6",
		"$.paths['/items/{id}'].get['x-toastcloud-apigw'].plugins.MOCK.statusCode": "shop.json:7",
		"$.paths['/gone'].get":                                                     "shop.json:5",
		"?note":                                                                    "",
	} {
		if got := d.Locate([]config.Problem{{Path: path}})[0].Location(); got != want {
			t.Errorf("%s: got %s, want %s", path, got, want)
		}
	}
}

// TestPlain checks that a lone document is passed on unchanged, even if invalid, and that its problems get line
// numbers.
func TestPlain(t *testing.T) {
	const text = "openapi: 3.0.3\npaths:\n  /a: {}\n  /a: {}\n"
	d, err := Merge(File{"shop.yaml", []byte(text)})
	if err != nil || string(d.Text) != text {
		t.Fatalf("got %q, %v", d.Text, err)
	}
	if got := d.Locate([]config.Problem{{Path: "$.paths['/a']"}, {Path: "$", Message: "not YAML: line 4: x"}}); got[0].Line != 3 || got[1].Line != 4 {
		t.Errorf("got %v", got)
	}
}

func TestLines(t *testing.T) {
	for _, c := range []struct{ text, path, want string }{
		{"a:\n  'b/c':\n    - x: 1\n    - y: &y\n        z: 2\n  d: *y\n", "$.a['b/c'][1].y.z", "f:5"},
		{"a:\n  'b/c':\n    - x: 1\n    - y: &y\n        z: 2\n  d: *y\n", "$.a.d", "f:6"},
		{"a:\n  'b/c':\n    - x: 1\n    - y: &y\n        z: 2\n  d: *y\n", "$.a['b/c'][7]", "f:2"},
		{"{\n\t\"a\": {\n\t\t\"b\": \"\\\\\", \"c d\":\n5}}\n", "$.a['c d']", "f:3"},
		{"{\r\n\"a\": \"x y\",\r\n \"\\/b\": 1}", "$['/b']", "f:3"},
		{"{\n\"a\": [", "$.a", "f"}, // broken
	} {
		if got := Plain(File{"f", []byte(c.text)}).Locate([]config.Problem{{Path: c.path}})[0].Location(); got != c.want {
			t.Errorf("%q, %s: got %s, want %s", c.text, c.path, got, c.want)
		}
	}
}

// TestStored checks that merging yields the same stored document as writing the plugins inline.
func TestStored(t *testing.T) {
	const document = "openapi: 3.0.3\ninfo: {title: Shop}\nservers: [{url: /v1}]\npaths:\n  /items: {get: {}}\n"
	const plugins = "x-toastcloud-apigw: {key: shop, plugins: {HTTP_PROXY: {url: 'http://a'}, JWT: {issuer: 'https://b', clockSkew: 0100}}}\n"
	d, err := Merge(File{"shop.yaml", []byte(document)}, File{"gateway.yaml", []byte(plugins)})
	if err != nil {
		t.Fatal(err)
	}
	opts := reader.Options{New: true}
	got, err := toast.Parse(d.Text, opts)
	if err != nil {
		t.Fatal(err)
	}
	if want, err := toast.Parse([]byte(document+plugins), opts); err != nil || !bytes.Equal(got.JSON, want.JSON) {
		t.Errorf("got %s\nwant %s, %v", got.JSON, want.JSON, err)
	}
}

// TestReferredPath checks that an entry matches operations that a path includes through $ref.
func TestReferredPath(t *testing.T) {
	const document = `{"openapi":"3.0.3","info":{"title":"Shop"},"paths":{"/a":{"$ref":"#/components/pathItems/a~1b"}},"components":{"pathItems":{"a/b":{"get":{"summary":"x"},"put":{}}}}}`
	got := merged(t, document, `paths: {/a: {get: {security: []}}}`)
	want := `"paths":{"/a":{"$ref":"#/components/pathItems/a~1b","get":{"summary":"x","security":[]},"put":{}}},"components":{"pathItems":{"a/b":{"get":{"summary":"x"},"put":{}}}}`
	if got != want {
		t.Errorf("got %s\nwant %s", got, want)
	}
}

func manyPaths(n int) string {
	paths := make([]string, n)
	for i := range paths {
		paths[i] = fmt.Sprintf(`"/p%d":{"get":{"tags":["a"]}}`, i)
	}
	return `{"openapi":"3.0.3","info":{"title":"Shop"},"paths":{` + strings.Join(paths, ",") + `}}`
}

func overlayOf(actions ...string) string {
	return `{"overlay":"1.1.0","actions":[` + strings.Join(actions, ",") + `]}`
}

func TestItemSelectedTwice(t *testing.T) {
	const document = `{"openapi":"3.0.3","info":{"title":"Shop"},"tags":["a","b","c"],"lists":[[]]}`
	for action, want := range map[string]string{
		`{"target":"$.tags[0,0]","remove":true}`:          `"tags":["b","c"],"lists":[[]]`,
		`{"target":"$.tags[1,-2,?@=='b']","remove":true}`: `"tags":["a","c"],"lists":[[]]`,
		`{"target":"$.lists[0,0]","update":1}`:            `"tags":["a","b","c"],"lists":[[1]]`,
	} {
		if got := merged(t, document, overlayOf(action)); got != want {
			t.Errorf("%s: got %s, want %s", action, got, want)
		}
	}
}

// Removing four times as many paths takes about four times as many allocations.
func TestRemovalIsLinear(t *testing.T) {
	for name, file := range map[string]func(n int) string{
		"one action": func(int) string { return overlayOf(`{"target":"$.paths[?@.get]","remove":true}`) },
		"one action per path": func(n int) string {
			actions := make([]string, n)
			for i := range actions {
				actions[i] = fmt.Sprintf(`{"target":"$.paths['/p%d']","remove":true}`, i)
			}
			return overlayOf(actions...)
		},
	} {
		allocations := func(n int) float64 {
			document, overlay := manyPaths(n), file(n)
			return testing.AllocsPerRun(1, func() {
				if got := merged(t, document, overlay); got != `"paths":{}` {
					t.Fatalf("%s: %.200s", name, got)
				}
			})
		}
		if small, large := allocations(50), allocations(200); large > 5*small {
			t.Errorf("%s: %v allocations for 50 paths, %v for 200", name, small, large)
		}
	}
}

func TestLimits(t *testing.T) {
	type example struct{ file, want string }
	remove := func(target string) string { return overlayOf(`{"target":"` + target + `","remove":true}`) }
	large := `"` + strings.Repeat("x", 128<<10) + `"`
	examples := map[string]example{
		"gateway file":             {`{"paths":{"*":{"*":{"servers":[` + large + `]}}}}`, "at most 20 MiB"},
		"update":                   {overlayOf(`{"target":"$.paths.*.get","update":{"summary":` + large + `}}`), "at most 20 MiB"},
		"replacement":              {overlayOf(`{"target":"$..tags[0]","update":` + large + `}`), "at most 20 MiB"},
		"doubling":                 {overlayOf(`{"target":"$","update":{"l":[` + large + `]}}` + strings.Repeat(`,{"target":"$.l","copy":"$.l"}`, 40)), "at most 20 MiB"},
		"depth":                    {overlayOf(`{"target":"$","update":{"d":{"d":{}}}}` + strings.Repeat(`,{"target":"$.d..[?length(@) == 0]","copy":"$.d"}`, 10)), "at most 100 levels"},
		"parentheses":              {remove("$[?" + strings.Repeat("(", 1000) + "@" + strings.Repeat(")", 1000) + "]"), "at most 32 levels"},
		"nested filters":           {remove("$" + strings.Repeat("[?@", 1000) + strings.Repeat("]", 1000)), "at most 32 levels"},
		"long pattern":             {remove("$.paths.*.get.tags[?search(@, '" + strings.Repeat("a", maxPatternBytes+1) + "')]"), "at most 16 KiB"},
		"large pattern":            {remove("$.info[?search(@, '" + strings.Repeat("a{1000}", 1000) + "')]"), "at most 30000000 steps"},
		"pattern on a long string": {overlayOf(`{"target":"$.info.title","update":`+large+`}`, `{"target":"$.info[?search(@, '`+strings.Repeat("x{1000}", 4)+`y')]","remove":true}`), "at most 30000000 steps"},
		"length":                   {remove("$" + strings.Repeat(".a", maxQueryBytes)), "at most 1 MiB"},
	}
	if !testing.Short() {
		fanOut := strings.Repeat("["+strings.Repeat("*,", 99)+"*]", 5)
		examples["fan-out"] = example{remove("$" + fanOut), "at most 2000000 values"}
		examples["fan-out in a function"] = example{remove("$[?count($" + fanOut + ") > 0]"), "at most 2000000 values"}
		examples["repeated searches"] = example{remove("$..[?$..[?$..x]]"), "at most 30000000 steps"}
	}
	for name, e := range examples {
		if got := merged(t, manyPaths(200), e.file); !strings.Contains(got, e.want) || len(got) > 300 {
			t.Errorf("%s: got %.300s, want %q", name, got, e.want)
		}
	}
}

func TestPatternIsCompiledOnce(t *testing.T) {
	allocations := func(limit string) float64 {
		document, overlay := manyPaths(200), overlayOf(`{"target":"$..tags[?`+limit+`]","remove":true}`)
		return testing.AllocsPerRun(1, func() { merged(t, document, overlay) })
	}
	if plain, matched := allocations("@ == 'b'"), allocations("match(@, 'b.*')"); matched > plain+200*10 {
		t.Errorf("%v allocations with a pattern, %v without", matched, plain)
	}
}

func TestLongListIsRejectedUnopened(t *testing.T) {
	list := &node{json: "[" + strings.Repeat("0,", maxOpened) + "0]"}
	if e := (evaluation{root: list}); e.open(list) || list.opened {
		t.Errorf("%d items were allocated; error: %v", len(list.list), e.err)
	}
}

func TestOpenedValuesAddUpAcrossActions(t *testing.T) {
	for _, action := range []string{`{"target":"$..x","remove":true}`, `{"target":"$.paths","update":{"/new":{}}}`} {
		document, _ := read(File{Text: []byte(manyPaths(200))})
		overlay, _ := read(File{Text: []byte(overlayOf(action))})
		document.opened = maxOpened - 100
		if problems := add(root(document), "", overlay); len(problems) != 1 || !strings.Contains(problems.Error(), "no more than 2000000 different values") {
			t.Errorf("%s: got %v", action, problems)
		}
	}
}

// FuzzMerge checks that Merge returns either valid JSON or problems with locations.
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
