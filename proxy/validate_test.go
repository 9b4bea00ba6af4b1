package proxy

import (
	"bytes"
	"compress/gzip"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/tollgate/tollgate/proxy/plugin"
	"github.com/tollgate/tollgate/proxy/plugin/schemacheck"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/reader"
)

// described makes a domain of an OpenAPI document whose paths say what requests must be.
func described(t testing.TB, key, url, plugins, paths string) *config.API {
	t.Helper()
	doc, err := parseTOAST(t, fmt.Appendf(nil, `{"openapi":"3.0.3","info":{"title":"t"},"servers":[{"url":"/%s"}],
		"x-toastcloud-apigw":{"plugins":{"HTTP_PROXY":{"url":%q},%s}},"paths":{%s}}`, key, url, plugins, paths), reader.Options{Schemas: schemacheck.Check})
	if err != nil {
		t.Fatal(err)
	}
	return doc.API
}

const petPaths = `"/pets/{id}":{"post":{
	"parameters":[{"in":"path","name":"id","required":true,"schema":{"type":"integer"}},{"in":"query","name":"dry","schema":{"type":"boolean"}}],
	"requestBody":{"required":true,"content":{"application/json":{"schema":{"type":"object","required":["name"],"properties":{"name":{"type":"string"}}}},
		"application/octet-stream":{},"application/x-www-form-urlencoded":{"schema":{"type":"object","properties":{"age":{"type":"integer"}}}}}}}}`

func zipped(s string) string {
	var b bytes.Buffer
	w := gzip.NewWriter(&b)
	_, _ = io.WriteString(w, s) // to memory
	_ = w.Close()
	return b.String()
}

// TestValidate checks that only valid requests reach the backend, for every protocol and framing.
func TestValidate(t *testing.T) {
	t.Parallel()
	up := startRecorder(t, says(ok200))
	_, _, all := speakers(t, func(c *Config) { c.BodyBuffer = 8 << 10 },
		described(t, "pets", up.url(), `"VALIDATE":{}`, petPaths),
		described(t, "report", up.url(), `"VALIDATE":{"mode":"report"}`, petPaths),
		described(t, "large", up.url(), `"VALIDATE":{"largeBodies":"pass","parameters":false}`, petPaths))
	long := `{"name":"` + strings.Repeat("a", 20<<10) + `"}`
	for _, c := range []struct{ path, kind, coding, body, clientError string }{
		{"/pets/pets/7", "application/json", "", `{"name":"Rex"}`, ""},
		{"/pets/pets/7?dry=true", "application/json; charset=utf-8", "", `{"name":"` + strings.Repeat("a", 6<<10) + `"}`, ""},
		{"/pets/pets/x", "application/json", "", `{"name":"Rex"}`, "path parameter id must be a whole number, not a text"},
		{"/pets/pets/7?dry=maybe", "application/json", "", `{"name":"Rex"}`, "query parameter dry must be true or false, not a text"},
		{"/pets/pets/7", "application/json", "", `{"name":7}`, "$.name must be a text, not a number"},
		{"/pets/pets/7", "application/json", "", `{"name":`, "the body is not JSON"},
		{"/pets/pets/7", "application/json", "", "", "the body is missing"},
		{"/pets/pets/7", "", "", "{}", "the header Content-Type is missing: it must be application/json or application/octet-stream or application/x-www-form-urlencoded"},
		{"/pets/pets/7", "text/xml", "", "<a/>", "the header Content-Type must be application/json or application/octet-stream or application/x-www-form-urlencoded"},
		{"/pets/pets/7", "application/octet-stream", "", long, ""},
		{"/pets/pets/7", "application/x-www-form-urlencoded", "", "age=7&name=Rex+%26+co", ""},
		{"/pets/pets/7", "application/x-www-form-urlencoded", "", "age=seven", "$.age must be a whole number, not a text"},
		{"/pets/pets/7", "application/json", "gzip", zipped(`{"name":"Rex"}`), ""},
		{"/pets/pets/7", "application/json", "gzip", zipped(`{"name":7}`), "$.name must be a text, not a number"},
		{"/pets/pets/7", "application/json", "gzip", zipped(long), "the body is longer than --body-buffer, or compressed other than with gzip, so that nothing can check it"},
		{"/pets/pets/7", "application/json", "br", "?", "the body is longer than --body-buffer, or compressed other than with gzip, so that nothing can check it"},
		{"/pets/pets/7", "application/json", "", long, "the body is longer than --body-buffer, or compressed other than with gzip, so that nothing can check it"},
		{"/large/pets/x", "application/json", "", long, ""},
		{"/large/pets/7", "application/json", "", `{}`, "$.name is missing"},
		{"/report/pets/x", "application/json", "", `{"name":7}`, ""},
	} {
		for _, s := range all {
			for _, chunked := range []bool{false, true} {
				if chunked && c.body == "" {
					continue
				}
				var body io.Reader = strings.NewReader(c.body)
				if chunked {
					body = io.MultiReader(body) // which hides its length
				}
				r, err := http.NewRequest("POST", s.url+c.path, body)
				if err != nil {
					t.Fatal(err)
				}
				if c.kind != "" {
					r.Header.Set("Content-Type", c.kind)
				}
				if c.coding != "" {
					r.Header.Set("Content-Encoding", c.coding)
				}
				before := len(up.requests())
				a, err := s.client.Do(r)
				if err != nil {
					t.Fatalf("%s %s: %v", s.name, c.path, err)
				}
				got, _ := io.ReadAll(a.Body)
				a.Body.Close()
				sent, want := len(up.requests())-before, fmt.Sprintf(`{"header":{"resultCode":40001,"resultMessage":"40001 Request does not match the document (%s)","isSuccessful":false}}`, c.clientError)
				if c.clientError == "" && (a.StatusCode != 200 || sent != 1) || c.clientError != "" && (a.StatusCode != 400 || string(got) != want || sent != 0) {
					t.Errorf("%s %s (chunked: %v) %s %.40q: %d %s, the backend got %d requests", s.name, c.path, chunked, c.kind, c.body, a.StatusCode, got, sent)
				}
			}
		}
	}
}

