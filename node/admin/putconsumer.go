package admin

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/quota"
)

// maxConsumerBody has room for a consumer with all its labels.
const maxConsumerBody = 64 << 10

// putConsumer makes a consumer, or changes the fields that the body has.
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
		return nil, wrong("the consumer", problems)
	}
	if err := s.Control.ChangeConsumer(r.Context(), put); err != nil {
		return nil, noConsumer(key, id, err)
	}
	c, err := s.Control.Consumer(r.Context(), key, id)
	if err != nil {
		return nil, noConsumer(key, id, err)
	}
	out := newConsumer(c)
	out.Warnings = s.consumerWarnings(r, c, &put)
	return out, nil
}

// consumerChange reads the body of putConsumer.
func (r *request) consumerChange(key, id string) (put catalog.ConsumerCommand, problems []catalog.Problem, err error) {
	var name, plan, given, claim *string
	var suspended *bool
	var labels json.RawMessage
	problems, err = r.object(maxConsumerBody, field{"id", &given}, field{"name", &name}, field{"plan", &plan},
		field{"labels", &labels}, field{"claimValue", &claim}, field{"suspended", &suspended})
	put = catalog.ConsumerCommand{Op: catalog.PutConsumer, Domain: key, ID: id}
	if err != nil {
		return put, nil, err
	}
	bad := func(path, message string) { problems = append(problems, catalog.Problem{Path: path, Message: message}) }
	if given != nil && *given != id {
		bad("$.id", "must be the ID of the path, or be left out")
	}
	text := func(into *string, from *string, keep catalog.ConsumerFields) bool {
		if from == nil {
			put.Keep |= keep
			return false
		}
		*into = *from
		return true
	}
	if text(&put.Name, name, catalog.KeepName); catalog.NameOfConsumerFault(put.Name) != "" {
		bad("$.name", catalog.NameOfConsumerFault(put.Name))
	}
	if text(&put.Plan, plan, catalog.KeepPlan); catalog.PlanFault(put.Plan) != "" {
		bad("$.plan", catalog.PlanFault(put.Plan))
	}
	if text(&put.Claim, claim, catalog.KeepClaim) && len(put.Claim) > catalog.MaxClaimValueBytes {
		bad("$.claimValue", fmt.Sprintf("must be up to %d bytes", catalog.MaxClaimValueBytes))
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

// readLabels reads the labels that a consumer gets; null or an empty text takes one away.
func readLabels(raw json.RawMessage, problems []catalog.Problem) (list []catalog.Label, _ []catalog.Problem) {
	if len(raw) == 0 || bytes.Equal(raw, []byte("null")) {
		return nil, problems
	}
	members := membersOf(raw)
	for _, name := range slices.Sorted(maps.Keys(members)) {
		l := catalog.Label{Name: strings.ToLower(name)}
		fault := catalog.LabelFault(l.Name)
		if err := json.Unmarshal(members[name], &l.Value); fault == "" && (err != nil || l.Value != "") {
			fault = catalog.LabelValueFault(l.Value)
		}
		if fault == "" && slices.ContainsFunc(list, func(other catalog.Label) bool { return other.Name == l.Name }) {
			fault = "stands there twice, in another letter case"
		}
		if fault != "" {
			problems = append(problems, catalog.Problem{Path: "$.labels" + step(printable(name)), Message: fault})
		}
		list = append(list, l)
	}
	if len(list) > catalog.MaxLabels {
		problems = append(problems, catalog.Problem{Path: "$.labels", Message: fmt.Sprintf("has %d labels, a consumer has at most %d", len(list), catalog.MaxLabels)})
	}
	catalog.SortLabels(list)
	return list, problems
}

// consumerWarnings tells what has no effect for a consumer: keys if the domain asks nobody for one,
// a plan that no quota knows, and the value of a claim that nobody reads.
func (s *server) consumerWarnings(r *request, c *catalog.Consumer, put *catalog.ConsumerCommand) (warnings []catalog.Problem) {
	e, err := s.Control.Domain(r.Context(), c.Domain)
	if err != nil {
		return nil // the change is made
	}
	warn := func(path, format string, args ...any) {
		warnings = append(warnings, catalog.Problem{Path: path, Message: fmt.Sprintf(format, args...)})
	}
	what := "domain"
	if e.Draft.Offer != nil {
		what = "product"
	}
	if put.Plan != "" {
		if known := plansOf(e.Deployed.Limits, e.Draft.Limits); len(known) == 0 {
			warn("$.plan", "has no effect: no quota of the %s has plans", what)
		} else if !slices.Contains(known, put.Plan) {
			warn("$.plan", "no quota of the %s knows the plan %q; there are %s", what, printable(put.Plan), some(known))
		}
	}
	if put.Claim != "" && (e.Draft.Offer == nil || e.Draft.Offer.Claim == "") {
		warn("$.claimValue", "has no effect: only products with consumerClaim know customers by their tokens")
	}
	if e.Draft.Offer != nil {
		return warnings
	}
	stored, err := e.Draft.JSON()
	if err != nil {
		return warnings
	}
	doc, err := catalog.Parse(stored, catalog.ParseOptions{})
	if err == nil && doc.Domain.Plugins.APIKey == nil {
		warn("$.keys", "keys have no effect: the domain's document has no plugin %s", catalog.PluginAPIKey)
	}
	return warnings
}

// plansOf lists the plans that conditions have for consumers.
func plansOf(lists ...[]quota.Limit) (names []string) {
	for _, c := range slices.Concat(lists...) {
		if c.PlanClaim != "" || c.IsForOwn() {
			continue
		}
		for _, plan := range c.Plans {
			names = append(names, plan.Name)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}
