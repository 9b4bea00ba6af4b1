package proxy

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tollgate/tollgate/proxy/upstream"
	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

// capLedger is a Quota that logs what each account takes and settles. An account is a target or the customer.
type capLedger struct {
	onlyTakes
	mu  sync.Mutex
	log []string
	// full maps exhausted accounts to their waits, and undecided lists those that fail.
	full      map[string]time.Duration
	undecided []string
}

func (l *capLedger) note(format string, args ...any) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.log = append(l.log, fmt.Sprintf(format, args...))
}

func (l *capLedger) Take(r *quota.Request) (quota.Verdict, error) {
	account := "customer"
	if r.Stage == quota.AtTarget {
		account = strings.TrimPrefix(r.Endpoint, quota.TargetEndpoint(""))
	}
	l.note("%s takes %d", account, r.Cost())
	if slices.Contains(l.undecided, account) {
		return quota.Verdict{}, errors.New("no leader")
	}
	if wait := l.full[account]; wait > 0 || !r.Reserve {
		return quota.Verdict{Admitted: wait == 0, RetryAfter: wait}, nil
	}
	return quota.Verdict{Admitted: true, Reservation: capReservation{l, account}}, nil
}

// want waits until the log is as given, and then clears it.
func (l *capLedger) want(t *testing.T, want string) {
	t.Helper()
	got := ""
	defer func() {
		if got != want {
			t.Errorf("got  %s\nwant %s", got, want)
		}
	}()
	poll.Until(t, "the quotas are settled", func() error {
		l.mu.Lock()
		defer l.mu.Unlock()
		got = strings.Join(l.log, ", ")
		if len(l.log) <= strings.Count(want, ",") {
			return poll.Got(got)
		}
		l.log = nil
		return nil
	})
}

type capReservation struct {
	*capLedger
	account string
}

func (r capReservation) Settle(units uint64)      { r.note("%s pays %d", r.account, units) }
func (r capReservation) Refund(bool)              { r.note("%s is refunded", r.account) }
func (r capReservation) Split() quota.Reservation { return nil }

const (
	meteredCost = "cost: {reserve: {from: /max, default: 8, max: 50}, charge: /used, includeUsage: true}"
	budgeted    = "limits: 1000/day"
)

// twoProviders starts the API llm with the capped targets a and b.
func twoProviders(t *testing.T, change func(*Config), a, b string, keys ...string) *gateway {
	t.Helper()
	return startGateway(t, change, nativeAPI(t, "llm", fmt.Sprintf(`{balance: inOrder, targets: [
      {name: a, url: %q, models: {large-*: "", old: new}, limits: 500/day, requestHeaders: {Authorization: Bearer ka, X-Tier: gold, X-Request-Id: a}},
      {name: b, url: %q, models: {large-2: vendor, old: ""}, limits: 500/day, requestHeaders: {Api-Key: kb}}]}`, a, b),
		append(keys, "routes: {/**: {}}")...))
}

func chatRequest(body string, headers ...string) string {
	return fmt.Sprintf("POST /llm/chat HTTP/1.1\r\nHost: h\r\nContent-Length: %d\r\n%s\r\n%s", len(body), strings.Join(append(headers, ""), "\r\n"), body)
}

var largeRequest = chatRequest(`{"model":"large-2"}`)

// providerWith starts a provider that responds with a status and headers, and reports a cost of 3 on success.
func providerWith(t *testing.T, status int, headers ...string) string {
	return startBackend(t, func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		for pair := range slices.Chunk(headers, 2) {
			w.Header().Set(pair[0], pair[1])
		}
		w.WriteHeader(status)
		if status == http.StatusOK {
			fmt.Fprint(w, `{"used":3}`)
		}
	})
}

// refusingProvider is a URL that refuses connections. A port that a test has closed could be taken by another test's server.
const refusingProvider = "http://127.0.0.1:9"

