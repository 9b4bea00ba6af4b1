//go:build !race

package corpus

// raced is true under the race detector.
const raced = false
