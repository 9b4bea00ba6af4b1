//go:build race

package proxy

// allowedAllocations is the allowance per request. Under the race detector, sync.Pool deliberately drops a
// quarter of its items.
const allowedAllocations = 30

// raced is true under the race detector, which uses extra memory.
const raced = true
