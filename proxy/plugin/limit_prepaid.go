package plugin

import (
	"errors"
	"fmt"

	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/quota"
)

// errNoPayer is the cause of a rejection at an endpoint whose requests need a consumer.
var errNoPayer = errors.New("a prepaid product includes this API, so the request must come from a consumer")

// needsConsumer reports whether an endpoint must reject requests without a consumer, such as those with a valid token
// that belongs to none. They would otherwise get for free what a prepaid product sells. Public endpoints stay public.
func (c *consumers) needsConsumer(endpoint *config.Endpoint) bool {
	if endpoint.Access != nil && len(endpoint.Access.Ways) == 0 {
		return false
	}
	for _, p := range c.products {
		if p.Prepaid {
			return true
		}
	}
	return false
}

// allowanceForecast is the prediction for a limit with then: prepaid, and the limit's description.
type allowanceForecast struct {
	forecast
	outlook quota.Outlook
}

// addProductLimit adds a limit of the consumer's product. An allowance is kept apart, because it doesn't reject a
// request that the balance can pay for.
func (f *forecast) addProductLimit(now int64, r *quota.Reading, caller quotaCaller) {
	switch {
	case r.Prepaid:
	case r.ThenPrepaid:
		f.allowance = &allowanceForecast{
			forecast: forecast{api: f.api, units: f.units, unit: f.unit},
			outlook:  r.For(caller.plan(&r.Limit)).Outlook(f.unitsUnder(&r.Limit)),
		}
		f.allowance.add(now, &r.Limit, r, caller)
	default:
		f.add(now, &r.Limit, r, caller)
	}
}

// addBalance adds the source that would pay for the request. It returns a rejection if neither can, and no limit would
// reject the request anyway.
func (f *forecast) addBalance(free uint64) (insufficient Finding, ok bool) {
	balance := "the consumer's prepaid balance of " + f.unit.Format(free)
	if a := f.allowance; a != nil {
		f.known = append(f.known, a.known...)
		switch {
		case a.outlook == quota.Admits:
			return Finding{}, false
		case a.outlook == quota.RejectsForNow:
			f.rejected = append(f.rejected, a.rejected...)
			f.retry = max(f.retry, a.retry)
			return Finding{}, false
		case a.outlook == quota.MayAdmit && free < f.units:
			f.uncertain = append(f.uncertain, a.uncertain...)
			return Finding{}, false
		}
		balance += ", which pays for what the allowance doesn't cover"
	}

	f.known = append(f.known, balance)
	if free >= f.units || len(f.rejected) > 0 {
		return Finding{}, false
	}
	reason := fmt.Sprintf("the request costs %s, which is more than %s", f.cost(), balance)
	return reject(apierror.InsufficientBalance, reason), true
}
