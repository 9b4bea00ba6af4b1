//go:build race

package concurrency

// simDefault is small because the simulation runs in one goroutine, where the race detector has nothing to
// find.
const simDefault = 5
