package admin

import (
	"context"
	"errors"
	"reflect"
	"strings"
	"testing"

	"github.com/tollgate/tollgate/cluster"
	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/store"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/slots"
)

func TestTakeover(t *testing.T) {
	// live returns an API with the given URLs, or one that is served at its name.
	live := func(key, urls string) catalog.Summary {
		list := strings.Fields(urls)
		return catalog.Summary{Key: key, DeployedRevision: new(uint64), PublicURLs: list, OnlyPublicURLs: len(list) > 0}
	}
	for _, c := range []struct {
		name, theirs, ours, next, prefixes string
		toast, takes                       bool
	}{
		{name: "own name"},
		{name: "same URL, other scheme", theirs: "https://a.example/v1", next: "http://a.example/v1", takes: true},
		{name: "longer path", theirs: "https://a.example/v1", next: "https://a.example/v1/pay", takes: true},
		{name: "path on their host", theirs: "https://a.example", next: "https://a.example/shop", takes: true},
		{name: "shorter path", theirs: "https://a.example/v1/pay", next: "https://a.example/v1"},
		{name: "the rest of their host", theirs: "https://a.example/v1", next: "https://a.example", takes: true},
		{name: "sibling path", theirs: "https://a.example/v1", next: "https://a.example/v10"},
		{name: "other case", theirs: "https://a.example/v1", next: "https://a.example/V1/pay", takes: true},
		{name: "encoded path", theirs: "/caf%C3%A9", next: "/CAF%C3%A9/x", takes: true},
		{name: "other host", theirs: "https://a.example", next: "https://b.example"},
		{name: "host under their wildcard", theirs: "https://*.a.example", next: "https://x.a.example", takes: true},
		{name: "host that hides their wildcard", theirs: "https://*.a.example/pay", toast: true, next: "https://x.a.example/shop", takes: true},
		{name: "host beside their native wildcard", theirs: "https://*.a.example/pay", next: "https://x.a.example/shop"},
		{name: "their wildcard's path on our host", theirs: "https://*.a.example/pay", ours: "https://x.a.example/shop", next: "https://x.a.example/pay", takes: true},
		{name: "the same, in an unknown format", theirs: "https://*.a.example/pay", toast: true, ours: "https://x.a.example/shop", next: "https://x.a.example/pay", takes: true},
		{name: "host below their wildcard", theirs: "https://*.a.example", next: "https://x.y.a.example"},
		{name: "wildcard around their host", theirs: "https://x.a.example", next: "https://*.a.example"},
		{name: "wildcard over the rest of their host", theirs: "https://x.a.example/v1", next: "https://*.a.example", takes: true},
		{name: "wildcard path beside their host", theirs: "https://x.a.example/v1", next: "https://*.a.example/shop"},
		{name: "wildcard above their host", theirs: "https://x.y.a.example/v1", next: "https://*.a.example"},
		{name: "longer path on their wildcard", theirs: "https://*.a.example/v1", next: "https://*.a.example/v1/pay", takes: true},
		{name: "their name on a host", next: "https://a.example/billing", takes: true},
		{name: "below their name", next: "/billing/pay", takes: true},
		{name: "whole host over their name", next: "https://a.example", takes: true},
		{name: "wildcard over their name", next: "https://*.a.example", takes: true},
		{name: "wildcard beside our host", ours: "https://x.a.example/shop", next: "https://*.a.example", takes: true},
		{name: "path beside their name", next: "https://a.example/shop"},
		{name: "host over their path", theirs: "/v1/pay", next: "https://a.example/v1", takes: true},
		{name: "missing host under their host", theirs: "https://a.example/v1", next: "/v1/pay"},
		{name: "catch-all", next: "/", takes: true},
		{name: "catch-all that we already have", ours: "/", next: "/"},
		{name: "their host, unconfined", theirs: "https://a.example/v1", next: "https://a.example/v2"},
		{name: "their host, confined", theirs: "https://a.example/v1", next: "https://a.example/v2", prefixes: ",https://a.example/shop", takes: true},
		{name: "at the prefix", next: "https://a.example/shop", prefixes: ",/cart,https://A.example/shop/"},
		{name: "below the prefix", next: "http://a.example/shop/eu /cart/v2", prefixes: ",/cart,https://a.example/shop"},
		{name: "beside the prefix", next: "https://a.example/shopping", prefixes: ",https://a.example/shop", takes: true},
		{name: "prefix's path on every host", next: "/shop", prefixes: ",https://a.example/shop", takes: true},
		{name: "hostless prefix on a host", next: "https://a.example/shop", prefixes: ",/shop", takes: true},
		{name: "host under a wildcard prefix", next: "https://eu.a.example/shop", prefixes: ",https://*.a.example/shop"},
		{name: "wildcard around the prefix", next: "https://*.a.example/shop", prefixes: ",https://eu.a.example/shop", takes: true},
		{name: "own name, confined", prefixes: ",https://a.example/shop"},
		{name: "granted outside the prefix", ours: "/old", next: "/old", prefixes: ",/shop"},
		{name: "prefix grants no takeover", theirs: "/shop", next: "/shop/eu", prefixes: ",/shop", takes: true},
		{name: "name under their catch-all", theirs: "/", takes: true},
		{name: "name that they don't use", theirs: "/pay", next: "/billing"},
		{name: "URL that we already have", ours: "https://a.example", next: "https://a.example"},
		{name: "inside our URL", ours: "https://a.example", next: "https://a.example/billing"},
		{name: "their path inside our URL", theirs: "https://a.example/pay", ours: "https://a.example", next: "https://a.example/pay/x", takes: true},
		{name: "second URL", next: "/shop /billing/x", takes: true},
	} {
		all := []catalog.Summary{live("billing", c.theirs), {Key: "draft", PublicURLs: []string{"/"}}}
		all[0].OnlyPublicURLs = all[0].OnlyPublicURLs && !c.toast
		if c.ours != "" {
			all = append(all, live("shop-old", c.ours))
		}
		next := live("shop-new", c.next)
		scope, err := parseScope("shop-*" + c.prefixes)
		if err != nil {
			t.Fatal(err)
		}
		if why := scope.forbiddenURLs([]outline{liveOutline(&next)}, all)[next.Key]; (why != "") != c.takes {
			t.Errorf("%s: got %q, want a rejection: %t", c.name, why, c.takes)
		}
	}
}

