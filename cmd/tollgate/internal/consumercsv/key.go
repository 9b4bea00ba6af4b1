// Package consumercsv reads and writes lists of customers with the keys that they have: the tables
// that people keep in spreadsheets.
package consumercsv

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"strings"

	"github.com/tollgate/tollgate/cmd/cli"
)

const (
	// MinKeyChars is the length from which on nobody guesses a random key.
	MinKeyChars = 16
	// maxKeyChars bounds a key: it is sent in a header.
	maxKeyChars = 4096
)

// KeyFault says why clients cannot use a key; empty: they can. weak allows short ones.
func KeyFault(key string, weak bool) string {
	switch {
	case key == "":
		return "is empty"
	case strings.ContainsFunc(key, func(r rune) bool { return r <= ' ' || r > '~' }):
		return "has a space, or a character that is not ASCII: no header can carry it"
	case len(key) > maxKeyChars:
		return fmt.Sprintf("has %d characters, must have at most %d", len(key), maxKeyChars)
	case len(key) < MinKeyChars && !weak:
		return fmt.Sprintf("has %s, and others can guess it: must have at least %d; --weak accepts it", cli.Plural(len(key), "character"), MinKeyChars)
	}
	return ""
}

// SHA256 is all that a cluster knows of a key, as hexadecimal digits.
func SHA256(key string) string {
	sum := sha256.Sum256([]byte(key))
	return hex.EncodeToString(sum[:])
}
