package proxy

import (
	"bufio"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"
	"unicode/utf16"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/formats"
	"github.com/tollgate/tollgate/store/config/reader"
	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

// quota90 is a quota, and chatCost a cost that the usage in OpenAI's format settles.
const (
	quota90  = `"USAGE_QUOTA":{"usageQuotaBeans":[{"maxUsageQuota":90,"resetTimeSeconds":60}]}`
	chatCost = `"USAGE_COST":{"units":8,"settleFrom":[{"at":["/usage/prompt_tokens"]},{"at":["/usage/completion_tokens"],"weight":4}]}`
)

// settles waits for what became of one call.
func (c *noting) settles(t *testing.T, what string, want ...string) {
	t.Helper()
	var got []string
	poll.Until(t, what+" is settled", func() error {
		got = append(got, c.said()...)
		return poll.AtLeast(len(got), len(want))
	})
	if !slices.Equal(got, want) {
		t.Errorf("%s: %q, want %q", what, got, want)
	}
}

// TestSettleFrom checks that the cost comes from the response body for every framing and protocol. Errors
// without usage and unsent requests are free.
func TestSettleFrom(t *testing.T) {
	t.Parallel()
	const usage = `"usage":{"prompt_tokens":3,"completion_tokens":2}`
	long := strings.Repeat("word ", 30_000)
	reply := func(w http.ResponseWriter, status int, kind, body string) {
		w.Header().Set("Content-Type", kind)
		w.WriteHeader(status)
		_, _ = io.WriteString(w, body)
	}
	seen := make(chan struct{}) // by the client: the beginning of an answer
	up := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		begun := func() {
			_ = http.NewResponseController(w).Flush()
			select {
			case <-seen:
			case <-r.Context().Done():
			}
		}
		if r.Header["Accept-Encoding"] != nil {
			w.WriteHeader(http.StatusTeapot)
			return
		}
		switch r.URL.Path {
		case "/short":
			reply(w, 200, "application/json", `{`+usage+`}`)
		case "/middle":
			reply(w, 200, "application/json", `{"text":"`+long[:20_000]+`",`+usage+`}`)
		case "/long":
			reply(w, 200, "application/json", `{"text":"`+long+`",`+usage+`}`)
		case "/sized":
			body := `{"text":"` + long + `",` + usage + `}`
			w.Header().Set("Content-Length", strconv.Itoa(len(body)))
			reply(w, 200, "application/json", body)
		case "/events":
			reply(w, 200, "text/event-stream", "data: {\"usage\":null}\n\ndata: {"+usage+"}\n\ndata: [DONE]\n\n")
		case "/slow":
			reply(w, 200, "text/event-stream; charset=utf-8", "data: {\"usage\":null}\n\ndata: {\"usage\":{\"prompt_tokens\":3,\"compl")
			begun()
			_, _ = io.WriteString(w, "etion_tokens\":2}}\n\n")
		case "/cut", "/cut-late":
			body := "data: {\"usage\":{\"prompt_tokens\":3}}\n\n"
			if r.URL.Path == "/cut-late" {
				body = strings.Replace(body, "3", "30", 1)
			}
			reply(w, 200, "text/event-stream", body)
			begun()
			panic(http.ErrAbortHandler)
		case "/silent":
			reply(w, 200, "application/json", `{"usage":null}`)
		case "/refused":
			reply(w, 429, "application/json", `{"error":"slow down"}`)
		case "/failed":
			reply(w, 500, "application/json", `{`+usage+`}`)
		case "/gone":
			panic(http.ErrAbortHandler)
		case "/packed":
			w.Header().Set("Content-Encoding", "gzip")
			reply(w, 200, "application/json", `{`+usage+`}`)
		}
	}))
	defer up.Close()
	gone := vacant(t)
	q := &noting{plan: "-"}
	_, plain, all := speakers(t, func(c *Config) { c.Quota = q },
		parsed(t, "d", up.URL, quota90, "GET /** "+chatCost),
		parsed(t, "down", gone.url(), quota90, "GET /** "+chatCost),
		parsed(t, "mock", gone.url(), quota90, `GET /** "MOCK":{"statusCode":200,"body":"{\"usage\":{\"prompt_tokens\":5}}"},`+chatCost),
		parsed(t, "key", gone.url(), `"HMAC":{"secretKey":"s","clockSkew":0},`+quota90, "GET /** "+chatCost))
	for _, s := range all {
		for path, want := range map[string]int{
			"/d/short": 11, "/d/middle": 11, "/d/long": 11, "/d/sized": 11, "/d/events": 11, "/d/slow": 11, "/d/silent": 8, "/d/packed": 8,
			"/d/refused": 0, "/d/failed": 11, "/d/gone": 8, "/d/cut": 8, "/d/cut-late": 30, "/down/x": 0, "/key/x": 0, "/mock/x": 5,
		} {
			a, err := s.client.Get(s.url + path)
			if err != nil {
				t.Fatalf("%s: %s: %v", s.name, path, err)
			}
			if path == "/d/slow" || strings.HasPrefix(path, "/d/cut") {
				seen <- struct{}{}
			}
			_, _ = io.Copy(io.Discard, a.Body)
			a.Body.Close()
			domain, _, _ := strings.Cut(path[1:], "/")
			q.settles(t, s.name+" "+path, "take "+domain+" 0 of 8", fmt.Sprintf("settle 0: %d", want))
		}
	}
	// /silent and /packed, and /gone has no answer. Two clients use each gateway.
	if n := plain.metric(t, "tollgate_proxy_quota_unsettled_total", "d"); n != 4 {
		t.Errorf("%v responses did not report their cost, want 4", n)
	}
	if n := plain.metric(t, "tollgate_proxy_quota_over_reserve_units_total", "d"); n != 2*(7*3+22) {
		t.Errorf("%v units were beyond the reserve", n)
	}
}

