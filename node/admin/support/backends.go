package support

import (
	"fmt"
	"slices"
	"time"

	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/node/admin/describe"
	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/store/config"
)

// This file adds the obstacles that lie with an API rather than with the consumer.

// apiObstacles lists the APIs that are in maintenance, or whose backends are down or over their caps.
func (c *Customer) apiObstacles(attempts []attempt) (list []obstacle) {
	byAPI := map[string][]attempt{}
	for _, a := range attempts {
		byAPI[a.api] = append(byAPI[a.api], a)
	}

	for _, live := range c.apis {
		if m := live.Plugins.Maintenance; m != nil && m.Enabled {
			blocks := func(a attempt) bool { return a.api == live.Key }
			list = append(list, obstacle{api.Obstacle{Reason: live.Key + " is in maintenance."}, blocks})
		}
		list = slices.Concat(list, c.healthObstacles(live.Key, byAPI[live.Key]), c.capObstacles(live.Key, byAPI[live.Key]))
	}
	return list
}

// hasHealthCheck reports whether any of an API's backends is probed.
func hasHealthCheck(live *config.API) bool {
	probed := func(p *config.HTTPProxy) bool { return p != nil && p.HealthCheck != nil }
	return probed(live.Plugins.HTTPProxy) || slices.ContainsFunc(live.Endpoints, func(e config.Endpoint) bool {
		return probed(e.Plugins.HTTPProxy)
	})
}

// strandedNodes returns the members for which all of a destination's backends are down. It ignores backends without a health
// check, because only the next request can show whether they have recovered.
func (c *Customer) strandedNodes(dest *destination) (nodes []string) {
	if len(c.down) == 0 || dest.backend == nil || dest.backend.HealthCheck == nil {
		return nil
	}

	targets := dest.targets()
	down := map[string]int{}
	for _, t := range c.down {
		if t.API != dest.api || !slices.Contains(targets, t.Target) {
			continue
		}
		down[t.Node]++
		if down[t.Node] == len(targets) {
			nodes = append(nodes, t.Node)
		}
	}
	return nodes
}

// healthObstacles reports the requests to an API that have no healthy backend. They are only blocked if that is so
// on all members.
func (c *Customer) healthObstacles(key string, attempts []attempt) []obstacle {
	var nodes []string
	for _, a := range attempts {
		nodes = append(nodes, c.strandedNodes(a.destination)...)
	}
	if nodes == nil {
		return nil
	}
	slices.Sort(nodes)
	nodes = slices.Compact(nodes)

	subject := key
	where := ""
	if slices.ContainsFunc(attempts, func(a attempt) bool { return c.strandedNodes(a.destination) == nil }) {
		subject = "some requests to " + key
	}
	if len(nodes) < c.members {
		where = " on " + describe.List(nodes)
	}

	o := api.Obstacle{
		Code:   apierror.NoTarget.Code,
		Reason: fmt.Sprintf("All backends for %s are down%s.", subject, where),
		Remedy: "Restore a backend.",
	}
	blocks := func(a attempt) bool { return a.api == key && len(c.strandedNodes(a.destination)) >= c.members }
	return []obstacle{{o, blocks}}
}

// capObstacles reports the requests to an API that don't fit into the spending caps of any backend that could serve them.
func (c *Customer) capObstacles(key string, attempts []attempt) []obstacle {
	caps := map[string][]*appliedLimit{}
	for i := range c.limits {
		if l := &c.limits[i]; l.Domain == key && l.reading.IsCap() {
			caps[l.reading.TargetName()] = append(caps[l.reading.TargetName()], l)
		}
	}
	if len(caps) == 0 {
		return nil
	}

	o := api.Obstacle{
		Code:   apierror.NoTargetLeft.Code,
		Remedy: "Raise a cap.",
		Reason: "All backends of " + key + " have reached their spending caps.",
	}
	blocked := map[*destination]bool{}
	for _, a := range attempts {
		targets := a.targets()
		var resets []time.Time
		for _, name := range targets {
			if full, until := overCaps(caps[name], a.cost); full {
				resets = append(resets, until)
			}
		}
		if len(resets) == 0 || len(resets) < len(targets) {
			continue
		}

		blocked[a.destination] = true
		for _, at := range resets {
			if !at.IsZero() && (o.Until.IsZero() || at.Before(o.Until)) {
				o.Until = at
			}
		}
	}

	blocks := func(a attempt) bool { return blocked[a.destination] }
	need := cheapest(attempts, blocks)
	if need.cost == 0 {
		return nil
	}
	if need.cost > 1 {
		o.Reason = fmt.Sprintf("The spending caps of %s on %s have too little left for %s.",
			describe.List(need.targets()), key, need.describe(config.Plain))
	}
	return []obstacle{{o, blocks}}
}

// overCaps reports whether a cost exceeds one of a backend's caps even after the requests in flight have finished,
// and when it
// fits again. The time is zero if it never does.
func overCaps(caps []*appliedLimit, cost uint64) (full bool, until time.Time) {
	for _, l := range caps {
		switch {
		case !l.lacks(cost) || l.Counter.Left+l.Counter.Reserved >= l.costOf(cost):
			continue
		case l.costOf(cost) > l.nextMax():
			return true, time.Time{}
		case l.Counter.ResetsAt.After(until):
			until = l.Counter.ResetsAt
		}
		full = true
	}
	return full, until
}
