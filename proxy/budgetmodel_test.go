package proxy

import (
	"encoding/binary"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"unicode/utf16"
)

// TestModelNamedOnce: a request is settled by its model's weight only if the whole body names the model exactly once,
// however long the body is.
func TestModelNamedOnce(t *testing.T) {
	t.Parallel()
	const cost = `"USAGE_COST":{"units":5,"maxUnits":80,"modelFrom":"/model","modelWeights":{"large":10,"*":1},"settleFrom":[{"at":["/total"]}]}`
	up := handled(t, func(w http.ResponseWriter, r *http.Request) {
		n, _ := io.Copy(io.Discard, r.Body)
		fmt.Fprintf(w, `{"read":%d,"total":7}`, n)
	})
	q := &noting{plan: "-"}
	_, _, all := speakers(t, func(c *Config) { c.Quota, c.BodyBuffer = q, 64<<10 }, parsed(t, "d", up.URL, quota90, "POST /** "+cost))
	text := `"text":"` + strings.Repeat("x", 100_000) + `"`
	for _, c := range []struct {
		name, body       string
		gzip             bool
		reserved, charge int
	}{
		{"cheap first, expensive last", `{"model":"small",` + text + `,"model":"large"}`, false, 80, 70},
		{"cheap first", `{"model":"small",` + text + `}`, false, 80, 7},
		{"cheap last", `{` + text + `,"model":"small"}`, false, 80, 7},
		{"no model", `{` + text + `}`, false, 80, 70},
		{"short, cheap last", `{"model":"large","model":"small"}`, false, 50, 70},
		{"short, no model", `{}`, false, 5, 7},
		{"compressed, both", `{"model":"small",` + text + `,"model":"large"}`, true, 80, 70},
		{"compressed, cheap", `{"model":"small",` + text + `}`, true, 80, 7},
	} {
		if c.gzip {
			c.body = zipped(c.body)
		}
		for i, s := range all {
			r, err := http.NewRequest("POST", s.url+"/d/x", strings.NewReader(c.body))
			if err != nil {
				t.Fatal(err)
			}
			if c.gzip {
				r.Header.Set("Content-Encoding", "gzip")
			}
			if i%2 == 1 {
				r.ContentLength = -1
			}
			a, err := s.client.Do(r)
			if err != nil {
				t.Fatal(err)
			}
			got, _ := io.ReadAll(a.Body)
			a.Body.Close()
			if want := fmt.Sprintf(`{"read":%d,"total":7}`, len(c.body)); string(got) != want {
				t.Errorf("%s: %s: got %s, want %s", s.name, c.name, got, want)
			}
			q.settles(t, s.name+": "+c.name, fmt.Sprint("take d 0 of ", c.reserved), fmt.Sprint("settle 0: ", c.charge))
		}
	}
}

// TestUnreadableBodyPaysMost: a client cannot lower its price by sending a body that the backend understands and the
// gateway does not.
func TestUnreadableBodyPaysMost(t *testing.T) {
	t.Parallel()
	const (
		cost = `"USAGE_COST":{"units":5,"maxUnits":80,"modelFrom":"/model","modelWeights":{"large":10,"*":1},"settleFrom":[{"at":["/total"]}]}`
		json = "application/json"
	)
	up := handled(t, func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		fmt.Fprint(w, `{"total":7}`)
	})
	q := &noting{plan: "-"}
	_, _, all := speakers(t, func(c *Config) { c.Quota, c.BodyBuffer = q, 64<<10 }, parsed(t, "d", up.URL, quota90, "POST /** "+cost),
		parsed(t, "bytes", up.URL, quota90, `POST /** "USAGE_COST":{"units":5,"unitsPerByte":1,"maxUnits":80,"settleFrom":[{"at":["/total"]}]}`))
	wide, _ := binary.Append(nil, binary.LittleEndian, utf16.Encode([]rune(`{"model":"large"}`)))
	long := `"text":"` + strings.Repeat("x", 100_000) + `"`
	for _, c := range []struct {
		name, api, contentType, body string
		reserved, charge             int
	}{
		{"UTF-16", "d", json, string(wide), 80, 70},
		{"UTF-7", "d", json + "; Charset=utf-7", `{"+AG0-odel":"large"}`, 80, 70},
		{"long UTF-7", "d", json + "; charset=utf-7", `{"model":"small",` + long + `,"+AG0-odel":"large"}`, 80, 70},
		{"form", "d", "application/x-www-form-urlencoded", "model=large", 80, 70},
		{"multipart with a JSON preamble", "d", "multipart/form-data; boundary=b", "{\"a\":\"\r\n--b\r\nContent-Disposition: form-data; name=model\r\n\r\nlarge\r\n--b--\r\n\"}", 80, 70},
		{"comment", "d", json, `{"model":"small","a":[/*[*/],"model":"large"}`, 80, 70},
		{"long, unquoted field", "d", json, `{"model":"small",` + long + `,model:"large"}`, 80, 70},
		{"list of models", "d", json, `{"model":["large"]}`, 50, 70},
		{"gRPC content type", "d", "application/grpc+json", `{"model":"large"}`, 80, 70},
		{"every kind of value", "d", json + `; charset="UTF-8"`, "\ufeff{\r\n\t\"model\" : \"small\" , \"a\":[true,false,null,-1.5E+3,{\"é\":\"/*\"}],\"b\":null}", 5, 7},
		{"JSON from curl -d", "d", "application/x-www-form-urlencoded", `{"model":"small"}`, 5, 7},
		{"no body", "d", json, "", 5, 7},
		{"only the length counts", "bytes", "multipart/form-data; boundary=b", "--b--", 10, 7},
	} {
		for _, s := range all {
			if c.name == "gRPC content type" && s.wants != "HTTP/2.0" {
				continue
			}
			t.Run(c.name+"/"+s.name, func(t *testing.T) {
				a, err := s.client.Post(s.url+"/"+c.api+"/x", c.contentType, strings.NewReader(c.body))
				if err != nil {
					t.Fatal(err)
				}
				_, _ = io.Copy(io.Discard, a.Body)
				a.Body.Close()
				q.settles(t, c.name, fmt.Sprintf("take %s 0 of %d", c.api, c.reserved), fmt.Sprint("settle 0: ", c.charge))
			})
		}
	}
}
