package store

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"testing"

	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/quota"
)

// keyring applies commands to a state with the API geo, the product maps and geo's consumer kim. It replaces the state
// with its decoded snapshot after every command, so whatever a test checks also survives one.
type keyring struct {
	*testing.T
	s       state
	seconds int64
	level   FeatureLevel
}

var (
	perConsumer = quota.Limit{Max: 10, ResetSeconds: 3600, By: quota.ByConsumer, MaxCallers: 100, AfterAuth: true}
	perKey      = quota.Limit{Max: 10, ResetSeconds: 3600, By: quota.ByKey, MaxCallers: 100, AfterAuth: true}
)

func newKeyring(t *testing.T) *keyring {
	r := &keyring{T: t, s: newState(), seconds: 1000, level: Level8}
	limits := []quota.Limit{perConsumer, perKey}
	r.catalog(catalog.Put(config.Draft{Key: "geo", Document: []byte("{}"), Limits: limits}, true))
	r.catalog(catalog.Put(config.Draft{Key: "maps", Document: []byte("{}"), Limits: limits, Offer: &config.Offer{APIs: []string{"geo"}}}, true))
	r.consumer(catalog.ConsumerCommand{Op: catalog.PutConsumer}, nil)
	return r
}

func (r *keyring) do(c Command, want error) Result {
	r.Helper()
	c.Level, c.Time, c.Term = r.level, r.seconds*1000, 1
	d := mustDecode(r.T, c.Append(nil))
	if c.Kind != KindCatalog && c.Kind != KindBatches && !reflect.DeepEqual(d.Command, c) {
		r.Fatalf("%+v was decoded as %+v", c, d.Command)
	}
	res := r.s.apply(r.s.applied+1, 1, d)
	if !errors.Is(res.Err, want) {
		r.Fatalf("%+v: got %v, want %v", c.Consumer, res.Err, want)
	}
	snapshot := r.s.append(nil)
	again, err := decodeState(snapshot)
	if err != nil || !bytes.Equal(again.append(nil), snapshot) {
		r.Fatalf("the snapshot changes: %v", err)
	}
	again.former = r.s.former
	r.s = again
	return res
}

func (r *keyring) catalog(c catalog.Command) {
	r.Helper()
	r.do(Command{Kind: KindCatalog, Catalog: &c}, nil)
}

// kim returns the consumer, wherever it is.
func (r *keyring) kim() *catalog.Consumer { return r.s.catalog.FindCaller("geo", "kim") }

func (r *keyring) consumer(c catalog.ConsumerCommand, want error) Result {
	r.Helper()
	c.Owner, c.ID = "geo", "kim"
	if kim := r.kim(); kim != nil {
		c.Owner = kim.Owner
	}
	if c.Op == catalog.AddKey {
		c.Digest = sha256.Sum256([]byte(c.Prefix))
	}
	return r.do(Command{Kind: KindConsumer, Consumer: c}, want)
}

// add adds a key, and returns its counter ID.
func (r *keyring) add(prefix string, expires catalog.Expiry, k catalog.KeySettings) string {
	r.Helper()
	r.consumer(catalog.ConsumerCommand{Op: catalog.AddKey, Prefix: prefix, Expires: expires, Key: k}, nil)
	return r.kim().KeyByPrefix(prefix).CounterID()
}

func (r *keyring) rotate(prefix, replaces string, overlapEnds catalog.Expiry, want error) {
	r.Helper()
	r.consumer(catalog.ConsumerCommand{Op: catalog.AddKey, Prefix: prefix, OthersExpire: overlapEnds, Key: catalog.KeySettings{Replaces: replaces}}, want)
}

func (r *keyring) extend(prefix string, want error) {
	r.Helper()
	r.consumer(catalog.ConsumerCommand{Op: catalog.PutKey, Prefix: prefix, Key: catalog.KeySettings{Sets: catalog.SetsExpiry}}, want)
}

func (r *keyring) advanceTo(seconds int64) {
	r.Helper()
	r.seconds = seconds
	r.do(Command{Kind: KindCheckpoint}, nil)
}

