package main

import (
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/tollgate/tollgate/cmd/cli"
	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/node/nodetest"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

// noSuchRoute responds as an older release does to a route that it doesn't know.
func noSuchRoute(w http.ResponseWriter) {
	w.WriteHeader(http.StatusNotFound)
	fmt.Fprint(w, `{"header":{"resultCode":40400,"resultMessage":"40400 no such route"}}`)
}

// withoutAtomicApply returns an admin URL at which the node looks like one that predates the apply route.
func withoutAtomicApply(t *testing.T, n *nodetest.Node) string {
	forward := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: n.AdminAddr()})
	older := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == api.ApplyPath {
			noSuchRoute(w)
			return
		}
		forward.ServeHTTP(w, r)
	}))
	t.Cleanup(older.Close)
	return older.URL
}

// TestRenameUnderLoad renames a protected API inside an open one. A request without a key must never reach the backend,
// and the product's customer must always be served. The filler APIs make each node slow to build its new routes.
func TestRenameUnderLoad(t *testing.T) {
	t.Parallel()
	backend := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	defer backend.Close()
	n := nodetest.Start(t, 1).Nodes[0]
	p := newProject(t, n.AdminURL())
	apply := func(round int) {
		text := fmt.Sprintf("products: {crew: {apis: [staff%d]}}\napis:\n  site: {backend: %s, urls: /}\n  staff%[1]d: {backend: %[2]s, urls: /staff, auth: apiKey}\n", round, backend.URL)
		for i := range 100 {
			text += fmt.Sprintf("  filler%d: {backend: %s/%d}\n", i, backend.URL, round)
		}
		p.write("tollgate.yaml", text)
		p.run("apply --prune --yes -f @", cli.Done)
	}
	apply(0)
	p.run("consumers put crew kim", cli.Done)
	key := strings.TrimSpace(command{args: words("keys add crew kim"), env: []string{"TOLLGATE_ADMIN_URL=" + p.url}}.run(t.Context()).out)

	const rounds = 10
	ctx, stop := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	var sent, wrong [2]atomic.Int64
	for i, c := range []struct {
		key  string
		want int
	}{{"", http.StatusUnauthorized}, {key, http.StatusOK}} {
		wg.Go(func() {
			for ctx.Err() == nil {
				r, _ := http.NewRequest(http.MethodGet, "http://"+n.ProxyAddr()+"/staff/pay", nil)
				if c.key != "" {
					r.Header.Set("X-Api-Key", c.key)
				}
				resp, err := http.DefaultClient.Do(r)
				if err != nil {
					t.Error(err)
					return
				}
				_, _ = io.Copy(io.Discard, resp.Body)
				resp.Body.Close()
				sent[i].Add(1)
				if resp.StatusCode != c.want {
					wrong[i].Add(1)
				}
			}
		})
	}
	for round := range rounds {
		apply(round + 1)
	}
	stop()
	wg.Wait()
	if sent[0].Load() == 0 || wrong[0].Load() > 0 {
		t.Errorf("%d of %d requests without a key were not rejected", wrong[0].Load(), sent[0].Load())
	}
	// A request that has been routed, but not yet authenticated, can still find that its API is gone.
	if sent[1].Load() == 0 || wrong[1].Load() > rounds {
		t.Errorf("%d of the customer's %d requests failed", wrong[1].Load(), sent[1].Load())
	}
}

