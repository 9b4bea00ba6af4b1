package admin

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"sort"
	"strings"
	"time"

	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/node/admin/describe"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config"
)

// maxListed is the maximum number of changes or problems in a response.
const maxListed = 1000

// importConsumers handles a bulk consumer import.
func (s *server) importConsumers(r *request) (any, error) {
	key, err := r.apiName()
	if err != nil {
		return nil, err
	}
	raw, err := r.read(api.MaxImportBytes)
	if err != nil {
		return nil, err
	}
	if err := r.reserve(memoryToImport(raw)); err != nil {
		return nil, err
	}

	policy := &catalog.KeyPolicy{Now: s.Clock()}
	list, problems, err := readImport(raw, policy.Now)
	if err != nil {
		return nil, err
	}
	order, duplicates := sortConsumerImports(list)
	problems = append(problems, duplicates...)
	if problems != nil {
		return nil, invalidInput("the consumer list", truncateProblems(problems))
	}

	if policy.Lifetime, err = s.keyLifetime(r, key); err != nil {
		return nil, err
	}
	for i := range list {
		list[i].Policy = policy
	}

	sold, err := s.checkSold(r, key)
	if err != nil {
		return nil, err
	}
	trials, err := s.importedTrialWarnings(r, key, list, policy)
	if err != nil {
		return nil, err
	}
	effects, err := s.importEffects(r, key, list)
	if err != nil {
		return nil, err
	}

	done, err := s.Control.TakeIn(r.Context(), key, list, r.query.is("dryRun"))
	if err != nil {
		return nil, noSuchAPI(key, err)
	}
	if done.Faults != nil {
		return nil, importConflict(done.Faults, order)
	}

	warnings := s.importWarnings(r, key, list)
	warnings = append(warnings, sold...)
	warnings = append(warnings, trials...)
	warnings = append(warnings, effects...)
	return describeImport(list, done, warnings), nil
}

// importConflict returns the error for consumers that cannot be imported. The order is from sortConsumerImports.
func importConflict(faults []catalog.ConsumerImportFault, order []int) error {
	var problems []config.Problem
	for _, f := range faults {
		path := fmt.Sprintf("$.consumers[%d]", order[f.Index])
		if f.Key >= 0 {
			path += fmt.Sprintf(".sha256[%d]", f.Key)
		}
		problems = append(problems, config.Problem{Path: path, Message: f.Err.Error()})
	}

	e := rejection(http.StatusConflict, "nothing was changed: %d consumers in the list cannot be imported", len(faults))
	e.Details = truncateProblems(problems)
	return e
}

// describeImport builds the response to a successful import.
func describeImport(list []catalog.ConsumerImport, done Imported, warnings []config.Problem) api.TakenIn {
	existing := list[0].Existing // shared by all consumers
	warnings = warnOfIgnored(warnings, existing.Later, "later",
		"an import never extends a key's life, so issue a new key instead")
	warnings = warnOfIgnored(warnings, existing.Earlier, "earlier", api.KeptExpiryHint)

	out := api.TakenIn{
		Unchanged:       len(list) - len(done.Changes),
		Changes:         []api.ConsumerChange{},
		Warnings:        warnings,
		IgnoredExpiries: existing.Later.Count + existing.Earlier.Count,
		Pending:         append([]string{}, done.Pending...),
	}
	for _, c := range done.Changes {
		if c.Created {
			out.Created++
		} else {
			out.Changed++
		}
		out.Keys += c.Keys
		if len(out.Changes) < maxListed {
			out.Changes = append(out.Changes, api.ConsumerChange{
				ID:      c.ID,
				Created: c.Created,
				Fields:  append([]string{}, c.Fields...),
				Keys:    c.Keys,
			})
		}
	}
	return out
}

// warnOfIgnored appends warnings about expiries that were ignored for the same reason.
func warnOfIgnored(warnings []config.Problem, ignored catalog.IgnoredExpiries, direction, reason string) []config.Problem {
	for _, e := range ignored.First {
		kept := "does not expire"
		if e.Kept != catalog.Never {
			kept = "keeps the expiry " + e.Kept.String()
		}
		warnings = append(warnings, problemf("$.consumers", "%s: ignored the %s date (%s), and the key %s… %s: %s",
			e.Consumer, direction, cmp.Or(e.Asked.String(), api.Never), e.Prefix, kept, reason))
	}
	if ignored.Count > len(ignored.First) {
		warnings = append(warnings, problemf("$.consumers", "in total, the %s dates of %d keys were ignored",
			direction, ignored.Count))
	}
	return warnings
}

