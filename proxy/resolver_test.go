package proxy

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/tollgate/tollgate/store/testutil/poll"
)

// fakeNetwork resolves names as it is told and leads addresses to listeners.
type fakeNetwork struct {
	mu      sync.Mutex
	names   map[string][]string
	fails   bool
	silent  chan struct{}     // unless nil: look-ups wait until it is closed
	ended   int               // those whose time was over before
	leads   map[string]string // address to "host:port"; missing: silent
	lookups int
	dialled []string
}

func (n *fakeNetwork) LookupNetIP(ctx context.Context, _, host string) (list []netip.Addr, err error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.lookups++
	if silent := n.silent; silent != nil {
		n.mu.Unlock()
		select {
		case <-ctx.Done():
		case <-silent:
		}
		n.mu.Lock()
		if ctx.Err() != nil {
			n.ended++
			return nil, ctx.Err()
		}
	}
	if n.fails {
		return nil, errors.New("no name server")
	}
	for _, a := range n.names[host] {
		list = append(list, netip.MustParseAddr(a))
	}
	return list, nil
}

func (n *fakeNetwork) DialContext(ctx context.Context, network, address string) (net.Conn, error) {
	host, _, err := net.SplitHostPort(address)
	if err != nil {
		return nil, err
	}
	n.mu.Lock()
	n.dialled = append(n.dialled, host)
	to, ok := n.leads[host]
	n.mu.Unlock()
	if !ok {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	return new(net.Dialer).DialContext(ctx, network, to)
}

// nameless is the system's network without a name server.
type nameless struct{ net.Dialer }

func (*nameless) LookupNetIP(context.Context, string, string) ([]netip.Addr, error) {
	return nil, errors.New("no such host")
}

// set changes or reads what the network does.
func (n *fakeNetwork) set(change func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	change()
}

func (n *fakeNetwork) point(host string, addresses ...string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.names[host] = addresses
}

// dials returns where was dialled to since the last call.
func (n *fakeNetwork) dials() []string {
	n.mu.Lock()
	defer n.mu.Unlock()
	dialled := n.dialled
	n.dialled = nil
	return dialled
}

// named is a backend that answers with its name.
func named(t *testing.T, name string) *recorder {
	return startRecorder(t, says(fmt.Sprintf("HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%s", len(name), name)))
}

// hourglass is a clock that only a test moves.
type hourglass struct {
	mu  sync.Mutex
	now time.Time
}

func (h *hourglass) Now() time.Time {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.now
}

func (h *hourglass) pass(d time.Duration) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.now = h.now.Add(d)
}

func namedGateway(t *testing.T, network *fakeNetwork, clock *hourglass) *gateway {
	pre := parsed(t, "pre", "http://api.example:81", "", `GET /a "PRE_API":{"method":"GET","url":"http://pre.example/check"}`)
	return startGateway(t, func(c *Config) {
		c.UpstreamNetwork = network
		c.UpstreamIdleTimeout, c.UpstreamMaxConnAge = 10*time.Minute, 24*time.Hour
		c.UpstreamClock = clock.Now
	}, domainOf("test", "http://api.example:81", everything...), pre)
}

// TestNameMoves checks that backend and Pre API requests follow a DNS change within 30 s, even if the old
// connections still work.
func TestNameMoves(t *testing.T) {
	t.Parallel()
	old, new, api := named(t, "old"), named(t, "new"), named(t, "api")
	network := &fakeNetwork{
		names: map[string][]string{"api.example": {"192.0.2.1"}, "pre.example": {"192.0.2.1"}},
		leads: map[string]string{"192.0.2.1": old.Addr().String(), "192.0.2.2": new.Addr().String(), "192.0.2.3": api.Addr().String()},
	}
	clock := &hourglass{now: time.Now()}
	g := namedGateway(t, network, clock)
	for range 3 {
		if a := g.get(t, "/test/a"); a.body != "old" {
			t.Fatalf("served by %q", a.body)
		}
	}
	if n := old.accepted(); n != 1 {
		t.Errorf("%d connections, one was enough", n)
	}
	g.get(t, "/pre/a")
	network.point("api.example", "192.0.2.2")
	network.point("pre.example", "192.0.2.3")
	clock.pass(30 * time.Second)
	if a := g.get(t, "/test/a"); a.body != "new" {
		t.Errorf("30 s later: served by %q", a.body)
	}
	api.requests()
	g.get(t, "/pre/a")
	if len(api.requests()) != 1 {
		t.Error("the Pre API's old address was asked")
	}
	// Half of that later it is looked up again beside the calls.
	network.point("api.example", "192.0.2.3")
	clock.pass(16 * time.Second)
	poll.Until(t, "served by api", func() error { return poll.Equal(g.get(t, "/test/a").body, "api") })
	// A name that cannot be looked up for a while keeps its addresses.
	network.mu.Lock()
	network.fails = true
	network.mu.Unlock()
	for range 5 {
		clock.pass(time.Minute)
		if a := g.get(t, "/test/a"); a.body != "api" {
			t.Errorf("without a name server: got %s", a.raw)
		}
	}
}

