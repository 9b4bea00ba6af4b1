package plugin

import (
	"strconv"

	"github.com/tollgate/tollgate/store/quota"
)

var (
	rateLimitPolicy = []byte("RateLimit-Policy")
	rateLimit       = []byte("RateLimit")
)

// addRateLimitHeaders adds the headers from draft-ietf-httpapi-ratelimit-headers-11. RateLimit-Policy lists the
// limits. RateLimit gives a lower bound on the remaining units, and omits limits whose state this node doesn't
// know.
func (c *Exchange) addRateLimitHeaders() {
	n := c.accounts
	if n == nil || len(n.standings) == 0 {
		return
	}
	n.policies, n.limits = n.policies[:0], n.limits[:0]
	for i := range n.standings {
		s := &n.standings[i]
		n.policies = appendItem(n.policies, s)
		n.policies = strconv.AppendUint(append(n.policies, ";q="...), s.Max, 10)
		n.policies = strconv.AppendInt(append(n.policies, ";w="...), windowSeconds(&s.Name), 10)
		if !s.Known {
			continue
		}
		n.limits = appendItem(n.limits, s)
		n.limits = strconv.AppendUint(append(n.limits, ";r="...), s.Remaining, 10)
		n.limits = strconv.AppendInt(append(n.limits, ";t="...), (s.ResetMillis+999)/1000, 10)
	}
	c.Response.Set(rateLimitPolicy, n.policies)
	if len(n.limits) > 0 {
		c.Response.Set(rateLimit, n.limits)
	}
}

// appendItem appends a limit's name as a structured list item. The name encodes the limit's level, its window
// and what it is keyed by.
func appendItem(b []byte, s *quota.Standing) []byte {
	if len(b) > 0 {
		b = append(b, ", "...)
	}
	b = append(b, '"')
	switch {
	case s.Level == quota.OfProduct:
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
