package admin

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/store"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/quantity"
	"github.com/tollgate/tollgate/store/quota"
)

// Overrides is the part of Control that manages callers' individual limits.
type Overrides interface {
	// Overrides lists the overrides of a live API or product. It only consults the local replica.
	Overrides(ctx context.Context, key string) []store.Override
	// StoredOverrides is like Overrides, but saves the time to look up the callers' names.
	StoredOverrides(key string) []quota.Override
	// ChangeOverride sets or removes an override, and returns the members that have not confirmed the change.
	ChangeOverride(ctx context.Context, c store.OverrideCommand) (pending []string, err error)
}

func newOverride(o *store.Override, unit config.Unit) api.Override {
	out := api.Override{Consumer: o.Consumer, Unit: unit, OverrideTarget: api.OverrideTarget{
		Endpoint: o.Name.Endpoint,
		By:       string(o.Name.By),
		Caller:   o.Shown,
		Window:   api.Window(quantity.AdminWindow(o.Name)),
		Shadow:   o.Name.Shadow,
		Bucket:   o.Name.Bucket,
	}}
	out.Unlimited = o.Unlimited
	if !o.Unlimited {
		out.Max = o.Max
		out.Burst = o.Burst
	}
	return out
}

// listOverrides returns the overrides that a quota status shows, sorted by caller. If caller is not nil, those are the
// overrides of one caller.
func (s *server) listOverrides(r *request, key string, caller *namedCaller) (list []api.Override) {
	index := s.Control.Units(r.Context())
	units := map[quota.LimitName]config.Unit{}
	for _, o := range s.Control.Overrides(r.Context(), key) {
		if caller == nil || caller.isCountedAs(o.Name.By, o.Caller) {
			if _, known := units[o.Name]; !known {
				units[o.Name] = index.OfName(key, o.Name)
			}
			list = append(list, newOverride(&o, units[o.Name]))
		}
	}

	slices.SortStableFunc(list, func(a, b api.Override) int { return strings.Compare(a.Caller, b.Caller) })
	return list
}

// overrideRequest is a parsed api.Override or api.OverrideTarget. Its name may lack the window.
type overrideRequest struct {
	key, caller string
	name        quota.LimitName
}

// overrideTarget parses the fields that select an override.
func (r *request) overrideTarget(more ...field) (selector overrideRequest, problems []config.Problem, err error) {
	if selector.key, err = r.apiName(); err != nil {
		return selector, nil, err
	}

	var endpoint, by, caller *string
	var shadow, bucket *bool
	var window rawValue
	fields := []field{
		{"endpoint", &endpoint},
		{"window", &window},
		{"by", &by},
		{"shadow", &shadow},
		{"bucket", &bucket},
		{"caller", &caller},
	}
	if problems, err = r.command(append(fields, more...)...); err != nil {
		return selector, nil, err
	}

	bad := func(path, message string) { problems = append(problems, config.Problem{Path: path, Message: message}) }
	selector.caller = valueOf(caller)
	selector.name = quota.LimitName{
		Endpoint: valueOf(endpoint),
		By:       quota.By(valueOf(by)).Stored(),
		Shadow:   shadow != nil && *shadow,
		Bucket:   bucket != nil && *bucket,
	}

	if fault := readWindow([]byte(window), &selector.name); fault != "" && window.isSet() {
		bad("$.window", fault)
	}
	if selector.name.By == quota.ByAll {
		bad("$.by", "is missing: must be what the limit counts by, such as consumer, key or label:team")
	}
	if _, ok := callerValue(selector.name.By, selector.caller); !ok {
		bad("$.caller", "must be an IP address")
	} else if selector.caller == "" || len(selector.caller) > store.MaxCallerBytes {
		bad("$.caller", fmt.Sprintf("must name the caller, in at most %d bytes", store.MaxCallerBytes))
	}
	return selector, problems, nil
}

