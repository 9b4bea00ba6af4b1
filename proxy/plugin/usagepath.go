package plugin

import (
	"cmp"
	"encoding/json"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/store/calendar"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/currency"
	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/usage"
)

// Usage reads one caller's usage for the usagePath setting. Customers may poll it, so it must bound the load that it
// puts on the cluster. Its methods may block briefly, and are called concurrently.
type Usage interface {
	// Current returns the cluster time in ms, and the caller's state under the per-caller limits of an API or product.
	Current(owner string, caller func(quota.By) []byte) (now int64, readings []quota.Reading, err error)
	// History returns the caller's latest recorded windows under one limit, oldest first.
	History(owner string, limit quota.LimitName, caller []byte) ([]usage.Total, error)
	// Balance returns a consumer's free prepaid balance on the local replica.
	Balance(product, consumer string) uint64
	// Budget returns the budget of a key with that catalog.Key.CounterID. It is zero if there is none.
	Budget(id string) (quota.Budget, error)
	// Units says which amounts are in dollars.
	Units() *currency.Index
}

// WithUsagePaths returns the API with an endpoint for its own usagePath and for each product's. Such an endpoint
// replaces any other for the same requests. The argument is not modified.
func WithUsagePaths(from *config.API, products []Product) *config.API {
	paths := []string{from.UsagePath}
	for _, p := range products {
		paths = append(paths, p.UsagePath)
	}
	slices.Sort(paths)
	paths = slices.DeleteFunc(slices.Compact(paths), func(path string) bool { return path == "" })
	if len(paths) == 0 || from.Plugins.APIKey == nil && from.Plugins.JWT == nil {
		return from
	}
	d, access := *from, anyAccess(from)
	d.Endpoints = slices.DeleteFunc(slices.Clone(d.Endpoints), func(e config.Endpoint) bool {
		return e.Method == http.MethodGet && slices.Contains(paths, e.Pattern)
	})
	for _, path := range paths {
		d.Endpoints = append(d.Endpoints, config.Endpoint{Method: http.MethodGet, Pattern: path, Access: access, ShowsUsage: true})
	}
	return &d
}

// anyAccess accepts the credentials of any endpoint that requires some. It returns nil if the API's plugins decide.
func anyAccess(d *config.API) *config.Access {
	all := &config.Access{}
	for i := range d.Endpoints {
		e := &d.Endpoints[i]
		if e.Closed {
			continue
		}
		if e.Access == nil {
			return nil
		}
		for _, way := range e.Access.Ways {
			if !slices.ContainsFunc(all.Ways, func(w config.Way) bool {
				return w.Needs == way.Needs && slices.Equal(w.Scopes, way.Scopes)
			}) {
				all.Ways = append(all.Ways, way)
			}
		}
	}
	if len(all.Ways) == 0 {
		return nil
	}
	return all
}

// usagePath responds with the caller's own limits and usage. It takes the place of MOCK.
type usagePath struct {
	source Usage
	api    *config.API
	path   string
	// hasLimits is set if the API itself has limits per customer or label.
	hasLimits bool
}

func newUsagePath(env *Env, d *config.API, e *config.Endpoint) *usagePath {
	return &usagePath{source: env.Usage, api: d, path: e.Pattern, hasLimits: slices.ContainsFunc(d.AllLimits(), func(l quota.Limit) bool { return isOwn(&l) || isByLabel(&l) })}
}

// isOwn reports whether a limit counts each customer separately. Shadow limits are none of the customer's business.
func isOwn(l *quota.Limit) bool {
	_, byClaim := l.By.Claim()
	return (byClaim || l.By == quota.ByConsumer || l.By == quota.ByKey) && !l.Shadow && !l.InFlight && !l.Prepaid
}

// isByLabel reports whether a customer shares a limit with the others that have its label. Those may be strangers, so the report
// includes it only if the label's value has an individual limit.
func isByLabel(l *quota.Limit) bool {
	_, byLabel := l.By.Label()
	return byLabel && !l.Shadow && !l.InFlight
}