// TestSettlingDelaysNothing checks that events are relayed immediately, and that the request is settled and
// logged by the time the client sees the end.
func TestSettlingDelaysNothing(t *testing.T) {
	t.Parallel()
	next := make(chan bool)
	up := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "text/event-stream")
		for i := 0; ; i++ {
			select {
			case more := <-next:
				if !more {
					return
				}
			case <-r.Context().Done():
				return
			}
			fmt.Fprintf(w, "data: {\"usage\":{\"prompt_tokens\":%d}}", i) // without an end
			_ = http.NewResponseController(w).Flush()
		}
	}))
	defer up.Close()
	q := &noting{plan: "-"}
	var logs []*syncBuffer
	_, _, all := speakers(t, func(c *Config) { c.Quota = q; logs = append(logs, logTo(t, c)) }, parsed(t, "d", up.URL, quota90, "GET /** "+chatCost))
	for _, s := range all {
		go func() { next <- true }()
		a, err := s.client.Get(s.url + "/d/x")
		if err != nil {
			t.Fatal(err)
		}
		r := bufio.NewReader(a.Body)
		for i := range 10 {
			want := fmt.Sprintf("data: {\"usage\":{\"prompt_tokens\":%d}}", i)
			got := make([]byte, len(want))
			if _, err := io.ReadFull(r, got); err != nil || string(got) != want {
				t.Fatalf("%s: %q, %v", s.name, got, err)
			}
			next <- i < 9
		}
		if rest, err := io.ReadAll(r); err != nil || len(rest) > 0 {
			t.Errorf("%s: %q, %v", s.name, rest, err)
		}
		a.Body.Close()
		q.settles(t, s.name, "take d 0 of 8", "settle 0: 9")
	}
	for _, log := range logs {
		poll.Until(t, "both requests are logged with the units reserved and charged", func() error {
			return poll.Equal(strings.Count(log.String(), `"quotaUnits":9,"quotaReserved":8,`), len(all)/2)
		})
	}
}

