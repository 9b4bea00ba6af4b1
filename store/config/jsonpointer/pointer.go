// Package jsonpointer reads JSON Pointers (RFC 6901).
package jsonpointer

import "strings"

// unescape undoes the escapes. It reads from left to right, so that ~01 is ~1.
var unescape = strings.NewReplacer("~1", "/", "~0", "~")

// Steps are the names and indexes that a valid pointer leads through. The pointer to the
// whole value, an empty text, has none.
func Steps(pointer string) []string {
	if pointer == "" {
		return nil
	}
	steps := strings.Split(pointer[1:], "/")
	for i, step := range steps {
		steps[i] = unescape.Replace(step)
	}
	return steps
}

// Valid reports whether a text is a pointer.
func Valid(pointer string) bool {
	if pointer != "" && pointer[0] != '/' {
		return false
	}
	for rest := pointer; ; {
		_, after, escaped := strings.Cut(rest, "~")
		if !escaped {
			return true
		}
		if after == "" || after[0] != '0' && after[0] != '1' {
			return false
		}
		rest = after
	}
}