// spend takes units from a domain's limit by key.
func (r *keyring) spend(domain, id string, units uint32) {
	r.Helper()
	rules := r.s.quota.Rules(domain)
	rule := rules[slices.IndexFunc(rules, func(rule quota.Rule) bool { return rule.By == quota.ByKey })]
	item := quota.Item{ID: quota.ID{Rule: rule.ID, Caller: quota.DigestOf(rule.Seed, []byte(id))}}
	batch := quota.Batch{Node: "n1", Incarnation: 1, Seq: r.s.applied, Version: quota.VersionBudgets, Takes: []quota.Take{{Items: []quota.Item{item}, N: 1, Units: units}}}
	r.do(Command{Kind: KindBatches, Batches: [][]byte{batch.Append(nil)}}, nil)
}

// hasBudget checks a budget's units and count, which are both 0 if it has been freed.
func (r *keyring) hasBudget(id string, units, used uint64) {
	r.Helper()
	if b, _ := r.s.quota.Budget(id, 0); b.Units != units || b.Used != used {
		r.Fatalf("the budget is %+v, want %d of %d used", b, used, units)
	}
}

func TestKeySettingsHaveLevel(t *testing.T) {
	for _, c := range []Command{
		{Kind: KindConsumer, Consumer: catalog.ConsumerCommand{Op: catalog.AddKey, Owner: "d", ID: "kim", Prefix: "a", Key: catalog.KeySettings{Name: "ci"}}},
		{Kind: KindConsumer, Consumer: catalog.ConsumerCommand{Op: catalog.PutKey, Owner: "d", ID: "kim", Prefix: "a", Key: catalog.KeySettings{Sets: catalog.SetsExpiry}}},
		{Kind: KindOverride, Override: OverrideCommand{LimitOwner: "d"}},
		{Kind: KindKeyUses},
	} {
		c.Level = Level7
		if _, err := DecodeCommand(c.Append(nil)); err == nil || c.MinLevel() != Level8 {
			t.Errorf("%+v: level %d, and at level 7 the error %v", c, c.MinLevel(), err)
		}
	}
}

func TestBudgetEndsWithLastKey(t *testing.T) {
	for name, end := range map[string]func(*keyring){
		"key": func(r *keyring) { r.consumer(catalog.ConsumerCommand{Op: catalog.DeleteKey, Prefix: "b"}, nil) },
		"expiry": func(r *keyring) {
			r.rotate("c", "b", 1500, nil)
			r.consumer(catalog.ConsumerCommand{Op: catalog.DeleteKey, Prefix: "c"}, nil)
			r.advanceTo(1500)
		},
		"consumer": func(r *keyring) { r.consumer(catalog.ConsumerCommand{Op: catalog.DeleteConsumer}, nil) },
		"product":  func(r *keyring) { r.catalog(catalog.Delete("maps")) },
		"change set": func(r *keyring) {
			steps, _ := ChangeSetSteps("set", catalog.ChangeSet{catalog.Delete("maps")})
			for _, step := range steps {
				r.do(Command{Kind: KindChangeSet, ChangeSet: step}, nil)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := newKeyring(t)
			id := r.add("a", catalog.Never, catalog.KeySettings{Name: "ci", Budget: 100, Scopes: []string{"read"}})
			r.spend(quota.Budgets, id, 30)
			r.rotate("b", "a", 2000, nil)
			r.consumer(catalog.ConsumerCommand{Op: catalog.PutKey, Prefix: "a", Key: catalog.KeySettings{Sets: catalog.SetsBudget, Budget: 200}}, nil)
			r.consumer(catalog.ConsumerCommand{Op: catalog.DeleteKey, Prefix: "a"}, nil)
			r.catalog(catalog.ImportConsumers("geo", []catalog.ConsumerImport{{ID: "kim", Name: "Kim", Keys: [][32]byte{{1}}}}))
			r.catalog(catalog.Move("geo", "maps"))
			r.catalog(catalog.Carry("geo", "maps"))
			if k := r.kim().KeyByPrefix("b"); k.CounterID() != id || k.Name() != "ci" || k.Budget() != 200 || !slices.Equal(k.Scopes(), []string{"read"}) {
				t.Errorf("the replacement is %q with the budget %d and the scopes %q", k.Name(), k.Budget(), k.Scopes())
			}
			r.hasBudget(id, 200, 30)
			end(r)
			r.hasBudget(id, 0, 0)
		})
	}
}

