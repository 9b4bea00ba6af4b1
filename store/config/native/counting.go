package native

import (
	"cmp"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/quota"
)

// This file reads the variations of a limit: counting by status, waiting for units, and counting by API key.

const statusPattern = `[1-5]([0-9][0-9]|xx|XX)`

var statusSyntax = regexp.MustCompile(`^` + statusPattern + `$`)

// notWithRegions is the problem with every variation in this file that a multi-region limit uses.
const notWithRegions = "can't be combined with regions, because multi-region limits don't support it; remove one of them"

// statuses reads a list of status codes and classes. It returns nil if the key is not set.
func (p *parser) statuses(n *node) quota.Statuses {
	var ranges []quota.StatusRange
	for _, item := range n.all() {
		if !statusSyntax.MatchString(item.text) {
			p.InvalidValue(item.Value, statusOrClass.Want)
			continue
		}

		text := strings.ToLower(item.text)
		from, _ := strconv.Atoi(strings.ReplaceAll(text, "x", "0"))
		to, _ := strconv.Atoi(strings.ReplaceAll(text, "x", "9"))
		ranges = append(ranges, quota.StatusRange{From: uint16(from), To: uint16(to)})
	}
	if ranges == nil {
		return nil
	}
	return quota.NewStatuses(ranges...)
}

// countsByStatus reads the statuses key of a limit.
func (p *parser) countsByStatus(n *node, limit *config.Limit) {
	v := n.get("statuses")
	limit.Statuses = p.statuses(v)
	switch {
	case v == nil:
	case limit.Regions != nil:
		p.Fail(v.Value, notWithRegions)
	case limit.ThenPrepaid:
		p.Fail(v.Value, "can't be set on an allowance, which must count the same requests as the balance; "+
			"set cost.statuses on the product's APIs instead")
	case !limit.AdmittedOnly:
		p.Fail(v.Value, "can't be combined with countRejected, because a rejected request gets no status from the backend")
	}
}

// successes holds the statuses for which a response that reports no cost pays its reservation.
var successes = quota.NewStatuses(quota.StatusRange{From: quota.MinStatus, To: 399})

// checkCostStatuses reports the limits in q that can't work with the statuses of the cost c, which is at n.
func (p *parser) checkCostStatuses(n *node, c *config.UsageCost, q *config.UsageQuota) {
	at := cmp.Or(n.get("statuses"), n).Value
	for _, limit := range q.Limits {
		switch {
		case limit.CountsRequests:
			continue
		case c.Statuses != nil && limit.Regions != nil:
			p.conflict(at, "applies to a limit with regions, but multi-region limits can't count by status; "+
				"remove one of them, or give that limit counts: requests")
		case limit.Statuses == nil:
			continue
		case c.Statuses != nil && !c.Statuses.Overlaps(limit.Statuses):
			p.conflict(at, "charges only for %s, so the limit with the statuses %s would never count a request; "+
				"give that limit counts: requests",
				c.Statuses, limit.Statuses)
		case n.get("charge") != nil && !successes.Overlaps(limit.Statuses):
			p.Warn(n.get("charge").Value, "makes errors free unless they report a cost, "+
				"so the limit with the statuses %s may never count a request; give that limit counts: requests",
				limit.Statuses)
		default:
			continue
		}
		return
	}
}

// wait reads the wait key of a limit or spending cap.
func (p *parser) wait(n *node, limit *config.Limit) {
	v := n.get("wait")
	limit.WaitMillis = uint32(v.numberOr(0))
	switch {
	case limit.WaitMillis == 0:
		if v != nil && limit.Dollars && limit.Regions == nil && !limit.Shadow && !limit.ThenPrepaid {
			limit.WaitMillis = config.NoWaitMillis
		}
	case limit.Regions != nil:
		p.Fail(v.Value, notWithRegions)
	case limit.Meter:
		p.Fail(v.Value, "can't be combined with max: unlimited, which never rejects a request")
	case limit.Shadow:
		p.Fail(v.Value, "can't be combined with shadow, which never rejects a request")
	case limit.ThenPrepaid:
		p.Fail(v.Value, "can't be set on an allowance, because the balance pays for the requests that would wait")
	}
}

// by reads what identifies the callers of a limit.
func (p *parser) by(n *node) quota.By {
	by := quota.By(n.text)
	switch {
	case by == quota.ByKey:
		p.Needs = max(p.Needs, level8)
	case by == quota.ByIP, by == quota.ByConsumer, strings.Contains(n.text, ":"):
		return p.By(n.Value)
	default:
		p.InvalidValue(n.Value, `"ip", "consumer", "key", "label:NAME", "header:NAME" or "claim:NAME"`)
	}
	return by
}

// checkKeyLimits reports the limits by key of a route and its tools if the route's rule never looks at an API key.
func (p *parser) checkKeyLimits(s *settings) {
	access := s.requirement.access
	if access == nil || access.Accepts(config.WithKey) || p.model.Plugins.APIKey == nil {
		return
	}

	for _, owner := range append([]*node{s.node}, s.get("mcp").get("tools").all()...) {
		for _, limit := range slices.Concat(owner.get("limits").all(), owner.get("concurrency").all()) {
			if by := limit.get("by"); by.str() == string(quota.ByKey) {
				p.conflict(by.Value, "counts by API key, but the route's auth rule takes none; "+
					"add apiKey to the rule, or count by ip or by a claim")
			}
		}
	}
}
