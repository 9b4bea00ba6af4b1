package main

import (
	"fmt"
	"slices"

	"github.com/tollgate/tollgate/cmd/cli"
	"github.com/tollgate/tollgate/store/catalog"
)

// sharedURLs reports documents that have the same public URL: only one of them could be live.
func sharedURLs(plans []*planned) (wrong []error) {
	files := map[string]string{}
	for _, p := range plans {
		for _, u := range p.publicURLs {
			location := catalog.LocationOf(u)
			if other := files[location]; other != "" {
				wrong = append(wrong, fmt.Errorf("%s: has the public URL %s, as %s has: keep one", p.File, cli.Cell(u), other))
			}
			files[location] = p.File
		}
	}
	return wrong
}

// inOrder puts a domain that gives up a public URL before the one that takes it: a deploy of
// the second would be refused until then. The others stay in their order.
func inOrder(plans []*planned, live []catalog.Summary) (order []*planned) {
	owner := map[string]string{} // the live domains by their public URLs
	for _, d := range live {
		if d.DeployedRevision != nil {
			for _, u := range d.PublicURLs {
				owner[catalog.LocationOf(u)] = d.Key
			}
		}
	}
	waits := func(p *planned) bool {
		return slices.ContainsFunc(p.publicURLs, func(u string) bool {
			other := owner[catalog.LocationOf(u)]
			return other != p.Key && slices.ContainsFunc(plans, func(q *planned) bool { return q.Key == other })
		})
	}
	for len(plans) > 0 {
		next := max(0, slices.IndexFunc(plans, func(p *planned) bool { return !waits(p) }))
		order = append(order, plans[next])
		plans = slices.Concat(plans[:next], plans[next+1:])
	}
	return order
}
