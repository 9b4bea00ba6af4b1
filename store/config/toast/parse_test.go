package toast

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/reader"
	"github.com/tollgate/tollgate/store/config/source"
)

// checkRoundTrip checks the invariants of every document that Parse accepts.
func checkRoundTrip(t testing.TB, raw []byte, opts reader.Options, doc *reader.Document) {
	t.Helper()
	changesOperations := opts.RouteBackends != nil || doc.API.PublicURLs != nil && slices.ContainsFunc(doc.API.Endpoints, func(e config.Endpoint) bool { return e.Plugins.HTTPProxy != nil })
	// These options are now stored in the document.
	opts.Key, opts.Name, opts.Scheme, opts.Backend, opts.RouteBackends, opts.Stored, opts.PublicURLs = "", "", "", "", nil, nil, nil
	export := Export(doc.JSON, true)
	if CameAsYAML(doc.JSON) {
		export = ExportYAML(doc.JSON, true)
		if source.LooksLikeJSON(export) {
			t.Fatalf("YAML was exported as JSON\n%s", export)
		}
	}
	for i, form := range [][]byte{doc.JSON, export} {
		reading := opts
		reading.New = opts.New && i > 0 // read the stored form as nodes do
		again, err := Parse(form, reading)
		if err != nil {
			t.Fatalf("what Parse accepted is rejected: %v\n%s", err, form)
		}
		if !bytes.Equal(again.JSON, doc.JSON) {
			t.Fatalf("stored form changed from\n%s\nto\n%s", doc.JSON, again.JSON)
		}
		if opts.New { // the import has fixed what it warned about
			again.Warnings = doc.Warnings
		}
		if !reflect.DeepEqual(again, doc) {
			t.Fatalf("document changed from\n%s\nto\n%s", pretty2(doc), pretty2(again))
		}
	}
	if doc.API.Product == nil {
		checkAPI(t, raw, doc, changesOperations)
	}
	draft := doc.Draft()
	if err := draft.Check(); err != nil {
		t.Fatalf("the draft of an accepted document cannot be stored: %v", err)
	}
}

func checkAPI(t testing.TB, raw []byte, doc *reader.Document, changesOperations bool) {
	t.Helper()
	got := *doc.API
	got.Endpoints = slices.Clone(got.Endpoints)
	for i := range got.Endpoints {
		got.Endpoints[i].Access = nil   // covered by testdata/access*.txt
		got.Endpoints[i].Contract = nil // covered by testdata/validate*.txt
	}
	got.Schemas = nil
	if want := obviousDomain(t, doc.JSON); !reflect.DeepEqual(emptyAsNil(got), emptyAsNil(*want)) {
		t.Fatalf("the API is\n%s\nencoding/json reads\n%s", pretty2(doc.API), pretty2(want))
	}
	checkUnrelated(t, raw, doc, changesOperations)
	checkSecrets(t, doc)
}

func pretty2(v any) string {
	b, _ := json.MarshalIndent(v, "", " ")
	return string(b)
}

