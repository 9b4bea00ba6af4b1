package config

import "testing"

func TestAdmitsUndecided(t *testing.T) {
	quota := func(on string) *UsageQuota { return &UsageQuota{OnUnavailable: on} }
	for _, c := range []struct {
		domain, endpoint *UsageQuota
		want             bool
	}{
		{nil, nil, false}, {quota(""), nil, false}, {quota("reject"), nil, false}, {quota("admit"), nil, true},
		{quota("admit"), quota(""), true}, {quota("admit"), quota("reject"), false},
		{nil, quota("admit"), true}, {quota("reject"), quota("admit"), false}, {quota(""), quota("admit"), false}, {quota("admit"), quota("admit"), true}, {quota(""), quota(""), false},
	} {
		d := &Domain{Plugins: DomainPlugins{UsageQuota: c.domain}}
		e := &Endpoint{Plugins: EndpointPlugins{UsageQuota: c.endpoint}}
		if got := d.AdmitsUndecided(e); got != c.want {
			t.Errorf("domain %+v, endpoint %+v: %t", c.domain, c.endpoint, got)
		}
	}
}