// TestApplyIsAllOrNothing checks that URLs are checked against the result, and that one rejected part stops all others.
func TestApplyIsAllOrNothing(t *testing.T) {
	t.Parallel()
	root, deployer := "root-"+secret32, "deploy-"+secret32
	tokens := writeFile(t, "tokens", "admin lee "+root+"\ndeploy kim "+deployer+"\n")
	n := nodetest.Start(t, 1, func(cfg *nodetest.Config) { cfg.AdminTokenFile = tokens }).Nodes[0]
	p := newProject(t, n.AdminURL())
	apply := func(token, apis, flags string, status int, want ...string) {
		t.Helper()
		p.write("tollgate.yaml", "apis: {"+strings.ReplaceAll(apis, "BACKEND", "backend: 'http://127.0.0.1:8100'")+"}")
		p.run("apply -f @ --token "+token+" "+flags, status, want...)
	}
	apply(root, "a: {BACKEND, urls: /1}, b: {BACKEND, urls: /2}", "", cli.Done)
	const swapped = "a: {BACKEND, urls: /2}, b: {BACKEND, urls: /1}"
	apply(root, swapped, "--note swap", cli.Done, "a: revision 2 is live", "b: revision 2 is live")
	p.run("revisions b --token "+root, cli.Done, "swap")

	const first = "a: {BACKEND, urls: /2, title: Changed}, "
	apply(root, first+"c: {BACKEND, urls: /1}", "", cli.Failed, "nothing was changed", "apis.c.urls: /1 is also a URL of the API b")
	apply(root, first+"c: {BACKEND, requestHeaders: {X-Key: '${secret:none}'}}", "", cli.Failed, "nothing was changed", `the secret "none" does not exist`)
	apply(deployer, first, "--prune --yes", cli.Failed, "nothing was changed", "requires the admin role", "(40300)")
	apply(root, swapped, "--strict", cli.Done, "a: unchanged", "b: unchanged")

	// After a rollback, the draft is deployed again rather than saved twice.
	apply(root, first, "", cli.Done, "a: revision 3 is live")
	p.run("rollback a 2 --token "+root, cli.Done)
	apply(root, first, "", cli.Done, "a: revision 3 is live")
}

// TestStrict checks that --strict turns warnings into a failure, also on a cluster that deploys one API at a time.
func TestStrict(t *testing.T) {
	t.Parallel()
	for _, atomic := range []bool{true, false} {
		n := nodetest.Start(t, 1).Nodes[0]
		p := newProject(t, n.AdminURL())
		if !atomic {
			p.url = withoutAtomicApply(t, n)
		}
		p.write("tollgate.yaml", "apis: {shop: {backend: '${env:BACKEND}', auth: apiKey}}\nproducts: {all: {apis: [shop]}}")
		p.run("apply --strict --note first -f @", cli.Done, "shop: revision 1 is live", "all: revision 1 is live")
		p.run("revisions shop", cli.Done, "first")
		p.write("tollgate.yaml", "apis: {shop: {backend: '${env:BACKEND}'}, more: {backend: '${env:BACKEND}'}}")
		for _, flags := range []string{"", "--dry-run", "--json"} {
			p.run("apply --strict -f @ "+flags, cli.Failed, "nothing was changed: found 1 warning, and --strict allows none")
		}
		p.run("apply -f @", cli.Done, "warning: ", "shop: revision 2 is live", "more: revision 1 is live")
	}
}

// TestValidateSeveral checks that validate reads a directory or several files as apply would.
func TestValidateSeveral(t *testing.T) {
	t.Parallel()
	p := newProject(t, "")
	p.write("a.yaml", "apis: {a: {backend: '${env:BACKEND}', urls: /v1, openapi: orders.json}}")
	p.write("orders.json", ordersOpenAPI)
	p.write("shop.json", document)
	p.write("sub/b.yaml", "apis: {b: {backend: '${env:BACKEND}', urls: /v1}}")
	p.write("sub/twin.yaml", "apis: {a: {backend: '${env:BACKEND}'}, c: {bakend: x}}")
	p.output("validate @", cli.Done, "a.yaml is valid: API a", "shop.json is valid: API shop")
	p.output("validate @/a.yaml @/a.yaml @/shop.json --json", cli.Done, `"valid":true`, `"key":"a"`, `"key":"shop"`)
	p.run("validate @/a.yaml @/sub/b.yaml", cli.Failed, "a.yaml:1: apis.a.urls: /v1 is also a URL of the API b")
	p.run("validate @ --recursive", cli.Failed, "  sub/twin.yaml: declares a, and so does a.yaml", "bakend", "/v1 is also a URL")
	p.run("validate @/a.yaml @/missing.yaml", cli.Failed, "missing.yaml")
	p.run("validate @ --title x", cli.Usage, "only on a single file")

	p.write("shop.gateway.yaml", "plugins: {}")
	p.output("validate @/shop.json", cli.Done, "warning: ignoring shop.gateway.yaml")
	p.output("validate @/shop.json --strict", cli.Failed, "warning: ignoring shop.gateway.yaml", "--strict allows none")
	p.output("validate @/shop.json --strict --json", cli.Failed, `"valid":false`)
}

