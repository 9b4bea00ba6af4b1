package dev

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/tollgate/tollgate/node/nodetest"
	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/store/testutil/needs"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

// screen captures the output.
type screen struct {
	t    *testing.T
	mu   sync.Mutex
	text strings.Builder
	seen int // how much of text await has consumed
	stop func() error
}

func (s *screen) Write(text []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.text.Write(text)
}

// await waits for text to appear after the previous match.
func (s *screen) await(text string) {
	s.t.Helper()
	poll.Until(s.t, "it prints "+text, func() error {
		s.mu.Lock()
		defer s.mu.Unlock()
		at := strings.Index(s.text.String()[s.seen:], text)
		if at >= 0 {
			s.seen += at + len(text)
		}
		return poll.That(at >= 0, s.text.String()[s.seen:])
	})
}

// urls returns the printed example URLs, one per node.
func (s *screen) urls() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	var urls []string
	for _, found := range regexp.MustCompile(`(?m)^  curl (http://\S+)$`).FindAllStringSubmatch(s.text.String(), -1) {
		urls = append(urls, found[1])
	}
	return urls
}

// start runs dev mode until stop is called or the test ends, and then checks that no temporary files remain.
func start(t *testing.T, cfg Config) *screen {
	t.Helper()
	temporary := t.TempDir()
	t.Setenv("TMPDIR", temporary)
	s := &screen{t: t}
	cfg.Nodes, cfg.Program, cfg.Out = max(cfg.Nodes, 1), "tollgate", s
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- Run(ctx, cfg) }()
	s.stop = sync.OnceValue(func() error {
		cancel()
		err := <-ended
		if left, _ := os.ReadDir(temporary); len(left) > 0 {
			t.Errorf("it leaves %v", left)
		}
		return err
	})
	t.Cleanup(func() {
		if err := s.stop(); err != nil {
			t.Errorf("it ends with: %v", err)
		}
		if t.Failed() {
			t.Log(s.text.String())
		}
	})
	return s
}

func get(t *testing.T, url string) (status int, body string) {
	t.Helper()
	resp, err := http.Get(url)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	raw, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return resp.StatusCode, string(raw)
}

// TestDemo checks that the demo API works immediately, and that three nodes share its quota exactly.
func TestDemo(t *testing.T) {
	s := start(t, Config{Nodes: 3})
	s.await("Ctrl-C stops")
	urls := s.urls()
	if len(urls) != 6 || !strings.HasSuffix(urls[0], "/demo") || !strings.HasSuffix(urls[3], "/petstore/pets") {
		t.Fatalf("it names %q", urls)
	}
	for first, rejection := range []int{http.StatusTooManyRequests, http.StatusForbidden} {
		for i := range 20 {
			url, want := urls[3*first+i%3], http.StatusOK
			if i >= 10 {
				want = rejection
			}
			if status, body := get(t, url); status != want {
				t.Errorf("request %d to %s: %d %s, want %d", i+1, url, status, body, want)
			}
		}
	}
	s.await("n2  GET /petstore/pets                    403  the quota is used up")
	if err := s.stop(); err != nil {
		t.Error(err)
	}
	for _, url := range urls {
		if resp, err := http.Get(url); err == nil {
			resp.Body.Close()
			t.Errorf("%s still responds", url)
		}
	}
}

// shop returns a spec whose only endpoint responds with text.
func shop(key, text string) string {
	return fmt.Sprintf(`openapi: 3.0.3
info: {title: Shop, version: "1"}
servers: [{url: /%s}]
paths:
  /items:
    get:
      x-toastcloud-apigw: {plugins: {MOCK: {statusCode: 200, body: %q}}}
`, key, text)
}

