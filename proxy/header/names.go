package header

import (
	"slices"
	"strings"
)

// EqualLower compares a header's name with a lowercase name, which must have the same length.
func EqualLower(name []byte, lower string) bool {
	for i, b := range name {
		if 'A' <= b && b <= 'Z' {
			b += 'a' - 'A'
		}
		if b != lower[i] {
			return false
		}
	}
	return true
}

// HasAnyPrefix reports whether a header's name starts with one of the lowercase prefixes.
func HasAnyPrefix(name []byte, prefixes []string) bool {
	return slices.ContainsFunc(prefixes, func(prefix string) bool {
		return len(name) >= len(prefix) && EqualLower(name[:len(prefix)], prefix)
	})
}

// SettableNames returns the names of configured headers in a stable order. It omits framing and hop-by-hop headers,
// which the gateway computes, and Via, which is needed for loop detection.
func SettableNames[V any](fields map[string]V) (names []string) {
	for name := range fields {
		if Lookup([]byte(name))&(Hop|ContentLength|Host|Via) == 0 {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

var credentialWords = []string{
	"auth", "cookie", "token", "key", "secret", "password", "credential", "signature", "session",
}

// SuggestsCredential reports whether a header's name suggests that its value is secret.
func SuggestsCredential(name string) bool {
	lower := strings.ToLower(name)
	return slices.ContainsFunc(credentialWords, func(word string) bool { return strings.Contains(lower, word) })
}
