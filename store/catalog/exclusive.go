package catalog

import (
	"slices"
	"strings"

	"github.com/tollgate/tollgate/store/config"
)

// exclusiveAPIs indexes the APIs of all live exclusive products, so that a lookup doesn't visit each product. An entry
// is present once for every product that lists it.
type exclusiveAPIs struct {
	names    map[string]int
	patterns []string
}

// replace swaps one version of a product's offer for another. Either may be nil.
func (x *exclusiveAPIs) replace(old, updated *indexedOffer) {
	for _, api := range old.exclusiveAPIs() {
		switch {
		case strings.Contains(api, "*"):
			i := slices.Index(x.patterns, api)
			x.patterns = slices.Delete(x.patterns, i, i+1)
		case x.names[api] > 1:
			x.names[api]--
		default:
			delete(x.names, api)
		}
	}

	for _, api := range updated.exclusiveAPIs() {
		switch {
		case strings.Contains(api, "*"):
			x.patterns = append(x.patterns, api)
		case x.names == nil:
			x.names = map[string]int{api: 1}
		default:
			x.names[api]++
		}
	}
}

// has reports whether an exclusive product includes the API.
func (x *exclusiveAPIs) has(api string) bool {
	return x.names[api] > 0 || slices.ContainsFunc(x.patterns, func(pattern string) bool {
		return config.MatchesAPI(pattern, api)
	})
}

// exclusiveAPIs returns the offer's APIs if it is exclusive. The offer may be nil.
func (o *indexedOffer) exclusiveAPIs() []string {
	if o == nil || !o.Exclusive {
		return nil
	}
	return o.APIs
}
