package node

import (
	"fmt"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/node/admin"
	"github.com/tollgate/tollgate/store/catalog"
)

// explainedConsumer finds the consumer that an explain request for an API names, as ID or PRODUCT/ID. The API's own
// consumer comes first. The visible function says which APIs and products the caller may know about.
func (c control) explainedConsumer(domain, name string, visible func(key string) bool) (*catalog.Consumer, error) {
	owner, id, qualified := strings.Cut(name, "/")
	if !qualified {
		id = name
	}
	found := slices.DeleteFunc(c.n.store.ConsumersFor(domain, id), func(who *catalog.Consumer) bool {
		return qualified && who.Owner != owner || !visible(who.Owner)
	})
	switch {
	case len(found) == 0:
		return nil, &admin.Rejection{Message: fmt.Sprintf("neither the API %q nor a product that includes it has a consumer %q", domain, name)}
	case len(found) > 1 && found[0].Owner != domain:
		return nil, &admin.Rejection{Message: fmt.Sprintf("several products have a consumer %q: write %s/%[1]s or %[3]s/%[1]s", id, found[0].Owner, found[1].Owner)}
	}
	return found[0], nil
}
