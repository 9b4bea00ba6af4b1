package main

import (
	"context"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/tollgate/tollgate/cmd/cli"
	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/node/nodetest"
)

// listenSomewhere takes a port until the test ends.
func listenSomewhere(t *testing.T) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	return l.Addr().String()
}

// hangUp is a node that says that it is ready, takes a request and closes the connection.
func hangUp(asked *atomic.Int32) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == api.ReadyPath {
			w.Header().Set("Content-Type", "text/plain")
			return
		}
		if r.URL.Path == api.SelfPath {
			panic(http.ErrAbortHandler)
		}
		asked.Add(1)
		_, _ = io.Copy(io.Discard, r.Body)
		panic(http.ErrAbortHandler)
	})
}

// unready is a node that never says whether it is ready. The commands then ask the others first, however busy the
// machine is.
func unready(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == api.ReadyPath {
			<-r.Context().Done()
			return
		}
		h.ServeHTTP(w, r)
	})
}

func TestSeveralNodes(t *testing.T) {
	t.Parallel()
	down := "http://" + nodetest.FreeAddr(t)
	rec := &recorder{status: 200, response: `{"key":"shop","revision":1,"deployed":true,"warnings":[]}`}
	up := httptest.NewServer(rec)
	defer up.Close()
	got := command{args: []string{"deploy", "shop", "--admin-url", down + ", " + up.URL}}.run(t.Context())
	if want := (outcome{cli.Done, "shop: revision 1 is live\n", ""}); got != want {
		t.Errorf("second node up: %+v", got)
	}

	got = command{args: []string{"deploy", "shop", "--admin-url", down + "," + down}}.run(t.Context())
	wantLine := "  " + down + ": dial tcp " + strings.TrimPrefix(down, "http://") + ": connect: connection refused\n"
	want := "tollgate deploy: no node answered; is one running there? --admin-url or TOLLGATE_ADMIN_URL names others\n" + wantLine + wantLine
	if got != (outcome{cli.Failed, "", want}) {
		t.Errorf("none up:\n got %+v\nwant %s", got, want)
	}
}

// TestLostResponse: a change that may have arrived is not sent again, a read is.
func TestLostResponse(t *testing.T) {
	t.Parallel()
	var asked atomic.Int32
	first := httptest.NewServer(hangUp(&asked))
	defer first.Close()
	rec := &recorder{status: 200, response: `[]`}
	second := httptest.NewServer(unready(rec))
	defer second.Close()
	urls := first.URL + "," + second.URL

	got := command{args: []string{"deploy", "shop", "--admin-url", urls}}.run(t.Context())
	want := "tollgate deploy: " + first.URL + ": EOF; the call may or may not have taken effect: look, then repeat it if it has not\n"
	if got != (outcome{cli.Failed, "", want}) || asked.Load() != 1 || rec.asked != "" {
		t.Errorf("change: %+v, asked %d times, second %q", got, asked.Load(), rec.asked)
	}
	got = command{args: []string{"domains", "--json", "--admin-url", urls}}.run(t.Context())
	if got != (outcome{cli.Done, "[]\n", ""}) {
		t.Errorf("read: %+v", got)
	}
}

// TestSickNodes: a node that hangs, or that has left its cluster, does not keep the
// commands from those that serve.
func TestSickNodes(t *testing.T) {
	t.Parallel()
	var kept atomic.Bool
	hangs := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if r.URL.Path != api.ReadyPath {
			kept.Store(true)
		}
		<-r.Context().Done()
	}))
	defer hangs.Close()
	left := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == api.ReadyPath {
			w.Header().Set("Content-Type", "text/plain")
			w.WriteHeader(http.StatusServiceUnavailable)
		}
		_, _ = io.WriteString(w, `{"clusterId":"c-1","leader":"","term":7,"members":[]}`)
	}))
	defer left.Close()
	up := httptest.NewServer(&recorder{status: 200, response: clusterResponse})
	defer up.Close()
	for _, first := range []string{hangs.URL, left.URL, hangs.URL + "," + left.URL} {
		nodetest.Eventually(t, "the node that serves is asked, not "+first, func() bool { // a busy machine may say too late that it serves
			kept.Store(false)
			got := command{args: words("members --timeout 5s --admin-url " + first + "," + up.URL)}.run(t.Context())
			ok := !kept.Load() && got.status == cli.Done && strings.HasPrefix(got.out, "Cluster c-1, leader n1, term 7\n")
			if !ok {
				t.Logf("%+v", got)
			}
			return ok
		})
	}
}

func TestNoTollgate(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		response http.HandlerFunc
		want     string
	}{
		"web page": {func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, "<html>") }, "200 OK (text/html; charset=utf-8)"},
		"redirect": {func(w http.ResponseWriter, r *http.Request) {
			http.Redirect(w, r, "http://evil.example/", http.StatusFound)
		}, "302 Found (text/html; charset=utf-8)"},
		"json 404": {func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(404); _, _ = io.WriteString(w, "{}") }, "404 Not Found (text/plain; charset=utf-8)"},
	} {
		server := httptest.NewServer(c.response)
		got := command{args: []string{"domains", "--token", "x", "--admin-url", server.URL}}.run(t.Context())
		want := "tollgate domains: " + server.URL + " answered " + c.want + ", which no Tollgate admin API does; is that the right --admin-url?\n"
		if got != (outcome{cli.Failed, "", want}) {
			t.Errorf("%s:\n got %+v\nwant %s", name, got, want)
		}
		server.Close()
	}
}

func TestInterrupted(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithCancel(t.Context())
	server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		cancel()
		<-r.Context().Done()
	}))
	defer server.Close()
	got := command{args: []string{"domains", "--admin-url", server.URL}}.run(ctx)
	if want := (outcome{cli.Failed, "", "tollgate domains: interrupted before an answer came\n"}); got != want {
		t.Errorf("got %+v", got)
	}
}
