//go:build !linux

package http1

import "net"

// boundUnsent is a no-op. On Linux, it limits how much of a streamed response the kernel buffers.
func boundUnsent(net.Conn) {}

// peerState is a stub. On these systems, a disconnect is only noticed when a write fails.
func peerState(net.Conn) (ended, gone bool, err error) { return false, false, nil }
