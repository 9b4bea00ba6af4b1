package admin

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/formats"
	"github.com/tollgate/tollgate/store/config/reader"
	"github.com/tollgate/tollgate/store/quota"
)

// Consumers is the part of Control that manages consumers. Reads see every acknowledged write, and a write
// returns once all reachable members enforce it.
type Consumers interface {
	// Consumers returns up to n of an API's consumers that match the search, sorted by ID.
	Consumers(ctx context.Context, domain string, by catalog.ConsumerSearch, n int) ([]*catalog.Consumer, error)
	// Consumer returns one consumer, or catalog.ErrNoConsumer.
	Consumer(ctx context.Context, domain, id string) (*catalog.Consumer, error)
	// ChangeConsumer applies a change, and returns the members that have not confirmed it. It returns errors from
	// catalog.State as well as the usual write errors.
	ChangeConsumer(ctx context.Context, c catalog.ConsumerCommand) (pending []string, err error)
	// TakeIn atomically creates or updates many consumers. The list must be sorted by ID. Nothing changes if
	// there are faults or if dryRun is set.
	TakeIn(ctx context.Context, domain string, list []catalog.ConsumerImport, dryRun bool) (Imported, error)
	// MoveConsumers moves an API's consumers to a product and returns how many it moved. The late result lists
	// the members that have not applied the move. The consumers' existing usage does not count toward the
	// product's quotas until a call returns no such members.
	MoveConsumers(ctx context.Context, domain, product string) (moved int, late []string, err error)
}

// Imported is the result of a bulk import of consumers.
type Imported struct {
	Changes []catalog.ConsumerImportChange
	Faults  []catalog.ConsumerImportFault
	// Pending lists the members that have not confirmed the changes.
	Pending []string
}

// changeConsumer applies a change and returns the members that have not confirmed it. The list is never nil, so
// that responses always include it.
func (s *server) changeConsumer(r *request, c catalog.ConsumerCommand) ([]string, error) {
	pending, err := s.Control.ChangeConsumer(r.Context(), c)
	if err != nil {
		return nil, noConsumer(c.Owner, c.ID, s.inUnitOf(r, c.Owner, err))
	}
	return append([]string{}, pending...), nil
}

// Page sizes for listing consumers.
const (
	defaultConsumers = 1000
	maxConsumers     = 10_000
)

// consumersPerPage returns the page size that the query asks for.
func (r *request) consumersPerPage() (int, error) {
	limit := r.query["limit"]
	if limit == "" {
		return defaultConsumers, nil
	}
	n, err := strconv.Atoi(limit)
	if err != nil || n < 1 || n > maxConsumers {
		return 0, invalidInput("the query", []config.Problem{{Path: "?limit", Message: "must be an integer from 1 to 10000"}})
	}
	return n, nil
}

func (s *server) listConsumers(r *request) (any, error) {
	key, err := r.apiName()
	if err != nil {
		return nil, err
	}
	n, err := r.consumersPerPage()
	if err != nil {
		return nil, err
	}
	by := catalog.ConsumerSearch{After: r.query["after"], Text: r.query["search"], Plan: r.query["plan"], Suspended: r.query.is("suspended")}
	name, value, _ := strings.Cut(r.query["label"], "=")
	by.Label = catalog.Label{Name: strings.ToLower(name), Value: value}
	list, err := s.Control.Consumers(r.Context(), key, by, n)
	if err != nil {
		return nil, noSuchAPI(key, err)
	}
	return s.describeConsumers(r, list...)
}

// newConsumer converts a consumer without its keys, which describeConsumers adds.
func newConsumer(c *catalog.Consumer) api.Consumer {
	out := api.Consumer{ID: c.ID, Name: c.Name, Plan: c.Plan, Suspended: c.Suspended, ClaimValue: c.Claim}
	for _, l := range c.Labels {
		if out.Labels == nil {
			out.Labels = map[string]string{}
		}
		out.Labels[l.Name] = l.Value
	}
	return out
}

// consumer returns the API name and consumer ID from the path.
func (r *request) consumer() (key, id string, err error) {
	if key, err = r.apiName(); err != nil {
		return "", "", err
	}
	id = r.PathValue("id")
	if fault := catalog.ConsumerFault(id); fault != "" {
		return "", "", rejection(http.StatusUnprocessableEntity, "invalid consumer ID %q: it %s", printable(id), fault)
	}
	return key, id, nil
}

func (s *server) getConsumer(r *request) (any, error) {
	key, id, err := r.consumer()
	if err != nil {
		return nil, err
	}
	return s.shownConsumer(r, key, id)
}

func (s *server) shownConsumer(r *request, key, id string) (any, error) {
	c, err := s.Control.Consumer(r.Context(), key, id)
	if err != nil {
		return nil, noConsumer(key, id, err)
	}
	out, err := s.describeConsumers(r, c)
	if err != nil {
		return nil, err
	}
	return out[0], nil
}

