package http1

import (
	"net"

	"golang.org/x/sys/unix"

	"github.com/tollgate/tollgate/proxy/internal/socket"
)

// maxUnsent limits the bytes of a streamed response that may wait in the kernel's send buffer, excluding those
// already in transit.
const maxUnsent = 128 << 10

// boundUnsent applies maxUnsent to c. Otherwise the kernel would buffer megabytes outside the gateway's memory
// budget, and a slow reader would look like a stalled one.
func boundUnsent(c net.Conn) {
	sock, ok := bottom(c).(*socket.Conn)
	if !ok {
		return
	}
	_ = sock.Control(func(fd uintptr) {
		// An error is harmless: the connection then works without the limit.
		_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_NOTSENT_LOWAT, maxUnsent)
	})
}

// peerState reports whether the peer has half-closed the connection (ended) or reset it (gone). A half-closed
// connection may still have unread data. An error means that the gateway itself has closed the connection.
func peerState(c net.Conn) (ended, gone bool, err error) {
	sock, ok := bottom(c).(*socket.Conn)
	if !ok {
		return false, false, nil
	}
	err = sock.Control(func(fd uintptr) {
		state := []unix.PollFd{{Fd: int32(fd), Events: unix.POLLRDHUP}}
		if _, err := unix.Poll(state, 0); err != nil {
			return // interrupted; the next call of Look tries again
		}
		ended = state[0].Revents&unix.POLLRDHUP != 0
		gone = state[0].Revents&(unix.POLLERR|unix.POLLHUP) != 0
	})
	return ended, gone, err
}
