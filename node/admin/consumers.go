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
	"github.com/tollgate/tollgate/node/admin/describe"
	"github.com/tollgate/tollgate/node/admin/review"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/formats"
	"github.com/tollgate/tollgate/store/config/reader"
)

// Consumers is the part of Control that manages consumers. Reads see every acknowledged write, and a write
// returns once all reachable members enforce it.
type Consumers interface {
	// Consumers returns up to n of an API's consumers that match the search, sorted by ID.
	Consumers(ctx context.Context, owner string, search catalog.ConsumerSearch, n int) ([]*catalog.Consumer, error)
	// Consumer returns one consumer, or catalog.ErrNoConsumer.
	Consumer(ctx context.Context, key, id string) (*catalog.Consumer, error)
	// ChangeConsumer applies a change, and returns the members that have not confirmed it. It returns errors from
	// catalog.State as well as the usual write errors.
	ChangeConsumer(ctx context.Context, c catalog.ConsumerCommand) (pending []string, err error)
	// TakeIn atomically creates or updates many consumers. The list must be sorted by ID. Nothing changes if
	// there are faults or if dryRun is set.
	TakeIn(ctx context.Context, key string, list []catalog.ConsumerImport, dryRun bool) (Imported, error)
	// MoveConsumers moves an API's consumers to a product and returns how many it moved. The late result lists
	// the members that have not applied the move. The consumers' existing usage does not count toward the
	// product's quotas until a call returns no such members.
	MoveConsumers(ctx context.Context, key, product string) (moved int, late []string, err error)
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
		return 0, invalidParam("?limit", "must be an integer from 1 to 10000")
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

	search := catalog.ConsumerSearch{
		After:     r.query["after"],
		Text:      r.query["search"],
		Plan:      r.query["plan"],
		Suspended: r.query.is("suspended"),
	}
	name, value, _ := strings.Cut(r.query["label"], "=")
	search.Label = catalog.Label{Name: strings.ToLower(name), Value: value}

	list, err := s.Control.Consumers(r.Context(), key, search, n)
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
	return api.ConsumerDeletion{
		DeletedConsumer: api.DeletedConsumer{ID: id, Deleted: true},
		Pending:         pending,
		Warnings:        warnings,
	}, nil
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
		return nil, rejection(http.StatusPreconditionFailed, "consumer %q of %q already exists, so nothing was changed",
			id, key)
	}
	if err != nil {
		return nil, err
	}

	consumer, err := s.Control.Consumer(r.Context(), key, id)
	if err != nil {
		return nil, noConsumer(key, id, err)
	}
	described, err := s.describeConsumers(r, consumer)
	if err != nil {
		return nil, err
	}

	out := described[0]
	out.Warnings = slices.Concat(
		sold.warnings(),
		s.consumerWarnings(r, consumer, &put),
		s.trialWarnings(r, before, consumer),
		s.editWarnings(r, before, consumer),
		r.nullWarnings(keptConsumerFields(consumer)...),
	)
	out.Pending = pending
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

	valueOrKeep := func(value *string, keep catalog.ConsumerFields) string {
		if value == nil {
			put.Keep |= keep
		}
		return valueOf(value)
	}
	put.Name = valueOrKeep(name, catalog.KeepName)
	put.Plan = valueOrKeep(plan, catalog.KeepPlan)
	put.Claim = valueOrKeep(claim, catalog.KeepClaim)

	if fault := catalog.NameOfConsumerFault(put.Name); fault != "" {
		bad("$.name", fault)
	}
	if fault := catalog.PlanFault(put.Plan); fault != "" {
		bad("$.plan", fault)
	}
	if len(put.Claim) > catalog.MaxClaimValueBytes {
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

	members := fieldsOf(raw)
	for _, name := range slices.Sorted(maps.Keys(members)) {
		l := catalog.Label{Name: strings.ToLower(name)}
		fault := config.LabelFault(l.Name)
		err := json.Unmarshal(members[name], &l.Value)
		removesLabel := err == nil && l.Value == ""
		if fault == "" && !removesLabel {
			fault = config.LabelValueFault(l.Value)
		}
		if fault == "" && slices.ContainsFunc(list, func(other catalog.Label) bool { return other.Name == l.Name }) {
			fault = "appears twice, differing only in case"
		}
		if fault != "" {
			path := "$.labels" + describe.PathSegment(printable(name))
			problems = append(problems, config.Problem{Path: path, Message: fault})
		}
		list = append(list, l)
	}

	if len(list) > config.MaxLabels {
		problems = append(problems, problemf("$.labels", "has %d labels, but the limit is %d per consumer",
			len(list), config.MaxLabels))
	}
	catalog.SortLabels(list)
	return list, problems
}