// TestValidateTells checks that violations are counted and logged, and that Explain reports those outside the
// body.
func TestValidateTells(t *testing.T) {
	t.Parallel()
	up := startRecorder(t, says(ok200))
	log := new(syncBuffer)
	var lines *syncBuffer
	g := &logGateway{gateway: startGateway(t, func(c *Config) {
		c.Logger = slog.New(slog.NewTextHandler(log, nil))
		lines = logTo(t, c)
	},
		described(t, "pets", up.url(), `"VALIDATE":{}`, petPaths),
		described(t, "report", up.url(), `"VALIDATE":{"mode":"report"}`, petPaths))}
	g.lines = lines
	const clientError = "path parameter id must be a whole number, not a text"
	for domain, want := range map[string]int{"pets": 400, "report": 200} {
		for i := range 2 {
			id := fmt.Sprint(domain, i)
			a := ask(t, g.addr, "POST /"+domain+"/pets/x HTTP/1.1\r\nHost: h\r\nX-Request-Id: "+id+"\r\nContent-Length: 0\r\n\r\n")
			if a == nil || a.StatusCode != want {
				t.Fatalf("%s: %v, want %d", domain, a, want)
			}
			if line := g.line(t, id); line["mistake"] != clientError {
				t.Errorf("%s: %v", domain, line)
			}
		}
		if n := g.metric(t, "tollgate_proxy_invalid_requests_total", domain); n != 2 {
			t.Errorf("%s: %v errors are counted, want 2", domain, n)
		}
	}
	if text := log.String(); strings.Count(text, clientError) != 1 || !strings.Contains(text, "domain=report endpoint=\"POST /pets/{id}\"") {
		t.Errorf("the log has\n%s", text)
	}
	for target, want := range map[string]plugin.Decision{"/pets/pets/x": plugin.Rejected, "/pets/pets/7": plugin.Unknown, "/report/pets/x": plugin.Passed} {
		e := g.Explain(ExplainRequest{Method: "POST", URL: target})
		i := slices.IndexFunc(e.Plugins, func(f plugin.Finding) bool { return f.Plugins[0] == config.PluginValidate })
		if i < 0 || e.Plugins[i].Decision != want || want != plugin.Unknown && !strings.Contains(e.Plugins[i].Reason, clientError) {
			t.Errorf("%s: %+v, want %s", target, e.Plugins, want)
		}
	}
}

// TestValidateBesideCost checks that the fields that USAGE_COST adds are not validated.
func TestValidateBesideCost(t *testing.T) {
	t.Parallel()
	up := startRecorder(t, says(ok200))
	g := startGateway(t, nil, described(t, "chat", up.url(), quota90+`,"VALIDATE":{}`, `"/a":{"post":{
		"x-toastcloud-apigw":{"plugins":{"USAGE_COST":{"units":8,"includeUsage":true,"settleFrom":[{"at":["/usage"]}]}}},
		"requestBody":{"content":{"application/json":{"schema":{"type":"object","properties":{"stream":{"type":"boolean"}},"additionalProperties":false}}}}}}`))
	const body = `{"stream":true}`
	a := ask(t, g.addr, fmt.Sprintf("POST /chat/a HTTP/1.1\r\nHost: h\r\nContent-Type: application/json\r\nContent-Length: %d\r\n\r\n%s", len(body), body))
	if got := up.requests(); a == nil || a.StatusCode != 200 || len(got) != 1 || !strings.Contains(got[0], "include_usage") {
		t.Errorf("%v, the backend got %q", a, got)
	}
}
