package admin

import (
	"bytes"

	"github.com/tollgate/tollgate/node/admin/review"
	"github.com/tollgate/tollgate/store"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/currency"
)

// This file gives package review the consumers before and after each kind of change.

// comparison returns a comparison in which the configuration stays the same. The local replica must be up to date.
func (s *server) comparison(r *request, operation review.Operation) *review.Comparison {
	live := s.Control.Units(r.Context())
	return &review.Comparison{
		Operation: operation,
		Before:    live,
		After:     live,
		Overrides: s.Control.StoredOverrides,
		InScope:   r.scope().Includes,
		Now:       s.Clock(),
	}
}

// deployEffects returns what happens to consumers if some APIs and products are deployed, and others deleted.
func (s *server) deployEffects(r *request, state *catalog.State, deployed []*config.API, deleted []string) review.Findings {
	if len(deployed)+len(deleted) == 0 {
		return nil
	}

	c := s.comparison(r, review.Deploy)
	if len(deployed) == 0 {
		c.Operation = review.Deletion
	}
	c.After = c.Before.With(deployed, deleted)
	c.AddDeploy(state, deployed, deleted)
	return c.Findings()
}

// effectsOfOne is deployEffects for a single API or product, which is deleted if next is nil.
func (s *server) effectsOfOne(r *request, key string, next *config.API) review.Findings {
	state, err := s.Control.Catalog(r.Context())
	switch {
	case err != nil: // --strict must not pass just because the effects are unknown
		return review.Findings{{Subject: key, Message: "cannot check how this affects existing consumers: " + err.Error()}}
	case next == nil:
		return s.deployEffects(r, state, nil, []string{key})
	}
	return s.deployEffects(r, state, []*config.API{next}, nil)
}

// deletionWarnings returns the warnings about deleting an API or product.
func (s *server) deletionWarnings(r *request, key string) []config.Problem {
	return append(s.owedWarnings(r, key, ""), s.effectsOfOne(r, key, nil).At("$")...)
}

// editWarnings returns the warnings about a change to one consumer or its keys. For a new consumer, before is nil.
func (s *server) editWarnings(r *request, before, after *catalog.Consumer) []config.Problem {
	if before == nil {
		return nil
	}

	c := s.comparison(r, review.Edit)
	c.Add(before, after)
	return c.Findings().At("$")
}

// importEffects returns the warnings about the existing consumers in an import that has not been applied yet.
func (s *server) importEffects(r *request, key string, list []catalog.ConsumerImport) ([]config.Problem, error) {
	state, err := s.Control.Catalog(r.Context())
	if err != nil {
		return nil, err
	}

	c := s.comparison(r, review.Import)
	keepsPlan := false
	for _, in := range list {
		if old := state.Consumer(key, in.ID); old != nil {
			c.Add(old, state.PreviewImport(old, in))
			if in.NullPlan && old.Plan != "" {
				keepsPlan = true
			}
		}
	}

	warnings := c.Findings().At("$.consumers")
	if keepsPlan {
		warnings = append(warnings, nullWarning("$.consumers", "plan", sendEmpty))
	}
	return warnings, nil
}

// moveWarnings returns the warnings about a move that has not been applied yet.
func (s *server) moveWarnings(r *request, key, product string) ([]config.Problem, error) {
	state, err := s.Control.Catalog(r.Context())
	if err != nil {
		return nil, err
	}

	c := s.comparison(r, review.Move)
	var moved catalog.Consumer
	state.EachConsumerOf(key, func(old *catalog.Consumer) bool {
		moved = *old
		moved.Owner = product
		moved.Former = key
		c.Add(old, &moved)
		return true
	})
	return c.Findings().At("$.to"), nil
}

// restoreWarnings returns the warnings about a restore that has not been applied yet.
func (s *server) restoreWarnings(r *request, backup *store.Restorable) (review.Findings, error) {
	current, err := s.Control.Catalog(r.Context())
	if err != nil {
		return nil, err
	}

	c := s.comparison(r, review.Restore)
	var restored []*config.API
	for _, e := range backup.Catalog().Deployed() {
		live, _ := current.Entry(e.Key)
		if api := c.Before.API(e.Key); api != nil && bytes.Equal(live.Deployed.Document, e.Deployed.Document) {
			restored = append(restored, api)
		} else if doc := s.reread(e.Deployed); doc != nil {
			restored = append(restored, doc.API)
		}
	}

	c.After = new(currency.Index).With(restored, nil)
	c.AddRestore(current, backup.Catalog(), backup.Overrides)
	return c.Findings(), nil
}

// keptField is a field that null leaves unchanged, although the client may have meant to clear it.
type keptField struct {
	name     string
	hasValue bool
	remedy   string
}

// nullWarnings warns about the fields that are null in the request's body, but still have a value.
func (r *request) nullWarnings(fields ...keptField) (warnings []config.Problem) {
	sent := fieldsOf(r.commandBody)
	for _, f := range fields {
		if f.hasValue && string(sent[f.name]) == "null" {
			warnings = append(warnings, nullWarning(pathOf(f.name), f.name, f.remedy))
		}
	}
	return warnings
}

const sendEmpty = `to remove it, send ""`

func nullWarning(path, field, remedy string) config.Problem {
	return problemf(path, "null leaves the field %s unchanged; %s", field, remedy)
}

func keptConsumerFields(c *catalog.Consumer) []keptField {
	return []keptField{
		{"name", c.Name != "", sendEmpty},
		{"plan", c.Plan != "", sendEmpty},
		{"claimValue", c.Claim != "", sendEmpty},
		{"suspended", c.Suspended, "to lift the suspension, send false"},
		{"labels", len(c.Labels) > 0, "to remove a label, set that label to null"},
	}
}

func keptKeyFields(k *catalog.Key) []keptField {
	return []keptField{
		{"name", k.Name() != "", sendEmpty},
		{"expires", k.Expires() != catalog.Never, `to remove the expiry, send "never"`},
		{"budget", k.Budget() != 0, "a budget cannot be removed"},
	}
}
