package store

import (
	"fmt"
	"math"
	"net/netip"
	"strconv"

	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/wire"
)

// Audit log actions for overrides.
const (
	ActionSetOverride   = "quota.set"
	ActionUnsetOverride = "quota.unset"
)

// OverrideCommand is the payload of KindOverride.
type OverrideCommand struct {
	LimitOwner string
	Name       quota.LimitName
	// Under a limit by consumer, Owner and Consumer identify the caller, and under a limit by key, Prefix does too.
	// Apply looks the caller up, so that an override cannot outlive a concurrent deletion.
	Owner, Consumer, Prefix string
	// Value identifies the caller under any other limit.
	Value string
	// Max and Burst are as in quota.Override. A Max of 0 removes the override.
	Max   uint64
	Burst uint32
}

// append appends target owner:s consumer:s prefix:s value:s max:u burst:u. The target has no caller or window.
func (c *OverrideCommand) append(b []byte) []byte {
	b = quota.Target{Owner: c.LimitOwner, Name: c.Name}.Append(b)
	for _, text := range []string{c.Owner, c.Consumer, c.Prefix, c.Value} {
		b = wire.AppendString(b, text)
	}
	return wire.AppendUints(b, c.Max, uint64(c.Burst))
}

func readOverrideCommand(r *wire.Reader) OverrideCommand {
	text := func(field string) string { return r.String(field, 0, MaxCallerBytes) }
	t := quota.ReadTarget(r)
	if t.Caller != (quota.Digest{}) || t.Window != 0 {
		r.Fail("an override has no window")
	}

	return OverrideCommand{
		LimitOwner: t.Owner,
		Name:       t.Name,
		Owner:      text("owner"),
		Consumer:   text("consumer"),
		Prefix:     text("prefix"),
		Value:      text("caller"),
		Max:        r.Uint("max", 0, math.MaxUint64),
		Burst:      uint32(r.Uint("burst", 0, quota.MaxBurst)),
	}
}

// override applies a KindOverride command.
func (s *state) override(c *OverrideCommand, by *catalog.Origin, res *Result) error {
	rule, ok := s.quota.Lookup(c.LimitOwner, c.Name)
	if !ok {
		return quota.ErrNoLimit
	}

	caller := c.Value
	consumer := s.catalog.Consumer(c.Owner, c.Consumer)
	switch {
	case rule.By != quota.ByConsumer && rule.By != quota.ByKey:
	case consumer == nil:
		return catalog.ErrNoConsumer
	case rule.By == quota.ByConsumer:
		caller = consumer.CounterName(c.LimitOwner)
	case consumer.KeyByPrefix(c.Prefix) == nil:
		return catalog.ErrNoKey
	default:
		caller = consumer.KeyByPrefix(c.Prefix).CounterID()
	}

	plan := ""
	planApplies := consumer != nil && (consumer.Owner == c.LimitOwner || consumer.Former == c.LimitOwner)
	if planApplies && rule.PlanClaim == "" {
		plan = consumer.Plan
	}

	var err error
	action := ActionSetOverride
	if c.Max == 0 {
		action = ActionUnsetOverride
		err = s.quota.UnsetOverride(c.LimitOwner, rule.Name(), caller, plan)
	} else {
		err = s.quota.SetOverride(c.LimitOwner, quota.Override{Name: rule.Name(), Caller: caller, Max: c.Max, Burst: c.Burst})
	}
	if err != nil {
		return &catalog.ConflictError{Err: err}
	}

	res.Rules = append(res.Rules, c.LimitOwner)
	s.recordOverride(c, &rule.Limit, action, by)
	return nil
}

// recordOverride adds a change of an override to the audit log.
func (s *state) recordOverride(c *OverrideCommand, limit *quota.Limit, action string, by *catalog.Origin) {
	if by.IsZero() {
		return
	}

	s.addAudit(by, action, c.LimitOwner, 0)
	last := &s.audit[len(s.audit)-1]
	last.Consumer = c.Consumer
	last.Key = c.Prefix
	last.Detail = spellOverride(limit, c.Max, c.Burst)

	if c.Consumer == "" {
		name, isLabel := limit.By.Label()
		if !isLabel {
			name = string(limit.By)
		}
		last.Label = name + "=" + ShownCaller(limit.By, c.Value)
	} else if c.Owner != c.LimitOwner {
		last.Consumer = c.Owner + "/" + c.Consumer
	}
}

