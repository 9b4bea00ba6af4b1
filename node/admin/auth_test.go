package admin

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tollgate/tollgate/node/admin/api"
)

const token = "0123456789abcdef0123456789abcdef"

// tokenFor returns a role's token.
func tokenFor(role Role) string { return string(role) + "-" + token }

// withTokens configures one token per role, named after the role in uppercase.
func withTokens(cfg *Config) {
	var file strings.Builder
	for _, role := range roles {
		fmt.Fprintf(&file, "%s %s %s\n", role, strings.ToUpper(string(role)), tokenFor(role))
	}
	tokens, err := ParseTokens(file.String())
	if err != nil {
		panic(err)
	}
	cfg.Tokens = func() *Tokens { return tokens }
}

func TestToken(t *testing.T) {
	auth := func(values ...string) http.Header { return http.Header{"Authorization": values} }
	admin := tokenFor(RoleAdmin)
	missing := failed(40100, "a token is required: send it as Authorization: Bearer TOKEN")
	odd := failed(40100, "send exactly one Authorization header, in the form: Bearer TOKEN")
	unknown := failed(40100, "unknown token: it is not in this node's --admin-token-file")
	challenge := map[string]string{"WWW-Authenticate": `Bearer realm="tollgate admin"`}
	run(t, []call{
		{name: "right", do: "GET /v1/cluster", header: auth("Bearer " + admin), status: 200, want: statusJSON},
		{name: "other case of the scheme", do: "GET /v1/cluster", header: auth("bearer " + admin), status: 200, want: statusJSON},
		{name: "by any host name", do: "GET /v1/cluster", header: http.Header{"Authorization": {"Bearer " + admin}, "Host": {"node-1.example:9001"}}, status: 200, want: statusJSON},
		{name: "none", do: "GET /v1/cluster", status: 401, want: missing, heads: challenge},
		{name: "none, no call", do: "GET /nowhere", status: 401, want: missing},
		{name: "none, metrics", do: "GET /metrics", status: 401, want: missing},
		{name: "none, join", do: "POST /v1/cluster/join", body: joinBody, status: 401, want: missing},
		{name: "wrong", do: "GET /v1/cluster", header: auth("Bearer " + admin[1:]), status: 401, want: unknown, heads: challenge},
		{name: "empty", do: "GET /v1/cluster", header: auth("Bearer "), status: 401, want: unknown},
		{name: "basic", do: "GET /v1/cluster", header: auth("Basic " + admin), status: 401, want: odd},
		{name: "two", do: "GET /v1/cluster", header: auth("Bearer "+admin, "Bearer "+admin), status: 401, want: odd},
		{name: "in the query", do: "GET /v1/cluster?token=" + admin, status: 401, want: missing},
		{name: "health needs none", do: "GET /healthz", status: 200, want: "ok\n"},
		{name: "readiness needs none", do: "GET /readyz", header: http.Header{"Host": {"probe.example"}}, status: 200, want: "leader: ok\ncaught up: ok\n"},
	}, withTokens)
}

func TestBrowsers(t *testing.T) {
	const join = "POST /v1/cluster/transfer"
	run(t, []call{
		{name: "page elsewhere", do: "GET /v1/cluster", header: http.Header{"Origin": {"https://evil.example"}}, status: 403,
			want: failed(40300, "cross-origin requests from https://evil.example are not allowed")},
		{name: "page of no origin", do: "GET /v1/cluster", header: http.Header{"Origin": {"null"}}, status: 403,
			want: failed(40300, "cross-origin requests from null are not allowed")},
		{name: "own page", do: "GET /v1/cluster", header: http.Header{"Origin": {"http://127.0.0.1:9001"}}, status: 200, want: statusJSON},
		{name: "other port", do: "GET /v1/cluster", header: http.Header{"Origin": {"http://127.0.0.1:3000"}}, status: 403,
			want: failed(40300, "cross-origin requests from http://127.0.0.1:3000 are not allowed")},
		{name: "marked cross-site", do: join, header: http.Header{"Sec-Fetch-Site": {"cross-site"}}, status: 403,
			want: failed(40300, "cross-site requests are not allowed")},
		{name: "rebound name", do: "GET /v1/cluster", header: http.Header{"Host": {"evil.example:9001"}}, status: 403,
			want: failed(40300, "host name evil.example:9001 is not allowed: without tokens, the admin API is only available at its IP address and localhost")},
		{name: "localhost", do: "GET /v1/cluster", header: http.Header{"Host": {"localhost:9001"}}, status: 200, want: statusJSON},
		{name: "IPv6", do: "GET /v1/cluster", header: http.Header{"Host": {"[::1]"}}, status: 200, want: statusJSON},
	}, nil)
}