func TestFailoverSettles(t *testing.T) {
	t.Parallel()
	ok, busy, down := providerWith(t, 200), providerWith(t, 429, "Retry-After", "9"), refusingProvider
	broken := startBackend(t, func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) })
	const (
		first  = "customer takes 8, a takes 8, "
		second = first + "a pays 0, b takes 8, "
	)
	for _, c := range []struct {
		name, a, b, request string
		keys, undecided     []string
		full                map[string]time.Duration
		code                int
		retryAfter, log     string
	}{
		{name: "first target", a: ok, b: broken, log: first + "customer pays 3, a pays 3"},
		{name: "no customer limits", a: ok, b: broken, keys: []string{meteredCost}, request: chatRequest(`{"model":"old","max":20}`), log: "a takes 20, a pays 3"},
		{name: "header charge", a: busy, b: providerWith(t, 200, "X-Used", "5"), keys: []string{budgeted, "cost: {reserve: 8, charge: 'header:X-Used'}"}, log: second + "customer pays 5, b pays 5"},
		{name: "429", a: busy, b: ok, log: second + "customer pays 3, b pays 3"},
		{name: "503", a: providerWith(t, 503), b: ok, log: second + "customer pays 3, b pays 3"},
		{name: "529", a: providerWith(t, 529), b: ok, log: second + "customer pays 3, b pays 3"},
		{name: "unreachable", a: down, b: ok, log: second + "customer pays 3, b pays 3"},
		{name: "over the cap", a: broken, b: ok, full: map[string]time.Duration{"a": time.Hour}, log: first + "b takes 8, customer pays 3, b pays 3"},
		{name: "500", a: providerWith(t, 500), b: ok, log: first + "customer pays 0, a pays 0"},
		{name: "401", a: providerWith(t, 401), b: ok, log: second + "customer pays 3, b pays 3"},
		{name: "402", a: providerWith(t, 402), b: ok, log: second + "customer pays 3, b pays 3"},
		{name: "403", a: providerWith(t, 403), b: ok, log: second + "customer pays 3, b pays 3"},
		{name: "no credit", a: providerSaying(t, 400, noCredit), b: ok, log: second + "customer pays 3, b pays 3"},
		{name: "bad key", a: providerSaying(t, 400, badKey), b: ok, log: second + "customer pays 3, b pays 3"},
		{name: "another 400", a: providerSaying(t, 400, `{"error":{"message":"x: API key not valid"}}`), b: ok, log: first + "customer pays 0, a pays 0"},
		{name: "no account left", a: providerWith(t, 401), b: providerSaying(t, 400, noCredit), code: 50202, log: second + "b pays 0, customer pays 0"},
		{name: "broken", a: broken, b: ok, code: 50200, log: first + "customer pays 8, a pays 8"},
		{name: "all unreachable", a: down, b: down, code: 50200, log: second + "b pays 0, customer pays 0"},
		{name: "none left", a: busy, b: ok, full: map[string]time.Duration{"b": time.Hour}, code: 42902, retryAfter: "9", log: second + "customer pays 0"},
		{name: "none left at a fixed cost", a: busy, b: ok, keys: []string{budgeted, "cost: 8"}, full: map[string]time.Duration{"b": time.Second}, code: 42902, retryAfter: "1", log: second + "customer pays 0"},
		{name: "capped and unreachable", a: ok, b: down, full: map[string]time.Duration{"a": time.Hour}, code: 42902, retryAfter: "5", log: first + "b takes 8, b pays 0, customer pays 0"},
		{name: "undecided", a: ok, b: ok, keys: []string{budgeted, meteredCost, "failOpen: true"}, undecided: []string{"a"}, code: 50300, log: first + "customer pays 0"},
		{name: "customer fails open", a: ok, b: ok, keys: []string{budgeted, "cost: 8", "failOpen: true"}, undecided: []string{"customer"}, code: 50300, log: "customer takes 8"},
		{name: "unknown model", a: ok, b: ok, keys: []string{budgeted}, request: chatRequest(`{"model":"LARGE-2"}`), code: 40402, log: "customer takes 1, customer pays 0"},
		{name: "no model", a: ok, b: ok, request: chatRequest(`{"model":1}`), code: 40000, log: "customer takes 8, customer pays 0"},
		{name: "two models", a: ok, b: ok, request: chatRequest(`{"model":"old","Model":"x"}`), code: 40000, log: "customer takes 8, customer pays 0"},
	} {
		t.Run(c.name, func(t *testing.T) {
			if c.keys == nil {
				c.keys = []string{budgeted, meteredCost}
			}
			if c.request == "" {
				c.request = largeRequest
			}
			l := &capLedger{full: c.full, undecided: c.undecided}
			g := twoProviders(t, func(c *Config) { c.Quota = l }, c.a, c.b, c.keys...)
			if a := ask(t, g.addr, c.request); a.code() != c.code || a.Header.Get("Retry-After") != c.retryAfter {
				t.Errorf("got %s", a.raw)
			}
			l.want(t, c.log)
		})
	}
}

