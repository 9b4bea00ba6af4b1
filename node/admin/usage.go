package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/node/stats"
	"github.com/tollgate/tollgate/proxy/telemetry/reqstats"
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

func (s *server) getUsage(r *request) (any, error) { return s.usageReport(r) }

// usageReport sums the usage that the request's query asks for.
func (s *server) usageReport(r *request) (*api.Usage, error) {
	if domain := r.query["domain"]; domain != "" {
		if err := cmp.Or(r.reach(domain), r.reachConsumer(r.query["caller"])); err != nil {
			return nil, err
		}
	}
	ask, err := r.query.usage(s.Clock(), func() *time.Location { return s.zoneOfQuotas(r, r.query["domain"]) })
	if err != nil {
		return nil, err
	}
	if ask.Caller != "" {
		who, err := s.Control.FindCaller(r.Context(), ask.Owner, ask.Caller)
		if err != nil {
			return nil, err
		}
		if who != nil {
			ask.Caller = who.CounterName(ask.Owner)
		}
	}
	if r.query.is("running") {
		if ask.Running, err = s.Control.RunningUsage(r.Context(), ask.Owner); err != nil {
			return nil, err
		}
		if r.query["from"] != "" && r.query["to"] == "" { // the range ends now, so it must cover the capture
			ask.To = time.UnixMilli(ask.Running.At).In(ask.zone)
		}
	}
	sums, complete, err := s.Control.Usage(r.Context(), ask.Query, ask.by, ask.zone)
	if errors.Is(err, usage.ErrHiddenCaller) {
		return nil, r.foreignCaller(r.query["caller"])
	} else if errors.Is(err, usage.ErrManySums) {
		return nil, invalidInput("the query", []config.Problem{{Path: "?by", Message: err.Error()}})
	} else if err != nil {
		return nil, noSuchAPI(ask.Owner, err)
	}
	out := api.Usage{
		Domain: ask.Owner, From: ask.From, To: ask.To, By: string(ask.by), Incomplete: !complete,
		Columns: ask.Columns.Names(sums.Groups), Running: ask.Running != nil,
		Groups: make([]api.UsageGroup, len(sums.Groups)), Conditions: make([]api.UsageCondition, len(sums.Limits)),
	}
	for i, g := range sums.Groups {
		out.Groups[i] = newUsageGroup(&g)
		out.Provisional = out.Provisional || g.Provisional
		out.Units += g.Units
		out.Lost += g.Lost
		out.Prepaid += g.Prepaid
	}
	for i, c := range sums.Limits {
		out.Conditions[i] = NewUsageLimit(c)
	}
	if len(sums.Others) > 0 && !s.areLive(r, ask.Owner, slices.Concat(sums.Limits, sums.Others)) {
		for _, c := range sums.Others {
			out.Others = append(out.Others, NewUsageLimit(c))
		}
	}
	out.Warnings = s.usageWarnings(r, &ask, &sums)
	addUsageUnits(&out, s.Control.Units(r.Context()), sums.Limits)
	return &out, nil
}

func newUsageGroup(g *usage.Sum) api.UsageGroup {
	out := api.UsageGroup{
		Key: g.Key, Name: g.Name, KeyPrefix: g.APIKey.Prefix, KeyName: g.APIKey.Name,
		Units: g.Units, Lost: g.Lost, Prepaid: g.Prepaid, Provisional: g.Provisional,
	}
	if g.Columns != nil {
		out.Consumer = &api.UsageConsumer{Plan: g.Columns.Plan, Labels: map[string]string{}}
		for _, l := range g.Columns.Labels {
			out.Consumer.Labels[l.Name] = l.Value
		}
	}
	return out
}

// areLive reports whether all these limits are currently deployed in an API or product.
func (s *server) areLive(r *request, key string, list []quota.LimitName) bool {
	e, err := s.Control.API(r.Context(), key)
	return err == nil && !slices.ContainsFunc(list, func(name quota.LimitName) bool {
		return !slices.ContainsFunc(e.Deployed.Limits, func(c quota.Limit) bool { return c.Name() == name })
	})
}

