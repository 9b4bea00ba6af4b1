package main

import (
	"fmt"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/cmd/cli"
)

// runs are what apply does in each region that --admin-url names.
type runs []*applying

// planAll plans what a folder changes in each region. It changes nothing.
func (ap *applying) planAll(f directory, prune bool) (all runs, err error) {
	regions, err := ap.regions(ap.ctx, ap.client)
	if err != nil {
		return nil, err
	}
	for _, r := range regions {
		one := &applying{app: ap.app, client: r.client, region: r, ctx: ap.ctx, quiet: ap.quiet, stop: ap.stop, limits: ap.limits}
		err := one.compare(f.copied(), prune)
		if err != nil && r.name != "" {
			err = fmt.Errorf("region %s: %w", r.name, err)
		}
		if err != nil {
			return nil, err
		}
		all = append(all, one)
	}
	return all, nil
}

// confirmDeletes names the domains that are to be deleted, and asks.
func (all runs) confirmDeletes() error {
	var keys []string
	for _, ap := range all {
		for _, p := range ap.plans {
			if p.Action == actionDelete && !slices.Contains(keys, cli.Cell(p.Key)) {
				keys = append(keys, cli.Cell(p.Key))
			}
		}
	}
	if keys == nil {
		return nil
	}
	return all[0].Confirm(fmt.Sprintf("Delete %s, with their quotas: %s?", cli.Plural(len(keys), "domain"), strings.Join(keys, ", ")))
}

// finish does what is planned in one region after the other, or shows it.
func (all runs) finish(dryRun bool) error {
	regions := make([]region, len(all))
	for i, ap := range all {
		regions[i] = ap.region
	}
	next := 0
	return inTurn(regions, func(region) error {
		next++
		return all[next-1].finish(dryRun)
	})
}

// isUpToDate reports whether nothing is to be done.
func (all runs) isUpToDate() bool {
	return !slices.ContainsFunc(all, func(ap *applying) bool {
		return slices.ContainsFunc(ap.plans, func(p *planned) bool { return p.Action != actionNone })
	})
}