// obviousDomain is a naive reference parser for stored documents. It validates nothing.
func obviousDomain(t testing.TB, stored []byte) *config.API {
	t.Helper()
	type extension[P any] struct {
		Key        string   `json:"key"`
		Name       string   `json:"name"`
		Schemes    []string `json:"schemes"`
		Backend    string   `json:"endpointServer"`
		PublicURLs []string `json:"publicUrls"`
		Plugins    P        `json:"plugins"`
	}
	type domainPlugins struct {
		HTTPProxy   *config.HTTPProxy   `json:"HTTP_PROXY"`
		IPACL       *config.IPACL       `json:"IPACL"`
		Maintenance *config.Maintenance `json:"MAINTENANCE"`
		HMAC        *config.HMAC        `json:"HMAC"`
		JWT         *config.JWT         `json:"JWT"`
		APIKey      *config.APIKey      `json:"API_KEY"`
		UsageQuota  *config.UsageQuota  `json:"USAGE_QUOTA"`
		CORS        *commaCORS          `json:"CORS"`
		URIRewrite  *config.URIRewrite  `json:"URI_REWRITE"`
		Errors      *config.Errors      `json:"ERRORS"`
		ForwardAuth *config.ForwardAuth `json:"FORWARD_AUTH"`
		Validate    *config.Validate    `json:"VALIDATE"`
		Concurrency *config.Concurrency `json:"CONCURRENCY"`
	}
	type endpointPlugins struct {
		HTTPProxy   json.RawMessage     `json:"HTTP_PROXY"`
		UsageQuota  *config.UsageQuota  `json:"ENDPOINT_USAGE_QUOTA"`
		UsageCost   *config.UsageCost   `json:"USAGE_COST"`
		PreAPI      *config.PreAPI      `json:"PRE_API"`
		URIRewrite  *config.URIRewrite  `json:"URI_REWRITE"`
		Header      *config.Header      `json:"HEADER"`
		Mock        *config.Mock        `json:"MOCK"`
		ForwardAuth *config.ForwardAuth `json:"FORWARD_AUTH"`
		Validate    *config.Validate    `json:"VALIDATE"`
		Concurrency *config.Concurrency `json:"CONCURRENCY"`
	}
	var swagger struct {
		Info      struct{ Title string }
		BasePath  string
		Servers   []struct{ URL string }
		Schemes   []string
		Paths     map[string]json.RawMessage
		Extension extension[domainPlugins] `json:"x-toastcloud-apigw"`
	}
	must := func(err error) {
		if err != nil {
			t.Fatalf("encoding/json cannot read what Parse accepted: %v\n%s", err, stored)
		}
	}
	must(json.Unmarshal(exactKeys(t, stored), &swagger))
	ext := swagger.Extension
	base := swagger.BasePath
	if len(swagger.Servers) > 0 {
		u, err := url.Parse(swagger.Servers[0].URL)
		must(err)
		base = u.EscapedPath()
	}
	base = strings.TrimRight(base, "/")
	d := &config.API{Key: cmp.Or(ext.Key, strings.TrimPrefix(base, "/")), Name: cmp.Or(ext.Name, swagger.Info.Title)}
	pl := ext.Plugins
	d.Plugins = config.APIPlugins{HTTPProxy: pl.HTTPProxy, IPACL: pl.IPACL, Maintenance: pl.Maintenance, HMAC: pl.HMAC, JWT: pl.JWT, APIKey: pl.APIKey, UsageQuota: lowerBy(pl.UsageQuota), CORS: (*config.CORS)(pl.CORS), URIRewrite: pl.URIRewrite, Errors: pl.Errors, ForwardAuth: pl.ForwardAuth, Validate: pl.Validate, Concurrency: lowerLimits(pl.Concurrency)}
	switch {
	case ext.Backend == "":
	case pl.HTTPProxy != nil:
		pl.HTTPProxy.URL, pl.HTTPProxy.Targets = ext.Backend, nil
	case base == "/"+d.Key || base == "":
		d.Plugins.HTTPProxy = &config.HTTPProxy{URL: ext.Backend}
	default:
		d.Plugins.HTTPProxy = &config.HTTPProxy{URL: strings.TrimRight(ext.Backend, "/") + base}
	}
	for _, text := range ext.PublicURLs {
		u, err := url.Parse(text)
		must(err)
		d.PublicURLs = append(d.PublicURLs, config.PublicURL{Scheme: u.Scheme, Host: u.Host, Path: u.Path})
	}
	schemes := swagger.Schemes
	if ext.Schemes != nil {
		schemes = ext.Schemes
	}
	for _, scheme := range []string{"http", "https"} {
		if len(schemes) == 0 || slices.Contains(schemes, scheme) || slices.Contains(schemes, "ws"+scheme[4:]) {
			d.Schemes = append(d.Schemes, scheme)
		}
	}
	for pattern, raw := range swagger.Paths {
		if strings.HasPrefix(pattern, "x-") {
			continue
		}
		var item map[string]json.RawMessage
		must(json.Unmarshal(raw, &item))
		for _, m := range []string{"get", "post", "put", "delete", "head", "patch", "options"} {
			if item[m] == nil {
				continue
			}
			var operation map[string]json.RawMessage
			must(json.Unmarshal(item[m], &operation))
			var ext extension[endpointPlugins]
			if raw := operation[source.Extension]; raw != nil {
				must(json.Unmarshal(raw, &ext))
			}
			lowerBy(ext.Plugins.UsageQuota)
			e := ext.Plugins
			d.Endpoints = append(d.Endpoints, config.Endpoint{Method: strings.ToUpper(m), Pattern: pattern,
				Plugins: config.EndpointPlugins{HTTPProxy: ownProxy(t, d.Plugins.HTTPProxy, e.HTTPProxy), UsageQuota: e.UsageQuota, UsageCost: e.UsageCost, PreAPI: e.PreAPI, URIRewrite: e.URIRewrite, Header: e.Header, Mock: e.Mock, ForwardAuth: e.ForwardAuth, Validate: e.Validate, Concurrency: lowerLimits(e.Concurrency)}, Access: nil, Contract: nil})
		}
	}
	slices.SortFunc(d.Endpoints, func(a, b config.Endpoint) int {
		return cmp.Or(strings.Compare(a.Pattern, b.Pattern), strings.Compare(a.Method, b.Method))
	})
	return d
}

// ownProxy applies an endpoint's HTTP_PROXY on top of the API's.
func ownProxy(t testing.TB, domain *config.HTTPProxy, raw json.RawMessage) *config.HTTPProxy {
	if raw == nil {
		return nil
	}
	own := *domain
	var said map[string]json.RawMessage
	if err := json.Unmarshal(raw, &said); err != nil {
		t.Fatal(err)
	}
	if said["url"] != nil || said["targets"] != nil {
		own.URL, own.Targets = "", nil
	}
	if said["balance"] != nil {
		own.HashHeader = ""
	}
	if said["retryOn"] != nil {
		own.RetryOn = nil
	}
	own.HealthCheck, own.ClientCertificate = nil, nil // avoid overwriting the API's values
	if err := json.Unmarshal(raw, &own); err != nil {
		t.Fatal(err)
	}
	own.HealthCheck, own.ClientCertificate = cmp.Or(own.HealthCheck, domain.HealthCheck), cmp.Or(own.ClientCertificate, domain.ClientCertificate)
	return &own
}