// panickingMemory panics while a large response is being received.
type panickingMemory struct{ upstream.Memory }

func (panickingMemory) Take(int) bool { panic("injected") }
func (panickingMemory) Give(int)      {}

// TestCapStaysCharged covers the requests that end after a provider may have begun to work.
func TestCapStaysCharged(t *testing.T) {
	t.Parallel()
	for _, how := range []string{"timeout", "client leaves", "stream breaks", "panic", "shutdown"} {
		t.Run(how, func(t *testing.T) {
			t.Parallel()
			arrived := make(chan bool, 1)
			a := startBackend(t, func(w http.ResponseWriter, r *http.Request) {
				_, _ = io.Copy(io.Discard, r.Body)
				arrived <- true
				if how == "stream breaks" || how == "panic" {
					w.Header().Set("Content-Type", "text/event-stream")
					fmt.Fprint(w, strings.Repeat("data: {\"used\":1}\n\n", 10_000))
					panic(http.ErrAbortHandler)
				}
				<-r.Context().Done()
			})
			l := &capLedger{}
			g := twoProviders(t, func(c *Config) {
				c.Quota = l
				switch how {
				case "timeout":
					c.UpstreamTimeout = time.Second
				case "panic":
					c.AnswerMemory = panickingMemory{}
				}
			}, a, refusingProvider, budgeted, meteredCost)
			conn, err := net.Dial("tcp", g.addr)
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close()
			fmt.Fprint(conn, chatRequest(`{"model":"large-2"}`, "Connection: close"))
			<-arrived
			if how == "shutdown" {
				expired, cancel := context.WithCancel(t.Context())
				cancel()
				_ = g.Shutdown(expired) // reports the aborted request
			}
			if how != "client leaves" {
				_, _ = io.Copy(io.Discard, conn)
			}
			conn.Close()
			l.want(t, "customer takes 8, a takes 8, customer pays 8, a pays 8")
		})
	}
}

func TestProvidersSeeOnlyTheirOwnRequest(t *testing.T) {
	t.Parallel()
	seen := make(chan string, 2)
	provider := func(status int) string {
		return startBackend(t, func(w http.ResponseWriter, r *http.Request) {
			body, _ := io.ReadAll(r.Body)
			var lines []string
			for _, name := range []string{"Authorization", "Api-Key", "X-Api-Key", "Cookie", "Openai-Project", "X-Tier", "X-Common", "X-Request-Id", "Content-Type"} {
				lines = append(lines, r.Header[name]...)
			}
			seen <- strings.Join(append(lines, string(body)), "|")
			for _, name := range []string{"Set-Cookie", "Openai-Organization", "X-Ratelimit-Remaining-Tokens", "Anthropic-Ratelimit-Tokens-Limit", "X-Kept"} {
				w.Header().Set(name, "account")
			}
			w.WriteHeader(status)
		})
	}
	g := twoProviders(t, nil, provider(429), provider(200), meteredCost, "requestHeaders: {X-Common: all, x-tier: basic}")
	a := ask(t, g.addr, chatRequest(`{ "model" : "\u006fld", "stream":true,"stream_options":{} }`, "Authorization: Bearer mine", "Api-Key: mine", "X-Api-Key: mine",
		"Cookie: mine", "OpenAI-Project: mine", "X-Tier: mine", "X-Request-Id: id", "Content-Type: application/x-www-form-urlencoded"))
	for _, want := range []string{
		`Bearer ka|gold|all|a|application/json|{ "model" : "new", "stream":true,"stream_options":{"include_usage":true} }`,
		`kb|basic|all|id|application/json|{ "model" : "\u006fld", "stream":true,"stream_options":{"include_usage":true} }`,
	} {
		if got := <-seen; got != want {
			t.Errorf("got  %s\nwant %s", got, want)
		}
	}
	if strings.Count(a.raw, "account") != 1 || a.Header.Get("X-Kept") == "" {
		t.Errorf("got %s", a.raw)
	}
	explained, _ := json.Marshal(g.Explain(ExplainRequest{Method: "POST", URL: "/llm/chat"}))
	if text := string(explained); strings.Contains(text, "gold") || strings.Contains(text, "Bearer ka") || !strings.Contains(text, "serves large-2 as vendor") {
		t.Errorf("explain: %s", text)
	}
}

