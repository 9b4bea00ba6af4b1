package schemacheck

import (
	"fmt"
	"strings"
	"testing"

	"github.com/tollgate/tollgate/proxy/httpreq"
	"github.com/tollgate/tollgate/proxy/internal/httpsyntax"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/formats"
	"github.com/tollgate/tollgate/store/config/reader"
)

// endpoints compiles a document's endpoints, by ID. head begins the document, paths are its paths.
func endpoints(t testing.TB, head, paths string) map[string]*Endpoint {
	t.Helper()
	doc, err := formats.Parse(fmt.Appendf(nil, `{%s,"info":{"title":"t"},"x-toastcloud-apigw":{"key":"d","plugins":{"HTTP_PROXY":{"url":"http://127.0.0.1:1"},"VALIDATE":{}}},"paths":{%s}}`, head, paths),
		reader.Options{Schemas: Check})
	if err != nil {
		t.Fatal(err)
	}
	set, err := NewSet(doc.API)
	if err != nil {
		t.Fatal(err)
	}
	all := map[string]*Endpoint{}
	for i := range doc.API.Endpoints {
		e := &doc.API.Endpoints[i]
		if all[e.ID()], err = set.Endpoint(e, e.Pattern); err != nil {
			t.Fatal(err)
		}
	}
	return all
}

// read is a request as the gate lets it in.
func read(t testing.TB, target, fields string) *httpreq.Request {
	t.Helper()
	r := new(httpreq.Request)
	list, _, err := httpsyntax.Fields(nil, []byte("Host: h\r\n"+fields+"\r\n"), 100)
	if err == nil {
		err = r.Check(&httpreq.Head{Method: []byte("GET"), Target: []byte(target), Fields: list}, 100)
	}
	if err != nil {
		t.Fatal(target, err)
	}
	return r
}

// TestStyles: parameters are read as their style spells them.
func TestStyles(t *testing.T) {
	t.Parallel()
	const ints, point = `{"type":"array","items":{"type":"integer"},"maxItems":3}`, `{"type":"object","properties":{"x":{"type":"integer"},"name":{"type":"string"}},"required":["x"],"additionalProperties":false}`
	for _, c := range []struct{ parameter, schema, right, wrong, violation string }{
		{`"in":"query","name":"a"`, `{"type":"integer"}`, "/?b=x&a=7", "/?a=7&a=x", "query parameter a must be a whole number, not a text"},
		{`"in":"query","name":"a","required":true`, `{"type":"string"}`, "/?a=", "/?b=1", "query parameter a is missing"},
		{`"in":"query","name":"a b[]"`, `{"type":"boolean"}`, "/?a+b%5b]=true", "/?a%20b[]=1", "query parameter a b[] must be true or false, not a text"},
		{`"in":"query","name":"a","allowEmptyValue":true`, `{"type":"integer"}`, "/?a", "/?a=+", "query parameter a must be a whole number, not a text"},
		{`"in":"query","name":"a"`, ints, "/?a=1&a=2", "/?a=1&a=x", "query parameter a[1] must be a whole number, not a text"},
		{`"in":"query","name":"a","explode":false`, ints, "/?a=1,2%2C3", "/?a=1,2,3,4", "query parameter a must have at most 3 items"},
		{`"in":"query","name":"a","style":"pipeDelimited"`, ints, "/?a=1%7C2", "/?a=1,2", "query parameter a[0] must be a whole number, not a text"},
		{`"in":"query","name":"a","style":"spaceDelimited"`, ints, "/?a=1%202+3", "/?a=1|2", "query parameter a[0] must be a whole number, not a text"},
		{`"in":"query","name":"a","style":"deepObject"`, point, "/?a[x]=1&a[name]=b", "/?a[x]=1&a[y]=2", "query parameter a.y is not allowed"},
		{`"in":"query","name":"a"`, point, "/?x=1&name=7&other=1", "/?x=b", "query parameter a.x must be a whole number, not a text"},
		{`"in":"query","name":"a","explode":false`, point, "/?a=x,1,name,b", "/?a=name,b", "query parameter a.x is missing"},
		{`"in":"query","name":"a"`, `{"oneOf":[{"type":"integer","maximum":9},{"enum":["all"]}]}`, "/?a=all", "/?a=10", `query parameter a must be at most 9`},
		{`"in":"query","name":"a"`, `{"type":["integer","string"],"maxLength":2}`, "/?a=12", "/?a=abc", "query parameter a must have at most 2 characters"},
		{`"in":"header","name":"X-Ids"`, ints, "X-Ids: 1, 2\r\nx-ids: 3", "X-Ids: 1,,2", "header parameter X-Ids[1] must be a whole number, not a text"},
		{`"in":"header","name":"X-Point","explode":true`, point, "X-Point: x=1,name=b", "X-Point: x=a", "header parameter X-Point.x must be a whole number, not a text"},
		{`"in":"cookie","name":"n","required":true`, `{"type":"integer"}`, "Cookie: a=b; n=7", "Cookie: a=b", "cookie parameter n is missing"},
		{`"in":"cookie","name":"n"`, `{"type":"integer"}`, "Cookie: n=7", "Cookie: n=7\r\nCookie: n=b", "cookie parameter n must be a whole number, not a text"},
	} {
		e := endpoints(t, `"openapi":"3.1.0"`, fmt.Sprintf(`"/":{"get":{"parameters":[{%s,"schema":%s}]}}`, c.parameter, c.schema))["GET /"]
		for request, want := range map[string]string{c.right: "", c.wrong: c.violation} {
			target, fields := request, ""
			if !strings.HasPrefix(request, "/") {
				target, fields = "/", request+"\r\n"
			}
			if got := e.Parameters(read(t, target, fields)); got != want {
				t.Errorf("%s %s: %q has %q, want %q", c.parameter, c.schema, request, got, want)
			}
		}
	}
	content := endpoints(t, `"openapi":"3.0.3"`, `"/":{"get":{"parameters":[{"in":"query","name":"f","content":{"application/json":{"schema":{"type":"object","required":["a"]}}}}]}}`)["GET /"]
	for target, want := range map[string]string{"/?f=%7B%22a%22:1%7D": "", "/?f=%7B%7D": "query parameter f.a is missing", "/?f=a": "query parameter f is not JSON"} {
		if got := content.Parameters(read(t, target, "")); got != want {
			t.Errorf("%s: %q, want %q", target, got, want)
		}
	}
}