// lowerBy lowercases header names and sorts thresholds, as Parse does.
func lowerBy(q *config.UsageQuota) *config.UsageQuota {
	if q == nil {
		return nil
	}
	for i := range q.Limits {
		b := &q.Limits[i]
		if strings.HasPrefix(b.By, "header:") {
			b.By = strings.ToLower(b.By)
		}
		slices.Sort(b.AlertPercent)
	}
	return q
}

// lowerLimits is like lowerBy, for concurrency limits.
func lowerLimits(c *config.Concurrency) *config.Concurrency {
	if c != nil {
		for i := range c.Limits {
			if strings.HasPrefix(c.Limits[i].By, "header:") {
				c.Limits[i].By = strings.ToLower(c.Limits[i].By)
			}
		}
	}
	return c
}

// commaCORS is a CORS whose lists may be comma-separated strings.
type commaCORS config.CORS

func (c *commaCORS) UnmarshalJSON(b []byte) error {
	var tree map[string]any
	if err := json.Unmarshal(b, &tree); err != nil {
		return err
	}
	for name, v := range tree {
		if s, ok := v.(string); ok {
			tree[name] = strings.Split(strings.ReplaceAll(s, " ", ""), ",")
		}
	}
	b, _ = json.Marshal(tree)
	return json.Unmarshal(b, (*config.CORS)(c))
}

// exactKeys drops top-level fields that encoding/json would confuse with others because it ignores case.
func exactKeys(t testing.TB, stored []byte) []byte {
	t.Helper()
	var all, some map[string]json.RawMessage
	if err := json.Unmarshal(stored, &all); err != nil {
		t.Fatal(err)
	}
	some = map[string]json.RawMessage{}
	for _, name := range []string{"basePath", "servers", "schemes", "paths", source.Extension} {
		if all[name] != nil {
			some[name] = all[name]
		}
	}
	var info map[string]json.RawMessage
	if all["info"] != nil {
		if err := json.Unmarshal(all["info"], &info); err != nil {
			t.Fatal(err)
		}
	}
	if info["title"] != nil {
		some["info"] = json.RawMessage(`{"title":` + string(info["title"]) + `}`)
	}
	b, err := json.Marshal(some)
	if err != nil {
		t.Fatal(err)
	}
	return b
}

// emptyAsNil replaces empty slices and maps with nil, which is equivalent.
func emptyAsNil[T any](v T) T {
	nilEmpty(reflect.ValueOf(&v).Elem())
	return v
}

func nilEmpty(v reflect.Value) {
	switch v.Kind() {
	case reflect.Pointer:
		if !v.IsNil() {
			c := reflect.New(v.Type().Elem())
			c.Elem().Set(v.Elem())
			nilEmpty(c.Elem())
			v.Set(c)
		}
	case reflect.Struct:
		for i := range v.NumField() {
			nilEmpty(v.Field(i))
		}
	case reflect.Map:
		if v.Len() == 0 {
			v.SetZero()
		}
	case reflect.Slice:
		if v.Len() == 0 {
			v.SetZero()
			return
		}
		c := reflect.MakeSlice(v.Type(), v.Len(), v.Len())
		reflect.Copy(c, v)
		for i := range c.Len() {
			nilEmpty(c.Index(i))
		}
		v.Set(c)
	}
}

// checkUnrelated checks that the stored document equals the input, apart from the extension and any added
// backend.
func checkUnrelated(t testing.TB, raw []byte, doc *reader.Document, changesOperations bool) {
	t.Helper()
	strip := func(b []byte) (tree map[string]any) {
		d := json.NewDecoder(bytes.NewReader(bytes.TrimPrefix(b, []byte("\ufeff"))))
		d.UseNumber() // number formatting must be preserved
		if err := d.Decode(&tree); err != nil {
			t.Fatal(err)
		}
		canonical := func(o map[string]any) {
			if ext, ok := o[source.ExtensionAlias]; ok {
				o[source.Extension] = ext
				delete(o, source.ExtensionAlias)
			}
		}
		canonical(tree)
		paths, _ := tree["paths"].(map[string]any)
		for pattern, item := range paths {
			if strings.HasPrefix(pattern, "x-") {
				continue
			}
			for name, operation := range item.(map[string]any) {
				if reader.IsMethod(strings.ToUpper(name)) {
					canonical(operation.(map[string]any))
					if changesOperations {
						delete(operation.(map[string]any), source.Extension)
					}
				}
			}
		}
		delete(tree, source.Extension)
		return tree
	}
	sent, _, err := source.ReadText(raw)
	if err != nil {
		t.Fatal(err)
	}
	if info, ok := strip([]byte(sent))["info"].(map[string]any); ok && info["title"] != nil {
		if _, isText := info["title"].(string); !isText {
			return // the parser added it
		}
	} else if ok {
		return
	}
	got, want := strip(Export(doc.JSON, true)), strip([]byte(sent))
	if info, ok := want["info"].(map[string]any); ok && got["info"] != nil { // a YAML block scalar loses its final newline
		if title, _ := info["title"].(string); strings.TrimSpace(title) != "" {
			info["title"] = strings.TrimRight(title, "\r\n")
		}
	}
	if !reflect.DeepEqual(got, want) {
		t.Fatalf("stored\n%s\nfor\n%s", doc.JSON, raw)
	}
}

