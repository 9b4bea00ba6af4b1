package admin

import (
	"context"
	"errors"
	"regexp"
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
const hiddenName = "(out of scope)"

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

func (c scopedControl) Domains(ctx context.Context) ([]catalog.Summary, error) {
	all, err := c.Control.Domains(ctx)
	return ScopeOf(ctx).summaries(all), err
}

func (s Scope) summaries(all []catalog.Summary) []catalog.Summary {
	if !s.Limited() {
		return all
	}
	return without(all, func(d catalog.Summary) bool { return !s.Includes(d.Key) })
}

func (c scopedControl) Domain(ctx context.Context, key string) (catalog.Entry, error) {
	if !ScopeOf(ctx).Includes(key) {
		return catalog.Entry{}, ErrNotFound
	}
	return c.Control.Domain(ctx, key)
}

// Overview builds a new value, so that a field is hidden until it is filtered here.
func (c scopedControl) Overview(ctx context.Context) (Overview, error) {
	all, err := c.Control.Overview(ctx)
	s := ScopeOf(ctx)
	if err != nil || !s.Limited() {
		return all, err
	}
	// Hours, Down and Quotas are only looked up by the names in Domains.
	own := Overview{Domains: s.summaries(all.Domains), Hours: all.Hours, Down: all.Down, Quotas: all.Quotas, Missing: all.Missing}
	hosts := map[string]bool{}
	for _, d := range own.Domains {
		for _, u := range d.PublicURLs {
			hosts[prefixOf(u).host] = d.DeployedRevision != nil || hosts[prefixOf(u).host]
		}
	}
	own.Orders = without(all.Orders, func(o CertificateOrder) bool { return !hosts[o.Host] })
	own.Certificates = without(all.Certificates, func(c NodeCertificate) bool {
		if c.Domain != "" {
			return !s.Includes(c.Domain)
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
	own := without(all, func(a store.Audit) bool { return !isAboutAPI(a.Action) || !s.Includes(a.Domain) })
	for i := range own {
		if s.hides(own[i].Consumer) {
			own[i].Consumer = hiddenName
		}
	}
	return own[:min(n, len(own))], err
}

// isAboutAPI reports whether the Domain of an audit entry with this action names an API or product. For other
// actions it names something else, such as a node, which a scope may match by accident.
func isAboutAPI(action string) bool {
	subject, _, _ := strings.Cut(action, ".")
	return slices.Contains([]string{store.ActionImport, store.ActionDeploy, store.ActionRollBack, store.ActionDelete, "consumer", "key", "quota"}, subject)
}

func (c scopedControl) Top(ctx context.Context, key string, n int, nearest bool) ([]quota.CallerReading, error) {
	top, err := c.Control.Top(ctx, key, n, nearest)
	for i := range top {
		if top[i].By == quota.ByConsumer && ScopeOf(ctx).hides(top[i].Value) {
			top[i].Value = hiddenName
		}
	}
	return top, err
}

func (c scopedControl) InFlight(ctx context.Context, key string) ([]quota.Limit, []slots.Use, []string) {
	limits, uses, missing := c.Control.InFlight(ctx, key)
	for i := range uses {
		if uses[i].Limit.By == quota.ByConsumer && ScopeOf(ctx).hides(uses[i].Caller) {
			uses[i].Caller = hiddenName
		}
	}
	return limits, uses, missing
}

// Usage merges the hidden consumers into one group, which keeps the totals correct.
func (c scopedControl) Usage(ctx context.Context, q usage.Query, by usage.Group, zone *time.Location) (usage.Sums, bool, error) {
	s := ScopeOf(ctx)
	if !s.Includes(q.Domain) {
		return usage.Sums{}, false, ErrNotFound
	}
	sums, complete, err := c.Control.Usage(ctx, q, by, zone)
	if s.hides(sums.FirstChange.Consumer) {
		sums.FirstChange.Consumer = hiddenName
	}
	if by != usage.GroupCaller || !s.Limited() {
		return sums, complete, err
	}
	hidden, before := usage.Sum{Key: hiddenName}, len(sums.Groups)
	sums.Groups = without(sums.Groups, func(g usage.Sum) bool {
		if s.hides(g.Key) {
			hidden.Units, hidden.Lost = hidden.Units+g.Units, hidden.Lost+g.Lost
		}
		return s.hides(g.Key)
	})
	if len(sums.Groups) < before {
		at, _ := slices.BinarySearchFunc(sums.Groups, hiddenName, func(g usage.Sum, key string) int { return strings.Compare(g.Key, key) })
		sums.Groups = slices.Insert(sums.Groups, at, hidden)
	}
	return sums, complete, err
}

func (c scopedControl) TakeIn(ctx context.Context, domain string, list []catalog.ConsumerImport, dryRun bool) (Imported, error) {
	s := ScopeOf(ctx)
	done, err := c.Control.TakeIn(ctx, domain, list, dryRun)
	for i, f := range done.Faults {
		var owner *catalog.KeyOwnerError
		if errors.As(f.Err, &owner) && !s.Includes(owner.Domain) {
			done.Faults[i].Err = catalog.ErrKeyTaken
		}
	}
	return done, s.redactRejection(err)
}

// showsEvent reports whether an event is about an API, and a consumer, in scope.
func (s Scope) showsEvent(e *api.Event) bool {
	return !s.Limited() || e.Domain != "" && s.Includes(e.Domain) && (e.Product == "" || s.Includes(e.Product))
}

// metrics returns a Gatherer with only the request and quota metrics of the APIs in scope. The domain label of other
// metrics, such as those of the rate limit service, does not name an API.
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

// consumerProduct finds the product in a finding that describes a product's consumer.
var consumerProduct = regexp.MustCompile(`the consumer \S+ (?:of|belongs to) the product ([A-Za-z0-9._~-]+)`)

// permitExplanation returns HTTP 403 if an explanation is about an API or a consumer outside the token's scope. The
// error is the same for a URL that matches nothing, so that it cannot be used to discover other APIs.
func permitExplanation(r *request, e *proxy.Explanation) error {
	caller := callerOf(r.Request)
	if e.Domain == nil || !caller.Scope.Includes(e.Domain.Key) {
		return caller.outOfScope("this request does not reach an API in scope, so explaining it requires an unscoped token")
	}
	for _, f := range e.Plugins {
		if m := consumerProduct.FindStringSubmatch(f.Reason); m != nil && !caller.Scope.Includes(m[1]) {
			return caller.outOfScope("these credentials belong to another product, so explaining the request requires access to it")
		}
	}
	return nil
}