// panicking is a Control that panics.
type panicking struct{ *fakeControl }

func (panicking) Cluster(context.Context) api.ClusterStatus { panic("boom") }

func TestPanic(t *testing.T) {
	var log bytes.Buffer
	h := New(Config{Control: panicking{newFake()}, Logger: slog.New(slog.NewTextHandler(&log, nil))})
	w := get(h, "/v1/cluster")
	if want := failed(50000, "internal error; see the node's log for details"); w.Code != 500 || w.Body.String() != want {
		t.Errorf("%d %s", w.Code, w.Body)
	}
	if !strings.Contains(log.String(), "boom") {
		t.Errorf("log: %s", log.String())
	}
}

func TestAudit(t *testing.T) {
	var log bytes.Buffer
	h := New(Config{Control: newFake(), Logger: slog.New(slog.NewTextHandler(&log, nil))})
	get(h, "/v1/cluster")
	if log.Len() > 0 {
		t.Errorf("a read was logged: %s", log.String())
	}
	r := httptest.NewRequest(http.MethodDelete, "/v1/domains/shop?confirm=shop", nil)
	r.Host = "127.0.0.1"
	h.ServeHTTP(httptest.NewRecorder(), r)
	if got := log.String(); !strings.Contains(got, "method=DELETE path=/v1/domains/shop remote=192.0.2.1:1234 status=200") {
		t.Errorf("log: %s", got)
	}
	log.Reset()
	r = httptest.NewRequest(http.MethodPost, "/v1/domains/shop/deploy", nil)
	r.Host = "127.0.0.1"
	h.ServeHTTP(httptest.NewRecorder(), r)
	if got := log.String(); !strings.Contains(got, "path=/v1/domains/shop/deploy remote=192.0.2.1:1234 status=200 domain=shop revision=3 deployed=true") {
		t.Errorf("log of a deploy: %s", got)
	}
	log.Reset()
	r = httptest.NewRequest(http.MethodGet, "/v1/cluster", nil)
	h.ServeHTTP(httptest.NewRecorder(), r) // with Host example.com
	if got := log.String(); strings.Count(got, "\n") != 1 || !strings.Contains(got, "method=GET path=/v1/cluster remote=192.0.2.1:1234 status=403 error=") {
		t.Errorf("log: %s", got)
	}
}

// TestSlowBody checks over a real connection that a stalled body times out, and that the next request works.
func TestSlowBody(t *testing.T) {
	server := httptest.NewServer(New(Config{Control: newFake(), Timeout: 50 * time.Millisecond}))
	defer server.Close()
	body, stalled := io.Pipe()
	defer stalled.Close()
	resp, err := server.Client().Post(server.URL+"/v1/domains", "application/json", body)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	got, _ := io.ReadAll(resp.Body)
	if resp.StatusCode != 400 || !strings.Contains(string(got), "40000 the request body is incomplete") {
		t.Errorf("%d %s", resp.StatusCode, got)
	}
	again, err := server.Client().Get(server.URL + "/v1/cluster")
	if err != nil {
		t.Fatal(err)
	}
	again.Body.Close()
	if again.StatusCode != 200 {
		t.Errorf("after it: %d", again.StatusCode)
	}
}

// FuzzDecode checks that decode terminates on any valid JSON and only reads fields that encoding/json also
// finds.
func FuzzDecode(f *testing.F) {
	for _, seed := range []string{joinBody, `{}`, `[]`, `{"id":null,"id":"x"}`, `{"ID":"x","voter":true}`, ` {"a b":{"id":"x"}}`, `"\ud800"`} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, raw []byte) {
		if checkJSON(raw) != nil {
			return
		}
		var id *string
		var voter *bool
		problems := decode(raw, []field{{"id", &id}, {"voter", &voter}})
		var plain map[string]any
		if err := json.Unmarshal(raw, &plain); err != nil && problems == nil && string(bytes.TrimSpace(raw)) != "null" {
			t.Fatalf("%s: no object, no problem", raw)
		}
		if problems != nil {
			return
		}
		if want, ok := plain["id"].(string); ok != (id != nil) || ok && *id != want {
			t.Errorf("%s: id %v, want %q", raw, id, want)
		}
		if want, ok := plain["voter"].(bool); ok != (voter != nil) || ok && *voter != want {
			t.Errorf("%s: voter %v, want %v", raw, voter, want)
		}
	})
}