// checkSecrets checks that a redacted export contains no secrets, and that Parse rejects it if any were
// removed.
func checkSecrets(t testing.TB, doc *reader.Document) {
	t.Helper()
	export := Export(doc.JSON, false)
	again, err := Parse(export, reader.Options{New: true})
	var want []string // path suffixes of the secrets
	plugins := doc.API.Plugins
	if plugins.HMAC != nil || plugins.JWT != nil {
		want = append(want, ".secretKey")
	}
	if plugins.HTTPProxy.ClientCertificate != nil {
		want = append(want, ".clientCertificate.key")
	}
	if want == nil {
		if err != nil || !reflect.DeepEqual(again.API, doc.API) {
			t.Fatalf("export without secrets of an API that has none: %v", err)
		}
		return
	}
	var problems config.Problems
	if !errors.As(err, &problems) || len(problems) != len(want) {
		t.Fatalf("want %d problems, the secrets, in an export without secrets; got %v\n%s", len(want), err, export)
	}
	for _, end := range want {
		if !slices.ContainsFunc(problems, func(p config.Problem) bool { return strings.HasSuffix(p.Path, end) }) {
			t.Fatalf("no problem at %s in an export without secrets: %v\n%s", end, err, export)
		}
	}
	if own := plugins.HTTPProxy.ClientCertificate; own != nil && bytes.Contains(export, []byte(strings.Split(own.Key, "\n")[1])) {
		t.Fatalf("the key of the client certificate is in an export without secrets")
	}
	var swagger struct {
		Extension struct {
			Plugins map[string]struct{ SecretKey *string }
		} `json:"x-toastcloud-apigw"`
	}
	_ = json.Unmarshal(export, &swagger)
	for name, plugin := range swagger.Extension.Plugins {
		if plugin.SecretKey != nil && *plugin.SecretKey != config.SecretPlaceholder {
			t.Fatalf("the secret of %s is in an export without secrets", name)
		}
	}
}

// minimal returns a valid document with extra top-level fields.
func minimal(more string) string {
	return `{"swagger":"2.0","info":{"title":"t"},"basePath":"/k","paths":{},"x-toastcloud-apigw":{"plugins":{"HTTP_PROXY":{"url":"http://h"}}}` + more + `}`
}

func mustParse(t testing.TB, raw string, opts reader.Options) *reader.Document {
	t.Helper()
	doc, err := Parse([]byte(raw), opts)
	if err != nil {
		t.Fatalf("%v\n%s", err, raw)
	}
	return doc
}

// problemsOf returns the problems of a document that Parse must reject.
func problemsOf(t testing.TB, raw string, opts reader.Options) config.Problems {
	t.Helper()
	doc, err := Parse([]byte(raw), opts)
	var problems config.Problems
	if doc != nil || !errors.As(err, &problems) {
		t.Fatalf("accepted, or no problems: %v", err)
	}
	return problems
}

func wantOne(t testing.TB, problems config.Problems, path, part string) {
	t.Helper()
	if len(problems) != 1 || problems[0].Path != path || !strings.Contains(problems[0].Message, part) {
		t.Errorf("want one problem at %s with %q, got:\n%v", path, part, problems)
	}
}

func TestParseRawBytes(t *testing.T) {
	wantOne(t, problemsOf(t, "", reader.Options{}), "$", "is empty")
	wantOne(t, problemsOf(t, " \n\t", reader.Options{}), "$", "is empty")
	wantOne(t, problemsOf(t, "{\n  \"a\": \"é\", }", reader.Options{}), "$", "line 2, column 13: invalid character '}'")
	wantOne(t, problemsOf(t, `{"a":`, reader.Options{}), "$", "line 1, column 5: unexpected end")
	wantOne(t, problemsOf(t, "swagger: '2.0'\n- a\n", reader.Options{}), "$", "not YAML: line 1")
	wantOne(t, problemsOf(t, minimal("")+"{}", reader.Options{}), "$", "after top-level value")
	wantOne(t, problemsOf(t, "{\n\"é\xff\":1}", reader.Options{}), "$", "not UTF-8 at line 2, column 3: byte 0xff")
	wantOne(t, problemsOf(t, "[1,2]", reader.Options{}), "$", "not an array")
	wantOne(t, problemsOf(t, "null", reader.Options{}), "$", "not null")
	if doc := mustParse(t, "\ufeff"+minimal(""), reader.Options{}); string(doc.JSON) != minimal("") {
		t.Errorf("a byte order mark was stored: %q", doc.JSON)
	}
}

