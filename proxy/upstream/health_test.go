package upstream

import (
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/tollgate/tollgate/proxy/header"
)

func checkBlameless(t *testing.T, g *Group) {
	t.Helper()
	for _, target := range g.targets {
		if row := target.consecutiveFailures.Load(); row > 0 || target.refuses(g.monoNow()) || g.failsCheck(target) {
			t.Errorf("%s is blamed for %d failures", target.label, row)
		}
	}
}

// TestLocalErrorsSpareTargets: neither a lack of file descriptors nor a client's tiny deadline counts against a
// target, with one target or several.
func TestLocalErrorsSpareTargets(t *testing.T) {
	noFiles := &net.OpError{Op: "dial", Err: os.NewSyscallError("socket", syscall.EMFILE)}
	for timeout, cause := range map[time.Duration]error{0: noFiles, time.Microsecond: errTimeout} {
		for _, weights := range [][]int{{1}, {1, 1}} {
			w := newWorld(t, RoundRobin, nil, weights...)
			for _, target := range w.targets {
				target.server.transport.(*http1Transport).pool.dial = func(time.Time) (*backendConn, error) { return nil, cause }
				if failed := w.recordCheck(target, noFiles, 0); failed != 0 {
					t.Error("a health check without a socket counts as failed")
				}
			}
			if _, err := w.Do(&Request{Method: "GET", Path: slash, Timeout: timeout}, &Response{}, 0); err == nil {
				t.Fatal("the request has succeeded")
			}
			checkBlameless(t, w.Group)
		}
	}
}

// TestUnsendableSparesTargets: a request that net/http will not send over HTTP/2 does not count against a target.
// The test also notices when the text of these errors changes.
func TestUnsendableSparesTargets(t *testing.T) {
	backend := httptest.NewUnstartedServer(http.NotFoundHandler())
	backend.Config.MaxHeaderBytes, backend.Config.Protocols = 1000, new(http.Protocols)
	backend.Config.Protocols.SetUnencryptedHTTP2(true)
	backend.Start()
	defer backend.Close()
	cfg := newWorld(t, RoundRobin, nil, 1).server
	cfg.Protocol, cfg.ConnectTimeout = HTTP2, time.Hour
	g, err := NewGroup(GroupConfig{Server: cfg, Targets: []TargetConfig{{URL: backend.URL, Weight: 1}}})
	if err != nil {
		t.Fatal(err)
	}
	defer g.CloseIdle()
	if _, err := g.Do(&Request{Method: "GET", Path: slash}, &Response{}, 0); err != nil { // learns the backend's limit
		t.Fatal(err)
	}
	for name, req := range map[string]*Request{
		"a large header":  {Fields: header.List{{Name: []byte("X"), Value: []byte(strings.Repeat("x", 5000))}}},
		"an invalid name": {Fields: header.List{{Name: []byte("X Y"), Value: []byte("x")}}},
		"an invalid host": {HostHeader: []byte("a b")},
	} {
		req.Method, req.Path = "GET", slash
		var failed *Error
		if _, err := g.Do(req, &Response{}, 0); !errors.As(err, &failed) || !failed.Unsent {
			t.Errorf("%s: %v", name, err)
		}
		checkBlameless(t, g)
	}
}

// refusesLate is a transport whose backend refuses a request after part of the body is gone.
type refusesLate struct {
	transport
	server *Server
	calls  *int
}

func (r refusesLate) do(req *Request, _ *Response, _ time.Time) (bodyReader, delivery, error) {
	*r.calls++
	if req.Coming != nil {
		req.Coming = nil
		r.server.uploads.leave()
	}
	return nil, unprocessed, &Error{Reason: Broken, Err: io.ErrClosedPipe, Unsent: true}
}

// TestConsumedBodyIsNotResent: the next target must not get the request without its body.
func TestConsumedBodyIsNotResent(t *testing.T) {
	w, calls := newWorld(t, RoundRobin, nil, 1, 1), 0
	for _, target := range w.targets {
		target.server.transport = refusesLate{server: target.server, calls: &calls}
	}
	if _, err := w.Do(&Request{Method: "POST", Path: slash, Coming: &http2Upload{}, Length: -1}, &Response{}, 0); err == nil || calls != 1 {
		t.Errorf("%d attempts, %v; want one that fails", calls, err)
	}
}

// TestDown checks which targets Down reports, and since when.
func TestDown(t *testing.T) {
	for _, targets := range [][]int{{1}, {1, 1}, {1, 0}} {
		w := newWorld(t, RoundRobin, nil, targets...)
		down := func() (all string) {
			w.Down(func(label string, since time.Time) {
				all += fmt.Sprint(label, " ", w.Group.now().Sub(since).Round(time.Second), ";")
			})
			return all
		}
		w.set(0, refuses)
		if down() != "" {
			t.Errorf("%v: before the first request: %s", targets, down())
		}
		for range 4 * failureThreshold {
			w.calls(1)
			w.pass(2 * time.Second)
		}
		first := 8 * failureThreshold
		if got := down(); got != fmt.Sprintf("t0:80 %ds;", first) {
			t.Errorf("%v: down: %q, want since %d s", targets, got, first)
		}
		w.set(0, always(said200))
		w.pass(longestEjection)
		w.calls(10)
		if got := down(); got != "" {
			t.Errorf("%v: back: %q", targets, got)
		}
	}
}
