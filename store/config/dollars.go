package config

import (
	"regexp"
	"strconv"
	"strings"

	"github.com/tollgate/tollgate/store/quantity"
	"github.com/tollgate/tollgate/store/quota"
)

// UnitsPerDollar is the value of a unit on an API with LLM.
const UnitsPerDollar = 1_000_000

// Unit says what the amounts of a limit, balance or budget count.
type Unit string

const (
	// Plain units are requests, or whatever an API's cost counts.
	Plain Unit = ""
	// Microdollars are the units of an API with LLM.
	Microdollars Unit = "microdollar"
)

// DollarsIf returns Microdollars or Plain.
func DollarsIf(inDollars bool) Unit {
	if inDollars {
		return Microdollars
	}
	return Plain
}

// OfLimit returns the unit of a limit, given that u is the unit of the cost that it could count.
func (u Unit) OfLimit(l *quota.Limit) Unit {
	if l.CountsRequests || l.InFlight {
		return Plain
	}
	return u
}

// Format spells an amount for people, as a plain number or in dollars.
func (u Unit) Format(units uint64) string {
	if u == Microdollars {
		return FormatDollars(units)
	}
	return strconv.FormatUint(units, 10)
}

// FormatInProse is like Format, but groups the digits of a plain number with commas.
func (u Unit) FormatInProse(units uint64) string {
	if u == Plain {
		return quantity.WithCommas(units)
	}
	return u.Format(units)
}

// FormatInFile is like Format, but groups the digits of a large plain number as a config file may.
func (u Unit) FormatInFile(units uint64) string {
	if u == Plain {
		return quantity.WithUnderscores(units)
	}
	return u.Format(units)
}

// FormatSigned is like Format for an amount that may be negative.
func (u Unit) FormatSigned(units int64) string {
	if units < 0 {
		return "-" + u.Format(-uint64(units))
	}
	return u.Format(uint64(units))
}

// ParseDollars converts a number of dollars without its currency sign, such as 50 or 0.5, to units. It fails if the
// number is more precise than a unit.
func ParseDollars(number string) (units uint64, ok bool) {
	if !dollarsSyntax.MatchString(number) {
		return 0, false
	}
	d, ok := ParseDecimal(strings.ReplaceAll(number, "_", "")) // a Decimal counts millionths too
	return uint64(d), ok
}

var dollarsSyntax = regexp.MustCompile(`^[0-9]+(_[0-9]+)*(\.[0-9]+)?$`)

// FormatDollars spells an exact amount of units, such as $50, $0.50 or $0.000125.
func FormatDollars(units uint64) string { return quantity.Dollars(units) }
