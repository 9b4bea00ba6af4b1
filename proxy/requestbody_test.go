package proxy

import (
	"crypto/sha256"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/iotest"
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
				eventually(t, "the memory is freed after "+tc.name, func() bool { return held() == 0 })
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
		eventually(t, "the stalled body is held", func() bool { return held() >= 1800<<10 })
		if got := postBody(t, s, strings.NewReader(packed), "gzip"); !strings.Contains(got, "50301") {
			t.Errorf("%s, beside the stalled body: %s", s.name, got)
		}
		w.CloseWithError(io.ErrClosedPipe)
		<-done
		eventually(t, "the memory is freed", func() bool { return held() == 0 })
		if got := postBody(t, s, strings.NewReader(packed), "gzip"); got != forwardedAs(short) {
			t.Errorf("%s, afterwards: %s", s.name, got)
		}
		eventually(t, "the memory is freed again", func() bool { return held() == 0 })
	}
}
