package main

import (
	"bytes"
	"context"
	"crypto/tls"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tollgate/tollgate/cluster/pki"
	"github.com/tollgate/tollgate/cmd/cli"
	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/node/nodetest"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

// listenSomewhere occupies a port until the test ends.
func listenSomewhere(t *testing.T) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	return l.Addr().String()
}

// hangUp reports that it is ready, then reads each request and closes the connection.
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

// unready never responds to readiness checks, so commands try other nodes first, however busy the machine is.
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
	want := "tollgate deploy: no node responded; check that one is running, or set its address with --admin-url or TOLLGATE_ADMIN_URL\n" + wantLine + wantLine
	if got != (outcome{cli.Failed, "", want}) {
		t.Errorf("none up:\n got %+v\nwant %s", got, want)
	}
}

// TestLostResponse checks that a read is retried after a lost response, but a write is not.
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
	want := "tollgate deploy: " + first.URL + ": EOF; the change may or may not have taken effect, so check before you retry\n"
	if got != (outcome{cli.Failed, "", want}) || asked.Load() != 1 || rec.asked != "" {
		t.Errorf("change: %+v, asked %d times, second %q", got, asked.Load(), rec.asked)
	}
	got = command{args: []string{"domains", "--json", "--admin-url", urls}}.run(t.Context())
	if got != (outcome{cli.Done, "[]\n", ""}) {
		t.Errorf("read: %+v", got)
	}
}

// TestSickNodes checks that commands skip a node that has hung or left its cluster.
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
		poll.Until(t, "the node that serves is asked, not "+first, func() error { // on a busy machine, the readiness check may time out
			kept.Store(false)
			got := command{args: words("members --timeout 5s --admin-url " + first + "," + up.URL)}.run(t.Context())
			ok := !kept.Load() && got.status == cli.Done && strings.HasPrefix(got.out, "Cluster c-1, leader n1, term 7\n")
			if !ok {
				t.Logf("%+v", got)
			}
			return poll.That(ok)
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
		want := "tollgate apis: " + server.URL + " returned " + c.want + ", so it does not look like a Tollgate admin API; check --admin-url\n"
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
	if want := (outcome{cli.Failed, "", "tollgate apis: interrupted while waiting for a response\n"}); got != want {
		t.Errorf("got %+v", got)
	}
}

// secureNode starts a fake node whose certificate is derived from key and has no host names.
func secureNode(t *testing.T, key string, h http.Handler) *httptest.Server {
	t.Helper()
	authority, err := pki.Derive(key)
	if err != nil {
		t.Fatal(err)
	}
	cert, err := authority.Member("c1", "n1", "localhost")
	if err != nil {
		t.Fatal(err)
	}
	server := httptest.NewUnstartedServer(h)
	server.Config.ErrorLog = log.New(io.Discard, "", 0)
	server.TLS = &tls.Config{Certificates: []tls.Certificate{cert}}
	server.StartTLS()
	t.Cleanup(server.Close)
	return server
}

// TestTrust checks that a node can be verified by the cluster key under any name, or by the `tollgate ca`
// certificate under its own name. An unverified node never receives the token.
func TestTrust(t *testing.T) {
	t.Parallel()
	rec := &recorder{status: 200, response: `[]`}
	server := secureNode(t, secret32, rec)
	address := strings.TrimPrefix(server.URL, "https://")
	_, port, _ := net.SplitHostPort(address)
	keyFile, otherKey := writeFile(t, "key", secret32+"\n"), writeFile(t, "other", "another-"+secret32)
	printed := command{args: words("ca --cluster-key-file " + keyFile)}.run(t.Context())
	if printed.status != cli.Done || !strings.HasPrefix(printed.out, "-----BEGIN CERTIFICATE-----\n") {
		t.Fatalf("ca: %+v", printed)
	}
	ca := writeFile(t, "ca.pem", printed.out)
	const listed = "There are no APIs yet. To create one, write a tollgate.yaml and run `tollgate apply`.\n"
	for name, c := range map[string]struct {
		args string
		env  []string
		says string // the expected error
	}{
		"key, no scheme":       {"--cluster-key-file " + keyFile + " --admin-url " + address, nil, ""},
		"key by variable":      {"--admin-url " + server.URL, []string{"TOLLGATE_CLUSTER_KEY=" + secret32}, ""},
		"certificate, name":    {"--admin-ca " + ca + " --admin-url localhost:" + port, nil, ""},
		"certificate by env":   {"--admin-url localhost:" + port, []string{"TOLLGATE_ADMIN_CA=" + ca}, ""},
		"certificate, no name": {"--admin-ca " + ca + " --admin-url " + address, nil, "; use --cluster-key-file FILE to trust the cluster's nodes under any hostname"},
		"another key":          {"--cluster-key-file " + otherKey + " --admin-url " + address, nil, "the peer has a different cluster key"},
		"nothing":              {"--admin-url https://localhost:" + port, nil, "certificate signed by unknown authority; to trust the node, use --admin-ca FILE with the output of `tollgate ca`, or --cluster-key-file FILE"},
		"plain HTTP":           {"--admin-url " + address, nil, "requires TLS; use https://, or omit the scheme and add --admin-ca FILE or --cluster-key-file FILE"},
	} {
		rec.asked = ""
		got := command{args: append(words("domains --token x"), words(c.args)...), env: c.env}.run(t.Context())
		switch {
		case c.says == "" && (got != outcome{cli.Done, listed, ""} || rec.asked != "GET /v1/domains with Bearer x"):
			t.Errorf("%s: %+v, asked %q", name, got, rec.asked)
		case c.says != "" && (got.status != cli.Failed || !strings.Contains(got.err, c.says) || rec.asked != ""):
			t.Errorf("%s: %+v, asked %q, want %s", name, got, rec.asked, c.says)
		}
	}
	plain := httptest.NewServer(rec)
	defer plain.Close()
	got := command{args: words("domains --cluster-key-file " + keyFile + " --admin-url " + strings.TrimPrefix(plain.URL, "http://"))}.run(t.Context())
	if got.status != cli.Failed || !strings.Contains(got.err, "the node does not use TLS; use http://") {
		t.Errorf("a node without a key: %+v", got)
	}
}

// TestReady checks that the exit status and output reflect the node's response, and that no token is sent.
func TestReady(t *testing.T) {
	t.Parallel()
	status, text := 200, "member: ok\nleader: ok\n"
	var asked string
	server := secureNode(t, secret32, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		asked = r.URL.Path + r.Header.Get("Authorization")
		w.Header().Set("Content-Type", "text/plain; charset=utf-8")
		w.WriteHeader(status)
		_, _ = io.WriteString(w, text)
	}))
	env := []string{"TOLLGATE_CLUSTER_KEY=" + secret32, "TOLLGATE_TOKEN=x", "TOLLGATE_ADMIN_URL=" + nodetest.FreeAddr(t) + "," + strings.TrimPrefix(server.URL, "https://")}
	ready := command{args: words("ready"), env: env}
	if got := ready.run(t.Context()); got != (outcome{cli.Done, text, ""}) || asked != "/readyz" {
		t.Errorf("ready: %+v, asked %s", got, asked)
	}
	// A health check doesn't need to know whether the node uses TLS.
	bare := command{args: words("ready --admin-url " + strings.TrimPrefix(server.URL, "https://"))}
	if got := bare.run(t.Context()); got != (outcome{cli.Done, text, ""}) {
		t.Errorf("without a key: %+v", got)
	}
	status, text = 503, "member: ok\nleader: no leader is\x1b[2J known now\n"
	if got := ready.run(t.Context()); got != (outcome{cli.Failed, "member: ok\nleader: no leader is\\x1b[2J known now\n", "tollgate ready: the node is not ready\n"}) {
		t.Errorf("not ready: %+v", got)
	}
	status = 404
	if got := ready.run(t.Context()); got.status != cli.Failed || !strings.Contains(got.err, "does not look like a Tollgate admin API") {
		t.Errorf("something else: %+v", got)
	}
	server.Close()
	if got := ready.run(t.Context()); got.status != cli.Failed || !strings.Contains(got.err, "no node responded") {
		t.Errorf("no peer: %+v", got)
	}
}

