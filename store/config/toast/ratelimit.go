package toast

import (
	"math"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/reader"
	"github.com/tollgate/tollgate/store/config/source"
)

// limitUnits lists the units for error messages.
const limitUnits = "second, minute, hour, day, week, month or year"

const (
	maxDescriptorDepth = 16
	maxDescriptorBytes = 256
)

// isLimits reports whether a document is a rate limit configuration.
func isLimits(o *object) bool {
	return !o.contains("swagger") && !o.contains("openapi") && (o.contains("descriptors") || o.contains("domain"))
}

// rateLimitConfig reads a rate limit configuration.
func (p *parser) rateLimitConfig(o, ext *object, d *config.API) {
	p.Needs = max(p.Needs, 4)
	const want = "the domain that clients of the rate limit service send"
	v, ok := o.need("domain", want)
	if !ok {
		return
	}

	l := &config.RateLimitConfig{Domain: p.plain(v, want)}
	d.Limits = l
	d.Key = config.LimitsKey(l.Domain)
	d.Name = l.Domain
	d.Schemes = nil
	if l.Domain == "" {
		p.Fail(v, "is empty: must be %s", want)
	} else if len(d.Key) > config.MaxKeyBytes {
		p.Fail(v, "is too long: must have at most %d bytes, where each byte other than a letter, digit, . or - counts as three",
			config.MaxKeyBytes-len(config.LimitsPrefix))
	}
	if p.Opts.Key != "" && p.Opts.Key != d.Key {
		p.Fail(v, "determines the name %s, not %s: don't pass a name", source.Quote(d.Key), reader.Quoted(p.Opts.Key))
	}

	l.Descriptors = p.descriptors(o, nil)
	if n := len(l.Limits()); n > config.MaxLimits {
		p.Fail(v, "has %d limits, but the limit is %d", n-len(config.LimitSeconds), config.MaxLimits-len(config.LimitSeconds))
	}

	p.formatOnlyExtension(o, ext)
	o.done("a rate limit service config")
}

// plain reads a string that YAML may have parsed as a number or boolean.
func (p *parser) plain(v source.Value, want string) string {
	if k := v.Kind(); k == source.KindNumber || k == source.KindBoolean {
		return strings.Clone(v.Raw)
	}
	s, _ := p.Text(v, want)
	return s
}

// descriptors reads one level of descriptors. The above argument names their ancestors.
func (p *parser) descriptors(o *object, above []string) (list []config.Descriptor) {
	v, ok := o.take("descriptors")
	if !ok || v.Raw == "null" {
		return nil
	}
	const want = `a list of descriptors, such as {"key":"user","rate_limit":{"unit":"minute","requests_per_unit":10}}`
	if v.Kind() != source.KindArray {
		p.InvalidValue(v, want)
		return nil
	}
	if len(above) == maxDescriptorDepth {
		p.Fail(v, "is nested too deeply: a descriptor can have at most %d entries", maxDescriptorDepth)
		return nil
	}

	seen := map[string]bool{}
	for _, item := range v.Items() {
		in, ok := p.object(item, `a descriptor, such as {"key":"user","rate_limit":{"unit":"minute","requests_per_unit":10}}`)
		if !ok {
			continue
		}
		descriptor, name := p.descriptor(in, above)
		if seen[name] {
			p.Fail(item, "appears twice: %s", reader.Quoted(name))
		}
		seen[name] = true
		list = append(list, descriptor)
	}
	return list
}

func (p *parser) descriptor(o *object, above []string) (d config.Descriptor, name string) {
	const wantKey = "the entry's key, a string"
	if v, ok := o.need("key", wantKey); ok {
		d.Key = p.plain(v, wantKey)
		if d.Key == "" {
			p.Fail(v, "is empty: must be %s", wantKey)
		}
	}
	if v, ok := o.take("value"); ok && v.Raw != "null" {
		d.Value = p.plain(v, "the entry's value, a string")
	}

	name = d.Key
	if d.Value != "" {
		name += "_" + d.Value
	}
	if len(name) > maxDescriptorBytes {
		p.Fail(o.in, "has a key and value of %d bytes, but the limit is %d", len(name), maxDescriptorBytes)
	}

	path := append(slices.Clone(above), name)
	shadow := o.boolean("shadow_mode", false, "true or false")
	d.QuotaMode = o.boolean("quota_mode", false, "true or false")
	d.DetailedMetric = o.boolean("detailed_metric", false, "true or false")
	d.ValueToMetric = o.boolean("value_to_metric", false, "true or false")
	d.ShareThreshold = o.boolean("share_threshold", false, "true or false")
	if d.ShareThreshold && !strings.Contains(name, "*") {
		v, _ := o.take("share_threshold")
		p.Fail(v, "requires a value that contains *")
	}
	o.take("metadata") // informational only

	if v, ok := o.take("rate_limit"); ok && v.Raw != "null" {
		d.Limit = p.limit(v, shadow)
		if l := d.Limit; l != nil && !l.Unlimited {
			l.Rule = strings.Join(path, ".")
			if len(l.Rule) > config.MaxEndpointBytes {
				p.Fail(o.in, "has %d bytes with the entries above it, but the limit is %d", len(l.Rule), config.MaxEndpointBytes)
			}
		}
	}

	d.Descriptors = p.descriptors(o, path)
	o.done("a descriptor")
	return d, name
}

func (p *parser) limit(v source.Value, shadow bool) *config.DescriptorLimit {
	o, ok := p.object(v, `an object such as {"unit":"minute","requests_per_unit":10}`)
	if !ok {
		return nil
	}

	l := &config.DescriptorLimit{Shadow: shadow, Unlimited: o.boolean("unlimited", false, "true or false")}
	unit, hasUnit := o.take("unit")
	if hasUnit {
		l.Unit = strings.ToLower(p.plain(unit, limitUnits))
	}
	switch known := config.LimitSeconds[l.Unit] != 0; {
	case l.Unlimited && known:
		p.Fail(unit, "cannot be combined with unlimited")
	case l.Unlimited:
	case !hasUnit:
		o.missingField("unit", limitUnits)
	case !known:
		p.InvalidValue(unit, limitUnits)
	}

	if o.has("requests_per_unit") {
		l.Max = uint32(o.integer("requests_per_unit", 0, math.MaxUint32))
	}
	if v, ok := o.take("name"); ok && v.Raw != "null" {
		l.Name = p.plain(v, "a string")
	}
	l.Replaces = p.replacedLimits(o, l.Name)
	o.done("rate_limit")
	return l
}

// replacedLimits reads the names of the limits that a limit replaces.
func (p *parser) replacedLimits(o *object, ownName string) (names []string) {
	for _, item := range o.array("replaces", false, `a list such as [{"name":"other"}]`) {
		in, ok := p.object(item, `an object such as {"name":"other"}`)
		if !ok {
			continue
		}
		name := ""
		if v, ok := in.need("name", "the name of another limit"); ok && v.Raw != "null" {
			name = p.plain(v, "the name of another limit")
		}
		in.done("an entry of replaces")

		switch name {
		case "":
			p.Fail(item, "does not match any limit's name")
		case ownName:
			p.Fail(item, "refers to its own limit")
		}
		names = append(names, name)
	}
	return names
}
