package admin

import (
	"cmp"
	"maps"
	"net"
	"net/url"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/currency"
	"github.com/tollgate/tollgate/store/quantity"
	"github.com/tollgate/tollgate/store/quota"
)

// getSummary describes the backends and plans of a live API or product.
func (s *server) getSummary(r *request) (any, error) {
	e, err := s.entry(r)
	if err != nil {
		return nil, err
	}
	out := api.Summary{Backends: []api.Backend{}, Plans: []api.PlanTable{}, Missing: []string{}}
	live := s.Control.Units(r.Context())
	d := live.API(e.Key)
	if d == nil {
		return out, nil
	}
	sold, err := s.sellersOf(r, e.Key)
	if err != nil {
		return nil, err
	}
	view, err := s.Control.View(r.Context())
	if err != nil {
		return nil, err
	}
	for _, key := range append([]string{e.Key}, sold.products...) {
		if table := planTable(live, view, key); table.Rows != nil {
			out.Plans = append(out.Plans, table)
		}
	}
	if d.Product != nil {
		return out, nil
	}
	traffic, down, missing := s.Control.Backends(r.Context(), e.Key)
	var merged []api.DownBackend
	for _, t := range down {
		merged = addDown(merged, t)
	}
	out.Backends, out.Missing = backendsOf(d), append(out.Missing, missing...)
	speller, readings := limitSpeller{e.Key, live, hasCosts(d)}, view.Readings(e.Key)
	for i := range out.Backends {
		b := &out.Backends[i]
		for _, t := range traffic {
			if t.Target == b.Name {
				b.Requests, b.Failures = b.Requests+t.Requests, b.Failures+t.Failures
			}
		}
		if at := slices.IndexFunc(merged, func(t api.DownBackend) bool { return t.Target == b.Name }); at >= 0 {
			b.Down = &merged[at]
		}
		for _, q := range readings {
			if q.TargetName() == b.Name {
				one := speller.status(&q, "")
				one.Counter = counterOf(&q, "")
				b.Caps = append(b.Caps, one)
			}
		}
	}
	return out, nil
}

// backendsOf lists an API's backends in the order of its config, followed by those of single routes.
func backendsOf(d *config.API) []api.Backend {
	list, seen := []api.Backend{}, map[string]bool{}
	add := func(p *config.HTTPProxy) {
		if p == nil {
			return
		}
		targets := p.Servers()
		for i, t := range targets {
			name := targetLabel(targets, i)
			if t.URL == "" || seen[name] {
				continue
			}
			seen[name] = true
			list = append(list, api.Backend{
				Name: name, URL: t.URL, Type: string(t.Type), Models: slices.Sorted(maps.Keys(t.Models)),
				Drained: t.Share() == 0, Checked: p.HealthCheck != nil, Caps: []api.LimitStatus{},
			})
		}
	}
	add(d.Plugins.HTTPProxy)
	for i := range d.Endpoints {
		add(d.Endpoints[i].Plugins.HTTPProxy)
	}
	return list
}

// targetLabel returns the label that upstream.Group gives to the ith target: its name, or else its address, or its URL if
// another target has the same address.
func targetLabel(targets []config.Target, i int) string {
	address := func(t config.Target) string {
		u, err := url.Parse(t.URL)
		if err != nil {
			return t.URL
		}
		return net.JoinHostPort(u.Hostname(), cmp.Or(u.Port(), map[string]string{"http": "80", "https": "443"}[u.Scheme]))
	}
	own := targets[i]
	if own.Name != "" {
		return own.Name
	}
	for other := range targets {
		if other != i && address(targets[other]) == address(own) {
			return strings.TrimRight(own.URL, "/")
		}
	}
	return address(own)
}

// planTable compares the plans of a live API or product. The table has no rows if there is nothing to compare.
func planTable(live *currency.Index, view View, key string) api.PlanTable {
	d := live.API(key)
	if d == nil {
		return api.PlanTable{}
	}
	limits := d.AllLimits()
	plans := append(d.PlanNames(), "")
	for _, l := range limits { // also those that a token selects
		for _, p := range l.Plans {
			plans = append(plans, p.Name)
		}
	}
	slices.SortFunc(plans, func(a, b string) int { return comparePlans(limits, a, b) })
	table := api.PlanTable{Domain: key, Plans: slices.Compact(plans)}
	table.Consumers = make([]int, len(table.Plans))
	for _, c := range view.Consumers(key, catalog.ConsumerSearch{}) {
		table.Consumers[max(slices.Index(table.Plans, c.Plan), 0)]++
	}
	add := func(setting, detail string, value func(plan string) string) {
		row := api.PlanRow{Setting: setting, Detail: detail}
		for _, plan := range table.Plans {
			row.Values = append(row.Values, value(plan))
		}
		if slices.Max(row.Values) != "" {
			table.Rows = append(table.Rows, row)
		}
	}
	for _, l := range limits {
		if l.Prepaid || l.IsCap() {
			continue
		}
		setting, unit := "limits", live.OfLimit(key, &l)
		if l.InFlight {
			setting = "concurrency"
		}
		add(setting, limitDetail(&l), func(plan string) string {
			text := spellValue(&l, l.PlanLimit(plan), unit)
			if l.IsBucket() && !isUnlimited(&l, l.PlanLimit(plan)) {
				text += ", burst: " + unit.FormatInFile(uint64(l.PlanBurst(plan)))
			}
			return text
		})
	}
	add("scopes", "", func(plan string) string { return strings.Join(d.Grants.For(plan), ", ") })
	add("keyLifetime", "", func(plan string) string {
		if seconds := d.KeyLifetime.For(plan); seconds > 0 {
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
	parts := append([]string{by}, spellOptions(l)...)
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