func (s *server) deleteConsumer(r *request) (any, error) {
	key, id, err := r.consumer()
	if err != nil {
		return nil, err
	}
	warnings := s.owedWarnings(r, key, id)
	pending, err := s.changeConsumer(r, catalog.ConsumerCommand{Op: catalog.DeleteConsumer, Owner: key, ID: id})
	if err != nil {
		return nil, err
	}
	return api.ConsumerDeletion{DeletedConsumer: api.DeletedConsumer{ID: id, Deleted: true}, Pending: pending, Warnings: warnings}, nil
}

// noConsumer converts consumer lookup errors to HTTP 404 responses.
func noConsumer(key, id string, err error) error {
	switch {
	case errors.Is(err, catalog.ErrNoConsumer):
		return notFound("API %q has no consumer %q", key, id)
	case errors.Is(err, catalog.ErrNoKey):
		return notFound("consumer %q has no such key", id)
	}
	return noSuchAPI(key, err)
}

// maxConsumerBody is large enough for a consumer with the maximum number of labels.
const maxConsumerBody = 64 << 10

// putConsumer creates a consumer, or updates the fields present in the body.
func (s *server) putConsumer(r *request) (any, error) {
	key, id, err := r.consumer()
	if err != nil {
		return nil, err
	}
	put, problems, err := r.consumerChange(key, id)
	if err != nil {
		return nil, err
	}
	if problems != nil {
		return nil, invalidInput("the consumer", problems)
	}
	sold, err := s.sellersOf(r, key)
	if err != nil {
		return nil, err
	}
	before, err := s.Control.Consumer(r.Context(), key, id)
	if errors.Is(err, catalog.ErrNoConsumer) {
		err = sold.rejection() // an existing consumer can still be changed, for example to prepare its move
	}
	if err != nil {
		return nil, noSuchAPI(key, err)
	}
	put.MustBeNew = r.cond.Absent
	pending, err := s.changeConsumer(r, put)
	if errors.Is(err, ErrPrecondition) {
		return nil, rejection(http.StatusPreconditionFailed, "consumer %q of %q already exists, so nothing was changed", id, key)
	}
	if err != nil {
		return nil, err
	}
	c, err := s.Control.Consumer(r.Context(), key, id)
	if err != nil {
		return nil, noConsumer(key, id, err)
	}
	described, err := s.describeConsumers(r, c)
	if err != nil {
		return nil, err
	}
	out := described[0]
	out.Warnings, out.Pending = slices.Concat(sold.warnings(), s.consumerWarnings(r, c, &put), s.trialWarnings(r, before, c)), pending
	return out, nil
}

// consumerChange parses putConsumer's request body.
func (r *request) consumerChange(key, id string) (put catalog.ConsumerCommand, problems []config.Problem, err error) {
	var name, plan, given, claim *string
	var suspended *bool
	var labels json.RawMessage
	problems, err = r.object(maxConsumerBody, field{"id", &given}, field{"name", &name}, field{"plan", &plan},
		field{"labels", &labels}, field{"claimValue", &claim}, field{"suspended", &suspended})
	put = catalog.ConsumerCommand{Op: catalog.PutConsumer, Owner: key, ID: id}
	if err != nil {
		return put, nil, err
	}
	bad := func(path, message string) { problems = append(problems, config.Problem{Path: path, Message: message}) }
	if given != nil && *given != id {
		bad("$.id", "must match the ID in the path, or be omitted")
	}
	text := func(into *string, from *string, keep catalog.ConsumerFields) bool {
		if from == nil {
			put.Keep |= keep
			return false
		}
		*into = *from
		return true
	}
	text(&put.Name, name, catalog.KeepName)
	if catalog.NameOfConsumerFault(put.Name) != "" {
		bad("$.name", catalog.NameOfConsumerFault(put.Name))
	}
	text(&put.Plan, plan, catalog.KeepPlan)
	if catalog.PlanFault(put.Plan) != "" {
		bad("$.plan", catalog.PlanFault(put.Plan))
	}
	if text(&put.Claim, claim, catalog.KeepClaim) && len(put.Claim) > catalog.MaxClaimValueBytes {
		bad("$.claimValue", fmt.Sprintf("must be at most %d bytes", catalog.MaxClaimValueBytes))
	}
	if suspended == nil {
		put.Keep |= catalog.KeepSuspended
	} else {
		put.Suspended = *suspended
	}
	put.Keep |= catalog.KeepLabels
	put.Labels, problems = readLabels(labels, problems)
	return put, problems, nil
}

