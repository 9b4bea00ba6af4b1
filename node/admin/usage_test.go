package admin

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/node/stats"
	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/proxy/telemetry/reqstats"
	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/usage"
)

// TestUsageQuery checks that months and days select the windows that start within them.
func TestUsageQuery(t *testing.T) {
	t.Parallel()
	now := time.Date(2026, 12, 22, 20, 0, 0, 0, time.UTC)
	for name, c := range map[string]struct {
		query    query
		from, to string // if to is empty, from is the expected problem's path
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
		"a strange window": {query{"domain": "a", "window": "fortnight"}, "?window", ""},
		"a strange column": {query{"domain": "a", "by": "consumer", "columns": "plan,colour"}, "?columns", ""},
		"columns by day":   {query{"domain": "a", "by": "day", "columns": "plan"}, "?columns", ""},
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

// TestUsageOthers checks that replaced limits are listed, since they may have counted other requests.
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
		ask(t, fake, "GET /v1/usage?domain=shop", "", &got)
		if len(got.Others) != 2-len(live) {
			t.Errorf("live: %v; others: %+v", live, got.Others)
		}
	}
}

// TestUsageZone checks that the time zone defaults to the quotas' zone.
func TestUsageZone(t *testing.T) {
	in := func(unit quota.Unit, zone string) quota.Limit {
		return quota.Limit{Max: 1, Period: quota.Period{Unit: unit, Zone: zone}}
	}
	for want, c := range map[string]struct {
		query string
		live  []quota.Limit // nil means a deleted API whose records use New York time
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
		fake.domains["shop"] = e
		if c.live == nil {
			delete(fake.domains, "shop")
		}
		var got struct{ From string }
		ask(t, fake, "GET /v1/usage?domain=shop&month=2026-12"+c.query, "", &got)
		if got.From != want {
			t.Errorf("%q: December begins at %s, want %s", c.query, got.From, want)
		}
	}
}

// TestStats checks the query passed to the node and the exact response.
func TestStats(t *testing.T) {
	const noon = 1_700_049_600
	const zero = `{"successes":0,"failures":0,"serverErrors":0,"byGateway":0,"total":0,"meanMillis":0,"p50Millis":0,"p99Millis":0,"bytesOut":0,"refusals":{}}`
	const whole = "must be a Unix time in seconds, from 0 to 253402300799"
	tooMany := &Rejection{Message: stats.ErrTooMany.Error()}
	run(t, []call{
		{name: "by default", do: "GET /v1/domains/shop/stats", status: 200,
			asked: "stats {API:shop Endpoint: From:1700046060 To:1700049660 Step:60}",
			want: `{"domain":"shop","from":1700046060,"to":1700049660,"step":60,"missing":["n3"],` +
				`"sum":{"successes":4,"failures":10,"serverErrors":3,"byGateway":9,"total":14,"meanMillis":0.714,"p50Millis":1.008,"p99Millis":9.984,"bytesOut":77,"refusals":{"20004":7,"40401":2}},"points":[` +
				`{"at":1700049540,"endpoint":"","successes":0,"failures":2,"serverErrors":0,"byGateway":2,"total":2,"meanMillis":0,"p50Millis":0,"p99Millis":0,"bytesOut":0,"refusals":{"40401":2}},` +
				`{"at":1700049600,"endpoint":"GET /a/{id}","successes":4,"failures":8,"serverErrors":3,"byGateway":7,"total":12,"meanMillis":0.833,"p50Millis":1.008,"p99Millis":9.984,"bytesOut":77,"refusals":{"20004":7}}]}`},
		{name: "an unknown domain", do: "GET /v1/domains/nope/stats?from=0", status: 404, asked: "stats {API:nope Endpoint: From:0 To:1700092800 Step:86400}",
			want: failed(40400, `no API is named "nope"`)},
		{name: "nothing right", do: "GET /v1/domains/shop/stats?from=-1&to=now&step=61", status: 422,
			want: failed(42200, "the query was rejected: 3 problems", "?from", whole, "?step", "must be 60, 600 or 86400 seconds", "?to", whole)},
		{name: "too late", do: "GET /v1/domains/shop/stats?from=253402300800", status: 422, want: failed(42200, "the query was rejected: 1 problem", "?from", whole)},
		{name: "no time", do: "GET /v1/domains/shop/stats?from=60&to=60", status: 422,
			want: failed(42200, "the query was rejected: 1 problem", "?to", "must be later than from, got 60 and 60")},
		{name: "unknown parameter", do: "GET /v1/domains/shop/stats?since=1", status: 422,
			want: failed(42200, "the query was rejected: 1 problem", "?since", "unknown parameter; this route accepts endpoint, from, step, to")},
		{name: "too many points", do: "GET /v1/domains/shop/stats", fail: tooMany, status: 422, asked: "stats {API:shop Endpoint: From:1700046060 To:1700049660 Step:60}",
			want: failed(42200, "the result would exceed 100000 points: choose one route, a longer step or a shorter time range")},
	}, func(cfg *Config) {
		cfg.Clock = func() time.Time { return time.Unix(noon+30, 0) }
		fake := cfg.Control.(*fakeControl)
		fake.pending = []string{"n3"}
		fake.points = []stats.Point{
			{At: noon - 60, Counts: reqstats.Counts{Failures: 2, ByGateway: 2, Rejections: []reqstats.Count{{Of: 40401, N: 2}}}},
			{At: noon, Endpoint: "GET /a/{id}", Counts: reqstats.Counts{
				Successes: 4, Failures: 8, ServerErrors: 3, ByGateway: 7, Micros: 10_000, BytesOut: 77, Rejections: []reqstats.Count{{Of: 20004, N: 7}},
				Times: []reqstats.Count{{Of: 111, N: 11}, {Of: 163, N: 1}},
			}},
		}
	})
	run(t, []call{
		{name: "all parameters", do: "GET /v1/domains/shop/stats?from=1700000001&to=1700049599&step=600&endpoint=GET%20/a/%7Bid%7D", status: 200,
			asked: "stats {API:shop Endpoint:GET /a/{id} From:1699999800 To:1700049600 Step:600}",
			want:  `{"domain":"shop","from":1699999800,"to":1700049600,"step":600,"missing":[],"sum":` + zero + `,"points":[]}`},
		{name: "empty ones are not given", do: "GET /v1/domains/shop/stats?from=0&to=60&step=&endpoint=", status: 200, asked: "stats {API:shop Endpoint: From:0 To:86400 Step:86400}",
			want: `{"domain":"shop","from":0,"to":86400,"step":86400,"missing":[],"sum":` + zero + `,"points":[]}`},
	}, nil)
}

func (f *fakeControl) RunningUsage(ctx context.Context, key string) (*usage.Running, error) {
	return &usage.Running{}, f.note(ctx, "running usage of %s", key)
}
