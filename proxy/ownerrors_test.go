package proxy

import (
	"io"
	"net"
	"net/http"
	"strings"
	"testing"

	"github.com/tollgate/tollgate/store/catalog"
)

// TestHTTP2BackendDoubleSlash: a path that starts with two slashes reaches an HTTP/2 backend unchanged, whichever
// Host the backend gets.
func TestHTTP2BackendDoubleSlash(t *testing.T) {
	t.Parallel()
	url, _ := serveHTTP2(t, nil, func(w http.ResponseWriter, r *http.Request) { _, _ = io.WriteString(w, r.Host+" "+r.RequestURI) })
	for hostHeader, host := range map[string]string{"": strings.TrimPrefix(url, "http://"), catalog.HostOfClient: "h"} {
		d := domainOf("k", url, everything...)
		d.Plugins.HTTPProxy.Protocol, d.Plugins.HTTPProxy.HostHeader = catalog.H2C, hostHeader
		g := startGateway(t, nil, d)
		for _, path := range []string{"//items", "//", "///a%7Cb?x=1", "//other.example/items"} {
			if a := g.get(t, "/k"+path); a.StatusCode != 200 || a.body != host+" "+path {
				t.Errorf("hostHeader %q, %s: %d %q", hostHeader, path, a.StatusCode, a.body)
			}
		}
	}
}

// TestAbandonedUploadIsAborted: when a client leaves in the middle of an upload, the backend's connection is reset.
// After an orderly close, the kernel would keep delivering the buffered body although the slot is free.
func TestAbandonedUploadIsAborted(t *testing.T) {
	t.Parallel()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	slots := newPlaces(t, 1)
	g := startGateway(t, func(c *Config) { c.Places = slots }, limited("http://"+ln.Addr().String(), catalog.HTTP1, everything...))
	for i, body := range []string{
		"Content-Length: 1000000\r\n\r\n" + strings.Repeat("x", 80_000), // streamed, and incomplete
		"Content-Length: 40000\r\n\r\n" + strings.Repeat("x", 40_000),   // complete, but not yet read by the backend
	} {
		client, err := net.Dial("tcp", g.addr)
		if err != nil {
			t.Fatal(err)
		}
		go func() { _, _ = io.WriteString(client, "POST /k/a HTTP/1.1\r\nHost: h\r\n"+body) }()
		backend, err := ln.Accept()
		if err != nil {
			t.Fatal(err)
		}
		defer backend.Close()
		if _, err := backend.Read(make([]byte, 1)); err != nil {
			t.Fatal(err)
		}
		_ = client.(*net.TCPConn).SetLinger(0)
		client.Close()
		eventually(t, "the slot is free", func() bool { return slots.left.Load() == int64(i+1) })
		if n, err := io.Copy(io.Discard, backend); err == nil {
			t.Errorf("upload %d: the backend read %d more bytes and an orderly end, want a reset", i, n)
		}
	}
}