// TestSettlingLeavers checks that a client that disconnects pays the reservation, unless it has seen the last
// event.
func TestSettlingLeavers(t *testing.T) {
	t.Parallel()
	up := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "text/event-stream")
		_, _ = io.WriteString(w, "data: {\"usage\":{\"prompt_tokens\":3}}\n\n")
		if r.URL.Path == "/done" {
			_, _ = io.WriteString(w, "data: [DONE]\n\n")
		}
		_ = http.NewResponseController(w).Flush()
		<-r.Context().Done()
	}))
	defer up.Close()
	q := &noting{plan: "-"}
	_, _, all := speakers(t, func(c *Config) { c.Quota = q }, parsed(t, "d", up.URL, quota90, "GET /** "+chatCost))
	for _, s := range all {
		for path, want := range map[string]string{"/d/done": "settle 0: 3", "/d/early": "settle 0: 8"} {
			a, err := s.client.Get(s.url + path)
			if err != nil {
				t.Fatal(err)
			}
			event := make([]byte, len("data: {\"usage\":{\"prompt_tokens\":3}}\n\n"))
			if _, err := io.ReadFull(a.Body, event); err != nil {
				t.Fatal(err)
			}
			a.Body.Close()
			q.settles(t, s.name+" "+path, "take d 0 of 8", want)
		}
	}
}

// TestUnitsFrom checks that the request body determines the reservation and is forwarded unchanged.
func TestUnitsFrom(t *testing.T) {
	t.Parallel()
	const cost = `"USAGE_COST":{"units":40,"unitsFrom":["/max_completion_tokens","/max_tokens"],"unitsWeight":4,"unitsPerByte":0.5,
		"maxUnits":5000,"modelFrom":"/model","modelWeights":{"large*":10,"large-old":0.5,"*":1}}`
	up := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		_, _ = w.Write(body)
	}))
	defer up.Close()
	q := &noting{plan: "-"}
	_, _, all := speakers(t, func(c *Config) { c.Quota, c.BodyBuffer = q, 64<<10 },
		parsed(t, "d", up.URL, quota90, "POST /** "+cost),
		parsed(t, "key", up.URL, `"HMAC":{"secretKey":"s","clockSkew":0},"USAGE_QUOTA":{"order":"afterAuthentication","usageQuotaBeans":[{"maxUsageQuota":90,"resetTimeSeconds":60}]}`, "POST /** "+cost))
	long := strings.Repeat("x", 70_000)
	for _, s := range all {
		for _, c := range []struct {
			body string
			want int
		}{
			{`{"max_tokens":100}`, 400 + 9},
			{`{"max_tokens":100,"max_completion_tokens":10}`, 400 + 23}, {`{"max_tokens":10,"max_completion_tokens":100}`, 400 + 23},
			{`{"max_tokens":"100"}`, 400 + 10}, {`{"max_tokens":"\u00310\u0030"}`, 400 + 15}, // protobuf accepts both
			{`{"max_completion_tokens":null,"max_tokens":2.5}`, 40 + 24},
			{`{"max_tokens":1000000000}`, 5000}, {`{"max_tokens":1000000001}`, 5000},
			{`{"model":"large-2"}`, 400 + 95}, {`{"model":"large-old"}`, 20 + 6}, {`{"model":"small"}`, 40 + 9},
			{`not JSON`, 5000}, {``, 40}, {`{"max_tokens":0}`, 8},
			{`{"text":"` + long + `"}`, 5000}, {`{"text":"` + long[:20_000] + `"}`, 5000}, {`{"text":"` + long[:6000] + `"}`, 40 + 3006},
		} {
			for _, sized := range []bool{true, false} {
				var body io.Reader = strings.NewReader(c.body)
				if !sized { // the client does not say how long it is, and pauses
					body = &pausing{r: body}
				}
				a, err := s.client.Post(s.url+"/d/x", "application/json", body)
				if err != nil {
					t.Fatalf("%s: %.80s: %v", s.name, c.body, err)
				}
				echo, err := io.ReadAll(a.Body)
				a.Body.Close()
				if a.StatusCode != 200 || string(echo) != c.body || err != nil {
					t.Errorf("%s: %.80s: %d %.80q, %v", s.name, c.body, a.StatusCode, echo, err)
				}
				q.settles(t, fmt.Sprintf("%s: %.80s, sized: %v", s.name, c.body, sized), fmt.Sprintf("take d 0 of %d", c.want))
			}
		}
		a, err := s.client.Post(s.url+"/key/x", "application/json", strings.NewReader("{}"))
		if err != nil || a.StatusCode != 401 || len(q.said()) > 0 {
			t.Errorf("%s: without a signature: %v, %v", s.name, a, err)
		}
		a.Body.Close()
	}
}

