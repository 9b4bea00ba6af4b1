package schemacheck

import (
	"bytes"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/santhosh-tekuri/jsonschema/v6"
	"pgregory.net/rapid"

	"github.com/tollgate/tollgate/proxy/httpreq"
	"github.com/tollgate/tollgate/store/config/formats"
	"github.com/tollgate/tollgate/store/config/reader"
)

// violationOf checks a JSON text against the first of some schemas.
func violationOf(t testing.TB, body string, schemas ...string) string {
	t.Helper()
	validators, faults := compile(schemas)
	if faults != nil {
		t.Fatalf("%s: %v", schemas, faults)
	}
	return (&Content{mediaType: "application/json", validator: validators[0]}).Check([]byte(body))
}

// TestViolations: the first mistake is named with its place.
func TestViolations(t *testing.T) {
	t.Parallel()
	const order = `{"type":"object","required":["id","items"],"properties":{
		"id":{"type":"integer","minimum":1,"exclusiveMaximum":100},
		"items":{"type":"array","maxItems":2,"items":{"type":"object","properties":{"name":{"type":"string","minLength":2,"maxLength":4,"pattern":"^[a-zé]+$"}},"additionalProperties":false}},
		"state":{"enum":["new","old"]},"price":{"type":"number","multipleOf":0.01},"at":{"type":"string","format":"date-time"},
		"tags":{"type":"array","uniqueItems":true,"items":{"type":["string","null"]}}}}`
	for body, want := range map[string]string{
		`{"id":1,"items":[]}`: "",
		`{"id":1.0,"items":[{"name":"ab"}],"state":"new","price":19.99,"at":"2024-02-29T12:00:00Z","tags":["a",null]}`: "",
		`{"id":10e-1,"items":[],"more":{"a":[true,false,null]}}`:                                                       "",
		`{"id":1,"items":[{"name":"\u00e9\u00e9"}]}`:                                                                   "",
		`{"\u0069d":1,"items":[]}`:                                                                                     "",
		``:                                                                                                             "the body is not JSON",
		`{"id":1,"items":[]`:                                                                                           "the body is not JSON",
		`{"id":1,"items":[]}x`:                                                                                         "the body is not JSON",
		`[]`:                                                                                                           "$ must be an object, not a list",
		`{"items":[]}`:                                                                                                 "$.id is missing",
		`{"id":"1","items":[]}`:                                                                                        "$.id must be a whole number, not a text",
		`{"id":1.5,"items":[]}`:                                                                                        "$.id must be a whole number, not a number",
		`{"id":0,"items":[]}`:                                                                                          "$.id must be at least 1",
		`{"id":100,"items":[]}`:                                                                                        "$.id must be less than 100",
		`{"id":1e999999999999,"items":[]}`:                                                                             "$.id must be less than 100",
		`{"id":1,"items":[{},{},{}]}`:                                                                                  "$.items must have at most 2 items",
		`{"id":1,"items":[{},{"name":"a"}]}`:                                                                           "$.items[1].name must have at least 2 characters",
		`{"id":1,"items":[{"name":"éééé"},{"name":"ababa"}]}`:   "$.items[1].name must have at most 4 characters",
		`{"id":1,"items":[{"name":"a1"}]}`:                      "$.items[0].name does not match the pattern ^[a-zé]+$",
		`{"id":1,"items":[{"name":"ab","a b'c":1}]}`:            `$.items[0]['a b\'c'] is not allowed`,
		`{"id":1,"items":[],"state":"gone"}`:                    `$.state must be "new" or "old"`,
		`{"id":1,"items":[],"price":0.001}`:                     "$.price must be a multiple of 0.01",
		`{"id":1,"items":[],"at":"yesterday"}`:                  "$.at must be a date-time",
		`{"id":1,"items":[],"at":"2024-05-03T10:00:00"}`:        "$.at must be a date-time: 2024-05-03T10:00:00 lacks the offset, such as Z",
		`{"id":1,"items":[],"tags":["a","b","\u0061"]}`:         "$.tags[2] stands in the list twice",
		`{"id":1,"items":[],"tags":["a",7]}`:                    "$.tags[1] must be null or a text, not a number",
		`{"id":1,"items":[],"id":"2"}`:                          "$.id must be a whole number, not a text", // a backend may take either
		`{"id":1,"items":` + strings.Repeat("[", 300):           "the body is nested too deep: at most 200 levels are allowed",
		`{"id":1,"items":[],"` + strings.Repeat("é", 200) + `x`: "the body is not JSON",
	} {
		if got := violationOf(t, body, order); got != want {
			t.Errorf("%.80s: %q, want %q", body, got, want)
		}
	}
}

