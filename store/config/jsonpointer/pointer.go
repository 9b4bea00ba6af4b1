// Package jsonpointer parses JSON Pointers (RFC 6901).
package jsonpointer

import "strings"

// unescape works from left to right, so that ~01 becomes ~1.
var unescape = strings.NewReplacer("~1", "/", "~0", "~")

// Steps splits a valid pointer into unescaped names and indexes. The empty pointer, which refers to the whole
// value, has no steps.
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

// Valid reports whether pointer is a valid JSON Pointer.
func Valid(pointer string) bool {
	if pointer != "" && pointer[0] != '/' {
		return false
	}
	for rest := pointer; ; {
		_, after, escaped := strings.Cut(rest, "~")
		if !escaped {
			return true
		}
		if after == "" || (after[0] != '0' && after[0] != '1') {
			return false
		}
		rest = after
	}
}
