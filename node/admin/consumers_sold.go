package admin

import (
	"net/http"
	"slices"

	"github.com/tollgate/tollgate/node/admin/describe"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config"
)

// An API's own consumers bypass the limits and billing of the products that sell it. This file keeps a seller from
// creating one by naming the API instead of its product.

// sellers lists the live products that include an API. Those outside the token's scope appear as hiddenName.
type sellers struct {
	api      string
	products []string
	// exclusive is one of the products that have exclusive: true, or empty.
	exclusive string
}

// sellersOf returns the products that sell an API. There are none for a product or an unknown name.
func (s *server) sellersOf(r *request, key string) (sellers, error) {
	found := sellers{api: key}
	all, err := s.unfiltered.APIs(r.Context())
	if err != nil {
		return found, err
	}
	if !slices.ContainsFunc(all, func(summary catalog.Summary) bool { return summary.Key == key && describe.IsAPI(&summary) }) {
		return found, nil
	}

	for _, summary := range all {
		if summary.Offer == nil || summary.DeployedRevision == nil || !summary.Offer.Includes(key) {
			continue
		}

		name := hiddenName
		if r.scope().Includes(summary.Key) {
			name = summary.Key
		}
		found.products = append(found.products, name)
		if summary.Offer.Exclusive {
			found.exclusive = name
		}
	}
	return found, nil
}

// checkSold returns the warnings about giving an API's own consumer access, or HTTP 409 if a product forbids that.
func (s *server) checkSold(r *request, key string) ([]config.Problem, error) {
	sold, err := s.sellersOf(r, key)
	if err != nil {
		return nil, err
	}
	return sold.warnings(), sold.rejection()
}

// rejection returns HTTP 409 if the API can't have consumers of its own.
func (s sellers) rejection() error {
	if s.exclusive == "" {
		return nil
	}
	return rejection(http.StatusConflict,
		"API %q can't have its own consumers, because product %q sells it with exclusive: true; "+
			"name the product instead of the API",
		s.api, s.exclusive)
}

// warnings says what the products mean for the API's own consumers.
func (s sellers) warnings() []config.Problem {
	switch {
	case s.exclusive != "":
		return []config.Problem{problemf("$",
			"product %q sells API %q with exclusive: true, so the API's own consumers get HTTP 403; "+
				"to make them customers, run tollgate consumers move %[2]s %[1]s",
			s.exclusive, s.api)}
	case s.products != nil:
		return []config.Problem{problemf("$",
			"API %q is sold through a product (%s), whose limits and billing don't apply to the API's own consumers; "+
				"for a customer, name the product instead of the API, and set exclusive: true on it to prevent this",
			s.api, describe.List(s.products))}
	}
	return nil
}
