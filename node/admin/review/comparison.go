package review

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tollgate/tollgate/node/admin/describe"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/currency"
	"github.com/tollgate/tollgate/store/quota"
)

// Operation is a kind of change, as a warning calls it. It decides which differences are side effects, rather than
// what the operator asked for.
type Operation string

// The operations that can affect customers.
const (
	Deploy   Operation = "this deploy"
	Deletion Operation = "this deletion"
	Restore  Operation = "the restore"
	Import   Operation = "this import"
	Move     Operation = "this move"
	Edit     Operation = "this change"
)

// Comparison finds what a change takes away from consumers, which of their limits it lifts, and what it brings back.
// Set the exported fields, add the consumers, and then read the findings.
//
// The configuration is compared once per plan rather than per consumer, and equal findings are merged, so neither
// the memory nor the number of warnings grows with the consumers. A Comparison is not safe for concurrent use.
type Comparison struct {
	Operation Operation
	// Before and After hold the live APIs and products. They share the ones that don't change.
	Before, After *currency.Index
	// Overrides lists the individual limits at an API or product before the change. It is called only if a consumer
	// itself changes.
	Overrides func(owner string) []quota.Override
	// InScope reports whether a finding may mention an API or product, or count its consumers.
	InScope func(name string) bool
	Now     time.Time

	findings    []*tally
	byEffect    map[effect]*tally
	transitions map[transition][]*tally
	owners      map[*config.API]*ownerTerms
	overrides   map[string]map[caller][]quota.Override
}

// effect is something that happens to consumers because of the API or product named subject.
type effect struct{ subject, text string }

// who stands for the affected consumers in an effect's text. No name that has passed through %q can contain it.
const who = "\x00"

// tally counts the consumers with the same effect, and names the first few.
type tally struct {
	effect
	count int
	names []string
	last  *catalog.Consumer
}

// add counts a consumer once, however many of its keys are affected.
func (t *tally) add(consumer *catalog.Consumer) {
	if t.last != consumer {
		t.last = consumer
		t.addName(consumer.ID)
	}
}

func (t *tally) addName(name string) {
	t.count++
	if len(t.names) < describe.MaxListed {
		t.names = append(t.names, name)
	}
}

// maxFindings limits the distinct findings. Beyond it, each subject gets one more that stands for all the rest.
const maxFindings = 200

// effectf returns an effect whose text starts with the operation.
func (c *Comparison) effectf(subject, format string, args ...any) effect {
	return effect{subject, string(c.Operation) + " " + fmt.Sprintf(format, args...)}
}

func (c *Comparison) tallyOf(e effect) *tally {
	if c.byEffect[e] == nil && len(c.findings) >= maxFindings {
		e = c.effectf(e.subject, "has more effects on consumers than can be listed")
	}
	return cached(&c.byEffect, e, func() *tally {
		t := &tally{effect: e}
		c.findings = append(c.findings, t)
		return t
	})
}

// report records an effect on one consumer.
func (c *Comparison) report(consumer *catalog.Consumer, format string, args ...any) {
	c.tallyOf(c.effectf(consumer.Owner, format, args...)).add(consumer)
}

// cached returns a map's value for a key, and computes it the first time.
func cached[K comparable, V any](cache *map[K]V, key K, compute func() V) V {
	value, ok := (*cache)[key]
	if ok {
		return value
	}

	if *cache == nil {
		*cache = map[K]V{}
	}
	value = compute()
	(*cache)[key] = value
	return value
}

// Add compares two versions of a consumer. They are the same if only the configuration changes.
func (c *Comparison) Add(old, next *catalog.Consumer) {
	c.compareTerms(old, next)
	if old != next {
		c.compareConsumer(old, next)
	}
}

