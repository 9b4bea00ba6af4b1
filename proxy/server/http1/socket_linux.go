package http1

import (
	"net"

	"golang.org/x/sys/unix"

	"github.com/tollgate/tollgate/proxy/internal/socket"
)

// maxUnsent is how many bytes of a streaming response may wait in the send buffer of the system.
// Bytes that are already on their way to the client do not count.
const maxUnsent = 128 << 10

// boundUnsent limits how much of a response the system buffers for a client that does not read.
// Without this limit, the system buffers megabytes, and the gateway does not count this memory.
// Also, a slow reader would look like a stalled one.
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

// peerState reports the state of the peer. ended: the peer has sent its last byte; earlier bytes
// may still be unread. gone: the peer has reset the connection. An error means that the gateway has
// closed the connection.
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