// consumerWarnings warns about consumer settings that have no effect: keys for an API that requires none, a
// plan that no quota defines, or a claim value that is never checked.
func (s *server) consumerWarnings(
	r *request, consumer *catalog.Consumer, put *catalog.ConsumerCommand,
) (warnings []config.Problem) {
	entry, err := s.Control.API(r.Context(), consumer.Owner)
	if err != nil {
		return nil // the change has already succeeded
	}

	warn := func(path, format string, args ...any) {
		warnings = append(warnings, problemf(path, format, args...))
	}
	ownerKind := "API"
	if entry.Draft.Offer != nil {
		ownerKind = "product"
	}

	if put.Plan != "" {
		known := describe.Plans(entry.Deployed.Limits, entry.Draft.Limits)
		if !slices.Contains(known, put.Plan) { // only then is it worth parsing the document
			known = append(known, s.plansWithoutLimits(&entry)...)
			slices.Sort(known)
			known = slices.Compact(known)
		}
		if len(known) == 0 {
			warn("$.plan", "changes no limit: the %s has no limits with plans", ownerKind)
		} else if !slices.Contains(known, put.Plan) {
			warn("$.plan",
				"the %s has no limit with plan %q; its plans are %s",
				ownerKind, printable(put.Plan), describe.List(known))
		}
	}

	if put.Claim != "" && (entry.Draft.Offer == nil || entry.Draft.Offer.Claim == "") {
		warn("$.claimValue", "has no effect: only products with consumerClaim identify consumers by token")
	}

	defer s.beginReread(&entry.Draft)()
	stored, err := entry.Draft.JSON()
	if entry.Draft.Offer != nil || err != nil {
		return warnings
	}

	doc, err := formats.Parse(stored, reader.Options{})
	if err == nil && doc.API.Plugins.APIKey == nil {
		reason := review.DialectOf(doc).Pick(
			"the API's document does not have the "+config.PluginAPIKey+" plugin",
			"the API does not have auth: apiKey")
		warn("$.keys", "keys have no effect: %s", reason)
	}
	return warnings
}

// plansWithoutLimits returns the plans that set a keyLifetime or grant scopes, which may be all that they do. It reads the
// live revision, or the draft if there is none.
func (s *server) plansWithoutLimits(e *catalog.Entry) []string {
	doc := s.reread(*effectiveRevision(e))
	if doc == nil {
		return nil
	}
	return slices.AppendSeq(slices.Collect(maps.Keys(doc.API.KeyLifetime.Plans)), maps.Keys(doc.API.Grants.Plans))
}

func (s *server) listProducts(r *request) (any, error) {
	all, err := s.Control.APIs(r.Context())
	list := []api.Product{}
	for _, summary := range all {
		if summary.Offer == nil {
			continue
		}

		product := api.Product{
			Key:              summary.Key,
			Name:             summary.Name,
			DraftRevision:    summary.DraftRevision,
			DeployedRevision: summary.DeployedRevision,
			APIs:             summary.Offer.APIs,
			Domains:          []string{},
		}
		includes := summary.Offer.Index()
		for i := range all {
			if describe.IsAPI(&all[i]) && includes(all[i].Key) {
				product.Domains = append(product.Domains, all[i].Key)
			}
		}
		list = append(list, product)
	}
	return list, err
}

// productsWith returns the deployed products that list an API, or nil if the lookup fails.
func (s *server) productsWith(r *request, key string) (list []string) {
	all, err := s.Control.APIs(r.Context())
	if err != nil {
		return nil
	}
	for _, summary := range all {
		if summary.Offer != nil && summary.DeployedRevision != nil && slices.Contains(summary.Offer.APIs, key) {
			list = append(list, summary.Key)
		}
	}
	return list
}
