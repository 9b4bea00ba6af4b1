package currency

import (
	"fmt"
	"slices"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/reader"
	"github.com/tollgate/tollgate/store/config/source"
)

// Report holds the findings about one document.
type Report struct {
	// Problems forbid the deploy, because a limit or balance would count in the wrong unit.
	Problems []config.Problem
	// Warnings say that existing numbers get another meaning.
	Warnings []config.Problem
}

// Check returns a report for each of the documents, which are deployed together on top of x while other APIs and products
// are deleted. A finding about a product goes to its own document if that is among them, and otherwise to the API that
// causes it. The shown function returns a name as messages may show it, and may be nil.
func (x *Index) Check(docs []*reader.Document, deleted []string, shown func(name string) string) []Report {
	c := &check{before: x, docs: docs, positions: map[string]int{}, reports: make([]Report, len(docs)), shown: shown}
	if shown == nil {
		c.shown = func(name string) string { return name }
	}

	deployed := make([]*config.API, len(docs))
	for i, doc := range docs {
		deployed[i] = doc.API
		c.positions[doc.API.Key] = i
	}
	c.after = x.With(deployed, deleted)

	var products []string
	for key, api := range c.after.apis {
		if api.Product != nil {
			products = append(products, key)
		}
	}
	slices.Sort(products)

	for _, api := range deployed {
		if api.Product == nil {
			c.warnOfChange(api.Key)
		}
	}
	for _, key := range products {
		c.product(key)
		c.warnOfChange(key)
	}
	return c.reports
}

// check is the state of one call to Check.
type check struct {
	before, after *Index
	docs          []*reader.Document
	// positions maps names to indexes of docs and reports.
	positions map[string]int
	reports   []Report
	shown     func(string) string
}

// counter is a limit of a product that counts cost, or its balances.
type counter struct {
	// subject names the counter in a message, and key is where the product sets it.
	subject, key string
	// hasAmount is false if the counter has no amount in the config file, which leaves its unit open. Otherwise inDollars
	// is that unit.
	hasAmount, inDollars bool
	excepts              func(api string) bool
	// toDollars and toSeparate say how to make it count in dollars, and how to keep two kinds of API apart.
	toDollars, toSeparate string
}

func countersOf(p *config.Product) (list []counter) {
	for _, declared := range p.Quotas {
		if l := declared.QuotaLimit("", ""); !l.CountsRequests {
			list = append(list, counter{
				subject:    fmt.Sprintf("the limit %q", config.DollarsIf(declared.Dollars).SpellLimit(&l, l.Max)),
				key:        "limits",
				hasAmount:  !declared.Meter,
				inDollars:  declared.Dollars,
				excepts:    l.Excepts,
				toDollars:  "write its max in dollars, such as $50, or give it counts: requests",
				toSeparate: "list one kind of API under the limit's except, or count requests instead with counts: requests",
			})
		}
	}
	if !p.Prepaid {
		return list
	}

	balance := counter{
		subject:    "the prepaid balance",
		key:        "prepaid",
		excepts:    func(string) bool { return false },
		toDollars:  "write lowBalance in dollars, such as $5",
		toSeparate: "sell APIs with and without llm through separate products",
	}
	if p.LowBalance > 0 {
		balance.subject = "lowBalance"
		balance.key = "lowBalance"
		balance.hasAmount = true
		balance.inDollars = p.LowBalanceInDollars
	}
	return append(list, balance)
}

// product checks that each counter of a product has the unit of all the APIs whose cost it counts.
func (c *check) product(key string) {
	allPriced, allPlain := c.after.apisOf(key)
	if allPriced == nil && allPlain == nil {
		return
	}

	for _, counter := range countersOf(c.after.apis[key].Product) {
		priced := slices.DeleteFunc(slices.Clone(allPriced), counter.excepts)
		plain := slices.DeleteFunc(slices.Clone(allPlain), counter.excepts)
		subject := fmt.Sprintf("%s of the product %s", counter.subject, c.shown(key))
		if c.shown(key) != key {
			subject = "a limit or balance of a product outside your scope"
		}

		switch {
		case len(priced) > 0 && len(plain) > 0:
			c.fail(key, counter.key, slices.Concat(priced, plain), "%s would add the dollars of the llm API %s to "+
				"the plain units of the API %s; %s",
				subject, c.name(priced), c.name(plain), counter.toSeparate)
		case counter.hasAmount && !counter.inDollars && len(priced) > 0:
			c.fail(key, counter.key, priced, "%s must be in dollars, because it counts the cost of the llm API %s; %s",
				subject, c.name(priced), counter.toDollars)
		case counter.inDollars && len(plain) > 0:
			c.fail(key, counter.key, plain, "%s is in dollars, but it counts the cost of the API %s, "+
				"which has no llm; write a number of units, or %s",
				subject, c.name(plain), counter.toSeparate)
		}
	}
}

// name returns one of the APIs for a message, preferring one that is being deployed.
func (c *check) name(apis []string) string {
	return c.shown(apis[max(0, slices.IndexFunc(apis, c.isDeployed))])
}

func (c *check) isDeployed(key string) bool {
	_, ok := c.positions[key]
	return ok
}

// fail reports a problem with a key of a product, which the given APIs have a part in.
func (c *check) fail(product, key string, apis []string, format string, args ...any) {
	message := fmt.Sprintf(format, args...)
	if i, ok := c.positions[product]; ok {
		c.reports[i].Problems = append(c.reports[i].Problems, config.Problem{Path: pathOf(c.docs[i], key), Message: message})
		return
	}

	for _, api := range apis {
		if i, ok := c.positions[api]; ok {
			c.reports[i].Problems = append(c.reports[i].Problems, config.Problem{
				Path:    pathOf(c.docs[i]),
				Message: message + "; to change the product in the same step, deploy both with tollgate apply",
			})
		}
	}
}

// warnOfChange warns if the numbers that the cluster keeps for a live API or product get another unit.
func (c *check) warnOfChange(key string) {
	const keeps = "; its current counts, usage records, individual limits, key budgets and balances keep their numbers, so check them"
	message := ""
	switch before, after := c.before.OfCost(key), c.after.OfCost(key); {
	case c.before.API(key) == nil:
		return
	case before == config.Plain && after != before:
		message = "this deploy makes a unit of %s a millionth of a dollar" + keeps
	case after != before:
		message = "after this deploy, a unit of %s is no longer a millionth of a dollar" + keeps
	case c.after.IsMixed(key) && !c.before.IsMixed(key):
		message = "after this deploy, %s includes APIs with and without llm, " +
			"so any key budgets of its consumers add dollars to plain units"
	default:
		return
	}

	i, ok := c.positions[key]
	if !ok { // a product, which one of its APIs has changed
		takes := c.after.apis[key].Product.Index()
		i = slices.IndexFunc(c.docs, func(doc *reader.Document) bool { return takes(doc.API.Key) })
	}
	if i >= 0 {
		warning := config.Problem{Path: pathOf(c.docs[i]), Message: fmt.Sprintf(message, c.shown(key))}
		c.reports[i].Warnings = append(c.reports[i].Warnings, warning)
	}
}

// pathOf returns the JSON path of a document's entry, or of a key in it.
func pathOf(doc *reader.Document, key ...string) string {
	section := "apis"
	switch {
	case !doc.Native:
		return "$"
	case doc.API.Product != nil:
		section = "products"
	}
	return source.PathOf(append([]string{section, doc.API.Key}, key...)...)
}
