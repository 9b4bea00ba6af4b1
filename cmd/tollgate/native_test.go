package main

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/tollgate/tollgate/cmd/cli"
	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/node/nodetest"
)

// toastName matches the words of the TOAST format, none of which may appear in a message about a native file.
var toastName = regexp.MustCompile(`(?i:toast|swagger|plugin|\bdomains?\b|endpoint|usageQuota|resetTime|publicUrl|public-url|condition)|` +
	`\b(HTTP_PROXY|USAGE_QUOTA|USAGE_COST|CONCURRENCY|MOCK|IPACL|API_KEY|PRE_API|FORWARD_AUTH|URI_REWRITE|MAINTENANCE|HEADER|VALIDATE|ERRORS)\b`)

// project is a directory of native files, and the node that commands send them to.
type project struct {
	t        *testing.T
	dir, url string
}

func newProject(t *testing.T, adminURL string) *project { return &project{t, t.TempDir(), adminURL} }

func (p *project) write(name, text string) {
	p.t.Helper()
	path := filepath.Join(p.dir, name)
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		p.t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		p.t.Fatal(err)
	}
}

// output runs a command, in which @ stands for the directory, and checks that it prints the given texts in order.
func (p *project) output(args string, status int, want ...string) string {
	p.t.Helper()
	env := []string{"TOLLGATE_ADMIN_URL=" + p.url, "BACKEND=http://127.0.0.1:8100"}
	got := command{args: words(strings.ReplaceAll(args, "@", p.dir)), env: env}.run(p.t.Context())
	text := strings.ReplaceAll(got.err+got.out, p.dir+"/", "")
	rest, found := text, true
	for i := 0; i < len(want) && found; i++ {
		_, rest, found = strings.Cut(rest, want[i])
	}
	if got.status != status || !found {
		p.t.Errorf("tollgate %s: got status %d, want %d and %q:\n%s", args, got.status, status, want, text)
	}
	return text
}

// run is like output, and also checks that the command uses no TOAST names.
func (p *project) run(args string, status int, want ...string) {
	p.t.Helper()
	text := p.output(args, status, want...)
	if name := toastName.FindString(text); name != "" {
		p.t.Errorf("tollgate %s says %s:\n%s", args, name, text)
	}
}

const (
	ordersOpenAPI = "{\"openapi\": \"3.1.0\", \"info\": {\"title\": \"Orders\"},\n\"paths\": {\"/orders\": {\"post\": {}}}}"
	twoAPIs       = `products:
  partners: {apis: [shop, orders], limits: 3/day by consumer}
x-common: &common
  backend: ${env:BACKEND}
  auth: apiKey
apis:
  shop:
    <<: *common
    urls: /v1
    limits: 100/m
  orders:
    <<: *common
    openapi: specs/openapi.json
    routes:
      POST /orders: {limits: 2/m, rewrite: {from: /orders, to: /new}}
`
)

// TestNativeLifecycle takes a native file through every command that reads or shows it.
func TestNativeLifecycle(t *testing.T) {
	t.Parallel()
	p := newProject(t, "http://"+nodetest.Start(t, 1).Nodes[0].AdminAddr())
	p.write("tollgate.yaml", twoAPIs)
	p.write("specs/openapi.json", ordersOpenAPI)
	p.run("validate @/tollgate.yaml", cli.Done, "valid: API shop", "valid: API orders", "valid: product partners")
	p.run("validate --json @/tollgate.yaml", cli.Done, `"valid":true,"key":"shop"`, `{"key":"partners","name":"partners","product":true}`)
	p.run("import --dry-run @/tollgate.yaml", cli.Done, "shop: ", "orders: ", "partners: ")
	p.run("apis --json", cli.Done, "[]")
	p.run("import @/tollgate.yaml", cli.Done, "shop: saved", "orders: saved", "partners: saved")
	p.run("apply -f @ --prune", cli.Done, "shop: revision 1 is live", "orders: revision 1 is live", "partners: revision 1 is live")
	p.run("apply -f @ --recursive", cli.Done, "shop: unchanged\norders: unchanged\npartners: unchanged\n")

	exported := newProject(t, p.url)
	for _, key := range []string{"shop", "orders", "partners"} {
		exported.write(key+".yaml", p.output("export "+key, cli.Done))
	}
	exported.run("apply -f @ --prune", cli.Done, "orders: unchanged\nshop: unchanged\npartners: unchanged\n")

	// One wrong entry keeps the others from being saved, and each problem has its own file and line.
	p.write("tollgate.yaml", strings.NewReplacer("100/m", "5/m", "POST /orders:", "POST /order:", "{apis:", "{titel: a, apis:").Replace(twoAPIs))
	for _, args := range []string{"validate", "import", "apply -f"} {
		p.run(args+" @/tollgate.yaml", cli.Failed,
			"tollgate.yaml:15: apis.orders.routes['POST /order']: is not in specs/openapi.json; the nearest operation is POST /orders",
			"tollgate.yaml:2: products.partners.titel: is unknown; did you mean title?")
	}
	p.run("diff shop", cli.Done, "is the same as live revision")
	p.write("tollgate.yaml", twoAPIs)
	p.write("specs/openapi.json", strings.Replace(ordersOpenAPI, `"paths": {`, `"paths": {"x": {"get": {}}, `, 1))
	p.run("apply -f @", cli.Failed, "specs/openapi.json:2: apis.orders.openapi.paths.x: ")
	p.write("specs/openapi.json", ordersOpenAPI)

	// A URL moves to an API that comes earlier in the file, and settings are dropped with a warning.
	p.write("tollgate.yaml", "apis:\n  new: {backend: '${env:BACKEND}', urls: /v1}\n")
	p.run("apply -f @/tollgate.yaml", cli.Failed, "nothing was changed", "tollgate.yaml:2: apis.new.urls: /v1 is also a URL of the API shop")
	p.write("tollgate.yaml", "apis:\n  new: {backend: '${env:BACKEND}', urls: /v1}\n  shop: {backend: '${env:BACKEND}'}\n")
	p.run("import @/tollgate.yaml --deploy", cli.Done, "warning: tollgate.yaml:3: apis.shop", "shop: revision 2 is live", "new: revision 1 is live")
	p.run("rollback shop 1", cli.Failed, "/v1")
	p.run("diff shop --from 1", cli.Done, "apis.shop.limits")
	p.run("apply -f @/tollgate.yaml --prune", cli.Done, "partners: deleted", "orders: deleted")
}

