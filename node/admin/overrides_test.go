package admin

import (
	"context"
	"strings"
	"testing"

	"github.com/tollgate/tollgate/store"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/quota"
)

// overriding is a Control whose APIs are native and have overrides, some of them for the consumers of the product rival.
type overriding struct{ *fakeControl }

var overridable = []quota.Limit{
	{Max: 1, ResetSeconds: 60, By: quota.ByConsumer},
	{Max: 1, ResetSeconds: 60, By: quota.ByKey},
	{Max: 1, ResetSeconds: 60, By: quota.ByLabel("org")},
	{Max: 1, ResetSeconds: 60, By: "header:x-token"},
	{Max: 1, Period: quota.Period{Unit: quota.Day, Zone: "UTC"}, By: quota.ByLabel("team"), Regions: []quota.RegionShare{{Name: "eu", Weight: 1}}},
}

func (o overriding) API(ctx context.Context, key string) (catalog.Entry, error) {
	e, err := o.fakeControl.API(ctx, key)
	e.Deployed = catalog.Revision{Number: 1, Document: []byte(`{"apis":{"shop":{}}}`), Limits: overridable}
	return e, err
}

func (o overriding) Overrides(context.Context, string) []store.Override {
	of := func(limit int, caller string) quota.Override {
		return quota.Override{Name: overridable[limit].Name(), Caller: caller, Max: 5}
	}
	return []store.Override{
		{Override: of(0, "kim"), Shown: "kim"},
		{Override: of(0, "rival/acme"), Shown: "rival/acme"},
		{Override: of(1, "counter"), Shown: "rival/tg_rival", Consumer: "rival"},
		{Override: of(2, "rival"), Shown: "rival"},
	}
}

func (o overriding) FindKeys(_, prefix string) []catalog.OwnedKey {
	return []catalog.OwnedKey{{Consumer: &catalog.Consumer{Owner: "rival", ID: "acme"}, Key: &catalog.Key{Prefix: prefix}}}
}

func TestOverridesStayInScope(t *testing.T) {
	cfg := Config{Control: overriding{newFake()}}
	if got := sendAs(t, cfg, "support:shop", "GET /v1/apis/shop/quota", "").Body.String(); strings.Contains(got, "rival") || !strings.Contains(got, `"caller":"kim"`) {
		t.Errorf("the overrides: %s", got)
	}
	for caller, want := range map[string]int{
		`"by":"consumer","caller":"rival/acme"`: 403, `"by":"key","caller":"rival/tg_rival"`: 403, `"by":"key","caller":"tg_rival"`: 404,
		`"by":"label:org","caller":"rival"`: 403, `"by":"label:org","caller":"ours"`: 200,
	} {
		if w := sendAs(t, cfg, "support:shop", "POST /v1/apis/shop/quota/set", `{"max":5,`+caller+`}`); w.Code != want {
			t.Errorf("%s: got %d %s, want %d", caller, w.Code, w.Body, want)
		}
	}
}

func TestOverrideMessages(t *testing.T) {
	set := func(control Control, caller string) string {
		return sendAs(t, Config{Control: control}, "support", "POST /v1/apis/shop/quota/set", `{"max":5,`+caller+`}`).Body.String()
	}
	if got := set(overriding{newFake()}, `"by":"label:team","caller":"red"`); !strings.Contains(got, "has regions") {
		t.Errorf("with regions: %s", got)
	}
	if got := set(overriding{newFake()}, `"by":"header:X-Token","caller":"hunter2"`); !strings.Contains(got, `"caller":"********"`) {
		t.Errorf("by a header: %s", got)
	}
	if w := sendAs(t, Config{Control: newFake()}, "support", "POST /v1/apis/shop/consumers/kim/keys", `{"budget":5}`); !strings.Contains(w.Body.String(), "require the native format") {
		t.Errorf("a budget at a TOAST API: %s", w.Body)
	}
}
