package native

import (
	"regexp"
	"strconv"
	"strings"

	"github.com/tollgate/tollgate/store/config"
)

var (
	dollarsForm = regexp.MustCompile(`^` + dollarsPattern + `$`)
	// otherDollars matches the ways to write dollars that the format doesn't have, such as the command line's 50usd.
	otherDollars = regexp.MustCompile(`^(?i)([0-9][0-9_.]*) ?(usd|\$)$`)
)

// bindDollars parses an amount such as $0.50. If it fails, the hint may suggest a fix.
func bindDollars(n *node, text string) (hint string, ok bool) {
	number, hasSign := strings.CutPrefix(text, "$")
	switch m := otherDollars.FindStringSubmatch(text); {
	case m != nil:
		return "; write $" + m[1], false
	case !hasSign:
		return "", false
	case strings.HasPrefix(number, "{"):
		return "; $${ is an escape, so put the dollar sign in the variable's value", false
	case strings.Contains(number, ","):
		return "; write $1000 or $1_000, and $0.50 for cents", false
	case !dollarsForm.MatchString(text):
		return "", false
	}
	if _, fraction, _ := strings.Cut(number, "."); len(fraction) > config.DecimalDigits {
		return "; the smallest unit is " + config.FormatDollars(1), false
	}

	units, ok := config.ParseDollars(number)
	n.number = int64(units)
	n.dollars = true
	n.Raw = strconv.FormatUint(units, 10)
	return "", ok
}

// checkCurrency checks that a limit is in dollars exactly if it counts the cost of an API with llm. The owner is the node
// that has the limit. A product's APIs are in other documents, so package currency completes the check for those.
func (p *parser) checkCurrency(n *node, limit *config.Limit, owner *node) {
	maxNode := n.get("max")
	isProvider := owner.get("type") != nil
	switch priced := p.model.Plugins.LLM != nil || isProvider; {
	case limit.Dollars && limit.CountsRequests:
		p.Fail(n.get("counts").Value, "can't be requests, because max is in dollars; remove counts, or make max a number of requests")
	case limit.Dollars && !priced && p.model.Product == nil:
		p.conflict(maxNode.Value, "is in dollars, but only an API with llm has a cost in dollars; write a number of units")
	case limit.Dollars && !limit.AdmittedOnly:
		p.Fail(n.get("countRejected").Value, "can't be set on a limit in dollars, because a rejected request costs nothing")
	case !priced || limit.CountsRequests:
	case isProvider && !limit.Dollars:
		p.Fail(maxNode.Value, "must be in dollars, such as $500/month, because a provider's limits cap its cost; "+
			"to limit requests, give the API a limit with counts: requests")
	case !limit.Dollars && !limit.Meter:
		p.Fail(maxNode.Value, "must be in dollars, such as $50/month, because it counts the cost of an API with "+
			"llm; to limit requests instead, write {max: %s, per: %s, counts: requests}",
			FormatInteger(maxNode.number), n.get("per").text)
	case limit.BeforeAuth:
		p.Fail(n.get("beforeAuth").Value, "needs counts: requests on an API with llm, "+
			"because the cost is known only after authentication")
	}
}

// checkSameCurrency reports an amount, which may be nil, unless both it and the other one are in dollars or neither is.
func (p *parser) checkSameCurrency(n, other *node, otherName string) {
	switch {
	case n == nil || n.is(unlimited) || other.is(unlimited) || n.dollars == other.dollars:
	case other.dollars:
		p.Fail(n.Value, "must be in dollars, like %s", otherName)
	default:
		p.Fail(n.Value, "can't be in dollars, because %s isn't", otherName)
	}
}