// TestPaths: variables are found in every kind of pattern, and are as the route has them.
func TestPaths(t *testing.T) {
	t.Parallel()
	const ints = `{"type":"array","items":{"type":"integer"}}`
	for _, c := range []struct{ pattern, parameter, schema, right, wrong string }{
		{"/a/{id}/b", "", `{"type":"integer"}`, "/a/7/b", "/a/x/b"},
		{"/a/{id}/b", "", `{"type":"string","maxLength":1}`, "/a/%C3%A9/b", "/a/ab/b"},
		{"/**/{id}", "", `{"type":"integer"}`, "/a/b/7", "/a/b/c"},
		{"/{id}.json", "", `{"type":"integer"}`, "/7.json", "/a.json"},
		{"/{id:[a-z0-9]+}", "", `{"type":"integer"}`, "/7", "/a"},
		{"/{id}", "", ints, "/1,2", "/1,a"},
		{"/{id}", `,"style":"label","explode":true`, ints, "/.1.2", "/.1.a"},
		{"/{id}", `,"style":"matrix"`, ints, "/;id=1,2", "/;id=1,a"},
		{"/{id}", `,"style":"matrix","explode":true`, ints, "/;id=1;id=2", "/;id=1;id=a"},
		{"/{id}", `,"style":"matrix"`, `{"type":"integer"}`, "/;id=1", "/;id=a"},
	} {
		e := endpoints(t, `"openapi":"3.0.3"`, fmt.Sprintf(`%q:{"get":{"parameters":[{"in":"path","name":"id","required":true%s,"schema":%s}]}}`, c.pattern, c.parameter, c.schema))["GET "+c.pattern]
		if got := e.Parameters(read(t, c.right, "")); got != "" {
			t.Errorf("%s %s: %s", c.pattern, c.right, got)
		}
		if got := e.Parameters(read(t, c.wrong, "")); !strings.HasPrefix(got, "path parameter id") {
			t.Errorf("%s %s: %q", c.pattern, c.wrong, got)
		}
	}
}

