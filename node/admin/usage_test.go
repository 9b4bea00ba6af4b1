package admin

import (
	"errors"
	"testing"
	"time"

	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/store/quota"
)

// TestUsageQuery: people name months and days, and get the windows that begin in them.
func TestUsageQuery(t *testing.T) {
	t.Parallel()
	now := time.Date(2026, 12, 22, 20, 0, 0, 0, time.UTC)
	for name, c := range map[string]struct {
		query    query
		from, to string // or the path of the problem, if to is empty
	}{
		"this month":       {query{"domain": "a"}, "2026-12-01T00:00:00Z", "2027-01-01T00:00:00Z"},
		"in Seoul":         {query{"domain": "a", "month": "2026-11", "timeZone": "Asia/Seoul"}, "2026-11-01T00:00:00+09:00", "2026-12-01T00:00:00+09:00"},
		"from a day":       {query{"domain": "a", "from": "2026-12-20"}, "2026-12-20T00:00:00Z", "2026-12-22T20:00:00Z"},
		"between times":    {query{"domain": "a", "from": "2026-12-20T09:00:00Z", "to": "2026-12-21"}, "2026-12-20T09:00:00Z", "2026-12-21T00:00:00Z"},
		"no domain":        {query{}, "?domain", ""},
		"a strange month":  {query{"domain": "a", "month": "December"}, "?month", ""},
		"month and day":    {query{"domain": "a", "month": "2026-12", "from": "2026-12-20"}, "?month", ""},
		"backwards":        {query{"domain": "a", "from": "2026-12-20", "to": "2026-12-19"}, "?to", ""},
		"a strange day":    {query{"domain": "a", "from": "20.12.2026"}, "?from", ""},
		"a strange zone":   {query{"domain": "a", "timeZone": "Mars"}, "?timeZone", ""},
		"one window":       {query{"domain": "a", "window": "86400", "month": "2026-12"}, "2026-12-01T00:00:00Z", "2027-01-01T00:00:00Z"},
		"a strange window": {query{"domain": "a", "window": "1d"}, "?window", ""},
		"a strange group":  {query{"domain": "a", "by": "colour"}, "?by", ""},
	} {
		ask, err := c.query.usage(now, func() *time.Location { return time.UTC })
		if c.to == "" {
			var rejected *apierror.Error
			if !errors.As(err, &rejected) || rejected.Details[0].Path != c.from {
				t.Errorf("%s: %v, want a problem of %s", name, err, c.from)
			}
			continue
		}
		if err != nil || ask.From.Format(time.RFC3339) != c.from || ask.To.Format(time.RFC3339) != c.to {
			t.Errorf("%s: %v to %v, %v; want %s to %s", name, ask.From, ask.To, err, c.from, c.to)
		}
	}
}

// TestUsageOthers: after a change of the quotas, each may have counted calls that the others have not.
func TestUsageOthers(t *testing.T) {
	day, month := quota.Period{Unit: quota.Day, Zone: "UTC"}, quota.Period{Unit: quota.Month, Zone: "UTC"}
	for _, live := range [][]quota.Period{{day, month}, {month}, {day}} {
		fake := newFake()
		fake.usageOthers = []quota.LimitName{{Period: month, By: quota.ByConsumer}}
		e := fake.domains["shop"]
		e.Deployed.Limits = nil
		for _, period := range live {
			e.Deployed.Limits = append(e.Deployed.Limits, quota.Limit{Max: 1, Period: period, By: quota.ByConsumer})
		}
		fake.domains["shop"] = e
		var got api.Usage
		if ask(t, fake, "GET /v1/usage?domain=shop", "", &got); len(got.Others) != 2-len(live) {
			t.Errorf("live: %v; others: %+v", live, got.Others)
		}
	}
}

// TestUsageZone: without a time zone, months begin as in the quotas, whose windows they add up.
func TestUsageZone(t *testing.T) {
	in := func(unit quota.Unit, zone string) quota.Limit {
		return quota.Limit{Max: 1, Period: quota.Period{Unit: unit, Zone: zone}}
	}
	for want, c := range map[string]struct {
		query string
		live  []quota.Limit // nil: the domain is deleted, and its records have periods of New York
	}{
		"2026-12-01T00:00:00+09:00": {"", []quota.Limit{{Max: 1, ResetSeconds: 60}, in(quota.Month, "Asia/Seoul"), in(quota.Day, "Asia/Seoul")}},
		"2026-12-01T00:00:00Z":      {"", []quota.Limit{in(quota.Month, "Asia/Seoul"), in(quota.Day, "Europe/Berlin")}},
		"2026-12-01T00:00:00+05:30": {"", []quota.Limit{in(quota.Minute, "UTC"), in(quota.Month, "Asia/Kolkata")}}, // minutes are not recorded
		"2026-12-01T00:00:00-05:00": {"", nil},
		"2026-12-01T00:00:00+01:00": {"&timeZone=Europe/Berlin", []quota.Limit{in(quota.Month, "Asia/Seoul")}},
	} {
		fake := newFake()
		fake.usageZone = "America/New_York"
		e := fake.domains["shop"]
		e.Deployed.Limits = c.live
		if fake.domains["shop"] = e; c.live == nil {
			delete(fake.domains, "shop")
		}
		var got struct{ From string }
		if ask(t, fake, "GET /v1/usage?domain=shop&month=2026-12"+c.query, "", &got); got.From != want {
			t.Errorf("%q: December begins at %s, want %s", c.query, got.From, want)
		}
	}
}
