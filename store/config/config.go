package config

import (
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"
)

// Bounds of a domain. Documents beyond them are refused by Parse, commands
// beyond them by Command.Check. They may be raised later, never lowered: the
// Raft log holds commands that were checked against the old ones.
const (
	// MaxDocumentBytes bounds a document as it is sent and as it is stored. A command
	// with one that does not compress must fit into store.MaxCommandBytes.
	MaxDocumentBytes = 20 << 20
	// MaxDepth bounds how deep objects and arrays of a document may nest.
	MaxDepth = 100
	// MaxKeyBytes bounds a domain's key.
	MaxKeyBytes = 64
	// MaxNameRunes bounds a domain's name, in characters.
	MaxNameRunes = 256
	// MaxPatternBytes bounds an endpoint's path pattern.
	MaxPatternBytes = 1024
	// MaxEndpoints bounds the endpoints of one domain.
	MaxEndpoints = 50_000
	// MaxLimits bounds the quota conditions of one domain with its
	// endpoints.
	MaxLimits = 40_000
	// MaxQuotaLimits bounds the conditions of a single quota.
	MaxQuotaLimits = 32
	// MaxQuota is the largest maxUsageQuota, in calls.
	MaxQuota = 1_000_000_000_000
	// MaxResetSeconds is the largest resetTimeSeconds: 365 days.
	MaxResetSeconds = 31_536_000
)

// Bounds of labels.
const (
	// MaxLabels bounds the labels of a consumer.
	MaxLabels          = 16
	MaxLabelNameBytes  = 64
	MaxLabelValueBytes = 256
)

// LabelFault says what is wrong with the name of a label; empty: nothing. Names are parts of
// headers, which know no upper case.
func LabelFault(name string) string {
	if len(name) < 1 || len(name) > MaxLabelNameBytes || strings.ContainsFunc(name, func(r rune) bool { return r != '-' && (r < '0' || r > '9') && (r < 'a' || r > 'z') }) {
		return fmt.Sprintf("a label has a name of 1 to %d of a-z 0-9 -", MaxLabelNameBytes)
	}
	return ""
}

// LabelValueFault says what is wrong with the value of a label; empty: nothing. Headers contain
// it.
func LabelValueFault(value string) string {
	if len(value) < 1 || len(value) > MaxLabelValueBytes || !utf8.ValidString(value) || strings.TrimSpace(value) != value || strings.ContainsFunc(value, unicode.IsControl) {
		return fmt.Sprintf("the value of a label is a text of 1 to %d bytes, without spaces around it and control characters", MaxLabelValueBytes)
	}
	return ""
}

const (
	MaxClockSkew = 86_400 // seconds
	MaxCORSAge   = 86_400 // seconds
	MaxIPs       = 10_000
)

// Bounds of the fields of conditions.
const (
	MaxPlanBytes  = 64
	MaxClaimBytes = 100
	MaxZoneBytes  = 64
)

// Problem is one thing wrong at one place of a document.
type Problem struct {
	// Path is a JSON path such as "$.paths['/x'].get".
	Path string `json:"path"`
	// Message says what is wrong and what would be right.
	Message string `json:"message"`
}

// Problems is everything wrong with a document, in document order. It is the
// type of every error that Parse and Rename return.
type Problems []Problem

// Error lists the problems, one a line.
func (ps Problems) Error() string {
	lines := make([]string, len(ps))
	for i, p := range ps {
		lines[i] = p.Path + ": " + p.Message
	}
	return strings.Join(lines, "\n")
}

// Bounds in bytes.
const (
	MaxNameBytes     = 4 * MaxNameRunes
	MaxEndpointBytes = len("OPTIONS ") + MaxPatternBytes
)
