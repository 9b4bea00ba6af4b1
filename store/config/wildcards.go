package config

import (
	"strings"
)

// matches reports whether a pattern with * wildcards matches the entire text.
func matches(pattern, text string) bool {
	prefix, pattern, hasWildcard := strings.Cut(pattern, "*")
	if !hasWildcard {
		return prefix == text
	}
	text, ok := strings.CutPrefix(text, prefix)
	if !ok {
		return false
	}

	for {
		literal, rest, hasWildcard := strings.Cut(pattern, "*")
		if !hasWildcard {
			return strings.HasSuffix(text, literal)
		}
		at := strings.Index(text, literal)
		if at < 0 {
			return false
		}
		text = text[at+len(literal):]
		pattern = rest
	}
}

// outranks reports whether a pattern takes precedence over another: the longer one wins, then the one that sorts first.
func outranks(pattern, other string) bool {
	if len(pattern) != len(other) {
		return len(pattern) > len(other)
	}
	return pattern < other
}

// overlap reports whether some name matches both patterns. If both have a wildcard, only their ends can rule that out.
func overlap(a, b string) bool {
	partsA, partsB := strings.Split(a, "*"), strings.Split(b, "*")
	if len(partsA) == 1 || len(partsB) == 1 {
		return matches(a, b) || matches(b, a)
	}

	startA, endA := partsA[0], partsA[len(partsA)-1]
	startB, endB := partsB[0], partsB[len(partsB)-1]
	startsAgree := strings.HasPrefix(startA, startB) || strings.HasPrefix(startB, startA)
	endsAgree := strings.HasSuffix(endA, endB) || strings.HasSuffix(endB, endA)
	return startsAgree && endsAgree
}
