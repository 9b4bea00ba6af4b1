//go:build race

package concurrency

// simDefault: the simulation runs in one goroutine, so the race detector has nothing to find in it.
const simDefault = 5