// TestUnitsFromEncoded checks that compression cannot hide a request's cost.
func TestUnitsFromEncoded(t *testing.T) {
	t.Parallel()
	const cost = `"USAGE_COST":{"units":40,"unitsFrom":["/max_tokens"],"maxUnits":5000,"modelFrom":"/model","modelWeights":{"large":10,"*":1}}`
	up := httptest.NewServer(nil)
	defer up.Close()
	q := &noting{plan: "-"}
	_, _, all := speakers(t, func(c *Config) { c.Quota, c.BodyBuffer = q, 64<<10 }, parsed(t, "d", up.URL, quota90, "POST /** "+cost))
	body := `{"model":"large","max_tokens":100}`
	for _, s := range all {
		for _, c := range []struct {
			codings []string
			body    string
			want    int
		}{
			{[]string{"gzip"}, zipped(body), 1000}, {[]string{"X-Gzip"}, zipped(body), 1000}, {[]string{"identity"}, body, 1000},
			{[]string{"br"}, "?", 5000}, {[]string{"gzip"}, body, 5000}, {[]string{"gzip, gzip"}, zipped(zipped(body)), 5000},
			{[]string{"identity", "gzip"}, zipped(body), 5000}, {[]string{"gzip"}, zipped(strings.Repeat(" ", 70_000) + body), 5000},
		} {
			r, err := http.NewRequest("POST", s.url+"/d/x", strings.NewReader(c.body))
			if err != nil {
				t.Fatal(err)
			}
			r.Header["Content-Encoding"] = c.codings
			a, err := s.client.Do(r)
			if err != nil {
				t.Fatalf("%s: %q: %v", s.name, c.codings, err)
			}
			a.Body.Close()
			q.settles(t, fmt.Sprintf("%s: %q", s.name, c.codings), fmt.Sprintf("take d 0 of %d", c.want))
		}
	}
}

// pausing is a body that comes in two parts, with a pause that is longer than a body is held.
type pausing struct {
	r     io.Reader
	begun bool
}

func (p *pausing) Read(b []byte) (int, error) {
	if !p.begun {
		p.begun = true
		return p.r.Read(b[:1])
	}
	time.Sleep(time.Millisecond)
	return p.r.Read(b)
}

