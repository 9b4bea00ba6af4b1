package http1

import (
	"bufio"
	"bytes"
	"cmp"
	"net/http"
	"net/url"
	"strings"
	"testing"

	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/proxy/header"
	"github.com/tollgate/tollgate/proxy/httpreq"
	"github.com/tollgate/tollgate/proxy/internal/httpsyntax"
)

// reader reads request heads like the gateway does: all heads use the same memory.
type reader struct {
	head    httpreq.Head
	request httpreq.Request
	manner  connOptions
}

func (r *reader) read(text string, maxFields int) (err error) {
	r.request.Reset()
	r.head.Reset()
	if r.manner, err = readHead([]byte(text), &r.head, maxFields); err == nil {
		err = r.request.Check(&r.head, maxFields)
	}
	return err
}

// TestReadHead: readHead finds what a head says about the request and about its connection.
func TestReadHead(t *testing.T) {
	const text = "POST /k HTTP/1.0\r\nhost: [::1]:80\r\nX-A:  v \t\r\ncontent-LENGTH: 3\r\nConnection: x-a , close,\r\nEmpty:\r\nX-Tc-Timestamp: 1\r\nexpect: 100-Continue\r\n\r\n"
	var r reader
	for range 2 { // reused
		if err := r.read(text, 7); err != nil {
			t.Fatal(err)
		}
		in := &r.request
		if in.Method != "POST" || string(in.Host) != "[::1]:80" || !in.Framed || !r.manner.closes || r.manner.expectsContinue || len(in.Fields) != 7 {
			t.Errorf("read %+v, %+v", in, r.manner)
		}
		if v, ok := in.Fields.First(header.Timestamp); !ok || string(v) != "1" {
			t.Errorf("timestamp %q", v)
		}
		if _, ok := in.Fields.First(header.Authorization); ok {
			t.Error("found what is not there")
		}
		if got := string(in.Fields.AppendEndToEnd(nil, 0)); got != "Empty: \r\nX-Tc-Timestamp: 1\r\n" {
			t.Errorf("goes on as %q", got)
		}
	}
	if err := r.read(text, 6); err != apierror.HeaderTooLarge {
		t.Errorf("one field too many: %v", err)
	}
	for text, want := range map[string]struct {
		connOptions
		upgrade, announced string
	}{
		"GET /k HTTP/1.1\r\nHost: h\r\n\r\n":                                                        {},
		"GET /k HTTP/1.0\r\n\r\n":                                                                   {connOptions: connOptions{closes: true}},
		"GET /k HTTP/1.0\r\nConnection: keep-alive\r\n\r\n":                                         {},
		"POST /k HTTP/1.1\r\nHost: h\r\nContent-Length: 1\r\nExpect: 100-continue\r\n\r\n":          {connOptions: connOptions{expectsContinue: true}},
		"GET /k HTTP/1.1\r\nHost: h\r\nTE: gzip, trailers\r\nTrailer: X-A\r\n\r\n":                  {connOptions: connOptions{trailers: true}},
		"GET /k HTTP/1.1\r\nHost: h\r\nConnection: Upgrade\r\nUpgrade: h2c, websocket\r\n\r\n":      {upgrade: "websocket"},
		"GET /k HTTP/1.1\r\nHost: h\r\nUpgrade: websocket\r\n\r\n":                                  {},
		"POST /k HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: chunked\r\nTrailer: X-A, X_B, y\r\n\r\n": {announced: "X-A y "},
	} {
		if err := r.read(text, 7); err != nil {
			t.Errorf("%q: %v", text, err)
		}
		announced := ""
		for _, f := range r.request.Announced {
			announced += string(f.Name) + " "
		}
		if r.manner != want.connOptions || string(r.request.Upgrade) != want.upgrade || announced != want.announced {
			t.Errorf("%q: %+v, upgrade %q, announced %q", text, r.manner, r.request.Upgrade, announced)
		}
	}
}

// TestAllocations: reading and checking a request head allocates nothing.
func TestAllocations(t *testing.T) {
	const fields = " HTTP/1.1\r\nHost: gateway.example.com\r\nUser-Agent: curl\r\nAccept: */*\r\nX-A-Rather-Long-Name-Of-A-Header: 1\r\nConnection: keep-alive, x-y\r\nX-Y: 1\r\n\r\n"
	var r reader
	for target, ok := range map[string]bool{"/key/members/%ea%b0%80?a=1": true, "/key/..": false} {
		text := []byte("GET " + target + fields)
		if n := testing.AllocsPerRun(100, func() {
			r.head.Reset()
			r.request.Reset()
			_, err := readHead(text, &r.head, 100)
			if err == nil {
				err = r.request.Check(&r.head, 100)
			}
			if (err == nil) != ok {
				t.Fatal(err)
			}
		}); n != 0 {
			t.Errorf("%s: %v allocations", target, n)
		}
	}
}

