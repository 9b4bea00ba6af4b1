package describe

import (
	"cmp"
	"net"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/quota"
)

// Plans returns the consumer plans that the limits define.
func Plans(lists ...[]quota.Limit) (names []string) {
	for _, limit := range slices.Concat(lists...) {
		if limit.PlanClaim != "" || limit.TakesMaxFromRequest() {
			continue
		}
		for _, plan := range limit.Plans {
			names = append(names, plan.Name)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// IsAPI reports whether a catalog entry serves requests. Products and domains of the rate limit service do not.
func IsAPI(d *catalog.Summary) bool { return d.Offer == nil && !config.IsLimitsKey(d.Key) }

var defaultPorts = map[string]string{"http": "80", "https": "443"}

// TargetLabel returns the label that upstream.Group gives to the ith target: its name, or else its address, or its URL if
// another target has the same address.
func TargetLabel(targets []config.Target, i int) string {
	address := func(t config.Target) string {
		u, err := url.Parse(t.URL)
		if err != nil {
			return t.URL
		}
		return net.JoinHostPort(u.Hostname(), cmp.Or(u.Port(), defaultPorts[u.Scheme]))
	}

	target := targets[i]
	if target.Name != "" {
		return target.Name
	}
	for other := range targets {
		if other != i && address(targets[other]) == address(target) {
			return strings.TrimRight(target.URL, "/")
		}
	}
	return address(target)
}

// IsUnused reports whether a balance has never been topped up and is owed nothing.
func IsUnused(b *quota.Balance) bool {
	return b.Added == 0 && len(b.TopUps) == 0 && b.LostAllowance == 0
}

// Balance converts a prepaid balance to its admin API form.
func Balance(product, consumer string, b *quota.Balance, unit config.Unit, prepaid, withTopUps bool) api.Balance {
	out := api.Balance{
		Product:       product,
		Consumer:      consumer,
		Prepaid:       prepaid,
		Balance:       b.Free,
		Added:         b.Added,
		Paid:          b.Paid,
		Reserved:      b.Reserved,
		Lost:          b.Lost,
		Unpaid:        b.Unpaid,
		LostAllowance: b.LostAllowance,
		LowBalance:    b.LowBalance,
		Unit:          unit,
	}
	if !withTopUps {
		return out
	}

	out.TopUps = make([]api.TopUp, len(b.TopUps))
	for i, t := range b.TopUps {
		out.TopUps[i] = api.TopUp{ID: t.ID, Amount: t.Amount, At: time.UnixMilli(t.At).UTC()}
	}
	return out
}
