//go:build race && (amd64 || arm64)

package socket

import (
	"runtime"
	"syscall"
	"unsafe"
)

// The race detector treats a send as happening before the matching receive, but it only sees I/O that goes
// through package syscall. Each raw system call is therefore paired with a zero-length call through that
// package.

func raceReceived(fd uintptr, p []byte) {
	if len(p) > 0 {
		runtime.RaceWriteRange(unsafe.Pointer(unsafe.SliceData(p)), len(p))
	}
	_, _ = syscall.Read(int(fd), nil)
}

func raceSends(fd uintptr, p []byte) {
	if len(p) > 0 {
		runtime.RaceReadRange(unsafe.Pointer(unsafe.SliceData(p)), len(p))
	}
	_, _ = syscall.Write(int(fd), nil)
}
