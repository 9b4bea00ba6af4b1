package upstream

import (
	"bufio"
	"bytes"
	"errors"
	"io"
	"net"
	"net/http"
	"net/netip"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/tollgate/tollgate/proxy/httpreq"
	"github.com/tollgate/tollgate/proxy/internal/httpsyntax"
	"github.com/tollgate/tollgate/proxy/route/vhost"
)

// TestURL checks what New makes of the backend's URL.
func TestURL(t *testing.T) {
	for _, tc := range []struct{ url, host, addr, base string }{
		{"http://h", "h", "h:80", ""},
		{"http://h/", "h", "h:80", ""},
		{"http://h:8080/a/b/", "h:8080", "h:8080", "/a/b"},
		{"https://h", "h", "h:443", ""},
		{"HTTPS://h:444/a%20b", "h:444", "h:444", "/a%20b"},
		{"http://[::1]:81/", "[::1]:81", "[::1]:81", ""},
		{"http://[::1]", "[::1]", "[::1]:80", ""},
		{"http://h/a//", "h", "h:80", "/a"},
	} {
		s, err := New(tc.url, Config{})
		if err != nil {
			t.Errorf("%s: %v", tc.url, err)
			continue
		}
		addr := net.JoinHostPort(s.resolver.host, strconv.Itoa(s.port))
		if s.host != tc.host || addr != tc.addr || s.base != tc.base || (s.tls != nil) != strings.HasPrefix(strings.ToLower(tc.url), "https") {
			t.Errorf("%s: host %q addr %q base %q", tc.url, s.host, addr, s.base)
		}
		if s.tls != nil && s.tls.ServerName != "h" {
			t.Errorf("%s: TLS name %q", tc.url, s.tls.ServerName)
		}
	}
	for _, url := range []string{"", "h", "h:80", "//h", "ftp://h", "http://", "http:///a", "http://:80", "http://u@h", "http://h?a", "http://h#a", "http://h:x", "http://h/%zz"} {
		if _, err := New(url, Config{}); err == nil {
			t.Errorf("%q was accepted", url)
		}
	}
}

// FuzzAppendHead: a request that package gate accepts is exactly one request for the backend too.
// Target and body are the same. Fields that must not reach the backend are missing.
func FuzzAppendHead(f *testing.F) {
	f.Add("GET", "/key/a?b", "Host: h\r\nX: y\r\n\r\n", []byte(nil))
	f.Add("POST", "/key//%61;b/c?%zz&&", "Host: h:1\r\nConnection: X-Y, close\r\nX-Y: 1\r\nTransfer-Encoding: chunked\r\nCookie: a; b\r\n\r\n", []byte("abc"))
	f.Add("PUT", "/key", "X-Forwarded-For: 1\r\nExpect: 100-continue\r\nContent-Length: 5\r\nProxy: x\r\n\r\n", []byte("GET /evil HTTP/1.1\r\nHost: h\r\n\r\n"))
	f.Fuzz(func(t *testing.T, method, target, block string, body []byte) {
		var in httpreq.Request
		fields, _, err := httpsyntax.Fields(nil, []byte(block), 200)
		if err != nil {
			return
		}
		length, err := httpsyntax.BodyLength(fields)
		if err != nil || in.Check(&httpreq.Head{Method: []byte(method), Target: []byte(target), Fields: fields, Length: length}, 200) != nil {
			return
		}
		var apis vhost.Table[bool]
		apis.SetKey("key", true)
		if found, ok, _ := apis.Find(in.Host, in.Path, in.Route); ok {
			in.Mount(found.Path, found.Route)
		}
		out := Request{
			Method: in.Method, Path: in.Path, Query: in.Query, Fields: in.Fields,
			Forwarded: Forwarded{Client: []byte("2001:db8::1"), Peer: []byte("192.0.2.1"), Scheme: "http", Host: in.Host, Mounted: in.Mounted}, Body: [][]byte{body}, Framed: in.Framed,
		}
		wire := append(out.appendHead(nil, "server:80", "/base"), body...)
		r := bufio.NewReader(bytes.NewReader(wire))
		req, err := http.ReadRequest(r)
		if err != nil {
			t.Fatalf("%q: %v", wire, err)
		}
		if want := "/base" + string(in.Path) + string(in.Query); req.RequestURI != want || req.Method != in.Method || req.Host != "server:80" {
			t.Fatalf("%q: read as %s %s of %s", wire, req.Method, req.RequestURI, req.Host)
		}
		if got, err := io.ReadAll(req.Body); err != nil || !bytes.Equal(got, body) {
			t.Fatalf("%q: body %q, %v", wire, got, err)
		}
		if _, err := r.ReadByte(); err != io.EOF {
			t.Fatalf("%q: more than one request", wire)
		}
		if got := req.Header["X-Forwarded-For"]; len(got) != 1 || got[0] != "192.0.2.1" {
			t.Fatalf("%q: X-Forwarded-For %q", wire, got)
		}
		for _, name := range []string{"Connection", "Te", "Upgrade", "Expect", "Proxy", "X-Real-Ip", "Keep-Alive"} {
			if req.Header.Get(name) != "" {
				t.Fatalf("%q: %s went on", wire, name)
			}
		}
		if got := req.Header["Forwarded"]; len(got) != 1 || !strings.HasPrefix(got[0], `for="[2001:db8::1]"`) {
			t.Fatalf("%q: Forwarded %q", wire, got)
		}
	})
}

