package admin

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/node/admin/describe"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/currency"
	"github.com/tollgate/tollgate/store/quantity"
	"github.com/tollgate/tollgate/store/quota"
)

// getSummary describes the backends and plans of a live API or product.
func (s *server) getSummary(r *request) (any, error) {
	entry, err := s.entry(r)
	if err != nil {
		return nil, err
	}

	out := api.Summary{Backends: []api.Backend{}, Plans: []api.PlanTable{}, Missing: []string{}}
	live := s.Control.Units(r.Context())
	owner := live.API(entry.Key)
	if owner == nil {
		return out, nil
	}

	sold, err := s.sellersOf(r, entry.Key)
	if err != nil {
		return nil, err
	}
	view, err := s.Control.View(r.Context())
	if err != nil {
		return nil, err
	}
	for _, key := range append([]string{entry.Key}, sold.products...) {
		if table := planTable(live, view, key); table.Rows != nil {
			out.Plans = append(out.Plans, table)
		}
	}
	if owner.Product != nil {
		return out, nil
	}

	traffic, down, missing := s.Control.Backends(r.Context(), entry.Key)
	var merged []api.DownBackend
	for _, t := range down {
		merged = addDown(merged, t)
	}

	out.Backends = backendsOf(owner)
	out.Missing = append(out.Missing, missing...)
	speller := describe.LimitSpeller{Owner: entry.Key, Units: live, HasCosts: describe.HasCosts(owner)}
	readings := view.Readings(entry.Key)
	for i := range out.Backends {
		backend := &out.Backends[i]
		for _, t := range traffic {
			if t.Target == backend.Name {
				backend.Requests += t.Requests
				backend.Failures += t.Failures
			}
		}
		if at := slices.IndexFunc(merged, func(t api.DownBackend) bool { return t.Target == backend.Name }); at >= 0 {
			backend.Down = &merged[at]
		}
		for _, q := range readings {
			if q.TargetName() == backend.Name {
				status := speller.Status(&q, "")
				status.Counter = describe.Counter(&q, "")
				backend.Caps = append(backend.Caps, status)
			}
		}
	}
	return out, nil
}

// backendsOf lists an API's backends in the order of its config, followed by those of single routes.
func backendsOf(live *config.API) []api.Backend {
	list := []api.Backend{}
	seen := map[string]bool{}
	add := func(p *config.HTTPProxy) {
		if p == nil {
			return
		}
		targets := p.Servers()
		for i, t := range targets {
			name := describe.TargetLabel(targets, i)
			if t.URL == "" || seen[name] {
				continue
			}
			seen[name] = true
			list = append(list, api.Backend{
				Name:    name,
				URL:     t.URL,
				Type:    string(t.Type),
				Models:  slices.Sorted(maps.Keys(t.Models)),
				Drained: t.Share() == 0,
				Checked: p.HealthCheck != nil,
				Caps:    []api.LimitStatus{},
			})
		}
	}

	add(live.Plugins.HTTPProxy)
	for i := range live.Endpoints {
		add(live.Endpoints[i].Plugins.HTTPProxy)
	}
	return list
}

// planTable compares the plans of a live API or product. The table has no rows if there is nothing to compare.
func planTable(live *currency.Index, view View, key string) api.PlanTable {
	owner := live.API(key)
	if owner == nil {
		return api.PlanTable{}
	}

	limits := owner.AllLimits()
	plans := append(owner.PlanNames(), "")
	for _, l := range limits { // also those that a token selects
		for _, p := range l.Plans {
			plans = append(plans, p.Name)
		}
	}
	slices.SortFunc(plans, func(a, b string) int { return comparePlans(limits, a, b) })

	table := api.PlanTable{Domain: key, Plans: slices.Compact(plans)}
	table.Consumers = make([]int, len(table.Plans))
	for _, c := range view.Consumers(key, catalog.ConsumerSearch{}) {
		column := max(slices.Index(table.Plans, c.Plan), 0) // an unknown plan counts as the default
		table.Consumers[column]++
	}

	add := func(setting, detail string, value func(plan string) string) {
		row := api.PlanRow{Setting: setting, Detail: detail}
		for _, plan := range table.Plans {
			row.Values = append(row.Values, value(plan))
		}
		if slices.ContainsFunc(row.Values, func(v string) bool { return v != "" }) {
			table.Rows = append(table.Rows, row)
		}
	}

	for _, l := range limits {
		if l.Prepaid || l.IsCap() {
			continue
		}
		setting := "limits"
		unit := live.OfLimit(key, &l)
		if l.InFlight {
			setting = "concurrency"
		}
		add(setting, limitDetail(&l), func(plan string) string {
			text := describe.LimitValue(&l, l.PlanLimit(plan), unit)
			if l.IsBucket() && !describe.IsUnlimited(&l, l.PlanLimit(plan)) {
				text += ", burst: " + unit.FormatInFile(uint64(l.PlanBurst(plan)))
			}
			return text
		})
	}

	add("scopes", "", func(plan string) string { return strings.Join(owner.Grants.For(plan), ", ") })
	add("keyLifetime", "", func(plan string) string {
		if seconds := owner.KeyLifetime.For(plan); seconds > 0 {
			return quantity.Duration(seconds)
		}
		return ""
	})
	return table
}

// limitDetail says where a limit applies, and what it counts by.
func limitDetail(l *quota.Limit) string {
	by := "shared by all callers"
	if l.By != quota.ByAll {
		by = "by " + string(l.By)
	}
	parts := append([]string{by}, describe.LimitOptions(l)...)
	if l.Endpoint != "" {
		parts = slices.Insert(parts, 0, l.Endpoint)
	}
	return strings.Join(parts, ", ")
}

// comparePlans puts the default first, and the other plans in ascending order of their limits, as a price list would.
func comparePlans(limits []quota.Limit, a, b string) int {
	if a == "" || b == "" {
		return strings.Compare(a, b)
	}
	for i := range limits {
		if order := cmp.Compare(limits[i].PlanLimit(a), limits[i].PlanLimit(b)); order != 0 {
			return order
		}
	}
	return strings.Compare(a, b)
}
