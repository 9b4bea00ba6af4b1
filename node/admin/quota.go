package admin

import (
	"cmp"
	"context"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/formats"
	"github.com/tollgate/tollgate/store/errclass"
	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/slots"
)

// timeForm is RFC 3339 with exactly three fractional digits.
const timeForm = "2006-01-02T15:04:05.000Z07:00"

func (s *server) getQuota(r *request) (any, error) {
	key, err := r.apiName()
	if err != nil {
		return nil, err
	}
	if err := r.reachConsumer(r.query["caller"]); err != nil {
		return nil, err
	}
	readings, err := s.Control.Quota(r.Context(), key)
	if err != nil {
		return nil, noSuchAPI(key, err)
	}
	out := api.Quota{Region: s.Control.Self().Region, Conditions: make([]api.Condition, 0, len(readings))}
	out.Native = s.isNative(r, key)
	units := s.Control.Units(r.Context())
	out.Losses = s.listLosses(r, key, readings)
	caller, asked := r.query["caller"]
	out.HasPrepaidLosses = !asked && s.Control.HasPrepaidLosses(key)
	for _, q := range readings {
		if q.TakesMaxFromRequest() && q.Callers == 0 {
			continue
		}
		if !asked || q.By == quota.ByAll {
			c := newLimit(q, units.OfLimit(key, &q.Limit))
			if r.query.is("holders") {
				c.Holders = holdersOf(q)
			}
			out.Conditions = append(out.Conditions, c)
		}
	}
	limits, uses, missing := s.Control.InFlight(r.Context(), key)
	var who *namedCaller
	if asked {
		kinds := kindsOfKeys(readings, limits)
		if who, err = s.askedCaller(r, key, caller, kinds); err != nil {
			return nil, err
		}
		own, err := s.callerLimits(r, who, kinds)
		if err != nil {
			return nil, noSuchAPI(key, err)
		}
		out.Conditions = append(out.Conditions, own...)
	}
	out.InFlight, out.Missing, out.Overrides = inFlight(limits, uses, who), missing, s.listOverrides(r, key, who)
	if text, asked := r.query["top"]; asked {
		n, err := strconv.Atoi(text)
		if err != nil || n < 1 || n > maxTop {
			return nil, invalidInput("the query", []config.Problem{{Path: "?top", Message: "must be an integer from 1 to 1000"}})
		}
		top, err := s.Control.Top(r.Context(), key, n, r.query.is("nearest"))
		if err != nil {
			return nil, noSuchAPI(key, err)
		}
		for _, c := range top {
			out.Top = append(out.Top, newCaller(c, units.OfLimit(key, &c.Limit)))
		}
	}
	return out, nil
}

// isNative reports whether the live revision of an API or product is in the native format.
func (s *server) isNative(r *request, key string) bool {
	e, err := s.Control.API(r.Context(), key)
	if err != nil {
		return false
	}
	stored, err := e.Deployed.JSON()
	return err == nil && formats.IsNative(stored)
}

// maxTop is the maximum number of callers listed per limit.
const maxTop = 1000

// kindsOfKeys lists what an API's quotas and concurrency limits are keyed by.
func kindsOfKeys(quotas []quota.Reading, concurrency []quota.Limit) (kinds []quota.By) {
	for i := range quotas {
		kinds = append(kinds, quotas[i].By)
	}
	for i := range concurrency {
		kinds = append(kinds, concurrency[i].By)
	}
	return kinds
}

// askedCaller resolves the caller parameter, given what the API's limits are keyed by.
func (s *server) askedCaller(r *request, key, name string, kinds []quota.By) (*namedCaller, error) {
	who, err := s.findCaller(r, key, name)
	if err == nil && who.consumer == nil && slices.Contains(kinds, quota.ByKey) {
		var k catalog.OwnedKey
		k, err = s.findKey(r, key, name)
		who.consumer, who.apiKey = k.Consumer, k.Key
	}
	if err == nil && who.isForeign(kinds) {
		err = r.foreignCaller(name)
	}
	return &who, err
}

