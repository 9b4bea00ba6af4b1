package admin

import (
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/node/admin/describe"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/formats"
	"github.com/tollgate/tollgate/store/config/reader"
)

// keyFields holds the fields of a request that make up catalog.KeySettings.
type keyFields struct {
	name           *string
	budget, scopes rawValue
}

func (v rawValue) isSet() bool { return len(v) > 0 && string(v) != "null" }

// read validates and converts the fields.
func (f *keyFields) read(bad func(path, message string)) (k catalog.KeySettings) {
	k.Name = valueOf(f.name)
	if fault := catalog.KeyNameFault(k.Name); fault != "" {
		bad("$.name", fault)
	}

	if f.budget.isSet() {
		k.Budget, _ = strconv.ParseUint(string(f.budget), 10, 64) // out of range after an error
		if k.Budget < 1 || k.Budget > config.MaxQuota {
			bad("$.budget", fmt.Sprintf("must be an integer from 1 to %d", int64(config.MaxQuota)))
		}
	}

	if !f.scopes.isSet() {
		return k
	}
	err := json.Unmarshal(f.scopes, &k.Scopes)
	slices.Sort(k.Scopes)
	k.Scopes = slices.Compact(k.Scopes)
	if err != nil || len(k.Scopes) == 0 || len(k.Scopes) > catalog.MaxKeyScopes {
		bad("$.scopes", fmt.Sprintf("must be a list of 1 to %d scopes", catalog.MaxKeyScopes))
		return k
	}

	for _, scope := range k.Scopes {
		if !reader.IsScope(scope) || len(scope) > catalog.MaxKeyScopeBytes {
			bad("$.scopes", fmt.Sprintf(
				"%q is not a scope: must be 1 to %d ASCII characters without spaces, quotes or backslashes",
				printable(scope), catalog.MaxKeyScopeBytes))
		}
	}
	return k
}

// checkKeySettings rejects a budget or scopes for a consumer of a TOAST API, and warns about settings that do less than
// they seem to.
func (s *server) checkKeySettings(
	r *request, c *catalog.Consumer, k *catalog.KeySettings,
) (warnings []config.Problem, _ error) {
	if k.Budget == 0 && k.Scopes == nil {
		return nil, nil
	}

	e, err := s.Control.API(r.Context(), c.Owner)
	if err != nil {
		return nil, noSuchAPI(c.Owner, err)
	}
	defer s.beginReread(effectiveRevision(&e))()
	stored, err := effectiveRevision(&e).JSON()
	if err != nil {
		return nil, err
	}
	if !formats.IsNative(stored) {
		return nil, &Rejection{Message: fmt.Sprintf(
			"a key's budget and scopes require the native format, but %q is a TOAST document: convert it first",
			c.Owner)}
	}

	if region := s.Control.Self().Region; k.Budget != 0 && region != "" {
		warnings = append(warnings, problemf("$.budget",
			"counts only the requests to region %s, because budgets are not shared between regions",
			region))
	}
	if k.Scopes == nil {
		return warnings, nil
	}

	doc, err := formats.Parse(stored, reader.Options{})
	if err != nil {
		return nil, fmt.Errorf("cannot read the scopes of %s: %v", e.Key, err)
	}
	missing := without(k.Scopes, func(scope string) bool { return doc.API.Grants.Has(c.Plan, scope) })
	if len(missing) > 0 {
		message := fmt.Sprintf(
			"a key can only narrow its consumer's scopes, and %s doesn't have %s", c.ID, describe.List(missing))
		warnings = append(warnings, config.Problem{Path: "$.scopes", Message: message})
	}
	return warnings, nil
}

