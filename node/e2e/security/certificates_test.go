package security

import (
	"bufio"
	"crypto/tls"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tollgate/tollgate/cluster/pki"
	"github.com/tollgate/tollgate/node"
	"github.com/tollgate/tollgate/node/e2e"
	"github.com/tollgate/tollgate/node/nodetest"
	"github.com/tollgate/tollgate/store"
	"github.com/tollgate/tollgate/store/testutil/needs"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

// ordering configures ACME with a CA that does not exist.
func ordering(cfg *nodetest.Config) {
	cfg.ClusterKey, cfg.ACME.Email, cfg.ACME.CA = e2e.ClusterKey, "ops@shop.test", "https://127.0.0.1:1/dir"
	cfg.ACME.Pause = time.Hour
}

// order writes a certificate to the log, as if the cluster had ordered it.
func order(t *testing.T, n *nodetest.Node, cert, key, host string) {
	t.Helper()
	authority, err := pki.Derive(e2e.ClusterKey)
	if err != nil {
		t.Fatal(err)
	}
	record, err := json.Marshal(map[string]any{
		"chain": string(mustRead(t, cert)), "key": string(mustRead(t, key)), "ca": "https://127.0.0.1:1/dir", "renew": time.Now().Add(time.Hour).Unix(),
	})
	if err != nil {
		t.Fatal(err)
	}
	sealed, err := authority.Seal("certificates/"+host, record)
	if err != nil {
		t.Fatal(err)
	}
	c := store.Command{Kind: store.KindSealed, Sealed: []store.Sealed{{Key: "certificates/" + host, Value: sealed}}}
	if _, err := n.Cluster().Apply(t.Context(), c); err != nil {
		t.Fatal(err)
	}
}

// TestWhichCertificate checks that --tls-cert files take precedence over ACME certificates. A client with no
// server name or an unknown one gets the first file, or an alert if there are no files.
func TestWhichCertificate(t *testing.T) {
	t.Parallel()
	ca := e2e.NewCA(t)
	file, fileKey := ca.Pair("file", "file.test", "both.test")
	for _, withFile := range []bool{true, false} {
		c := nodetest.Start(t, 1, ordering, func(cfg *nodetest.Config) {
			if withFile {
				cfg.TLSCert, cfg.TLSKey = []string{file}, []string{fileKey}
			}
		})
		c.Raised()
		n := c.Nodes[0]
		for _, host := range []string{"ordered.test", "both.test"} {
			cert, key := ca.Pair("ordered", host, "by-the-cluster")
			order(t, n, cert, key, host)
		}
		for host, want := range map[string][2]string{ // with the file, without it
			"file.test": {"file.test", ""}, "both.test": {"file.test", "both.test"}, "ordered.test": {"ordered.test", "ordered.test"},
			"ORDERED.test": {"ordered.test", "ordered.test"}, "unknown.test": {"file.test", ""}, "": {"file.test", ""},
		} {
			want := want[map[bool]int{true: 0, false: 1}[withFile]]
			conn, err := tls.Dial("tcp", n.ProxyAddr(), &tls.Config{ServerName: host, InsecureSkipVerify: true})
			got := ""
			if err == nil {
				got = conn.ConnectionState().PeerCertificates[0].Subject.CommonName
				conn.Close()
			} else if !strings.Contains(err.Error(), "unrecognized name") {
				t.Errorf("%q: %v", host, err)
			}
			if got != want {
				t.Errorf("with a file %v, %q gets the certificate of %q, want %q", withFile, host, got, want)
			}
		}
	}
}

// TestOrderedCertificates checks that an import names hosts that cannot get a certificate, and that the admin
// API lists certificates and failed orders.
func TestOrderedCertificates(t *testing.T) {
	t.Parallel()
	ca := e2e.NewCA(t)
	c := nodetest.Start(t, 2, ordering)
	c.Raised()
	n := c.Nodes[1]
	client := e2e.SecureClient(t, e2e.ClusterKey)
	document := strings.Replace(e2e.Swagger("shop", "Shop", "", ""), `"x-toastcloud-apigw":{"plugins":{"HTTP_PROXY"`, `"x-toastcloud-apigw":{"publicUrls":["https://a.test","https://b.test","https://*.c.test"],"plugins":{"HTTP_PROXY"`, 1)
	cert, key := ca.Pair("ordered", "a.test")
	order(t, n, cert, key, "a.test")
	r := e2e.SecureAdmin(t, client, n, "", "POST", "/v1/domains?deploy=true", document)
	if want := `https://*.c.test: ACME cannot be used for a wildcard host: provide its certificate with --tls-cert`; r.Status/100 != 2 || !strings.Contains(r.Body, want) || strings.Contains(r.Body, "https://a.test:") {
		t.Errorf("the import returns %v", r)
	}
	poll.Until(t, "a failed order is listed", func() error {
		r = e2e.SecureAdmin(t, client, n, "", "GET", "/v1/certificates", "")
		return poll.That(strings.Contains(r.Body, `"failures":1`) && strings.Contains(r.Body, `"missing":[]`), r) // a busy node may not respond in time
	})
	for _, want := range []string{`"host":"b.test"`, "connection refused", `"names":["a.test"]`, `"issuer":"test CA"`, `"renewsAt":`, `"nodes":["n1","n2"]`} {
		if !strings.Contains(r.Body, want) {
			t.Errorf("the list lacks %s: %s", want, r.Body)
		}
	}
}

// TestRedirects checks that the plain HTTP port redirects to the same URL over HTTPS.
func TestRedirects(t *testing.T) {
	t.Parallel()
	ca := e2e.NewCA(t)
	cert, key := ca.Pair("a", "a.test")
	c := nodetest.Start(t, 1, func(cfg *nodetest.Config) {
		cfg.TLSCert, cfg.TLSKey, cfg.HTTPListen = []string{cert}, []string{key}, "127.0.0.1:0"
		cfg.DataPlane.ProxyProtocol, cfg.TrustedProxies = true, []string{"127.0.0.9"}
	})
	for request, want := range map[string]string{
		"GET /a%2Fb?c=d HTTP/1.1\r\nHost: a.test\r\n\r\n":                              "301 https://a.test/a%2Fb?c=d",
		"GET / HTTP/1.1\r\nHost: a.test:8080\r\n\r\n":                                  "301 https://a.test/",
		"GET / HTTP/1.1\r\nHost: [::1]:80\r\n\r\n":                                     "301 https://[::1]/",
		"POST /x HTTP/1.1\r\nHost: a.test\r\nContent-Length: 0\r\n\r\n":                "308 https://a.test/x",
		"GET /.well-known/acme-challenge/token HTTP/1.1\r\nHost: a.test\r\n\r\n":       "301 https://a.test/.well-known/acme-challenge/token",
		"GET / HTTP/1.0\r\n\r\n":                                                       "400 ",
		"PROXY TCP4 192.0.2.1 192.0.2.2 1 2\r\nGET / HTTP/1.1\r\nHost: a.test\r\n\r\n": "400 ", // not from a trusted proxy
	} {
		if got := rawCall(t, c.Nodes[0].HTTPAddr(), "127.0.0.1", request); got != want {
			t.Errorf("%q: %s, want %s", request, got, want)
		}
	}
	if got := rawCall(t, c.Nodes[0].HTTPAddr(), "127.0.0.9", "PROXY TCP4 192.0.2.1 192.0.2.2 1 2\r\nGET / HTTP/1.1\r\nHost: a.test\r\n\r\n"); got != "301 https://a.test/" {
		t.Errorf("behind a trusted proxy: %s", got)
	}
}

// rawCall sends a raw request from an address, and returns the status and Location.
func rawCall(t *testing.T, addr, from, request string) string {
	t.Helper()
	d := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(from)}}
	conn, err := d.DialContext(t.Context(), "tcp", addr)
	if err != nil {
		needs.Missing(t, "this system has only one loopback address: %v", err)
	}
	defer conn.Close()
	if _, err := fmt.Fprint(conn, request); err != nil {
		t.Fatal(err)
	}
	r, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		t.Fatalf("%q: %v", request, err)
	}
	defer r.Body.Close()
	return fmt.Sprint(r.StatusCode, " ", r.Header.Get("Location"))
}

