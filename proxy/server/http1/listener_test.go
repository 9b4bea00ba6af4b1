package http1

import (
	"bytes"
	"io"
	"net"
	"net/netip"
	"strings"
	"testing"

	"github.com/pires/go-proxyproto"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/tollgate/tollgate/proxy/server/clientlimit"
)

// lastGauge is a gauge that looks whether the end of the listener was told too early.
type lastGauge struct {
	prometheus.Gauge
	t *testing.T
	l *listener
}

func (g *lastGauge) Dec() {
	select {
	case <-g.l.allClosed:
		g.t.Error("Shutdown can return while a connection is still counted")
	default:
	}
	g.Gauge.Dec()
}

// TestForgetInOrder: the listener tells its end after the last connection is no longer counted.
func TestForgetInOrder(t *testing.T) {
	count := &lastGauge{Gauge: prometheus.NewGauge(prometheus.GaugeOpts{}), t: t}
	s := &Server{cfg: Config{Clients: clientlimit.New(1, 1), Metrics: Metrics{Connections: count}}}
	count.l = newListener(nil, s)
	near, far := net.Pipe()
	defer far.Close()
	c := count.l.admit(near)
	_ = count.l.Close()
	_ = c.Close()
	<-count.l.allClosed
	if _, conns := s.cfg.Clients.Known(); conns != 0 {
		t.Errorf("%d connections are left", conns)
	}
}

// FuzzProxyHeader: for any input, readHeader ends and reads a limited number of bytes. The next
// Read returns the bytes after the header.
func FuzzProxyHeader(f *testing.F) {
	v2 := string(proxyproto.SIGV2)
	for _, header := range []string{
		"PROXY TCP4 192.0.2.1 198.51.100.1 1 2\r\n", "PROXY TCP6 2001:db8::1 2001:db8::2 1 2\r\n", "PROXY UNKNOWN\r\n", "PROXY TCP4 x\r\n", "",
		v2 + "\x21\x11\x00\x0c\xc0\x00\x02\x01\xc6\x33\x64\x01\x00\x01\x00\x02", v2 + "\x20\x00\x00\x00", v2 + "\x21\x00\x00\x02ab", v2 + "\x31",
	} {
		f.Add([]byte(header+"GET / HTTP/1.1\r\n\r\n"), 3)
	}
	f.Fuzz(func(t *testing.T, data []byte, piece int) {
		if piece < 1 {
			return
		}
		sock := &pieceConn{data: data, piece: piece}
		p := &proxyProtocolConn{Conn: sock}
		addr, err := p.readHeader()
		if err != nil {
			if addr.IsValid() {
				t.Fatalf("%q: %v and %v", data, addr, err)
			}
			if used := len(data) - len(sock.data); used > 16+int(proxyproto.MaxV2HeaderSize)+proxyBuffer {
				t.Fatalf("%d bytes were read before %v", used, err)
			}
			return
		}
		if addr.Is4In6() || addr.Zone() != "" {
			t.Fatalf("%q: %v", data, addr)
		}
		rest, err := io.ReadAll(p)
		if err != nil || !bytes.HasSuffix(data, rest) {
			t.Fatalf("%q: then %q, %v", data, rest, err)
		}
		header := data[:len(data)-len(rest)]
		if bytes.HasPrefix(header, proxyproto.SIGV1) {
			fields := strings.Fields(string(header))
			want, _ := netip.ParseAddr(append(fields, "", "")[2])
			if fields[1] != "UNKNOWN" && addr != want.Unmap() || !bytes.HasSuffix(header, []byte("\r\n")) || len(header) > longestLine {
				t.Fatalf("%q: read as %v", header, addr)
			}
			return
		}
		if !bytes.HasPrefix(header, proxyproto.SIGV2) || len(header) != 16+int(header[14])<<8+int(header[15]) {
			t.Fatalf("%q: took %q for the header", data, header)
		}
	})
}

// pieceConn returns data in pieces, and then io.EOF.
type pieceConn struct {
	net.Conn
	data  []byte
	piece int
}

func (c *pieceConn) Read(p []byte) (int, error) {
	if len(c.data) == 0 {
		return 0, io.EOF
	}
	n := copy(p, c.data[:min(len(c.data), c.piece)])
	c.data = c.data[n:]
	return n, nil
}
