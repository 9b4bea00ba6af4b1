// Package seeded makes property tests repeatable: they begin with the same seed each time,
// unless -rapid.seed names another one, or 0 for a new one. Test files import it for that
// alone.
package seeded

import (
	"flag"

	_ "pgregory.net/rapid" // declares the flag
)

func init() {
	if err := flag.Set("rapid.seed", "1"); err != nil {
		panic(err)
	}
}