// TestClientTLSReload checks that the client port reloads its certificates and client CA under load without
// failing a request. Invalid files are logged and ignored.
func TestClientTLSReload(t *testing.T) {
	t.Parallel()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, "ok") }))
	t.Cleanup(server.Close)
	ca, clients := e2e.NewCA(t), e2e.NewCA(t)
	cert, key := ca.Pair("server", "first.example")
	var log e2e.LogBuffer
	c := nodetest.Start(t, 1, func(cfg *nodetest.Config) {
		cfg.Listen, cfg.Logger = "127.0.0.1:0", log.Logger()
		cfg.TLSCert, cfg.TLSKey, cfg.ClientCA = []string{cert}, []string{key}, clients.File
	})
	c.Deploy(strings.ReplaceAll(e2e.Swagger("live", "Live", "ok", ""), "http://127.0.0.1:1", server.URL))
	addr := c.Nodes[0].ProxyAddr()
	shown := func() string {
		conn, err := tls.Dial("tcp", addr, &tls.Config{RootCAs: ca.Pool})
		if err != nil {
			return err.Error()
		}
		defer conn.Close()
		return conn.ConnectionState().PeerCertificates[0].Subject.CommonName
	}
	if got := shown(); got != "first.example" {
		t.Fatalf("shown %s", got)
	}
	stop := make(chan struct{})
	var calls atomic.Int64
	var wg sync.WaitGroup
	for i := range 4 {
		wg.Go(func() {
			client := &http.Client{Timeout: nodetest.Timeout, Transport: &http.Transport{DisableKeepAlives: i%2 == 0, TLSClientConfig: &tls.Config{RootCAs: ca.Pool}}}
			defer client.CloseIdleConnections()
			for {
				select {
				case <-stop:
					return
				default:
				}
				resp, err := client.Get("https://" + addr + "/live/x")
				if err != nil {
					t.Errorf("a request failed: %v", err)
					return
				}
				_, err = io.Copy(io.Discard, resp.Body)
				resp.Body.Close()
				if err != nil || resp.StatusCode != 200 {
					t.Errorf("got %d, %v", resp.StatusCode, err)
				}
				calls.Add(1)
			}
		})
	}
	ca.Pair("server", "second.example") // without a signal
	poll.Until(t, "the second certificate is shown", func() error { return poll.Equal(shown(), "second.example") })
	for i := range 10 {
		name := fmt.Sprintf("n%d.example", i)
		ca.Pair("server", name)
		if err := c.Nodes[0].Reload(); err != nil || shown() != name {
			t.Errorf("reloaded: %v, shown %s, want %s", err, shown(), name)
		}
	}
	_, other := ca.Pair("other", "other.example")
	for _, broken := range []struct{ path, content, want string }{
		{cert, "no PEM", "--tls-cert " + cert + ", --tls-key " + key + ": "},
		{key, string(mustRead(t, other)), "--tls-cert " + cert + ", --tls-key " + key + ": "},
		{key, "", "--tls-cert " + cert + ", --tls-key " + key + ": "},
		{clients.File, "no PEM", "--client-ca " + clients.File + ": contains no PEM certificate"},
	} {
		good := mustRead(t, broken.path)
		e2e.ReplaceFile(t, broken.path, broken.content)
		if err := c.Nodes[0].Reload(); err == nil || !strings.Contains(err.Error(), broken.want) {
			t.Errorf("reloaded: %v, want %s", err, broken.want)
		}
		if !strings.Contains(log.String(), "cannot reload a file; keeping the previous contents") || shown() != "n9.example" {
			t.Errorf("shown %s; log\n%s", shown(), log.String())
		}
		e2e.ReplaceFile(t, broken.path, string(good))
	}
	before := calls.Load()
	poll.Until(t, "requests continue", func() error { return poll.That(calls.Load() > before+100 || t.Failed(), calls.Load()) })
	close(stop)
	wg.Wait()

	// A client certificate is only accepted while its CA is trusted.
	mine, mineKey := clients.Pair("me", "me")
	pair, err := tls.LoadX509KeyPair(mine, mineKey)
	if err != nil {
		t.Fatal(err)
	}
	cache := tls.NewLRUClientSessionCache(1)
	get := func() error {
		client := &http.Client{Timeout: nodetest.Timeout, Transport: &http.Transport{
			DisableKeepAlives: true, TLSClientConfig: &tls.Config{RootCAs: ca.Pool, Certificates: []tls.Certificate{pair}, ClientSessionCache: cache,
				GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &pair, nil }},
		}}
		resp, err := client.Get("https://" + addr + "/live/x")
		if err == nil {
			_, err = io.Copy(io.Discard, resp.Body)
			resp.Body.Close()
		}
		return err
	}
	for range 2 {
		if err := get(); err != nil {
			t.Errorf("with a certificate: %v", err)
		}
	}
	e2e.ReplaceFile(t, clients.File, string(mustRead(t, ca.File)))
	if err := c.Nodes[0].Reload(); err != nil {
		t.Fatal(err)
	}
	if err := get(); err == nil {
		t.Error("a certificate of a CA that is trusted no more was good, by a ticket of before")
	}
}

