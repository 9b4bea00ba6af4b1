package admin

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/store/calendar"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/usage"
)

// Usage is the part of Control that sums usage records.
type Usage interface {
	// Usage sums this node's records. The complete result is false while the node is still copying records from
	// other nodes.
	Usage(ctx context.Context, q usage.Query, by usage.Group, zone *time.Location) (sums usage.Sums, complete bool, err error)
	// RunningUsage captures the usage of an API or product that has no records yet, including all completed requests.
	RunningUsage(ctx context.Context, key string) (*usage.Running, error)
}

// reportTimeout allows for summing tens of millions of records.
const reportTimeout = time.Minute

// ErrSlowReport means that a usage report was stopped, because it timed out or its client left (HTTP 503).
var ErrSlowReport error = rejection(http.StatusServiceUnavailable,
	"the usage report took too long on this node; try again, or choose a shorter time range")

func (s *server) getUsage(r *request) (any, error) { return s.usageReport(r) }

// usageReport sums the usage that the request's query asks for.
func (s *server) usageReport(r *request) (*api.Usage, error) {
	if owner := r.query["domain"]; owner != "" {
		if err := cmp.Or(r.checkScope(owner), r.checkConsumerScope(r.query["caller"])); err != nil {
			return nil, err
		}
	}

	parsed, err := r.query.usage(s.Clock(), func() *time.Location { return s.zoneOfQuotas(r, r.query["domain"]) })
	if err != nil {
		return nil, err
	}

	if parsed.Caller != "" {
		consumer, err := s.Control.FindCaller(r.Context(), parsed.Owner, parsed.Caller)
		if err != nil {
			return nil, err
		}
		if consumer != nil {
			parsed.Caller = consumer.CounterName(parsed.Owner)
		}
	}
	if r.query.is("running") {
		if parsed.Running, err = s.Control.RunningUsage(r.Context(), parsed.Owner); err != nil {
			return nil, err
		}
		if r.query["from"] != "" && r.query["to"] == "" { // the range ends now, so it must cover the capture
			parsed.To = time.UnixMilli(parsed.Running.At).In(parsed.zone)
		}
	}

	sums, complete, err := s.Control.Usage(r.Context(), parsed.Query, parsed.by, parsed.zone)
	if errors.Is(err, usage.ErrHiddenCaller) {
		return nil, r.foreignCaller(r.query["caller"])
	} else if errors.Is(err, usage.ErrManySums) {
		return nil, invalidInput("the query", []config.Problem{{Path: "?by", Message: err.Error()}})
	} else if err != nil {
		return nil, noSuchAPI(parsed.Owner, err)
	}

	out := api.Usage{
		Domain:     parsed.Owner,
		From:       parsed.From,
		To:         parsed.To,
		By:         string(parsed.by),
		Incomplete: !complete,
		Columns:    parsed.Columns.Names(sums.Groups),
		Running:    parsed.Running != nil,
		Groups:     make([]api.UsageGroup, len(sums.Groups)),
		Conditions: make([]api.UsageCondition, len(sums.Limits)),
	}
	for i, g := range sums.Groups {
		out.Groups[i] = newUsageGroup(&g)
		out.Provisional = out.Provisional || g.Provisional
		out.Units += g.Units
		out.Lost += g.Lost
		out.Prepaid += g.Prepaid
	}
	for i, name := range sums.Limits {
		out.Conditions[i] = NewUsageLimit(name)
	}
	if len(sums.Others) > 0 && !s.areLive(r, parsed.Owner, slices.Concat(sums.Limits, sums.Others)) {
		for _, name := range sums.Others {
			out.Others = append(out.Others, NewUsageLimit(name))
		}
	}

	out.Warnings = s.usageWarnings(r, &parsed, &sums)
	addUsageUnits(&out, s.Control.Units(r.Context()), sums.Limits)
	if r.Context().Err() != nil { // some warnings may be missing
		return nil, ErrSlowReport
	}
	return &out, nil
}

// noLabels is read-only, and shared by up to a million groups.
var noLabels = map[string]string{}

func newUsageGroup(g *usage.Sum) api.UsageGroup {
	out := api.UsageGroup{
		Key:         g.Key,
		Name:        g.Name,
		KeyPrefix:   g.APIKey.Prefix,
		KeyName:     g.APIKey.Name,
		Units:       g.Units,
		Lost:        g.Lost,
		Prepaid:     g.Prepaid,
		Provisional: g.Provisional,
	}
	if g.Columns != nil {
		out.Consumer = &api.UsageConsumer{Plan: g.Columns.Plan, Labels: noLabels}
		if len(g.Columns.Labels) > 0 {
			out.Consumer.Labels = map[string]string{}
		}
		for _, l := range g.Columns.Labels {
			out.Consumer.Labels[l.Name] = l.Value
		}
	}
	return out
}

// areLive reports whether all these limits are currently deployed in an API or product.
func (s *server) areLive(r *request, key string, list []quota.LimitName) bool {
	e, err := s.Control.API(r.Context(), key)
	if err != nil {
		return false
	}

	for _, name := range list {
		if !slices.ContainsFunc(e.Deployed.Limits, func(l quota.Limit) bool { return l.Name() == name }) {
			return false
		}
	}
	return true
}

