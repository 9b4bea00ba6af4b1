package config

import (
	"reflect"
	"testing"

	"github.com/tollgate/tollgate/store/quota"
)

func TestAdmitsUndecided(t *testing.T) {
	quota := func(on string) *UsageQuota { return &UsageQuota{Limits: make([]Limit, 1), OnUnavailable: on} }
	empty := func(on string) *UsageQuota { return &UsageQuota{OnUnavailable: on} }
	for _, c := range []struct {
		domain, endpoint *UsageQuota
		want             bool
	}{
		{nil, nil, false}, {quota(""), nil, false}, {quota("reject"), nil, false}, {quota("admit"), nil, true},
		{quota("admit"), quota(""), true}, {quota("admit"), quota("reject"), false},
		{nil, quota("admit"), true}, {quota("reject"), quota("admit"), false}, {quota(""), quota("admit"), false}, {quota("admit"), quota("admit"), true}, {quota(""), quota(""), false},
		{empty("admit"), quota(""), true}, {empty("admit"), quota("reject"), false}, {empty("reject"), quota("admit"), true}, {empty("reject"), quota(""), false},
		{quota("admit"), empty("reject"), false}, {quota("reject"), empty("admit"), false},
	} {
		d := &API{Plugins: APIPlugins{UsageQuota: c.domain}}
		e := &Endpoint{Plugins: EndpointPlugins{UsageQuota: c.endpoint}}
		if got := d.AdmitsUndecided(e); got != c.want {
			t.Errorf("API %+v, endpoint %+v: %t", c.domain, c.endpoint, got)
		}
	}
}

// TestConcurrencyLimits checks the conversion to quota limits, and that an endpoint inherits the API's
// onUnavailable.
func TestConcurrencyLimits(t *testing.T) {
	d := API{
		Plugins: APIPlugins{
			UsageQuota:  &UsageQuota{Limits: []Limit{{Max: 9, ResetTimeSeconds: 60}}},
			Concurrency: &Concurrency{Limits: []ConcurrencyLimit{{Max: 8, WaitMillis: 2000, By: "consumer", Plans: map[string]uint64{"team": 32}}}, OnUnavailable: "admit"},
		},
		Endpoints: []Endpoint{
			{Method: "GET", Pattern: "/a", Plugins: EndpointPlugins{Concurrency: &Concurrency{Limits: []ConcurrencyLimit{{Max: 1}}}}},
			{Method: "GET", Pattern: "/b", Plugins: EndpointPlugins{Concurrency: &Concurrency{Limits: []ConcurrencyLimit{{Max: 2, Shadow: true}}, OnUnavailable: "reject"}}},
		},
	}
	want := []quota.Limit{
		{Max: 9, ResetSeconds: 60},
		{Max: 8, By: quota.ByConsumer, Plans: []quota.Plan{{Name: "team", Max: 32}}, MaxCallers: quota.DefaultMaxCallers, AfterAuth: true, InFlight: true, Wait: 2000, Uncounted: true},
		{Endpoint: "GET /a", Max: 1, AfterAuth: true, InFlight: true, Uncounted: true},
		{Endpoint: "GET /b", Max: 2, Shadow: true, AfterAuth: true, InFlight: true},
	}
	if got := d.AllLimits(); !reflect.DeepEqual(got, want) {
		t.Errorf("%+v\nwant %+v", got, want)
	}
	if err := CheckLimits(want); err != nil {
		t.Error(err)
	}
}