// crowded is a Control whose every response has something about another team, all of it named "rival".
type crowded struct{ *fakeControl }

func (c crowded) Overview(context.Context) (Overview, error) {
	return Overview{
		APIs: []catalog.Summary{
			{Key: "rival", DeployedRevision: new(uint64), PublicURLs: []string{"https://rival.example"}},
			{Key: "shop", DeployedRevision: new(uint64), PublicURLs: []string{"https://shop.example/v1"}},
			{Key: "shop-draft", PublicURLs: []string{"https://pay.example/x"}},
		},
		Down:   []DownTarget{{API: "rival", Target: "rival:80"}},
		Orders: []CertificateOrder{{Host: "rival.example"}, {Host: "pay.example", Error: "rival"}, {Host: "shop.example"}},
		Certificates: []NodeCertificate{
			{Certificate: cluster.Certificate{Names: []string{"shop.example", "rival.example"}}},
			{Certificate: cluster.Certificate{API: "rival", Names: []string{"shop.example"}}},
			{Certificate: cluster.Certificate{API: "shop", Names: []string{"client"}}},
		},
	}, nil
}

func (c crowded) Audit(_ context.Context, n int) ([]store.Audit, error) {
	list := []store.Audit{
		{Action: store.ActionDeploy, Subject: "rival"},
		{Action: store.ActionJoin, Subject: "shop-node", Name: "rival"},
		{Action: store.ActionAdjust, Subject: "shop", Consumer: "rival/acme", Label: "org=rival"},
	}
	return list[:min(n, len(list))], nil
}

var crowdedEvents = []api.Event{{Domain: "rival"}, {Domain: "shop", Product: "rival", Caller: "rival/acme"}, {Domain: "shop", By: "label:org", Caller: "rival"}, {Type: "rival"}, {Domain: "shop"}}

func (c crowded) RecentEvents() (list []api.RecentEvent) {
	for _, e := range crowdedEvents {
		list = append(list, api.RecentEvent{Event: e})
	}
	return list
}

func (c crowded) Top(context.Context, string, int, bool) ([]quota.CallerReading, error) {
	var top quota.CallerReading
	top.By, top.Value = quota.ByConsumer, "rival/acme"
	return []quota.CallerReading{top}, nil
}

