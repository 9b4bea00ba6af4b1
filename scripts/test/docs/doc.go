// Package docs tests that the documentation matches the program. It runs the documented commands and
// request-signing examples against real nodes. For commands that it does not run, it checks that the
// subcommands, flags and make targets exist.
package docs
