package admin

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"

	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/store"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/currency"
	"github.com/tollgate/tollgate/store/config/reader"
	"github.com/tollgate/tollgate/store/errclass"
	"github.com/tollgate/tollgate/store/quota"
)

// Units is the part of Control that knows which amounts are in dollars.
type Units interface {
	// Units returns the live APIs and products, whatever the caller's scope. It only consults the local replica, so call
	// API first to bring that up to date.
	Units(ctx context.Context) *currency.Index
}

// checkUnits checks the units of documents that are deployed together, against the APIs and products that stay live.
func (s *server) checkUnits(r *request, docs []*reader.Document, deleted []string) []currency.Report {
	return s.Control.Units(r.Context()).Check(docs, deleted, func(name string) string {
		if !r.scope().Includes(name) {
			return hiddenName
		}
		return name
	})
}

// checkDeployUnits is checkUnits for a single document, which may be nil. If the document is only being saved, its problems
// become warnings.
func (s *server) checkDeployUnits(r *request, doc *reader.Document, deploy bool) (warnings []config.Problem, _ error) {
	if doc == nil {
		return nil, nil
	}

	report := s.checkUnits(r, []*reader.Document{doc}, nil)[0]
	if deploy {
		return report.Warnings, unitError(report)
	}
	for _, p := range report.Problems {
		warnings = append(warnings, config.Problem{Path: p.Path, Message: "cannot be deployed yet, because " + p.Message})
	}
	return warnings, nil
}

func unitError(report currency.Report) error {
	if report.Problems == nil {
		return nil
	}
	return invalidInput("the deploy request", report.Problems)
}

// unitsFor returns the up-to-date units for a change to an API or product. If that isn't live, its draft stands in for it,
// because consumers can be set up before the first deploy.
func (s *server) unitsFor(r *request, key string) (*currency.Index, error) {
	e, err := s.Control.API(r.Context(), key)
	if err != nil {
		return nil, noSuchAPI(key, err)
	}

	units := s.Control.Units(r.Context())
	if e.Deployed.Number != 0 {
		return units, nil
	}
	if doc := s.reread(e.Draft); doc != nil {
		units = units.With([]*config.API{doc.API}, nil)
	}
	return units, nil
}

// statedUnit is the optional unit field of a request with an amount. It never changes what the amount means, but guards
// against a client that assumes the wrong unit.
type statedUnit struct{ text *string }

func (u *statedUnit) field() field { return field{"unit", &u.text} }

// check returns an error if the request states a different unit from the one that the subject has. The amount is at the given
// path of the request.
func (u statedUnit) check(actual config.Unit, subject, path string, amount int64) error {
	problem := config.Problem{Path: path}
	switch {
	case u.text == nil || config.Unit(*u.text) == api.StatedUnit(actual):
		return nil
	case config.Unit(*u.text) == config.Microdollars:
		problem.Message = fmt.Sprintf(
			"is in dollars, but %s is not, because it doesn't count the cost of an API with llm; pass a plain number",
			subject)
	case config.Unit(*u.text) == api.PlainUnit:
		problem.Message = fmt.Sprintf(
			"must be in dollars, such as 5usd or 0.5usd, because %s counts the cost of an API with llm; "+
				"a plain %d would be only %s",
			subject, amount, actual.FormatSigned(amount))
	default:
		problem = problemf("$.unit", "must be %q or %q", api.PlainUnit, config.Microdollars)
	}
	return invalidInput("the amount", []config.Problem{problem})
}

// checkBudgetUnit checks a new budget for a key of an API or product.
func (s *server) checkBudgetUnit(r *request, key string, stated statedUnit, budget uint64) error {
	if budget == 0 {
		return nil
	}

	units, err := s.unitsFor(r, key)
	if err != nil {
		return err
	}
	if units.IsMixed(key) {
		return invalidInput("the amount", []config.Problem{problemf("$.budget",
			"would add dollars to plain units, because the product %q includes APIs with and without llm; "+
				"sell them through separate products, or use a limit by key with except or counts: requests",
			key)})
	}
	return stated.check(units.OfCost(key), fmt.Sprintf("a budget at %q", key), "$.budget", int64(budget))
}

// checkTopUpUnit checks the unit of a top-up.
func (s *server) checkTopUpUnit(r *request, stated statedUnit, c *store.TopUpCommand) error {
	if stated.text == nil {
		return nil
	}
	units, err := s.unitsFor(r, c.Product)
	if err != nil {
		return err
	}
	return stated.check(units.OfCost(c.Product), fmt.Sprintf("a balance at %q", c.Product), "$.amount", c.Amount)
}

// checkAdjustmentUnit checks the unit of an adjustment. If no limit matches, it leaves the error to the adjustment.
func (s *server) checkAdjustmentUnit(r *request, stated statedUnit, t quota.Target, add int64) error {
	if stated.text == nil {
		return nil
	}

	limits, _ := s.selectedLimits(r, &overrideRequest{key: t.Owner, name: t.Name})
	i := slices.IndexFunc(limits, func(l quota.Limit) bool { return !l.IsBucket() && !l.Meter })
	if i < 0 {
		return nil
	}
	return stated.check(s.Control.Units(r.Context()).OfLimit(t.Owner, &limits[i]), "this limit", "$.add", add)
}

// balanceAmount matches the amounts in the state machine's rejections of a top-up or a deletion.
var balanceAmount = regexp.MustCompile(`(free balance of |" has )(\d+)( free)?( units)?`)

// inUnitOf rewrites a rejection that concerns a product's balances, if those are in dollars. The state machine
// doesn't know units, and the amounts reach a follower only as text.
func (s *server) inUnitOf(r *request, product string, err error) error {
	rejected, ok := errors.AsType[*Rejection](err)
	if !ok || rejected.Class != errclass.Balance || s.Control.Units(r.Context()).OfCost(product) == config.Plain {
		return err
	}

	inDollars := func(text string) string {
		m := balanceAmount.FindStringSubmatch(text)
		units, _ := strconv.ParseUint(m[2], 10, 64) // it was printed from a uint64
		return m[1] + config.FormatDollars(units) + m[3]
	}
	message := balanceAmount.ReplaceAllStringFunc(rejected.Message, inDollars)
	return &Rejection{Conflict: rejected.Conflict, Message: message, Class: rejected.Class}
}

// addUsageUnits sets the units of a usage report that sums the given limits.
func addUsageUnits(out *api.Usage, units *currency.Index, summed []quota.LimitName) {
	var found []config.Unit
	for i, name := range summed {
		unit := units.OfName(out.Domain, name)
		out.Conditions[i].Unit = unit
		if name.Prepaid {
			out.PrepaidUnit = unit
		} else if !slices.Contains(found, unit) {
			found = append(found, unit)
		}
	}

	switch len(found) {
	case 0:
		out.Unit = out.PrepaidUnit
	case 1:
		out.Unit = found[0]
	default:
		out.Warnings = append(out.Warnings, api.UsageWarning{Code: api.UsageMixedUnits,
			Message: "this report adds limits in dollars to limits in plain units. " +
				"Choose one of them with --window, or group by route"})
	}
}

// auditUnit returns the unit of an audit entry's amount. The entry of an adjustment or a refund doesn't store its limit's unit.
func auditUnit(units *currency.Index, a *store.Audit) config.Unit {
	switch {
	case a.Amount == 0:
		return config.Plain
	case a.Action == store.ActionAdjust, a.Action == store.ActionRefundLosses:
		return units.OfAllLimits(a.Subject)
	}
	return units.OfCost(a.Subject)
}
