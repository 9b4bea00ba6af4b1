// Package backends tests the gateway in front of third-party servers.
package backends

import (
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/tollgate/tollgate/proxy"
	"github.com/tollgate/tollgate/scripts/test/counterparts/gateway"
	"github.com/tollgate/tollgate/store/testutil/needs"
)

// nginx starts an nginx with one worker and returns its address. shared and server are directives for the http
// block and its only server block.
func nginx(t *testing.T, options, shared, server string) string {
	t.Helper()
	path := needs.Tool(t, "nginx")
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
	dir := t.TempDir()
	user := ""
	if os.Geteuid() == 0 { // otherwise the worker could not read the test's files
		user = "user root;"
	}
	if strings.Contains(server, "dav_ext_methods") {
		user = "load_module " + davModule + ";\n" + user
	}
	text := fmt.Sprintf(`
%[3]s
daemon off;
pid %[1]s/pid;
error_log stderr warn;
worker_rlimit_nofile 4096;
events { worker_connections 2048; }
http {
    access_log off;
    client_body_temp_path %[1]s/body;
    proxy_temp_path %[1]s/proxy;
    fastcgi_temp_path %[1]s/fastcgi;
    uwsgi_temp_path %[1]s/uwsgi;
    scgi_temp_path %[1]s/scgi;
    %[5]s
    server {
        listen %[2]s %[4]s;
        %[6]s
    }
}
`, dir, ln.Addr(), user, options, shared, server)
	conf := filepath.Join(dir, "nginx.conf")
	if err := os.WriteFile(conf, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command(path, "-p", dir, "-e", "stderr", "-c", conf)
	cmd.Env = append(os.Environ(), "NGINX=3;") // nginx inherits the listener
	cmd.ExtraFiles, cmd.Stderr = []*os.File{file}, t.Output()
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = cmd.Process.Signal(syscall.SIGTERM) // also stops its worker
		_ = cmd.Wait()
	})
	return ln.Addr().String()
}

// TestEndedConnections checks that when nginx closes a connection after several requests, no unprocessed
// request is lost, not even a POST.
func TestEndedConnections(t *testing.T) {
	g := gateway.Start(t, proxy.Config{}, fmt.Sprintf(
		`{"swagger":"2.0","info":{"title":"t"},"basePath":"/k","paths":{"/**":{"post":{}}},"x-toastcloud-apigw":{"plugins":{"HTTP_PROXY":{"url":"http://%s","protocol":"h2c"}}}}`,
		nginx(t, "http2", "", `keepalive_requests 50; location / { return 200 "ok"; }`)))
	const clients, each = 24, 60
	responses := make(chan string, clients*each)
	client := &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: clients}, Timeout: time.Minute}
	defer client.CloseIdleConnections()
	var all sync.WaitGroup
	for range clients {
		all.Go(func() {
			for range each {
				a, err := client.Post("http://"+g.Addr+"/k/a", "text/plain", strings.NewReader("hello"))
				if err != nil {
					responses <- err.Error()
					continue
				}
				_ = a.Body.Close()
				responses <- a.Status
			}
		})
	}
	all.Wait()
	close(responses)
	by := map[string]int{}
	for a := range responses {
		by[a]++
	}
	if by["200 OK"] != clients*each {
		t.Errorf("%d requests got %v", clients*each, by)
	}
}