// callerLimits returns a caller's counters, except for those that the token's scope hides. A consumer's include the
// counters of its keys.
func (s *server) callerLimits(r *request, who *namedCaller, kinds []quota.By) (list []api.Condition, err error) {
	units := s.Control.Units(r.Context())
	readings, err := s.Control.Callers(r.Context(), who.key, func(by quota.By) []byte {
		value, _ := callerValue(by, who.counted(by))
		return value
	})
	for _, q := range readings {
		if !who.isHidden(q.By) && q.By != quota.ByKey {
			list = append(list, who.condition(q, units.OfLimit(who.key, &q.Limit), shownCaller(q.By, who.shown(q.By))))
		}
	}
	if err != nil || !slices.Contains(kinds, quota.ByKey) {
		return list, err
	}
	for _, k := range who.keys() {
		readings, err := s.Control.Callers(r.Context(), who.key, func(quota.By) []byte { return k.Key.AppendCounterID(nil) })
		if err != nil {
			return nil, err
		}
		for _, q := range readings {
			if q.By == quota.ByKey {
				list = append(list, who.condition(q, units.OfLimit(who.key, &q.Limit), k.CallerName(who.key)))
			}
		}
	}
	return list, nil
}

// plan returns the caller's plan under a limit. It returns false if only a request can reveal it.
func (c *namedCaller) plan(limit *quota.Limit) (plan string, known bool) {
	switch {
	case len(limit.Plans) == 0:
		return "", true
	case limit.PlanClaim != "" || c.consumer == nil:
		return "", false
	case c.consumer.Owner != c.key && c.consumer.Former != c.key: // its plan belongs to a product
		return "", true
	}
	return c.consumer.Plan, true
}

// condition converts the reading of one of the caller's counters, as its next request will find it.
func (c *namedCaller) condition(q quota.Reading, unit config.Unit, name string) api.Condition {
	plan, known := c.plan(&q.Limit)
	if !known {
		return callerLimit(q, unit, name)
	}

	rest := q.For(plan)
	if q.Phase == quota.Exhausted && rest.Left > 0 {
		q.Phase = quota.Strict
	}
	q.WindowMax = rest.Max
	q.Used = rest.Used
	q.Pool = rest.Unleased()

	out := callerLimit(q, unit, name)
	if !rest.Unlimited && !q.IsBucket() && rest.Max != q.Max { // even if no window is open yet
		out.WindowMax = &rest.Max
	}
	return out
}

// callerLimit converts the reading of one caller's counter.
func callerLimit(q quota.Reading, unit config.Unit, caller string) api.Condition {
	c := newLimit(q, unit)
	c.Caller, c.Callers, c.Override = caller, nil, q.Override.Max != 0
	switch {
	case !c.Override:
	case q.IsUnlimited(q.Override.Max):
		c.Unlimited, c.WindowMax, c.Burst, c.Pool = true, nil, 0, 0
	case q.IsBucket():
		c.WindowMax = &q.Override.Max
	default:
		c.WindowMax = &q.WindowMax
	}
	return c
}

// shownCaller masks a caller that is a header value, because it may be a credential.
func shownCaller(by quota.By, caller string) string {
	if _, header := by.Header(); header {
		return config.SecretPlaceholder
	}
	return caller
}

func newCaller(c quota.CallerReading, unit config.Unit) api.Caller {
	out := api.Caller{
		By: string(c.By), Caller: c.Value, Digest: hex.EncodeToString(c.Digest[:]), Used: c.Used, WindowMax: c.WindowMax, WindowID: c.Window,
		WindowEndsAt: time.UnixMilli(c.WindowEnds).UTC().Format(timeForm), Window: c.ResetSeconds, Unit: unit,
	}
	if c.Meter {
		out.Meter, out.WindowMax = true, 0
	} else if c.IsUnlimited(c.WindowMax) {
		out.Unlimited, out.WindowMax = true, 0
	}
	if c.Period.Unit != quota.NoUnit {
		out.Window = c.Period.Unit.String()
	}
	if c.Endpoint != "" {
		out.Endpoint = &c.Endpoint
	}
	return out
}

// holdersOf returns the leased units per node. A restarted node may have leases from both before and after the
// restart.
func holdersOf(q quota.Reading) map[string]uint64 {
	held := map[string]uint64{}
	for _, h := range q.Holders {
		held[h.Node] += h.Units
	}
	return held
}

