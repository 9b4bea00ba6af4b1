// Package balancers tests the gateway behind third-party load balancers.
package balancers

import (
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/tollgate/tollgate/proxy"
	"github.com/tollgate/tollgate/scripts/test/counterparts/gateway"
	"github.com/tollgate/tollgate/store/testutil/needs"
)

// haproxy starts HAProxy with the directives of its only listener. It returns its address.
func haproxy(t *testing.T, directives string) string {
	t.Helper()
	path := needs.Tool(t, "haproxy")
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	file, err := ln.(*net.TCPListener).File()
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	cfg := filepath.Join(t.TempDir(), "haproxy.cfg")
	text := fmt.Sprintf(`
listen all
    bind fd@3
    timeout connect 10s
    %s
`, directives)
	if err := os.WriteFile(cfg, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command(path, "-db", "-f", cfg)
	cmd.ExtraFiles, cmd.Stderr = []*os.File{file}, t.Output()
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
	})
	return ln.Addr().String()
}

// TestHAProxy checks that requests are served through HAProxy, which sends host in addition to or instead of
// :authority.
func TestHAProxy(t *testing.T) {
	backend := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = fmt.Fprint(w, r.Header.Get("X-Forwarded-Host"))
	}))
	defer backend.Close()
	g := gateway.Start(t, proxy.Config{H2C: true}, fmt.Sprintf(
		`{"swagger":"2.0","info":{"title":"t"},"basePath":"/k","paths":{"/**":{"get":{}}},"x-toastcloud-apigw":{"plugins":{"HTTP_PROXY":{"url":%q}}}}`, backend.URL))
	addr := haproxy(t, fmt.Sprintf("mode http\n timeout client 1m\n timeout server 1m\n server gateway %s proto h2", g.Addr))
	for version, set := range map[string]func(*http.Protocols){
		"HTTP/1.1": func(p *http.Protocols) { p.SetHTTP1(true) },
		"HTTP/2":   func(p *http.Protocols) { p.SetUnencryptedHTTP2(true) },
	} {
		protocols := new(http.Protocols)
		set(protocols)
		transport := &http.Transport{Protocols: protocols}
		defer transport.CloseIdleConnections()
		client := &http.Client{Transport: transport, Timeout: time.Minute}
		r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+addr+"/k/a", nil)
		if err != nil {
			t.Fatal(err)
		}
		r.Host = "api.example"
		a, err := client.Do(r)
		if err != nil {
			t.Fatalf("%s: %v", version, err)
		}
		text := make([]byte, 100)
		n, _ := a.Body.Read(text)
		_ = a.Body.Close()
		if a.StatusCode != http.StatusOK || string(text[:n]) != "api.example" {
			t.Errorf("%s: %s %s", version, a.Status, text[:n])
		}
	}
}
