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
	// ChangeOverride sets or removes an override, and returns the members that have not confirmed the change.
	ChangeOverride(ctx context.Context, c store.OverrideCommand) (pending []string, err error)
}

func newOverride(o *store.Override, unit config.Unit) api.Override {
	out := api.Override{Consumer: o.Consumer, Unit: unit, OverrideTarget: api.OverrideTarget{
		Endpoint: o.Name.Endpoint, By: string(o.Name.By), Caller: o.Shown, Window: api.Window(quantity.AdminWindow(o.Name)), Shadow: o.Name.Shadow, Bucket: o.Name.Bucket,
	}}
	out.Unlimited = o.Unlimited
	if !o.Unlimited {
		out.Max, out.Burst = o.Max, o.Burst
	}
	return out
}

// listOverrides returns the overrides that a quota status shows, sorted by caller. If who is not nil, those are the
// overrides of one caller.
func (s *server) listOverrides(r *request, key string, who *namedCaller) (list []api.Override) {
	index, units := s.Control.Units(r.Context()), map[quota.LimitName]config.Unit{}
	for _, o := range s.Control.Overrides(r.Context(), key) {
		if who == nil || who.isCountedAs(o.Name.By, o.Caller) {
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
func (r *request) overrideTarget(more ...field) (rq overrideRequest, problems []config.Problem, err error) {
	if rq.key, err = r.apiName(); err != nil {
		return rq, nil, err
	}
	var endpoint, by, caller *string
	var shadow, bucket *bool
	var window rawValue
	fields := []field{{"endpoint", &endpoint}, {"window", &window}, {"by", &by}, {"shadow", &shadow}, {"bucket", &bucket}, {"caller", &caller}}
	if problems, err = r.command(append(fields, more...)...); err != nil {
		return rq, nil, err
	}
	bad := func(path, message string) { problems = append(problems, config.Problem{Path: path, Message: message}) }
	rq.caller = valueOf(caller)
	rq.name = quota.LimitName{Endpoint: valueOf(endpoint), By: quota.By(valueOf(by)).Stored(), Shadow: shadow != nil && *shadow, Bucket: bucket != nil && *bucket}
	if fault := readWindow([]byte(window), &rq.name); fault != "" && window.isSet() {
		bad("$.window", fault)
	}
	if rq.name.By == quota.ByAll {
		bad("$.by", "is missing: must be what the limit counts by, such as consumer, key or label:team")
	}
	if _, ok := callerValue(rq.name.By, rq.caller); !ok {
		bad("$.caller", "must be an IP address")
	} else if rq.caller == "" || len(rq.caller) > store.MaxCallerBytes {
		bad("$.caller", fmt.Sprintf("must name the caller, in at most %d bytes", store.MaxCallerBytes))
	}
	return rq, problems, nil
}

// selects reports whether the request may mean a limit.
func (rq *overrideRequest) selects(l *quota.Limit) bool {
	want, is := rq.name, l.Name()
	anyWindow := want.ResetSeconds == 0 && want.Period.Unit == quota.NoUnit
	return !l.Prepaid && !l.InFlight && is.By == want.By && is.Endpoint == want.Endpoint && is.Shadow == want.Shadow && (is.Bucket || !want.Bucket) &&
		(anyWindow || is.ResetSeconds == want.ResetSeconds && is.Period.Unit == want.Period.Unit)
}

// selectedLimits returns the live limits that a request may mean, or an error if there are none.
func (s *server) selectedLimits(r *request, rq *overrideRequest) (list []quota.Limit, _ error) {
	e, err := s.Control.API(r.Context(), rq.key)
	if err != nil {
		return nil, noSuchAPI(rq.key, err)
	}
	list = without(e.Deployed.Limits, func(l quota.Limit) bool { return !rq.selects(&l) })
	if len(list) == 0 {
		return nil, notFound("%q has no limit by %s with this route and window: run tollgate quota %[1]s to list them", rq.key, printable(string(rq.name.By)))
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
func (s *server) overrideCommand(r *request, rq *overrideRequest) (c store.OverrideCommand, counted string, _ error) {
	c.LimitOwner = rq.key
	by := rq.name.By
	if by != quota.ByConsumer && by != quota.ByKey {
		value, _ := callerValue(by, rq.caller)
		value, err := s.counterToChange(r, quota.Target{Owner: rq.key, Name: rq.name}, value)
		c.Value = string(value)
		return c, c.Value, err
	}
	if err := r.reachConsumer(rq.caller); err != nil {
		return c, "", err
	}
	if by == quota.ByKey {
		k, err := s.requireKey(r, rq.key, rq.caller)
		if err != nil {
			return c, "", err
		}
		c.Owner, c.Consumer, c.Prefix = k.Consumer.Owner, k.Consumer.ID, k.Key.Prefix
		return c, k.Key.CounterID(), nil
	}
	who, err := s.findCaller(r, rq.key, rq.caller)
	if err != nil {
		return c, "", err
	}
	if who.consumer == nil {
		if err := s.unknownConsumer(r, rq.key, rq.caller); err != nil {
			return c, "", err
		}
		return c, "", notFound("%q has no consumer %q", rq.key, printable(rq.caller))
	}
	c.Owner, c.Consumer = who.consumer.Owner, who.consumer.ID
	return c, who.counted(by), nil
}

func (s *server) setOverride(r *request) (any, error) {
	var most, burst rawValue
	var unlimited *bool
	var unit statedUnit
	rq, problems, err := r.overrideTarget(field{"max", &most}, field{"burst", &burst}, field{"unlimited", &unlimited}, unit.field())
	if err != nil {
		return nil, err
	}
	number := func(name string, raw rawValue, limit uint64) uint64 {
		n, _ := strconv.ParseUint(string(raw), 10, 64) // out of range after an error
		if n < 1 || n > limit {
			problems = append(problems, config.Problem{Path: "$." + name, Message: fmt.Sprintf("must be an integer from 1 to %d", limit)})
		}
		return n
	}
	o := store.Override{Unlimited: unlimited != nil && *unlimited}
	switch {
	case !o.Unlimited:
		o.Max = number("max", most, config.MaxQuota)
	case most.isSet() || burst.isSet():
		problems = append(problems, config.Problem{Path: "$.unlimited", Message: "cannot be combined with max or burst"})
	default:
		o.Max = quota.Unlimited
	}
	if burst.isSet() {
		o.Burst, rq.name.Bucket = uint32(number("burst", burst, quota.MaxBurst)), true
	}
	if problems != nil {
		return nil, invalidInput("the override", problems)
	}
	list, err := s.selectedLimits(r, &rq)
	if err != nil {
		return nil, err
	}
	limit, err := oneLimit(list)
	if err != nil {
		return nil, err
	}
	if err := s.checkOverride(r, rq.key, limit, &o); err != nil {
		return nil, err
	}
	if err := unit.check(s.Control.Units(r.Context()).OfLimit(rq.key, limit), "this limit", "$.max", int64(o.Max)); err != nil && !o.Unlimited {
		return nil, err
	}
	change, _, err := s.overrideCommand(r, &rq)
	if err != nil {
		return nil, err
	}
	change.Name, change.Max, change.Burst = limit.Name(), o.Max, o.Burst
	return s.changeOverride(r, &rq, change, &o)
}

// checkOverride returns an error if a limit cannot have this override.
func (s *server) checkOverride(r *request, key string, limit *quota.Limit, o *store.Override) error {
	switch {
	case !s.isNative(r, key):
		return &Rejection{Message: fmt.Sprintf("individual limits require the native format, but %q is a TOAST document: convert it first", key)}
	case len(limit.Regions) > 0:
		return &Rejection{Message: "this limit has regions, which cannot be combined with individual limits: give the caller a plan instead"}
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
	rq, problems, err := r.overrideTarget()
	if err != nil {
		return nil, err
	}
	if problems != nil {
		return nil, invalidInput("the override", problems)
	}
	list, err := s.selectedLimits(r, &rq)
	if err != nil {
		return nil, err
	}
	change, counted, err := s.overrideCommand(r, &rq)
	if err != nil {
		return nil, err
	}
	own := map[quota.LimitName]store.Override{}
	for _, o := range s.Control.Overrides(r.Context(), rq.key) {
		if o.Caller == counted {
			own[o.Name] = o
		}
	}
	list = without(list, func(l quota.Limit) bool { return own[l.Name()].Max == 0 })
	if len(list) == 0 {
		return nil, rejection(http.StatusNotFound, "this caller has no such individual limit: run tollgate quota %s to list them", rq.key)
	}
	limit, err := oneLimit(list)
	if err != nil {
		return nil, err
	}
	change.Name = limit.Name()
	return s.changeOverride(r, &rq, change, new(own[change.Name]))
}

// changeOverride applies a change, and responds with the override that it has set or removed.
func (s *server) changeOverride(r *request, rq *overrideRequest, change store.OverrideCommand, o *store.Override) (any, error) {
	pending, err := s.Control.ChangeOverride(r.Context(), change)
	if err != nil {
		return nil, noConsumer(rq.key, change.Consumer, err)
	}
	o.Name, o.Shown = change.Name, shownCaller(change.Name.By, rq.caller)
	if change.Prefix != "" {
		o.Consumer = change.Consumer
	}
	return api.ChangedOverride{Override: newOverride(o, s.Control.Units(r.Context()).OfName(rq.key, o.Name)), Pending: pending}, nil
}