// TestAlternatives: of several schemas, the one that was meant says what is wrong.
func TestAlternatives(t *testing.T) {
	t.Parallel()
	const pet = `{"oneOf":[
		{"type":"object","properties":{"kind":{"const":"cat"},"lives":{"type":"integer"}},"required":["kind"]},
		{"type":"object","properties":{"kind":{"const":"dog"},"tricks":{"type":"array","items":{"type":"string"}}},"required":["kind","tricks"]}]}`
	for body, want := range map[string]string{
		`{"kind":"cat","lives":9}`:             "",
		`{"lives":"nine","kind":"cat"}`:        "$.lives must be a whole number, not a text",
		`{"kind":"dog","tricks":["sit",1]}`:    "$.tricks[1] must be a text, not a number",
		`{"kind":"dog"}`:                       "$.tricks is missing",
		`7`:                                    "$ must be an object, not a number",
		`{"kind":"cow","lives":1,"tricks":[]}`: `$.kind must be "cat" or "dog"`,
	} {
		if got := violationOf(t, body, pet); got != want {
			t.Errorf("%s: %q, want %q", body, got, want)
		}
	}
}

// TestRecursion: schemas can refer to themselves, also for one and the same value, and no body
// takes more steps than in proportion to its length.
func TestRecursion(t *testing.T) {
	t.Parallel()
	const tree = `{"type":"object","properties":{"name":{"type":"string"},"children":{"type":"array","items":{"$ref":"#/$defs/0"}}}}`
	deep := strings.Repeat(`{"name":"a","children":[`, 60) + `{"name":1}` + strings.Repeat("]}", 60)
	if got, want := violationOf(t, deep, tree), "$"+strings.Repeat(".children[0]", 60)+".name"; !strings.HasPrefix(got, want[:200]) {
		t.Errorf("%q, want %q", got, want)
	}
	pets := []string{`{"oneOf":[{"$ref":"#/$defs/1"},{"$ref":"#/$defs/2"}],"required":["name"]}`,
		`{"allOf":[{"$ref":"#/$defs/0"},{"required":["lives"]}]}`, `{"allOf":[{"$ref":"#/$defs/0"},{"required":["tricks"]}]}`}
	for body, want := range map[string]string{`{"name":"a","lives":9}`: "", `{"name":"a"}`: "$.lives is missing", `{"lives":9}`: "$.name is missing"} {
		if got := violationOf(t, body, pets...); got != want {
			t.Errorf("%s: %q, want %q", body, got, want)
		}
	}
	if got := violationOf(t, `1`, `{"$ref":"#/$defs/1"}`, `{"$ref":"#/$defs/0"}`); got != "" {
		t.Errorf("references that lead nowhere: %q", got)
	}
	// Alternatives that lead back, for a parameter whose kind they decide.
	e := endpoints(t, `"openapi":"3.0.3","components":{"schemas":{"A":{"oneOf":[{"$ref":"#/components/schemas/B"},{"$ref":"#/components/schemas/C"}]},
		"B":{"anyOf":[{"$ref":"#/components/schemas/A"},{"$ref":"#/components/schemas/C"}]},"C":{"allOf":[{"$ref":"#/components/schemas/A"},{"$ref":"#/components/schemas/B"}]}}}`,
		`"/":{"get":{"parameters":[{"in":"query","name":"a","style":"deepObject","schema":{"type":"object","allOf":[{"$ref":"#/components/schemas/A"}]}}]}}`)["GET /"]
	_ = e.Parameters(read(t, "/?a[b]=1", ""))
	// Each level doubles the ways through these schemas.
	validator := `{"oneOf":[{"type":"object","properties":{"op":{"const":"and"},"of":{"type":"array","items":{"$ref":"#/$defs/0"}}}},
		{"type":"object","properties":{"of":{"type":"array","items":{"$ref":"#/$defs/0"}},"op":{"const":"or"}}}]}`
	body := strings.Repeat(`{"of":[`, 90) + strings.Repeat(`],"op":"or"}`, 90)
	if got := violationOf(t, body, validator); got != "$ "+tooComplex {
		t.Errorf("%q", got)
	}
	if got := violationOf(t, `"`+strings.Repeat("a", 1<<20)+`"`, `{"pattern":"^(a|b|ab){1,900}x$"}`); got != "$ "+tooComplex {
		t.Errorf("%q", got)
	}
}

