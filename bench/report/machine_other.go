//go:build !unix

package report

import "runtime"

// kernel returns the OS name.
func kernel() string { return runtime.GOOS }
