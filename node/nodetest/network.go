package nodetest

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/tollgate/tollgate/cluster"
	"github.com/tollgate/tollgate/node/nodetest/process"
)

// network is a TCP network with fault injection. Faults are applied at the dialing end, which sees the traffic
// in both directions.
type network struct {
	mu        sync.Mutex
	owner     map[string]string // node by address
	redirects map[string]string // misdirected addresses
	cut       map[[2]string]bool
	conns     map[*faultyConn]struct{}
	// rate is each link's bandwidth per direction in bytes per second, or 0 for no limit. The busyUntil map records
	// when each link will finish sending its backlog.
	rate      int
	busyUntil map[[2]string]time.Time
}

func newNetwork() *network {
	return &network{
		owner:     map[string]string{},
		redirects: map[string]string{},
		cut:       map[[2]string]bool{},
		conns:     map[*faultyConn]struct{}{},
		busyUntil: map[[2]string]time.Time{},
	}
}

// nodeNetwork is one node's view of the network. It implements cluster.Network.
type nodeNetwork struct {
	*network
	node string
}

// inheritedFor is how long a restarting node waits for its former port, which a child process of another test may still
// share; see process.CheckFree.
const inheritedFor = 2 * time.Second

// Listen implements cluster.Network.
func (p nodeNetwork) Listen(addr string) (net.Listener, error) {
	ln, err := cluster.TCP{}.Listen(addr)
	for end := time.Now().Add(inheritedFor); errors.Is(err, syscall.EADDRINUSE) && time.Now().Before(end); {
		time.Sleep(10 * time.Millisecond) // polling interval
		ln, err = cluster.TCP{}.Listen(addr)
	}

	if err == nil {
		p.mu.Lock()
		p.owner[ln.Addr().String()] = p.node
		p.mu.Unlock()
	}
	return ln, err
}

// Dial implements cluster.Network.
func (p nodeNetwork) Dial(ctx context.Context, addr string) (net.Conn, error) {
	p.mu.Lock()
	if redirect := p.redirects[addr]; redirect != "" {
		addr = redirect
	}
	to := p.owner[addr]
	severed := p.cut[[2]string{p.node, to}]
	p.mu.Unlock()

	if severed { // simulate dropped packets by hanging until the deadline
		<-ctx.Done()
		return nil, fmt.Errorf("dial %s: %w", addr, ctx.Err())
	}

	var d net.Dialer
	c, err := d.DialContext(ctx, "tcp", addr)
	if err != nil {
		return nil, err
	}

	wrapped := &faultyConn{Conn: c, net: p.network, from: p.node, to: to}
	p.mu.Lock()
	p.conns[wrapped] = struct{}{}
	p.mu.Unlock()
	return wrapped, nil
}

// partition silently drops all traffic between two nodes.
func (n *network) partition(a, b string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.cut[[2]string{a, b}] = true
	n.cut[[2]string{b, a}] = true
}

// heal undoes partition. It closes the existing connections, which may have lost data.
func (n *network) heal(a, b string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	delete(n.cut, [2]string{a, b})
	delete(n.cut, [2]string{b, a})

	for c := range n.conns {
		if (c.from == a && c.to == b) || (c.from == b && c.to == a) {
			c.Conn.Close()
		}
	}
}

func (n *network) isCut(from, to string) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.cut[[2]string{from, to}]
}

// faultyConn is the dialing end of a connection.
type faultyConn struct {
	net.Conn
	net      *network
	from, to string
}

// packetBytes is how many bytes a throttled link sends for one connection before it switches to another.
const packetBytes = 4 << 10

// burst is how much sending credit an idle link accumulates. The credit compensates for sleeps that overrun on
// a busy machine.
const burst = 10 * time.Millisecond

// Write drops data during a partition, and delays it on a throttled link.
func (c *faultyConn) Write(b []byte) (sent int, err error) {
	for first := true; first || sent < len(b); first = false {
		if c.net.isCut(c.from, c.to) {
			return len(b), nil
		}

		part := b[sent:]
		wait, throttled := c.net.transmit(c.from, c.to, min(len(part), packetBytes))
		if throttled {
			part = part[:min(len(part), packetBytes)]
			time.Sleep(wait) // simulated transmission time
		}

		n, err := c.Conn.Write(part)
		sent += n
		if err != nil {
			return sent, err
		}
	}
	return sent, nil
}

// transmit queues bytes on a link. It returns the delay until they arrive, and whether the link is throttled.
func (n *network) transmit(from, to string, bytes int) (time.Duration, bool) {
	n.mu.Lock()
	defer n.mu.Unlock()

	if n.rate == 0 {
		return 0, false
	}

	link := [2]string{from, to}
	now := time.Now()
	if idle := now.Add(-burst); n.busyUntil[link].Before(idle) {
		n.busyUntil[link] = idle
	}
	n.busyUntil[link] = n.busyUntil[link].Add(time.Duration(bytes) * time.Second / time.Duration(n.rate))
	return n.busyUntil[link].Sub(now), true
}

// Read discards data during a partition, until the deadline or Close.
func (c *faultyConn) Read(b []byte) (int, error) {
	for {
		n, err := c.Conn.Read(b)
		if err != nil || !c.net.isCut(c.from, c.to) {
			return n, err
		}
	}
}

// Close closes and unregisters the connection.
func (c *faultyConn) Close() error {
	c.net.mu.Lock()
	delete(c.net.conns, c)
	c.net.mu.Unlock()
	return c.Conn.Close()
}

// taken records the ports that FreeAddr has returned.
var taken struct {
	mu    sync.Mutex
	ports map[int]bool
}

// FreeAddr returns a unique loopback address that stays free while a node restarts, for tests that cannot use
// port 0. Where the system supports it, each process uses a different loopback IP, so that concurrent test
// processes cannot take each other's ports.
func FreeAddr(t testing.TB) string {
	t.Helper()
	taken.mu.Lock()
	defer taken.mu.Unlock()
	if taken.ports == nil {
		taken.ports = map[int]bool{}
	}

	pid := os.Getpid()
	processIP := fmt.Sprintf("127.%d.%d.%d", 1+(pid>>16)&0x7f, byte(pid>>8), byte(pid))

	for range 1000 {
		// Stay below the kernel's ephemeral port range.
		port := 10_000 + rand.IntN(20_000)
		if taken.ports[port] {
			continue
		}

		for _, host := range []string{processIP, "127.0.0.1"} {
			addr := fmt.Sprintf("%s:%d", host, port)
			if process.CheckFree(addr) == nil {
				taken.ports[port] = true
				return addr
			}
		}
	}

	t.Fatal("found no free port between 10000 and 30000")
	return ""
}
