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
func (s *consumers) needsConsumer(e *config.Endpoint) bool {
	if e.Access != nil && len(e.Access.Ways) == 0 {
		return false
	}
	for _, p := range s.products {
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
func (f *forecast) addProductLimit(now int64, r *quota.Reading, who quotaCaller) {
	switch {
	case r.Prepaid:
	case r.ThenPrepaid:
		f.allowance = &allowanceForecast{
			forecast: forecast{api: f.api, units: f.units, unit: f.unit},
			outlook:  r.For(who.plan(&r.Limit)).Outlook(f.unitsUnder(&r.Limit)),
		}
		f.allowance.add(now, &r.Limit, r, who)
	default:
		f.add(now, &r.Limit, r, who)
	}
}

// addBalance adds the source that would pay for the request. It returns a rejection if neither can, and no limit would
// reject the request anyway.
func (f *forecast) addBalance(free uint64) (insufficient Finding, ok bool) {
	balance := "the consumer's prepaid balance of " + f.unit.Format(free)
	if a := f.allowance; a != nil {
		f.said = append(f.said, a.said...)
		switch {
		case a.outlook == quota.Admits:
			return Finding{}, false
		case a.outlook == quota.RejectsForNow:
			f.rejected, f.retry = append(f.rejected, a.rejected...), max(f.retry, a.retry)
			return Finding{}, false
		case a.outlook == quota.MayAdmit && free < f.units:
			f.open = append(f.open, a.open...)
			return Finding{}, false
		}
		balance += ", which pays for what the allowance doesn't cover"
	}
	f.said = append(f.said, balance)
	if free >= f.units || len(f.rejected) > 0 {
		return Finding{}, false
	}
	return reject(apierror.InsufficientBalance, fmt.Sprintf("the request costs %s, which is more than %s", f.cost(), balance)), true
}