func newLimit(q quota.Reading, unit config.Unit) api.Condition {
	q = q.WithAbandonedAsLost()
	out := api.Condition{
		MaxUsageQuota: q.Max, ResetTimeSeconds: q.ResetSeconds, Used: q.Used, Leased: q.Leased, Pool: q.Pool, Lost: q.Lost, Unit: unit,
		By: string(q.By), Shadow: q.Shadow, Reserved: q.Reserved, Shared: q.Shared, SharedUnits: sharedUnits(&q), Target: q.TargetName(),
	}
	if q.Endpoint != "" {
		out.Endpoint = &q.Endpoint
	}
	if q.Period.Unit != quota.NoUnit {
		out.Period = &api.Period{Unit: q.Period.Unit.String(), TimeZone: q.Period.Zone}
	}
	if q.By != quota.ByAll {
		out.Callers = &q.Callers
	}
	if q.WindowEnds != 0 {
		ends := time.UnixMilli(q.WindowEnds).UTC().Format(timeForm)
		phase := q.Phase.String()
		out.Phase, out.WindowEndsAt, out.WindowID = &phase, &ends, &q.Window
		if q.WindowMax != q.Max {
			out.WindowMax = &q.WindowMax
		}
	}
	if q.IsBucket() {
		out.Burst, out.WindowMax = q.WindowMax, nil
	}
	if q.Meter {
		out.Meter, out.MaxUsageQuota, out.WindowMax, out.Pool = true, 0, nil, 0
	} else if q.IsUnlimited(q.WindowMax) {
		out.Unlimited, out.WindowMax, out.Burst, out.Pool = true, nil, 0, 0
	}
	return out
}

// Quotas is the part of Control that inspects and changes quota windows. A change returns once all reachable
// members have applied it.
type Quotas interface {
	// Callers returns one caller's counter for each of an API's per-caller limits. The value function
	// identifies the caller: it returns the caller's value for a given kind of key, or nil if there is no such
	// value.
	Callers(ctx context.Context, key string, value func(quota.By) []byte) ([]quota.Reading, error)
	// Top returns up to n callers for each per-caller limit. It picks the callers that have used the most or,
	// if nearest is set, the ones with the smallest fraction left.
	Top(ctx context.Context, key string, n int, nearest bool) ([]quota.CallerReading, error)
	// InFlight returns the deployed concurrency limits and their usage across all members. The missing result
	// lists the members that did not respond.
	InFlight(ctx context.Context, key string) (limits []quota.Limit, uses []slots.Use, missing []string)
	// LabelValues returns the values of a label among an API's own consumers and the visible products' consumers. If no
	// other product includes the API, it returns only all.
	LabelValues(key, label string, visible func(product string) bool) (values map[string]bool, all bool)
	// SharesLabelValue reports whether a label value also belongs to a consumer of a product that includes the API but
	// is not visible.
	SharesLabelValue(key, label, value string, visible func(product string) bool) bool
	// FindCaller returns the consumer that a caller's name refers to, or nil. The name is an ID or PRODUCT/ID.
	FindCaller(ctx context.Context, key, name string) (*catalog.Consumer, error)
	// ResetQuota ends the current window, and AdjustQuota adds to that window's limit. The value argument
	// identifies the caller, and is nil unless the limit is per caller. Both methods can return
	// quota.ErrNoLimit, quota.ErrWindow and the usual write errors.
	ResetQuota(ctx context.Context, t quota.Target, value []byte) error
	AdjustQuota(ctx context.Context, t quota.Target, value []byte, add int64) error
}

// callerValue converts a caller to the form in which limits count it. It returns false if the caller is invalid
// for the given kind of key.
func callerValue(by quota.By, caller string) (value []byte, ok bool) {
	if by != quota.ByIP {
		return []byte(caller), true
	}
	addr, err := netip.ParseAddr(caller)
	if err != nil {
		return nil, false
	}
	return quota.AddressValue(addr), true
}