// TestSilentNameServer checks that requests don't wait for an unresponsive name server.
func TestSilentNameServer(t *testing.T) {
	t.Parallel()
	network := &fakeNetwork{
		names: map[string][]string{"api.example": {"192.0.2.1"}},
		leads: map[string]string{"192.0.2.1": named(t, "api").Addr().String()},
	}
	clock := &hourglass{now: time.Now()}
	g := namedGateway(t, network, clock)
	g.get(t, "/test/a")
	network.set(func() { network.fails = true })
	clock.pass(time.Minute)
	g.get(t, "/test/a") // this one learns that the look-up fails
	network.set(func() { network.fails, network.silent = false, make(chan struct{}) })
	for range 3 {
		for _, kept := range []bool{true, false} {
			clock.pass(time.Minute)
			if !kept {
				g.table.Load().apis["test"].backends.closeIdle()
			}
			a := g.get(t, "/test/a")
			network.set(func() {
				if a.body != "api" || network.ended > 0 {
					t.Errorf("keep-alive %v: got %q after %d lookups had timed out", kept, a.body, network.ended)
				}
			})
		}
	}
	network.point("api.example", "192.0.2.2")
	network.set(func() {
		network.leads["192.0.2.2"] = named(t, "new").Addr().String()
		close(network.silent)
		network.silent = nil
	})
	poll.Until(t, "the new address is found when the name server is back", func() error {
		clock.pass(time.Second)
		return poll.Equal(g.get(t, "/test/a").body, "new")
	})
}

// TestMoveDuringStream checks that a busy connection is not reused once its address is gone.
func TestMoveDuringStream(t *testing.T) {
	t.Parallel()
	end := make(chan bool)
	old := startRecorder(t, func(c net.Conn, _ int, _ string) bool {
		_, _ = io.WriteString(c, inChunks+"186a0\r\n"+strings.Repeat("x", 100_000)+"\r\n")
		<-end
		_, err := io.WriteString(c, "0\r\n\r\n")
		return err == nil
	})
	new := named(t, "new")
	network := &fakeNetwork{
		names: map[string][]string{"api.example": {"192.0.2.1"}},
		leads: map[string]string{"192.0.2.1": old.Addr().String(), "192.0.2.2": new.Addr().String()},
	}
	clock := &hourglass{now: time.Now()}
	g := namedGateway(t, network, clock)
	c := dial(t, g.addr)
	defer c.Close()
	c.send("GET /test/a HTTP/1.1\r\nHost: h\r\n\r\n")
	if _, err := io.CopyN(io.Discard, c, 100_000); err != nil {
		t.Fatal(err)
	}
	network.point("api.example", "192.0.2.2")
	clock.pass(30 * time.Second)
	if a := g.get(t, "/test/a"); a.body != "new" {
		t.Errorf("served by %q", a.body)
	}
	close(end)
	poll.Until(t, "the old connection is closed", func() error { return poll.Equal(old.open(), 0) })
}