// TestNativeBesideOtherFiles checks which files in a directory or a ConfigMap are documents.
func TestNativeBesideOtherFiles(t *testing.T) {
	t.Parallel()
	p := newProject(t, "http://"+nodetest.Start(t, 1).Nodes[0].AdminAddr())
	const orders = "apis:\n  orders:\n    backend: ${env:BACKEND}\n    openapi: openapi.json\n    respond: {body: '${file:body.json}'}\n"
	files := map[string]string{"tollgate.yaml": orders, "openapi.json": ordersOpenAPI, "body.json": `{"products": []}`, "shop.json": document}
	configMap := "kind: ConfigMap\ndata:\n"
	for name, text := range files {
		p.write("dir/"+name, text)
		configMap += fmt.Sprintf("  %s: %q\n", name, text)
	}
	p.write("map.yaml", configMap)
	p.run("apply -f @/dir", cli.Done, "shop: revision 1 is live", "orders: revision 1 is live")
	if got := p.output("apply -f @/map.yaml --prune", cli.Done); strings.Count(got, ": unchanged\n") != 2 {
		t.Errorf("the ConfigMap differs from the directory:\n%s", got)
	}
	for text, want := range map[string]string{
		orders + "    cors: *\n":                                  "tollgate.yaml:6: invalid YAML",
		strings.Replace(orders, "BACKEND", "UNSET", 1):            "tollgate.yaml:3: apis.orders.backend: the environment variable UNSET is not set",
		orders + "  shop: {backend: '${env:BACKEND}'}\n":          "declares shop, and so does dir/shop.json",
		orders + "  self: {backend: a, openapi: tollgate.yaml}\n": "apis.self",
	} {
		p.write("dir/tollgate.yaml", text)
		p.output("apply --prune -f @/dir", cli.Failed, "nothing was changed", want)
	}
	p.write("dir/tollgate.yaml", orders+"\tcors: a\n")
	p.run("apply --prune -f @/dir", cli.Failed, "tollgate.yaml:6: ", "tab")
}

// TestURLsThatBeginWithNames checks that a name is only reserved while an API is served at it.
func TestURLsThatBeginWithNames(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 1)
	c.Raised()
	p := newProject(t, c.Nodes[0].AdminURL())
	p.write("tollgate.yaml", `products: {customers: {apis: shop}}
apis:
  orders: {backend: "http://b", urls: /api}
  api: {backend: "http://b", urls: /x}
  shop: {backend: "http://b", urls: /customers, auth: apiKey}`)
	p.write("first.yaml", `apis: {api: {backend: "http://b"}}`)
	p.run("apply -f @/first.yaml", 0)
	for _, command := range []string{"validate", "apply -f", "apply -f", "import --deploy"} {
		p.run(command+" @/tollgate.yaml", 0)
	}
	p.write("more.yaml", `apis: {more: {backend: "http://b", urls: /shop}}`)
	p.run("apply -f @/more.yaml", 0)
	p.write("first.yaml", `apis: {shop: {backend: "http://b"}}`)
	p.run("apply -f @/first.yaml", 1, "the API more has a URL that begins with /shop")
}

