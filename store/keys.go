package store

import (
	"crypto/sha256"

	"github.com/tollgate/tollgate/store/catalog"
)

// Caller finds who calls a domain with the API key of a digest: a consumer of the domain, or of a
// product. It waits for nothing; see catalog.Callers.ByKey.
func (s *Store) Caller(domain string, key [sha256.Size]byte) (*catalog.Consumer, catalog.KeyAccess) {
	return s.machine.callers.Load().ByKey(domain, key)
}

// CallerByClaim finds who calls a domain with a verified token of an issuer, a claim of which has
// that value: a consumer of a product. It waits for nothing; see catalog.Callers.ByClaim.
func (s *Store) CallerByClaim(domain, issuer, claim, value string) (*catalog.Consumer, catalog.KeyAccess) {
	return s.machine.callers.Load().ByClaim(domain, issuer, claim, value)
}

// ConsumerOf is a domain's consumer of an ID; nil if there is none.
func (s *Store) ConsumerOf(domain, id string) *catalog.Consumer {
	return read(s, func(st *state) *catalog.Consumer { return st.catalog.Consumer(domain, id) })
}

// FindConsumers lists up to n consumers of a domain that are selected, sorted by ID. It holds
// nobody up.
func (s *Store) FindConsumers(domain string, by catalog.ConsumerSearch, n int) []*catalog.Consumer {
	return s.machine.catalog().FindConsumers(domain, by, n)
}

// Moving reports whether a move of consumers from a domain to a product has begun and is not complete.
func (s *Store) Moving(domain, product string) bool {
	return s.machine.catalog().Moving(domain, product)
}

// CountConsumers is the number of a domain's consumers.
func (s *Store) CountConsumers(domain string) (n int) {
	s.machine.catalog().EachConsumerOf(domain, func(*catalog.Consumer) bool {
		n++
		return true
	})
	return n
}

// PlanConsumerImport tells what a change of many consumers would do now; see catalog.State.PlanConsumerImport. It
// holds nobody up.
func (s *Store) PlanConsumerImport(domain string, list []catalog.ConsumerImport) (rest []catalog.ConsumerImport, changes []catalog.ConsumerImportChange, faults []catalog.ConsumerImportFault) {
	return s.machine.catalog().PlanConsumerImport(domain, list)
}