func (c crowded) InFlight(context.Context, string) ([]quota.Limit, []slots.Use, []string) {
	limit := quota.Limit{By: quota.ByConsumer, InFlight: true}
	label := quota.Limit{By: quota.ByLabel("org"), InFlight: true}
	return []quota.Limit{limit, label}, []slots.Use{{Limit: limit.Name(), Caller: "rival/acme", Running: 7}, {Limit: label.Name(), Caller: "rival", Running: 1}}, nil
}

func (c crowded) TakeIn(context.Context, string, []catalog.ConsumerImport, bool) (Imported, error) {
	return Imported{Faults: []catalog.ConsumerImportFault{{Err: &catalog.KeyOwnerError{Owner: "rival", ID: "acme"}}}}, nil
}

func (c crowded) DeployAPI(context.Context, string, uint64, catalog.Precondition) (Saved, error) {
	return Saved{}, &Rejection{Conflict: true, Message: (&catalog.LimitsError{API: "shop", Product: "rival"}).Error()}
}

// TestScopeHidesNames checks that responses which name another team's API to an unscoped token don't to a scoped one.
func TestScopeHidesNames(t *testing.T) {
	for _, c := range []struct{ do, body, keeps string }{
		{"GET /v1/overview", "", `"key":"shop"`},
		{"GET /v1/certificates", "", `"host":"shop.example"`},
		{"GET /v1/audit?limit=1", "", `"action":"quota.adjust"`},
		{"GET /v1/events/recent", "", `"domain":"shop"`},
		{"GET /v1/apis/shop/quota?top=5", "", `"running":7`},
		{"POST /v1/apis/shop/consumers", `{"consumers":[{"id":"kim"}]}`, "already in use"},
		{"POST /v1/apis/shop/deploy", "", `\"shop\"`},
	} {
		cfg := Config{Control: crowded{newFake()}}
		if got := sendAs(t, cfg, "admin", c.do, c.body).Body.String(); !strings.Contains(got, "rival") {
			t.Errorf("%s, unscoped: %s", c.do, got)
		}
		if got := sendAs(t, cfg, "admin:shop*", c.do, c.body).Body.String(); strings.Contains(got, "rival") || strings.Contains(got, "10.0.0.1") || !strings.Contains(got, c.keeps) {
			t.Errorf("%s, scoped: %s", c.do, got)
		}
	}
}

// streaming is a Control that delivers crowdedEvents, and then closes stopping.
type streaming struct {
	*fakeControl
	stopping chan struct{}
}

func (s streaming) Listen() (<-chan api.Event, func()) {
	events := make(chan api.Event)
	go func() {
		for _, e := range crowdedEvents {
			events <- e
		}
		close(s.stopping)
	}()
	return events, func() {}
}

func TestScopedEventStream(t *testing.T) {
	control := streaming{newFake(), make(chan struct{})}
	got := sendAs(t, Config{Control: control, Stopping: control.stopping}, "read:shop", "GET /v1/events?", "").Body.String()
	if strings.Contains(got, "rival") || strings.Count(got, `"domain":"shop"`) != 1 {
		t.Errorf("the stream: %s", got)
	}
}

// redrafted is a Control whose draft is replaced between a deploy's checks and the deploy itself.
type redrafted struct{ *fakeControl }

func (r redrafted) DeployAPI(_ context.Context, key string, _ uint64, cond catalog.Precondition) (Saved, error) {
	if !cond.Holds(r.domains[key].Draft.Serial + 1) {
		return Saved{}, ErrPrecondition
	}
	return Saved{}, errors.New("deployed a revision that was not checked")
}

func TestScopedDeployIsPinned(t *testing.T) {
	if w := sendAs(t, Config{Control: redrafted{newFake()}}, "deploy:shop", "POST /v1/apis/shop/deploy", `{"revision":2}`); w.Code != 409 {
		t.Errorf("%d %s", w.Code, w.Body)
	}
}

// TestScopedControlEmbedsNothing guards the rule that each method of Control is scoped on purpose. An embedded
// interface would pass its future methods through unfiltered.
func TestScopedControlEmbedsNothing(t *testing.T) {
	typ := reflect.TypeFor[scopedControl]()
	for i := range typ.NumField() {
		if f := typ.Field(i); f.Anonymous {
			t.Errorf("scopedControl embeds %v: filter its methods, or list them in scope_passthrough.go", f.Type)
		}
	}
}