func TestParseSizeBound(t *testing.T) {
	fit := config.MaxDocumentBytes - len(minimal(`,"x-fill":""`))
	doc := mustParse(t, minimal(`,"x-fill":"`+strings.Repeat("a", fit)+`"`), reader.Options{})
	if len(doc.JSON) != config.MaxDocumentBytes {
		t.Fatalf("%d bytes", len(doc.JSON))
	}
	if export := Export(doc.JSON, true); len(export) > config.MaxDocumentBytes {
		t.Errorf("the export has %d bytes, which no import takes", len(export))
	}
	wantOne(t, problemsOf(t, minimal(`,"x-fill":"`+strings.Repeat("a", fit+1)+`"`), reader.Options{}), "$", "20971521 bytes, but the limit is 20971520")
	bare := strings.Replace(minimal(""), `,"x-toastcloud-apigw":{"plugins":{"HTTP_PROXY":{"url":"http://h"}}}`, "", 1)
	bare = bare[:len(bare)-1] + `,"x-fill":"` + strings.Repeat("a", config.MaxDocumentBytes-len(bare)-12) + `"}`
	wantOne(t, problemsOf(t, bare, reader.Options{Backend: "http://h"}), "$", "such as its backend")
}

func TestParseDepthBound(t *testing.T) {
	nest := func(n int) string {
		return minimal(`,"x-n":` + strings.Repeat("[", n) + strings.Repeat("]", n))
	}
	mustParse(t, nest(config.MaxDepth-1), reader.Options{})
	deep := problemsOf(t, nest(config.MaxDepth), reader.Options{})
	wantOne(t, deep, "$['x-n']"+strings.Repeat("[0]", config.MaxDepth-1), "at most 100 levels")
	problemsOf(t, strings.Repeat("[", 1<<20), reader.Options{})
	// Indented, this would be hundreds of megabytes.
	wide := minimal(`,"x-n":` + strings.Repeat("[", 98) + strings.Repeat("0,", 1<<20) + "0" + strings.Repeat("]", 98))
	doc := mustParse(t, wide, reader.Options{})
	if export := Export(doc.JSON, true); !bytes.Equal(export, doc.JSON) {
		t.Error("an export that is too large to import was not left compact")
	}
}

func TestParseEndpointBound(t *testing.T) {
	paths := func(n int) string {
		var b strings.Builder
		for i := range n {
			fmt.Fprintf(&b, `,"/%d":{"get":{"x-toastcloud-apigw":{"plugins":{"ENDPOINT_USAGE_QUOTA":{"usageQuotaBeans":[{"maxUsageQuota":1,"resetTimeSeconds":1},{"maxUsageQuota":1,"resetTimeSeconds":2}]}}}}}`, i)
		}
		return strings.Replace(minimal(""), `"paths":{}`, `"paths":{`+b.String()[1:]+`}`, 1)
	}
	doc := mustParse(t, paths(config.MaxLimits/2), reader.Options{})
	draft := doc.Draft()
	if err := draft.Check(); err != nil || len(draft.Limits) != config.MaxLimits {
		t.Errorf("%d limits: %v", len(draft.Limits), err)
	}
	wantOne(t, problemsOf(t, paths(config.MaxLimits/2+1), reader.Options{})[:1], "$", "40002 limits, but the limit is 40000")
	wantOne(t, problemsOf(t, strings.ReplaceAll(paths(config.MaxEndpoints+1), "x-toastcloud-apigw\":{\"plugins\":{\"E", "x-a\":{\"plugins\":{\"E"), reader.Options{}), "$.paths", "more than 50000 operations")
}

func TestParseProblemBound(t *testing.T) {
	long := strings.Repeat("x", 1<<20)
	problems := problemsOf(t, minimal(`,"x-`+long+`":{"a":[`+strings.Repeat(`{"b":1,"b":1},`, 5000)+`0]}`), reader.Options{})
	if len(problems) != source.MaxProblems+1 || !strings.Contains(problems[source.MaxProblems].Message, "4000 more") {
		t.Errorf("%d problems, last %v", len(problems), problems[len(problems)-1])
	}
	if size := len(problems.Error()); size > 1<<20 {
		t.Errorf("the list of problems has %d bytes", size)
	}
}

// TestParseIsDeterministic repeatedly parses a document with many problems, to check that their order does not
// depend on map iteration.
func TestParseIsDeterministic(t *testing.T) {
	files, err := filepath.Glob("testdata/*.txt")
	if err != nil {
		t.Fatal(err)
	}
	for _, file := range files {
		g := readGolden(t, file)
		first, firstErr := Parse([]byte(g.input), g.opts)
		for range 20 {
			again, err := Parse([]byte(g.input), g.opts)
			if !reflect.DeepEqual(again, first) || !reflect.DeepEqual(err, firstErr) {
				t.Fatalf("%s: another result: %v, then %v", file, firstErr, err)
			}
		}
	}
}

