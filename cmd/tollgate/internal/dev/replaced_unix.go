//go:build unix

package dev

import (
	"os"
	"syscall"
)

// replaced reports whether a file has been unlinked but is still readable. That happens to a bind-mounted file
// in a container when an editor on the host replaces it.
func replaced(info os.FileInfo) bool {
	stat, ok := info.Sys().(*syscall.Stat_t)
	return ok && stat.Nlink == 0
}