// TestApplyInterrupted kills the leader, or cancels the command, while a change is being staged.
func TestApplyInterrupted(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 3)
	c.Raised()
	leader, follower := c.Leader(), c.Nodes[0]
	if follower == leader {
		follower = c.Nodes[1]
	}
	const apis = 24
	p := newProject(t, follower.AdminURL())
	text := "apis:\n"
	for i := range apis { // random bodies don't compress, so the change needs many log entries
		var body strings.Builder
		for range 2000 {
			body.WriteString(rand.Text())
		}
		text += fmt.Sprintf("  api%d: {backend: 'http://127.0.0.1:8100', routes: {/x: {respond: {body: %s}}}}\n", i, &body)
	}
	p.write("tollgate.yaml", text)
	c.Throttle(512 << 10)
	// interrupt starts an apply, and calls the function once its first pieces are in the log.
	interrupt := func(ctx context.Context, how func()) outcome {
		start, done := follower.Store().Applied(), make(chan outcome, 1)
		go func() {
			done <- command{args: words("apply -f " + p.dir), env: []string{"TOLLGATE_ADMIN_URL=" + p.url}}.run(ctx)
		}()
		poll.Until(t, "the change is being staged", func() error {
			return poll.Above(follower.Store().Applied(), start+2)
		})
		if got := len(follower.Store().APIs()); got > 0 {
			t.Fatalf("%d APIs exist before the change is complete", got)
		}
		how()
		return <-done
	}
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	if got := interrupt(ctx, cancel); got.status == cli.Done {
		t.Fatalf("the canceled command succeeded: %+v", got)
	}
	p.run("apis --json", cli.Done, "[]")
	if got := interrupt(t.Context(), leader.Kill); got.status != cli.Done || strings.Count(got.out, "revision 1 is live") != apis {
		t.Fatalf("the apply did not outlast its leader: %+v", got)
	}
	c.Digest()
}

// BenchmarkApply moves every API to another backend. The time per API should hardly depend on their number.
func BenchmarkApply(b *testing.B) {
	for _, apis := range []int{200, 2000} {
		b.Run(fmt.Sprint(apis), func(b *testing.B) {
			env := []string{"TOLLGATE_ADMIN_URL=" + nodetest.Start(b, 1).Nodes[0].AdminURL()}
			file := filepath.Join(b.TempDir(), "tollgate.yaml")
			text := []byte("products: {all: {apis: [api*], limits: 1000/month by consumer}}\napis:\n")
			for i := range apis {
				text = fmt.Appendf(text, "  api%d: {backend: '${env:BACKEND}', urls: /v%[1]d, auth: apiKey, limits: 100/m}\n", i)
			}
			if err := os.WriteFile(file, text, 0o600); err != nil {
				b.Fatal(err)
			}
			for round := 0; b.Loop(); round++ {
				backend := fmt.Sprintf("BACKEND=http://backend%d.example", round)
				if got := (command{args: []string{"apply", "-f", file}, env: append(env, backend)}).run(b.Context()); got.status != cli.Done {
					b.Fatalf("%+v", got)
				}
			}
			b.ReportMetric(float64(b.Elapsed().Microseconds())/float64(b.N*apis), "µs/API")
		})
	}
}
