// Package support answers the question that support staff ask most: can this customer make a request right now, and if
// not, why and until when?
//
// Read gathers a consumer's limits, counters, balance and backends. Customer.Status then lists each kind of request
// that the consumer could make, finds the obstacles that block them, and returns a verdict. Neither sends a request
// through the proxy, so a new reason to reject a consumer needs a matching obstacle in verdict.go.
package support

import (
	"context"

	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/store"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config/currency"
	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/slots"
)

// Cluster supplies the current state of limits and backends. Read calls its methods concurrently.
type Cluster interface {
	// Counters has the members report their usage of the given APIs and products, and returns the up-to-date counters.
	Counters(ctx context.Context, settle ...string) (Counters, error)
	// InFlight returns the usage of an API's or product's concurrency limits, and the members that did not respond.
	InFlight(ctx context.Context, key string) (limits []quota.Limit, uses []slots.Use, missing []string)
	// Overrides lists the individual limits at an API or product.
	Overrides(ctx context.Context, key string) []store.Override
	// DownBackends returns the backends that are down and, if there are any, the number of members that responded.
	DownBackends(ctx context.Context) (down []DownBackend, members int, err error)
}

// Counters reads the local replica without contacting other members.
type Counters interface {
	// Now is the cluster time in ms at which the replica was up to date.
	Now() int64
	// Readings returns the state of an API's or product's quotas.
	Readings(key string) []quota.Reading
	// CallerReadings returns one caller's state under the quotas that are per caller.
	CallerReadings(key string, value func(quota.By) []byte) []quota.Reading
	// Balance returns a consumer's prepaid balance.
	Balance(product, consumer string) quota.Balance
}

// DownBackend is a backend of an API that Node cannot reach.
type DownBackend struct{ API, Target, Node string }

// Query selects the consumer to read.
type Query struct {
	Consumer *catalog.Consumer
	// Live holds the live APIs and products.
	Live *currency.Index
	// Exclusive names the product that keeps the consumer's API from having its own consumers, if any.
	Exclusive string
	// InScope reports whether the status may describe an API. The others are only counted.
	InScope func(name string) bool
}

// Read gathers everything that decides whether a consumer's requests are admitted.
func Read(ctx context.Context, cluster Cluster, q Query) (*Customer, error) {
	c := &Customer{Consumer: q.Consumer, owner: q.Live.API(q.Consumer.Owner), exclusive: q.Exclusive}
	c.findAPIs(q.Live, q.InScope)
	if err := c.readCounters(ctx, cluster, q.Live); err != nil {
		return nil, err
	}
	return c, nil
}

// Status returns the verdict, with the limits and APIs that it is based on. The described argument is the consumer as
// the admin API shows it, which includes its keys' budgets. The caller fills in Product, Scopes, Plans and Claim,
// because those may come from a draft.
func (c *Customer) Status(described api.Consumer) api.ConsumerStatus {
	c.keys = described.Keys
	out := api.ConsumerStatus{
		Domain:     c.Owner,
		Consumer:   described,
		Now:        c.now,
		Balance:    c.balance,
		HiddenAPIs: len(c.hidden),
		Limits:     []api.LimitStatus{},
		APIs:       []string{},
		Scopes:     []string{},
		Plans:      []string{},
		Missing:    append([]string{}, c.missing...),
	}
	c.judge(&out)

	for i := range c.limits {
		out.Limits = append(out.Limits, c.limits[i].LimitStatus)
	}
	for _, live := range c.apis {
		out.APIs = append(out.APIs, live.Key)
	}
	return out
}