// TestLikeLibrary compares verdicts with those of the library that compiles the schemas.
func TestLikeLibrary(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		schemas := []string{anySchema(t, 3), anySchema(t, 2), anySchema(t, 1)}
		whole := fmt.Sprintf(`{"$ref":"#/$defs/0","$defs":{"0":%s,"1":%s,"2":%s}}`, schemas[0], schemas[1], schemas[2])
		from, err := jsonschema.UnmarshalJSON(strings.NewReader(whole))
		if err != nil {
			t.Fatal(err, whole)
		}
		library := jsonschema.NewCompiler()
		library.DefaultDraft(jsonschema.Draft2020)
		if err := library.AddResource("test:0", from); err != nil {
			t.Fatal(err)
		}
		want, err := library.Compile("test:0")
		if err != nil {
			t.Fatal(err, whole)
		}
		validators, faults := compile(schemas)
		if faults != nil {
			t.Fatal(faults)
		}
		for range 5 {
			body := anyValue(t, 3)
			v, err := jsonschema.UnmarshalJSON(strings.NewReader(body))
			if err != nil {
				t.Fatal(err, body)
			}
			got := (&Content{mediaType: "application/json", validator: validators[0]}).Check([]byte(body))
			if err := want.Validate(v); (err == nil) != (got == "") {
				t.Fatalf("schema %s\nvalue %s\ngot %q, want %v", whole, body, got, err)
			}
		}
	})
}

