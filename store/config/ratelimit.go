package config

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/tollgate/tollgate/store/quota"
)

// RateLimitConfig configures Envoy's rate limit service, following the reference implementation
// (github.com/envoyproxy/ratelimit). It sets limits on descriptors, which are lists of key-value entries.
type RateLimitConfig struct {
	// Domain is the rate limit domain that clients send.
	Domain string
	// Descriptors match the first entry of a descriptor.
	Descriptors []Descriptor
}

// Descriptor matches one entry of a descriptor.
type Descriptor struct {
	Key string
	// Value may contain * wildcards. If it is empty, any value matches.
	Value string
	// Limit, if set, applies to descriptors that end with this entry.
	Limit *DescriptorLimit
	// Descriptors match the next entry.
	Descriptors []Descriptor
	// QuotaMode rejects a request only if all of its descriptors in this mode are over their limits.
	QuotaMode bool
	// ShareThreshold makes all values that match a wildcard share one counter.
	ShareThreshold bool
	// DetailedMetric and ValueToMetric include entry values in metric names.
	DetailedMetric, ValueToMetric bool
}

// DescriptorLimit is the number of hits allowed per window.
type DescriptorLimit struct {
	// Rule is the Endpoint field of the quota.Limit that counts the hits. It is empty if Unlimited is set.
	Rule string
	// Max is the number of hits per Unit, which is second, minute, hour, day, week, month or year.
	Max  uint32
	Unit string
	// Unlimited admits all hits.
	Unlimited bool
	// Shadow counts hits but never rejects them.
	Shadow bool
	// Name lets other limits list this one in Replaces. This limit is disabled whenever one of those applies.
	Name     string
	Replaces []string
}

// LimitSeconds maps each unit to its window length. Windows are aligned to the Unix epoch. As in the reference
// implementation, a month has 30 days and a year has 365.
var LimitSeconds = map[string]uint32{
	"second": 1,
	"minute": 60,
	"hour":   3600,
	"day":    86_400,
	"week":   7 * 86_400,
	"month":  30 * 86_400,
	"year":   365 * 86_400,
}

// ByDescriptor keys a limit by the descriptor's values.
const ByDescriptor = quota.By("claim:descriptor")

// OwnLimit returns the Endpoint field of the quota.Limit that counts descriptors whose limit override uses the
// given unit. The result starts with a dot, so that it differs from the names of configured limits.
func OwnLimit(unit string) string { return "." + unit }