// readLabels parses a consumer's labels. A null or empty value removes the label.
func readLabels(raw json.RawMessage, problems []config.Problem) (list []catalog.Label, _ []config.Problem) {
	if len(raw) == 0 || bytes.Equal(raw, []byte("null")) {
		return nil, problems
	}
	members := membersOf(raw)
	for _, name := range slices.Sorted(maps.Keys(members)) {
		l := catalog.Label{Name: strings.ToLower(name)}
		fault := config.LabelFault(l.Name)
		if err := json.Unmarshal(members[name], &l.Value); fault == "" && (err != nil || l.Value != "") {
			fault = config.LabelValueFault(l.Value)
		}
		if fault == "" && slices.ContainsFunc(list, func(other catalog.Label) bool { return other.Name == l.Name }) {
			fault = "appears twice, differing only in case"
		}
		if fault != "" {
			problems = append(problems, config.Problem{Path: "$.labels" + step(printable(name)), Message: fault})
		}
		list = append(list, l)
	}
	if len(list) > config.MaxLabels {
		problems = append(problems, config.Problem{Path: "$.labels", Message: fmt.Sprintf("has %d labels, but the limit is %d per consumer", len(list), config.MaxLabels)})
	}
	catalog.SortLabels(list)
	return list, problems
}

// consumerWarnings warns about consumer settings that have no effect: keys for an API that requires none, a
// plan that no quota defines, or a claim value that is never checked.
func (s *server) consumerWarnings(r *request, c *catalog.Consumer, put *catalog.ConsumerCommand) (warnings []config.Problem) {
	e, err := s.Control.API(r.Context(), c.Owner)
	if err != nil {
		return nil // the change has already succeeded
	}
	warn := func(path, format string, args ...any) {
		warnings = append(warnings, config.Problem{Path: path, Message: fmt.Sprintf(format, args...)})
	}
	what := "API"
	if e.Draft.Offer != nil {
		what = "product"
	}
	stored, err := e.Draft.JSON()
	if err == nil && e.Draft.Offer == nil && formats.IsNative(stored) {
		what = "API"
	}
	if put.Plan != "" {
		known := plansOf(e.Deployed.Limits, e.Draft.Limits)
		if !slices.Contains(known, put.Plan) { // only then is it worth parsing the document
			known = slices.Compact(slices.Sorted(slices.Values(append(known, s.plansWithoutLimits(&e)...))))
		}
		if len(known) == 0 {
			warn("$.plan", "changes no limit: the %s has no limits with plans", what)
		} else if !slices.Contains(known, put.Plan) {
			warn("$.plan", "the %s has no limit with plan %q; its plans are %s", what, printable(put.Plan), some(known))
		}
	}
	if put.Claim != "" && (e.Draft.Offer == nil || e.Draft.Offer.Claim == "") {
		warn("$.claimValue", "has no effect: only products with consumerClaim identify consumers by token")
	}
	if e.Draft.Offer != nil || err != nil {
		return warnings
	}
	doc, err := formats.Parse(stored, reader.Options{})
	if err == nil && doc.API.Plugins.APIKey == nil {
		warn("$.keys", "keys have no effect: %s", dialectOf(doc).pick("the API's document does not have the "+config.PluginAPIKey+" plugin", "the API does not have auth: apiKey"))
	}
	return warnings
}

// plansWithoutLimits returns the plans that set a keyLifetime or grant scopes, which may be all that they do. It reads the
// live revision, or the draft if there is none.
func (s *server) plansWithoutLimits(e *catalog.Entry) []string {
	rev := e.Deployed
	if rev.Number == 0 {
		rev = e.Draft
	}
	doc := s.reread(rev)
	if doc == nil {
		return nil
	}
	return slices.AppendSeq(slices.Collect(maps.Keys(doc.API.KeyLifetime.Plans)), maps.Keys(doc.API.Grants.Plans))
}

// plansOf returns the consumer plans that the limits define.
func plansOf(lists ...[]quota.Limit) (names []string) {
	for _, c := range slices.Concat(lists...) {
		if c.PlanClaim != "" || c.TakesMaxFromRequest() {
			continue
		}
		for _, plan := range c.Plans {
			names = append(names, plan.Name)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// isAPI reports whether a catalog entry serves requests. Products and domains of the rate limit service do not.
func isAPI(d *catalog.Summary) bool { return d.Offer == nil && !config.IsLimitsKey(d.Key) }

func (s *server) listProducts(r *request) (any, error) {
	all, err := s.Control.APIs(r.Context())
	list := []api.Product{}
	for _, d := range all {
		if d.Offer == nil {
			continue
		}
		p := api.Product{Key: d.Key, Name: d.Name, DraftRevision: d.DraftRevision, DeployedRevision: d.DeployedRevision, APIs: d.Offer.APIs, Domains: []string{}}
		takes := d.Offer.Index()
		for i := range all {
			if isAPI(&all[i]) && takes(all[i].Key) {
				p.Domains = append(p.Domains, all[i].Key)
			}
		}
		list = append(list, p)
	}
	return list, err
}

// productsWith returns the deployed products that list an API, or nil if the lookup fails.
func (s *server) productsWith(r *request, key string) (list []string) {
	all, err := s.Control.APIs(r.Context())
	if err != nil {
		return nil
	}
	for _, d := range all {
		if d.Offer != nil && d.DeployedRevision != nil && slices.Contains(d.Offer.APIs, key) {
			list = append(list, d.Key)
		}
	}
	return list
}
