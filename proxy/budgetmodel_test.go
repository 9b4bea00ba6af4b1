package proxy

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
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
