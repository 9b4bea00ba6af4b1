package admin

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/node/admin/support"
	"github.com/tollgate/tollgate/store"
	"github.com/tollgate/tollgate/store/catalog"
)

// Replica is the part of Control for requests that read many APIs at once.
type Replica interface {
	// View has the members report their usage of the given APIs and products, and brings the local replica up to date.
	View(ctx context.Context, settle ...string) (View, error)
}

// View reads the local replica without contacting other members. It ignores the token's scope.
type View interface {
	support.Counters
	// Consumers returns all of an API's or product's consumers that match, sorted by ID.
	Consumers(key string, search catalog.ConsumerSearch) []*catalog.Consumer
	// FindCaller is as in Quotas.
	FindCaller(key, name string) *catalog.Consumer
	// FreeUnits returns the free balances of a product's consumers, by ID.
	FreeUnits(product string) map[string]uint64
	// Version identifies the replica's current state.
	Version() store.Version
}

// defaultFound is how many consumers a search returns without a limit.
const defaultFound = 50

// searchConsumers searches the consumers of every API and product in the token's scope.
func (s *server) searchConsumers(r *request) (any, error) {
	n, err := r.consumersPerPage()
	if err != nil {
		return nil, err
	}
	if r.query["limit"] == "" {
		n = defaultFound
	}

	owners, err := s.Control.APIs(r.Context())
	if err != nil {
		return nil, err
	}
	view, err := s.Control.View(r.Context())
	if err != nil {
		return nil, err
	}

	text := strings.TrimSpace(r.query["search"])
	text = cmp.Or(api.CreatedKeyPrefix(text), text)
	out := api.FoundConsumers{Consumers: []api.FoundConsumer{}}
	var ranked [matchElsewhere + 1][]*catalog.Consumer
	for _, owner := range owners {
		for _, c := range matchingConsumers(view, owner.Key, text) {
			out.Total++
			if rank := rankMatch(c, text); len(ranked[rank]) < n {
				ranked[rank] = append(ranked[rank], c)
			}
		}
	}

	best := slices.Concat(ranked[:]...)
	best = best[:min(n, len(best))]
	described, err := s.describeConsumers(r, best...)
	for i := range described {
		out.Consumers = append(out.Consumers, api.FoundConsumer{Domain: best[i].Owner, Consumer: described[i]})
	}
	return out, err
}

// matchingConsumers returns the consumers that contain the text. Failing that, it reads the text as a label's NAME=VALUE
// or as PRODUCT/ID, which is how reports and metrics show them.
func matchingConsumers(view View, key, text string) []*catalog.Consumer {
	if found := view.Consumers(key, catalog.ConsumerSearch{Text: text}); found != nil {
		return found
	}
	if name, value, ok := strings.Cut(text, "="); ok && name != "" {
		return view.Consumers(key, catalog.ConsumerSearch{Label: catalog.Label{Name: strings.ToLower(name), Value: value}})
	}
	if strings.HasPrefix(text, key+"/") {
		if c := view.FindCaller(key, text); c != nil {
			return []*catalog.Consumer{c}
		}
	}
	return nil
}

// How well a consumer matches a search, best first.
const (
	matchExactly = iota
	matchAtStart
	matchElsewhere
)

func rankMatch(c *catalog.Consumer, text string) int {
	starts := func(s string) bool { return len(s) >= len(text) && strings.EqualFold(s[:len(text)], text) }
	isValue := func(l catalog.Label) bool { return strings.EqualFold(l.Value, text) }
	switch {
	case text == "":
		return matchElsewhere
	case strings.EqualFold(c.ID, text), strings.EqualFold(c.Name, text), c.KeyByPrefix(text) != nil:
		return matchExactly
	case starts(c.ID), starts(c.Name), slices.ContainsFunc(c.Labels, isValue):
		return matchAtStart
	}
	return matchElsewhere
}