// pieces is a Source that returns the bytes of left in pieces of at most size bytes.
type pieces struct {
	left   []byte
	size   int
	err    error // returned at the end, in place of io.EOF
	joined bool  // the end comes together with the last piece
	closed bool
}

func (p *pieces) Next() ([]byte, error) {
	if len(p.left) == 0 {
		return nil, p.err
	}
	next := p.left[:min(p.size, len(p.left))]
	p.left = p.left[len(next):]
	if len(p.left) == 0 && p.joined {
		return next, p.err
	}
	return next, nil
}

func (p *pieces) Trailers() []byte { return nil }
func (p *pieces) Stop()            {}
func (p *pieces) Close()           { p.closed = true }

// FuzzUpload: net/http reads the same body that the Source returned, with Content-Length and with
// chunks, and with pieces of any size. If the Source fails, net/http must not see a complete
// message.
func FuzzUpload(f *testing.F) {
	f.Add([]byte("hello"), byte(2), true, true, false)
	f.Add([]byte("hello"), byte(9), false, false, false)
	f.Add([]byte("0\r\n\r\n"), byte(1), true, false, true)
	f.Add([]byte{}, byte(1), true, true, false)
	f.Fuzz(func(t *testing.T, body []byte, size byte, chunked, joined, breaks bool) {
		src := &pieces{left: body, size: max(1, int(size)), err: io.EOF, joined: joined}
		if breaks {
			src.err = errors.New("broken off")
		}
		s, err := New("http://h", Config{MaxConns: 2, Timeout: time.Minute})
		if err != nil {
			t.Fatal(err)
		}
		near, far := net.Pipe()
		defer far.Close()
		req := &Request{Method: "POST", Path: []byte("/"), Coming: src, Length: int64(len(body))}
		if breaks && !chunked {
			req.Length++ // one byte more than the Source returns
		}
		if chunked {
			req.Length = -1
		}
		req.head = req.appendHead(nil, "h", "")
		if err := s.uploads.enter(time.Now()); err != nil {
			t.Fatal(err)
		}
		u := s.startUpload(newConn(near, netip.Addr{}), req, time.Time{})
		got, err := http.ReadRequest(bufio.NewReader(far))
		var read []byte
		if err == nil {
			read, err = io.ReadAll(got.Body)
		}
		if !breaks && (err != nil || !bytes.Equal(read, body)) || breaks && err == nil {
			t.Errorf("%q in pieces of %d, chunked %v, joined %v, breaks %v: read %q, %v", body, size, chunked, joined, breaks, read, err)
		}
		_ = near.Close()
		<-u.done
		if !src.closed || len(s.uploads) != 0 || (u.sourceError() != nil) != breaks {
			t.Errorf("closed %v, %d slots taken, cut %v", src.closed, len(s.uploads), u.sourceError())
		}
	})
}