// anySchema draws a schema of few names and values, so that many match.
func anySchema(t *rapid.T, depth int) string {
	var fields []string
	seen := map[string]bool{}
	for range rapid.IntRange(0, 3).Draw(t, "keywords") {
		name := rapid.SampledFrom(keywords).Draw(t, "keyword")
		if seen[name] {
			continue
		}
		seen[name] = true
		sub := func() string {
			if depth == 0 {
				return rapid.SampledFrom([]string{"true", "false", `{"type":"integer"}`, `{"type":"string"}`, `{"$ref":"#/$defs/1"}`, `{"$ref":"#/$defs/2"}`}).Draw(t, "leaf")
			}
			return anySchema(t, depth-1)
		}
		value := ""
		switch name {
		case "type":
			value = rapid.SampledFrom([]string{`"object"`, `"array"`, `"integer"`, `"number"`, `"string"`, `["integer","null"]`, `["object","array"]`, `"boolean"`}).Draw(t, "type")
		case "enum":
			value = "[" + anyValue(t, 1) + "," + anyValue(t, 1) + "]"
		case "const":
			value = anyValue(t, 1)
		case "required":
			value = rapid.SampledFrom([]string{`["a"]`, `["a","b"]`, `[]`}).Draw(t, "required")
		case "dependentRequired":
			value = `{"a":["b"]}`
		case "properties", "dependentSchemas":
			value = fmt.Sprintf(`{"a":%s,"b":%s}`, sub(), sub())
		case "patternProperties":
			value = fmt.Sprintf(`{"^a":%s}`, sub())
		case "allOf", "anyOf", "oneOf", "prefixItems":
			value = "[" + sub() + "," + sub() + "]"
		case "minimum", "maximum", "exclusiveMinimum", "exclusiveMaximum", "minLength", "maxLength", "minItems", "maxItems", "minProperties", "maxProperties", "minContains", "maxContains":
			value = rapid.SampledFrom([]string{"0", "1", "2"}).Draw(t, "bound")
		case "multipleOf":
			value = rapid.SampledFrom([]string{"2", "0.5"}).Draw(t, "step")
		case "uniqueItems":
			value = "true"
		case "pattern":
			value = `"^a"`
		default:
			value = sub()
		}
		fields = append(fields, fmt.Sprintf("%q:%s", name, value))
	}
	return "{" + strings.Join(fields, ",") + "}"
}

var keywords = []string{
	"type", "type", "enum", "const", "required", "dependentRequired", "properties", "properties", "dependentSchemas", "patternProperties", "additionalProperties",
	"unevaluatedProperties", "propertyNames", "allOf", "anyOf", "oneOf", "not", "if", "then", "else", "items", "prefixItems", "unevaluatedItems", "contains",
	"minContains", "maxContains", "minimum", "maximum", "exclusiveMinimum", "exclusiveMaximum", "multipleOf", "minLength", "maxLength", "pattern",
	"minItems", "maxItems", "uniqueItems", "minProperties", "maxProperties",
}

func anyValue(t *rapid.T, depth int) string {
	kinds := 3
	if depth > 0 {
		kinds = 5
	}
	switch rapid.IntRange(0, kinds).Draw(t, "kind") {
	case 0:
		return rapid.SampledFrom([]string{"0", "1", "2", "3", "1.0", "0.5", "1.5", "-1", "10e-1", "2E0", "-0"}).Draw(t, "number")
	case 1:
		return rapid.SampledFrom([]string{`""`, `"a"`, `"b"`, `"ab"`, `"\u0061"`, `"é"`, `"a\"b"`}).Draw(t, "text")
	case 2:
		return rapid.SampledFrom([]string{"true", "false", "null"}).Draw(t, "word")
	case 3, 4:
		var list []string
		for _, name := range []string{"a", "b", "ab"} {
			if rapid.Bool().Draw(t, "has") {
				list = append(list, fmt.Sprintf("%q: %s", name, anyValue(t, depth-1)))
			}
		}
		return "{" + strings.Join(list, " ,") + "}"
	}
	var list []string
	for range rapid.IntRange(0, 3).Draw(t, "items") {
		list = append(list, anyValue(t, depth-1))
	}
	return "[" + strings.Join(list, ", ") + "]"
}

// FuzzJSON: what is read is what encoding/json takes for JSON, up to its depth.
func FuzzJSON(f *testing.F) {
	for _, text := range []string{``, ` {"a" : [1, -0.5e+3, "\u00e9\n", true, false, null, {}, []]} `, `{"a":1,}`, `[1 2]`, `01`, `1.`, `-`, `"\x"`, `"\u12g4"`, "\"\n\"", `{"a"}`, `{1:2}`, `tru`, `1e`, `[`, `{"a":`, `"`} {
		f.Add([]byte(text))
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		var c tree
		if err := c.read(text); err != errDeep && (err == nil) != json.Valid(text) {
			t.Errorf("%q: %v", text, err)
		}
	})
}