// TestForms: the fields of a form are the members of an object, in both versions.
func TestForms(t *testing.T) {
	t.Parallel()
	newer := endpoints(t, `"openapi":"3.0.3"`, `"/":{"post":{"requestBody":{"content":{"application/x-www-form-urlencoded":{"schema":{"type":"object","required":["amount"],"additionalProperties":false,"properties":{
		"amount":{"type":"integer"},"tags":{"type":"array","items":{"type":"string"}},"ids":{"type":"array","items":{"type":"integer"}},
		"card":{"type":"object","properties":{"number":{"type":"string"},"year":{"type":"integer"}}},
		"items":{"type":"array","items":{"type":"object","properties":{"count":{"type":"integer"}}}}}},"encoding":{"ids":{"explode":false}}}}}}}`)["POST /"]
	older := endpoints(t, `"swagger":"2.0"`, `"/":{"post":{"parameters":[{"in":"formData","name":"amount","type":"integer","required":true},{"in":"formData","name":"ids","type":"array","items":{"type":"integer"}}]}}`)["POST /"]
	for _, c := range []struct {
		e           *Endpoint
		body, wants string
	}{
		{newer, "amount=7&tags=a&tags=7&ids=1%2C2&card[number]=7&card%5Byear%5D=2030&items[0][count]=1&items[1][count]=2", ""},
		{newer, `amount=7&card={"year":2030}`, ""},
		{newer, "tags=a", "$.amount is missing"},
		{newer, "amount=7&amount=x", "$.amount must be a whole number, not a text"},
		{newer, "amount=7&more=x", "$.more is not allowed"},
		{newer, "amount=7&ids=1,b", "$.ids[1] must be a whole number, not a text"},
		{newer, "amount=7&card[year]=b", "$.card.year must be a whole number, not a text"},
		{newer, "amount=7&items[0][count]=1&items[1][count]=b", "$.items[1].count must be a whole number, not a text"},
		{older, "amount=7&ids=1,2", ""},
		{older, "amount=7&ids=1,b", "$.ids[1] must be a whole number, not a text"},
	} {
		how, violation := c.e.Of([]byte("Application/X-WWW-Form-Urlencoded"))
		if how == nil {
			t.Fatal(violation)
		}
		if got := how.Check([]byte(c.body)); got != c.wants {
			t.Errorf("%s: %q, want %q", c.body, got, c.wants)
		}
	}
}

// TestRejectedSchemas: an import names the place of a schema that cannot be used.
func TestRejectedSchemas(t *testing.T) {
	t.Parallel()
	const in = "$.components.schemas.A.properties"
	for schema, want := range map[string]string{
		`{"type":"strin"}`:                             in + ".a.type: is not valid here in a schema: value must be one of 'array', 'boolean', 'integer', 'null', 'number', 'object', 'string', not 'strin'",
		`{"minLength":"1"}`:                            in + ".a.minLength: is not valid here in a schema: got string, want integer",
		`{"nullable":true,"enum":[1],"required":true}`: in + ".a.required: is not valid here in a schema: true belongs in the enclosing object, as required: [a]",
		`{"oneOf":[{"required":true}]}`:                in + ".a.oneOf[0].required: is not valid here in a schema: true belongs next to a parameter's schema; for a property, list its name in the enclosing object",
		`{"type":["string","int"]}`:                    in + ".a.type[1]: is not valid here in a schema: value must be one of 'array', 'boolean', 'integer', 'null', 'number', 'object', 'string', not 'int'",
		`{"pattern":"(a"}`:                             in + ".a.pattern: is not valid here in a schema: '(a' is not valid regex: error parsing regexp: missing closing ): `(a`",
		`{"pattern":"^(?!a)"}`:                         "",
		`{"pattern":"((a{900}){900}){900}"}`:           in + ".a.pattern: is not valid here in a schema: '((a{900}){900}){900}' is not valid regex: error parsing regexp: invalid repeat count: `{900}`",
		`{"pattern":"^[a-z]{1,2048}\\u00e9$"}`:         "",
	} {
		_, err := formats.Parse(fmt.Appendf(nil, `{"openapi":"3.0.3","info":{"title":"t"},"servers":[{"url":"/d"}],"x-toastcloud-apigw":{"plugins":{"HTTP_PROXY":{"url":"http://a"},"VALIDATE":{}}},
			"paths":{"/":{"post":{"requestBody":{"content":{"application/json":{"schema":{"$ref":"#/components/schemas/A"}}}}}}},"components":{"schemas":{"A":{"properties":{"a":%s}}}}}`, schema),
			reader.Options{Schemas: Check})
		if want != "" {
			want += " (VALIDATE validates requests against this schema)"
		}
		if got := fmt.Sprint(err); got != want && (err != nil || want != "") {
			t.Errorf("%s: %s\nwant %s", schema, got, want)
		}
	}
}

