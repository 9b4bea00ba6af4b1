package balancers

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"testing"
	"time"

	"github.com/tollgate/tollgate/cluster/regions/link"
)

// region starts a node of a region, which responds with name.
func region(t *testing.T, own, name string, peers map[string][]string) (l *link.Links, addr string) {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	l, err = link.Open(link.Config{
		Region: own, Key: "0123456789abcdef0123456789abcdef", Listener: ln, Peers: peers, Logger: slog.New(slog.DiscardHandler),
		Respond: func(context.Context, string, []byte) ([]byte, error) { return []byte(name), nil },
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(l.Close)
	return l, ln.Addr().String()
}

// TestLinkThroughHAProxy links two regions through HAProxy in TCP mode. The link must survive HAProxy's idle
// timeout, and when one node stops, the next message must reach the other.
func TestLinkThroughHAProxy(t *testing.T) {
	eu := map[string][]string{"eu": {"https://127.0.0.1:1"}}
	first, firstAddr := region(t, "us", "first", eu)
	second, secondAddr := region(t, "us", "second", eu)
	addr := haproxy(t, fmt.Sprintf("mode tcp\n timeout client 5s\n timeout server 5s\n server a %s check inter 100ms\n server b %s check inter 100ms", firstAddr, secondAddr))
	l, _ := region(t, "eu", "eu", map[string][]string{"us": {"https://" + addr}})
	send := func() (string, error) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		response, err := l.Send(ctx, "us", nil)
		return string(response), err
	}
	responded, err := send()
	if err != nil {
		t.Fatal(err)
	}
	began := time.Now()
	for time.Since(began) < 10*time.Second { // longer than HAProxy's timeout
		if c := l.Contacts()[0]; c.Err != "" {
			t.Fatalf("%+v", c)
		}
		time.Sleep(100 * time.Millisecond) // polling interval
	}
	if again, err := send(); err != nil || again != responded {
		t.Errorf("the connection did not last: %q, %v", again, err)
	}
	if responded == "first" {
		first.Close()
	} else {
		second.Close()
	}
	for deadline := time.Now().Add(3 * time.Minute); ; time.Sleep(10 * time.Millisecond) { // HAProxy has to notice
		if other, err := send(); err == nil && other != responded {
			break
		} else if time.Now().After(deadline) {
			t.Fatalf("%q, %v", other, err)
		}
	}
}