func TestBackoffPerModel(t *testing.T) {
	t.Parallel()
	var elapsed atomic.Int64
	start := time.Now()
	g := twoProviders(t, func(c *Config) {
		c.UpstreamClock = func() time.Time { return start.Add(time.Duration(elapsed.Load())) }
	}, providerWith(t, 429, "Retry-After-Ms", "2500"), providerWith(t, 200))
	for i, step := range []struct {
		after             time.Duration
		model, retryAfter string
		sent              float64
	}{{0, "large-2", "", 1}, {0, "large-2", "", 1}, {0, "large-3", "3", 2}, {2 * time.Second, "large-3", "1", 2}, {time.Second, "large-2", "", 3}} {
		elapsed.Add(int64(step.after))
		a := ask(t, g.addr, chatRequest(`{"model":"`+step.model+`"}`))
		if sent := g.metric(t, "tollgate_proxy_target_calls_total", "a"); sent != step.sent || a.Header.Get("Retry-After") != step.retryAfter {
			t.Errorf("step %d: the target got %v requests, and the client got %s", i, sent, a.raw)
		}
	}
	if n := g.metric(t, "tollgate_proxy_target_overflows_total", "a", "backoff"); n != 2 {
		t.Errorf("counted %v failovers during backoffs, want 2", n)
	}
}

// TestSingleProviderStreams checks that the provider gets the start of an upload before the client sends the rest.
func TestSingleProviderStreams(t *testing.T) {
	t.Parallel()
	begun := make(chan string, 1)
	url := startBackend(t, func(w http.ResponseWriter, r *http.Request) {
		begun <- r.Method + " " + r.Header.Get("Authorization") + " " + r.Header.Get("Content-Type")
		n, _ := io.Copy(io.Discard, r.Body)
		fmt.Fprint(w, n)
	})
	g := startGateway(t, nil, nativeAPI(t, "llm", fmt.Sprintf("[{url: %q, requestHeaders: {Authorization: ka}}]", url)))
	c, half := dial(t, g.addr), strings.Repeat("x", 200_000)
	c.send("PUT /llm/files HTTP/1.1\r\nHost: h\r\nAuthorization: mine\r\nContent-Type: multipart/form-data\r\nContent-Length: 400000\r\n\r\n" + half)
	if got := <-begun; got != "PUT ka multipart/form-data" {
		t.Errorf("the provider got %q", got)
	}
	c.send(half)
	if a := c.read(); !strings.HasSuffix(a.raw, "400000") {
		t.Errorf("got %s", a.raw)
	}
	if a := g.get(t, "/llm/files/1"); a.StatusCode != http.StatusOK {
		t.Errorf("got %s", a.raw)
	}
}

