package ratelimit

import (
	"io"
	"net"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/net/http2"
)

// TestKeepalives pings a connection without calls, as Envoy's connection_keepalive does.
func TestKeepalives(t *testing.T) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server := New(Config{Registerer: prometheus.NewRegistry()}).GRPC(nil)
	go func() { _ = server.Serve(ln) }()
	defer server.Stop()
	conn, err := net.Dial("tcp", ln.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(30 * time.Second))
	_, _ = io.WriteString(conn, http2.ClientPreface) // if a write fails, so does the next read
	frames := http2.NewFramer(conn, conn)
	_ = frames.WriteSettings()
	_ = frames.WritePing(false, [8]byte{})
	for acks := 0; acks < 20; {
		frame, err := frames.ReadFrame()
		if err != nil {
			t.Fatal(err)
		}
		switch f := frame.(type) {
		case *http2.GoAwayFrame:
			t.Fatalf("GOAWAY after %d pings: %s", acks, f.DebugData())
		case *http2.PingFrame:
			acks++
			_ = frames.WritePing(false, [8]byte{})
		}
	}
}