// TestSkipped: one line that the gateway cannot check keeps no document out, and refuses nobody.
func TestSkipped(t *testing.T) {
	t.Parallel()
	const password = `{"type":"string","minLength":8,"pattern":"^(?=.*[A-Z])(?=.*[0-9]).{8,}$"}`
	for _, c := range []struct {
		schema, warning string
		bodies          map[string]string
	}{
		{password, ".pattern: the pattern ^(?=.*[A-Z])(?=.*[0-9]).{8,}$ is not checked", map[string]string{`"longenough"`: "", `"short"`: "$ must have at least 8 characters"}},
		{`{"pattern":"^(a|b)\\1$"}`, ".pattern: the pattern", map[string]string{`"ab"`: ""}},
		{`{"pattern":"^\\p{IsCyrillic}+$"}`, ".pattern: the pattern", map[string]string{`"ab"`: ""}},
		{`{"not":` + password + `}`, ".not.pattern: the pattern", map[string]string{`"anything at all"`: ""}},
		{`{"oneOf":[` + password + `,{"type":"string","minLength":9}]}`, ".oneOf[0].pattern: the pattern", map[string]string{`"longenough"`: "", `"a"`: "$ must have at least 8 characters"}},
		{`{"if":{"$ref":"#/components/schemas/P"},"then":false}`, ".pattern: the pattern", map[string]string{`"longenough"`: ""}},
		{`{"patternProperties":{"^(?!x-)":{"type":"integer"}},"additionalProperties":false}`, ".patternProperties: the pattern ^(?!x-)", map[string]string{`{"a":"b"}`: ""}},
		{`{"type":""}`, ".type: is empty, so the value can have any type", map[string]string{`7`: "", `"a"`: ""}},
	} {
		doc, err := formats.Parse(fmt.Appendf(nil, `{"openapi":"3.1.0","info":{"title":"t"},"servers":[{"url":"/d"}],"x-toastcloud-apigw":{"plugins":{"HTTP_PROXY":{"url":"http://a"},"VALIDATE":{}}},
			"paths":{"/":{"post":{"requestBody":{"content":{"application/json":{"schema":%s}}}}}},"components":{"schemas":{"P":%s}}}`, c.schema, password), reader.Options{Schemas: Check})
		if err != nil {
			t.Errorf("%s: %v", c.schema, err)
			continue
		}
		if warnings := config.Problems(doc.Warnings).Error(); !strings.Contains(warnings, c.warning) || strings.Count(warnings, "the pattern") > 1 || doc.Needs != 6 {
			t.Errorf("%s: needs rules %d, and warns of %s", c.schema, doc.Needs, warnings)
		}
		set, err := NewSet(doc.API)
		if err != nil {
			t.Fatal(err)
		}
		e, err := set.Endpoint(&doc.API.Endpoints[0], "/")
		if err != nil {
			t.Fatal(err)
		}
		how, _ := e.Of([]byte("application/json"))
		for body, want := range c.bodies {
			got := ""
			if how != nil {
				got = how.Check([]byte(body))
			}
			if got != want {
				t.Errorf("%s: %s has %q, want %q", c.schema, body, got, want)
			}
		}
	}
}

// FuzzRequests: no query and no form makes the checks fail, and what a query says in one spelling
// it says in another.
func FuzzRequests(f *testing.F) {
	for _, text := range []string{"a=1&b[x]=2&c=1,2", "b[x][y][]=1&b[", "c=%5B1%5D&a=%", "d={\"x\":[1]}&d[0]=1&d[a]=2", "&=&a[]=+", "b]x[=1"} {
		f.Add(text)
	}
	const object = `{"type":"object","properties":{"x":{"type":"integer"},"y":{"type":"array","items":{"$ref":"#/components/schemas/O"}}}}`
	all := endpoints(f, `"openapi":"3.0.3","components":{"schemas":{"O":`+object+`}}`, `"/":{"post":{"parameters":[{"in":"query","name":"a","schema":{"type":"integer"}},
		{"in":"query","name":"b","style":"deepObject","schema":`+object+`},{"in":"query","name":"c","explode":false,"schema":{"type":"array","items":{"type":"integer"}}},{"in":"query","name":"d","schema":`+object+`}],
		"requestBody":{"content":{"application/x-www-form-urlencoded":{"schema":{"type":"object","properties":{"a":{"type":"integer"},"b":`+object+`,"d":{"type":"array","items":`+object+`}}}}}}}}`)
	e := all["POST /"]
	how, _ := e.Of([]byte(config.FormType))
	f.Fuzz(func(t *testing.T, text string) {
		r := httpreq.Request{Route: []byte("/"), Query: []byte("?" + text)}
		got := e.Parameters(&r)
		var encoded strings.Builder
		for _, c := range []byte(text) {
			if c == '&' || c == '=' || c == '%' || c == '+' {
				encoded.WriteByte(c)
			} else {
				fmt.Fprintf(&encoded, "%%%02X", c)
			}
		}
		if !strings.Contains(text, "%") {
			r.Query = []byte("?" + encoded.String())
			if again := e.Parameters(&r); again != got {
				t.Errorf("%q: %q, and encoded %q", text, got, again)
			}
		}
		how.Check([]byte(text))
	})
}

