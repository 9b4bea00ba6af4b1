package ratelimit

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/formats"
	"github.com/tollgate/tollgate/store/config/reader"
)

// TestDeletedLimitsFreeTheirNames checks that deleting a limit or its domain drops its metrics, which makes
// room for new limits.
func TestDeletedLimitsFreeTheirNames(t *testing.T) {
	registry := prometheus.NewRegistry()
	s := New(Config{Registerer: registry, MetricsLimits: 2})
	domain := func(name string, keys ...string) *config.API {
		text := "domain: " + name + "\ndescriptors:\n"
		for _, key := range keys {
			text += fmt.Sprintf("- {key: %s, rate_limit: {unit: day, requests_per_unit: 5}}\n", key)
		}
		doc, err := formats.Parse([]byte(text), reader.Options{New: true})
		if err != nil {
			t.Fatal(err)
		}
		return doc.API
	}
	count := func(d *config.API, key string) {
		entries := [][2]string{{key, "kim"}}
		found, _ := d.Limits.Find(entries, nil)
		s.metrics.countHits(d, &hit{entries: entries, descriptor: found, hits: 1})
	}
	expect := func(want ...string) {
		t.Helper()
		families, err := registry.Gather()
		if err != nil {
			t.Fatal(err)
		}
		var got []string
		for _, f := range families {
			for _, m := range f.GetMetric() {
				if strings.HasSuffix(f.GetName(), "_hits_total") {
					got = append(got, m.GetLabel()[0].GetValue()+" "+m.GetLabel()[1].GetValue())
				}
			}
		}
		slices.Sort(got)
		if !slices.Equal(got, want) {
			t.Errorf("metrics have %q, want %q", got, want)
		}
	}
	shop, pets := domain("shop", "user", "team"), domain("pets", "user")
	s.Publish([]*config.API{shop, pets})
	count(shop, "user")
	count(shop, "team")
	count(pets, "user")
	expect("other other", "shop team", "shop user")
	shop = domain("shop", "user")
	s.Publish([]*config.API{shop, pets})
	count(pets, "user")
	expect("other other", "pets user", "shop user")
	s.Publish([]*config.API{pets})
	expect("other other", "pets user")
}