// target parses the body of a reset or an adjustment.
func (r *request) target(more ...field) (t quota.Target, value []byte, problems []config.Problem, err error) {
	if t.Owner, err = r.apiName(); err != nil {
		return t, nil, nil, err
	}
	var endpoint, target, by, caller *string
	var shadow, bucket *bool
	var window, windowID json.RawMessage
	fields := append([]field{
		{"endpoint", &endpoint}, {"target", &target}, {"window", (*rawValue)(&window)}, {"by", &by}, {"shadow", &shadow}, {"bucket", &bucket}, {"caller", &caller}, {"windowId", (*rawValue)(&windowID)},
	}, more...)
	if problems, err = r.command(fields...); err != nil {
		return t, nil, nil, err
	}
	bad := func(path, message string) { problems = append(problems, config.Problem{Path: path, Message: message}) }
	switch {
	case endpoint != nil && target != nil:
		bad("$.target", "cannot be combined with a route, because a spending cap covers all of them")
	case endpoint != nil:
		t.Name.Endpoint = *endpoint
	case target != nil:
		t.Name.Endpoint = quota.TargetEndpoint(*target)
	}
	if by != nil {
		t.Name.By = quota.By(*by).Stored()
	}
	if t.Name.By == quota.ByConsumer || t.Name.By == quota.ByKey {
		if err := r.reachConsumer(valueOf(caller)); err != nil {
			return t, nil, nil, err
		}
	}
	t.Name.Shadow, t.Name.Bucket = shadow != nil && *shadow, bucket != nil && *bucket
	if fault := readWindow(window, &t.Name); fault != "" {
		bad("$.window", fault)
	}
	if len(windowID) > 0 && string(windowID) != "null" {
		if t.Window, err = strconv.ParseInt(string(windowID), 10, 64); err != nil || t.Window < 1 {
			bad("$.windowId", "must be an integer: the windowId from the quota status")
		}
	}
	switch {
	case t.Name.By == quota.ByAll && caller != nil:
		bad("$.caller", "requires by: a limit without it is shared by all callers")
	case t.Name.By != quota.ByAll && caller == nil:
		bad("$.caller", "is missing: must be the caller whose window to change")
	case caller != nil:
		var ok bool
		if value, ok = callerValue(t.Name.By, *caller); !ok {
			bad("$.caller", "must be an IP address")
		}
	}
	return t, value, problems, nil
}

// readWindow parses a window, given as either resetTimeSeconds or a period unit.
func readWindow(raw json.RawMessage, name *quota.LimitName) (fault string) {
	const want = "must be the limit's window in seconds, or its calendar unit"
	if len(raw) == 0 || string(raw) == "null" {
		return "is missing: " + want
	}
	var unit string
	if json.Unmarshal(raw, &unit) == nil {
		var ok bool
		if name.Period.Unit, ok = quota.ParseUnit(unit); !ok {
			return want
		}
		return ""
	}
	seconds, err := strconv.ParseUint(string(raw), 10, 32)
	if err != nil || seconds == 0 {
		return want
	}
	name.ResetSeconds = uint32(seconds)
	return ""
}

func (s *server) resetQuota(r *request) (any, error) {
	t, value, problems, err := r.target()
	if err != nil {
		return nil, err
	}
	if problems != nil {
		return nil, invalidInput("the reset request", problems)
	}
	counter, err := s.counterToChange(r, t, value)
	if err != nil {
		return nil, err
	}
	if err := s.Control.ResetQuota(r.Context(), t, counter); err != nil {
		return nil, s.windowError(r, t, value, err)
	}
	return api.QuotaChanged{Key: t.Owner, Reset: true}, nil
}

func (s *server) adjustQuota(r *request) (any, error) {
	var add json.RawMessage
	var unit statedUnit
	t, value, problems, err := r.target(field{"add", (*rawValue)(&add)}, unit.field())
	if err != nil {
		return nil, err
	}
	n, err := strconv.ParseInt(string(add), 10, 64)
	if err != nil || n == 0 || n > config.MaxQuota || n < -config.MaxQuota {
		problems = append(problems, config.Problem{Path: "$.add", Message: "must be the amount to add to the limit: a non-zero integer from -1000000000000 to 1000000000000"})
	}
	if problems != nil {
		return nil, invalidInput("the adjust request", problems)
	}
	if err := s.checkAdjustmentUnit(r, unit, t, n); err != nil {
		return nil, err
	}
	counter, err := s.counterToChange(r, t, value)
	if err != nil {
		return nil, err
	}
	if err := s.Control.AdjustQuota(r.Context(), t, counter, n); err != nil {
		return nil, s.windowError(r, t, value, err)
	}
	return api.QuotaChanged{Key: t.Owner, Added: n}, nil
}

func noLimit(key string, err error) error {
	if errors.Is(err, quota.ErrNoLimit) {
		return notFound("API %q has no quota with this route, window, by and shadow", key)
	}
	return noSuchAPI(key, err)
}