// auditWindow spells a limit's window for the audit log. The text is replicated state, so unlike the spellings in
// package quantity, it can change only with a feature level.
func auditWindow(limit *quota.Limit) string {
	if limit.Period.Unit != quota.NoUnit {
		return limit.Period.Unit.String()
	}
	return fmt.Sprintf("%ds", limit.ResetSeconds)
}

// spellOverride describes an override as in "5000/month", or just its limit if value is 0.
func spellOverride(limit *quota.Limit, value uint64, burst uint32) string {
	text := auditWindow(limit)
	switch {
	case value == 0:
		text = "per " + text
	case limit.IsUnlimited(value):
		text = "unlimited/" + text
	case burst != 0:
		text = fmt.Sprintf("%d/%s, burst %d", value, text, burst)
	default:
		text = strconv.FormatUint(value, 10) + "/" + text
	}

	if limit.Endpoint != "" {
		text += " on " + limit.Endpoint
	}
	return text
}

// ShownCaller formats the value that identifies a caller. It masks a header value, which may be a credential.
func ShownCaller(by quota.By, value string) string {
	if _, isHeader := by.Header(); isHeader {
		return config.SecretPlaceholder
	}
	if addr, ok := netip.AddrFromSlice([]byte(value)); ok && by == quota.ByIP {
		return addr.Unmap().String()
	}
	return value
}

// dropOverrides removes the overrides of consumers and keys that have been deleted. The deleted consumers all belonged
// to the same API or product, and keys holds the CounterIDs.
func (s *state) dropOverrides(owner string, deleted []*catalog.Consumer, keys map[string]bool, res *Result) {
	limitOwners := []string{owner}
	if e, exists := s.catalog.Entry(owner); !exists || e.Draft.Offer != nil { // any API may have been part of the product
		limitOwners = s.quota.Owners()
	}

	for _, limitOwner := range limitOwners {
		if limitOwner == quota.Budgets {
			continue
		}
		list := s.quota.Overrides(limitOwner)
		if len(list) == 0 {
			continue
		}

		names := make(map[string]bool, len(deleted))
		for _, c := range deleted {
			names[c.CounterName(limitOwner)] = true
		}

		for _, o := range list {
			consumerDeleted := o.Name.By == quota.ByConsumer && names[o.Caller]
			keyDeleted := o.Name.By == quota.ByKey && keys[o.Caller]
			if consumerDeleted || keyDeleted {
				_ = s.quota.UnsetOverride(limitOwner, o.Name, o.Caller, "") // cannot fail: it was just listed
				res.Rules = append(res.Rules, limitOwner)
			}
		}
	}
}

// Override is an override together with the names that people know its caller by.
type Override struct {
	quota.Override
	// Shown is the caller's name, as in NameCallers and ShownCaller. Consumer is the ID of a key's owner.
	Shown, Consumer string
	// Unlimited is set if Max stands for no limit.
	Unlimited bool
}

// Overrides returns the overrides of a live API or product. It doesn't block updates while it looks up their callers.
func (s *Store) Overrides(owner string) []Override {
	var keys []string
	list := read(s, func(st *state) (list []Override) {
		limits := map[quota.LimitName]*quota.Limit{}
		for _, r := range st.quota.Rules(owner) {
			limits[r.Name()] = &r.Limit
		}
		for _, o := range st.quota.Overrides(owner) {
			list = append(list, Override{
				Override:  o,
				Shown:     ShownCaller(o.Name.By, o.Caller),
				Unlimited: limits[o.Name].IsUnlimited(o.Max),
			})
			if o.Name.By == quota.ByKey {
				keys = append(keys, o.Caller)
			}
		}
		return list
	})
	if len(list) == 0 {
		return nil
	}

	all := s.machine.catalog()
	owned := s.keysByCounter(owner, keys)
	for i := range list {
		o := &list[i]
		if k, ok := owned[o.Caller]; ok && o.Name.By == quota.ByKey {
			o.Shown = k.CallerName(owner)
			o.Consumer = k.Consumer.ID
		} else if o.Name.By == quota.ByConsumer {
			o.Shown = all.CallerName(owner, o.Caller)
		}
	}
	return list
}

// StoredOverrides is like Overrides, without the callers' names.
func (s *Store) StoredOverrides(owner string) []quota.Override {
	return read(s, func(st *state) []quota.Override { return st.quota.Overrides(owner) })
}
