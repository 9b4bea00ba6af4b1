package catalog

import (
	"fmt"
	"maps"
	"math"
	"slices"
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

// limitUnits are the names of units, for people.
const limitUnits = "second, minute, hour, day, week, month or year"

const (
	maxDescriptorDepth = 16
	maxDescriptorBytes = 256
)

// ByDescriptor tells the callers of a limit apart: by the values of the descriptor.
const ByDescriptor = quota.By("claim:descriptor")

// OwnLimit is the endpoint of the condition for descriptors that bring a limit of their own
// for each unit. No limit of a document has a name that begins with a dot.
func OwnLimit(unit string) string { return "." + unit }

// LimitsKey is the key under which the limits of a domain of the rate limit service are kept. No
// API can have it: their keys have no ~ behind this beginning.
func LimitsKey(domain string) string {
	var b strings.Builder
	b.WriteString(limitsPrefix)
	for _, c := range []byte(domain) {
		if c >= 'a' && c <= 'z' || c >= 'A' && c <= 'Z' || c >= '0' && c <= '9' || c == '-' || c == '.' {
			b.WriteByte(c)
		} else {
			fmt.Fprintf(&b, "~%02x", c)
		}
	}
	return b.String()
}

const limitsPrefix = "ratelimit~"

// IsLimitsKey tells whether a domain of the catalogue has limits of the rate limit service.
func IsLimitsKey(key string) bool { return strings.HasPrefix(key, limitsPrefix) }

// isLimits tells such a configuration from an API.
func isLimits(o *object) bool {
	return !o.stands("swagger") && !o.stands("openapi") && (o.stands("descriptors") || o.stands("domain"))
}

// rateLimitConfig reads the document as a configuration of the rate limit service.
func (p *parser) rateLimitConfig(o, ext *object, d *Domain) {
	p.needs = max(p.needs, 4)
	const want = "the name of the domain that clients of the rate limit service send"
	v, ok := o.need("domain", want)
	if !ok {
		return
	}
	l := &RateLimitConfig{Domain: p.plain(v, want)}
	d.Limits, d.Key, d.Name, d.Schemes = l, LimitsKey(l.Domain), l.Domain, nil
	if l.Domain == "" {
		p.fail(v, "is empty: must be %s", want)
	} else if len(d.Key) > MaxKeyBytes {
		p.fail(v, "is too long: must have %d bytes at most, where each byte other than letters, digits, . and - counts as three", MaxKeyBytes-len(limitsPrefix))
	}
	if p.opts.Key != "" && p.opts.Key != d.Key {
		p.fail(v, "gives the limits the key %s, not %s: leave the key out", quote(d.Key), shorten(quote(p.opts.Key), maxShown))
	}
	l.Descriptors = p.descriptors(o, nil)
	if n := len(l.limits()); n > MaxLimits {
		p.fail(v, "has %d limits, at most %d are allowed", n-len(LimitSeconds), MaxLimits-len(LimitSeconds))
	}
	p.format(ext)
	p.store(o, ext)
	if ext != nil {
		ext.take(fieldFormat)
		ext.done(Extension)
		o.take(Extension)
	}
	o.done("a configuration of the rate limit service")
}

// plain is a text, which YAML may take for a number or a truth value.
func (p *parser) plain(v value, want string) string {
	if k := v.kind(); k == kindNumber || k == kindBoolean {
		return strings.Clone(v.raw)
	}
	s, _ := p.text(v, want)
	return s
}

// descriptors reads a list of entries; above are those before them.
func (p *parser) descriptors(o *object, above []string) (list []Descriptor) {
	v, ok := o.take("descriptors")
	if !ok || v.raw == "null" {
		return nil
	}
	const want = `a list of descriptors, such as {"key":"user","rate_limit":{"unit":"minute","requests_per_unit":10}}`
	if v.kind() != kindArray {
		p.wrong(v, want)
		return nil
	}
	if len(above) == maxDescriptorDepth {
		p.fail(v, "is nested too deep: a descriptor has %d entries at most", maxDescriptorDepth)
		return nil
	}
	seen := map[string]bool{}
	for _, item := range v.items() {
		in, ok := p.object(item, `a descriptor, such as {"key":"user","rate_limit":{"unit":"minute","requests_per_unit":10}}`)
		if !ok {
			continue
		}
		one, name := p.descriptor(in, above)
		if seen[name] {
			p.fail(item, "stands here twice: %s", shorten(quote(name), maxShown))
		}
		seen[name] = true
		list = append(list, one)
	}
	return list
}

func (p *parser) descriptor(o *object, above []string) (d Descriptor, name string) {
	const wantKey = "the key of the entry, a text"
	if v, ok := o.need("key", wantKey); ok {
		if d.Key = p.plain(v, wantKey); d.Key == "" {
			p.fail(v, "is empty: must be %s", wantKey)
		}
	}
	if v, ok := o.take("value"); ok && v.raw != "null" {
		d.Value = p.plain(v, "the value of the entry, a text")
	}
	if name = d.Key; d.Value != "" {
		name += "_" + d.Value
	}
	if len(name) > maxDescriptorBytes {
		p.fail(o.in, "has a key and value of %d bytes, at most %d are allowed", len(name), maxDescriptorBytes)
	}
	path := append(slices.Clone(above), name)
	shadow := o.boolean("shadow_mode", false, "true or false")
	d.QuotaMode = o.boolean("quota_mode", false, "true or false")
	d.DetailedMetric, d.ValueToMetric = o.boolean("detailed_metric", false, "true or false"), o.boolean("value_to_metric", false, "true or false")
	if d.ShareThreshold = o.boolean("share_threshold", false, "true or false"); d.ShareThreshold && !strings.Contains(name, "*") {
		v, _ := o.take("share_threshold")
		p.fail(v, "goes only with a value that has a *")
	}
	o.take("metadata") // for people
	if v, ok := o.take("rate_limit"); ok && v.raw != "null" {
		d.Limit = p.limit(v, shadow)
		if l := d.Limit; l != nil && !l.Unlimited {
			l.Rule = strings.Join(path, ".")
			if len(l.Rule) > maxEndpointBytes {
				p.fail(o.in, "has %d bytes with the entries above it, at most %d are allowed", len(l.Rule), maxEndpointBytes)
			}
		}
	}
	d.Descriptors = p.descriptors(o, path)
	o.done("a descriptor")
	return d, name
}

func (p *parser) limit(v value, shadow bool) *Limit {
	o, ok := p.object(v, `an object such as {"unit":"minute","requests_per_unit":10}`)
	if !ok {
		return nil
	}
	l := &Limit{Shadow: shadow, Unlimited: o.boolean("unlimited", false, "true or false")}
	unit, hasUnit := o.take("unit")
	if hasUnit {
		l.Unit = strings.ToLower(p.plain(unit, limitUnits))
	}
	switch known := LimitSeconds[l.Unit] != 0; {
	case l.Unlimited && known:
		p.fail(unit, "does not go with unlimited")
	case l.Unlimited:
	case !hasUnit:
		o.missing("unit", limitUnits)
	case !known:
		p.wrong(unit, limitUnits)
	}
	if o.has("requests_per_unit") {
		l.Max = uint32(o.integer("requests_per_unit", 0, math.MaxUint32))
	}
	if v, ok := o.take("name"); ok && v.raw != "null" {
		l.Name = p.plain(v, "a text")
	}
	for _, item := range o.array("replaces", false, `a list such as [{"name":"other"}]`) {
		in, ok := p.object(item, `an object such as {"name":"other"}`)
		if !ok {
			continue
		}
		name := ""
		if v, ok := in.need("name", "the name of another limit"); ok && v.raw != "null" {
			name = p.plain(v, "the name of another limit")
		}
		in.done("an entry of replaces")
		switch name {
		case "":
			p.fail(item, "names no limit")
		case l.Name:
			p.fail(item, "names the limit that it stands in")
		}
		l.Replaces = append(l.Replaces, name)
	}
	o.done("rate_limit")
	return l
}

// limits lists the quota conditions of the limits. A condition admits one hit at least: hits
// on a limit of 0 cost two.
func (l *RateLimitConfig) limits() (all []quota.Limit) {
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