// usageReport is the body of the response. docs/guides/billing.md describes it.
type usageReport struct {
	Consumer       string          `json:"consumer,omitempty"`
	Plan           string          `json:"plan,omitempty"`
	Balance        *uint64         `json:"balance,omitempty"`
	BalanceDollars string          `json:"balanceDollars,omitempty"`
	Budget         *reportedBudget `json:"budget,omitempty"`
	Limits         []reportedLimit `json:"limits"`
	History        []reportedTotal `json:"history"`
}

// reportedBudget is the budget of the key that the request has used.
type reportedBudget struct {
	Max       uint64          `json:"max"`
	Used      uint64          `json:"used"`
	Remaining uint64          `json:"remaining"`
	Dollars   reportedDollars `json:"dollars,omitzero"`
}

// reportedDollars repeats the amounts of a limit or budget in dollars, such as "$0.50", if that is what they count.
type reportedDollars struct {
	Max       string `json:"max,omitempty"`
	Burst     string `json:"burst,omitempty"`
	Used      string `json:"used"`
	Remaining string `json:"remaining,omitempty"`
}

// inDollars spells an amount, or returns "" if it is nil or in plain units.
func inDollars(unit config.Unit, units *uint64) string {
	if unit == config.Plain || units == nil {
		return ""
	}
	return unit.Format(*units)
}

func newReportedDollars(unit config.Unit, most, used, remaining *uint64) reportedDollars {
	return reportedDollars{Max: inDollars(unit, most), Used: inDollars(unit, used), Remaining: inDollars(unit, remaining)}
}

type reportedLimit struct {
	// API is set if a product's consumer has this limit at one API only.
	API       string    `json:"api,omitempty"`
	Route     string    `json:"route,omitempty"`
	Max       *uint64   `json:"max,omitempty"`
	Per       string    `json:"per"`
	Burst     uint64    `json:"burst,omitempty"`
	Used      uint64    `json:"used"`
	Remaining *uint64   `json:"remaining,omitempty"`
	ResetsAt  time.Time `json:"resetsAt,omitzero"`
	// By is "key" if the limit counts only the request's key, or names the label by which it is shared. Override is set if
	// the caller has an individual limit.
	By       string          `json:"by,omitempty"`
	Override bool            `json:"override,omitempty"`
	Dollars  reportedDollars `json:"dollars,omitzero"`
}

type reportedTotal struct {
	From    time.Time `json:"from"`
	To      time.Time `json:"to"`
	Units   int64     `json:"units"`
	Dollars string    `json:"dollars,omitempty"`
}

// isFor reports whether the caller's API or product has this path.
func (u *usagePath) isFor(c *Exchange) bool {
	return u.api.UsagePath == u.path || c.product != nil && c.product.UsagePath == u.path
}

func (u *usagePath) Serve(c *Exchange) (responded bool, err error) {
	if !u.isFor(c) {
		return false, apierror.NoEndpoint
	}
	report := usageReport{Limits: []reportedLimit{}, History: []reportedTotal{}}
	if c.Consumer != nil {
		report.Consumer, report.Plan = c.Consumer.ID, c.Consumer.Plan
	}
	if c.product != nil {
		err = u.add(&report, c.product.Key, "", (*productCaller)(c))
	}
	if err == nil && u.hasLimits {
		api := ""
		if c.product != nil {
			api = u.api.Key
		}
		err = u.add(&report, u.api.Key, api, c)
	}
	if key := c.Key(); err == nil && key != nil && key.Budget() > 0 {
		var b quota.Budget
		b, err = u.source.Budget(key.CounterID())
		report.Budget = &reportedBudget{Max: b.Units, Used: b.Used - min(b.Used, b.Lost+b.Reserved), Remaining: b.Left()}
		report.Budget.Dollars = newReportedDollars(u.source.Units().OfCost(c.Consumer.Owner), &b.Units, &report.Budget.Used, &report.Budget.Remaining)
	}
	if err != nil {
		c.Cause, c.RetryAfter = err, 1
		return false, apierror.QuotaUndecided
	}
	if c.product != nil && c.product.Prepaid {
		report.Balance = new(u.source.Balance(c.product.Key, c.Consumer.ID))
		report.BalanceDollars = inDollars(u.source.Units().OfCost(c.product.Key), report.Balance)
	}
	body, err := json.Marshal(report)
	if err != nil {
		return false, err
	}
	c.Response.Make(http.StatusOK, append(body, '\n'))
	c.Response.Add([]byte("Content-Type"), []byte("application/json"))
	c.Response.Add([]byte("Cache-Control"), []byte("no-store"))
	return true, nil
}

