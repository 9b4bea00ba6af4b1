package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/store/calendar"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/usage"
)

// Usage is what the admin API needs of its node to add up usage.
type Usage interface {
	// Usage adds up the records of this node. complete is false while the node copies records from others.
	Usage(ctx context.Context, q usage.Query, by usage.Group, zone *time.Location) (sums usage.Sums, complete bool, err error)
}

func (s *server) getUsage(r *request) (any, error) {
	ask, err := r.query.usage(s.Clock(), func() *time.Location { return s.zoneOfQuotas(r, r.query["domain"]) })
	if err != nil {
		return nil, err
	}
	sums, complete, err := s.Control.Usage(r.Context(), ask.Query, ask.by, ask.zone)
	if errors.Is(err, usage.ErrManySums) {
		return nil, wrong("the query", []catalog.Problem{{Path: "?by", Message: err.Error()}})
	} else if err != nil {
		return nil, noDomain(ask.Domain, err)
	}
	out := api.Usage{
		Domain: ask.Domain, From: ask.From, To: ask.To, By: string(ask.by), Incomplete: !complete,
		Groups: make([]api.UsageGroup, len(sums.Groups)), Conditions: make([]api.UsageCondition, len(sums.Limits)),
	}
	for i, g := range sums.Groups {
		out.Groups[i] = api.UsageGroup{Key: g.Key, Name: g.Name, Units: g.Units, Lost: g.Lost}
		out.Units += g.Units
		out.Lost += g.Lost
	}
	for i, c := range sums.Limits {
		out.Conditions[i] = NewUsageLimit(c)
	}
	if len(sums.Others) > 0 && !s.areLive(r, ask.Domain, slices.Concat(sums.Limits, sums.Others)) {
		for _, c := range sums.Others {
			out.Others = append(out.Others, NewUsageLimit(c))
		}
	}
	out.Warnings = s.usageWarnings(r, &ask, &sums)
	return out, nil
}

// areLive reports whether the live document of a domain or product has all these conditions.
func (s *server) areLive(r *request, key string, list []quota.LimitName) bool {
	e, err := s.Control.Domain(r.Context(), key)
	return err == nil && !slices.ContainsFunc(list, func(name quota.LimitName) bool {
		return !slices.ContainsFunc(e.Deployed.Limits, func(c quota.Limit) bool { return c.Name() == name })
	})
}

// zoneOfQuotas returns the time zone of the calendar periods that a domain or product records. It is UTC if there is
// none, or more than one.
func (s *server) zoneOfQuotas(r *request, key string) *time.Location {
	var recorded []quota.LimitName
	if e, err := s.Control.Domain(r.Context(), key); err == nil {
		for i := range e.Deployed.Limits {
			if c := &e.Deployed.Limits[i]; c.IsRecorded() {
				recorded = append(recorded, c.Name())
			}
		}
	} else if sums, _, err := s.Control.Usage(r.Context(), usage.Query{Domain: key}, usage.GroupNone, time.UTC); err == nil {
		recorded = sums.Limits // a deleted domain has records, too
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
	if err != nil { // the conditions could not have been deployed
		return time.UTC
	}
	return zone
}

// NewUsageLimit returns the name of a condition in the form of the API.
func NewUsageLimit(c quota.LimitName) api.UsageCondition {
	out := api.UsageCondition{Endpoint: c.Endpoint, ResetTimeSeconds: c.ResetSeconds, By: string(c.By), Shadow: c.Shadow}
	if c.Period.Unit != quota.NoUnit {
		out.Period = &api.Period{Unit: c.Period.Unit.String(), TimeZone: c.Period.Zone}
	}
	return out
}

// usageQuery is a question about usage.
type usageQuery struct {
	usage.Query
	by   usage.Group
	zone *time.Location
}

// usage is the question that a query asks. Without a time, it is about this month. zone returns the time zone for a
// query without one: a month in another zone than the quotas' would have the windows of the month after.
func (q query) usage(now time.Time, zone func() *time.Location) (ask usageQuery, err error) {
	var problems []catalog.Problem
	bad := func(name, format string, args ...any) {
		problems = append(problems, catalog.Problem{Path: "?" + name, Message: fmt.Sprintf(format, args...)})
	}
	if ask.Domain, ask.Caller = q["domain"], q["caller"]; ask.Domain == "" {
		bad("domain", "is missing: name a domain or a product")
	}
	if ask.by, err = usage.ParseGroup(q["by"]); err != nil {
		bad("by", "%v", err)
	}
	if name := q["timeZone"]; name == "" {
		ask.zone = zone()
	} else if ask.zone, err = calendar.Load(name); err != nil {
		bad("timeZone", "%q is no time zone: use a name such as Asia/Seoul", name)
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
			bad("month", "give either month, or from and to")
		}
	}
	first, err := time.ParseInLocation(monthForm, month, ask.zone)
	if err != nil {
		bad("month", "%q is no month: use the form 2026-12", month)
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
			bad(name, "%q is no time: use a day such as 2026-12-24, or a time such as 2026-12-24T09:00:00Z", q[name])
		}
	}
	if problems == nil && !ask.From.Before(ask.To) {
		bad("to", "must be later than from: they are %s and %s", ask.To.Format(time.RFC3339), ask.From.Format(time.RFC3339))
	}
	if problems != nil {
		return ask, wrong("the query", problems)
	}
	return ask, nil
}

const monthForm = "2006-01"

// day reads a day, which begins at midnight, or a time.
func day(text string, zone *time.Location) (time.Time, error) {
	if at, err := time.ParseInLocation(time.DateOnly, text, zone); err == nil {
		return at, nil
	}
	return time.Parse(time.RFC3339, text)
}
