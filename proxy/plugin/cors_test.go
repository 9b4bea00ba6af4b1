package plugin

import (
	"strings"
	"testing"

	"github.com/tollgate/tollgate/proxy/header"
	"github.com/tollgate/tollgate/proxy/httpreq"
	"github.com/tollgate/tollgate/proxy/internal/httpsyntax"
	"github.com/tollgate/tollgate/store/config"
)

// FuzzPreflight: a domain that allows everything repeats all requested headers and methods if
// they are tokens. A domain with lists allows only what is in the lists.
func FuzzPreflight(f *testing.F) {
	build := func(c config.CORS) *cors {
		s, err := buildCORS(&config.API{Plugins: config.APIPlugins{CORS: &c}})
		if err != nil {
			f.Fatal(err)
		}
		return s.(*cors)
	}
	any := build(config.CORS{AllowedOrigins: []string{"*"}, AllowedMethods: []string{"*"}, AllowedHeaders: []string{"*"}})
	list := build(config.CORS{AllowedOrigins: []string{"https://a.example"}, AllowedHeaders: []string{"X-A", "Content-Type"}})
	f.Add("https://a.example", "GET", "x-a, Content-Type")
	f.Add("null", "G T", ",,a\t,b;c")
	f.Add("https://a.example", "POST", strings.Repeat("x", 300))
	f.Add("0", "0\r\n", "\"")
	f.Fuzz(func(t *testing.T, origin, method, fields string) {
		if strings.ContainsAny(origin+method+fields, "\r\n") {
			return // line ends would add more headers
		}
		block := "Host: h\r\nOrigin: " + origin + "\r\nAccess-Control-Request-Method: " + method + "\r\nAccess-Control-Request-Headers: " + fields + "\r\n\r\n"
		var c Exchange
		sent, _, err := httpsyntax.Fields(nil, []byte(block), 100)
		if err != nil || c.Request.Check(&httpreq.Head{Method: []byte("OPTIONS"), Target: []byte("/k"), Fields: sent}, 100) != nil {
			return
		}
		o, m, ok := preflight(&c.Request)
		if !ok {
			return
		}
		if any.decide(&c, o, m) == nil {
			asked := 0
			for _, name := range strings.FieldsFunc(fields, func(r rune) bool { return r == ',' || r == ' ' || r == '\t' }) {
				asked++
				if !header.IsToken([]byte(name)) {
					t.Fatalf("%q was allowed", fields)
				}
			}
			if got := strings.Split(string(c.list), ", "); len(got) != asked && string(c.list) != "" || !header.IsToken(m) {
				t.Fatalf("%q %q: repeated as %q", m, fields, c.list)
			}
		}
		if list.decide(&c, o, m) == nil {
			for _, name := range strings.Split(string(c.list), ", ") {
				if name != "" && !strings.EqualFold(name, "X-A") && !strings.EqualFold(name, "Content-Type") {
					t.Fatalf("%q was allowed", name)
				}
			}
			if string(o) != "https://a.example" {
				t.Fatalf("%q was allowed", o)
			}
		}
	})
}
