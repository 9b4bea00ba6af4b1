//go:build race

package ledger

// simDefault is small under the race detector. make test and make check run
// the simulation without it.
const simDefault = 100