// TestTokenInClear checks that commands can call a legacy node over plain HTTP, and warn about exposing the
// token.
func TestTokenInClear(t *testing.T) {
	t.Parallel()
	for address, warns := range map[string]bool{"http://192.0.2.1:9001": true, "https://192.0.2.1:9001": false, "http://127.0.0.1:9001": false} {
		var errs bytes.Buffer
		a := &app{Process: &cli.Process{Stderr: &errs, Env: map[string]string{"TOLLGATE_TOKEN": secret32}}}
		c, err := a.client(&clientFlags{nodeFlags: nodeFlags{adminURL: address, timeout: time.Second}})
		if err != nil || c.Token != secret32 || strings.HasPrefix(errs.String(), "warning: ") != warns {
			t.Errorf("%s: %v %s", address, err, errs.String())
		}
	}
}

// TestKeygen checks that each key is unique and usable as printed.
func TestKeygen(t *testing.T) {
	t.Parallel()
	first, second := command{args: words("keygen")}.run(t.Context()), command{args: words("keygen")}.run(t.Context())
	if first.status != cli.Done || first.out == second.out || strings.Count(first.out, "\n") != 1 {
		t.Errorf("%+v, %+v", first, second)
	}
	cfg, o := configOf(t, []string{"TOLLGATE_CLUSTER_KEY_FILE=" + writeFile(t, "key", first.out)}, "--id", "n1", "--data-dir", "/d")
	if cfg == nil || cfg.ClusterKey != strings.TrimSpace(first.out) {
		t.Errorf("%+v", o)
	}
}

// TestOpenSecretFiles checks that every kind of secret file is rejected if it is world-readable.
func TestOpenSecretFiles(t *testing.T) {
	t.Parallel()
	open := writeFile(t, "open", secret32)
	if err := os.Chmod(open, 0o644); err != nil {
		t.Fatal(err)
	}
	for _, c := range []command{
		{args: words("domains --token-file " + open)},
		{args: words("domains"), env: []string{"TOLLGATE_TOKEN_FILE=" + open}},
		{args: words("domains --cluster-key-file " + open)},
		{args: words("ca"), env: []string{"TOLLGATE_CLUSTER_KEY_FILE=" + open}},
		{args: words("token --secret-key-file " + open)},
		{args: words("sign GET /x"), env: []string{"TOLLGATE_SECRET_KEY_FILE=" + open}},
	} {
		if got := c.run(t.Context()); got.status != cli.Usage || !strings.Contains(got.err, "chmod o-rw "+open) {
			t.Errorf("%v %v: %+v", c.args, c.env, got)
		}
	}
}