func truncateProblems(problems []config.Problem) []config.Problem {
	return problems[:min(len(problems), maxListed)]
}

// sortConsumerImports sorts consumers by ID and reports duplicates. The order result contains their original
// positions.
func sortConsumerImports(list []catalog.ConsumerImport) (order []int, problems []config.Problem) {
	order = make([]int, len(list))
	for i := range order {
		order[i] = i
	}
	sort.Sort(consumerImportsByID{list, order})

	for i := 1; i < len(list) && len(problems) < maxListed; i++ {
		if list[i].ID == list[i-1].ID {
			path := fmt.Sprintf("$.consumers[%d].id", order[i])
			problems = append(problems, problemf(path, "is also the ID of $.consumers[%d]", order[i-1]))
		}
	}
	return order, problems
}

// consumerImportsByID sorts a list and its positions together, which avoids copying a large import.
type consumerImportsByID struct {
	list  []catalog.ConsumerImport
	order []int
}

func (s consumerImportsByID) Len() int { return len(s.list) }

func (s consumerImportsByID) Less(i, j int) bool {
	if c := strings.Compare(s.list[i].ID, s.list[j].ID); c != 0 {
		return c < 0
	}
	return s.order[i] < s.order[j]
}

func (s consumerImportsByID) Swap(i, j int) {
	s.list[i], s.list[j] = s.list[j], s.list[i]
	s.order[i], s.order[j] = s.order[j], s.order[i]
}

// consumerImport validates and converts one row.
func consumerImport(row *api.ConsumerRow, now time.Time, bad func(field, message string)) catalog.ConsumerImport {
	consumer := catalog.ConsumerImport{ID: row.ID}
	if fault := catalog.ConsumerFault(row.ID); fault != "" {
		bad("id", fault)
	}

	if row.Name == nil {
		consumer.Keep |= catalog.KeepName
	} else {
		consumer.Name = *row.Name
		if fault := catalog.NameOfConsumerFault(consumer.Name); fault != "" {
			bad("name", fault)
		}
	}
	if row.Plan == nil {
		consumer.Keep |= catalog.KeepPlan
	} else {
		consumer.Plan = *row.Plan
		if fault := catalog.PlanFault(consumer.Plan); fault != "" {
			bad("plan", fault)
		}
	}

	if row.Suspended != nil {
		consumer.Suspension = catalog.SuspensionLifted
		if *row.Suspended {
			consumer.Suspension = catalog.SuspensionSet
		}
	}

	consumer.Keep |= catalog.KeepLabels
	if len(row.Labels) > config.MaxLabels {
		bad("labels", catalog.ErrManyLabels.Error())
		return consumer
	}
	for _, name := range slices.Sorted(maps.Keys(row.Labels)) {
		l := catalog.Label{Name: strings.ToLower(name), Value: row.Labels[name]}
		fault := config.LabelFault(l.Name)
		if fault == "" && l.Value != "" {
			fault = config.LabelValueFault(l.Value)
		}
		if fault == "" && slices.ContainsFunc(consumer.Labels, func(other catalog.Label) bool { return other.Name == l.Name }) {
			fault = "appears twice, differing only in case"
		}
		if fault != "" {
			bad("labels"+describe.PathSegment(printable(name)), fault)
		}
		consumer.Labels = append(consumer.Labels, l)
	}
	catalog.SortLabels(consumer.Labels)

	if len(row.SHA256) > catalog.MaxConsumerKeys {
		bad("sha256", catalog.ErrManyKeys.Error())
		return consumer
	}
	for i, text := range row.SHA256 {
		digest, fault := readDigest(text)
		if fault == "" && slices.Contains(consumer.Keys, digest) {
			fault = "appears twice"
		}
		if fault != "" {
			bad(fmt.Sprintf("sha256[%d]", i), fault)
		}
		consumer.Keys = append(consumer.Keys, digest)
	}
	consumer.Expiries = importExpiries(row, consumer.Keys, now, bad)
	return consumer
}

