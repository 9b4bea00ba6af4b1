package schemacheck

import (
	"bytes"
	"fmt"
	"strings"
	"testing"

	"github.com/santhosh-tekuri/jsonschema/v6"

	"github.com/tollgate/tollgate/proxy/httpreq"
	"github.com/tollgate/tollgate/store/catalog"
)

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
	doc, err := catalog.Parse([]byte(`{"openapi":"3.0.3","info":{"title":"t"},"servers":[{"url":"/d"}],
		"x-toastcloud-apigw":{"plugins":{"HTTP_PROXY":{"url":"http://127.0.0.1:1"},"VALIDATE":{}}},"paths":{"/users/{user}/items/{item}":{"get":{"parameters":[
		{"in":"path","name":"user","required":true,"schema":{"type":"string","maxLength":20}},{"in":"path","name":"item","required":true,"schema":{"type":"integer"}},
		{"in":"query","name":"limit","schema":{"type":"integer","maximum":100}},{"in":"query","name":"sort","schema":{"enum":["name","date"]}},
		{"in":"query","name":"tag","schema":{"type":"array","items":{"type":"string"}}}]}}}}`), catalog.ParseOptions{})
	if err != nil {
		b.Fatal(err)
	}
	set, err := NewSet(doc.Domain)
	if err != nil {
		b.Fatal(err)
	}
	endpoint, err := set.Endpoint(&doc.Domain.Endpoints[0], doc.Domain.Endpoints[0].Pattern)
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
