package billing

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/tollgate/tollgate/node/e2e"
	"github.com/tollgate/tollgate/node/nodetest"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

func TestLeavingDoesNotChangeThePrice(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 1, func(cfg *nodetest.Config) { cfg.DataPlane.H2C = true })
	c.Raised()
	n := c.Nodes[0]

	deploy := func(t *testing.T, name string) *e2e.StatusBackend {
		t.Parallel()
		b := e2e.NewStatusBackend(t)
		t.Cleanup(func() { close(b.Release) })
		file := b.API(name, `"concurrency":1,"limits":{"max":9,"per":"24h","statuses":"2xx"}`)
		e2e.Admin(t, n, "POST", "/v1/domains?deploy=true", file).WantStatus(t, 200)
		return b
	}
	arrives := func(t *testing.T, b *e2e.StatusBackend, name string) {
		poll.Until(t, "the request to arrive", func() error { return poll.Equal(len(b.Arrivals(name)), 1) })
	}
	hangUpAfter := func(t *testing.T, b *e2e.StatusBackend, name, request string) {
		conn, err := net.Dial("tcp", n.ProxyAddr())
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		_, _ = io.WriteString(conn, request)
		arrives(t, b, name)
	}

	for status, used := range map[int]uint64{200: 1, 500: 0} {
		t.Run(fmt.Sprint("a hang-up before status ", status), func(t *testing.T) {
			name := fmt.Sprint("gone", status)
			b := deploy(t, name)
			hangUpAfter(t, b, name, fmt.Sprintf("GET /%s/slow/%d HTTP/1.1\r\nHost: a\r\n\r\n", name, status))

			time.Sleep(time.Second) // the gateway has noticed by now, which must change nothing
			e2e.Get(t, n, "/"+name+"/200").WantStatus(t, 429)
			b.Release <- struct{}{}
			e2e.AwaitUsed(t, n, name, used)
		})
	}

	t.Run("an unfinished upload", func(t *testing.T) {
		b := deploy(t, "upload")
		const head = "POST /upload/slow/500 HTTP/1.1\r\nHost: a\r\nContent-Length: 1000000\r\n\r\n"
		hangUpAfter(t, b, "upload", head+strings.Repeat("x", 100_000))
		e2e.AwaitUsed(t, n, "upload", 1)
	})

	for name, c := range map[string]struct {
		length  int
		backend http.HandlerFunc
		used    uint64
	}{
		"stalled": {100_001, func(w http.ResponseWriter, r *http.Request) {
			_, _ = io.CopyN(io.Discard, r.Body, 100_000)
			_ = http.NewResponseController(w).SetReadDeadline(time.Now().Add(2 * time.Second))
			_, _ = io.Copy(io.Discard, r.Body)
			w.WriteHeader(http.StatusRequestTimeout)
		}, 5},
		"headed": {100_000, func(w http.ResponseWriter, r *http.Request) {
			_, _ = io.Copy(io.Discard, r.Body)
			w.Header().Set("X-Cost", "50")
			w.Header().Set("Content-Length", "2")
			w.(http.Flusher).Flush()
			<-r.Context().Done()
		}, 50},
	} {
		t.Run("a reported cost: "+name, func(t *testing.T) {
			t.Parallel()
			b := &e2e.StatusBackend{Server: httptest.NewServer(c.backend)}
			defer b.Close()
			file := b.API(name, `"cost":{"reserve":5,"charge":"header:X-Cost","statuses":"2xx"},"limits":"99/24h"`)
			e2e.Admin(t, n, "POST", "/v1/domains?deploy=true", file).WantStatus(t, 200)

			conn, err := net.Dial("tcp", n.ProxyAddr())
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close()
			fmt.Fprintf(conn, "POST /%s HTTP/1.1\r\nHost: a\r\nContent-Length: %d\r\n\r\n%100000s", name, c.length, "")
			if name == "headed" {
				_ = conn.Close()
			}
			e2e.AwaitUsed(t, n, name, c.used)
		})
	}

	for name, timeout := range map[string]string{"deadline": "2S", "canceled": "1H"} {
		t.Run("gRPC: "+name, func(t *testing.T) {
			b := deploy(t, name)
			transport := &http.Transport{Protocols: new(http.Protocols)}
			transport.Protocols.SetUnencryptedHTTP2(true)
			defer transport.CloseIdleConnections()

			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			req, _ := http.NewRequestWithContext(ctx, "POST", "http://"+n.ProxyAddr()+"/"+name+"/slow/500", nil)
			req.Header.Set("Content-Type", "application/grpc")
			req.Header.Set("Grpc-Timeout", timeout)
			go func() { _, _ = e2e.Send(&http.Client{Transport: transport}, req) }()

			arrives(t, b, name)
			if name == "canceled" {
				cancel()
			}
			e2e.AwaitUsed(t, n, name, 1)
		})
	}
}