// TestSaved checks that the API is updated however an editor saves the spec.
func TestSaved(t *testing.T) {
	dir := t.TempDir()
	file := filepath.Join(dir, "shop.yaml")
	write := func(path, text string) {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	write(file, shop("shop", "first"))
	s := start(t, Config{File: file})
	s.await("Ctrl-C stops")
	url := s.urls()[0]
	responses := func(want string) {
		t.Helper()
		poll.Until(t, "the API responds "+want, func() error { _, body := get(t, url); return poll.Equal(body, want) })
	}
	responses("first")
	for name, save := range map[string]func(text string){
		"in place": func(text string) { write(file, text) },
		"by a rename": func(text string) {
			write(file+"~", text)
			if err := os.Rename(file+"~", file); err != nil {
				t.Fatal(err)
			}
		},
		"moved away first": func(text string) {
			if err := os.Rename(file, file+".old"); err != nil {
				t.Fatal(err)
			}
			write(file, text)
		},
		"in pieces": func(text string) {
			f, err := os.Create(file)
			if err != nil {
				t.Fatal(err)
			}
			defer f.Close()
			for _, piece := range strings.SplitAfter(text, "\n") {
				if _, err := f.WriteString(piece); err != nil {
					t.Fatal(err)
				}
			}
		},
	} {
		save(shop("shop", name))
		responses(name)
		s.await("shop.yaml was reloaded")
	}

	save := func(text string) { write(file, text) }
	save(strings.Replace(shop("shop", "wrong"), "/items", "items", 1))
	s.await(file + ":5: $.paths.items: must start with")
	s.await("the last good version is still live")
	if _, body := get(t, url); body == "wrong" || body == "" {
		t.Errorf("next to an invalid document, the API returns %q", body)
	}
	save(shop("store", "moved"))
	s.await("was reloaded")
	if status, _ := get(t, url); status != http.StatusNotFound {
		t.Errorf("the API is still where it was: %d", status)
	}
	url = strings.Replace(url, "/shop/", "/store/", 1)
	responses("moved")
	save(strings.Split(shop("store", ""), "      x-toastcloud-apigw")[0] + "      summary: generated anew\n")
	s.await("revision 1 has MOCK at GET /items, but this document does not")

	public := func(key, text string) string {
		return shop(key, text) + "x-toastcloud-apigw:\n  publicUrls: [https://api.shop.example/v1]\n  key: " + key + "\n"
	}
	save(public("store", "public"))
	responses("public")
	save(public("third", "moved with its URL"))
	url = strings.Replace(url, "/store/", "/third/", 1)
	responses("moved with its URL")
}

// TestBeginsWrong checks that an initially invalid spec is deployed once it is fixed.
func TestBeginsWrong(t *testing.T) {
	file := filepath.Join(t.TempDir(), "shop.json")
	if err := os.WriteFile(file, []byte("{\n  \"openapi\": \"3.0.3\",\n  \"paths\": 5\n}"), 0o600); err != nil {
		t.Fatal(err)
	}
	s := start(t, Config{File: file})
	s.await(file + ":3: $.paths: ")
	s.await("nothing is live yet; fix the errors and save again")
	if err := os.WriteFile(file, []byte(shop("shop", "right")), 0o600); err != nil {
		t.Fatal(err)
	}
	s.await("Ctrl-C stops")
	if _, body := get(t, s.urls()[0]); body != "right" {
		t.Errorf("it returns %q", body)
	}
}

// TestBackend checks that a spec works without a base path or backend, and that an unreachable backend is
// reported.
func TestBackend(t *testing.T) {
	file := filepath.Join(t.TempDir(), "My Shop.yaml")
	if err := os.WriteFile(file, []byte("openapi: 3.0.3\ninfo: {title: Shop}\npaths: {'/items/{id}': {get: {}}}\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	s := start(t, Config{File: file})
	s.await("The document has no backend")
	s.await("Ctrl-C stops")
	if status, body := get(t, s.urls()[0]); status != http.StatusOK || !strings.HasSuffix(s.urls()[0], "/my-shop/items/1") || !strings.Contains(body, `"path":"/items/1"`) {
		t.Errorf("%s returns %d %s", s.urls()[0], status, body)
	}

	begin := time.Now()
	if status, _ := get(t, s.urls()[0]+"?delay=50ms"); status != http.StatusOK || time.Since(begin) < 50*time.Millisecond {
		t.Errorf("a slow backend returns %d after %v", status, time.Since(begin))
	}

	down := nodetest.FreeAddr(t)
	s = start(t, Config{File: file, Backends: []string{"http://" + down}})
	s.await("Ctrl-C stops")
	if status, _ := get(t, s.urls()[0]); status != http.StatusBadGateway {
		t.Errorf("without its backend the API returns %d", status)
	}
	s.await("the backend at " + down + " did not respond; is it running?")
	ln, err := net.Listen("tcp", down)
	if err != nil {
		t.Fatal(err)
	}
	server := &http.Server{Handler: http.NotFoundHandler()}
	defer server.Close()
	go func() { _ = server.Serve(ln) }() // ends with Close
	poll.Until(t, "the backend is called", func() error {
		status, _ := get(t, s.urls()[0])
		return poll.Equal(status, http.StatusNotFound)
	})
	s.await("returned by the backend at " + down)
}

// TestDataDir checks that APIs and quotas persist, even if the ports change.
func TestDataDir(t *testing.T) {
	file := filepath.Join(t.TempDir(), "shop.yaml")
	document := shop("shop", "ok") + "x-toastcloud-apigw: {plugins: {USAGE_QUOTA: {usageQuotaBeans: [{maxUsageQuota: 1, resetTimeSeconds: 86400}]}}}\n"
	if err := os.WriteFile(file, []byte(document), 0o600); err != nil {
		t.Fatal(err)
	}
	data := t.TempDir()
	s := start(t, Config{File: file, DataDir: data, Nodes: 2})
	s.await("Ctrl-C stops")
	first := s.urls()
	if status, body := get(t, first[0]); status != http.StatusOK {
		t.Errorf("the first request: %d %s", status, body)
	}
	if err := s.stop(); err != nil {
		t.Fatal(err)
	}
	// Occupy the previous ports, and the default one too, which the first run has skipped if another test was using it.
	addresses := map[string]bool{net.JoinHostPort("127.0.0.1", strconv.Itoa(defaultPort)): true}
	for _, url := range first {
		addresses[strings.TrimPrefix(strings.TrimSuffix(url, "/shop/items"), "http://")] = true
	}
	var there []net.Listener
	for address := range addresses {
		poll.Until(t, "no other test uses "+address, func() error {
			ln, err := net.Listen("tcp", address)
			if err == nil {
				there = append(there, ln)
			}
			return err
		})
	}
	s = start(t, Config{File: file, DataDir: data, Nodes: 2})
	s.await(" is in use, so the gateway is listening on port ")
	s.await("Ctrl-C stops")
	for _, url := range s.urls() {
		if status, body := get(t, url); status != http.StatusForbidden {
			t.Errorf("after the restart, %s forgets the quota: %d %s", url, status, body)
		}
	}
	for _, ln := range there {
		ln.Close()
	}
	if err := s.stop(); err != nil {
		t.Fatal(err)
	}
	err := Run(t.Context(), Config{File: file, DataDir: data, Nodes: 1, Out: io.Discard})
	if err == nil || !strings.Contains(err.Error(), "use --nodes 2") {
		t.Errorf("with fewer nodes: %v", err)
	}
}

// TestRejected checks that invalid configurations fail early with a helpful error.
func TestRejected(t *testing.T) {
	taken, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer taken.Close()
	dir := t.TempDir()
	for want, cfg := range map[string]Config{
		"is already in use; choose a different port with --port": {Port: taken.Addr().(*net.TCPAddr).Port},
		"no such file": {File: filepath.Join(dir, "none.yaml")},
		"is a directory, but must be an OpenAPI or Swagger document": {File: dir},
	} {
		cfg.Nodes, cfg.Out = 1, io.Discard
		if err := Run(t.Context(), cfg); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %s", err, want)
		}
	}
}

// TestReasons checks that every result code has an explanation.
func TestReasons(t *testing.T) {
	for _, code := range apierror.Codes {
		if reasons[code] == "" {
			t.Errorf("%d has none", code)
		}
	}
}

// TestMissing checks that a missing spec is only reported if it stays missing.
func TestMissing(t *testing.T) {
	file := filepath.Join(t.TempDir(), "a")
	w := &watchedFile{path: file}
	now := time.Now()
	if err := os.WriteFile(file, []byte("a"), 0o600); err != nil {
		t.Fatal(err)
	}
	if text, ok, err := w.poll(now, true); !ok || string(text) != "a" {
		t.Errorf("at first: %s, %v", text, err)
	}
	if err := os.Remove(file); err != nil {
		t.Fatal(err)
	}
	if _, ok, _ := w.poll(now, false); ok {
		t.Error("reported immediately")
	}
	if _, ok, err := w.poll(now.Add(missingTime), false); !ok || err == nil {
		t.Error("not reported")
	}
	if _, ok, _ := w.poll(now.Add(2*missingTime), false); ok {
		t.Error("reported twice")
	}
}

// TestReplaced checks the error when an editor replaces a file that is bind-mounted into a container.
func TestReplaced(t *testing.T) {
	file, err := os.Create(filepath.Join(t.TempDir(), "shop.yaml"))
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	w := &watchedFile{path: fmt.Sprintf("/proc/self/fd/%d", file.Fd())}
	now := time.Now()
	if _, ok, err := w.poll(now, true); !ok {
		needs.Missing(t, "there is no /proc on this machine")
	} else if err != nil {
		t.Fatal(err)
	}
	if err := os.Remove(file.Name()); err != nil {
		t.Fatal(err)
	}
	_, _, _ = w.poll(now, false)
	if _, _, err := w.poll(now.Add(time.Minute), false); err == nil || !strings.Contains(err.Error(), "mount its directory") {
		t.Errorf("it says %v", err)
	}
}

// TestWith checks that overlay plugins survive a regenerated spec, that no endpoint loses them silently, and
// that saving either file redeploys.
func TestWith(t *testing.T) {
	dir := t.TempDir()
	document, gateway := filepath.Join(dir, "openapi.json"), filepath.Join(dir, "gateway.yaml")
	save := func(path, text string) {
		t.Helper()
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	const generated = `{"openapi": "3.1.0", "info": {"title": "Shop"}, "paths": {"/items": {"get": {}}}}`
	const plugins = "x-toastcloud-apigw: {key: shop}\npaths:\n  /items:\n    get:\n      x-toastcloud-apigw: {plugins: {MOCK: {statusCode: 200, body: first}}}\n"
	save(document, generated)
	save(gateway, plugins)
	s := start(t, Config{File: document, With: []string{gateway}})
	s.await("openapi.json is live with " + gateway)
	s.await("Ctrl-C stops")
	url := s.urls()[0]
	responses := func(want string) {
		t.Helper()
		poll.Until(t, "the API responds "+want, func() error { _, body := get(t, url); return poll.Equal(body, want) })
	}
	responses("first")
	save(gateway, strings.Replace(plugins, "first", "second", 1))
	responses("second")

	save(document, strings.Replace(generated, "/items", "/articles", 1))
	s.await(gateway + ":3: $.paths['/items']: is not in " + document + "; the closest route is GET /articles")
	s.await("the last good version is still live")
	responses("second")
	save(gateway, strings.NewReplacer("/items", "/articles", "first", "third").Replace(plugins))
	url = strings.Replace(url, "/items", "/articles", 1)
	responses("third")

	save(gateway, strings.NewReplacer("/items", "/articles", "200", "2").Replace(plugins))
	s.await(gateway + ":5: $.paths['/articles'].get['x-toastcloud-apigw'].plugins.MOCK.statusCode: ")
	if status, _ := get(t, url); status != http.StatusOK {
		t.Errorf("status %d", status)
	}
}
