package admin

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"

	"github.com/tollgate/tollgate/node/admin/api"
	history "github.com/tollgate/tollgate/node/rejections"
	"github.com/tollgate/tollgate/proxy"
	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/store"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/slots"
	"github.com/tollgate/tollgate/store/usage"
)

// scopedControl removes everything outside the request's scope from what a Control returns. Handlers read through
// it, so their lists, warnings and hints cannot name an API that the token may not see.
//
// It deliberately embeds nothing, so that a new method of Control doesn't compile until you either filter it here, or
// add it to scope_passthrough.go with the reason why that is safe.
type scopedControl struct{ node Control }

// hiddenName replaces a name that is outside the token's scope.
const hiddenName = usage.Hidden

// without returns a copy of list without the items that match. The original may be shared with other requests.
func without[T any](list []T, drop func(T) bool) []T {
	return slices.DeleteFunc(slices.Clone(list), drop)
}

// hides reports whether a caller, given as ID or PRODUCT/ID, is a consumer of a product outside the scope. Such a
// product may include an API that is in scope, whose limits then count the product's consumers.
func (s Scope) hides(consumer string) bool {
	product, _, qualified := strings.Cut(consumer, "/")
	return qualified && !s.Includes(product)
}

// callerFilter returns a function that reports whether the scope hides the caller of an API's limit. That is a consumer
// or key of a product outside the scope, or a label value that only such consumers have. The function caches the
// label values,
// so it must not be kept.
func (s Scope) callerFilter(q Quotas) func(key string, by quota.By, caller string) bool {
	type source struct{ key, label string }
	type known struct {
		values map[string]bool
		all    bool
	}
	cache := map[source]known{}

	return func(key string, by quota.By, caller string) bool {
		label, byLabel := by.Label()
		if !byLabel || !s.Limited() || caller == "" {
			return (by == quota.ByConsumer || by == quota.ByKey) && s.hides(caller)
		}

		labels, ok := cache[source{key, label}]
		if !ok {
			labels.values, labels.all = q.LabelValues(key, label, s.Includes)
			cache[source{key, label}] = labels
		}
		return !labels.all && !labels.values[caller]
	}
}

// checkConsumerScope returns HTTP 403 if the token's scope hides a consumer.
func (r *request) checkConsumerScope(consumer string) error {
	if product, _, qualified := strings.Cut(consumer, "/"); qualified {
		return r.checkScope(product)
	}
	return nil
}

func (c scopedControl) Cluster(ctx context.Context) api.ClusterStatus {
	if ScopeOf(ctx).Limited() {
		return api.ClusterStatus{}
	}
	return c.node.Cluster(ctx)
}

func (c scopedControl) APIs(ctx context.Context) ([]catalog.Summary, error) {
	all, err := c.node.APIs(ctx)
	return ScopeOf(ctx).summaries(all), err
}

func (s Scope) summaries(all []catalog.Summary) []catalog.Summary {
	if !s.Limited() {
		return all
	}
	return without(all, func(d catalog.Summary) bool { return !s.Includes(d.Key) })
}

func (c scopedControl) API(ctx context.Context, key string) (catalog.Entry, error) {
	if !ScopeOf(ctx).Includes(key) {
		return catalog.Entry{}, ErrNotFound
	}
	return c.node.API(ctx, key)
}

// Overview builds a new value, so that a field is hidden until it is filtered here.
func (c scopedControl) Overview(ctx context.Context) (Overview, error) {
	all, err := c.node.Overview(ctx)
	scope := ScopeOf(ctx)
	if err != nil || !scope.Limited() {
		return all, err
	}

	// Hours, Down and Quotas are only looked up by the names in APIs.
	visible := Overview{
		APIs:    scope.summaries(all.APIs),
		Hours:   all.Hours,
		Down:    all.Down,
		Quotas:  all.Quotas,
		Missing: all.Missing,
	}
	visible.Callers = map[string][]NearCaller{}
	hides := scope.callerFilter(c)
	for _, summary := range visible.APIs {
		for _, near := range all.Callers[summary.Key] {
			foreignConsumer := near.Consumer != nil && !scope.Includes(near.Consumer.Owner)
			if hides(summary.Key, near.By, near.Value) || foreignConsumer {
				near.Value = hiddenName
				near.Consumer = nil
			}
			visible.Callers[summary.Key] = append(visible.Callers[summary.Key], near)
		}
	}

	hosts := map[string]bool{}
	for _, summary := range visible.APIs {
		if summary.DeployedRevision == nil {
			continue
		}
		for _, u := range summary.PublicURLs {
			hosts[prefixOf(u).host] = true
		}
	}
	visible.Orders = without(all.Orders, func(o CertificateOrder) bool { return !hosts[o.Host] })
	visible.Certificates = without(all.Certificates, func(c NodeCertificate) bool {
		if c.API != "" {
			return !scope.Includes(c.API)
		}
		return len(c.Names) == 0 || slices.ContainsFunc(c.Names, func(name string) bool { return !hosts[name] })
	})
	return visible, nil
}