// LimitsKey returns the catalog key for a rate limit domain. Its prefix is reserved, so it cannot collide with
// an API's key.
func LimitsKey(domain string) string {
	var b strings.Builder
	b.WriteString(LimitsPrefix)
	for _, c := range []byte(domain) {
		isAlphanumeric := (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || (c >= '0' && c <= '9')
		if isAlphanumeric || c == '-' || c == '.' {
			b.WriteByte(c)
		} else {
			fmt.Fprintf(&b, "~%02x", c)
		}
	}
	return b.String()
}

// LimitsPrefix starts the catalog key of every rate limit configuration.
const LimitsPrefix = "ratelimit~"

// IsLimitsKey reports whether a catalog key belongs to a rate limit configuration.
func IsLimitsKey(key string) bool { return strings.HasPrefix(key, LimitsPrefix) }

// Limits returns the quota limits that implement the configuration. A quota limit must allow at least one hit,
// so a limit of 0 is stored as 1 and its hits cost two units.
func (c *RateLimitConfig) Limits() (all []quota.Limit) {
	for _, unit := range slices.Sorted(maps.Keys(LimitSeconds)) {
		all = append(all, quota.Limit{
			Endpoint:     OwnLimit(unit),
			Max:          1,
			ResetSeconds: LimitSeconds[unit],
			Fixed:        true,
			By:           ByDescriptor,
			MaxCallers:   quota.DefaultMaxCallers,
			Plans:        []quota.Plan{{Name: "own", Max: math.MaxUint32}}, // makes TakesMaxFromRequest true
		})
	}

	var add func([]Descriptor)
	add = func(list []Descriptor) {
		for i := range list {
			if limit := list[i].Limit; limit != nil && limit.Rule != "" {
				all = append(all, quota.Limit{
					Endpoint:     limit.Rule,
					Max:          max(uint64(limit.Max), 1),
					ResetSeconds: LimitSeconds[limit.Unit],
					Fixed:        true,
					By:           ByDescriptor,
					MaxCallers:   quota.DefaultMaxCallers,
				})
			}
			add(list[i].Descriptors)
		}
	}
	add(c.Descriptors)
	return all
}

// Find returns the Descriptor whose limit applies to the entries, or nil. It also appends the counter key to
// the caller slice. As in the reference implementation, each entry is matched by exact value first, then by
// wildcard value, and finally by key alone.
func (c *RateLimitConfig) Find(entries [][2]string, caller []byte) (found *Descriptor, _ []byte) {
	c.walk(entries, func(d *Descriptor, key, value string) {
		if d.ShareThreshold {
			value = d.Value
		}
		caller = appendEntry(caller, key, value)
		found = d
	})
	if found != nil && found.Limit == nil {
		found = nil
	}
	return found, caller
}

// appendEntry appends an entry to a counter key, prefixing the value with its length.
func appendEntry(b []byte, key, value string) []byte {
	b = append(b, key...)
	b = strconv.AppendInt(b, int64(len(value)), 10)
	b = append(b, ':')
	return append(b, value...)
}

// AppendEntries appends the counter key for a descriptor with a limit override.
func AppendEntries(b []byte, entries [][2]string) []byte {
	for _, e := range entries {
		b = appendEntry(b, e[0], e[1])
	}
	return b
}

// FindBucket is like Find for a bucket, whose entries are unordered. It also returns the entries in the order
// that the limit expects.
func (c *RateLimitConfig) FindBucket(entries [][2]string) (found *Descriptor, ordered [][2]string) {
	return findBucket(c.Descriptors, entries, nil)
}

func findBucket(list []Descriptor, rest, before [][2]string) (found *Descriptor, ordered [][2]string) {
	for i, e := range rest {
		d := match(list, e[0], e[1])
		if d == nil {
			continue
		}

		path := append(slices.Clone(before), e)
		if len(rest) > 1 {
			others := slices.Delete(slices.Clone(rest), i, i+1)
			if found, ordered := findBucket(d.Descriptors, others, path); found != nil {
				return found, ordered
			}
		} else if d.Limit != nil {
			return d, path
		}
	}
	return nil, nil
}

// MetricName returns the name of a descriptor's limit in metrics. As in the reference implementation, the name
// omits entry values that the configuration does not specify, unless the configuration asks to include them.
func (c *RateLimitConfig) MetricName(entries [][2]string) string {
	var plain, detailed []byte
	isDetailed := false
	add := func(b []byte, key, value string) []byte {
		if len(b) > 0 {
			b = append(b, '.')
		}
		b = append(b, key...)
		if value != "" {
			b = append(append(b, '_'), value...)
		}
		return b
	}

	c.walk(entries, func(d *Descriptor, key, value string) {
		shown := d.Value
		if d.ValueToMetric && !d.ShareThreshold {
			shown = value
		}
		if d.ShareThreshold {
			value = d.Value
		}
		plain = add(plain, key, shown)
		detailed = add(detailed, key, value)
		isDetailed = d.DetailedMetric
	})

	if isDetailed {
		return string(detailed)
	}
	return string(plain)
}

// walk visits the Descriptor that matches each entry, but only if all entries match.
func (c *RateLimitConfig) walk(entries [][2]string, visit func(d *Descriptor, key, value string)) {
	list := c.Descriptors
	for _, e := range entries {
		d := match(list, e[0], e[1])
		if d == nil {
			return
		}
		list = d.Descriptors
	}

	list = c.Descriptors
	for _, e := range entries {
		d := match(list, e[0], e[1])
		visit(d, e[0], e[1])
		list = d.Descriptors
	}
}

// match returns the best match for an entry within one level, or nil.
func match(list []Descriptor, key, value string) *Descriptor {
	var byWildcard, byKey *Descriptor
	for i := range list {
		d := &list[i]
		switch {
		case d.Key != key:
		case d.Value == "":
			byKey = d
		case d.Value == value:
			return d
		case byWildcard == nil && strings.Contains(d.Value, "*") && matches(d.Value, value):
			byWildcard = d
		}
	}

	if byWildcard != nil {
		return byWildcard
	}
	return byKey
}
