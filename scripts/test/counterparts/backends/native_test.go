package backends

import (
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"

	"github.com/coder/websocket"

	"github.com/tollgate/tollgate/proxy"
	"github.com/tollgate/tollgate/scripts/test/counterparts/gateway"
	"github.com/tollgate/tollgate/store/testutil/needs"
)

// davModule adds PROPFIND to nginx's WebDAV support.
const davModule = "/usr/lib/nginx/modules/ngx_http_dav_ext_module.so"

// TestWebDAV puts nginx behind four-line files. COPY and MOVE name their target in the Destination header, which
// nginx compares with Host and its own paths, so they need the client's host and an unchanged path.
func TestWebDAV(t *testing.T) {
	if _, err := os.Stat(davModule); err != nil {
		needs.Missing(t, "nginx has no WebDAV module (apt-get install libnginx-mod-http-dav-ext)")
	}
	type step struct {
		method, path, body string
		status             int
		// want is part of the response's body or Location.
		want string
	}
	for name, tc := range map[string]struct {
		file, prefix string
		more         []step
	}{
		"under its name": {"apis:\n  dav:\n    backend: BACKEND\n    limits: 100/m\n", "/dav", nil},
		"at the root": {"apis:\n  dav:\n    backend: {url: BACKEND, preserveHost: true}\n    urls: /\n", "", []step{
			{"MOVE", "/Docs/A%20b.txt", "", 204, ""},
			{"GET", "/moved.txt", "", 200, "hello"},
		}},
	} {
		t.Run(name, func(t *testing.T) {
			backend := nginx(t, "", "", "root "+t.TempDir()+"; dav_methods PUT DELETE MKCOL COPY MOVE; dav_ext_methods PROPFIND OPTIONS;")
			g := gateway.Start(t, proxy.Config{}, strings.Replace(tc.file, "BACKEND", "http://"+backend, 1))
			transport := &http.Transport{}
			defer transport.CloseIdleConnections()
			base := "http://" + g.Addr + tc.prefix
			steps := append([]step{
				{"MKCOL", "/Docs/", "", 201, tc.prefix + "/Docs/"},
				{"PUT", "/Docs/A%20b.txt", "hello", 201, ""},
				{"PROPFIND", "/Docs/", `<?xml version="1.0"?><propfind xmlns="DAV:"><allprop/></propfind>`, 207, "A b.txt"},
				{"PROPFIND", "", "", 207, "Docs"},
				{"GET", "/Docs", "", 301, tc.prefix + "/Docs/"},
				{"GET", "/Docs/A%20b.txt", "", 200, "hello"},
			}, tc.more...)
			for _, s := range append(steps, step{"DELETE", "/Docs/", "", 204, ""}) {
				r, _ := http.NewRequest(s.method, base+s.path, strings.NewReader(s.body))
				switch s.method {
				case "PROPFIND":
					r.Header.Set("Depth", "1")
				case "MOVE":
					r.Header.Set("Destination", base+"/moved.txt")
				}
				a, err := transport.RoundTrip(r)
				if err != nil {
					t.Fatal(err)
				}
				body, _ := io.ReadAll(a.Body)
				_ = a.Body.Close()
				if got := a.Header.Get("Location") + string(body); a.StatusCode != s.status || !strings.Contains(got, s.want) {
					t.Errorf("%s %s: got %d %q, want %d %q", s.method, s.path, a.StatusCode, got, s.status, s.want)
				}
			}
		})
	}
}

func TestWebSocket(t *testing.T) {
	backend := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		conn, err := websocket.Accept(w, r, nil)
		if err != nil {
			return
		}
		defer conn.CloseNow()
		for {
			kind, message, err := conn.Read(r.Context())
			if err != nil || conn.Write(r.Context(), kind, append([]byte(r.URL.Path+" "), message...)) != nil {
				return
			}
		}
	}))
	defer backend.Close()
	g := gateway.Start(t, proxy.Config{}, "apis:\n  chat:\n    backend: "+backend.URL+"/socket\n    limits: 100/m\n")
	conn, _, err := websocket.Dial(t.Context(), "ws://"+g.Addr+"/chat", nil)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.CloseNow()
	for _, message := range []string{"one", "two"} {
		if err := conn.Write(t.Context(), websocket.MessageText, []byte(message)); err != nil {
			t.Fatal(err)
		}
		if _, got, err := conn.Read(t.Context()); err != nil || string(got) != "/socket "+message {
			t.Fatalf("got %q, %v", got, err)
		}
	}
}
