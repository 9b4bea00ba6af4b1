package node_test

import (
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/tollgate/tollgate/node/nodetest"
)

// web is a client with keep-alives disabled.
var web = &http.Client{
	Transport:     &http.Transport{DisableKeepAlives: true},
	Timeout:       nodetest.Timeout,
	CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
}

// reply is a response from a node's admin or client port.
type reply struct {
	status int
	header http.Header
	body   string
	// code and message are set for a gateway error.
	code    int
	message string
	errors  []struct{ Path, Message string }
}

func (r reply) String() string { return fmt.Sprintf("%d %s", r.status, r.body) }

// says reports whether the message or a problem contains text.
func (r reply) says(text string) bool {
	if strings.Contains(r.message, text) {
		return true
	}
	for _, e := range r.errors {
		if strings.Contains(e.Path+": "+e.Message, text) {
			return true
		}
	}
	return false
}

// into decodes the body.
func (r reply) into(t *testing.T, v any) {
	t.Helper()
	if err := json.Unmarshal([]byte(r.body), v); err != nil || r.status != http.StatusOK {
		t.Fatalf("%v: %v", r, err)
	}
}

// call sends a request with an optional JSON body.
func call(t *testing.T, client *http.Client, method, addr, path, body string) reply {
	t.Helper()
	r, err := tryCall(client, method, addr, path, body)
	if err != nil {
		t.Fatal(err)
	}
	return r
}

func tryCall(client *http.Client, method, addr, path, body string) (reply, error) {
	req, err := http.NewRequest(method, "http://"+addr+path, strings.NewReader(body))
	if err != nil {
		return reply{}, err
	}
	if body != "" {
		req.Header.Set("Content-Type", "application/json")
	}
	return send(client, req)
}

// send sends a request and reads the response.
func send(client *http.Client, req *http.Request) (reply, error) {
	resp, err := client.Do(req)
	if err != nil {
		return reply{}, err
	}
	defer resp.Body.Close()
	raw, err := io.ReadAll(resp.Body)
	if err != nil {
		return reply{}, err
	}
	r := reply{status: resp.StatusCode, header: resp.Header, body: string(raw)}
	var e struct {
		Header struct {
			ResultCode    int    `json:"resultCode"`
			ResultMessage string `json:"resultMessage"`
		} `json:"header"`
		Errors []struct{ Path, Message string } `json:"errors"`
	}
	if json.Unmarshal(raw, &e) == nil {
		r.code, r.message, r.errors = e.Header.ResultCode, e.Header.ResultMessage, e.Errors
	}
	return r, nil
}

// api calls a node's admin API. After a change, it waits until all members serve it.
func api(t *testing.T, n *nodetest.Node, method, path, body string) reply {
	t.Helper()
	begin := time.Now()
	r := apiAtOnce(t, n, method, path, body)
	if method != http.MethodGet {
		spread(n, r, begin)
	}
	return r
}

// spread waits for members that were too busy to confirm a change. The response lists most of them as pending,
// after waiting a second for each.
func spread(n *nodetest.Node, r reply, begin time.Time) {
	if r.status == http.StatusOK && (strings.Contains(r.body, `"pending":["`) || time.Since(begin) >= time.Second) {
		n.Spread()
	}
}

// apiAtOnce is like api, but returns as soon as the node responds.
func apiAtOnce(t *testing.T, n *nodetest.Node, method, path, body string) reply {
	t.Helper()
	r, err := withLeader(t, func() (reply, error) { return tryCall(web, method, n.AdminAddr(), path, body) })
	if err != nil {
		t.Fatal(err)
	}
	return r
}

// withLeader retries a request that failed for lack of a leader, which means that nothing was changed.
func withLeader(t testing.TB, send func() (reply, error)) (r reply, err error) {
	t.Helper()
	for deadline := time.Now().Add(nodetest.Timeout); ; {
		r, err = send()
		if err != nil || !r.says("the cluster currently has no leader") || time.Now().After(deadline) {
			return r, err
		}
		t.Logf("retrying after %v", r)
		time.Sleep(20 * time.Millisecond) // retry interval
	}
}

// lockedBuffer is a buffer that is safe for concurrent use.
type lockedBuffer struct {
	mu   sync.Mutex
	text strings.Builder
}

// Write implements io.Writer.
func (b *lockedBuffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.Write(p)
}

func (b *lockedBuffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.String()
}

func (b *lockedBuffer) logger() *slog.Logger { return slog.New(slog.NewTextHandler(b, nil)) }
