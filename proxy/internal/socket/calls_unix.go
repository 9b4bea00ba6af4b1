//go:build unix && (!linux || (!amd64 && !arm64))

package socket

import "syscall"

const supported = true

// On these systems we use package syscall, which does notify the scheduler.

func receive(fd uintptr, p []byte, peek bool) (int, syscall.Errno) {
	return retried(func() (int, error) {
		if !peek {
			return syscall.Read(int(fd), p)
		}
		n, _, err := syscall.Recvfrom(int(fd), p, syscall.MSG_PEEK)
		return n, err
	})
}

func send(fd uintptr, p []byte) (int, syscall.Errno) {
	return retried(func() (int, error) { return syscall.Write(int(fd), p) })
}

func retried(call func() (int, error)) (int, syscall.Errno) {
	for {
		n, err := call()
		if err == nil {
			return n, 0
		}
		if errno, _ := err.(syscall.Errno); errno != syscall.EINTR { // err is always an Errno
			return 0, errno
		}
	}
}