// selects reports whether the request may mean a limit.
func (selector *overrideRequest) selects(l *quota.Limit) bool {
	if l.Prepaid || l.InFlight {
		return false
	}

	want, name := selector.name, l.Name()
	sameRequests := name.By == want.By && name.Endpoint == want.Endpoint
	kindMatches := name.Shadow == want.Shadow && (name.Bucket || !want.Bucket)
	anyWindow := want.ResetSeconds == 0 && want.Period.Unit == quota.NoUnit
	sameWindow := name.ResetSeconds == want.ResetSeconds && name.Period.Unit == want.Period.Unit
	return sameRequests && kindMatches && (anyWindow || sameWindow)
}

// selectedLimits returns the live limits that a request may mean, or an error if there are none.
func (s *server) selectedLimits(r *request, selector *overrideRequest) (list []quota.Limit, _ error) {
	e, err := s.Control.API(r.Context(), selector.key)
	if err != nil {
		return nil, noSuchAPI(selector.key, err)
	}
	list = without(e.Deployed.Limits, func(l quota.Limit) bool { return !selector.selects(&l) })
	if len(list) == 0 {
		return nil, notFound("%q has no limit by %s with this route and window: run tollgate quota %[1]s to list them",
			selector.key, printable(string(selector.name.By)))
	}
	return list, nil
}

// oneLimit picks the limit that a request means. As in a reset, a window wins over a bucket of the same length.
func oneLimit(list []quota.Limit) (*quota.Limit, error) {
	if len(list) == 2 && list[0].ResetSeconds == list[1].ResetSeconds && list[0].IsBucket() != list[1].IsBucket() {
		list = without(list, func(l quota.Limit) bool { return l.IsBucket() })
	}
	if len(list) == 1 {
		return &list[0], nil
	}

	windows := make([]string, len(list))
	for i := range list {
		windows[i] = quantity.AdminWindow(list[i].Name())
	}
	return nil, &Rejection{Message: "several limits match, so name the window, which is one of " + strings.Join(windows, ", ")}
}

// overrideCommand resolves a request's caller. It also returns the value by which limits count that caller.
func (s *server) overrideCommand(
	r *request, selector *overrideRequest,
) (command store.OverrideCommand, counted string, _ error) {
	command.LimitOwner = selector.key
	by := selector.name.By
	if by != quota.ByConsumer && by != quota.ByKey {
		value, _ := callerValue(by, selector.caller)
		value, err := s.counterToChange(r, quota.Target{Owner: selector.key, Name: selector.name}, value)
		command.Value = string(value)
		return command, command.Value, err
	}

	if err := r.checkConsumerScope(selector.caller); err != nil {
		return command, "", err
	}
	if by == quota.ByKey {
		k, err := s.requireKey(r, selector.key, selector.caller)
		if err != nil {
			return command, "", err
		}
		command.Owner = k.Consumer.Owner
		command.Consumer = k.Consumer.ID
		command.Prefix = k.Key.Prefix
		return command, k.Key.CounterID(), nil
	}

	caller, err := s.findCaller(r, selector.key, selector.caller)
	if err != nil {
		return command, "", err
	}
	if caller.consumer == nil {
		if err := s.unknownConsumer(r, selector.key, selector.caller); err != nil {
			return command, "", err
		}
		return command, "", notFound("%q has no consumer %q", selector.key, printable(selector.caller))
	}
	command.Owner = caller.consumer.Owner
	command.Consumer = caller.consumer.ID
	return command, caller.counted(by), nil
}