func mustRead(t *testing.T, path string) []byte {
	t.Helper()
	raw, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return raw
}

// TestClientTLSFiles checks that invalid files prevent startup with an error that names the flag.
func TestClientTLSFiles(t *testing.T) {
	t.Parallel()
	ca := e2e.NewCA(t)
	cert, key := ca.Pair("a", "a.example")
	_, otherKey := ca.Pair("b", "b.example")
	open := filepath.Join(ca.Dir, "open.key")
	if err := os.WriteFile(open, mustRead(t, key), 0o644); err != nil {
		t.Fatal(err)
	}
	if err := os.Chmod(open, 0o644); err != nil {
		t.Fatal(err)
	}
	for name, c := range map[string]struct {
		certs, keys []string
		ca, want    string
	}{
		"good":                 {[]string{cert, cert}, []string{key, key}, ca.File, ""},
		"no certificate":       {[]string{"/nowhere"}, []string{key}, "", "--tls-cert /nowhere: no such file or directory"},
		"no key":               {[]string{cert}, []string{"/nowhere"}, "", "--tls-key /nowhere: no such file or directory"},
		"key of another":       {[]string{cert}, []string{otherKey}, "", "--tls-cert " + cert + ", --tls-key " + otherKey + ": tls: private key does not match public key"},
		"second is mismatched": {[]string{cert, cert}, []string{key, otherKey}, "", "--tls-cert " + cert + ", --tls-key " + otherKey + ": "},
		"swapped":              {[]string{key}, []string{cert}, "", "--tls-cert " + key + ", --tls-key " + cert + ": "},
		"key for everybody":    {[]string{cert}, []string{open}, "", "--tls-key " + open + ": is readable or writable by every user on this machine (mode 0644): run chmod o-rw " + open},
		"no CA":                {[]string{cert}, []string{key}, "/nowhere", "--client-ca /nowhere: no such file or directory"},
		"CA is not a PEM file": {[]string{cert}, []string{key}, key, "--client-ca " + key + ": contains no PEM certificate"},
	} {
		cfg := e2e.MinimalConfig()
		cfg.TLSCert, cfg.TLSKey, cfg.ClientCA = c.certs, c.keys, c.ca
		err := node.Check(&cfg)
		if (err == nil) != (c.want == "") || err != nil && !strings.HasPrefix(err.Error(), c.want) {
			t.Errorf("%s: %v, want %s", name, err, c.want)
		}
	}
}