// windowError explains why a reset or an adjustment failed. The state machine only knows digests of callers, so it
// cannot distinguish a mistyped consumer from one that has not sent a request yet.
func (s *server) windowError(r *request, t quota.Target, caller []byte, err error) error {
	if errors.Is(err, quota.ErrNoLimit) && s.isNative(r, t.Owner) {
		if target := quota.TargetOf(t.Name.Endpoint); target != "" {
			return notFound("%q has no spending cap on the target %q with this window: run tollgate quota %[1]s to list them", t.Owner, printable(target))
		}
		return notFound("%q has no limit with this route, window, by and shadow: run tollgate quota %s to list them", t.Owner, t.Owner)
	}
	// The error may come from the leader, in which case only its class and text are left.
	var rejected *Rejection
	if !errors.As(err, &rejected) || rejected.Class != errclass.StaleWindow {
		return noLimit(t.Owner, err)
	}
	subject := "this quota"
	switch _, isLabel := t.Name.By.Label(); {
	case t.Name.By == quota.ByConsumer:
		if err := s.unknownConsumer(r, t.Owner, string(caller)); err != nil {
			return err
		}
		subject = fmt.Sprintf("the consumer %q", printable(string(caller)))
	case isLabel:
		subject = fmt.Sprintf("the value %q of %s", printable(string(caller)), t.Name.By)
	case t.Name.By != quota.ByAll: // a header value may be a credential
		subject = "this caller"
	}
	if t.Window != 0 {
		return rejection(http.StatusConflict, "window %d is not the current window of %s: run tollgate quota --json to get the current ID", t.Window, subject)
	}
	return rejection(http.StatusConflict, "%s has no current window, so nothing was changed: a window opens with the first request that it counts", subject)
}

// unknownConsumer returns an error if the quotas of an API or product have no consumer with this name. It
// returns nil if the consumer exists, or if that cannot be determined.
func (s *server) unknownConsumer(r *request, key, name string) error {
	owner, id, qualified := strings.Cut(name, "/")
	if !qualified {
		owner, id = key, name
	}
	if _, err := s.Control.Consumer(r.Context(), owner, id); !errors.Is(err, catalog.ErrNoConsumer) && !errors.Is(err, ErrNotFound) {
		return nil
	}
	all, err := s.Control.APIs(r.Context())
	if err != nil {
		return nil
	}
	hint := fmt.Sprintf("run tollgate consumers %s to list them", printable(owner))
	for _, d := range all {
		if qualified || d.Offer == nil || !d.Offer.Takes(key) {
			continue
		}
		if c, err := s.Control.Consumer(r.Context(), d.Key, id); err == nil && c.Former == key {
			return nil // a consumer that has moved keeps its name
		} else if err == nil {
			hint = fmt.Sprintf("for the consumer of the product %q, use the caller %s/%s", d.Key, d.Key, id)
		}
	}
	return notFound("%q has no consumer %q: %s", printable(owner), printable(id), hint)
}

// inFlight summarizes concurrency limits from all nodes' reports. If only is not nil, each per-caller limit shows
// just that caller.
func inFlight(limits []quota.Limit, uses []slots.Use, only *namedCaller) []api.InFlight {
	list := make([]api.InFlight, len(limits))
	for i, c := range limits {
		l := api.InFlight{By: string(c.By), Shadow: c.Shadow, Max: c.Max, WaitMillis: c.Wait}
		if c.Endpoint != "" {
			l.Endpoint = &c.Endpoint
		}
		for _, u := range uses {
			if u.Limit != c.Name() || only != nil && c.By != quota.ByAll && !only.holdsSlots(c.By, u.Caller) {
				continue
			}
			used := api.InUse{Running: u.Running, Waiting: u.Waiting, WaitedSeconds: u.Waited.Seconds()}
			l.Running, l.Waiting, l.WaitedSeconds = l.Running+used.Running, l.Waiting+used.Waiting, max(l.WaitedSeconds, used.WaitedSeconds)
			if c.By != quota.ByAll {
				l.Callers = append(l.Callers, api.PlaceCaller{Caller: u.Caller, Max: u.Max, InUse: used})
			}
		}
		slices.SortFunc(l.Callers, func(a, b api.PlaceCaller) int {
			return cmp.Or(cmp.Compare(b.Running+b.Waiting, a.Running+a.Waiting), cmp.Compare(a.Caller, b.Caller))
		})
		l.Callers = l.Callers[:min(len(l.Callers), maxTop)]
		list[i] = l
	}
	return list
}