// TestOrdinaryRequests: what generators of documents write about queries, forms and media types
// fits the requests that their clients send.
func TestOrdinaryRequests(t *testing.T) {
	t.Parallel()
	const pageable = `"required":true,"schema":{"type":"object","properties":{"page":{"type":"integer","minimum":0},"size":{"type":"integer"},"sort":{"type":"array","items":{"type":"string"}}}}`
	for _, c := range []struct{ parameter, query, violation string }{
		{`"name":"pageable",` + pageable, "", ""}, // springdoc
		{`"name":"pageable",` + pageable, "page=0&sort=a&sort=b,desc&other=1", ""},
		{`"name":"pageable",` + pageable, "sort=a", ""},
		{`"name":"pageable",` + pageable, "page=x", "query parameter pageable.page must be a whole number, not a text"},
		{`"name":"pageable","style":"deepObject",` + pageable, "", ""},
		{`"name":"a","required":true,"schema":{"type":"object","required":["x"],"properties":{"x":{"type":"integer"}}}`, "y=1", "query parameter a is missing"},
		{`"name":"a","schema":{"type":["object","null"],"properties":{"x":{"type":"integer"}}}`, "x=b", "query parameter a.x must be a whole number, not a text"},
		{`"name":"all","required":true,"schema":{"type":"object","additionalProperties":{"type":"string"}}`, "color=red&size=7", ""}, // Map<String, String>
		{`"name":"all","required":true,"schema":{"type":"object","additionalProperties":{"type":"object"}}`, "color=red&all=x", ""},  // Map<String, Object>
		{`"name":"all","schema":{"type":"object","additionalProperties":true}`, "", ""},
		{`"name":"tags","explode":false,"schema":{"type":"array","maxItems":1,"items":{"type":"string"}}`, "tags=a%2Cb", ""},
		{`"name":"tags","explode":false,"schema":{"type":"array","maxItems":1,"items":{"type":"string"}}`, "tags=a,b", "query parameter tags must have at most 1 item"},
		{`"name":"tags","explode":false,"schema":{"type":"array","items":{"enum":["a,b","c"]}}`, "tags=a%2cb,c", ""},
	} {
		e := endpoints(t, `"openapi":"3.1.0"`, `"/":{"get":{"parameters":[{"in":"query",`+c.parameter+`}]}}`)["GET /"]
		if got := e.Parameters(read(t, "/?"+c.query, "")); got != c.violation {
			t.Errorf("%s: %q has %q, want %q", c.parameter, c.query, got, c.violation)
		}
	}
	e := endpoints(t, `"openapi":"3.1.0"`, `"/":{"post":{"requestBody":{"content":{"application/json":{"schema":{"type":"object"}},"application/*+json":{"schema":{"type":"object"}},
		"application/x-www-form-urlencoded":{"schema":{"type":"object","properties":{"plain":{"type":"array","items":{"type":"string"}},"tags":{"type":["array","null"],"items":{"type":"string"}},
		"more":{"anyOf":[{"type":"array","items":{"type":"string"}},{"type":"null"}]},"ids":{"type":["array","null"],"items":{"type":"integer"}}}}}}}}}`)["POST /"]
	for _, c := range []struct{ mediaType, body, violation string }{
		{config.FormType, "plain=x&tags=x&more=x&ids=7", ""},
		{config.FormType, "tags=x&tags=y&more=x&more=y", ""},
		{config.FormType, `tags=["x"]&more=null&ids=`, ""},
		{config.FormType, "ids=x", "$.ids[0] must be a whole number, not a text"},
		{"application/merge-patch+json", `{}`, ""},
		{"application/vnd.shop.v2+json", `[]`, "$ must be an object, not a list"},
		{"application/xml", ``, "the header Content-Type must be application/json or application/*+json or application/x-www-form-urlencoded"},
		{"application/+json", ``, "the header Content-Type must be application/json or application/*+json or application/x-www-form-urlencoded"},
	} {
		how, got := e.Of([]byte(c.mediaType))
		if how != nil {
			got = how.Check([]byte(c.body))
		}
		if got != c.violation {
			t.Errorf("%s %s: %q, want %q", c.mediaType, c.body, got, c.violation)
		}
	}
}

