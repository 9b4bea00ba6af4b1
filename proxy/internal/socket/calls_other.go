//go:build !unix

package socket

import "syscall"

const supported = false

func receive(uintptr, []byte, bool) (int, syscall.Errno) { return 0, syscall.EINVAL }

func send(uintptr, []byte) (int, syscall.Errno) { return 0, syscall.EINVAL }