func BenchmarkReadHead(b *testing.B) {
	text := []byte("GET /key/members/1?a=1 HTTP/1.1\r\nHost: gateway.example.com\r\nUser-Agent: curl/8.5.0\r\nAccept: */*\r\nAccept-Encoding: gzip\r\nCookie: a=1; b=2\r\nConnection: keep-alive\r\nX-Request-Id: 0123456789abcdef\r\n\r\n")
	var r reader
	b.ReportAllocs()
	for b.Loop() {
		r.head.Reset()
		if _, err := readHead(text, &r.head, 100); err != nil {
			b.Fatal(err)
		}
		if err := r.request.Check(&r.head, 100); err != nil {
			b.Fatal(err)
		}
	}
}

// corpus contains whole requests: valid requests for the fuzzer to change, and each kind of invalid
// request.
var corpus = []string{
	"GET /test/a?b=c HTTP/1.1\r\nHost: h\r\n\r\n",
	"POST /test/%61/%ea%b0%80;x=1?%zz HTTP/1.1\r\nHost: [::1]:80\r\nContent-Length: 3\r\nConnection: x, close\r\nX: y\r\n\r\nabc",
	"PUT /test HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: chunked\r\n\r\n3;a=b\r\nabc\r\n0\r\nT: x\r\n\r\n",
	"GET / HTTP/1.0\r\n\r\n",
	"\r\nDELETE /a/..%3bx/b HTTP/1.1\r\nhost: h\r\n\r\n",
	"GET http://u:p@h/ HTTP/1.1\r\nHost: h\r\n\r\n",
	"GET //evil.com/%2e%2e/ HTTP/1.1\r\nHost: u@h\r\n\r\n",
	"POST /a HTTP/1.1\r\nHost: h\r\nContent-Length: 3\r\nTransfer-Encoding: chunked\r\n\r\nabc",
	"POST /a HTTP/1.1\r\nHost: h\r\nX: a\r\n Transfer-Encoding: chunked\r\n\r\n",
	"GET /a HTTP/1.1\r\nHost: h\r\nX: 1\n\nGET /b HTTP/1.1\r\n\r\n",
	"GET /a HTTP/1.1\nHost: h\r\nContent Length: 3\r\nX_Y: 1\r\n\r\n",
	"GET /a HTTP/1.1\r\nHost: h\r\nAuthorization: a\r\nauthorization: b\r\nConnection: Authorization\r\n\r\n",
	"GET /a%c0%ae/\\ HTTP/1.1\r\nHost: h:99999\r\nExpect: x\r\nContent-Length: 03\r\n\r\n",
	"GET http://h HTTP/1.1\r\nHost: h\r\n\r\n",
}

// FuzzRead reads request heads from any bytes. net/http reads the same bytes. If the gate accepts a
// request, both must agree on the target, the host, every header field, the length of the body, and
// the end of the head.
func FuzzRead(f *testing.F) {
	for _, s := range corpus {
		f.Add([]byte(s))
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		var h scanner
		end, err := h.scan(data)
		if one := scanByteByByte(data); one != end {
			t.Fatalf("%q: the head ends at %d, read byte by byte at %d", data, end, one)
		}
		if end == 0 || err != nil {
			return
		}
		var our reader
		if our.read(string(data[h.start:end]), 200) != nil {
			return
		}
		r, target := &our.request, our.head.Target
		body := bytes.NewReader(data[h.start:])
		buffered := bufio.NewReader(body)
		req, err := http.ReadRequest(buffered)
		if err != nil {
			t.Fatalf("net/http rejects %q: %v", data, err)
		}
		if left := len(data) - end; body.Len()+buffered.Buffered() != left {
			t.Fatalf("%q: net/http leaves %d bytes behind the head, we %d", data, body.Len()+buffered.Buffered(), left)
		}
		if string(target) != req.RequestURI || req.Method != r.Method {
			t.Fatalf("%q: net/http reads %s %q, we %s %q", data, req.Method, req.RequestURI, r.Method, target)
		}
		// In a target in absolute form, the host may be spelled differently than in the Host field.
		// The gate allows this.
		if req.Host != string(r.Host) && bytes.HasPrefix(target, []byte("/")) {
			t.Fatalf("%q: net/http reads host %q, we %q", data, req.Host, r.Host)
		}
		if !r.Asterisk {
			checkPathAgainst(t, r, req.URL)
		}
		checkFieldsAgainst(t, r.Fields, req)
		if req.ContentLength != r.Length {
			t.Fatalf("%q: net/http reads length %d, we %d", data, req.ContentLength, r.Length)
		}
	})
}

