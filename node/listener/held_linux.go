package listener

import (
	"errors"
	"fmt"
	"net"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// maxBacklog is deliberately too large, so that the kernel applies its own limit.
const maxBacklog = 1<<16 - 1

// suspend makes a listener refuse connections and interrupts Accept. On Linux the socket stays bound, which is
// also how HAProxy pauses its listeners. A non-TCP listener is closed instead, and suspend returns nil.
func suspend(ln net.Listener) (net.Listener, error) {
	tcp, ok := ln.(*net.TCPListener)
	if !ok {
		return nil, ln.Close()
	}

	err := control(tcp, func(fd int) error {
		if err := unix.Shutdown(fd, unix.SHUT_RD); err != nil {
			return fmt.Errorf("cannot close the port: %w", err)
		}
		// With SO_REUSEADDR set, another process could bind the address while we aren't listening.
		return unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_REUSEADDR, 0)
	})
	return ln, errors.Join(err, tcp.SetDeadline(time.Unix(1, 0)))
}

// resume undoes suspend and dropSYNs.
func resume(ln net.Listener) error {
	tcp := ln.(*net.TCPListener) // suspend closes any other type
	if err := tcp.SetDeadline(time.Time{}); err != nil {
		return err
	}

	return control(tcp, func(fd int) error {
		_ = unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_DETACH_FILTER, 0) // fails harmlessly if there is no filter
		setMinTTL(fd, 0)

		// Earlier connections may still be using the address.
		if err := unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_REUSEADDR, 1); err != nil {
			return err
		}
		return unix.Listen(fd, maxBacklog)
	})
}

// dropSYNs makes the kernel drop SYN packets while handshakes in progress complete. The affected clients
// retransmit after a second and are then refused. Without this, a client that completed its handshake just
// before the port closed would lose a request that it had already sent.
func dropSYNs(ln net.Listener) {
	tcp, ok := ln.(*net.TCPListener)
	if !ok {
		return
	}

	_ = control(tcp, func(fd int) error { // a closed listener gets no SYNs
		if attachSYNFilter(fd) != nil {
			// Recent kernels require CAP_NET_ADMIN for a filter on a TCP socket. A minimum TTL has the same effect,
			// except on clients in the same network that send with the highest TTL, which may still lose a request.
			setMinTTL(fd, maxTTL)
		}
		return nil
	})
}

// attachSYNFilter attaches a socket filter that drops SYN packets. Tests replace it.
var attachSYNFilter = func(fd int) error {
	const flags, syn = 13, 0x02 // offset and bit in the TCP header
	filter := []unix.SockFilter{
		{Code: unix.BPF_LD | unix.BPF_B | unix.BPF_ABS, K: flags},
		{Code: unix.BPF_JMP | unix.BPF_JSET | unix.BPF_K, K: syn, Jf: 1},
		{Code: unix.BPF_RET | unix.BPF_K, K: 0},         // drop the packet
		{Code: unix.BPF_RET | unix.BPF_K, K: 1<<32 - 1}, // keep all of it
	}
	program := &unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
	return unix.SetsockoptSockFprog(fd, unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, program)
}

const maxTTL = 255

// setMinTTL makes a socket drop packets with a lower TTL. A listener still completes the handshakes in progress.
func setMinTTL(fd, ttl int) {
	_ = unix.SetsockoptInt(fd, unix.IPPROTO_IP, unix.IP_MINTTL, ttl)
	_ = unix.SetsockoptInt(fd, unix.IPPROTO_IPV6, unix.IPV6_MINHOPCOUNT, ttl) // fails harmlessly on an IPv4 socket
}

// clearMinTTL removes the minimum TTL that a connection inherits if it is established after dropSYNs. The client
// retransmits anything that was dropped in between.
func clearMinTTL(c net.Conn) {
	if tcp, ok := c.(*net.TCPConn); ok {
		_ = control(tcp, func(fd int) error { // fails only if the connection is closed
			setMinTTL(fd, 0)
			return nil
		})
	}
}

// anyWaiting reports whether the accept queue is non-empty.
func anyWaiting(ln net.Listener) bool {
	tcp, ok := ln.(*net.TCPListener)
	if !ok {
		return false
	}

	waiting := 0
	_ = control(tcp, func(fd int) (err error) { // a closed listener has none
		waiting, err = unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}, 0)
		return err
	})
	return waiting > 0
}

// control calls do with the file descriptor.
func control(tcp syscall.Conn, do func(fd int) error) error {
	raw, err := tcp.SyscallConn()
	if err != nil {
		return err
	}

	var doErr error
	if err := raw.Control(func(fd uintptr) { doErr = do(int(fd)) }); err != nil {
		return err
	}
	return doErr
}