// TestParseSpellings checks values on both sides of each boundary.
func TestParseSpellings(t *testing.T) {
	quota := func(max, seconds string) string {
		return minimal("")[:len(minimal(""))-3] + `,"USAGE_QUOTA":{"usageQuotaBeans":[{"maxUsageQuota":` + max + `,"resetTimeSeconds":` + seconds + `}]}}}}`
	}
	proxy := func(url string) string { return strings.Replace(minimal(""), "http://h", url, 1) }
	key := func(key string) string { return strings.Replace(minimal(""), `"/k"`, source.Quote(key), 1) }
	title := func(title string) string { return strings.Replace(minimal(""), `"t"`, source.Quote(title), 1) }
	pattern := func(p string) string {
		return strings.Replace(minimal(""), `"paths":{}`, `"paths":{`+source.Quote(p)+`:{"get":{}}}`, 1)
	}
	for _, c := range []struct {
		doc string
		ok  bool
	}{
		{quota("1", "1"), true}, {quota("1000000000000", "31536000"), true},
		{quota("0", "1"), false}, {quota("1000000000001", "1"), false}, {quota("1", "31536001"), false},
		{quota("1", "0"), false}, {quota("-1", "1"), false}, {quota("1.0", "1"), false}, {quota("1e3", "1"), false},
		{quota("9223372036854775808", "1"), false}, {quota("18446744073709551617", "1"), false},
		{quota(`"1"`, "1"), false}, {quota("true", "1"), false}, {quota("1", "4294967297"), false}, {quota("null", "1"), false},
		{proxy("http://h"), true}, {proxy("HTTPS://H:65535/a/b%20c/"), true}, {proxy("http://[::1]:8080"), true},
		{proxy("http://127.0.0.1"), true}, {proxy("http://a_b.c-d."), true}, {proxy("http://h:1"), true}, {proxy("http://[2001:db8::1]"), true},
		{proxy("http://h:0"), false}, {proxy("http://h:65536"), false}, {proxy("http://h:"), false}, {proxy("http://h:+1"), false},
		{proxy("http://"), false}, {proxy("http://:80"), false}, {proxy("http:///x"), false}, {proxy("//h"), false}, {proxy("h:80"), false},
		{proxy("ftp://h"), false}, {proxy("http:h"), false}, {proxy("http://u@h"), false}, {proxy("http://u:p@h"), false}, {proxy("http://@h"), false},
		{proxy("http://h?"), false}, {proxy("http://h/?a=b"), false}, {proxy("http://h#"), false}, {proxy("http://h/%zz"), false},
		{proxy("http://h/a/../b"), false}, {proxy("http://h/%2E%2e"), false}, {proxy("http://h/."), false}, {proxy("http://h/..."), true},
		{proxy("http://h h"), false}, {proxy("http://é"), false}, {proxy("http://h/é"), false}, {proxy(`http://h\\x`), false},
		{proxy("http://h\\r\\nX: y"), false}, {proxy("http://1.2.3"), false}, {proxy("http://1.2.3.256"), false}, {proxy("http://0x7f.1"), false},
		{proxy("http://[::1"), false}, {proxy("http://::1"), false}, {proxy("http://[1.2.3.4]"), false}, {proxy("http://[fe80::1%25lo]"), false},
		{proxy("http://a..b"), false}, {proxy("http://a,b"), false}, {proxy("http://" + strings.Repeat("a.", 127) + "b"), false},
		{proxy("http://h/" + strings.Repeat("a", reader.MaxURLBytes-9)), true}, {proxy("http://h/" + strings.Repeat("a", reader.MaxURLBytes-8)), false},
		{key("/AZaz09._~-"), true}, {key("/" + strings.Repeat("a", 64)), true}, {key("/..."), true},
		{key("/" + strings.Repeat("a", 65)), false}, {key("/"), false}, {key(""), false}, {key("k"), false}, {key("/."), false}, {key("/.."), false},
		{key("/a/b"), false}, {key("/a/"), true}, {key("//a"), false}, {key("/a%20b"), false}, {key("/a b"), false}, {key("/é"), false}, {key("/a\x00"), false},
		{title("API 게이트웨이 <&>"), true}, {title(strings.Repeat("é", 256)), true}, {title(strings.Repeat("é", 257)), false},
		{title(""), false}, {title(" "), false}, {title("a\nb"), false}, {title("a\u0085"), false}, {strings.Replace(minimal(""), `"t"`, `"\ud800"`, 1), false},
		{pattern("/"), true}, {pattern("/a?b/*/**/{x:[0-9]+}"), true}, {pattern("/" + strings.Repeat("a", 1023)), true},
		{pattern("/" + strings.Repeat("a", 1024)), false}, {pattern(""), false}, {pattern("a"), false}, {pattern("/a\nb"), false}, {pattern("/\x7f"), false},
	} {
		if _, err := Parse([]byte(c.doc), reader.Options{}); (err == nil) != c.ok {
			t.Errorf("want accepted %t, got %v\n%s", c.ok, err, source.Shorten(c.doc, 300))
		}
	}
}

