//go:build !linux

package http1

import "net"

// boundUnsent does nothing here. On Linux, it limits how much of a streaming response the system
// buffers.
func boundUnsent(net.Conn) {}

// peerState knows nothing here: the gateway notices that a client has left when a write to the
// client fails.
func peerState(net.Conn) (ended, gone bool, err error) { return false, false, nil }