// TestNodeCertificate checks that a node certificate only permits joining as that node and reading a node's
// identity.
func TestNodeCertificate(t *testing.T) {
	shows := func(id string, err error) func(*Config) {
		return func(cfg *Config) {
			withTokens(cfg)
			cfg.Peer = func(*tls.ConnectionState) (string, error) { return id, err }
		}
	}
	missing := failed(40100, "a token is required: send it as Authorization: Bearer TOKEN")
	for _, c := range []struct {
		name, do, body string
		peer           func(*Config)
		status         int
		want           string
	}{
		{"joins", "POST /v1/cluster/join", joinBody, shows("n4", nil), 200, statusJSON},
		{"asks who", "GET /v1/cluster/self", "", shows("n4", nil), 200,
			`{"id":"n1","clusterAddress":"127.0.0.1:7001","adminAddress":"127.0.0.1:9001","proxyAddress":"127.0.0.1:8001","voter":false,"clusterId":"c","fresh":false}`},
		{"joins another", "POST /v1/cluster/join", joinBody, shows("n5", nil), 403, failed(40300, "the certificate belongs to node n5, so it cannot be used to join as n4")},
		{"none", "POST /v1/cluster/join", joinBody, shows("", nil), 401, missing},
		{"foreign", "POST /v1/cluster/join", joinBody, shows("", errors.New("signed by nobody")), 401,
			failed(40100, "the client certificate does not belong to a node of this cluster: signed by nobody")},
		{"reads", "GET /v1/cluster", "", shows("n4", nil), 401, failed(40100, "a token is required: the certificate of node n4 is not enough")},
		{"leaves", "POST /v1/cluster/leave", `{"id":"n4"}`, shows("n4", nil), 401, failed(40100, "a token is required: the certificate of node n4 is not enough")},
		{"metrics", "GET /metrics", "", shows("n4", nil), 401, failed(40100, "a token is required: the certificate of node n4 is not enough")},
	} {
		t.Run(c.name, func(t *testing.T) {
			fake := newFake()
			cfg := Config{Control: fake, Gatherer: prometheus.NewRegistry()}
			c.peer(&cfg)
			method, target, _ := strings.Cut(c.do, " ")
			r := httptest.NewRequest(method, target, strings.NewReader(c.body))
			r.TLS = &tls.ConnectionState{}
			w := httptest.NewRecorder()
			New(cfg).ServeHTTP(w, r)
			if w.Code != c.status || w.Body.String() != c.want || (len(fake.calls) > 0) != (c.status == 200 && strings.HasSuffix(c.do, "/join")) {
				t.Errorf("%d %s, asked %v", w.Code, w.Body, fake.calls)
			}
		})
	}
}

func TestParseTokens(t *testing.T) {
	a, b := strings.Repeat("a", 32), strings.Repeat("b", 40)
	tokens, err := ParseTokens("# who may\n\n  read  dash-board " + a + "\r\n\tadmin\tkim@example.com\t" + b + "\n#admin x " + a)
	if err != nil || tokens.Len() != 2 {
		t.Fatal(err)
	}
	for token, want := range map[string]Caller{a: {Role: RoleRead, Name: "dash-board"}, b: {Role: RoleAdmin, Name: "kim@example.com"}, "": {}, a + "a": {}} {
		if got, ok := tokens.find(token); got != want || ok != (want != Caller{}) {
			t.Errorf("%s: %v %t", token, got, ok)
		}
	}
	_, err = ParseTokens("root kim " + a + "\nread\nread k,m " + a + "1\nread kim short\n\nread kim " + b + "\nadmin lee " + b + "\nread kim " + b + "\x7f\nread a b c")
	want := `line 1: unknown role "root": must be read, support, deploy, admin or metrics
line 2: must have three words (ROLE NAME TOKEN), got 1
line 3: the name "k,m" must be 1 to 64 characters from A-Z a-z 0-9 . _ @ -
line 4: kim's token has 5 characters, but needs at least 32; generate one with ` + "`openssl rand -hex 32`" + `
line 7: lee's token is the same as the one on line 6: tokens must be unique
line 8: kim's token must contain only ASCII letters, digits and punctuation
line 9: must have three words (ROLE NAME TOKEN), got 4`
	if err == nil || err.Error() != want {
		t.Errorf("got\n%v\nwant\n%s", err, want)
	}
	if _, err := ParseTokens("# nobody\n"); err == nil || err.Error() != "contains no tokens, so every request would be rejected" {
		t.Errorf("empty: %v", err)
	}
	var many strings.Builder
	for i := range maxTokens + 1 {
		fmt.Fprintf(&many, "read n %032d\n", i)
	}
	if _, err := ParseTokens(many.String()); err == nil || err.Error() != "line 1001: more than 1000 tokens" {
		t.Errorf("too many: %v", err)
	}
}

