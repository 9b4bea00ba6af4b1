// Package review warns about the consequences of saving or deploying a document: the settings, limits and URLs that it
// drops, the customers who lose their plan or access, and its conflicts with products and regions. Each warning uses
// the terms and paths of the document's own format (see Dialect).
//
// A [Comparison] finds the effects of any change on existing consumers, whether it is a deploy, a restore or an edit.
//
// A review changes nothing. It compares parsed documents, and leaves HTTP and authorization to package admin.
package review

import (
	"context"
	"slices"

	"github.com/tollgate/tollgate/store"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/currency"
	"github.com/tollgate/tollgate/store/config/reader"
	"github.com/tollgate/tollgate/store/quota"
)

// Customers reads what a deploy can take away from consumers. A Reviewer calls it only if the deploy may affect them,
// and from one goroutine.
type Customers interface {
	// Balances returns the balances of up to n of a product's consumers whose IDs follow after, sorted by ID.
	Balances(ctx context.Context, product, after string, n int) (list []quota.Balance, prepaid bool, err error)
	// Overrides lists the individual limits at a live API or product.
	Overrides(ctx context.Context, key string) []store.Override
}

// Limits reads the state of the live limits. A Reviewer calls it from one goroutine.
type Limits interface {
	// Quota returns the current usage of an API's or product's limits.
	Quota(ctx context.Context, key string) ([]quota.Reading, error)
	// Units says which amounts are in dollars.
	Units(ctx context.Context) *currency.Index
	// Regions describes the regions with which limits can be shared.
	Regions() RegionsReading
}

// Reviewer reviews the documents of one admin request. All fields are required. It is not safe for concurrent use.
type Reviewer struct {
	Customers Customers
	Limits    Limits
	Neighbors *Neighbors
	// Parse parses a stored revision with the node's options, or returns nil.
	Parse func(catalog.Revision) *reader.Document
}

// Change is a document that is about to be saved or deployed.
type Change struct {
	Document *reader.Document
	// Limits are the document's limits, as they are or will be stored in its revision.
	Limits []quota.Limit
	// Live and Draft are the revisions to compare the document with. Either may be zero.
	Live, Draft catalog.Revision
	// Deploy is false if the document only becomes the draft, which affects neither customers nor counters.
	Deploy bool
	// Effects holds what a Comparison has found about the deploy of this document.
	Effects Findings
}

// Warnings returns the warnings about a change, starting with those that affect customers.
func (r *Reviewer) Warnings(ctx context.Context, change Change) []config.Problem {
	doc := change.Document
	d := liveDialect(doc, r.Limits.Units(ctx))
	before := parseEarlier(doc, change.Live, change.Draft)

	var aboutCustomers []config.Problem
	var counted func(quota.LimitName) string
	if change.Deploy {
		aboutCustomers = append(change.Effects.At(d.RootPath()), r.customerWarnings(ctx, doc, change.Live)...)
		counted = r.countedQuotas(ctx, d)
	}

	return slices.Concat(
		aboutCustomers,
		lostSettings(doc, before),
		d.removedQuotas(change.Limits, counted, change.Live, change.Draft),
		lostURLs(doc, change.Live, before),
		r.movedPaths(change.Live, doc),
		r.regionWarnings(doc),
		r.Neighbors.productWarnings(doc, change.Live),
		r.Neighbors.burstWarnings(doc),
	)
}

// Removals lists the settings and limits that a revision has, but that a document with the given limits lacks.
func Removals(
	doc *reader.Document, limits []quota.Limit, from catalog.Revision, units *currency.Index,
) []config.Problem {
	warnings := lostSettings(doc, parseEarlier(doc, from))
	return append(warnings, liveDialect(doc, units).removedQuotas(limits, nil, from)...)
}
