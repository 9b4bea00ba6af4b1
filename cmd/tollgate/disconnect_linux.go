package main

import (
	"os"
	"strconv"

	"golang.org/x/sys/unix"
)

// disconnect shuts down all the process's network sockets. A thread stuck in disk I/O keeps an exiting process
// alive until the disk recovers. Without this call, the ports would stay open during that time but never
// respond.
func disconnect() {
	open, err := os.ReadDir("/proc/self/fd")
	if err != nil {
		return // without /proc, rely on client timeouts
	}
	for _, entry := range open {
		fd, err := strconv.Atoi(entry.Name())
		if err != nil {
			continue
		}
		switch domain, _ := unix.GetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_DOMAIN); domain {
		case unix.AF_INET, unix.AF_INET6:
			_ = unix.Shutdown(fd, unix.SHUT_RDWR) // the socket may already be closed
		}
	}
}