// TestSameSchemasAreAllocatedOnce: the parameters of a large document have the same few schemas, which cost
// little more than one; a mistake in them is told of each.
func TestSameSchemasAreAllocatedOnce(t *testing.T) {
	const schema = `{"type":"object","properties":{"a":{"type":"integer"},"b":{"type":"string","maxLength":5}}}`
	one := testing.AllocsPerRun(5, func() { compile([]string{schema}) })
	many := testing.AllocsPerRun(5, func() { compile(slices.Repeat([]string{schema}, 500)) })
	if many > 5*one {
		t.Errorf("500 equal schemas need %g allocations, one needs %g", many, one)
	}
	_, faults := compile([]string{`{"type":"x"}`, `{}`, `{"type":"x"}`})
	if len(faults) != 2 || faults[0].Schema != 0 || faults[1].Schema != 2 {
		t.Errorf("%v", faults)
	}
}

// TestReadOnlyElsewhere: a client need not send what the server sets, whichever schema of the same
// value says so.
func TestReadOnlyElsewhere(t *testing.T) {
	t.Parallel()
	diamonds := "" // 2^18 ways lead through them
	for i := range 18 {
		next := fmt.Sprintf(`{"$ref":"#/components/schemas/D%d"}`, i+1)
		diamonds += fmt.Sprintf(`,"D%d":{"required":["id"],"allOf":[%s,%s]}`, i, next, next)
	}
	base := `"Base":{"type":"object","required":["id","name"],"properties":{"id":{"type":"string","readOnly":true},"name":{"type":"string"}}},
		"Named":{"type":"object","required":["id","name"],"properties":{"name":{"type":"string"}}},"Loop":{"required":["id"],"allOf":[{"$ref":"#/components/schemas/Loop"},{"$ref":"#/components/schemas/Loop"},{"$ref":"#/components/schemas/Base"}]}` +
		diamonds + `,"D18":{"$ref":"#/components/schemas/Base"}`
	for schema, of := range map[string]map[string]string{
		`{"required":["id","price"],"allOf":[{"$ref":"#/components/schemas/Base"}],"properties":{"price":{"type":"integer"}}}`: {
			`{"name":"a","price":1}`: "", `{"name":"a"}`: "$.price is missing", `{"price":1}`: "$.name is missing"},
		`{"allOf":[{"$ref":"#/components/schemas/Base"},{"type":"object","required":["id","price"],"properties":{"price":{"type":"integer"}}}]}`: {
			`{"name":"a","price":1}`: "", `{"name":"a"}`: "$.price is missing"},
		`{"allOf":[{"$ref":"#/components/schemas/Named"}],"properties":{"id":{"type":"string","readOnly":true}}}`: {
			`{"name":"a"}`: "", `{}`: "$.name is missing", `{"id":"1"}`: "$.name is missing"},
		`{"$ref":"#/components/schemas/Named"}`: {`{"name":"a"}`: "$.id is missing"},
		`{"$ref":"#/components/schemas/D0"}`:    {`{}`: "$.name is missing"},
		`{"$ref":"#/components/schemas/Loop"}`:  {`{"name":"a"}`: "", `{}`: "$.name is missing"},
	} {
		e := endpoints(t, `"openapi":"3.0.3","components":{"schemas":{`+base+`}}`, `"/":{"post":{"requestBody":{"content":{"application/json":{"schema":`+schema+`}}}}}`)["POST /"]
		for body, want := range of {
			how, _ := e.Of([]byte("application/json"))
			if got := how.Check([]byte(body)); got != want {
				t.Errorf("%s: %s has %q, want %q", schema, body, got, want)
			}
		}
	}
	newer := endpoints(t, `"openapi":"3.1.0","components":{"schemas":{`+base+`}}`, `"/":{"post":{"requestBody":{"content":{"application/json":{"schema":
		{"$ref":"#/components/schemas/Named","properties":{"id":{"readOnly":true}}}}}}}}`)["POST /"]
	how, _ := newer.Of([]byte("application/json"))
	if got := how.Check([]byte(`{"name":"a"}`)); got != "" {
		t.Errorf("beside $ref: %s", got)
	}
}