// TestPlainTargetsInOrder checks that ordinary backends keep the client's credentials and their own responses.
func TestPlainTargetsInOrder(t *testing.T) {
	t.Parallel()
	standby := startBackend(t, func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Set-Cookie", "for="+r.Header.Get("Authorization"))
		w.WriteHeader(http.StatusServiceUnavailable)
	})
	g := startGateway(t, nil, nativeAPI(t, "llm", fmt.Sprintf("{balance: inOrder, targets: [%q, %q]}", refusingProvider, standby)))
	for range 2 {
		if a := ask(t, g.addr, chatRequest("text", "Authorization: mine")); a.StatusCode != http.StatusServiceUnavailable || a.Header.Get("Set-Cookie") != "for=mine" {
			t.Errorf("got %s", a.raw)
		}
	}
	if n := g.metric(t, "tollgate_proxy_target_failures_total"); n != 1 {
		t.Errorf("the unreachable target was tried %v times, want 1", n)
	}
}

// TestPlainTargetsTakeAnyRequest checks that failover between ordinary backends doesn't restrict what clients may send.
func TestPlainTargetsTakeAnyRequest(t *testing.T) {
	t.Parallel()
	inOrder := func(a, b string) *gateway {
		return startGateway(t, nil, nativeAPI(t, "llm", fmt.Sprintf("{balance: inOrder, targets: [%q, %q]}", a, b)))
	}
	standby := startBackend(t, func(w http.ResponseWriter, r *http.Request) {
		n, _ := io.Copy(io.Discard, r.Body)
		fmt.Fprint(w, r.Header.Get("Content-Encoding"), n)
	})
	large := strings.Repeat("x", 17<<20)
	for want, request := range map[string]string{
		"17825792": chatRequest(large), "br4": chatRequest("text", "Content-Encoding: br"), "gzip4": chatRequest("text", "Content-Encoding: gzip"),
	} {
		if a := ask(t, inOrder(refusingProvider, standby).addr, request); a.StatusCode != http.StatusOK || !strings.HasSuffix(a.raw, want) {
			t.Errorf("got %s, want %s", a.raw, want)
		}
	}
	echo(t, openSocket(t, inOrder(refusingProvider, echoServer(t).URL), "/llm/socket"), "hello")

	// A streamed body can't be sent twice, so only the client's retry reaches the standby.
	g := inOrder(providerWith(t, 503), standby)
	for _, want := range []int{http.StatusServiceUnavailable, http.StatusOK} {
		if a := ask(t, g.addr, chatRequest(large[:200_000])); a.StatusCode != want || want == http.StatusOK && !strings.HasSuffix(a.raw, "200000") {
			t.Errorf("got %s, want %d", a.raw, want)
		}
	}
}

func TestPlainOutageIsNotARateLimit(t *testing.T) {
	t.Parallel()
	g := startGateway(t, nil, nativeAPI(t, "llm", fmt.Sprintf("{balance: inOrder, targets: [%q, %q]}", providerWith(t, 503), refusingProvider)))
	for range 2 {
		if a := ask(t, g.addr, chatRequest("text")); a.code() != 50200 {
			t.Errorf("got %s", a.raw)
		}
	}
}

// TestFailingTargetIsSuspended covers a target that accepts connections, but fails every request.
func TestFailingTargetIsSuspended(t *testing.T) {
	t.Parallel()
	for _, how := range []string{"hangs", "breaks", "500", "504"} {
		t.Run(how, func(t *testing.T) {
			t.Parallel()
			var recovered atomic.Bool
			a := startBackend(t, func(w http.ResponseWriter, r *http.Request) {
				_, _ = io.Copy(io.Discard, r.Body)
				switch {
				case recovered.Load():
					w.WriteHeader(http.StatusCreated)
				case how == "hangs":
					<-r.Context().Done()
				case how == "breaks":
					panic(http.ErrAbortHandler)
				case how == "500":
					w.WriteHeader(http.StatusInternalServerError)
				default:
					w.WriteHeader(http.StatusGatewayTimeout)
				}
			})
			var elapsed atomic.Int64
			start := time.Now()
			g := twoProviders(t, func(c *Config) {
				c.UpstreamTimeout = time.Second
				c.UpstreamClock = func() time.Time { return start.Add(time.Duration(elapsed.Load())) }
			}, a, providerWith(t, 200))
			const failure = 500
			want := func(request string, statuses ...int) {
				t.Helper()
				for i, status := range statuses {
					if got := ask(t, g.addr, request); min(got.StatusCode, failure) != status {
						t.Fatalf("request %d: got %s, want %d", i, got.raw, status)
					}
				}
			}
			want(largeRequest, failure, failure, failure, failure, failure, 200)
			want(chatRequest(`{"model":"large-3"}`), failure) // no other target serves it
			elapsed.Add(int64(10 * time.Second))
			want(largeRequest, failure, 200)
			recovered.Store(true)
			elapsed.Add(int64(10 * time.Second))
			want(largeRequest, 201, 201)
		})
	}
}

