// Package chaos is a black-box fault injection test. It runs real node processes under load while it kills,
// pauses, partitions and moves them, and then checks the history of all requests against Tollgate's quota
// guarantees.
//
// `go test ./cmd/tollgate/internal/chaos` runs a short version, and `make chaos` runs for several minutes. All
// randomness comes from -chaos.seed, so a seed reproduces the fault schedule, although the exact timing depends
// on the machine.
package chaos
