//go:build amd64 || arm64

package socket

import (
	"syscall"
	"unsafe"
)

const supported = true

// receive reads once. With peek, the data is not consumed.
func receive(fd uintptr, p []byte, peek bool) (int, syscall.Errno) {
	flags := 0
	if peek {
		flags = syscall.MSG_PEEK
	}
	n, err := call(syscall.SYS_RECVFROM, fd, p, flags)
	if err == 0 {
		raceReceived(fd, p[:n])
	}
	return n, err
}

func send(fd uintptr, p []byte) (int, syscall.Errno) {
	raceSends(fd, p)
	return call(syscall.SYS_SENDTO, fd, p, syscall.MSG_NOSIGNAL)
}

// maxCallBytes limits each system call, because the garbage collector may be waiting for it to return.
const maxCallBytes = 64 << 10

// call makes a non-blocking system call without notifying the scheduler.
func call(trap, fd uintptr, p []byte, flags int) (int, syscall.Errno) {
	p = p[:min(len(p), maxCallBytes)]
	for {
		n, _, err := syscall.RawSyscall6(trap, fd, uintptr(unsafe.Pointer(unsafe.SliceData(p))), uintptr(len(p)), uintptr(flags), 0, 0)
		if err == 0 {
			return int(n), 0
		}
		if err != syscall.EINTR {
			return 0, err
		}
	}
}
