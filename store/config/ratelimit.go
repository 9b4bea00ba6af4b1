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

// RateLimitConfig is a configuration of Envoy's rate limit service, in the format of the reference
// (github.com/envoyproxy/ratelimit): limits for descriptors, which are lists of keys and values.
type RateLimitConfig struct {
	// Domain is the name that clients of the service send.
	Domain string
	// Descriptors are the first entries of descriptors.
	Descriptors []Descriptor
}

// Descriptor is one entry of a descriptor.
type Descriptor struct {
	Key string
	// Value is that of the entry, where * stands for any text; empty: any value.
	Value string
	// Limit holds for descriptors that end with this entry; nil: none does.
	Limit *Limit
	// Descriptors are the entries that may follow.
	Descriptors []Descriptor
	// QuotaMode reports a refusal without refusing.
	QuotaMode bool
	// ShareThreshold gives all values that match a Value with * one counter.
	ShareThreshold bool
	// DetailedMetric and ValueToMetric have metrics name the values of entries.
	DetailedMetric, ValueToMetric bool
}

// Limit is how many hits a window admits.
type Limit struct {
	// Rule is the endpoint of the quota condition that counts the hits; empty if the limit is
	// Unlimited.
	Rule string
	// Max is hits for each Unit: second, minute, hour, day, week, month or year.
	Max  uint32
	Unit string
	// Unlimited admits all hits.
	Unlimited bool
	// Shadow counts and refuses nobody.
	Shadow bool
	// Name is one that Replaces of others can name: those limits then do not hold.
	Name     string
	Replaces []string
}

// LimitSeconds are the lengths of windows, which begin at their multiples since 1970. A month has
// 30 days and a year 365, as in the reference.
var LimitSeconds = map[string]uint32{
	"second": 1, "minute": 60, "hour": 3600, "day": 86_400, "week": 7 * 86_400, "month": 30 * 86_400, "year": 365 * 86_400,
}

// ByDescriptor tells the callers of a limit apart: by the values of the descriptor.
const ByDescriptor = quota.By("claim:descriptor")

// OwnLimit is the endpoint of the condition for descriptors that bring a limit of their own
// for each unit. No limit of a document has a name that begins with a dot.
func OwnLimit(unit string) string { return "." + unit }

// LimitsKey is the key under which the limits of a domain of the rate limit service are kept. No
// API can have it: their keys have no ~ behind this beginning.
func LimitsKey(domain string) string {
	var b strings.Builder
	b.WriteString(LimitsPrefix)
	for _, c := range []byte(domain) {
		if c >= 'a' && c <= 'z' || c >= 'A' && c <= 'Z' || c >= '0' && c <= '9' || c == '-' || c == '.' {
			b.WriteByte(c)
		} else {
			fmt.Fprintf(&b, "~%02x", c)
		}
	}
	return b.String()
}

const LimitsPrefix = "ratelimit~"

// IsLimitsKey tells whether a domain of the catalogue has limits of the rate limit service.
func IsLimitsKey(key string) bool { return strings.HasPrefix(key, LimitsPrefix) }

// Limits lists the quota conditions of the limits. A condition admits one hit at least: hits
// on a limit of 0 cost two.
func (l *RateLimitConfig) Limits() (all []quota.Limit) {
	for _, unit := range slices.Sorted(maps.Keys(LimitSeconds)) {
		all = append(all, quota.Limit{
			Endpoint: OwnLimit(unit), Max: 1, ResetSeconds: LimitSeconds[unit], Fixed: true, By: ByDescriptor, MaxCallers: quota.DefaultMaxCallers,
			Plans: []quota.Plan{{Name: "own", Max: math.MaxUint32}},
		})
	}
	var add func([]Descriptor)
	add = func(list []Descriptor) {
		for i := range list {
			if limit := list[i].Limit; limit != nil && limit.Rule != "" {
				all = append(all, quota.Limit{
					Endpoint: limit.Rule, Max: max(uint64(limit.Max), 1), ResetSeconds: LimitSeconds[limit.Unit], Fixed: true,
					By: ByDescriptor, MaxCallers: quota.DefaultMaxCallers,
				})
			}
			add(list[i].Descriptors)
		}
	}
	add(l.Descriptors)
	return all
}