// add adds the caller's limits at an API or product. The first owner with a recorded limit also supplies the history.
func (u *usagePath) add(report *usageReport, owner, api string, who quota.Caller) error {
	now, readings, err := u.source.Current(owner, who.CallerBy)
	if err != nil {
		return err
	}
	units := u.source.Units()
	var billed *quota.Limit
	for i := range readings {
		r := &readings[i]
		shared := isByLabel(&r.Limit) && r.Override.Max != 0
		if !isOwn(&r.Limit) && !shared || len(who.CallerBy(r.By)) == 0 { // unidentified callers share a counter
			continue
		}
		one := reportLimit(r, who.CallerPlan(r.PlanClaim), now)
		unit := units.OfLimit(owner, &r.Limit)
		one.API, one.Dollars = api, newReportedDollars(unit, one.Max, &one.Used, one.Remaining)
		if one.Burst > 0 {
			one.Dollars.Burst = inDollars(unit, &one.Burst)
		}
		report.Limits = append(report.Limits, one)
		if r.PlanClaim != "" {
			report.Plan = cmp.Or(report.Plan, who.CallerPlan(r.PlanClaim))
		}
		if r.IsRecorded() && !shared && (billed == nil || billed.By == quota.ByKey && r.By != quota.ByKey || r.Endpoint == billed.Endpoint && r.Seconds() > billed.Seconds()) { // API-wide limits come first
			billed = &r.Limit
		}
	}
	if billed == nil || len(report.History) > 0 {
		return nil
	}
	totals, err := u.source.History(owner, billed.Name(), who.CallerBy(billed.By))
	unit := units.OfLimit(owner, billed)
	for _, t := range totals {
		total := reportedTotal{From: t.From, To: t.To, Units: t.Units}
		if unit == config.Microdollars {
			total.Dollars = unit.FormatSigned(t.Units)
		}
		report.History = append(report.History, total)
	}
	return err
}

// reportLimit describes one limit. Units that are lost or still reserved are neither used nor remaining.
func reportLimit(r *quota.Reading, plan string, now int64) reportedLimit {
	one := reportedLimit{Route: r.Endpoint, Per: spellWindow(&r.Limit), Used: r.Used - min(r.Used, r.Lost+r.Reserved)}
	if r.Window != 0 {
		one.ResetsAt = time.UnixMilli(r.WindowEnds).UTC()
	} else if zone, err := calendar.Load(r.Period.Zone); r.Period.Unit != quota.NoUnit && err == nil {
		one.ResetsAt = calendar.Next(r.Period.Unit, zone, time.UnixMilli(now)).UTC()
	}
	one.Override = r.Override.Max != 0
	if r.By == quota.ByKey || isByLabel(&r.Limit) {
		one.By = string(r.By)
	}

	rest := r.For(plan)
	if rest.Unlimited {
		return one
	}

	one.Max = &rest.Max
	one.Remaining = &rest.Left
	if r.IsBucket() { // it resets when it is full again
		one.Max = &rest.Pace.Max
		one.Burst = rest.Max
		one.Used = rest.Used
	}
	return one
}

// spellWindow returns a limit's window as the per key spells it.
func spellWindow(l *quota.Limit) string {
	switch s := int(l.ResetSeconds); {
	case l.Period.Unit != quota.NoUnit:
		return l.Period.Unit.String()
	case s%3600 == 0:
		return strconv.Itoa(s/3600) + "h"
	case s%60 == 0:
		return strconv.Itoa(s/60) + "m"
	default:
		return strconv.Itoa(s) + "s"
	}
}

// Explain implements Step.
func (u *usagePath) Explain(c *Exchange) Finding {
	if !u.isFor(c) {
		return reject(apierror.NoEndpoint, "this path is the usagePath of a product that the caller doesn't belong to")
	}
	return Finding{Decision: Responded, Reason: "the gateway responds with the caller's own limits and usage", Response: &Response{Status: http.StatusOK}}
}