// TestIncludeUsage checks that the gateway requests and charges a stream's usage, and hides it from a client
// that didn't ask.
func TestIncludeUsage(t *testing.T) {
	t.Parallel()
	const text, extra = "data: {\"choices\":[{}],\"usage\":null}\n\n", "data: {\"choices\":[],\"usage\":{\"prompt_tokens\":3,\"completion_tokens\":2}}\n\n"
	up := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		w.Header().Set("Content-Type", "text/event-stream")
		pause := func() {
			if r.URL.Path == "/slow" {
				_ = http.NewResponseController(w).Flush()
				time.Sleep(110 * time.Millisecond)
			}
		}
		_, _ = io.WriteString(w, text+strings.Repeat(": words\n", 1000)[:8*len(r.URL.Query().Get("more"))])
		pause()
		if strings.Contains(string(body), `"stream_options":{"include_usage":true}`) {
			_, _ = io.WriteString(w, extra[:20])
			pause()
			_, _ = io.WriteString(w, extra[20:])
		}
		_, _ = io.WriteString(w, "data: [DONE]\n\n")
	}))
	defer up.Close()
	q := &noting{plan: "-"}
	_, _, all := speakers(t, func(c *Config) { c.Quota = q }, parsed(t, "d", up.URL, quota90, "POST /** "+strings.Replace(chatCost, `"units":8`, `"units":8,"includeUsage":true`, 1)))
	for _, s := range all {
		for _, path := range []string{"/d/fast", "/d/fast?more=" + strings.Repeat("x", 1000), "/d/slow"} {
			for _, c := range []struct {
				body  string
				sees  bool
				units int
			}{
				{`{"stream":true}`, false, 11},
				{`{"stream":true,"stream_options":{"include_usage":true}}`, true, 11},
				{`{"stream":true,"stream_options":{"include_usage":false}}`, false, 8},
				{`{"text":"` + strings.Repeat("long ", 10_000) + `","stream":true}`, false, 11},
				{`{"text":"` + strings.Repeat("long ", 14_000) + `","stream":true}`, false, 11},
				{`{"stream_options":null,"stream":true,"text":"` + strings.Repeat("long ", 200_000) + `"}`, false, 11},
			} {
				a, err := s.client.Post(s.url+path, "application/json", strings.NewReader(c.body))
				if err != nil {
					t.Fatal(err)
				}
				got, err := io.ReadAll(a.Body)
				a.Body.Close()
				if sees := strings.Contains(string(got), extra); err != nil || sees != c.sees || !strings.HasPrefix(string(got), text) || !strings.HasSuffix(string(got), "\ndata: [DONE]\n\n") {
					t.Errorf("%s: %.20s: %.60s: %q, %v", s.name, path, c.body, got, err)
				}
				q.settles(t, s.name+" "+path[:7]+" "+c.body[:15], "take d 0 of 8", fmt.Sprintf("settle 0: %d", c.units))
			}
		}
	}
}

// TestRejectedCostsNothing covers a request that reserves units and is then rejected by a limit after authentication.
func TestRejectedCostsNothing(t *testing.T) {
	t.Parallel()
	up := startRecorder(t, says(ok200))
	q := &noting{plan: "-", rejects: map[string]quota.Verdict{"d 1": {}}}
	g := startGateway(t, func(c *Config) { c.Quota, c.Keys = q, consumers{} }, parsed(t, "d", up.url(),
		`"API_KEY":{},"USAGE_QUOTA":{"usageQuotaBeans":[{"maxUsageQuota":90,"resetTimeSeconds":60},{"maxUsageQuota":90,"resetTimeSeconds":60,"by":"consumer"}]}`, "GET /** "+chatCost))
	if a := ask(t, g.addr, "GET /d/x HTTP/1.1\r\nHost: h\r\nX-Api-Key: tg_kim\r\n\r\n"); a.code() != 20004 {
		t.Errorf("got %s", a.raw)
	}
	q.settles(t, "the refused call", "take d 0 of 8", "take d 1 of 8", "refund 0: true")
}