// TestClientTLSVersions checks that the port accepts TLS 1.2 and 1.3 but not 1.1, prefers HTTP/2, and rejects
// clients that offer only unknown protocols.
func TestClientTLSVersions(t *testing.T) {
	t.Parallel()
	ca := e2e.NewCA(t)
	cert, key := ca.Pair("a", "a.example")
	c := nodetest.Start(t, 1, func(cfg *nodetest.Config) {
		cfg.Listen, cfg.TLSCert, cfg.TLSKey = "127.0.0.1:0", []string{cert}, []string{key}
	})
	for version, want := range map[uint16]bool{tls.VersionTLS10: false, tls.VersionTLS11: false, tls.VersionTLS12: true, tls.VersionTLS13: true} {
		for protocols, chosen := range map[string]string{"": "", "http/1.1": "http/1.1", "h2,http/1.1": "h2", "http/1.1,h2": "h2", "h2": "h2", "spdy/3": "refused"} {
			cfg := &tls.Config{RootCAs: ca.Pool, MinVersion: version, MaxVersion: version}
			if protocols != "" {
				cfg.NextProtos = strings.Split(protocols, ",")
			}
			conn, err := tls.Dial("tcp", c.Nodes[0].ProxyAddr(), cfg)
			if ok := want && chosen != "refused"; (err == nil) != ok {
				t.Errorf("version %x, protocols %q: %v", version, protocols, err)
			}
			if err == nil {
				if got := conn.ConnectionState().NegotiatedProtocol; got != chosen {
					t.Errorf("protocols %q: %q, want %q", protocols, got, chosen)
				}
				conn.Close()
			}
		}
	}
}

