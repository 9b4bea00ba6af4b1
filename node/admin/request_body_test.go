package admin

import (
	"encoding/base64"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tollgate/tollgate/store/config"
)

func TestExpensiveBodies(t *testing.T) {
	const apply, save = "/v1/apply?dryRun=true", "/v1/apis?dryRun=true"
	const noMemory, tooMany = "can spare only 100 MiB", "at most 100000 entries"
	repeat := strings.Repeat
	denseYAML := "swagger: {" + repeat("a,", 500_000) + "}"
	var patterns strings.Builder
	for i := range 100 {
		fmt.Fprintf(&patterns, `{"pattern":"%d%s"},`, i, repeat("a{1000}", 19))
	}

	cfg := Config{Control: newFake(), SpareMemory: func() int64 { return 100 << 20 }}
	cfg.Parse.Schemas = func([]string) []config.SchemaFault { return nil }
	h := New(cfg) // shared, so that a request that keeps its turn blocks the next one

	for _, c := range []struct {
		name, target, body, want string
		status                   int
		stopsEarly               bool
	}{
		{"many documents", apply, `{"documents":[` + repeat("{},", 2_000_000) + `{}]}`, tooMany, 413, true},
		{"a huge document", apply, `{"documents":[{},{"content":"` + repeat("A", 34<<20) + `"}]}`, `"document":1`, 413, true},
		{"many invalid documents", apply, `{"documents":[` + repeat("{},", 5000) + `{}]}`, "at least 1000 of", 400, false},
		{"many deletions", apply, `{"delete":[` + repeat(`"",`, 100_000) + `""]}`, tooMany, 413, false},
		{"many files", apply, `{"documents":[{"files":[` + repeat(`"",`, 100_000) + `""]}]}`, tooMany, 413, false},
		{"dense YAML in an apply", apply,
			`{"documents":[{"content":"` + base64.StdEncoding.EncodeToString([]byte(denseYAML)) + `"}]}`, noMemory, 413, false},
		{"dense YAML", save, denseYAML, noMemory, 413, false},
		{"dense JSON", save, "{" + repeat(`"":0,`, 300_000) + `"":0}`, noMemory, 413, false},
		{"aliases", save, "a: &a [" + repeat("{},", 500) + "]\nb: [" + repeat("*a,", 500) + "]", noMemory, 413, false},
		{"patterns", save, `{"apis":{"a":{"backend":"http://127.0.0.1:8080","validate":true,"openapi":{"openapi":"3.0.0",` +
			`"paths":{"/x":{"post":{"requestBody":{"content":{"application/json":{"schema":{"allOf":[` + patterns.String() +
			`{}]}}}}}}}}}}}`, noMemory, 413, false},
		{"empty consumers", "/v1/apis/shop/consumers", `{"consumers":[` + repeat("{},", 500_000) + `{}]}`, noMemory, 413, false},
		{"an ordinary document", save, shop, `"key":"shop"`, 200, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			body := strings.NewReader(c.body)
			w := httptest.NewRecorder()
			h.ServeHTTP(w, httptest.NewRequest(http.MethodPost, "http://127.0.0.1"+c.target, body))

			if w.Code != c.status || !strings.Contains(w.Body.String(), c.want) {
				t.Errorf("got %d %.300s, want %d with %q", w.Code, w.Body, c.status, c.want)
			}
			if c.stopsEarly && body.Len() == 0 {
				t.Error("the whole body was read")
			}
		})
	}
}

// trickle supplies spaces just fast enough to avoid the stall timeout.
type trickle struct{}

func (trickle) Read(p []byte) (int, error) {
	n := copy(p, strings.Repeat(" ", stallBytes/8))
	time.Sleep(time.Duration(n) * 8 * time.Second / stallBytes)
	return n, nil
}

func TestSlowUploadGivesWay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := New(Config{Control: newFake()})
		large := shop + strings.Repeat(" ", 9<<20)
		post := func(body io.Reader) int {
			r := httptest.NewRequest(http.MethodPost, "http://127.0.0.1/v1/apis?dryRun=true", body)
			w := httptest.NewRecorder()
			h.ServeHTTP(w, r)
			return w.Code
		}

		slow := make(chan int, 1)
		go func() { slow <- post(io.MultiReader(strings.NewReader(large), io.LimitReader(trickle{}, 2<<20))) }()
		time.Sleep(maxLag + 2*time.Second)
		if len(slow) > 0 {
			t.Error("the slow upload has ended, although it delayed no other request")
		}

		if status := post(strings.NewReader(large)); status != http.StatusOK {
			t.Errorf("the fast upload got HTTP %d", status)
		}
		if status := <-slow; status != http.StatusServiceUnavailable {
			t.Errorf("the slow upload got HTTP %d", status)
		}
	})
}
