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
	"github.com/tollgate/tollgate/proxy"
	"github.com/tollgate/tollgate/store"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/slots"
	"github.com/tollgate/tollgate/store/usage"
)

// scopedControl removes everything outside the request's scope from what a Control returns. Handlers read through
// it, so their lists, warnings and hints cannot name an API that the token may not see.
type scopedControl struct{ Control }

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
// or key of a product outside the scope, or a label value that only such consumers have. The function caches the label values,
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
		k, ok := cache[source{key, label}]
		if !ok {
			k.values, k.all = q.LabelValues(key, label, s.Includes)
			cache[source{key, label}] = k
		}
		return !k.all && !k.values[caller]
	}
}

// reachConsumer returns HTTP 403 if the token's scope hides a consumer.
func (r *request) reachConsumer(consumer string) error {
	if product, _, qualified := strings.Cut(consumer, "/"); qualified {
		return r.reach(product)
	}
	return nil
}

func (c scopedControl) Cluster(ctx context.Context) api.ClusterStatus {
	if ScopeOf(ctx).Limited() {
		return api.ClusterStatus{}
	}
	return c.Control.Cluster(ctx)
}

func (c scopedControl) APIs(ctx context.Context) ([]catalog.Summary, error) {
	all, err := c.Control.APIs(ctx)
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
	return c.Control.API(ctx, key)
}

// Overview builds a new value, so that a field is hidden until it is filtered here.
func (c scopedControl) Overview(ctx context.Context) (Overview, error) {
	all, err := c.Control.Overview(ctx)
	s := ScopeOf(ctx)
	if err != nil || !s.Limited() {
		return all, err
	}
	// Hours, Down and Quotas are only looked up by the names in Domains.
	own := Overview{APIs: s.summaries(all.APIs), Hours: all.Hours, Down: all.Down, Quotas: all.Quotas, Missing: all.Missing}
	own.Callers = map[string][]NearCaller{}
	hides := s.callerFilter(c)
	for _, d := range own.APIs {
		for _, near := range all.Callers[d.Key] {
			if hides(d.Key, near.By, near.Value) || near.Consumer != nil && !s.Includes(near.Consumer.Owner) {
				near.Value, near.Consumer = hiddenName, nil
			}
			own.Callers[d.Key] = append(own.Callers[d.Key], near)
		}
	}
	hosts := map[string]bool{}
	for _, d := range own.APIs {
		for _, u := range d.PublicURLs {
			hosts[prefixOf(u).host] = d.DeployedRevision != nil || hosts[prefixOf(u).host]
		}
	}
	own.Orders = without(all.Orders, func(o CertificateOrder) bool { return !hosts[o.Host] })
	own.Certificates = without(all.Certificates, func(c NodeCertificate) bool {
		if c.API != "" {
			return !s.Includes(c.API)
		}
		return len(c.Names) == 0 || slices.ContainsFunc(c.Names, func(name string) bool { return !hosts[name] })
	})
	return own, nil
}

func (c scopedControl) Audit(ctx context.Context, n int) ([]store.Audit, error) {
	s := ScopeOf(ctx)
	if !s.Limited() {
		return c.Control.Audit(ctx, n)
	}
	all, err := c.Control.Audit(ctx, store.MaxAudit)
	own := without(all, func(a store.Audit) bool { return !isAboutAPI(a.Action) || !s.Includes(a.Subject) })
	own, hides := own[:min(n, len(own))], s.callerFilter(c)
	for i := range own {
		a := &own[i]
		if s.hides(a.Key) || a.Key != "" && s.hides(a.Consumer) {
			a.Key = hiddenName
		}
		if s.hides(a.Consumer) {
			a.Consumer = hiddenName
		}
		if label, value, ok := strings.Cut(a.Label, "="); ok && hides(a.Subject, quota.ByLabel(label), value) {
			a.Label = label + "=" + hiddenName
		}
	}
	return own, err
}

// isAboutAPI reports whether the Domain of an audit entry with this action names an API or product. For other
// actions it names something else, such as a node, which a scope may match by accident.
func isAboutAPI(action string) bool {
	subject, _, _ := strings.Cut(action, ".")
	return slices.Contains([]string{store.ActionImport, store.ActionDeploy, store.ActionRollBack, store.ActionDelete, "balance", "consumer", "key", "quota"}, subject)
}

func (c scopedControl) Top(ctx context.Context, key string, n int, nearest bool) ([]quota.CallerReading, error) {
	top, err := c.Control.Top(ctx, key, n, nearest)
	hides := ScopeOf(ctx).callerFilter(c)
	for i := range top {
		if hides(key, top[i].By, top[i].Value) {
			top[i].Value = hiddenName
		}
	}
	return top, err
}

func (c scopedControl) Losses(ctx context.Context, key string) []store.NamedLoss {
	losses := c.Control.Losses(ctx, key)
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
	limits, uses, missing := c.Control.InFlight(ctx, key)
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
	list := c.Control.Overrides(ctx, key)
	hides := ScopeOf(ctx).callerFilter(c)
	for i := range list {
		if o := &list[i]; hides(key, o.Name.By, o.Shown) {
			o.Shown, o.Consumer = hiddenName, ""
		}
	}
	return list
}

// Usage merges the hidden consumers into one group, which keeps the totals correct.
func (c scopedControl) Usage(ctx context.Context, q usage.Query, by usage.Group, zone *time.Location) (usage.Sums, bool, error) {
	s := ScopeOf(ctx)
	if !s.Includes(q.Owner) {
		return usage.Sums{}, false, ErrNotFound
	}
	if s.Limited() {
		q.Hides = s.hides
	}
	return c.Control.Usage(ctx, q, by, zone)
}

func (c scopedControl) TakeIn(ctx context.Context, domain string, list []catalog.ConsumerImport, dryRun bool) (Imported, error) {
	s := ScopeOf(ctx)
	done, err := c.Control.TakeIn(ctx, domain, list, dryRun)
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
		return s.Limited() && (e.Domain == "" || !s.Includes(e.Domain) || e.Product != "" && !s.Includes(e.Product) || hides(e.Domain, quota.By(e.By), e.Caller))
	}
}

// metrics returns a Gatherer with only the request and quota metrics of the APIs in scope. The domain label of other
// metrics, such as the rate limit service's, does not name an API.
func (s Scope) metrics(all prometheus.Gatherer) prometheus.Gatherer {
	return prometheus.GathererFunc(func() ([]*dto.MetricFamily, error) {
		families, err := all.Gather()
		return slices.DeleteFunc(families, func(f *dto.MetricFamily) bool {
			f.Metric = slices.DeleteFunc(f.Metric, func(m *dto.Metric) bool {
				labels := map[string]string{}
				for _, l := range m.GetLabel() {
					labels[l.GetName()] = l.GetValue()
				}
				domain, product := labels["domain"], labels["product"]
				return domain == "" || !s.Includes(domain) || product != "" && !s.Includes(product)
			})
			return len(f.Metric) == 0 || !strings.HasPrefix(f.GetName(), "tollgate_proxy_") && !strings.HasPrefix(f.GetName(), "tollgate_quota_")
		}), err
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
			return caller.outOfScope("these credentials belong to another product, so explaining the request requires access to it")
		}
	}
	return nil
}