const ordersSchema = `{"type":"object","required":["orders"],"properties":{"orders":{"type":"array","items":{
	"type":"object","required":["id","name"],"properties":{"id":{"type":"integer","minimum":1},"name":{"type":"string","maxLength":80},
	"state":{"enum":["new","old"]},"price":{"type":"number","minimum":0},"tags":{"type":"array","items":{"type":"string"}}}}}}}`

// orders is a body of about n bytes.
func orders(n int) []byte {
	b := bytes.NewBufferString(`{"orders":[`)
	for i := 1; b.Len() < n-80; i++ {
		if i > 1 {
			b.WriteByte(',')
		}
		fmt.Fprintf(b, `{"id":%d,"name":"item number %d","state":"new","price":12.5,"tags":["a","bc"]}`, i, i)
	}
	b.WriteString("]}")
	return b.Bytes()
}

// BenchmarkBody checks bodies, also with the library that only compiles the schemas here.
func BenchmarkBody(b *testing.B) {
	validators, _ := compile([]string{ordersSchema})
	content := &Content{mediaType: "application/json", validator: validators[0]}
	from, err := jsonschema.UnmarshalJSON(strings.NewReader(ordersSchema))
	if err != nil {
		b.Fatal(err)
	}
	library := jsonschema.NewCompiler()
	if err := library.AddResource("test:0", from); err != nil {
		b.Fatal(err)
	}
	schema := library.MustCompile("test:0")
	for name, size := range map[string]int{"1KB": 1000, "100KB": 100_000} {
		body := orders(size)
		b.Run(name, func(b *testing.B) {
			b.SetBytes(int64(len(body)))
			b.ReportAllocs()
			for b.Loop() {
				if violation := content.Check(body); violation != "" {
					b.Fatal(violation)
				}
			}
		})
		b.Run(name+"-library", func(b *testing.B) {
			b.SetBytes(int64(len(body)))
			b.ReportAllocs()
			for b.Loop() {
				v, err := jsonschema.UnmarshalJSON(bytes.NewReader(body))
				if err != nil {
					b.Fatal(err)
				}
				if err := schema.Validate(v); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}

// BenchmarkParameters checks a path with two variables and a query with three parameters.
func BenchmarkParameters(b *testing.B) {
	doc, err := formats.Parse([]byte(`{"openapi":"3.0.3","info":{"title":"t"},"servers":[{"url":"/d"}],
		"x-toastcloud-apigw":{"plugins":{"HTTP_PROXY":{"url":"http://127.0.0.1:1"},"VALIDATE":{}}},"paths":{"/users/{user}/items/{item}":{"get":{"parameters":[
		{"in":"path","name":"user","required":true,"schema":{"type":"string","maxLength":20}},{"in":"path","name":"item","required":true,"schema":{"type":"integer"}},
		{"in":"query","name":"limit","schema":{"type":"integer","maximum":100}},{"in":"query","name":"sort","schema":{"enum":["name","date"]}},
		{"in":"query","name":"tag","schema":{"type":"array","items":{"type":"string"}}}]}}}}`), reader.Options{})
	if err != nil {
		b.Fatal(err)
	}
	set, err := NewSet(doc.API)
	if err != nil {
		b.Fatal(err)
	}
	endpoint, err := set.Endpoint(&doc.API.Endpoints[0], doc.API.Endpoints[0].Pattern)
	if err != nil {
		b.Fatal(err)
	}
	r := httpreq.Request{Route: []byte("/users/alice/items/7"), Query: []byte("?limit=20&sort=name&tag=a&tag=b")}
	b.ReportAllocs()
	for b.Loop() {
		if violation := endpoint.Parameters(&r); violation != "" {
			b.Fatal(violation)
		}
	}
}
