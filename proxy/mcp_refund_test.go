package proxy

import (
	"bufio"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/slots"
)

// TestMCPRefunds checks which responses make a call free. The backend responds with whatever the query asks for.
func TestMCPRefunds(t *testing.T) {
	t.Parallel()
	const (
		asks     = `{"jsonrpc":"2.0","id":1,"result":{"requestState":"s","resultType":"input_required"}}`
		complete = `{"jsonrpc":"2.0","id":1,"result":{"resultType":"complete","content":[]}}`
		progress = `data: {"jsonrpc":"2.0","method":"notifications/progress","params":{"resultType":"input_required"}}` + "\n\n"
		events   = "text/event-stream"
	)
	cases := []struct {
		name, tool string
		status     int
		kind, body string
		header     string // X-Cost
		open       bool   // the stream stays open after the body
		cost       int
	}{
		{name: "input required", body: asks},
		{name: "a long request for input", body: strings.Replace(asks, `"s"`, `"`+strings.Repeat("s", 100_000)+`"`, 1)},
		{name: "input required in a stream", kind: events, body: progress + "event: message\ndata: " + asks + "\n\n"},
		{name: "input required in an open stream", kind: events, body: progress + "data: " + asks + "\n\n", open: true},
		{name: "a redirect", status: 307},
		{name: "a permanent redirect", status: 308},
		{name: "an expired session", status: 404, body: "session not found"},
		{name: "a streamed 404", status: 404, body: "session not found", open: true},
		{name: "a result", body: complete, cost: 5},
		{name: "a result in an open stream", kind: events, body: progress + "data: " + complete + "\n\n", open: true, cost: 5},
		{name: "a result of an older server", kind: events, body: `data: {"id":1,"result":{}}` + "\n\n", cost: 5},
		{name: "a tool's own output", body: `{"id":1,"result":{"structuredContent":` + asks + `,"status":"input_required"}}`, cost: 5},
		{name: "a task", body: `{"id":1,"result":{"resultType":"task","status":"input_required"}}`, cost: 5},
		{name: "two result types", body: `{"id":1,"result":{"resultType":"complete","resultType":"input_required"}}`, cost: 5},
		{name: "a failure", status: 500, cost: 5},
		{name: "a metered round", tool: "metered", body: asks},
		{name: "a round that reports its cost", tool: "metered", body: `{"result":{"resultType":"input_required","used":2}}`, cost: 2},
		{name: "a metered result without a cost", tool: "metered", body: complete, cost: 5},
		{name: "a round without a cost header", tool: "header", body: asks},
		{name: "a cost header", tool: "header", body: complete, header: "3", cost: 3},
	}
	up := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		i, _ := strconv.Atoi(r.URL.RawQuery)
		tc := cases[i]
		_, _ = io.Copy(io.Discard, r.Body)
		if r.Header["Accept-Encoding"] != nil {
			t.Error("the backend may compress the response")
		}
		w.Header().Set("Content-Type", tc.kind)
		if tc.header != "" {
			w.Header().Set("X-Cost", tc.header)
		}
		w.WriteHeader(max(tc.status, http.StatusOK))
		_, _ = io.WriteString(w, tc.body)
		if tc.open {
			_ = http.NewResponseController(w).Flush()
			<-r.Context().Done()
		}
	}))
	defer up.Close()
	q := &noting{plan: "-"}
	_, _, all := speakers(t, func(c *Config) { c.Quota = q }, nativeAPI(t, "d", up.URL, "limits: 90/h", `routes: {/**: {mcp: {tools: {
      fixed: {cost: 5}, metered: {cost: {reserve: 5, charge: /result/used}}, header: {cost: {reserve: 5, charge: "header:X-Cost"}}}}}}`))
	for _, s := range all {
		for i, tc := range cases {
			if tc.tool == "" {
				tc.tool = "fixed"
			}
			call := `{"id":1,"method":"tools/call","params":{"name":"` + tc.tool + `","requestState":"s","inputResponses":{"a":{}}}}`
			a, err := s.client.Post(fmt.Sprint(s.url, "/d/mcp?", i), "application/json", strings.NewReader(call))
			if err != nil {
				t.Fatal(err)
			}
			got := make([]byte, len(tc.body))
			if _, err := io.ReadFull(a.Body, got); err != nil || string(got) != tc.body {
				t.Errorf("%s, %s: got %.100q, %v", s.name, tc.name, got, err)
			}
			q.settles(t, s.name+", "+tc.name, "take d 1 of 5", fmt.Sprint("settle 1: ", tc.cost))
			a.Body.Close()
		}
	}
}

// TestMCPQuietStreams checks that the backend's timeout cuts a silent tool call, but not a stream of notifications.
func TestMCPQuietStreams(t *testing.T) {
	// Not parallel, because the response headers must arrive within the short timeout.
	const backendTimeout = 300 * time.Millisecond
	ended := make(chan struct{})
	up := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		w.Header().Set("Content-Type", "text/event-stream")
		_ = http.NewResponseController(w).Flush()
		select {
		case <-time.After(3 * backendTimeout):
			_, _ = io.WriteString(w, "data: {}\n\n")
			_ = http.NewResponseController(w).Flush()
		case <-r.Context().Done():
		}
		<-r.Context().Done()
		ended <- struct{}{}
	}))
	defer up.Close()
	_, _, all := speakers(t, func(*Config) {}, nativeAPI(t, "d", fmt.Sprintf("{url: '%s', timeout: %v}", up.URL, backendTimeout), "routes: {/**: {mcp: {tools: {a: {}}}}}"))
	for _, s := range all {
		for _, tc := range []struct {
			method, body string
			lasts        bool
		}{{"GET", "", true}, {"POST", `{"id":1,"method":"subscriptions/listen"}`, true}, {"POST", toolCall("a"), false}} {
			r, err := http.NewRequestWithContext(t.Context(), tc.method, s.url+"/d/mcp", strings.NewReader(tc.body))
			if err != nil {
				t.Fatal(err)
			}
			a, err := s.client.Do(r)
			if err != nil {
				t.Fatal(err)
			}
			if line, err := bufio.NewReader(a.Body).ReadString('\n'); (err == nil) != tc.lasts {
				t.Errorf("%s, %s %s: read %q, %v", s.name, tc.method, tc.body, line, err)
			}
			a.Body.Close()
			<-ended // the gateway notices that the client has left
		}
	}
}

// TestUnservedMessagesAreNotBilled checks the record of a limit before authentication, which counts a message as one unit
// while its tool's cost is still reserved.
func TestUnservedMessagesAreNotBilled(t *testing.T) {
	t.Parallel()
	v := new(invoice)
	_, _, all := speakers(t, func(c *Config) {
		c.Quota = v
		c.Places = placesFunc(func(*slots.Request) (slots.Verdict, error) { return slots.Verdict{Scope: quota.ScopeAPI}, nil })
	}, nativeAPI(t, "d", vacant(t).url(), "limits: [{max: 90, per: h, beforeAuth: true}, 90/day]", "concurrency: 1", "routes: {/**: {mcp: {tools: {t: {}}}}}"))
	a, err := all[0].client.Post(all[0].url+"/d/mcp", "application/json", strings.NewReader(`{"id":1,"method":"tools/call","params":{"name":"t"}}`))
	if err != nil {
		t.Fatal(err)
	}
	a.Body.Close()
	if got := v.String(); got != "[0 0] 0" {
		t.Errorf("billed units and open reservations are %s, want none", got)
	}
}
