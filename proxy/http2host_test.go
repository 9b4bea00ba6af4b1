package proxy

import (
	"bytes"
	"io"
	"net"
	"testing"
	"time"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
)

// TestHTTP2Host: Host may stand beside :authority or in its place (RFC 9113 8.3.1), as HAProxy
// sends it. Two hosts that differ are refused.
func TestHTTP2Host(t *testing.T) {
	t.Parallel()
	up := startRecorder(t, says(ok200))
	g := startGateway(t, func(c *Config) { c.H2C = true }, domainOf("k", up.url(), everything...))
	for _, tc := range []struct {
		authority string
		hosts     []string
		status    string
	}{
		{"api.example", nil, "200"},
		{"", []string{"api.example"}, "200"},
		{"api.example", []string{"api.example"}, "200"},
		{"api.example", []string{"API.example"}, "200"},
		{"api.example", []string{"other.example"}, "400"},
		{"", []string{"api.example", "api.example"}, "400"},
		{"", []string{"api.example", "other.example"}, "400"},
		{"", nil, "400"},
	} {
		c, err := net.Dial("tcp", g.addr)
		if err != nil {
			t.Fatal(err)
		}
		_ = c.SetDeadline(time.Now().Add(timeout))
		_, _ = io.WriteString(c, http2.ClientPreface)
		f := http2.NewFramer(c, c)
		f.ReadMetaHeaders = hpack.NewDecoder(4096, nil)
		_ = f.WriteSettings()
		var block bytes.Buffer
		e := hpack.NewEncoder(&block)
		fields := []hpack.HeaderField{{Name: ":method", Value: "GET"}, {Name: ":scheme", Value: "http"}, {Name: ":path", Value: "/k/a"}}
		if tc.authority != "" {
			fields = append(fields, hpack.HeaderField{Name: ":authority", Value: tc.authority})
		}
		for _, h := range tc.hosts {
			fields = append(fields, hpack.HeaderField{Name: "host", Value: h})
		}
		for _, field := range fields {
			_ = e.WriteField(field) // into memory
		}
		_ = f.WriteHeaders(http2.HeadersFrameParam{StreamID: 1, BlockFragment: block.Bytes(), EndHeaders: true, EndStream: true})
		for status := ""; status == ""; {
			frame, err := f.ReadFrame()
			if err != nil {
				t.Fatalf("%+v: %v", tc, err)
			}
			if response, ok := frame.(*http2.MetaHeadersFrame); ok {
				if status = response.PseudoValue("status"); status != tc.status {
					t.Errorf("%+v: %s", tc, status)
				}
			}
		}
		_ = c.Close()
	}
}
