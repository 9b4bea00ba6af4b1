//go:build !linux && !darwin

package usage

import "math"

func freeBytes(string) int64 { return math.MaxInt64 }