// formatSamples maps each provider's example file to a response in that provider's format, and its cost.
var formatSamples = map[string]formatSample{
	"llm-openai-chat.yaml": {
		`{"choices":[{"message":{"content":"Hi"}}],"usage":{"prompt_tokens":21,"completion_tokens":7,"total_tokens":28,"prompt_tokens_details":{"cached_tokens":10,"cache_write_tokens":8}}}`,
		`data: {"choices":[{"delta":{"content":"Hi"}}],"usage":null}

data: {"choices":[],"usage":{"prompt_tokens":21,"completion_tokens":7,"total_tokens":28,"prompt_tokens_details":{"cached_tokens":10,"cache_write_tokens":8}}}

data: [DONE]

`, 21 - 5 + 2 + 28},
	"llm-openai-responses.yaml": {
		`{"object":"response","output":[],"usage":{"input_tokens":21,"input_tokens_details":{"cached_tokens":0,"cache_write_tokens":8},"output_tokens":7,"total_tokens":28}}`,
		`event: response.created
data: {"type":"response.created","response":{"usage":null}}

event: response.completed
data: {"type":"response.completed","response":{"usage":{"input_tokens":21,"input_tokens_details":{"cached_tokens":0,"cache_write_tokens":8},"output_tokens":7,"total_tokens":28}}}

`, 21 + 2 + 28},
	"llm-anthropic.yaml": {
		`{"type":"message","usage":{"input_tokens":21,"cache_read_input_tokens":10,"cache_creation_input_tokens":4,"output_tokens":7}}`,
		`event: message_start
data: {"type":"message_start","message":{"usage":{"input_tokens":21,"cache_read_input_tokens":10,"cache_creation_input_tokens":4,"output_tokens":1}}}

event: ping
data: {"type":"ping"}

event: message_delta
data: {"type":"message_delta","delta":{"stop_reason":null},"usage":{"output_tokens":3}}

event: message_delta
data: {"type":"message_delta","delta":{"stop_reason":"end_turn"},"usage":{"output_tokens":7}}

event: message_stop
data: {"type":"message_stop"}

`, 21 + 1 + 5 + 35},
	"llm-gemini.yaml": {
		`{"candidates":[],"usageMetadata":{"promptTokenCount":21,"toolUsePromptTokenCount":5,"candidatesTokenCount":7,"thoughtsTokenCount":2,"totalTokenCount":35}}`,
		`[{"candidates":[],"usageMetadata":{"promptTokenCount":21,"candidatesTokenCount":3,"totalTokenCount":24}}
,
{"candidates":[],"usageMetadata":{"promptTokenCount":21,"toolUsePromptTokenCount":5,"candidatesTokenCount":7,"thoughtsTokenCount":2,"totalTokenCount":35}}
]`, 21 + 5 + 36},
}

type formatSample struct {
	whole, stream string
	cost          int
}

const (
	iterations = `"iterations":[{"type":"compaction","input_tokens":150000,"output_tokens":3000},{"type":"message","input_tokens":2000,"output_tokens":100}]`
	cacheWrite = `"input_tokens":10,"cache_creation_input_tokens":300,"cache_creation":{"ephemeral_5m_input_tokens":100,"ephemeral_1h_input_tokens":200}`
)

// specialCases are further responses for a format.
var specialCases = map[string][]formatSample{
	"llm-anthropic.yaml": {{
		`{"usage":{"input_tokens":2000,` + iterations + `,"output_tokens":100}}`,
		`data: {"message":{"usage":{"input_tokens":2000,"iterations":null,"output_tokens":1}}}` + "\n\n" +
			strings.Repeat(`data: {"usage":{"input_tokens":2000,`+iterations+`,"output_tokens":100}}`+"\n\n", 2),
		167_500,
	}, {
		`{"usage":{` + cacheWrite + `,"iterations":[],"output_tokens":2}}`,
		`data: {"message":{"usage":{` + cacheWrite + "}}}\n\n" + `data: {"usage":{"cache_creation_input_tokens":300,"output_tokens":2}}` + "\n\n",
		10 + 125 + 400 + 10,
	}},
}

// exampleCost returns an API that prices every request like the metered route in an example file.
func exampleCost(t *testing.T, file, backend string) *config.API {
	t.Helper()
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	cost := regexp.MustCompile(`(?m)^ {8}cost:\n( {10}.*\n)+`).Find(text)
	doc, err := formats.Parse(fmt.Appendf(nil, "apis:\n  d:\n    backend: %s\n    limits: 1_000_000/m\n    routes:\n      /**:\n%s", backend, cost), reader.Options{})
	if err != nil {
		t.Fatal(err)
	}
	return doc.API
}

