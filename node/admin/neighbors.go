package admin

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/formats"
	"github.com/tollgate/tollgate/store/config/reader"
)

// neighbors holds the APIs and products in a token's scope, against which a deploy is checked for warnings. It reads and
// parses each of them at most once, however many documents are checked. Anything that it cannot read counts as absent,
// so that a warning never blocks a change. It is not safe for concurrent use.
type neighbors struct {
	// all lists the APIs and products by name, and products lists only the live products.
	all, products func() []catalog.Summary
	entry         func(key string) (catalog.Entry, bool)
	// documents holds the parsed documents by name, and nil for those that cannot be parsed.
	documents map[string]*reader.Document
}

func newNeighbors(list func() []catalog.Summary, entry func(key string) (catalog.Entry, bool)) *neighbors {
	n := &neighbors{all: sync.OnceValue(list), entry: entry, documents: map[string]*reader.Document{}}
	n.products = sync.OnceValue(func() []catalog.Summary {
		return slices.Clip(without(n.all(), func(d catalog.Summary) bool { return d.Offer == nil || d.DeployedRevision == nil }))
	})
	return n
}

// liveNeighbors returns the neighbors for the deploy of a single document.
func (s *server) liveNeighbors(ctx context.Context) *neighbors {
	return newNeighbors(func() []catalog.Summary {
		all, _ := s.Control.APIs(ctx)
		return all
	}, func(key string) (catalog.Entry, bool) {
		e, err := s.Control.API(ctx, key)
		return e, err == nil
	})
}

// document returns the live document of an API or product, or its draft if nothing is deployed. It may return nil.
func (n *neighbors) document(key string) *reader.Document {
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
func (n *neighbors) productWarnings(doc *reader.Document, live catalog.Revision) []config.Problem {
	if doc.API.Limits != nil || doc.API.Product == nil && (live.Number != 0 || doc.API.Plugins.APIKey == nil) {
		return nil
	}
	if doc.API.Product != nil {
		return n.closedAPIs(doc)
	}
	var warnings []config.Problem
	for _, d := range n.products() {
		if d.Offer.TakesLater(doc.API.Key) {
			warnings = append(warnings, config.Problem{Path: dialectOf(doc).whole(), Message: fmt.Sprintf("product %q includes this API through a pattern, so its consumers can call the API once it is live", d.Key)})
		}
	}
	return warnings
}

// closedAPIs warns about a product's APIs that don't accept its consumers.
func (n *neighbors) closedAPIs(doc *reader.Document) (warnings []config.Problem) {
	p, all, read := doc.API.Product, n.all(), 0
	for i, key := range p.APIs {
		if strings.Contains(key, "*") || read == maxAPIsRead {
			continue
		}
		at, known := slices.BinarySearchFunc(all, key, func(d catalog.Summary, key string) int { return strings.Compare(d.Key, key) })
		message := ""
		switch {
		case !known:
			message = api.MissingAPI(key)
		case !isAPI(&all[at]):
			message = fmt.Sprintf("%q is a product, not an API", key)
		default:
			read++
			message = n.closed(p, key)
		}
		if message != "" {
			warnings = append(warnings, config.Problem{Path: fmt.Sprintf("%s.apis[%d]", dialectOf(doc).whole(), i), Message: message})
		}
	}
	return warnings
}

// closed explains why an API doesn't accept a product's consumers, or returns "" if it does.
func (n *neighbors) closed(p *config.Product, key string) string {
	doc := n.document(key)
	if doc == nil {
		return ""
	}
	// The fix belongs in the API's document, so use its terms rather than the product's.
	d := dialectOf(doc)
	if doc.API.Plugins.APIKey == nil {
		return fmt.Sprintf("API %q has no %s, so it requires no key and its requests don't count against the product's limits", key, d.pick(config.PluginAPIKey+" plugin", "auth.apiKey"))
	}
	if p.Claim != "" && doc.API.Plugins.JWT == nil {
		return fmt.Sprintf("API %q has no %s, so it identifies consumers by API key only, not by token", key, d.pick(config.PluginJWT+" plugin", "auth.jwt"))
	}
	return ""
}