// scanByteByByte returns the end of a head that arrives one byte at a time.
func scanByteByByte(data []byte) int {
	var h scanner
	for i := range data {
		if end, err := h.scan(data[:i+1]); end > 0 || err != nil {
			return end
		}
	}
	return 0
}

// checkPathAgainst: Route is the path that net/http decodes, and has no dot segments. The path that
// we match needs no further decoding.
func checkPathAgainst(t *testing.T, r *httpreq.Request, u *url.URL) {
	t.Helper()
	path := cmp.Or(u.Path, "/") // an absolute target may have an empty path (RFC 9110, section 4.2.3)
	if path != string(r.Route) {
		t.Fatalf("%q: net/http reads path %q, we %q", r.Target, path, r.Route)
	}
	for _, s := range strings.Split(path, "/") {
		s, _, _ = strings.Cut(s, ";")
		if s == "." || s == ".." {
			t.Fatalf("%q: a dot segment got through", r.Target)
		}
	}
	if strings.ContainsAny(path, "\\\x00\r\n") {
		t.Fatalf("%q: a control character or backslash got through", r.Target)
	}
	if want := "?" + u.RawQuery; len(r.Query) > 0 && string(r.Query) != want {
		t.Fatalf("%q: net/http reads query %q, we %q", r.Target, u.RawQuery, r.Query)
	}
}

// checkFieldsAgainst: net/http finds the same names and values. net/http removes Host,
// Transfer-Encoding and Trailer from its header, so these fields are not compared.
func checkFieldsAgainst(t *testing.T, fields header.List, req *http.Request) {
	t.Helper()
	ours := http.Header{}
	for _, f := range fields {
		name := http.CanonicalHeaderKey(string(f.Name))
		if name != "Host" && name != "Transfer-Encoding" && name != "Trailer" {
			ours[name] = append(ours[name], string(f.Value))
		}
	}
	theirs := req.Header.Clone()
	theirs.Del("Trailer")
	if theirs.Get("Pragma") == "no-cache" && ours.Get("Cache-Control") == "" {
		theirs.Del("Cache-Control") // net/http adds this field
	}
	if len(ours) != len(theirs) {
		t.Fatalf("net/http reads %q, we %q", theirs, ours)
	}
	for name, values := range ours {
		if strings.Join(values, "\n") != strings.Join(theirs[name], "\n") {
			t.Fatalf("%s: net/http reads %q, we %q", name, theirs[name], values)
		}
	}
}

// TestRejectedHeads: the gateway refuses invalid heads itself, and does not rely on fasthttp.
func TestRejectedHeads(t *testing.T) {
	for block, want := range map[string]string{
		"X: 1\r\n Y: 2\r\n\r\n":      string(httpsyntax.Folded),
		"X: 1\n\r\n":                 string(httpsyntax.BareLF),
		"\nX: 1\r\n\r\n":             string(httpsyntax.BareLF),
		"X: 1":                       string(httpsyntax.BareLF),
		"X : 1\r\n\r\n":              "header name is not a token",
		": 1\r\n\r\n":                "header name is not a token",
		"X\r\n\r\n":                  "header name is not a token",
		"X: \x00\r\n\r\n":            string(httpsyntax.BadValue),
		"X: a\rb\r\n\r\n":            string(httpsyntax.BadValue),
		"Host: h\r\nHost: h\r\n\r\n": "header twice",
		"Content-Length: 1\r\nContent-Length: 1\r\n\r\n":          "header twice",
		"Content-Length: +1\r\n\r\n":                              string(httpsyntax.BadFraming),
		"Content-Length: \r\n\r\n":                                string(httpsyntax.BadFraming),
		"Transfer-Encoding: gzip\r\n\r\n":                         string(httpsyntax.BadFraming),
		"Transfer-Encoding: chunked\r\nContent-Length: 0\r\n\r\n": string(httpsyntax.BadFraming),
		"Expect: 200\r\n\r\n":                                     "Unknown expectation",
		"Connection: Host\r\n\r\n":                                "Connection names a header",
	} {
		var r reader
		if err := r.read("GET / HTTP/1.1\r\n"+block, 10); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v, want %v", block, err, want)
		}
	}
}
