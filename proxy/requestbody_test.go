package proxy

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

// callOfSize returns a tool call of the given size, which gzip shrinks by about 40%.
func callOfSize(size int) string {
	const head, tail = `{"id":1,"method":"tools/call","params":{"arguments":"`, `","name":"search"}}`
	random, filler := rand.New(rand.NewPCG(1, 2)), make([]byte, size-len(head)-len(tail))
	for i := range filler {
		filler[i] = 'a' + byte(random.IntN(26))
	}
	return head + string(filler) + tail
}

// wholeBodyGateways serves an MCP route whose backend responds with the encoding and digest of the body it gets.
func wholeBodyGateways(t *testing.T, memory int64, backendKeys string) (all []speaker, held func() float64) {
	backend := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		fmt.Fprintf(w, "%s%x", r.Header.Get("Content-Encoding"), sha256.Sum256(body))
	}))
	t.Cleanup(backend.Close)
	api := nativeAPI(t, "tools", "{url: '"+backend.URL+"'"+backendKeys+"}", "routes: {/**: {mcp: {tools: {search: {}}}}}")
	over, plain, all := speakers(t, func(c *Config) { c.BodyMemory = memory }, api)
	for _, s := range all {
		s.client.Transport.(*http.Transport).ExpectContinueTimeout = timeout
	}
	const gauge = "tollgate_proxy_request_body_bytes"
	return all, func() float64 { return over.metric(t, gauge) + plain.metric(t, gauge) }
}

// postBody returns the status and body of the response.
func postBody(t *testing.T, s speaker, body io.Reader, encoding string) string {
	t.Helper()
	r, err := http.NewRequestWithContext(t.Context(), http.MethodPost, s.url+"/tools/mcp", body)
	if err != nil {
		t.Error(err)
		return ""
	}
	r.Header.Set("Expect", "100-continue") // a client that keeps sending a rejected body may miss the response
	if encoding != "" {
		r.Header.Set("Content-Encoding", encoding)
	}
	a, err := s.client.Do(r)
	if err != nil {
		return err.Error()
	}
	defer a.Body.Close()
	text, _ := io.ReadAll(a.Body)
	return fmt.Sprintf("%d %s", a.StatusCode, text)
}

func forwardedAs(body string) string { return fmt.Sprintf("200 %x", sha256.Sum256([]byte(body))) }

type wholeBodyCase struct{ name, body, encoding, want string }

// checkWholeBodies sends each body over every protocol, with and without a length, and checks that its memory is freed.
func checkWholeBodies(t *testing.T, all []speaker, held func() float64, cases []wholeBodyCase) {
	t.Helper()
	for _, s := range all {
		for _, tc := range cases {
			for _, body := range []io.Reader{strings.NewReader(tc.body), iotest.HalfReader(strings.NewReader(tc.body))} {
				if got := postBody(t, s, body, tc.encoding); !strings.Contains(got, tc.want) {
					t.Errorf("%s, %s, %T: got %s, want %s", s.name, tc.name, body, got, tc.want)
				}
				poll.Until(t, "the memory is freed after "+tc.name, func() error { return poll.Equal(held(), 0) })
			}
		}
	}
}

func TestWholeBody(t *testing.T) {
	t.Parallel()
	const limit = 160 << 10 // the end of a piece, and more than --body-buffer
	all, held := wholeBodyGateways(t, 64<<20, ", maxRequestBody: 160KiB")
	small, full, over := callOfSize(100), callOfSize(limit), callOfSize(limit+1)
	packed := gzipText(full)
	checkWholeBodies(t, all, held, []wholeBodyCase{
		{"a small body", small, "", forwardedAs(small)},
		{"a body at the limit", full, "", forwardedAs(full)},
		{"a body above the limit", over, "", "41300"},
		{"invalid JSON", full[:limit-1], "", "before its JSON is complete"},
		{"an unlisted tool", strings.Replace(full, "search", "export", 1), "", "40305"},
		{"a small gzip body", gzipText(small), "gzip", forwardedAs(small)},
		{"gzip at the limit", packed, "gzip", forwardedAs(full)},
		{"gzip in two members", gzipText(full[:999]) + gzipText(full[999:]), "x-gzip", forwardedAs(full)},
		{"gzip above the limit", gzipText(over), "gzip", "41300"},
		{"gzip far above the limit", gzipText(strings.Repeat(" ", 16<<20)), "gzip", "41300"},
		{"truncated gzip", packed[:len(packed)-1], "gzip", "not valid gzip"},
		{"gzip with a wrong checksum", packed[:len(packed)-8] + "0000" + packed[len(packed)-4:], "gzip", "not valid gzip"},
		{"text after gzip", packed + small, "gzip", "not valid gzip"},
		{"text declared as gzip", small, "gzip", "not valid gzip"},
		{"gzip twice", gzipText(packed), "gzip, gzip", "Content-Encoding"},
	})
}

// TestWholeBodyBeyondMemory checks that a body that could never fit gets 413, because a client would retry a 503.
func TestWholeBodyBeyondMemory(t *testing.T) {
	t.Parallel()
	const largest = (3072 - 16 - 64 - 1024) << 10
	all, held := wholeBodyGateways(t, 8*3<<20, "")
	full, half := callOfSize(largest), callOfSize(largest/2)
	checkWholeBodies(t, all, held, []wholeBodyCase{
		{"the largest body", full, "", forwardedAs(full)},
		{"a larger body", callOfSize(largest + 1), "", "41300"},
		{"gzip that fits beside its content", gzipText(half), "gzip", forwardedAs(half)},
		{"gzip that doesn't fit beside its content", gzipText(full), "gzip", "41300"},
		{"gzip that leaves no room", gzipText(callOfSize(largest * 8 / 5)), "gzip", "41300"},
	})
}

