package kong

import (
	"cmp"
	"slices"
	"strings"
)

// tier is the first criterion of a rank.
type tier uint8

const (
	traditionalTier tier = iota // a route with hosts, paths and similar fields
	expressionTier              // a route with an expression
	overflowTier                // a negative regex_priority, which Kong 3 may turn into the highest priority
)

// rank is a matcher's priority in Kong's router, where the highest wins. The fields are in order of significance,
// and those that the file's version of Kong ignores are zero.
type rank struct {
	tier tier
	// fieldCount is the number of matchingFields that the route has.
	fieldCount int
	// fieldMask has a bit for each of those fields, with the first in the highest bit. Only Kong 2 uses it.
	fieldMask uint
	// wildcardPort is true if a host has both a wildcard and a port. Only Kong 2 uses it.
	wildcardPort bool
	// plainHosts is true if the route has hosts, and none has a wildcard.
	plainHosts bool
	// A regular expression beats a prefix. Kong 2 checks this before the number of headers, and Kong 3 after it.
	regexInKong2 bool
	headerCount  int
	regexInKong3 bool
	// priority is an expression's priority, a regular expression's regex_priority, or a prefix's length.
	priority int64
	// createdAt breaks ties in Kong 2, where the older route wins.
	createdAt int64
}

// compare returns a positive number if r beats other, a negative one if it loses, and 0 for a tie.
func (r rank) compare(other rank) int {
	return cmp.Or(
		cmp.Compare(r.tier, other.tier),
		cmp.Compare(r.fieldCount, other.fieldCount),
		cmp.Compare(r.fieldMask, other.fieldMask),
		compareBools(r.wildcardPort, other.wildcardPort),
		compareBools(r.plainHosts, other.plainHosts),
		compareBools(r.regexInKong2, other.regexInKong2),
		cmp.Compare(r.headerCount, other.headerCount),
		compareBools(r.regexInKong3, other.regexInKong3),
		cmp.Compare(r.priority, other.priority),
		cmp.Compare(other.createdAt, r.createdAt),
	)
}

// compareBools orders false before true.
func compareBools(a, b bool) int {
	switch {
	case a == b:
		return 0
	case a:
		return 1
	}
	return -1
}

// matchingFields lists the fields by which a traditional route selects requests.
var matchingFields = []string{"hosts", "headers", "paths", "methods", "snis", "sources", "destinations"}

// rankOf returns the rank of one of a traditional route's paths.
func (f *file) rankOf(r *route, path string, isRegex bool) rank {
	result := rank{tier: traditionalTier}

	var fieldMask uint
	for _, name := range matchingFields {
		fieldMask <<= 1
		if r.has(name) {
			fieldMask |= 1
			result.fieldCount++
		}
	}

	wildcards := slices.DeleteFunc(r.texts("hosts"), func(h string) bool { return !strings.Contains(h, "*") })
	result.plainHosts = r.get("hosts") != nil && len(wildcards) == 0

	headers, _ := mappingOf(r.get("headers"))
	result.headerCount = len(headers)

	result.priority = int64(len(path))
	if isRegex {
		result.priority = r.number("regex_priority")
	}

	if f.legacy {
		result.fieldMask = fieldMask
		result.wildcardPort = slices.ContainsFunc(wildcards, func(h string) bool { return withoutPort(h) != h })
		result.regexInKong2 = isRegex
		result.createdAt = r.number("created_at")
	} else {
		result.regexInKong3 = isRegex
	}
	return result
}