func TestSecretsAreNotRepeated(t *testing.T) {
	for _, more := range []string{
		`"HMAC":{"secretKey":["hunter2"],"clockSkew":0}`,
		`"HMAC":{"secretKey":12342,"clockSkew":0}`,
		`"JWT":{"secretKey":"hunter2\ufffd"}`,
		`"JWT":{"secretKey":"` + strings.Repeat("hunter2", 1000) + `"}`,
		`"PRE_API":{"method":"GET","url":"http://u:hunter2@h"}`,
		`"PRE_API":{"method":"GET","url":"http://u:hunter2@h:x"}`,
		`"PRE_API":{"method":"GET","url":"u:hunter2@h"}`,
	} {
		doc := minimal("")[:len(minimal(""))-3] + "," + more + "}}}"
		problems := problemsOf(t, doc, reader.Options{Backend: "http://u:hunter2@h"})
		if text := problems.Error(); strings.Contains(text, "hunter2") || strings.Contains(text, "12342") {
			t.Errorf("a secret is in the problems:\n%s", text)
		}
	}
}

func FuzzParse(f *testing.F) {
	files, err := filepath.Glob("testdata/*.txt")
	if err != nil {
		f.Fatal(err)
	}
	for _, file := range files {
		g := readGolden(f, file)
		f.Add([]byte(g.input), strings.Join(g.opts.BackendFlags(), "\n"))
	}
	f.Add([]byte(`{"a":"\"}`), "")
	f.Add([]byte("swagger: 2.0\ninfo: &i {title: t}\nbasePath: /k\nx-i: {<<: *i, a: |\n  b\n  }\npaths: {/a: {get: {}}}\n"), "http://h")
	f.Add([]byte("openapi: 3.1.0\ninfo: {title: t}\nservers: [{url: https://h/k}]\npaths: {/a: {get: {}}}\n"), "http://h")
	f.Add([]byte(`{"openapi":"3.2.0","info":{"title":"t"},"servers":[{"url":"k"}],"security":[{"a":[]}],"paths":{"/a/{b}":{"$ref":"#/paths/~1c","parameters":[{"$ref":"#/x"}]},"/c":{"query":{},"get":{"servers":[],"parameters":[{"name":"b","in":"path","schema":{"pattern":"a/b"}}]}}}}`), "http://h")
	f.Add([]byte(`{"openapi":"3.0.0","info":{"title":"t"},"servers":[{"url":"https://Bücher.example:8443/{v}/a/","variables":{"v":{"default":1}}}],"paths":{"/a":{"get":{}}},"x-toastcloud-apigw":{"publicUrls":["https://*.b.example/%61;","http://b.example/"],"plugins":{"HTTP_PROXY":{"targets":[{"url":"http://h"},{"url":"http://i/"}]}}}}`), "")
	f.Add([]byte(`{"openapi":"3.0.0","info":{"title":"t\n"},"servers":[{"description":"d","url":"{{u}}/v1"},{"url":"{{u}}"}],"paths":{"/a":{"get":{}}},"x-toastcloud-apigw":{"key":"k"}}`), "http://h")
	f.Add([]byte("openapi: 3.0.0\ninfo: {title: \"t\\/u\"}\nservers: [{url: '{{u}}'}]\npaths: {/a: {get: {}}}\nx-toastcloud-apigw: {key: k, publicUrls: ['https://a.example']}\n"), "http://h")
	f.Fuzz(func(t *testing.T, raw []byte, servers string) {
		opts := reader.Options{New: true, Advise: true, Pattern: noTripleStar, Rewrite: balanced}
		if opts.SetBackends(strings.Split(servers, "\n")) != nil {
			return
		}
		if len(raw)%4 == 1 {
			opts.PublicURLs = []string{reader.OwnPublicURLs}
		}
		doc, err := Parse(raw, opts)
		if err != nil {
			var problems config.Problems
			if doc != nil || !errors.As(err, &problems) || len(problems) == 0 {
				t.Fatalf("%v, %T", doc, err)
			}
			return
		}
		checkRoundTrip(t, raw, opts, doc)
		opts.PublicURLs = nil
		renamed, err := Rename(doc.JSON, "other", "Other")
		if err != nil {
			t.Fatal(err)
		}
		opts.Backend, opts.RouteBackends = "", nil
		clone, err := Parse(renamed, opts)
		if err != nil {
			t.Fatalf("the clone request was rejected: %v", err)
		}
		if clone.API.PublicURLs != nil {
			t.Fatal("the clone has public URLs")
		}
		clone.API.Key, clone.API.Name, clone.API.PublicURLs = doc.API.Key, doc.API.Name, doc.API.PublicURLs
		if !reflect.DeepEqual(clone.API, doc.API) {
			t.Fatal("the clone is a different API")
		}
	})
}

