package kong

import (
	"cmp"
	"net/textproto"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"
)

// headerRule gives a header's final value in two cases: if the message has the header, and if it doesn't.
type headerRule struct{ IfPresent, IfAbsent headerValue }

// headerValue is a value to set. The zero value leaves the header as it is.
type headerValue struct {
	Set, Remove bool
	Text        string
}

// headerRules holds the rules by canonical header name.
type headerRules map[string]headerRule

// step is one operation of a transformer plugin.
type step struct{ action, name, value string }

// apply composes a step with the earlier ones.
func (h headerRules) apply(s step) {
	name := textproto.CanonicalMIMEHeaderKey(s.name)
	rule := h[name]
	rule.IfPresent = rule.IfPresent.after(s, !rule.IfPresent.Remove)
	rule.IfAbsent = rule.IfAbsent.after(s, rule.IfAbsent.Set)
	h[name] = rule
}

// after returns the value after a step, given whether the header is present before it.
func (v headerValue) after(s step, present bool) headerValue {
	switch {
	case s.action == "remove":
		return headerValue{Remove: true}
	case s.action == "append", s.action == "replace" && present, s.action == "add" && !present:
		return headerValue{Set: true, Text: s.value}
	}
	return v
}

// identityHeaders lists the headers that Kong sets or clears after authentication, which backends therefore trust.
var identityHeaders = []string{
	"X-Consumer-Username",
	"X-Consumer-Custom-Id",
	"X-Consumer-Groups",
	"X-Authenticated-Groups",
	"X-Credential-Identifier",
	"X-Credential-Username",
	"X-Anonymous-Consumer",
}

// hideIdentity removes the client's copies of the identity headers before any other rule sees them. Tollgate sets
// X-Consumer-Id itself if there is an API key.
func (h headerRules) hideIdentity(withID bool) {
	names := identityHeaders
	if withID {
		names = append(slices.Clone(names), "X-Consumer-Id")
	}
	for _, name := range names {
		if rule := h[name]; !rule.IfPresent.Set {
			h[name] = headerRule{IfPresent: headerValue{Remove: true}, IfAbsent: headerValue{Remove: true}}
		}
	}
}

// transformer converts a transformer plugin's replace.uri, and its header operations in the order in which Kong
// applies them.
func transformer(p *plugin) effect {
	uri := uriTemplate(p.config.text("replace.uri"))
	if uri != "" && uri.fault() != "" {
		return unconverted(p, "sets replace.uri to "+uri.fault())
	}

	var steps []step
	var host string
	for _, action := range []string{"remove", "rename", "replace", "add", "append"} {
		for _, text := range p.config.texts(action + ".headers") {
			name, value, hasValue := strings.Cut(text, ":")
			if !hasValue && action != "remove" {
				p.config.invalid(action+".headers", nil, "a list of NAME:VALUE")
			}

			s := step{action, strings.TrimSpace(name), strings.TrimSpace(value)}
			switch computed := strings.Contains(value, "$(") || isPlaceholder(value); {
			case strings.EqualFold(s.name, "Host"):
				if action == "replace" && computed {
					return unconverted(p, "replaces the Host header with a value that is computed or is a placeholder")
				}
				if action == "replace" && strings.HasPrefix(p.name, "request") {
					host = s.value
				}
				continue // Kong ignores the other operations
			case action == "rename":
				// Kong would overwrite the new header, so the backend may trust it.
				p.note(different, "%s is not renamed to %s; both headers are removed instead", s.name, s.value)
				steps = append(steps, step{action: "remove", name: s.value})
				s.action = "remove"
			case computed && action == "replace":
				p.note(different, "%s is removed, because its new value is computed or is a placeholder", s.name)
				s.action = "remove"
			case computed:
				p.note(different, "%s is not added, because its value is computed or is a placeholder", s.name)
				continue
			case action == "append":
				p.note(different, "%s replaces any existing value rather than being appended to it", s.name)
			}
			steps = append(steps, s)
		}
	}

	return effect{apply: func(pol *policy) {
		pol.URI = cmp.Or(uri, pol.URI)
		pol.Host = cmp.Or(host, pol.Host)
		rules := pol.Request
		if strings.HasPrefix(p.name, "response") {
			rules = pol.Response
		}
		for _, s := range steps {
			rules.apply(s)
		}
	}}
}

// MarshalYAML implements yaml.Marshaler.
func (r headerRule) MarshalYAML() (any, error) {
	if r.IfPresent.Set && r.IfPresent == r.IfAbsent {
		return r.IfPresent.Text, nil
	}

	node := &yaml.Node{}
	native := headerOperation{Remove: r.IfPresent.Remove}
	if r.IfPresent.Set {
		native.IfPresent = &r.IfPresent.Text
	}
	if r.IfAbsent.Set {
		native.IfAbsent = &r.IfAbsent.Text
	}

	err := node.Encode(native)
	node.Style = yaml.FlowStyle
	return node, err
}
