package plugin

import (
	"bytes"
	"slices"
	"strconv"

	"github.com/tollgate/tollgate/proxy/header"
	"github.com/tollgate/tollgate/store/quota"
)

var (
	rateLimitPolicy = []byte("RateLimit-Policy")
	rateLimit       = []byte("RateLimit")
)

// addRateLimitHeaders adds the headers from draft-ietf-httpapi-ratelimit-headers-11. RateLimit-Policy lists the limits, and
// RateLimit what remains of those whose state this node knows. A native API reports its best estimate and keeps the backend's
// policies, whereas a TOAST API reports a lower bound and replaces them.
func (e *Exchange) addRateLimitHeaders(native bool) {
	if e.state == nil || len(e.state.accounts.charge.Standings) == 0 {
		return
	}

	standings := e.state.accounts.charge.Standings
	buf := e.buffers()
	buf.policies = buf.policies[:0]
	buf.limits = buf.limits[:0]
	for i := range standings {
		s := &standings[i]
		state := quota.Estimate{Remaining: s.Remaining, ResetMillis: s.ResetMillis, Known: s.Known}
		buf.policies = appendSeparator(buf.policies)
		start := len(buf.policies)
		buf.policies = appendItem(buf.policies, s)
		if native {
			buf.policies = e.makeUnique(buf.policies, start)
			state = s.Estimate
		}

		if state.Known {
			buf.limits = append(appendSeparator(buf.limits), buf.policies[start:]...)
			buf.limits = strconv.AppendUint(append(buf.limits, ";r="...), state.Remaining, 10)
			resetSeconds := (state.ResetMillis + 999) / 1000
			buf.limits = strconv.AppendInt(append(buf.limits, ";t="...), resetSeconds, 10)
		}

		buf.policies = strconv.AppendUint(append(buf.policies, ";q="...), s.Max, 10)
		buf.policies = strconv.AppendInt(append(buf.policies, ";w="...), windowSeconds(&s.Name), 10)
	}

	if native {
		buf.policies = e.appendBackends(buf.policies, rateLimitPolicy)
		buf.limits = e.appendBackends(buf.limits, rateLimit)
	}
	e.Response.Set(rateLimitPolicy, buf.policies)
	if len(buf.limits) > 0 {
		e.Response.Set(rateLimit, buf.limits)
	}
}

func appendSeparator(list []byte) []byte {
	if len(list) == 0 {
		return list
	}
	return append(list, ", "...)
}

// makeUnique adds a number to the quoted name at the end of a list, which begins at start, if an earlier policy or one of the
// backend's has that name too.
func (e *Exchange) makeUnique(list []byte, start int) []byte {
	end := len(list) - len(`"`)
	for number := int64(2); bytes.Contains(list[:start], list[start:]) || e.backendHasPolicy(list[start:]); number++ {
		list = append(list[:end], '-')
		list = strconv.AppendInt(list, number, 10)
		list = append(list, '"')
	}
	return list
}

func (e *Exchange) backendHasPolicy(name []byte) bool {
	return slices.ContainsFunc(e.Response.Fields, func(f header.Field) bool {
		return (isNamed(f, rateLimitPolicy) || isNamed(f, rateLimit)) && bytes.Contains(f.Value, name)
	})
}

func isNamed(f header.Field, name []byte) bool {
	return len(f.Name) == len(name) && bytes.EqualFold(f.Name, name)
}

// appendBackends appends the items of the backend's header to a list. It skips a dictionary, such as limit=100, which earlier
// drafts used and which would make the whole list invalid.
func (e *Exchange) appendBackends(list, name []byte) []byte {
	for _, f := range e.Response.Fields {
		if !isNamed(f, name) || len(f.Value) == 0 {
			continue
		}
		first, _, _ := bytes.Cut(f.Value, []byte(";"))
		first = header.Trim(first)
		if bytes.HasPrefix(first, []byte(`"`)) || !bytes.Contains(first, []byte("=")) {
			list = append(appendSeparator(list), f.Value...)
		}
	}
	return list
}

// appendItem appends a limit's name as a structured list item. The name encodes the limit's scope, its window
// and what it is keyed by.
func appendItem(b []byte, s *quota.Standing) []byte {
	b = append(b, '"')
	switch {
	case s.Scope == quota.ScopeProduct:
		b = append(b, "product-"...)
	case s.Name.Endpoint == "":
		b = append(b, "domain-"...)
	default:
		b = append(b, "endpoint-"...)
	}

	if unit := s.Name.Period.Unit; unit != quota.NoUnit {
		b = append(b, unit.String()...)
	} else {
		b = append(strconv.AppendUint(b, uint64(s.Name.ResetSeconds), 10), 's')
	}
	if s.Name.Bucket {
		b = append(b, "-bucket"...)
	}

	if s.Name.By != quota.ByAll {
		b = append(b, '-')
		for _, ch := range []byte(s.Name.By) {
			if ch < ' ' || ch > '~' || ch == '"' || ch == '\\' {
				ch = '?'
			}
			b = append(b, ch)
		}
	}
	return append(b, '"')
}

// windowSeconds returns the length of a window, in seconds. A month counts as 30 days.
func windowSeconds(n *quota.LimitName) int64 {
	return int64(max(n.ResetSeconds, n.Period.Unit.Seconds()))
}