// TestParseFieldBounds checks lists and strings at their size limits and just beyond.
func TestParseFieldBounds(t *testing.T) {
	list := func(n int, item func(i int) string) string {
		items := make([]string, n)
		for i := range items {
			items[i] = item(i)
		}
		return strings.Join(items, ",")
	}
	ip := func(int) string { return `{"ip":"::1"}` }
	header := func(i int) string { return fmt.Sprintf(`"x-%d":"1"`, i) }
	a := func(n int) string { return strings.Repeat("a", n) }
	const maintenance = `"MAINTENANCE":{"isUse":true,"statusCode":200,"headers":`
	for _, c := range []struct{ fits, tooMuch, path, part string }{
		{`"IPACL":{"isPermit":true,"ipList":[` + list(config.MaxIPs, ip) + `]}`, `"IPACL":{"isPermit":true,"ipList":[` + list(config.MaxIPs+1, ip) + `]}`,
			"IPACL.ipList[10000]", "the limit is 10000"},
		{`"URI_REWRITE":{"uriPattern":"` + a(4096) + `","rewriteUri":""}`, `"URI_REWRITE":{"uriPattern":"` + a(4097) + `","rewriteUri":""}`,
			"URI_REWRITE", "4097 bytes, but the limit is 4096"},
		{maintenance + `{` + list(reader.MaxHeaders, header) + `}}`, maintenance + `{` + list(reader.MaxHeaders+1, header) + `}}`,
			"MAINTENANCE.headers", "101 headers, but the limit is 100"},
		{maintenance + `{"x":"` + a(8192) + `"}}`, maintenance + `{"x":"` + a(8193) + `"}}`,
			"MAINTENANCE.headers.x", "8193 bytes"},
		{maintenance + `{"` + a(256) + `":""}}`, maintenance + `{"` + a(257) + `":""}}`,
			"MAINTENANCE.headers." + a(200) + "…", "at most 256"},
		{maintenance + `{"x":"\t~é"}}`, maintenance + `{"x":"\u007f"}}`, "MAINTENANCE.headers.x", "control character"},
		{`"HMAC":{"secretKey":"` + a(4096) + `","clockSkew":0}`, `"HMAC":{"secretKey":"` + a(4097) + `","clockSkew":0}`,
			"HMAC.secretKey", "4097 bytes"},
		{`"CORS":{"allowedOrigins":["a+b.c-1://x"]}`, `"CORS":{"allowedOrigins":["1a://x"]}`,
			"CORS.allowedOrigins[0]", "must be"},
	} {
		with := func(plugin string) string { return minimal("")[:len(minimal(""))-3] + "," + plugin + "}}}" }
		mustParse(t, with(c.fits), reader.Options{})
		wantOne(t, problemsOf(t, with(c.tooMuch), reader.Options{}), "$['x-toastcloud-apigw'].plugins."+c.path, c.part)
	}
}

// TestParseOddValues substitutes odd values at every position of a document that uses every feature. Each
// result must either be rejected or satisfy checkRoundTrip.
func TestParseOddValues(t *testing.T) {
	g := readGolden(t, "testdata/everything.txt")
	text, err := source.Compact([]byte(g.input))
	if err != nil {
		t.Fatal(err)
	}
	accepted, rejected := 0, 0
	try := func(from, to int, with string) {
		raw := source.Apply(text, []source.Edit{{From: from, To: to, With: with}})
		doc, err := Parse(raw, g.opts)
		if err != nil {
			rejected++
			return
		}
		accepted++
		checkRoundTrip(t, raw, g.opts, doc)
	}
	var walk func(v source.Value)
	walk = func(v source.Value) {
		for _, odd := range []string{`null`, `true`, `0`, `-1`, `1e400`, `""`, `"*"`, `"\ud800"`, `"\u0000"`, `"a/b?c#d@e:f"`, `"x-cloudtoast-apigw"`, `{}`, `[]`, `[{}]`, `{"":{}}`, `{"plugins":{}}`} {
			try(v.At, v.At+len(v.Raw), odd)
		}
		switch v.Kind() {
		case source.KindObject:
			for _, m := range v.Fields() {
				for _, odd := range []string{`""`, `"x-cloudtoast-apigw"`, `"get"`, `"plugins"`, `"a'\\\n"`, `"\ud800"`} {
					try(m.KeyAt, m.KeyAt+len(m.RawKey), odd)
				}
				try(m.KeyAt, m.KeyAt, m.RawKey+":0,") // duplicate key
				walk(m.Value)
			}
		case source.KindArray:
			for _, item := range v.Items() {
				walk(item)
			}
		}
	}
	walk(source.Value{Raw: text})
	if accepted < 500 || rejected < 1000 {
		t.Errorf("accepted %d, rejected %d: the odd values do not reach what they should", accepted, rejected)
	}
}