// TestRealClients checks that curl, Python and Node work over TLS with a host name, a client certificate, a
// large body and connection reuse.
func TestRealClients(t *testing.T) {
	t.Parallel()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		n, err := io.Copy(io.Discard, r.Body)
		fmt.Fprintf(w, "%s %d %v %s", r.Method, n, err, r.Header.Get("X-Forwarded-Proto"))
	}))
	t.Cleanup(server.Close)
	ca := e2e.NewCA(t)
	first, firstKey := ca.Pair("first", "first.example")
	second, secondKey := ca.Pair("second", "second.example")
	mine, mineKey := ca.Pair("mine", "me")
	c := nodetest.Start(t, 1, func(cfg *nodetest.Config) {
		cfg.TLSCert, cfg.TLSKey, cfg.ClientCA = []string{first, second}, []string{firstKey, secondKey}, ca.File
	})
	c.Deploy(fmt.Sprintf(`{"swagger":"2.0","info":{"title":"e"},"basePath":"/e","schemes":["https"],"paths":{"/x":{"get":{},"post":{}}},`+
		`"x-toastcloud-apigw":{"plugins":{"HTTP_PROXY":{"url":%q}}}}`, server.URL))
	_, port, err := net.SplitHostPort(c.Nodes[0].ProxyAddr())
	if err != nil {
		t.Fatal(err)
	}
	host, _, _ := net.SplitHostPort(c.Nodes[0].ProxyAddr())
	body := filepath.Join(t.TempDir(), "body")
	if err := os.WriteFile(body, make([]byte, 1<<20), 0o600); err != nil {
		t.Fatal(err)
	}
	const want = "POST 1048576 <nil> https\nGET 0 <nil> https\n"
	// Each client sends a POST with the body and a GET on one connection.
	url := "https://second.example:" + port + "/e/x"
	for program, args := range map[string][]string{
		"curl": {"-sS", "--http1.1", "--resolve", "second.example:" + port + ":" + host, "--cacert", ca.File, "--cert", mine, "--key", mineKey, "-w", "\n",
			"--data-binary", "@" + body, url, "--next",
			"-sS", "--resolve", "second.example:" + port + ":" + host, "--cacert", ca.File, "--cert", mine, "--key", mineKey, "-w", "\n", url},
		"python3": {"-c", `
import http.client, ssl, sys
host, port, ca, cert, key, body = sys.argv[1:]
ctx = ssl.create_default_context(cafile=ca)
ctx.load_cert_chain(cert, key)
class Conn(http.client.HTTPSConnection):
    def connect(self):
        http.client.HTTPConnection.connect(self)
        self.sock = ctx.wrap_socket(self.sock, server_hostname="second.example")
c = Conn(host, int(port), timeout=60)
for method, data in ("POST", open(body, "rb").read()), ("GET", None):
    c.request(method, "/e/x", data)
    print(c.getresponse().read().decode())
`, host, port, ca.File, mine, mineKey, body},
		"node": {"-e", `
const https = require("https"), fs = require("fs");
const [host, port, ca, cert, key, body] = process.argv.slice(1);
const agent = new https.Agent({keepAlive: true, maxSockets: 1});
function call(method, data, then) {
  const req = https.request({host, port, path: "/e/x", method, agent, servername: "second.example",
    ca: fs.readFileSync(ca), cert: fs.readFileSync(cert), key: fs.readFileSync(key)}, res => {
    let text = ""; res.on("data", d => text += d); res.on("end", () => { console.log(text); then(); });
  });
  req.on("error", e => { console.error(e); process.exit(1); });
  req.end(data);
}
call("POST", fs.readFileSync(body), () => call("GET", undefined, () => process.exit(0)));
`, host, port, ca.File, mine, mineKey, body},
	} {
		t.Run(program, func(t *testing.T) {
			path := needs.Tool(t, program)
			cmd := exec.CommandContext(t.Context(), path, args...)
			cmd.Env = append(os.Environ(), "no_proxy=*", "NO_PROXY=*")
			out, err := cmd.CombinedOutput()
			if err != nil || string(out) != want {
				t.Errorf("%v: %q, want %q", err, out, want)
			}
		})
	}
}

