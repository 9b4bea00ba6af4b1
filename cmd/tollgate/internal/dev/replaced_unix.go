//go:build unix

package dev

import (
	"os"
	"syscall"
)

// replaced tells whether a file was deleted and can be read all the same, as a container
// reads a mounted file in whose place an editor has put a new one.
func replaced(info os.FileInfo) bool {
	stat, ok := info.Sys().(*syscall.Stat_t)
	return ok && stat.Nlink == 0
}
