package node

import (
	"context"

	"github.com/tollgate/tollgate/cluster"
	"github.com/tollgate/tollgate/node/admin"
	"github.com/tollgate/tollgate/node/stats"
	"github.com/tollgate/tollgate/store/quota"
)

// maxCallersSeen limits the callers that an overview compares to find those that have used most of
// their quotas. If there are more, it shows no callers of the remaining domains.
const maxCallersSeen = 100_000

// Overview implements cluster.Local.
func (l local) Overview(context.Context) (o cluster.Overview, err error) {
	n := l.n
	if !n.isPrepared() {
		return o, cluster.ErrStarting
	}
	o.Hours = stats.EncodeHours(n.stats.Hour())
	for _, t := range n.proxy.Down() {
		o.Down = append(o.Down, cluster.DownTarget(t))
	}
	o.Certificates = n.certificates()
	return o, nil
}

// Overview implements admin.Overviews. Domains and quotas come from the replica of this node.
func (c control) Overview(ctx context.Context) (admin.Overview, error) {
	responses, missing := c.n.cluster.Overview(ctx)
	out := admin.Overview{Domains: c.n.store.Domains(), Quotas: c.runningQuotas(), Missing: missing}
	hours := make([][]stats.Hour, 0, len(responses))
	for _, response := range responses {
		decoded, err := stats.DecodeHours(response.Hours)
		if err != nil {
			return out, err
		}
		hours = append(hours, decoded)
		for _, t := range response.Down {
			out.Down = append(out.Down, admin.DownTarget{Domain: t.Domain, Target: t.Target, Node: response.Node, Since: t.Since})
		}
		for _, cert := range response.Certificates {
			out.Certificates = append(out.Certificates, admin.NodeCertificate{Node: response.Node, Certificate: cert})
		}
	}
	for _, s := range c.n.standings() {
		if s.Failures > 0 || s.Ends.IsZero() {
			out.Orders = append(out.Orders, admin.CertificateOrder{Host: s.Host, Failures: s.Failures, Failed: s.Failed, Next: s.Next, Error: s.Error})
		}
	}
	out.Hours = stats.MergeHours(hours)
	return out, nil
}

// runningQuotas returns the running windows that can refuse calls, by domain.
func (c control) runningQuotas() map[string][]quota.Reading {
	all, now := map[string][]quota.Reading{}, c.n.cfg.Clock().UnixMilli()
	seen := 0
	var some []string // domains with a counter for each caller
	for _, key := range c.n.store.QuotaDomains() {
		callers := 0
		for _, r := range c.n.store.Readings(key, now) {
			switch {
			case r.Shadow || r.Meter:
			case r.By != quota.ByAll:
				callers += r.Callers
			case r.WindowEnds > now:
				all[key] = append(all[key], r)
			}
		}
		if callers > 0 && seen+callers <= maxCallersSeen {
			seen += callers
			some = append(some, key)
		}
	}
	for key, list := range c.n.store.FirstCallers(some, now) {
		for _, r := range list {
			if !r.Shadow && !r.Meter {
				all[key] = append(all[key], r.Reading)
			}
		}
	}
	return all
}