// TestBudgetFormats runs the example files of release 1.1.0, which people have deployed, against responses in their providers' formats.
func TestBudgetFormats(t *testing.T) {
	t.Parallel()
	files, err := filepath.Glob("testdata/cost/llm-*.yaml")
	if err != nil || len(files) != len(formatSamples) {
		t.Errorf("found %d example files, want %d (%v)", len(files), len(formatSamples), err)
	}
	for _, file := range files {
		name := filepath.Base(file)
		for _, f := range append(specialCases[name], formatSamples[name]) {
			t.Run(name, func(t *testing.T) {
				up := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
					if r.URL.Path == "/whole" {
						w.Header().Set("Content-Type", "application/json")
						_, _ = io.WriteString(w, f.whole)
						return
					}
					if strings.HasPrefix(f.stream, "[") {
						w.Header().Set("Content-Type", "application/json")
					} else {
						w.Header().Set("Content-Type", "text/event-stream")
					}
					for line := range strings.Lines(f.stream) {
						_, _ = io.WriteString(w, line)
						_ = http.NewResponseController(w).Flush()
					}
				}))
				defer up.Close()
				q := &noting{plan: "-"}
				g := startGateway(t, func(c *Config) { c.Quota = q; c.UpstreamHold = 1 }, exampleCost(t, file, up.URL))
				for _, path := range []string{"/d/whole", "/d/stream"} {
					g.get(t, path)
					q.settles(t, path, "take d 1 of 4000", fmt.Sprintf("settle 1: %d", f.cost))
				}
			})
		}
	}
}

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

// BenchmarkEvents measures how long each event of a stream takes, from the backend's write to
// the client's read, with and without settleFrom.
func BenchmarkEvents(b *testing.B) {
	const event = `data: {"id":"chatcmpl-1","object":"chat.completion.chunk","created":1,"model":"m","choices":[{"index":0,"delta":{"content":" word"},"finish_reason":null}],"usage":null}` + "\n\n"
	const events = 100
	for name, cost := range map[string]string{"plain": "", "settled": chatCost} {
		b.Run(name, func(b *testing.B) {
			sent := make(chan time.Time, 1)
			next := make(chan bool)
			up := startRecorder(b, func(c net.Conn, _ int, _ string) bool {
				_, _ = io.WriteString(c, "HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\nTransfer-Encoding: chunked\r\n\r\n")
				for range events {
					sent <- time.Now()
					_, _ = fmt.Fprintf(c, "%x\r\n%s\r\n", len(event), event)
					<-next
				}
				_, err := io.WriteString(c, "0\r\n\r\n")
				return err == nil
			})
			g := startGateway(b, func(c *Config) { c.UpstreamHold = 0 }, parsed(b, "test", up.url(), quota90, "GET /** "+cost))
			c, err := net.Dial("tcp", g.addr)
			if err != nil {
				b.Fatal(err)
			}
			defer c.Close()
			r := bufio.NewReader(c)
			var first, rest []time.Duration
			text := make([]byte, len(event))
			for b.Loop() {
				if _, err := io.WriteString(c, "GET /test/a HTTP/1.1\r\nHost: h\r\n\r\n"); err != nil {
					b.Fatal(err)
				}
				resp, err := http.ReadResponse(r, nil)
				if err != nil {
					b.Fatal(err)
				}
				for i := range events {
					if _, err := io.ReadFull(resp.Body, text); err != nil {
						b.Fatal(err)
					}
					if took := time.Since(<-sent); i == 0 {
						first = append(first, took)
					} else {
						rest = append(rest, took)
					}
					next <- true
				}
				if _, err := io.Copy(io.Discard, resp.Body); err != nil {
					b.Fatal(err)
				}
			}
			slices.Sort(first)
			slices.Sort(rest)
			b.ReportMetric(float64(first[len(first)/2].Nanoseconds())/1e3, "µs-first")
			b.ReportMetric(float64(rest[len(rest)/2].Nanoseconds())/1e3, "µs-event")
			b.ReportMetric(float64(rest[len(rest)*99/100].Nanoseconds())/1e3, "µs-event-p99")
		})
	}
}