// maxPlansWarned is the maximum number of plans that a response warns about.
const maxPlansWarned = 20

// importWarnings returns the consumers' warnings, without duplicates.
func (s *server) importWarnings(r *request, key string, list []catalog.ConsumerImport) []config.Problem {
	plans := map[string]bool{"": true}
	for i := range list {
		if len(plans) <= maxPlansWarned {
			plans[list[i].Plan] = true
		}
	}

	warnings := []config.Problem{}
	for _, plan := range slices.Sorted(maps.Keys(plans)) {
		for _, w := range s.consumerWarnings(r, &catalog.Consumer{Owner: key}, &catalog.ConsumerCommand{Plan: plan}) {
			w.Path = "$.consumers"
			if !slices.Contains(warnings, w) {
				warnings = append(warnings, w)
			}
		}
	}
	return warnings
}

// maxImportValueBytes caps one consumer's JSON, far above any valid size. Without it, a single consumer with
// millions of labels would be decoded before anything could count them.
const maxImportValueBytes = 1 << 20

// importReader decodes an api.ConsumerRows one consumer at a time, so that the rows are never all in memory.
type importReader struct {
	dec          *json.Decoder
	source       *io.LimitedReader
	list         []catalog.ConsumerImport
	problems     []config.Problem
	cleared      map[string]bool
	now          time.Time
	keepExpiries bool
}

// memoryToImport estimates the memory for decoding, planning and applying an import.
func memoryToImport(raw []byte) int64 {
	const perConsumer, perField = 600, 64

	consumers := longestList(raw)
	if consumers > api.MaxImportConsumers { // readImport rejects it
		return 0
	}
	return perConsumer*int64(consumers) + perField*int64(bytes.Count(raw, []byte(":")))
}

// longestList returns the length of the longest list among the fields of a JSON object, without decoding or
// validating anything. An empty list counts as 1.
func longestList(raw []byte) (longest int) {
	const fieldDepth = 2 // inside the object, and inside one of its values
	var depth, length int
	inString := false

	for i := 0; i < len(raw); i++ {
		switch c := raw[i]; {
		case c == '\\':
			i++
		case c == '"':
			inString = !inString
		case inString:
		case c == '[' || c == '{':
			depth++
			if depth == fieldDepth {
				length = 1
			}
		case c == ']' || c == '}':
			depth--
		case c == ',' && depth == fieldDepth:
			length++
		}
		longest = max(longest, length)
	}
	return longest
}

// readImport reads the body of an import. It returns problems with individual consumers, or an error if the body as
// a whole is unusable.
func readImport(raw []byte, now time.Time) ([]catalog.ConsumerImport, []config.Problem, error) {
	longest := longestList(raw)
	if longest > api.MaxImportConsumers {
		return nil, nil, rejection(http.StatusRequestEntityTooLarge,
			"an import can have at most %d consumers: split the list",
			api.MaxImportConsumers)
	}

	ir := importReader{
		now:    now,
		list:   make([]catalog.ConsumerImport, 0, longest),
		source: &io.LimitedReader{R: bytes.NewReader(raw), N: maxImportValueBytes},
	}
	ir.dec = json.NewDecoder(ir.source)
	ir.dec.DisallowUnknownFields()
	switch err := ir.body(); {
	case err != nil && ir.source.N == 0:
		return nil, nil, rejection(http.StatusRequestEntityTooLarge,
			"a consumer can have at most %d bytes of JSON, and $.consumers[%d] is larger",
			maxImportValueBytes, len(ir.list))
	case err != nil:
		if err := checkJSON(raw); err != nil {
			return nil, nil, err
		}
		message := strings.TrimPrefix(err.Error(), "json: ")
		return nil, nil, invalidInput("the consumer list", []config.Problem{{Path: "$", Message: message}})
	case len(ir.list) == 0:
		return nil, []config.Problem{problemf("$.consumers", "must be a list of at least one consumer")}, nil
	}

	existing := &catalog.ExistingKeys{Keep: ir.keepExpiries}
	for i := range ir.list {
		ir.list[i].ClearLabels = ir.cleared
		ir.list[i].Existing = existing
	}
	return ir.list, ir.problems, nil
}