// TestNewerParameters: what OpenAPI 3.2 has for whole queries, cookies and media types.
func TestNewerParameters(t *testing.T) {
	t.Parallel()
	const page = `{"schema":{"type":"object","properties":{"page":{"type":"integer"},"tags":{"type":"array","items":{"type":"string"}}}}}`
	const cookie = `"in":"cookie","style":"cookie"`
	for _, c := range []struct{ parameter, query, cookie, violation string }{
		{`"in":"querystring","name":"f","content":{"application/x-www-form-urlencoded":` + page + `}`, "page=1&tags=a&tags=b", "", ""},
		{`"in":"querystring","name":"f","required":true,"content":{"application/x-www-form-urlencoded":` + page + `}`, "", "", ""},
		{`"in":"querystring","name":"f","content":{"application/x-www-form-urlencoded":` + page + `}`, "page=x", "", "query.page must be a whole number, not a text"},
		{`"in":"querystring","content":{"application/x-www-form-urlencoded":{"$ref":"#/components/mediaTypes/Page"}}`, "page=x", "", "query.page must be a whole number, not a text"},
		{`"in":"querystring","content":{"application/json":` + page + `}`, "%7B%22page%22%3A1%7D", "", ""},
		{`"in":"querystring","content":{"application/json":` + page + `}`, "%7B%22page%22%3A%22x%22%7D", "", "query.page must be a whole number, not a text"},
		{`"in":"querystring","content":{"application/json":` + page + `}`, "page=1", "", "the query is not JSON"},
		{`"in":"querystring","required":true,"content":{"application/jsonpath":{"schema":{"type":"string"}}}`, "", "", "the query is missing"},
		{`"in":"querystring","required":true,"content":{"application/jsonpath":{"schema":{"type":"string"}}}`, "$.a", "", ""},
		{`"in":"query","name":"f","content":{"application/json":{"$ref":"#/components/mediaTypes/Page"}}`, "f=%7B%22page%22%3A%22x%22%7D", "", "query parameter f.page must be a whole number, not a text"},
		{cookie + `,"name":"n","required":true,"schema":{"type":"integer"}`, "", "a=b; n=7", ""},
		{cookie + `,"name":"n","required":true,"schema":{"type":"integer"}`, "", "a=b", "cookie parameter n is missing"},
		{cookie + `,"name":"n","schema":{"type":"array","items":{"type":"integer"}}`, "", "n=7; n=x", "cookie parameter n[1] must be a whole number, not a text"},
		{cookie + `,"name":"all","schema":{"type":"object","properties":{"code":{"type":"integer"}}}`, "", "greeting=Hello%2C world!; code=42", ""},
		{cookie + `,"name":"all","schema":{"type":"object","properties":{"code":{"type":"integer"}}}`, "", "code=x", "cookie parameter all.code must be a whole number, not a text"},
	} {
		e := endpoints(t, `"openapi":"3.1.2","components":{"mediaTypes":{"Page":`+page+`}}`, `"/":{"get":{"parameters":[{`+c.parameter+`}]}}`)["GET /"]
		fields := ""
		if c.cookie != "" {
			fields = "Cookie: " + c.cookie + "\r\n"
		}
		if got := e.Parameters(read(t, "/?"+c.query, fields)); got != c.violation {
			t.Errorf("%s: %q %q has %q, want %q", c.parameter, c.query, c.cookie, got, c.violation)
		}
	}
	e := endpoints(t, `"openapi":"3.1.2","components":{"mediaTypes":{"Page":`+page+`}}`, `"/":{"post":{"requestBody":{"content":{"application/json":{"$ref":"#/components/mediaTypes/Page"}}}}}`)["POST /"]
	if how, _ := e.Of([]byte("application/json")); how == nil || how.Check([]byte(`{"page":"x"}`)) != "$.page must be a whole number, not a text" {
		t.Error("a body whose media type stands in components is not checked")
	}
}
