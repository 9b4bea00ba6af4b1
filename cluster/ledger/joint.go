package ledger

import (
	"maps"
	"slices"

	"github.com/tollgate/tollgate/store/quota"
)

// joint is the class of calls that count on the conditions of a domain and of a product.
type joint struct {
	// product is the class of the product from which both was made.
	product *class
	// both is nil if more conditions apply than one call can have.
	both *class
}

// class returns the class of a call. An endpoint without conditions of its own has the
// class of the domain. The result is nil if this node's replica knows no conditions for the
// domain: the domain may be deleted or not replicated yet, so the call cannot be decided.
func (l *Ledger) class(c *quota.Request) *class {
	all := *l.classes.Load()
	own := &l.noRules
	if c.Domain != "" || c.Product == "" {
		d := all[c.Domain]
		cls, ok := d[c.Endpoint]
		if !ok {
			cls = d[""]
		}
		if cls == nil {
			return nil
		}
		own = &cls[c.Stage]
	}
	if c.Product == "" {
		return own
	}
	product := all[c.Product][""]
	if product == nil { // it has no conditions: the store tells these before it shows the keys
		return own
	}
	return own.with(c.Product, &product[c.Stage])
}

// with returns the class of the calls that also count on the conditions of a product. The class
// is made by the first such call, and again when the product has new conditions. If two calls
// make it at the same time, each uses its own, which does no harm: both have the same counters.
func (cl *class) with(product string, of *class) *class {
	known := cl.joined.Load()
	if known != nil {
		if j := (*known)[product]; j.product == of {
			return j.both
		}
	}
	more := map[string]joint{}
	if known != nil {
		more = maps.Clone(*known)
	}
	both := cl.join(of)
	more[product] = joint{of, both}
	cl.joined.CompareAndSwap(known, &more)
	return both
}

// join returns a class with the rules of both; nil if these are too many for one call. Nobody
// can publish so many.
func (cl *class) join(product *class) *class {
	if len(cl.rules)+len(product.rules) > quota.MaxCounters {
		return nil
	}
	both := &class{rules: slices.Clone(cl.rules), shadows: slices.Clone(cl.shadows)}
	for _, r := range product.rules {
		both.rules = append(both.rules, r.ofProduct())
	}
	for _, r := range product.shadows {
		both.shadows = append(both.shadows, r.ofProduct())
	}
	both.finish()
	return both
}

// ofProduct returns a copy of the rule that counts consumers of the product.
func (r *rule) ofProduct() *rule {
	own := *r
	own.level = quota.OfProduct
	return &own
}