// TestConnAge checks that even a busy connection is retired at its maximum age.
func TestConnAge(t *testing.T) {
	t.Parallel()
	up := startRecorder(t, says(ok200))
	g := startGateway(t, func(c *Config) { c.UpstreamMaxConnAge = time.Second }, domainOf("test", up.url(), everything...))
	poll.Until(t, "a second connection is made", func() error {
		if a := g.get(t, "/test/a"); a.StatusCode != 200 {
			t.Fatalf("got %s", a.raw)
		}
		return poll.Above(up.accepted(), 1)
	})
	poll.Until(t, "the first one is closed", func() error { return poll.Equal(up.open(), 1) })
}

// TestSilentAddress checks that a silent address costs 250 ms once, a refusing one costs nothing, and all
// working addresses are used.
func TestSilentAddress(t *testing.T) {
	t.Parallel()
	one, two, gone := named(t, "one"), named(t, "two"), vacant(t)
	for _, tc := range []struct {
		name      string
		addresses []string
		want      map[string]bool
	}{
		{"silent, good", []string{"2001:db8::1", "192.0.2.1"}, map[string]bool{"one": true}},
		{"good, silent", []string{"192.0.2.1", "192.0.2.9"}, map[string]bool{"one": true}},
		{"three silent, good", []string{"2001:db8::1", "2001:db8::2", "192.0.2.8", "192.0.2.1"}, map[string]bool{"one": true}},
		{"refuses, good", []string{"192.0.2.3", "192.0.2.1"}, map[string]bool{"one": true}},
		{"two good", []string{"192.0.2.1", "192.0.2.2"}, map[string]bool{"one": true, "two": true}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			network := &fakeNetwork{
				names: map[string][]string{"api.example": tc.addresses},
				leads: map[string]string{"192.0.2.1": one.Addr().String(), "192.0.2.2": two.Addr().String(), "192.0.2.3": gone.Addr().String()},
			}
			g := namedGateway(t, network, &hourglass{now: time.Now()})
			seen := map[string]bool{}
			request := func() {
				a := g.get(t, "/test/a")
				if a.StatusCode != 200 {
					t.Fatalf("got %s", a.raw)
				}
				seen[a.body] = true
				g.table.Load().apis["test"].backends.closeIdle() // the next call has to connect
			}
			for range len(tc.addresses) {
				request() // each is found out
			}
			for range 6 {
				// On a busy machine, a connection can take so long that the gateway also tries the next address.
				poll.Until(t, "a quick request", func() error {
					network.dials()
					start := time.Now()
					request()
					took := time.Since(start)
					return poll.That(took < 250*time.Millisecond, took)
				})
				for _, address := range network.dials() {
					if _, leads := network.leads[address]; !leads || address == "192.0.2.3" {
						t.Errorf("%s was dialled although it is known to be bad", address)
					}
				}
			}
			if fmt.Sprint(seen) != fmt.Sprint(tc.want) {
				t.Errorf("served by %v, want %v", seen, tc.want)
			}
		})
	}
}

// TestNoAddress checks that an unusable name yields error 50200, or 50400 on timeout.
func TestNoAddress(t *testing.T) {
	t.Parallel()
	gone := vacant(t)
	for _, tc := range []struct {
		name      string
		addresses []string
		fails     bool
		code      int
	}{
		{"none", nil, false, 50200},
		{"no name server", nil, true, 50200},
		{"all refuse", []string{"192.0.2.3", "2001:db8::3"}, false, 50200},
		{"all silent", []string{"192.0.2.8", "192.0.2.9"}, false, 50400},
	} {
		network := &fakeNetwork{
			names: map[string][]string{"api.example": tc.addresses}, fails: tc.fails,
			leads: map[string]string{"192.0.2.3": gone.Addr().String(), "2001:db8::3": gone.Addr().String()},
		}
		g := startGateway(t, func(c *Config) {
			c.UpstreamNetwork = network
			if tc.code == 50400 {
				c.UpstreamConnectTimeout = 2 * time.Second
			}
		}, domainOf("test", "http://api.example:81", everything...))
		if a := g.get(t, "/test/a"); a.code() != tc.code {
			t.Errorf("%s: got %s", tc.name, a.raw)
		}
		if n := len(network.dials()); n != len(tc.addresses) {
			t.Errorf("%s: %d addresses dialled of %d", tc.name, n, len(tc.addresses))
		}
	}
}
