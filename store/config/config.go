// Package config defines the configuration model of an API: an [API] with its endpoints and plugin settings,
// or else a [Product] or a [RateLimitConfig]. It also holds the size limits that readers and the replicated
// state share.
//
// The model is independent of any file format and has no state. A reader such as package toast produces an
// API, the proxy serves it, and package catalog stores it as a [Draft].
package config

import (
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"
)

// Size limits of an API. Readers reject documents that exceed them, and the catalog rejects such commands. The
// limits may be raised but never lowered, because the Raft log holds commands that were checked against the old
// values.
const (
	// MaxDocumentBytes limits a document, both as uploaded and as stored. A command with an incompressible
	// document must still fit in store.MaxCommandBytes.
	MaxDocumentBytes = 20 << 20
	// MaxDepth limits the nesting of objects and arrays in a document.
	MaxDepth = 100
	// MaxKeyBytes limits the length of API.Key.
	MaxKeyBytes = 64
	// MaxNameRunes limits the length of API.Name, in characters.
	MaxNameRunes = 256
	// MaxPatternBytes limits the length of an endpoint's path pattern.
	MaxPatternBytes = 1024
	// MaxEndpoints is the maximum number of endpoints per API.
	MaxEndpoints = 50_000
	// MaxLimits is the maximum number of limits per API, including those on its endpoints.
	MaxLimits = 40_000
	// MaxQuotaLimits is the maximum number of limits per quota.
	MaxQuotaLimits = 32
	// MaxQuota is the largest allowed maxUsageQuota.
	MaxQuota = 1_000_000_000_000
	// MaxResetSeconds is the largest allowed resetTimeSeconds (365 days).
	MaxResetSeconds = 31_536_000
)

// Size limits for consumer labels.
const (
	// MaxLabels is the maximum number of labels per consumer.
	MaxLabels          = 16
	MaxLabelNameBytes  = 64
	MaxLabelValueBytes = 256
)

// LabelFault explains why a label name is invalid, or returns "" if it is valid. Names must be lowercase
// because they become part of case-insensitive header names.
func LabelFault(name string) string {
	isInvalid := func(r rune) bool { return r != '-' && (r < '0' || r > '9') && (r < 'a' || r > 'z') }
	if len(name) < 1 || len(name) > MaxLabelNameBytes || strings.ContainsFunc(name, isInvalid) {
		return fmt.Sprintf("a label name must be 1 to %d characters from a-z 0-9 -", MaxLabelNameBytes)
	}
	return ""
}

// LabelValueFault explains why a label value is invalid, or returns "" if it is valid. Values must be safe to
// send in a header.
func LabelValueFault(value string) string {
	if len(value) < 1 || len(value) > MaxLabelValueBytes || !isTrimmedText(value) {
		return fmt.Sprintf("a label value must be 1 to %d bytes, without control characters or surrounding spaces",
			MaxLabelValueBytes)
	}
	return ""
}

func isTrimmedText(s string) bool {
	return utf8.ValidString(s) && strings.TrimSpace(s) == s && !strings.ContainsFunc(s, unicode.IsControl)
}

// Bounds for the HMAC, JWT, CORS and IPACL plugins.
const (
	MaxClockSkew = 86_400 // seconds
	MaxCORSAge   = 86_400 // seconds
	MaxIPs       = 10_000
)

// Maximum lengths of plan names, claim names and time zone names.
const (
	MaxPlanBytes  = 64
	MaxClaimBytes = 100
	MaxZoneBytes  = 64
)

// Problem is an error or warning at one location in a document.
type Problem struct {
	// Path is a JSON path such as "$.paths['/x'].get".
	Path string `json:"path"`
	// Message explains what is wrong and how to fix it.
	Message string `json:"message"`
}

// Problems lists all problems of a document, in document order. Readers return their errors as this type.
type Problems []Problem

// Error returns the problems, one per line.
func (ps Problems) Error() string {
	lines := make([]string, len(ps))
	for i, p := range ps {
		lines[i] = p.Path + ": " + p.Message
	}
	return strings.Join(lines, "\n")
}

// Maximum encoded lengths of a display name and an endpoint ID.
const (
	MaxNameBytes     = 4 * MaxNameRunes
	MaxEndpointBytes = len("OPTIONS ") + MaxPatternBytes
)