func TestExpiredBudgetStaysClosed(t *testing.T) {
	r := newKeyring(t)
	id := r.add("a", 1100, catalog.KeySettings{Budget: 100})
	r.spend(quota.Budgets, id, 30)
	r.consumer(catalog.ConsumerCommand{Op: catalog.AddKey, Prefix: "b", Expires: 1200, OthersExpire: 1100, Key: catalog.KeySettings{Replaces: "a"}}, nil)
	r.advanceTo(1100)
	r.consumer(catalog.ConsumerCommand{Op: catalog.PutKey, Prefix: "a", Expires: 1300, Key: catalog.KeySettings{Sets: catalog.SetsExpiry}}, nil) // b keeps it open
	r.advanceTo(1299)
	r.hasBudget(id, 100, 30)

	r.seconds = 1300 // no entry comes between the expiry and the extension
	r.extend("a", catalog.ErrBudgetClosed)
	r.extend("b", catalog.ErrBudgetClosed)
	r.rotate("c", "a", 2000, catalog.ErrBudgetClosed)
	r.consumer(catalog.ConsumerCommand{Op: catalog.PutKey, Prefix: "a", Key: catalog.KeySettings{Sets: catalog.SetsBudget, Budget: 200}}, catalog.ErrBudgetClosed)
	r.hasBudget(id, 0, 0)
	if b, closed := r.kim().KeyByPrefix("a").FinalBudget(); !closed || b.Used != 30 {
		t.Errorf("the expired key shows %+v", b)
	}

	r.add("ordinary", 1400, catalog.KeySettings{})
	r.s.former = nil
	r.advanceTo(1300 + int64(catalog.ClosedKeyRetention.Seconds()))
	if keys := r.kim().Keys; len(keys) != 1 || len(r.s.former) != 1 {
		t.Errorf("a day later, kim has %d keys, and the usage records get %d former versions", len(keys), len(r.s.former))
	}
	r.extend("ordinary", nil)
}

func TestDisposableKeysMakeRoom(t *testing.T) {
	r := newKeyring(t)
	for i := range catalog.MaxConsumerKeys {
		r.add(fmt.Sprint("job", i), 1100, catalog.KeySettings{Budget: 1})
	}
	r.consumer(catalog.ConsumerCommand{Op: catalog.AddKey, Prefix: "early"}, catalog.ErrManyKeys)
	r.seconds = 1100
	r.add("late", catalog.Never, catalog.KeySettings{})
	rest, changes, faults := r.s.catalog.PlanConsumerImport("geo", []catalog.ConsumerImport{{ID: "kim", Keys: [][32]byte{{1}}}})
	if faults != nil || changes[0].Fields != nil {
		t.Fatalf("an import has the changes %v and the faults %v", changes, faults)
	}
	r.catalog(catalog.ImportConsumers("geo", rest))
}

func TestRotationWithoutKey(t *testing.T) {
	r := newKeyring(t)
	r.add("older", catalog.Never, catalog.KeySettings{})
	id := r.add("latest", catalog.Never, catalog.KeySettings{Name: "production"})
	r.add("budget", catalog.Never, catalog.KeySettings{Budget: 5})
	r.add("narrow", catalog.Never, catalog.KeySettings{Scopes: []string{"read"}})
	r.rotate("new", "", 2000, nil)
	r.rotate("other", "missing", 2000, catalog.ErrNoKey)
	var expiries []catalog.Expiry
	for _, k := range r.kim().Keys {
		expiries = append(expiries, k.Expires())
	}
	if k := r.kim().KeyByPrefix("new"); k.CounterID() != id || k.Name() != "production" || !k.IsOrdinary() || !slices.Equal(expiries, []catalog.Expiry{2000, 2000, 0, 0, 0}) {
		t.Errorf("the new key is %q, and the keys expire at %d", k.Name(), expiries)
	}
}

func TestMoveCarriesKeyCounts(t *testing.T) {
	r := newKeyring(t)
	id := r.add("a", catalog.Never, catalog.KeySettings{})
	r.rotate("b", "a", 2000, nil)
	r.spend("geo", id, 3)
	r.catalog(catalog.Move("geo", "maps"))
	r.catalog(catalog.Carry("geo", "maps"))
	for _, q := range r.s.quota.Callers("maps", 0, func(quota.By) []byte { return []byte(id) }) {
		if q.By == quota.ByKey && q.Used != 3 {
			t.Errorf("the product counts %d units, want 3", q.Used)
		}
	}
}