func TestNativeFlags(t *testing.T) {
	t.Parallel()
	p := newProject(t, "http://"+nodetest.Start(t, 1).Nodes[0].AdminAddr())
	p.write("tollgate.yaml", twoAPIs)
	p.write("specs/openapi.json", ordersOpenAPI)
	p.write("one.yaml", "apis: {a: {backend: 'http://127.0.0.1:8100'}}")
	for flag, key := range map[string]string{
		"--key b": "apis", "--name B": "title", "--scheme https": "httpsOnly", "--endpoint-server http://127.0.0.1:8101": "backend", "--public-url https://b.example": "urls",
	} {
		p.output("import @/tollgate.yaml "+flag, cli.Usage, "only on a file with one API", key)
	}
	p.run("import @/one.yaml --key b --name B --endpoint-server http://127.0.0.1:8101 --public-url https://b.example", cli.Done, "b: saved")
	for _, want := range []string{`"b":`, `"title": "B"`, "127.0.0.1:8101", "https://b.example"} {
		p.run("export b --json", cli.Done, want)
	}
	for _, name := range []string{"import", "validate", "dev"} {
		p.run(name+" @/one.yaml --with @/one.yaml", cli.Usage, "--with cannot be used", "routes")
	}
	p.run("import @/tollgate.yaml --if-match 1", cli.Usage, "--if-match")
	p.run("dev --limit 1/s", cli.Usage, "--limit needs --backend")
	p.run("dev --backend http://127.0.0.1:8100 --limit 1/s --limit 100", cli.Usage, "invalid --limit 100: ")
	p.run("dev --backend 127.0.0.1:8100", cli.Usage, "invalid --backend: ")
	p.run("dev --backend http://127.0.0.1:8100 @/one.yaml", cli.Usage, "set backend")
}

func TestDefaultFile(t *testing.T) {
	p := newProject(t, "http://"+nodetest.Start(t, 1).Nodes[0].AdminAddr())
	t.Chdir(p.dir)
	p.run("validate", cli.Usage, "nothing to validate")
	p.run("apply", cli.Usage, "nothing to apply")
	p.write("tollgate.yaml", "api: {a: {backend: 'http://127.0.0.1:8100'}}")
	p.run("apply", cli.Usage, "ignoring ./tollgate.yaml")
	p.run("validate tollgate.yaml", cli.Failed, "tollgate.yaml:1: api: is unknown; did you mean apis?")
	p.write("tollgate.yaml", "apis: {a: {backend: 'http://127.0.0.1:8100'}}")
	p.run("validate", cli.Done, "tollgate.yaml is valid")
	p.run("apply --file=", cli.Usage, "nothing to apply")
	p.run("apply", cli.Done, "a: revision 1 is live, from tollgate.yaml")
}

func TestNativeOnOlderNode(t *testing.T) {
	t.Parallel()
	older := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == api.ApplyPath {
			noSuchRoute(w)
			return
		}
		w.Header().Set("Content-Type", "application/json")
		w.WriteHeader(http.StatusUnprocessableEntity)
		fmt.Fprint(w, `{"header":{"resultCode":42200,"resultMessage":"42200 the document is not valid"},"errors":[{"path":"$.swagger","message":"is missing"}]}`)
	}))
	defer older.Close()
	p := newProject(t, older.URL)
	p.write("tollgate.yaml", twoAPIs)
	p.write("specs/openapi.json", ordersOpenAPI)
	p.run("apply -f @", cli.Failed, "upgrade all nodes first")
	p.run("import @/tollgate.yaml", cli.Failed, "upgrade all nodes first")
}

func TestConvertTOAST(t *testing.T) {
	t.Parallel()
	p := newProject(t, "")
	p.write("orders.json", ordersOpenAPI)
	p.write("gateway.yaml", "x-toastcloud-apigw: {plugins: {API_KEY: {}}}\n")
	p.write("partners.yaml", "product: partners\napis: [orders]\nquotas: [{maxUsageQuota: 3, resetTimeSeconds: 60, by: consumer}]\n")
	const convert = "convert @/orders.json --with @/gateway.yaml --key orders --endpoint-server http://127.0.0.1:8100 --output @/out"
	p.output(convert, 0, "also serves HEAD", "errors: toast", "wrote tollgate.yaml and 1 OpenAPI document")
	p.run("validate @/out/tollgate.yaml", 0, "orders")
	p.output(convert, 1, "--force")
	p.output("convert @/partners.yaml --output @/product", 0, "a limit with by no longer counts")
	p.output("convert @/out/tollgate.yaml --output @/again", 1, "already in the native format")
	p.output("schema", 0, `"$schema"`, `"apis"`)
}