// TestWholeBodyStalls checks that a stalled upload keeps others out only until its client gives up.
func TestWholeBodyStalls(t *testing.T) {
	t.Parallel()
	all, held := wholeBodyGateways(t, 8*3<<20, "")
	long, short := callOfSize(1900<<10), callOfSize(900<<10)
	packed := gzipText(short)
	for _, s := range all {
		r, w := io.Pipe()
		done := make(chan string)
		go func() { done <- postBody(t, s, r, "") }()
		_, _ = io.WriteString(w, long[:1800<<10])
		poll.Until(t, "the stalled body is held", func() error { return poll.AtLeast(held(), 1800<<10) })
		if got := postBody(t, s, strings.NewReader(packed), "gzip"); !strings.Contains(got, "50301") {
			t.Errorf("%s, beside the stalled body: %s", s.name, got)
		}
		w.CloseWithError(io.ErrClosedPipe)
		<-done
		poll.Until(t, "the memory is freed", func() error { return poll.Equal(held(), 0) })
		if got := postBody(t, s, strings.NewReader(packed), "gzip"); got != forwardedAs(short) {
			t.Errorf("%s, afterwards: %s", s.name, got)
		}
		poll.Until(t, "the memory is freed again", func() error { return poll.Equal(held(), 0) })
	}
}

// TestShareOfMemory checks what a client is told when its own requests have used up its share.
func TestShareOfMemory(t *testing.T) {
	t.Parallel()
	url := requestLineBackend(t)
	const cost = "cost: {reserve: 8, charge: /used, includeUsage: true}"
	problem := nativeAPI(t, "problem", url, "limits: 90/h", cost)
	problem.Plugins.Errors = &config.Errors{Format: config.ErrorsProblem}
	g := startGateway(t, func(c *Config) { c.BodyMemory = 8 * 3 << 20 }, problem, nativeAPI(t, "envelope", url, "limits: 90/h", cost),
		parsed(t, "toast", url, quota90, "POST /** "+strings.Replace(chatCost, `"units":8`, `"units":8,"includeUsage":true`, 1)))
	post := func(api string) *response {
		return ask(t, g.addr, "POST /"+api+"/a HTTP/1.1\r\nHost: a\r\nContent-Length: 100000\r\n\r\n"+strings.Repeat(" ", 40_000))
	}
	client, stranger := netip.MustParseAddr("127.0.0.1"), netip.MustParseAddr("192.0.2.1")
	const usual = `"detail":"Node holds too many request bodies","code":50301,`

	g.budget.Hold(client, 3<<20)
	if a := post("problem"); !json.Valid([]byte(a.body)) || !strings.Contains(a.body, usual) || !strings.Contains(a.body, `"reason":"This client address`) || a.Header.Get("Retry-After") != "1" {
		t.Errorf("a problem document: %s", a.raw)
	}
	for api, wait := range map[string]string{"envelope": "1", "toast": ""} {
		if a := post(api); a.body != string(apierror.NoMemory.Body) || a.Header.Get("Retry-After") != wait {
			t.Errorf("%s: %s", api, a.raw)
		}
	}
	g.budget.Give(client, 3<<20)
	g.budget.Hold(stranger, 8*3<<20)
	if a := post("problem"); !strings.Contains(a.body, usual) || strings.Contains(a.body, "reason") || a.Header.Get("Retry-After") != "1" {
		t.Errorf("when others hold the memory: %s", a.raw)
	}
	g.budget.Give(stranger, 8*3<<20)
}

// TestIncludeUsageInLargeBodies checks that the option is added to whatever fits in memory, and that anything else is
// still forwarded.
func TestIncludeUsageInLargeBodies(t *testing.T) {
	t.Parallel()
	backend := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		fmt.Fprintf(w, "%x", sha256.Sum256(body))
	}))
	t.Cleanup(backend.Close)
	over, plain, all := speakers(t, func(c *Config) { c.BodyMemory = 8 * 3 << 20 },
		nativeAPI(t, "tools", backend.URL, "limits: 90/h", "cost: {reserve: 8, charge: /used, includeUsage: true}"))
	prompt := func(size int, rest string) string { return `{"text":"` + strings.Repeat("a", size) + `"` + rest + `}` }
	const stream, option = `,"stream":true`, `,"stream_options":{"include_usage":true}`
	unchanged := func(name, body string) wholeBodyCase { return wholeBodyCase{name, body, "", forwardedAs(body)} }
	const gauge = "tollgate_proxy_request_body_bytes"
	checkWholeBodies(t, all, func() float64 { return over.metric(t, gauge) + plain.metric(t, gauge) }, []wholeBodyCase{
		{"70 KB", prompt(70_000, stream), "", forwardedAs(prompt(70_000, stream+option))},
		{"1 MB", prompt(1<<20, stream), "", forwardedAs(prompt(1<<20, stream+option))},
		unchanged("not streamed", prompt(200_000, "")),
		unchanged("invalid JSON", prompt(200_000, stream+",")),
		unchanged("beyond the share", prompt(4<<20, stream)),
	})
}
