package plugin

import (
	"cmp"
	"encoding/json"
	"net/http"
	"slices"
	"time"

	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/store/calendar"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/currency"
	"github.com/tollgate/tollgate/store/quantity"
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
	identifiesCallers := from.Plugins.APIKey != nil || from.Plugins.JWT != nil
	if len(paths) == 0 || !identifiesCallers {
		return from
	}

	api := *from
	access := anyAccess(from)
	api.Endpoints = slices.DeleteFunc(slices.Clone(api.Endpoints), func(e config.Endpoint) bool {
		return e.Method == http.MethodGet && slices.Contains(paths, e.Pattern)
	})
	for _, path := range paths {
		api.Endpoints = append(api.Endpoints, config.Endpoint{
			Method:     http.MethodGet,
			Pattern:    path,
			Access:     access,
			ShowsUsage: true,
		})
	}
	return &api
}

// anyAccess accepts the credentials of any endpoint that requires some. It returns nil if the API's plugins decide.
func anyAccess(api *config.API) *config.Access {
	all := &config.Access{}
	for i := range api.Endpoints {
		e := &api.Endpoints[i]
		if e.Closed {
			continue
		}
		if e.Access == nil {
			return nil
		}

		for _, way := range e.Access.Ways {
			isSame := func(w config.Way) bool { return w.Needs == way.Needs && slices.Equal(w.Scopes, way.Scopes) }
			if !slices.ContainsFunc(all.Ways, isSame) {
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

func newUsagePath(env *Env, api *config.API, endpoint *config.Endpoint) *usagePath {
	return &usagePath{
		source:    env.Usage,
		api:       api,
		path:      endpoint.Pattern,
		hasLimits: slices.ContainsFunc(api.AllLimits(), func(l quota.Limit) bool { return isPerCustomer(&l) || isByLabel(&l) }),
	}
}

// isPerCustomer reports whether a limit counts each customer separately. Shadow limits are none of the customer's business.
func isPerCustomer(l *quota.Limit) bool {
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

func newReportedDollars(unit config.Unit, limit, used, remaining *uint64) reportedDollars {
	return reportedDollars{Max: inDollars(unit, limit), Used: inDollars(unit, used), Remaining: inDollars(unit, remaining)}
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
func (u *usagePath) isFor(e *Exchange) bool {
	return u.api.UsagePath == u.path || (e.product != nil && e.product.UsagePath == u.path)
}

func (u *usagePath) Serve(e *Exchange) (responded bool, err error) {
	if !u.isFor(e) {
		return false, apierror.NoEndpoint
	}

	report := usageReport{Limits: []reportedLimit{}, History: []reportedTotal{}}
	if err := u.fill(&report, e); err != nil {
		e.Cause = err
		e.RetryAfter = 1
		return false, apierror.QuotaUndecided
	}

	body, err := json.Marshal(report)
	if err != nil {
		return false, err
	}
	e.Response.Make(http.StatusOK, append(body, '\n'))
	e.Response.Add([]byte("Content-Type"), []byte("application/json"))
	e.Response.Add([]byte("Cache-Control"), []byte("no-store"))
	return true, nil
}

// fill adds the caller's plan, limits, budget and balance to an empty report.
func (u *usagePath) fill(report *usageReport, e *Exchange) error {
	if e.Consumer != nil {
		report.Consumer = e.Consumer.ID
		report.Plan = e.Consumer.Plan
	}

	apiName := "" // only a product's consumers need to know which API a limit belongs to
	if e.product != nil {
		apiName = u.api.Key
		if err := u.add(report, e.product.Key, "", (*productCaller)(e)); err != nil {
			return err
		}
	}
	if u.hasLimits {
		if err := u.add(report, u.api.Key, apiName, e); err != nil {
			return err
		}
	}

	if key := e.Key(); key != nil && key.Budget() > 0 {
		b, err := u.source.Budget(key.CounterID())
		if err != nil {
			return err
		}
		budget := &reportedBudget{Max: b.Units, Used: b.Used - min(b.Used, b.Lost+b.Reserved), Remaining: b.Left()}
		unit := u.source.Units().OfCost(e.Consumer.Owner)
		budget.Dollars = newReportedDollars(unit, &budget.Max, &budget.Used, &budget.Remaining)
		report.Budget = budget
	}

	if e.product != nil && e.product.Prepaid {
		report.Balance = new(u.source.Balance(e.product.Key, e.Consumer.ID))
		report.BalanceDollars = inDollars(u.source.Units().OfCost(e.product.Key), report.Balance)
	}
	return nil
}

// add adds the caller's limits at an API or product. The first owner with a recorded limit also supplies the history.
func (u *usagePath) add(report *usageReport, owner, api string, caller quota.Caller) error {
	now, readings, err := u.source.Current(owner, caller.CallerBy)
	if err != nil {
		return err
	}

	units := u.source.Units()
	var billed *quota.Limit
	for i := range readings {
		r := &readings[i]
		shared := isByLabel(&r.Limit) && r.Override.Max != 0
		visible := isPerCustomer(&r.Limit) || shared
		if !visible || len(caller.CallerBy(r.By)) == 0 { // unidentified callers share a counter
			continue
		}

		entry := reportLimit(r, caller.CallerPlan(r.PlanClaim), now)
		unit := units.OfLimit(owner, &r.Limit)
		entry.API = api
		entry.Dollars = newReportedDollars(unit, entry.Max, &entry.Used, entry.Remaining)
		if entry.Burst > 0 {
			entry.Dollars.Burst = inDollars(unit, &entry.Burst)
		}
		report.Limits = append(report.Limits, entry)
		if r.PlanClaim != "" {
			report.Plan = cmp.Or(report.Plan, caller.CallerPlan(r.PlanClaim))
		}
		if r.IsRecorded() && !shared && hasBetterHistory(r, billed) {
			billed = &r.Limit
		}
	}

	if billed == nil || len(report.History) > 0 {
		return nil
	}
	totals, err := u.source.History(owner, billed.Name(), caller.CallerBy(billed.By))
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

// hasBetterHistory reports whether a reading's limit should supply the history instead of an earlier one, which may be
// nil. API-wide limits come first, so a longer window only wins on the same route.
func hasBetterHistory(r *quota.Reading, earlier *quota.Limit) bool {
	if earlier == nil {
		return true
	}
	coversMoreKeys := earlier.By == quota.ByKey && r.By != quota.ByKey
	hasLongerWindow := r.Endpoint == earlier.Endpoint && r.Seconds() > earlier.Seconds()
	return coversMoreKeys || hasLongerWindow
}

// reportLimit describes one limit. Units that are lost or still reserved are neither used nor remaining.
func reportLimit(r *quota.Reading, plan string, now int64) reportedLimit {
	entry := reportedLimit{Route: r.Endpoint, Per: quantity.ReportWindow(r.Limit.Name()), Used: r.Used - min(r.Used, r.Lost+r.Reserved)}
	if r.Window != 0 {
		entry.ResetsAt = time.UnixMilli(r.WindowEnds).UTC()
	} else if zone, err := calendar.Load(r.Period.Zone); r.Period.Unit != quota.NoUnit && err == nil {
		entry.ResetsAt = calendar.Next(r.Period.Unit, zone, time.UnixMilli(now)).UTC()
	}
	entry.Override = r.Override.Max != 0
	if r.By == quota.ByKey || isByLabel(&r.Limit) {
		entry.By = string(r.By)
	}

	rest := r.For(plan)
	if rest.Unlimited {
		return entry
	}

	entry.Max = &rest.Max
	entry.Remaining = &rest.Left
	if r.IsBucket() { // it resets when it is full again
		entry.Max = &rest.Pace.Max
		entry.Burst = rest.Max
		entry.Used = rest.Used
	}
	return entry
}

// Explain implements Step.
func (u *usagePath) Explain(e *Exchange) Finding {
	if !u.isFor(e) {
		return reject(apierror.NoEndpoint, "this path is the usagePath of a product that the caller doesn't belong to")
	}
	return Finding{
		Decision: Responded,
		Reason:   "the gateway responds with the caller's own limits and usage",
		Response: &Response{Status: http.StatusOK},
	}
}