func (s *server) setOverride(r *request) (any, error) {
	var maximum, burst rawValue
	var unlimited *bool
	var unit statedUnit
	selector, problems, err := r.overrideTarget(
		field{"max", &maximum}, field{"burst", &burst}, field{"unlimited", &unlimited}, unit.field())
	if err != nil {
		return nil, err
	}

	number := func(name string, raw rawValue, limit uint64) uint64 {
		n, _ := strconv.ParseUint(string(raw), 10, 64) // out of range after an error
		if n < 1 || n > limit {
			problems = append(problems, problemf("$."+name, "must be an integer from 1 to %d",
				limit))
		}
		return n
	}
	override := store.Override{Unlimited: unlimited != nil && *unlimited}
	switch {
	case !override.Unlimited:
		override.Max = number("max", maximum, config.MaxQuota)
	case maximum.isSet() || burst.isSet():
		problems = append(problems, problemf("$.unlimited", "cannot be combined with max or burst"))
	default:
		override.Max = quota.Unlimited
	}
	if burst.isSet() {
		override.Burst = uint32(number("burst", burst, quota.MaxBurst))
		selector.name.Bucket = true
	}
	if problems != nil {
		return nil, invalidInput("the override", problems)
	}

	list, err := s.selectedLimits(r, &selector)
	if err != nil {
		return nil, err
	}
	limit, err := oneLimit(list)
	if err != nil {
		return nil, err
	}
	if err := s.checkOverride(r, selector.key, limit, &override); err != nil {
		return nil, err
	}
	limitUnit := s.Control.Units(r.Context()).OfLimit(selector.key, limit)
	if err := unit.check(limitUnit, "this limit", "$.max", int64(override.Max)); err != nil && !override.Unlimited {
		return nil, err
	}

	change, _, err := s.overrideCommand(r, &selector)
	if err != nil {
		return nil, err
	}
	change.Name = limit.Name()
	change.Max = override.Max
	change.Burst = override.Burst
	return s.changeOverride(r, &selector, change, &override)
}

// checkOverride returns an error if a limit cannot have this override.
func (s *server) checkOverride(r *request, key string, limit *quota.Limit, o *store.Override) error {
	switch {
	case !s.isNative(r, key):
		return &Rejection{Message: fmt.Sprintf(
			"individual limits require the native format, but %q is a TOAST document: convert it first",
			key)}
	case len(limit.Regions) > 0:
		return &Rejection{Message: "this limit has regions, which cannot be combined with individual limits: " +
			"give the caller a plan instead"}
	case limit.Meter:
		return &Rejection{Message: "this is a meter, which only counts and has no limit to override"}
	case !limit.IsBucket() || o.Unlimited:
		return nil
	}

	burst := o.Burst
	if burst == 0 {
		burst = limit.Burst
	}
	if fault := config.BucketFault(o.Max, burst, limit.ResetSeconds); fault != "" {
		return &Rejection{Message: "the override is not a valid token bucket: " + fault}
	}
	return nil
}

func (s *server) unsetOverride(r *request) (any, error) {
	selector, problems, err := r.overrideTarget()
	if err != nil {
		return nil, err
	}
	if problems != nil {
		return nil, invalidInput("the override", problems)
	}

	list, err := s.selectedLimits(r, &selector)
	if err != nil {
		return nil, err
	}
	change, counted, err := s.overrideCommand(r, &selector)
	if err != nil {
		return nil, err
	}

	overrides := map[quota.LimitName]store.Override{}
	for _, o := range s.Control.Overrides(r.Context(), selector.key) {
		if o.Caller == counted {
			overrides[o.Name] = o
		}
	}
	list = without(list, func(l quota.Limit) bool { return overrides[l.Name()].Max == 0 })
	if len(list) == 0 {
		return nil, rejection(http.StatusNotFound,
			"this caller has no such individual limit: run tollgate quota %s to list them",
			selector.key)
	}

	limit, err := oneLimit(list)
	if err != nil {
		return nil, err
	}
	change.Name = limit.Name()
	return s.changeOverride(r, &selector, change, new(overrides[change.Name]))
}

// changeOverride applies a change, and responds with the override that it has set or removed.
func (s *server) changeOverride(
	r *request, selector *overrideRequest, change store.OverrideCommand, o *store.Override,
) (any, error) {
	pending, err := s.Control.ChangeOverride(r.Context(), change)
	if err != nil {
		return nil, noConsumer(selector.key, change.Consumer, err)
	}

	o.Name = change.Name
	o.Shown = shownCaller(change.Name.By, selector.caller)
	if change.Prefix != "" {
		o.Consumer = change.Consumer
	}
	unit := s.Control.Units(r.Context()).OfName(selector.key, o.Name)
	return api.ChangedOverride{Override: newOverride(o, unit), Pending: pending}, nil
}