// zoneOfQuotas returns the time zone of the calendar periods for which an API or product records usage. If
// there are no such periods or their zones differ, it returns UTC.
func (s *server) zoneOfQuotas(r *request, key string) *time.Location {
	var recorded []quota.LimitName
	if e, err := s.Control.API(r.Context(), key); err == nil {
		for i := range e.Deployed.Limits {
			if limit := &e.Deployed.Limits[i]; limit.IsRecorded() {
				recorded = append(recorded, limit.Name())
			}
		}
	} else if sums, _, err := s.Control.Usage(r.Context(), usage.Query{Owner: key}, usage.GroupNone, time.UTC); err == nil {
		recorded = sums.Limits // a deleted API may still have records
	}

	name := ""
	for _, limit := range recorded {
		switch zone := limit.Period.Zone; {
		case limit.Period.Unit == quota.NoUnit:
		case name == "":
			name = zone
		case name != zone:
			return time.UTC
		}
	}

	zone, err := calendar.Load(cmp.Or(name, "UTC"))
	if err != nil { // cannot happen: zones are validated before a deploy
		return time.UTC
	}
	return zone
}

// NewUsageLimit converts a limit's name to its wire format.
func NewUsageLimit(name quota.LimitName) api.UsageCondition {
	out := api.UsageCondition{
		Endpoint:         name.Endpoint,
		ResetTimeSeconds: name.ResetSeconds,
		By:               string(name.By),
		Shadow:           name.Shadow,
		Prepaid:          name.Prepaid,
	}
	if name.Period.Unit != quota.NoUnit {
		out.Period = &api.Period{Unit: name.Period.Unit.String(), TimeZone: name.Period.Zone}
	}
	return out
}

// usageQuery is a parsed usage query.
type usageQuery struct {
	usage.Query
	by   usage.Group
	zone *time.Location
}

// usage parses a usage query, which defaults to the current month. The zone function supplies the default time
// zone. That should be the zone that the quotas use, or a query for one month could include windows from the
// next.
func (q query) usage(now time.Time, zone func() *time.Location) (parsed usageQuery, err error) {
	var problems []config.Problem
	bad := func(name, format string, args ...any) {
		problems = append(problems, problemf("?"+name, format, args...))
	}

	parsed.Owner = q["domain"]
	parsed.Caller = q["caller"]
	if parsed.Owner == "" {
		bad("domain", "is missing: must be the name of an API or product")
	}
	if parsed.by, err = usage.ParseGroup(q["by"]); err != nil {
		bad("by", "%v", err)
	}
	if parsed.Columns, err = usage.ParseColumns(q["columns"]); err != nil {
		bad("columns", "%v", err)
	} else if !parsed.Columns.IsZero() && !parsed.by.IsPerConsumer() {
		bad("columns", "describes consumers, so the usage must be grouped by consumer or by key")
	}

	if name := q["timeZone"]; name == "" {
		parsed.zone = zone()
	} else if parsed.zone, err = calendar.Load(name); err != nil {
		bad("timeZone", "unknown time zone %q: use a name such as Asia/Seoul", name)
		parsed.zone = time.UTC
	}

	if text := q["window"]; text != "" {
		raw := text
		if _, err := strconv.ParseUint(text, 10, 32); err != nil {
			raw = strconv.Quote(text)
		}
		var name quota.LimitName
		if fault := readWindow([]byte(raw), &name); fault != "" {
			bad("window", "%s", fault)
		}
		parsed.Window = usage.Window{ResetSeconds: name.ResetSeconds, Unit: name.Period.Unit}
	}

	month := now.In(parsed.zone).Format(monthForm)
	if q["month"] != "" {
		month = q["month"]
		if q["from"] != "" || q["to"] != "" {
			bad("month", "use either month, or from and to")
		}
	}
	first, err := time.ParseInLocation(monthForm, month, parsed.zone)
	if err != nil {
		bad("month", "invalid month %q: use the form 2026-12", month)
	}

	parsed.From = first
	parsed.To = first.AddDate(0, 1, 0)
	if q["from"] != "" || q["to"] != "" {
		parsed.To = now
	}
	for name, to := range map[string]*time.Time{"from": &parsed.From, "to": &parsed.To} {
		if q[name] == "" {
			continue
		}
		if *to, err = parseDateOrTime(q[name], parsed.zone); err != nil {
			bad(name, "invalid time %q: use a date such as 2026-12-24 or a timestamp such as 2026-12-24T09:00:00Z", q[name])
		}
	}

	if problems == nil && !parsed.From.Before(parsed.To) {
		bad("to", "must be later than from, got %s and %s", parsed.To.Format(time.RFC3339), parsed.From.Format(time.RFC3339))
	}
	if problems != nil {
		return parsed, invalidInput("the query", problems)
	}
	return parsed, nil
}

const monthForm = "2006-01"

// parseDateOrTime parses either a date, meaning midnight in zone, or an RFC 3339 time.
func parseDateOrTime(text string, zone *time.Location) (time.Time, error) {
	if at, err := time.ParseInLocation(time.DateOnly, text, zone); err == nil {
		return at, nil
	}
	return time.Parse(time.RFC3339, text)
}