// TestTrustedProxiesOfNode checks the settings for the client's address, the PROXY header and requiring HTTPS.
func TestTrustedProxiesOfNode(t *testing.T) {
	t.Parallel()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { _, _ = io.WriteString(w, r.Header.Get("Forwarded")) }))
	t.Cleanup(server.Close)
	c := nodetest.Start(t, 1, func(cfg *nodetest.Config) {
		cfg.TrustedProxies, cfg.DataPlane.ProxyProtocol, cfg.DataPlane.RequireHTTPS = []string{"127.0.0.0/8", "198.51.100.7"}, true, true
	})
	c.Deploy(fmt.Sprintf(`{"swagger":"2.0","info":{"title":"e"},"basePath":"/e","schemes":["https"],"paths":{"/x":{"get":{}}},`+
		`"x-toastcloud-apigw":{"plugins":{"HTTP_PROXY":{"url":%q}}}}`, server.URL))
	for _, tc := range []struct{ header, want string }{
		{"PROXY TCP4 198.51.100.7 127.0.0.1 1 2\r\n", "for=192.0.2.1;host=h;proto=https"},
		{"PROXY TCP4 198.51.100.8 127.0.0.1 1 2\r\n", `"resultCode":40301`},
		{"PROXY UNKNOWN\r\n", "for=192.0.2.1;host=h;proto=https"},
		{"", ""},
	} {
		conn, err := net.Dial("tcp", c.Nodes[0].ProxyAddr())
		if err != nil {
			t.Fatal(err)
		}
		_ = conn.SetDeadline(time.Now().Add(nodetest.Timeout))
		_, _ = io.WriteString(conn, tc.header+"GET /e/x HTTP/1.1\r\nHost: h\r\nConnection: close\r\nX-Forwarded-Proto: https\r\nX-Forwarded-For: 192.0.2.1\r\n\r\n")
		got, _ := io.ReadAll(conn)
		if !strings.Contains(string(got), tc.want) || tc.want == "" && len(got) > 0 {
			t.Errorf("%q: got %q, want %s", tc.header, got, tc.want)
		}
		conn.Close()
	}
}

// TestUpstreamCA checks that a backend with a private CA is reachable only with --upstream-ca.
func TestUpstreamCA(t *testing.T) {
	t.Parallel()
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_, _ = w.Write([]byte("private"))
	}))
	t.Cleanup(server.Close)
	file := filepath.Join(t.TempDir(), "ca.pem")
	roots := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})
	if err := os.WriteFile(file, roots, 0o600); err != nil {
		t.Fatal(err)
	}
	for ca, want := range map[string]int{file: http.StatusOK, "": http.StatusBadGateway} {
		c := nodetest.Start(t, 1, func(cfg *nodetest.Config) { cfg.UpstreamCA = ca })
		c.Deploy(fmt.Sprintf(`{"swagger":"2.0","info":{"title":"s"},"basePath":"/s","schemes":["https"],"paths":{"/x":{"get":{}}},`+
			`"x-toastcloud-apigw":{"plugins":{"HTTP_PROXY":{"url":%q}}}}`, server.URL))
		got := e2e.Call(t, e2e.Client, http.MethodGet, c.Nodes[0].ProxyAddr(), "/s/x", "")
		if got.Status != want || want == http.StatusOK && got.Body != "private" {
			t.Errorf("--upstream-ca %q: %v, want %d", ca, got, want)
		}
	}
}
