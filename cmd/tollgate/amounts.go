package main

import (
	"errors"
	"strconv"
	"strings"

	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/store/config"
)

// amount is a number of units or dollars on the command line. It implements pflag.Value.
type amount struct {
	units int64
	// unit is how the amount was written, in the form that a request states it. It is empty if no amount was given.
	unit config.Unit
}

// shellHint explains the most likely cause of an amount of 0.
const shellHint = "for dollars, write 50usd, because a shell turns $50 into 0"

var errAmount = errors.New("must be an integer, or dollars such as 50usd or 0.5usd with at most 6 decimal places")

// parseAmount parses an integer such as 1_000, or dollars such as 0.5usd or $0.50. Any of them may be negative.
func parseAmount(text string) (amount, error) {
	unsigned, negative := strings.CutPrefix(strings.ToLower(text), "-")
	if !negative {
		unsigned = strings.TrimPrefix(unsigned, "+")
	}

	number, inDollars := strings.CutPrefix(unsigned, "$")
	if !inDollars {
		number, inDollars = strings.CutSuffix(unsigned, "usd")
	}
	if !inDollars {
		n, err := strconv.ParseInt(strings.ReplaceAll(text, "_", ""), 10, 64)
		if err != nil {
			return amount{}, errAmount
		}
		return amount{n, api.PlainUnit}, nil
	}

	units, ok := config.ParseDollars(number)
	if !ok {
		return amount{}, errAmount
	}
	if negative {
		return amount{-int64(units), config.Microdollars}, nil
	}
	return amount{int64(units), config.Microdollars}, nil
}

func (a *amount) Type() string { return "amount" }

func (a *amount) String() string { return strconv.FormatInt(a.units, 10) }

func (a *amount) Set(text string) (err error) {
	*a, err = parseAmount(text)
	return err
}

// positiveAmount is an amount that is stored in the fields of a request. It implements pflag.Value.
type positiveAmount struct {
	units *uint64
	unit  *config.Unit
}

func (p positiveAmount) Type() string { return "amount" }

func (p positiveAmount) String() string { return strconv.FormatUint(*p.units, 10) }

func (p positiveAmount) Set(text string) error {
	a, err := parseAmount(text)
	switch {
	case err != nil:
		return err
	case a.units <= 0:
		return errors.New("must be at least 1; " + shellHint)
	}

	*p.units = uint64(a.units)
	*p.unit = a.unit
	return nil
}

// formatAmounts formats numbers for the cells of a table.
func formatAmounts(unit config.Unit, numbers ...uint64) []string {
	cells := make([]string, len(numbers))
	for i, n := range numbers {
		cells[i] = unit.Format(n)
	}
	return cells
}

// formatChange formats an amount with its sign, such as +5 or -$0.50.
func formatChange(unit config.Unit, n int64) string {
	if n < 0 {
		return unit.FormatSigned(n)
	}
	return "+" + unit.FormatSigned(n)
}