func (ir *importReader) body() error {
	if token, err := ir.dec.Token(); err != nil || token != json.Delim('{') {
		return errors.New("must be an object with a consumers field")
	}

	for ir.dec.More() {
		token, err := ir.dec.Token()
		switch name, _ := token.(string); {
		case err != nil:
		case strings.EqualFold(name, "consumers"):
			err = ir.consumers()
		case name == "clearLabels":
			err = ir.clearLabels()
		case name == "keepExpiries":
			err = ir.dec.Decode(&ir.keepExpiries)
		default:
			err = fmt.Errorf("unknown field %q", printable(name))
		}
		if err != nil {
			return err
		}
	}

	_, err := ir.dec.Token() // the closing brace
	return err
}

// absentPlan tells a row without a plan from one whose plan is null. It is not UTF-8, so no JSON decodes to it.
const absentPlan = "\xff"

func (ir *importReader) consumers() error {
	if token, err := ir.dec.Token(); err != nil || token != json.Delim('[') {
		return errors.New("consumers must be a list")
	}

	// If the field is repeated, the last one wins.
	ir.list = ir.list[:0]
	ir.problems = nil
	bad := func(field, message string) {
		path := fmt.Sprintf("$.consumers[%d].%s", len(ir.list), field)
		ir.problems = append(ir.problems, config.Problem{Path: path, Message: message})
	}

	var row api.ConsumerRow
	var plan string
	for ir.dec.More() {
		plan = absentPlan
		row = api.ConsumerRow{Plan: &plan}
		ir.source.N = maxImportValueBytes
		if err := ir.dec.Decode(&row); err != nil {
			return fmt.Errorf("consumers[%d]: %s", len(ir.list), strings.TrimPrefix(err.Error(), "json: "))
		}

		nullPlan := row.Plan == nil
		if plan == absentPlan {
			row.Plan = nil
		}

		consumer := catalog.ConsumerImport{ID: row.ID}
		if len(ir.problems) < maxListed { // beyond that, the import fails and further problems are not reported
			consumer = consumerImport(&row, ir.now, bad)
		}
		consumer.NullPlan = nullPlan
		ir.list = append(ir.list, consumer)
	}

	_, err := ir.dec.Token() // the closing bracket
	return err
}

func (ir *importReader) clearLabels() error {
	var names []string
	ir.source.N = maxImportValueBytes
	if err := ir.dec.Decode(&names); err != nil {
		return err
	}
	if len(names) > api.MaxImportLabels {
		return fmt.Errorf("clearLabels can have at most %d names", api.MaxImportLabels)
	}

	ir.cleared = make(map[string]bool, len(names))
	for _, name := range names {
		name = strings.ToLower(name)
		if fault := config.LabelFault(name); fault != "" {
			return errors.New("clearLabels: " + fault)
		}
		ir.cleared[name] = true
	}
	return nil
}

// moveConsumers moves an API's consumers to a product.
func (s *server) moveConsumers(r *request) (any, error) {
	key, err := r.apiName()
	if err != nil {
		return nil, err
	}

	var to *string
	problems, err := r.command(field{"to", &to})
	if err != nil {
		return nil, err
	}
	if problems == nil && (to == nil || *to == "") {
		problems = []config.Problem{problemf("$.to", "is missing: must be the name of a product")}
	}
	if problems != nil {
		return nil, invalidInput("the move request", problems)
	}
	if err := r.checkScope(*to); err != nil {
		return nil, err
	}

	warnings, err := s.moveWarnings(r, key, *to)
	if err != nil {
		return nil, err
	}
	moved, late, err := s.Control.MoveConsumers(r.Context(), key, *to)
	if errors.Is(err, ErrNotFound) {
		return nil, notFound("API %q or product %q does not exist", key, printable(*to))
	} else if err != nil {
		return nil, err
	}
	return api.MovedConsumers{Moved: moved, Pending: append([]string{}, late...), Warnings: warnings}, nil
}