// zoneOfQuotas returns the time zone of the calendar periods for which an API or product records usage. If
// there are no such periods or their zones differ, it returns UTC.
func (s *server) zoneOfQuotas(r *request, key string) *time.Location {
	var recorded []quota.LimitName
	if e, err := s.Control.API(r.Context(), key); err == nil {
		for i := range e.Deployed.Limits {
			if c := &e.Deployed.Limits[i]; c.IsRecorded() {
				recorded = append(recorded, c.Name())
			}
		}
	} else if sums, _, err := s.Control.Usage(r.Context(), usage.Query{Owner: key}, usage.GroupNone, time.UTC); err == nil {
		recorded = sums.Limits // a deleted API may still have records
	}
	name := ""
	for _, c := range recorded {
		switch zone := c.Period.Zone; {
		case c.Period.Unit == quota.NoUnit:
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
func NewUsageLimit(c quota.LimitName) api.UsageCondition {
	out := api.UsageCondition{Endpoint: c.Endpoint, ResetTimeSeconds: c.ResetSeconds, By: string(c.By), Shadow: c.Shadow, Prepaid: c.Prepaid}
	if c.Period.Unit != quota.NoUnit {
		out.Period = &api.Period{Unit: c.Period.Unit.String(), TimeZone: c.Period.Zone}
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
func (q query) usage(now time.Time, zone func() *time.Location) (ask usageQuery, err error) {
	var problems []config.Problem
	bad := func(name, format string, args ...any) {
		problems = append(problems, config.Problem{Path: "?" + name, Message: fmt.Sprintf(format, args...)})
	}
	ask.Owner, ask.Caller = q["domain"], q["caller"]
	if ask.Owner == "" {
		bad("domain", "is missing: must be the name of an API or product")
	}
	if ask.by, err = usage.ParseGroup(q["by"]); err != nil {
		bad("by", "%v", err)
	}
	if ask.Columns, err = usage.ParseColumns(q["columns"]); err != nil {
		bad("columns", "%v", err)
	} else if !ask.Columns.IsZero() && !ask.by.IsPerConsumer() {
		bad("columns", "describes consumers, so the usage must be grouped by consumer or by key")
	}
	if name := q["timeZone"]; name == "" {
		ask.zone = zone()
	} else if ask.zone, err = calendar.Load(name); err != nil {
		bad("timeZone", "unknown time zone %q: use a name such as Asia/Seoul", name)
		ask.zone = time.UTC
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
		ask.Window = usage.Window{ResetSeconds: name.ResetSeconds, Unit: name.Period.Unit}
	}
	month := now.In(ask.zone).Format(monthForm)
	if q["month"] != "" {
		month = q["month"]
		if q["from"] != "" || q["to"] != "" {
			bad("month", "use either month, or from and to")
		}
	}
	first, err := time.ParseInLocation(monthForm, month, ask.zone)
	if err != nil {
		bad("month", "invalid month %q: use the form 2026-12", month)
	}
	ask.From, ask.To = first, first.AddDate(0, 1, 0)
	if q["from"] != "" || q["to"] != "" {
		ask.To = now
	}
	for name, to := range map[string]*time.Time{"from": &ask.From, "to": &ask.To} {
		if q[name] == "" {
			continue
		}
		if *to, err = day(q[name], ask.zone); err != nil {
			bad(name, "invalid time %q: use a date such as 2026-12-24 or a timestamp such as 2026-12-24T09:00:00Z", q[name])
		}
	}
	if problems == nil && !ask.From.Before(ask.To) {
		bad("to", "must be later than from, got %s and %s", ask.To.Format(time.RFC3339), ask.From.Format(time.RFC3339))
	}
	if problems != nil {
		return ask, invalidInput("the query", problems)
	}
	return ask, nil
}

const monthForm = "2006-01"

// day parses either a date, meaning midnight in zone, or an RFC 3339 time.
func day(text string, zone *time.Location) (time.Time, error) {
	if at, err := time.ParseInLocation(time.DateOnly, text, zone); err == nil {
		return at, nil
	}
	return time.Parse(time.RFC3339, text)
}

// Stats is the part of Control that reads request statistics.
type Stats interface {
	// Stats sums an API's statistics across all members, and lists the members that did not respond. The query
	// must have its defaults filled in. Stats may return ErrNotFound, or a Rejection if there are too many
	// points.
	Stats(ctx context.Context, q stats.Query) (points []stats.Point, missing []string, err error)
}

func (s *server) getStats(r *request) (any, error) {
	key, err := r.apiName()
	if err != nil {
		return nil, err
	}
	q, err := r.query.stats(s.Clock())
	if err != nil {
		return nil, err
	}
	q.API = key
	points, missing, err := s.Control.Stats(r.Context(), q)
	if err != nil {
		return nil, noSuchAPI(key, err)
	}
	sum := stats.Sum(points)
	out := api.Stats{Domain: key, From: q.From, To: q.To, Step: q.Step, Missing: missing, Sum: newCallStats(&sum), Points: make([]api.StatsPoint, len(points))}
	if out.Missing == nil {
		out.Missing = []string{}
	}
	for i := range points {
		p := &points[i]
		out.Points[i] = api.StatsPoint{At: p.At, Endpoint: p.Endpoint, CallStats: newCallStats(&p.Counts)}
	}
	return out, nil
}

// stats parses a statistics query and fills in everything but the API name. Empty parameters get their
// defaults.
func (q query) stats(now time.Time) (stats.Query, error) {
	ask := stats.Query{Endpoint: q["endpoint"], From: stats.Unset, To: stats.Unset}
	var problems []config.Problem
	for name, to := range map[string]*int64{"from": &ask.From, "to": &ask.To} {
		if q[name] == "" {
			continue
		}
		at, err := strconv.ParseInt(q[name], 10, 64)
		if err != nil || at < 0 || at > stats.MaxTime {
			problems = append(problems, config.Problem{Path: "?" + name, Message: fmt.Sprintf("must be a Unix time in seconds, from 0 to %d", stats.MaxTime)})
			continue
		}
		*to = at
	}
	switch step := q["step"]; step {
	case "":
	case "60", "600", "86400":
		ask.Step, _ = strconv.ParseInt(step, 10, 64)
	default:
		problems = append(problems, config.Problem{Path: "?step", Message: "must be 60, 600 or 86400 seconds"})
	}
	if problems == nil {
		ask.Complete(now)
		if ask.From >= ask.To {
			problems = []config.Problem{{Path: "?to", Message: fmt.Sprintf("must be later than from, got %d and %d", ask.To, ask.From)}}
		}
	}
	if problems != nil {
		slices.SortFunc(problems, func(a, b config.Problem) int { return strings.Compare(a.Path, b.Path) })
		return ask, invalidInput("the query", problems)
	}
	return ask, nil
}

func newCallStats(c *reqstats.Counts) api.CallStats {
	out := api.CallStats{
		Successes: c.Successes, Failures: c.Failures, ServerErrors: c.ServerErrors, ByGateway: c.ByGateway, Total: c.Total(),
		MeanMillis: millis(c.Mean()), P50Millis: millis(c.Quantile(0.5)), P99Millis: millis(c.Quantile(0.99)),
		BytesOut: c.BytesOut, Refusals: make(map[string]uint64, len(c.Rejections)),
	}
	for _, r := range c.Rejections {
		out.Refusals[strconv.Itoa(int(r.Of))] = r.N
	}
	return out
}

// millis converts d to milliseconds, rounded to three decimals.
func millis(d time.Duration) float64 { return math.Round(float64(d)/1e3) / 1e3 }