// putKey changes a key's expiry, budget or name.
func (s *server) putKey(r *request) (any, error) {
	now := s.Clock()
	var unit statedUnit
	put, err := r.keyChange(now, &unit)
	if err != nil {
		return nil, err
	}

	consumer, err := s.Control.Consumer(r.Context(), put.Owner, put.ID)
	if err != nil {
		return nil, noConsumer(put.Owner, put.ID, err)
	}
	k := consumer.KeyByPrefix(put.Prefix)
	if k == nil {
		return nil, noKey(consumer, put.Prefix)
	}

	if put.Key.Sets&catalog.SetsExpiry != 0 && k.Expires().Before(put.Expires) {
		if put.Expires, err = s.extendedExpiry(r, consumer, k, put.Expires); err != nil {
			return nil, err
		}
	}
	var done api.ChangedKey
	if done.Warnings, err = s.checkKeySettings(r, consumer, &put.Key); err != nil {
		return nil, err
	}
	if err := s.checkBudgetUnit(r, put.Owner, unit, put.Key.Budget); err != nil {
		return nil, err
	}

	if done.Pending, err = s.changeConsumer(r, put); err != nil {
		return nil, err
	}

	changed, keys, err := s.keysOf(r, put.Owner, put.ID)
	if err != nil {
		return nil, err
	}
	i := slices.IndexFunc(keys, func(k api.Key) bool { return k.Prefix == put.Prefix })
	if i < 0 {
		return nil, noKey(consumer, put.Prefix)
	}
	done.Key = keys[i]
	done.Warnings = slices.Concat(done.Warnings, s.editWarnings(r, consumer, changed), r.nullWarnings(keptKeyFields(k)...))
	return done, nil
}

func noKey(c *catalog.Consumer, prefix string) error {
	return notFound("consumer %q has no key %q: run tollgate keys %s %[1]s to list them", c.ID, printable(prefix), c.Owner)
}

// keysOf returns a consumer, and its keys as a response shows them.
func (s *server) keysOf(r *request, owner, id string) (*catalog.Consumer, []api.Key, error) {
	c, err := s.Control.Consumer(r.Context(), owner, id)
	if err != nil {
		return nil, nil, noConsumer(owner, id, err)
	}
	shown, err := s.describeConsumers(r, c)
	if err != nil {
		return nil, nil, err
	}
	return c, shown[0].Keys, nil
}

// extendedExpiry checks a later expiry against keyLifetime. That counts from the key's creation, or extensions could keep
// a key alive forever.
func (s *server) extendedExpiry(
	r *request, c *catalog.Consumer, k *catalog.Key, asked catalog.Expiry,
) (catalog.Expiry, error) {
	lifetime, err := s.keyLifetime(r, c.Owner)
	if err != nil || lifetime.For(c.Plan) == 0 {
		return asked, err
	}

	policy := catalog.KeyPolicy{Lifetime: lifetime, Now: time.UnixMilli(k.Created)}
	allowed, err := policy.Expiry(c.Plan, asked)
	if err != nil || asked == catalog.Never {
		latest, _ := policy.Expiry(c.Plan, catalog.Never)
		message := fmt.Sprintf(
			"is later than keyLifetime allows: this key must expire by %v, so rotate it to go beyond that",
			latest)
		return asked, invalidInput("the key", []config.Problem{{Path: "$.expires", Message: message}})
	}
	return allowed, nil
}

// keyChange parses an api.KeyChange.
func (r *request) keyChange(now time.Time, unit *statedUnit) (put catalog.ConsumerCommand, err error) {
	put = catalog.ConsumerCommand{Op: catalog.PutKey, Prefix: r.PathValue("prefix")}
	if put.Owner, put.ID, err = r.consumer(); err != nil {
		return put, err
	}

	var expires *string
	var f keyFields
	problems, err := r.command(field{"expires", &expires}, field{"budget", &f.budget}, field{"name", &f.name}, unit.field())
	if err != nil {
		return put, err
	}

	bad := func(path, message string) { problems = append(problems, config.Problem{Path: path, Message: message}) }
	put.Key = f.read(bad)
	if f.name != nil {
		put.Key.Sets |= catalog.SetsName
	}
	if f.budget.isSet() {
		put.Key.Sets |= catalog.SetsBudget
	}
	if expires != nil {
		put.Key.Sets |= catalog.SetsExpiry
	}
	if expires != nil && *expires != api.Never {
		put.Expires = futureExpiry(*expires, now, bad)
	}

	if put.Key.Sets == 0 && problems == nil {
		bad("$", "must set expires, budget or name")
	}
	if problems != nil {
		return put, invalidInput("the key", problems)
	}
	return put, nil
}