func TestOverridesEndWithCaller(t *testing.T) {
	r := newKeyring(t)
	r.add("a", catalog.Never, catalog.KeySettings{})
	r.add("b", catalog.Never, catalog.KeySettings{})
	r.catalog(catalog.Move("geo", "maps"))
	set := func(domain string, limit quota.Limit, prefix string, want error) {
		t.Helper()
		res := r.do(Command{Kind: KindOverride, Override: OverrideCommand{LimitOwner: domain, Name: limit.Name(), Owner: "maps", Consumer: "kim", Prefix: prefix, Max: 50}}, want)
		if want == nil && !slices.Contains(res.Rules, domain) {
			t.Errorf("the ledger doesn't hear of the override at %s", domain)
		}
	}
	has := func(want int) {
		t.Helper()
		if geo, maps := r.s.quota.Overrides("geo"), r.s.quota.Overrides("maps"); len(geo) != want || len(maps) != want {
			t.Fatalf("got the overrides %v and %v, want %d each", geo, maps, want)
		}
	}
	for _, domain := range []string{"geo", "maps"} {
		set(domain, perConsumer, "", nil)
		set(domain, perKey, "a", nil)
		set(domain, perKey, "b", nil)
	}
	r.rotate("c", "a", 2000, nil)
	r.consumer(catalog.ConsumerCommand{Op: catalog.DeleteKey, Prefix: "a"}, nil)
	has(3)
	r.consumer(catalog.ConsumerCommand{Op: catalog.DeleteKey, Prefix: "c"}, nil)
	has(2)
	set("maps", perKey, "c", catalog.ErrNoKey)
	r.consumer(catalog.ConsumerCommand{Op: catalog.DeleteConsumer}, nil)
	has(0)
	set("maps", perConsumer, "", catalog.ErrNoConsumer)
}

func TestKeyUses(t *testing.T) {
	r := newKeyring(t)
	r.add("a", 5000, catalog.KeySettings{})
	for _, step := range []struct{ at, want int64 }{{900, 900}, {800, 900}, {9999, 1000}} {
		r.do(Command{Kind: KindKeyUses, KeyUses: []catalog.KeyUse{{Owner: "geo", Consumer: "gone", Prefix: "a", At: 1}, {Owner: "geo", Consumer: "kim", Prefix: "a", At: step.at}}}, nil)
		if got := r.kim().Keys[0].LastUsed; got != step.want {
			t.Errorf("after a use at %d, the last use is at %d, want %d", step.at, got, step.want)
		}
	}
	before := r.s.catalog.Callers().ExpiryVersion()
	r.s.catalog.NoteUses([]catalog.KeyUse{{Owner: "geo", Consumer: "kim", Prefix: "a", At: 2000}}, 2_000_000)
	if r.s.catalog.Callers().ExpiryVersion() != before {
		t.Error("a use makes the leader search for expiring keys")
	}
}

func TestLimitsOfLevel8(t *testing.T) {
	counted, waiting, unlimited := perConsumer, perConsumer, perConsumer
	counted.Statuses = quota.Statuses{{From: 200, To: 299}, {From: 404, To: 404}}
	waiting.Wait = 2000
	unlimited.Plans = []quota.Plan{{Name: "pro", Max: quota.Unlimited}}
	for _, limit := range []quota.Limit{counted, waiting, unlimited, perKey} {
		c := Command{Kind: KindCatalog, Level: Level7, Catalog: new(catalog.Put(config.Draft{Key: "d", Document: []byte("{}"), Limits: []quota.Limit{limit}}, true))}
		if _, err := DecodeCommand(c.Append(nil)); err == nil || c.MinLevel() != Level8 {
			t.Errorf("%+v: level %d, and at level 7 the error %v", limit, c.MinLevel(), err)
		}
		r := newKeyring(t)
		r.catalog(*c.Catalog)
		if e, _ := r.s.catalog.Entry("d"); !e.Deployed.Limits[0].Equal(limit) {
			t.Errorf("%+v was stored as %+v", limit, e.Deployed.Limits[0])
		}
	}
}

func TestRotationSkipsExpiredKeys(t *testing.T) {
	for _, c := range []struct {
		level        FeatureLevel
		firstExpires catalog.Expiry
		continues    string
	}{{Level8, catalog.Never, "second"}, {Level9, catalog.Never, "first"}, {Level9, 1100, "second"}} {
		r := newKeyring(t)
		r.level = c.level
		r.add("first", c.firstExpires, catalog.KeySettings{})
		r.add("second", 1100, catalog.KeySettings{})
		r.advanceTo(1100)
		r.rotate("new", "", 1200, nil)
		if kim := r.kim(); kim.KeyByPrefix("new").CounterID() != kim.KeyByPrefix(c.continues).CounterID() {
			t.Errorf("%+v: the new key continues another one", c)
		}
	}
}
