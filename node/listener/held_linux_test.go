package listener

import (
	"io"
	"net"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/tollgate/tollgate/store/testutil/poll"
)

// denyFilters simulates an unprivileged process on a recent kernel.
func denyFilters(t *testing.T) {
	original := attachSYNFilter
	attachSYNFilter = func(int) error { return unix.EPERM }
	t.Cleanup(func() { attachSYNFilter = original })
}

func TestShutLosesNobodyWithoutFilters(t *testing.T) {
	denyFilters(t)
	TestShutLosesNobody(t)
}

// TestLateHandshakeWithoutFilters checks that a connection works if its handshake completes during Shut.
func TestLateHandshakeWithoutFilters(t *testing.T) {
	denyFilters(t)
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	l := hold(t, listenTCP)
	must(l.Open())

	// With this option, the handshake stays incomplete until the client sends data.
	must(control(l.ln.(*net.TCPListener), func(fd int) error {
		return unix.SetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_DEFER_ACCEPT, 60)
	}))
	client, err := net.Dial("tcp", l.Addr().String())
	must(err)
	defer client.Close()

	l.draining = true
	dropSYNs(l.ln)
	_, err = io.WriteString(client, "a")
	must(err)
	server, err := l.Accept()
	must(err)
	defer server.Close()

	_, err = io.WriteString(client, "b")
	must(err)
	must(server.SetDeadline(time.Now().Add(poll.Timeout)))
	_, err = io.ReadFull(server, make([]byte, 2))
	must(err)
}
