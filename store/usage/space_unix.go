//go:build linux || darwin

package usage

import (
	"math"
	"syscall"
)

// freeBytes returns the available space in a directory, or math.MaxInt64 if that is unknown.
func freeBytes(dir string) int64 {
	var fs syscall.Statfs_t
	if err := syscall.Statfs(dir, &fs); err != nil || fs.Blocks == 0 {
		return math.MaxInt64
	}
	return int64(min(fs.Bavail*uint64(fs.Bsize), math.MaxInt64))
}
