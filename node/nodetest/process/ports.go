package process

import (
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"strconv"
	"sync"
)

// Free ports are chosen below the ephemeral range. Within that range, an outgoing connection could take the
// port before the child binds it.
const (
	lowestPort, highestPort = 10_000, 30_000
	portAttempts            = 500
)

// handedOut records the ports that FreePort has returned, because the child that owns a port may not be
// listening on it at the moment.
var handedOut = struct {
	sync.Mutex
	ports map[int]bool
}{ports: map[int]bool{}}

// FreePort returns a TCP port from 10000 to 29999 that is free on 127.0.0.1, and never the same one twice.
// Another process can still take the port first, in which case the child reports the error.
func FreePort() (int, error) {
	handedOut.Lock()
	defer handedOut.Unlock()

	var lastErr error
	for range portAttempts {
		port := lowestPort + rand.IntN(highestPort-lowestPort)
		if handedOut.ports[port] {
			continue
		}
		lastErr = CheckFree(address(port))
		if lastErr != nil {
			continue
		}

		handedOut.ports[port] = true
		return port, nil
	}

	return 0, fmt.Errorf("found no free port between %d and %d in %d attempts, %d are handed out; the last error: %w",
		lowestPort, highestPort-1, portAttempts, len(handedOut.ports), lastErr)
}

// FreeAddress returns a loopback host:port using FreePort.
func FreeAddress() (string, error) {
	port, err := FreePort()
	if err != nil {
		return "", err
	}
	return address(port), nil
}

func address(port int) string { return net.JoinHostPort("127.0.0.1", strconv.Itoa(port)) }

// CheckFree returns an error unless a server can listen on an IPv4 address with a port.
//
// It must not find out by listening. A child process shares all of this process's sockets from its fork until its exec,
// so if another goroutine starts one, the port stays in use for a moment after the listener is closed.
func CheckFree(address string) error {
	parsed, err := netip.ParseAddrPort(address)
	if err != nil {
		return err
	}

	err = bind(parsed)
	if err != nil {
		return fmt.Errorf("bind %s: %w", address, err)
	}
	return nil
}