func TestFreeRouteSkipsCaps(t *testing.T) {
	t.Parallel()
	ok, l := providerWith(t, 200), &capLedger{full: map[string]time.Duration{"a": time.Hour, "b": time.Hour}}
	g := twoProviders(t, func(c *Config) { c.Quota = l }, ok, ok, "cost: 0")
	if a := ask(t, g.addr, largeRequest); a.StatusCode != http.StatusOK {
		t.Errorf("got %s", a.raw)
	}
}

func TestExplainShowsCapUsage(t *testing.T) {
	t.Parallel()
	g := twoProviders(t, nil, "http://127.0.0.1/a", "http://127.0.0.1/b", "cost: 8")
	caps := nativeAPI(t, "llm", "{balance: inOrder, targets: [{name: a, url: 'http://a', limits: 500/day}, {name: b, url: 'http://b', limits: 500/day}]}").AllLimits()
	explain := func(a, b uint64) (Explanation, string) {
		e := g.Explain(ExplainRequest{Method: "POST", URL: "/llm/chat", Counters: func(string, func(quota.By) []byte) (_ int64, list []quota.Reading, _ error) {
			for i, used := range []uint64{a, b} {
				list = append(list, quota.Reading{Limit: caps[i], Window: 1, WindowMax: 600, Used: used, Pool: 600 - used})
			}
			return 0, list, nil
		}})
		return e, e.Plugins[len(e.Plugins)-1].Reason
	}
	if e, reason := explain(595, 16); e.Request == nil || e.Request.URL != "http://127.0.0.1/b/chat" ||
		!strings.Contains(reason, "capped at 600") || !strings.Contains(reason, "595 used, no budget left") || !strings.Contains(reason, "16 used)") {
		t.Errorf("got %+v, because %s", e.Request, reason)
	}
	if e, reason := explain(600, 600); e.Response == nil || e.Response.ResultCode != 42902 {
		t.Errorf("got %+v, because %s", e.Response, reason)
	}
}

func TestAccessLogNamesTheTarget(t *testing.T) {
	t.Parallel()
	g, spare := &logGateway{}, providerWith(t, 200)
	g.gateway = twoProviders(t, func(c *Config) { g.lines = logTo(t, c) }, providerWith(t, 429), spare)
	ask(t, g.addr, chatRequest(`{"model":"large-2"}`, "X-Request-Id: one"))
	if line := g.line(t, "one"); line["target"] != "b" || line["upstreamAddress"] != strings.TrimPrefix(spare, "http://") {
		t.Errorf("got %v", line)
	}
}

func TestModelFieldNeedsNoWeights(t *testing.T) {
	t.Parallel()
	g := twoProviders(t, nil, providerWith(t, 200), refusingProvider, "cost: {models: {from: /options/engine}}")
	for body, want := range map[string]int{
		`{"model":"other","options":{"engine":"large-2"}}`: http.StatusOK,
		`{"model":"large-2","options":{"engine":"other"}}`: http.StatusNotFound,
	} {
		if a := ask(t, g.addr, chatRequest(body)); a.StatusCode != want {
			t.Errorf("%s: got %s", body, a.raw)
		}
	}
}
