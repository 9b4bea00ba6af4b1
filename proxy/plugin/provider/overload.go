package provider

import (
	"net/http"
	"strconv"
	"time"

	"github.com/tollgate/tollgate/proxy/header"
)

const (
	// DefaultBackoff applies if a target doesn't say how long to wait.
	DefaultBackoff = 5 * time.Second
	// longestBackoff limits what a target may ask for.
	longestBackoff = 5 * time.Minute
)

// statusOverloaded is Anthropic's status for a lack of capacity.
const statusOverloaded = 529

// IsOverloaded reports whether a status means that the target has no capacity for the request.
func IsOverloaded(status int) bool {
	return status == http.StatusTooManyRequests || status == http.StatusServiceUnavailable || status == statusOverloaded
}

// RequestedWait returns the backoff that a response asks for.
func RequestedWait(fields header.List, now time.Time) time.Duration {
	number := func(text []byte, unit time.Duration) (time.Duration, bool) {
		n, err := strconv.ParseFloat(string(text), 64)
		return time.Duration(min(n*float64(unit), float64(longestBackoff))), err == nil && n >= 0
	}

	value, _ := fields.Value([]byte("Retry-After-Ms"))
	if wait, ok := number(value, time.Millisecond); ok {
		return wait
	}

	value, _ = fields.Value([]byte("Retry-After"))
	if wait, ok := number(value, time.Second); ok {
		return wait
	}
	if date, err := http.ParseTime(string(value)); err == nil {
		return min(max(date.Sub(now), 0), longestBackoff)
	}
	return DefaultBackoff
}
