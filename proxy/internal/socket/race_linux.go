//go:build race && (amd64 || arm64)

package socket

import (
	"runtime"
	"syscall"
	"unsafe"
)

// The race detector takes what one connection has sent for what happened before another one receives it.
// It hears of that only from package syscall, so each call gets one beside it that moves no bytes.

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