// Find returns what limits a descriptor, nil if nothing does, and appends the values that have a
// counter of their own to caller. The reference's rules hold: at each entry, key and value are
// looked for first, then values with *, then the key alone.
func (l *RateLimitConfig) Find(entries [][2]string, caller []byte) (found *Descriptor, _ []byte) {
	l.walk(entries, func(d *Descriptor, key, value string) {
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

// appendEntry appends an entry so that no other entries have the same text.
func appendEntry(b []byte, key, value string) []byte {
	b = append(strconv.AppendInt(append(b, key...), int64(len(value)), 10), ':')
	return append(b, value...)
}

// AppendEntries appends all entries of a descriptor that brings its own limit.
func AppendEntries(b []byte, entries [][2]string) []byte {
	for _, e := range entries {
		b = appendEntry(b, e[0], e[1])
	}
	return b
}

// FindBucket returns what limits a bucket, whose entries have no order, and the entries in the
// order of the limit; nil if nothing does.
func (l *RateLimitConfig) FindBucket(entries [][2]string) (found *Descriptor, ordered [][2]string) {
	return findBucket(l.Descriptors, entries, nil)
}

func findBucket(list []Descriptor, rest, before [][2]string) (found *Descriptor, ordered [][2]string) {
	for i, e := range rest {
		d := match(list, e[0], e[1])
		if d == nil {
			continue
		}
		path := append(slices.Clone(before), e)
		if len(rest) > 1 {
			if found, ordered := findBucket(d.Descriptors, slices.Delete(slices.Clone(rest), i, i+1), path); found != nil {
				return found, ordered
			}
		} else if d.Limit != nil {
			return d, path
		}
	}
	return nil, nil
}

// MetricName names the limit of a descriptor in metrics, as the reference does: without values
// that the configuration leaves open, unless it asks for them.
func (l *RateLimitConfig) MetricName(entries [][2]string) string {
	var plain, detailed []byte
	isDetailed := false
	add := func(b []byte, key, value string) []byte {
		if len(b) > 0 {
			b = append(b, '.')
		}
		if b = append(b, key...); value != "" {
			b = append(append(b, '_'), value...)
		}
		return b
	}
	l.walk(entries, func(d *Descriptor, key, value string) {
		shown := d.Value
		if d.ValueToMetric && !d.ShareThreshold {
			shown = value
		}
		if d.ShareThreshold {
			value = d.Value
		}
		plain, detailed, isDetailed = add(plain, key, shown), add(detailed, key, value), d.DetailedMetric
	})
	if isDetailed {
		return string(detailed)
	}
	return string(plain)
}

// walk visits what matches each entry, if there is something for all of them.
func (l *RateLimitConfig) walk(entries [][2]string, visit func(d *Descriptor, key, value string)) {
	list := l.Descriptors
	for _, e := range entries {
		d := match(list, e[0], e[1])
		if d == nil {
			return
		}
		list = d.Descriptors
	}
	list = l.Descriptors
	for _, e := range entries {
		d := match(list, e[0], e[1])
		visit(d, e[0], e[1])
		list = d.Descriptors
	}
}

// match finds an entry among those of a level.
func match(list []Descriptor, key, value string) *Descriptor {
	var pattern, whole *Descriptor
	for i := range list {
		d := &list[i]
		switch {
		case d.Key != key:
		case d.Value == "":
			whole = d
		case d.Value == value:
			return d
		case pattern == nil && strings.Contains(d.Value, "*") && hasPattern(d.Value, value):
			pattern = d
		}
	}
	if pattern != nil {
		return pattern
	}
	return whole
}

// hasPattern tells whether * in a pattern can stand for something that makes it the value.
func hasPattern(pattern, value string) bool {
	first, rest, _ := strings.Cut(pattern, "*")
	value, ok := strings.CutPrefix(value, first)
	if !ok {
		return false
	}
	for {
		part, more, isMore := strings.Cut(rest, "*")
		if !isMore {
			return strings.HasSuffix(value, part)
		}
		at := strings.Index(value, part)
		if at < 0 {
			return false
		}
		value, rest = value[at+len(part):], more
	}
}
