package config

import (
	"fmt"

	"github.com/tollgate/tollgate/store/quantity"
	"github.com/tollgate/tollgate/store/quota"
)

// SpellLimit describes a limit in words, such as "100 per minute, shared by all callers". It shows the given value,
// which may be a plan's.
func SpellLimit(l *quota.Limit, value uint64) string { return Plain.SpellLimit(l, value) }

// SpellLimit is like the function of that name, given that u is the unit of the cost that the limit could count.
func (u Unit) SpellLimit(l *quota.Limit, value uint64) string {
	u = u.OfLimit(l)
	text := u.Format(value)
	limited := !l.Meter && !l.IsUnlimited(value)
	if !limited {
		text = "any number"
		if u == Microdollars {
			text = "any amount"
		}
	}

	switch p := l.Period; {
	case l.InFlight:
		text += " at a time"
	case p.Unit != quota.NoUnit:
		text += fmt.Sprintf(" per calendar %s in %s", p.Unit, p.Zone)
	default:
		text += " " + string(quantity.AppendPer(nil, l.ResetSeconds))
	}
	if l.IsBucket() && limited {
		text += " in bursts of " + u.Format(uint64(l.Burst))
	}

	switch l.By {
	case quota.ByAll:
		text += ", shared by all callers"
	case quota.ByIP:
		text += ", per IP address"
	default:
		text += ", per " + string(l.By)
	}

	if len(l.Statuses) > 0 {
		text += ", for the statuses " + l.Statuses.String()
	}
	for i, r := range l.Regions {
		if i == 0 {
			text += ", shared by the regions"
		}
		text += " " + r.Name
	}
	if l.Shadow {
		text += ", in shadow mode"
	}
	return text
}

// Measure is what a limit counts, as a customer would call it.
type Measure uint8

// The measures.
const (
	Requests Measure = iota
	Units
	Dollars
)

// AppendLimit describes a limit to a customer, such as "100 requests per minute", given its value for that customer.
func AppendLimit(dst []byte, l *quota.Limit, value uint64, measure Measure) []byte {
	if l.Prepaid {
		return append(dst, "prepaid balance"...)
	}

	if l.CountsRequests || l.InFlight {
		measure = Requests
	}
	dst = appendAmount(dst, value, measure)

	switch {
	case l.IsBudget():
		return append(dst, " for this API key"...)
	case l.InFlight:
		return append(dst, " at a time"...)
	case l.Period.Unit != quota.NoUnit:
		dst = append(dst, " per "...)
		return append(dst, l.Period.Unit.String()...)
	}
	return quantity.AppendPer(append(dst, ' '), l.ResetSeconds)
}

// AppendExceeded is AppendLimit for a rejection. It also says if the customer shares the limit with others that have its
// label, because its own usage would not explain the rejection.
func AppendExceeded(dst []byte, l *quota.Limit, value uint64, measure Measure) []byte {
	dst = AppendLimit(dst, l, value, measure)
	if label, isShared := l.By.Label(); isShared {
		dst = append(dst, ", shared by your "...)
		dst = append(dst, label...)
	}
	return dst
}

func appendAmount(dst []byte, amount uint64, measure Measure) []byte {
	switch measure {
	case Dollars:
		return append(dst, FormatDollars(amount)...)
	case Units:
		return quantity.AppendCount(dst, amount, "unit")
	}
	return quantity.AppendCount(dst, amount, "request")
}
