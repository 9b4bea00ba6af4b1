package review

import (
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/node/admin/describe"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/formats"
	"github.com/tollgate/tollgate/store/config/reader"
)

// Neighbors holds the APIs and products in a token's scope, against which a deploy is checked for warnings. It reads and
// parses each of them at most once, however many documents are checked. Anything that it cannot read counts as absent,
// so that a warning never blocks a change. It is not safe for concurrent use.
type Neighbors struct {
	// all lists the APIs and products by name, and products lists only the live products.
	all, products func() []catalog.Summary
	entry         func(key string) (catalog.Entry, bool)
	// documents holds the parsed documents by name, and nil for those that cannot be parsed.
	documents map[string]*reader.Document
}

// NewNeighbors returns the neighbors that list and entry provide. The list must be sorted by name. The parsed documents
// take the place of the stored ones with the same names.
func NewNeighbors(
	list func() []catalog.Summary, entry func(key string) (catalog.Entry, bool), parsed ...*reader.Document,
) *Neighbors {
	n := &Neighbors{all: sync.OnceValue(list), entry: entry, documents: map[string]*reader.Document{}}
	for _, doc := range parsed {
		n.documents[doc.API.Key] = doc
	}

	n.products = sync.OnceValue(func() (products []catalog.Summary) {
		for _, summary := range n.all() {
			if summary.Offer != nil && summary.DeployedRevision != nil {
				products = append(products, summary)
			}
		}
		return products
	})
	return n
}

// document returns the live document of an API or product, or its draft if nothing is deployed. It may return nil.
func (n *Neighbors) document(key string) *reader.Document {
	doc, known := n.documents[key]
	if known {
		return doc
	}

	if e, ok := n.entry(key); ok {
		rev := e.Deployed
		if rev.Number == 0 {
			rev = e.Draft
		}
		if stored, err := rev.JSON(); err == nil {
			doc, _ = formats.Parse(stored, reader.Options{})
		}
	}
	n.documents[key] = doc
	return doc
}

// maxAPIsRead caps the number of specs that are read to produce a product's warnings.
const maxAPIsRead = 100

// productWarnings returns product-related warnings for a deploy. When a product is deployed, they name the APIs
// that won't accept its consumers. When a new API is deployed, they name the products with a pattern that
// matches the API.
func (n *Neighbors) productWarnings(doc *reader.Document, live catalog.Revision) []config.Problem {
	switch {
	case doc.API.Limits != nil:
		return nil
	case doc.API.Product != nil:
		return n.closedAPIs(doc)
	case live.Number != 0 || doc.API.Plugins.APIKey == nil:
		return nil
	}

	var warnings []config.Problem
	for _, product := range n.products() {
		if product.Offer.IncludesByWildcard(doc.API.Key) {
			warnings = append(warnings, describe.Problemf(DialectOf(doc).RootPath(),
				"product %q includes this API through a pattern, so its consumers can call the API once it is live",
				product.Key))
		}
	}
	return warnings
}

// closedAPIs warns about a product's APIs that don't accept its consumers.
func (n *Neighbors) closedAPIs(doc *reader.Document) (warnings []config.Problem) {
	product := doc.API.Product
	all := n.all()
	read := 0
	for i, key := range product.APIs {
		if strings.Contains(key, "*") || read == maxAPIsRead {
			continue
		}

		at, known := slices.BinarySearchFunc(all, key, func(d catalog.Summary, key string) int {
			return strings.Compare(d.Key, key)
		})
		message := ""
		switch {
		case !known:
			message = api.MissingAPI(key)
		case !describe.IsAPI(&all[at]):
			message = fmt.Sprintf("%q is a product, not an API", key)
		default:
			read++
			message = n.closedReason(product, key)
		}
		if message != "" {
			path := fmt.Sprintf("%s.apis[%d]", DialectOf(doc).RootPath(), i)
			warnings = append(warnings, config.Problem{Path: path, Message: message})
		}
	}
	return warnings
}

// closedReason explains why an API doesn't accept a product's consumers, or returns "" if it does.
func (n *Neighbors) closedReason(p *config.Product, key string) string {
	doc := n.document(key)
	if doc == nil {
		return ""
	}

	// The fix belongs in the API's document, so use its terms rather than the product's.
	d := DialectOf(doc)
	if doc.API.Plugins.APIKey == nil {
		return fmt.Sprintf(
			"API %q has no %s, so it requires no key and its requests don't count against the product's limits",
			key, d.Pick(config.PluginAPIKey+" plugin", "auth.apiKey"))
	}
	if p.Claim != "" && doc.API.Plugins.JWT == nil {
		return fmt.Sprintf("API %q has no %s, so it identifies consumers by API key only, not by token",
			key, d.Pick(config.PluginJWT+" plugin", "auth.jwt"))
	}
	return ""
}