func (c scopedControl) Audit(ctx context.Context, n int) ([]store.Audit, error) {
	scope := ScopeOf(ctx)
	if !scope.Limited() {
		return c.node.Audit(ctx, n)
	}

	all, err := c.node.Audit(ctx, store.MaxAudit)
	visible := without(all, func(a store.Audit) bool { return !isAboutAPI(a.Action) || !scope.Includes(a.Subject) })
	visible = visible[:min(n, len(visible))]
	hides := scope.callerFilter(c)
	for i := range visible {
		a := &visible[i]
		if scope.hides(a.Key) || (a.Key != "" && scope.hides(a.Consumer)) {
			a.Key = hiddenName
		}
		if scope.hides(a.Consumer) {
			a.Consumer = hiddenName
		}
		if label, value, ok := strings.Cut(a.Label, "="); ok && hides(a.Subject, quota.ByLabel(label), value) {
			a.Label = label + "=" + hiddenName
		}
	}
	return visible, err
}

// isAboutAPI reports whether the Subject of an audit entry with this action names an API or product. For other
// actions it names something else, such as a node, which a scope may match by accident.
func isAboutAPI(action string) bool {
	subject, _, _ := strings.Cut(action, ".")
	switch subject {
	case store.ActionImport, store.ActionDeploy, store.ActionRollBack, store.ActionDelete,
		"balance", "consumer", "key", "quota":
		return true
	}
	return false
}

func (c scopedControl) Top(ctx context.Context, key string, n int, nearest bool) ([]quota.CallerReading, error) {
	top, err := c.node.Top(ctx, key, n, nearest)
	hides := ScopeOf(ctx).callerFilter(c)
	for i := range top {
		if hides(key, top[i].By, top[i].Value) {
			top[i].Value = hiddenName
		}
	}
	return top, err
}

func (c scopedControl) Losses(ctx context.Context, key string) []store.NamedLoss {
	losses := c.node.Losses(ctx, key)
	hides := ScopeOf(ctx).callerFilter(c)
	for _, loss := range losses {
		for i := range loss.Callers {
			if caller := &loss.Callers[i]; hides(key, caller.By, caller.Value) {
				caller.Value = hiddenName
			}
		}
	}
	return losses
}

func (c scopedControl) InFlight(ctx context.Context, key string) ([]quota.Limit, []slots.Use, []string) {
	limits, uses, missing := c.node.InFlight(ctx, key)
	hides := ScopeOf(ctx).callerFilter(c)
	for i := range uses {
		if hides(key, uses[i].Limit.By, uses[i].Caller) {
			uses[i].Caller = hiddenName
		}
	}
	return limits, uses, missing
}

// Overrides masks only the names that are meant for people, so Caller must not reach a response.
func (c scopedControl) Overrides(ctx context.Context, key string) []store.Override {
	list := c.node.Overrides(ctx, key)
	hides := ScopeOf(ctx).callerFilter(c)
	for i := range list {
		if o := &list[i]; hides(key, o.Name.By, o.Shown) {
			o.Shown = hiddenName
			o.Consumer = ""
		}
	}
	return list
}

// Usage merges the hidden consumers into one group, which keeps the totals correct.
func (c scopedControl) Usage(
	ctx context.Context, q usage.Query, by usage.Group, zone *time.Location,
) (usage.Sums, bool, error) {
	s := ScopeOf(ctx)
	if !s.Includes(q.Owner) {
		return usage.Sums{}, false, ErrNotFound
	}
	if s.Limited() {
		q.Hides = s.hides
	}
	return c.node.Usage(ctx, q, by, zone)
}

func (c scopedControl) TakeIn(
	ctx context.Context, key string, list []catalog.ConsumerImport, dryRun bool,
) (Imported, error) {
	s := ScopeOf(ctx)
	done, err := c.node.TakeIn(ctx, key, list, dryRun)
	for i, f := range done.Faults {
		var owner *catalog.KeyOwnerError
		if errors.As(f.Err, &owner) && !s.Includes(owner.Owner) {
			done.Faults[i].Err = catalog.ErrKeyTaken
		}
	}
	return done, s.redactRejection(err)
}

