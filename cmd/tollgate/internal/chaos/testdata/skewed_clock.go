package node

import (
	"os"
	"time"
	"unsafe"
)

// skewedClock returns a clock that is off by the duration in a file. Like setting the system's clock, and unlike
// Time.Add, it leaves the monotonic reading alone. The chaos tests add this file to their build of the gateway.
func skewedClock(file string) func() time.Time {
	return func() time.Time {
		text, _ := os.ReadFile(file)
		skew, _ := time.ParseDuration(string(text))

		// A Time's first word holds the wall clock, and its second one the monotonic reading.
		now := time.Now()
		skewed := now.Add(skew)
		*(*uint64)(unsafe.Pointer(&now)) = *(*uint64)(unsafe.Pointer(&skewed))
		return now
	}
}
