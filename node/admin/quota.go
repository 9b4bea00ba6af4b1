package admin

import (
	"cmp"
	"context"
	"encoding/hex"
	"net/netip"
	"slices"
	"strconv"
	"time"

	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/currency"
	"github.com/tollgate/tollgate/store/config/formats"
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
	if err := r.checkConsumerScope(r.query["caller"]); err != nil {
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
	var named *namedCaller
	if asked {
		kinds := kindsOfKeys(readings, limits)
		if named, err = s.askedCaller(r, key, caller, kinds); err != nil {
			return nil, err
		}
		counters, err := s.callerLimits(r, named, kinds)
		if err != nil {
			return nil, noSuchAPI(key, err)
		}
		out.Conditions = append(out.Conditions, counters...)
	}
	out.InFlight = inFlight(limits, uses, named)
	out.Missing = missing
	out.Overrides = s.listOverrides(r, key, named)

	out.Top, err = s.topCallers(r, key, units)
	if err != nil {
		return nil, err
	}
	return out, nil
}

// topCallers returns the callers that the top parameter asks for, if any.
func (s *server) topCallers(r *request, key string, units *currency.Index) (list []api.Caller, _ error) {
	text, asked := r.query["top"]
	if !asked {
		return nil, nil
	}
	n, err := strconv.Atoi(text)
	if err != nil || n < 1 || n > maxTop {
		return nil, invalidParam("?top", "must be an integer from 1 to 1000")
	}

	top, err := s.Control.Top(r.Context(), key, n, r.query.is("nearest"))
	if err != nil {
		return nil, noSuchAPI(key, err)
	}
	for _, c := range top {
		list = append(list, newCaller(c, units.OfLimit(key, &c.Limit)))
	}
	return list, nil
}

// isNative reports whether the live revision of an API or product is in the native format.
func (s *server) isNative(r *request, key string) bool {
	e, err := s.Control.API(r.Context(), key)
	if err != nil {
		return false
	}
	defer s.beginReread(&e.Deployed)()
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
	caller, err := s.findCaller(r, key, name)
	if err == nil && caller.consumer == nil && slices.Contains(kinds, quota.ByKey) {
		var k catalog.OwnedKey
		k, err = s.findKey(r, key, name)
		caller.consumer, caller.apiKey = k.Consumer, k.Key
	}
	if err == nil && caller.isForeign(kinds) {
		err = r.foreignCaller(name)
	}
	return &caller, err
}

// callerLimits returns a caller's counters, except for those that the token's scope hides. A consumer's include the
// counters of its keys.
func (s *server) callerLimits(r *request, caller *namedCaller, kinds []quota.By) (list []api.Condition, err error) {
	units := s.Control.Units(r.Context())
	readings, err := s.Control.Callers(r.Context(), caller.key, func(by quota.By) []byte {
		value, _ := callerValue(by, caller.counted(by))
		return value
	})
	for _, q := range readings {
		if !caller.isHidden(q.By) && q.By != quota.ByKey {
			name := shownCaller(q.By, caller.shown(q.By))
			list = append(list, caller.condition(q, units.OfLimit(caller.key, &q.Limit), name))
		}
	}
	if err != nil || !slices.Contains(kinds, quota.ByKey) {
		return list, err
	}

	for _, k := range caller.keys() {
		readings, err := s.Control.Callers(r.Context(), caller.key, func(quota.By) []byte { return k.Key.AppendCounterID(nil) })
		if err != nil {
			return nil, err
		}
		for _, q := range readings {
			if q.By == quota.ByKey {
				list = append(list, caller.condition(q, units.OfLimit(caller.key, &q.Limit), k.CallerName(caller.key)))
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
	c.Caller = caller
	c.Callers = nil
	c.Override = q.Override.Max != 0
	switch {
	case !c.Override:
	case q.IsUnlimited(q.Override.Max):
		c.Unlimited = true
		c.WindowMax = nil
		c.Burst = 0
		c.Pool = 0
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
		By:           string(c.By),
		Caller:       c.Value,
		Digest:       hex.EncodeToString(c.Digest[:]),
		Used:         c.Used,
		WindowMax:    c.WindowMax,
		WindowID:     c.Window,
		WindowEndsAt: time.UnixMilli(c.WindowEnds).UTC().Format(timeForm),
		Window:       c.ResetSeconds,
		Unit:         unit,
	}

	if c.Meter {
		out.Meter = true
		out.WindowMax = 0
	} else if c.IsUnlimited(c.WindowMax) {
		out.Unlimited = true
		out.WindowMax = 0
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
		MaxUsageQuota:    q.Max,
		ResetTimeSeconds: q.ResetSeconds,
		Used:             q.Used,
		Leased:           q.Leased,
		Pool:             q.Pool,
		Lost:             q.Lost,
		Unit:             unit,
		By:               string(q.By),
		Shadow:           q.Shadow,
		Reserved:         q.Reserved,
		Shared:           q.Shared,
		SharedUnits:      sharedUnits(&q),
		Target:           q.TargetName(),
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
		out.Phase = &phase
		out.WindowEndsAt = &ends
		out.WindowID = &q.Window
		if q.WindowMax != q.Max {
			out.WindowMax = &q.WindowMax
		}
	}

	if q.IsBucket() {
		out.Burst = q.WindowMax
		out.WindowMax = nil
	}
	if q.Meter {
		out.Meter = true
		out.MaxUsageQuota = 0
		out.WindowMax = nil
		out.Pool = 0
	} else if q.IsUnlimited(q.WindowMax) {
		out.Unlimited = true
		out.WindowMax = nil
		out.Burst = 0
		out.Pool = 0
	}
	return out
}

// Quotas is the part of Control that inspects and changes quota windows. A change returns once all reachable
// members have applied it.
type Quotas interface {
	// Quota returns the current state of a deployed API's limits.
	Quota(ctx context.Context, key string) ([]quota.Reading, error)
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

// inFlight summarizes concurrency limits from all nodes' reports. If only is not nil, each per-caller limit shows
// just that caller.
func inFlight(limits []quota.Limit, uses []slots.Use, only *namedCaller) []api.InFlight {
	list := make([]api.InFlight, len(limits))
	for i, limit := range limits {
		status := api.InFlight{By: string(limit.By), Shadow: limit.Shadow, Max: limit.Max, WaitMillis: limit.Wait}
		if limit.Endpoint != "" {
			status.Endpoint = &limit.Endpoint
		}

		for _, u := range uses {
			if u.Limit != limit.Name() {
				continue
			}
			if only != nil && limit.By != quota.ByAll && !only.holdsSlots(limit.By, u.Caller) {
				continue
			}

			used := api.InUse{Running: u.Running, Waiting: u.Waiting, WaitedSeconds: u.Waited.Seconds()}
			status.Running += used.Running
			status.Waiting += used.Waiting
			status.WaitedSeconds = max(status.WaitedSeconds, used.WaitedSeconds)
			if limit.By != quota.ByAll {
				status.Callers = append(status.Callers, api.PlaceCaller{Caller: u.Caller, Max: u.Max, InUse: used})
			}
		}

		slices.SortFunc(status.Callers, func(a, b api.PlaceCaller) int {
			return cmp.Or(cmp.Compare(b.Running+b.Waiting, a.Running+a.Waiting), cmp.Compare(a.Caller, b.Caller))
		})
		status.Callers = status.Callers[:min(len(status.Callers), maxTop)]
		list[i] = status
	}
	return list
}
