// Package seeded makes property tests deterministic by fixing rapid's seed. Import it for its side effect. To
// use another seed, pass -rapid.seed, where 0 picks a random one.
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