// AddDeploy adds the consumers that may be affected if some APIs and products are deployed, and others deleted.
func (c *Comparison) AddDeploy(state *catalog.State, deployed []*config.API, deleted []string) {
	changed := map[string]bool{}
	for _, api := range deployed {
		changed[api.Key] = true
	}
	isDeleted := map[string]bool{}
	for _, key := range deleted {
		changed[key] = true
		isDeleted[key] = true
	}

	closed := exclusiveOffers(deployed)
	for key, entry := range state.Entries() {
		if isDeleted[key] {
			c.addAll(state, key, c.deletionOf(key))
			continue
		}

		if changed[key] || includesAny(entry.Deployed.Offer, changed) {
			state.EachConsumerOf(key, func(consumer *catalog.Consumer) bool {
				c.Add(consumer, consumer)
				return true
			})
		}
		c.addLockedOut(state, entry, closed)
	}
}

func includesAny(offer *config.Offer, names map[string]bool) bool {
	if offer == nil {
		return false
	}

	includes := offer.Index()
	for name := range names {
		if includes(name) {
			return true
		}
	}
	return false
}

func (c *Comparison) deletionOf(owner string) effect {
	if c.Operation == Restore {
		return c.effectf(owner, "deletes %s of %q that the backup doesn't have", who, owner)
	}
	return effect{owner, fmt.Sprintf("deleting %q also deletes its %s, with their API keys, individual limits and counts; "+
		"consumers don't follow a renamed API or product", owner, who)}
}

// addAll records an effect on all consumers of an API or product.
func (c *Comparison) addAll(state *catalog.State, owner string, e effect) {
	if !c.InScope(owner) {
		return
	}

	var t *tally
	state.EachConsumerOf(owner, func(consumer *catalog.Consumer) bool {
		if t == nil {
			t = c.tallyOf(e)
		}
		t.add(consumer)
		return true
	})
}

func exclusiveOffers(all []*config.API) []*config.API {
	return slices.DeleteFunc(slices.Clone(all), func(api *config.API) bool { return !isExclusive(api) })
}

func isExclusive(api *config.API) bool {
	return api != nil && api.Product != nil && api.Product.Exclusive
}

// addLockedOut adds an API's own consumers if one of the products starts to sell it exclusively.
func (c *Comparison) addLockedOut(state *catalog.State, api *catalog.Entry, products []*config.API) {
	for _, product := range products {
		old := c.Before.API(product.Key)
		wasClosed := isExclusive(old) && c.termsOf(old).includes(api.Key)
		if wasClosed || api.Draft.Offer != nil || !c.termsOf(product).includes(api.Key) {
			continue
		}

		c.addAll(state, api.Key, effect{product.Key, fmt.Sprintf(
			"exclusive: true locks out %s of API %q, whose keys will get HTTP 403; "+
				"to keep them as customers, run tollgate consumers move %[2]s %s",
			who, api.Key, product.Key)})
	}
}

// Findings holds the messages of a Comparison.
type Findings []Finding

// Finding is a warning about the API or product whose change causes it.
type Finding struct{ Subject, Message string }

// Findings returns what the comparison has found so far.
func (c *Comparison) Findings() Findings {
	var list Findings
	for _, t := range c.findings {
		list = append(list, Finding{t.subject, c.message(t)})
	}
	return list
}

func (c *Comparison) message(t *tally) string {
	switch {
	case !strings.Contains(t.text, who):
		return t.text
	case c.Operation == Edit:
		return strings.Replace(t.text, who, fmt.Sprintf("consumer %q", t.names[0]), 1)
	}

	names := describe.List(slices.Clone(t.names))
	if more := t.count - len(t.names); more > 0 {
		names += fmt.Sprintf(" and %d more", more)
	}
	return strings.Replace(t.text, who, describe.Consumers(t.count), 1) + " (affected: " + names + ")"
}

// BySubject groups the findings by their subjects.
func (all Findings) BySubject() map[string]Findings {
	groups := map[string]Findings{}
	for _, f := range all {
		groups[f.Subject] = append(groups[f.Subject], f)
	}
	return groups
}

// At returns the findings as warnings with the given path.
func (all Findings) At(path string) (warnings []config.Problem) {
	for _, f := range all {
		warnings = append(warnings, config.Problem{Path: path, Message: f.Message})
	}
	return warnings
}
