package config

import (
	"slices"
	"strconv"
	"strings"
)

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