// TestWrongTokens checks that failed attempts are logged at most once per second per address, with a count.
func TestWrongTokens(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log bytes.Buffer
		cfg := Config{Control: newFake(), Logger: slog.New(slog.NewTextHandler(&log, nil))}
		withTokens(&cfg)
		h := New(cfg)
		ask := func(address, token string) (status int) {
			r := httptest.NewRequest("GET", "/v1/cluster", nil)
			r.RemoteAddr = address
			r.Header.Set("Authorization", "Bearer "+token)
			w := httptest.NewRecorder()
			h.ServeHTTP(w, r)
			return w.Code
		}
		for i := range 50 {
			if status := ask(fmt.Sprintf("192.0.2.1:%d", i+1), "wrong"); status != 401 {
				t.Fatalf("rejection %d: %d", i+1, status)
			}
			time.Sleep(100 * time.Millisecond)
		}
		if status := ask("192.0.2.1:99", tokenFor(RoleRead)); status != 200 {
			t.Errorf("the right token from there: %d", status)
		}
		ask("192.0.2.2:1", "wrong")
		time.Sleep(2 * time.Minute)
		ask("192.0.2.1:1", "wrong")
		time.Sleep(2 * time.Second) // lets the last line be written
		synctest.Wait()
		logged := 0
		var last time.Time
		for line := range strings.Lines(log.String()) {
			if !strings.Contains(line, "rejected admin requests without a valid") {
				t.Errorf("odd line: %s", line)
			}
			if !strings.Contains(line, "address=192.0.2.1 ") {
				continue
			}
			var at time.Time
			var count int
			for _, field := range strings.Fields(line) {
				if text, ok := strings.CutPrefix(field, "time="); ok {
					at, _ = time.Parse(time.RFC3339Nano, text)
				}
				_, _ = fmt.Sscanf(field, "count=%d", &count)
			}
			if at.Sub(last) < time.Second || count < 1 {
				t.Errorf("a line after %v: %s", at.Sub(last), line)
			}
			last, logged = at, logged+count
		}
		if logged != 51 {
			t.Errorf("the log counts %d of 51 rejections:\n%s", logged, log.String())
		}
	})
}

// TestRejectionsAreBounded checks that memory stays bounded however many addresses fail.
func TestRejectionsAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log bytes.Buffer
		r := newAuthFailures(slog.New(slog.NewTextHandler(&log, nil)))
		err := errors.New("no")
		for i := range 3 * maxFailedSources {
			r.record(fmt.Sprintf("10.%d.%d.1:1", i>>8, i&0xff), err)
		}
		if len(r.sources) > maxFailedSources+1 {
			t.Errorf("%d addresses are remembered", len(r.sources))
		}
		time.Sleep(2 * failureRetention)
		synctest.Wait()
		if !strings.Contains(log.String(), "address=others count="+fmt.Sprint(2*maxFailedSources-1)) {
			t.Error("the addresses beyond the bound have no line")
		}
		r.record("[2001:db8::1]:1", err)
		r.record("[2001:db8::ffff]:1", err)
		r.record("[2001:db8:0:1::1]:1", err)
		time.Sleep(2 * time.Second)
		synctest.Wait()
		if text := log.String(); !strings.Contains(text, "address=2001:db8::/64 count=1") || !strings.Contains(text, "address=2001:db8:0:1::/64 count=1") {
			t.Errorf("IPv6 clients are not known by their /64:\n%s", text[max(0, len(text)-1000):])
		}
		if len(r.sources) > 3 {
			t.Errorf("%d addresses are remembered when all is quiet", len(r.sources))
		}
	})
}
