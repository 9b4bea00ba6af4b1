//go:build !linux

package http1

import "net"

// boundUnsent does nothing here. On Linux, it limits how much of a streaming response the system
// buffers.
func boundUnsent(net.Conn) {}