// eventFilter returns a function that reports whether an event is about an API or a caller outside the scope. Like
// callerFilter's, it must not be kept.
func (s Scope) eventFilter(q Quotas) func(*api.Event) bool {
	hides := s.callerFilter(q)
	return func(e *api.Event) bool {
		if !s.Limited() {
			return false
		}
		return !s.includesBoth(e.Domain, e.Product) || hides(e.Domain, quota.By(e.By), e.Caller)
	}
}

// includesBoth reports whether an event or a metric names an API in scope, and no product outside it.
func (s Scope) includesBoth(apiName, product string) bool {
	if apiName == "" || !s.Includes(apiName) {
		return false
	}
	return product == "" || s.Includes(product)
}

// metrics returns a Gatherer with only the request and quota metrics of the APIs in scope. The domain label of other
// metrics, such as the rate limit service's, does not name an API.
func (s Scope) metrics(all prometheus.Gatherer) prometheus.Gatherer {
	isHidden := func(m *dto.Metric) bool {
		labels := map[string]string{}
		for _, l := range m.GetLabel() {
			labels[l.GetName()] = l.GetValue()
		}
		return !s.includesBoth(labels["domain"], labels["product"])
	}

	return prometheus.GathererFunc(func() (visible []*dto.MetricFamily, _ error) {
		families, err := all.Gather()
		for _, family := range families {
			name := family.GetName()
			aboutAPIs := strings.HasPrefix(name, "tollgate_proxy_") || strings.HasPrefix(name, "tollgate_quota_")
			family.Metric = slices.DeleteFunc(family.Metric, isHidden)
			if aboutAPIs && len(family.Metric) > 0 {
				visible = append(visible, family)
			}
		}
		return visible, err
	})
}

// permitExplanation returns HTTP 403 if an explanation is about an API or a consumer outside the token's scope. The
// error is the same for a URL that matches nothing, so that it cannot be used to discover other APIs.
func permitExplanation(r *request, e *proxy.Explanation) error {
	caller := callerOf(r.Request)
	if e.API == nil || !caller.Scope.Includes(e.API.Key) {
		return caller.outOfScope("this request does not reach an API in scope, so explaining it requires an unscoped token")
	}
	for _, owner := range e.Owners {
		if !caller.Scope.Includes(owner) {
			return caller.outOfScope(
				"these credentials belong to another product, so explaining the request requires access to it")
		}
	}
	return nil
}

// Rejections keeps the counts for APIs outside the scope, since they are about the token's own consumer, but hides their
// names and limits. The limits of the consumer's product, its balance and its keys' budgets stay visible.
func (c scopedControl) Rejections(ctx context.Context, q RejectionsQuery) (history.Result, []string, error) {
	result, missing, err := c.node.Rejections(ctx, q)
	scope := ScopeOf(ctx)
	if !scope.Limited() {
		return result, missing, err
	}

	texts := map[string]map[string]bool{}
	hasLimit := func(key, text string) bool {
		if texts[key] == nil {
			texts[key] = c.limitTexts(ctx, key)
		}
		return texts[key][text]
	}

	for i := range result.Counts {
		count := &result.Counts[i]
		if scope.Includes(count.API) {
			continue
		}

		// The history doesn't record whose limit it was, so its description is shown only if the product alone accounts for it.
		aboutFunds := count.Code == apierror.InsufficientBalance.Code || count.Code == apierror.BudgetExhausted.Code
		aboutProduct := aboutFunds ||
			(count.Limit != "" && hasLimit(count.Owner, count.Limit) && !hasLimit(count.API, count.Limit))
		if !aboutProduct || !scope.Includes(count.Owner) {
			count.Limit = ""
		}
		count.Owner = q.APIOrProduct
		count.API = hiddenName
	}

	result.Counts = history.Sum(result.Counts)
	return result, missing, err
}

// limitTexts returns the ways in which a rejection can name the live limits of an API or product, for any plan or
// individual limit.
func (c scopedControl) limitTexts(ctx context.Context, key string) map[string]bool {
	texts := map[string]bool{}
	owner := c.node.Units(ctx).API(key)
	if owner == nil {
		return texts
	}

	overrides := c.node.Overrides(ctx, key)
	for _, l := range owner.AllLimits() {
		values := map[uint64]bool{l.Max: true}
		name := l.Name()
		for _, p := range l.Plans {
			values[l.PlanLimit(p.Name)] = true
		}
		for _, o := range overrides {
			if o.Name == name {
				values[uint64(o.Override.Max)] = true
			}
		}

		for value := range values {
			for _, measure := range []config.Measure{config.Requests, config.Units, config.Dollars} {
				texts[string(config.AppendLimit(nil, &l, value, measure))] = true // as nodes of release 1.2 name it
				texts[string(config.AppendExceeded(nil, &l, value, measure))] = true
			}
		}
	}
	return texts
}
