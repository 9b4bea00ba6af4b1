package webhook

import (
	"context"
	"encoding/json"
	"log/slog"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/usage"
)

// TestUsageEventIDs checks that new IDs differ between clusters and generations, and that old ones stay.
func TestUsageEventIDs(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		cluster    string
		generation uint64
		want       string
	}{{"a", 0, "15-0"}, {"a", 1, "a-1-15-0"}, {"b", 1, "b-1-15-0"}, {"a", 2, "a-2-15-0"}} {
		if e := newUsageEvent(&usage.Record{Index: 15, Generation: c.generation}, c.cluster); e.ID != c.want || e.Source != "tollgate/"+c.cluster {
			t.Errorf("%+v: ID %s from %s", c, e.ID, e.Source)
		}
	}
}

// TestUsageEventSeries checks the names by which a billing system picks one of several limits on the same requests.
func TestUsageEventSeries(t *testing.T) {
	t.Parallel()
	for want, name := range map[string]quota.LimitName{
		"api=sold,window=day,zone=UTC,by=consumer":    {Period: quota.Period{Unit: quota.Day, Zone: "UTC"}, By: quota.ByConsumer},
		"api=sold,window=3600":                        {ResetSeconds: 3600},
		"api=sold,window=3600,shadow,endpoint=GET /x": {ResetSeconds: 3600, Shadow: true, Endpoint: "GET /x"},
	} {
		r := usage.Record{Record: quota.Record{Source: quota.Source{Owner: "sold", Name: name}}}
		if got := newUsageEvent(&r, "test").Data.Series; got != want {
			t.Errorf("series %q, want %q", got, want)
		}
	}
}

// TestUsageRequests checks that each request has the bearer token and at most the 100 events that Lago accepts.
func TestUsageRequests(t *testing.T) {
	t.Parallel()
	log := newUsageList(250)
	h := senderFor(log, "http://receiver.test", time.Hour)
	h.token = "om_1"
	h.client.Transport = roundTrip(func(r *http.Request) (*http.Response, error) {
		var events []api.UsageEvent
		if err := json.NewDecoder(r.Body).Decode(&events); err != nil || len(events) > 100 || r.Header.Get("Authorization") != "Bearer om_1" {
			t.Errorf("%d events with the headers %v: %v", len(events), r.Header, err)
		}
		return &http.Response{StatusCode: 204, Body: http.NoBody, Request: r}, nil
	})
	if _, err := h.sendAll(t.Context()); err != nil || log.sent != 250 {
		t.Errorf("%d records were confirmed: %v", log.sent, err)
	}
}

// TestWebhooksHonorRetryAfter checks, in virtual time, how long both webhooks wait after a 429.
func TestWebhooksHonorRetryAfter(t *testing.T) {
	t.Parallel()
	for value, want := range map[string]struct{ usage, event time.Duration }{
		"30":                            {30 * time.Second, 30 * time.Second},
		"Sat, 01 Jan 2000 00:05:01 GMT": {5 * time.Minute, eventRetryAfter}, // the first attempt is at 00:00:01
		"99999999999999999999":          {usageRetryAfter, eventRetryAfter},
		"0":                             {2 * usagePollInterval, eventBackoff},
		"soon":                          {2 * usagePollInterval, eventBackoff},
	} {
		synctest.Test(t, func(t *testing.T) {
			gap := func(client *http.Client, run func(context.Context)) time.Duration {
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				var attempts []time.Time
				client.Transport = roundTrip(func(r *http.Request) (*http.Response, error) {
					attempts = append(attempts, time.Now())
					if len(attempts) == 2 {
						cancel()
					}
					return &http.Response{StatusCode: 429, Header: http.Header{"Retry-After": {value}}, Body: http.NoBody, Request: r}, nil
				})
				run(ctx)
				return attempts[1].Sub(attempts[0])
			}
			events := NewEventSender("http://receiver.test", nil, slog.New(slog.DiscardHandler))
			records := senderFor(newUsageList(1), "http://receiver.test", time.Hour)
			records.pollInterval = usagePollInterval
			done := make(chan time.Duration)
			go func() { done <- gap(events.client, func(ctx context.Context) { events.deliver(ctx, api.Event{}) }) }()
			if usage, event := gap(records.client, records.Run), <-done; usage != want.usage || event != want.event {
				t.Errorf("Retry-After: %s: waited %v for usage and %v for events, want %+v", value, usage, event, want)
			}
		})
	}
}
