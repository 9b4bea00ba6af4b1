//go:build !race

package proxy

// allowedAllocations is the allowance per request.
const allowedAllocations = 0.1

// raced is true under the race detector, which uses extra memory.
const raced = false
