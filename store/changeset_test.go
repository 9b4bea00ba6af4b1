package store

import (
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/quota"
)

// serve returns the change that deploys an API at some URLs.
func serve(key string, urls ...string) catalog.Command {
	return catalog.Put(config.Draft{Key: key, Document: []byte("{}"), PublicURLs: urls, OnlyPublicURLs: urls != nil}, true)
}

// genChangeSetStep draws a step of a small change set, or a stray one.
func genChangeSetStep(t *rapid.T) ChangeSetCommand {
	b := catalog.ChangeSet{serve("p", "/p"), catalog.Delete("q")}[:rapid.IntRange(1, 2).Draw(t, "changes")].Append(nil)
	c := rapid.SampledFrom([]ChangeSetCommand{{}, {Bytes: b}, {Bytes: b[:5]}, {Offset: 5, Bytes: b[5:]}, {Bytes: b, Basis: []byte("old")}}).Draw(t, "piece")
	c.Step, c.ID = ChangeSetStep(rapid.IntRange(0, int(DiscardChanges)).Draw(t, "step")), rapid.SampledFrom([]string{"a", "b"}).Draw(t, "change set")
	return c
}

func newScript(t *testing.T) *script {
	return &script{T: t, m: newMachine(func(string, uint64) {}, nil)}
}

func (a *script) steps(set ...catalog.Command) []ChangeSetCommand {
	a.Helper()
	steps, err := ChangeSetSteps(fmt.Sprint("set ", a.index), set)
	if err != nil {
		a.Fatal(err)
	}
	return steps
}

func (a *script) step(c ChangeSetCommand) error {
	a.Helper()
	return a.do(Command{Kind: KindChangeSet, Level: Level8, ChangeSet: c, By: catalog.Origin{Name: "ci"}})
}

// change applies a change set that fits in one entry.
func (a *script) change(set ...catalog.Command) error { return a.step(a.steps(set...)[0]) }

// live describes the live APIs.
func (a *script) live() (text string) {
	for _, e := range a.m.state.catalog.Deployed() {
		text += fmt.Sprint(e.Key, e.Deployed.Number, e.Deployed.PublicURLs)
	}
	return text
}

// TestChangeSetMatchesModel checks that a change set is accepted exactly if its result has no conflict, whatever the order
// of its commands, and that a rejected one changes nothing.
func TestChangeSetMatchesModel(t *testing.T) {
	t.Parallel()
	keys, urls := []string{"a", "b", "c", "d"}, []string{"/a/x", "/b", "/x", "/y", "https://h.example/x"}
	rapid.Check(t, func(rt *rapid.T) {
		a, model := newScript(t), map[string][]string{}
		for range 8 {
			next := map[string][]string{}
			var set []catalog.Command
			for _, key := range rapid.Permutation(keys).Draw(rt, "order") {
				had, exists := model[key]
				switch action := rapid.IntRange(0, 3).Draw(rt, "action"); {
				case action == 0 && exists:
					set = append(set, catalog.Delete(key))
				case action <= 1 && exists:
					next[key] = had
				case action > 1:
					next[key] = append([]string(nil), rapid.SliceOfNDistinct(rapid.SampledFrom(urls), 0, 2, rapid.ID).Draw(rt, "urls")...)
					set = append(set, serve(key, next[key]...))
				}
			}
			owners, conflict := map[string]string{}, false
			for key, list := range next {
				for _, u := range list {
					atName, exists := next[u[1:2]]
					conflict = conflict || owners[u] != "" || exists && atName == nil
					owners[u] = key
				}
			}
			before := a.live()
			if err := a.change(set...); conflict != (err != nil) || conflict && a.live() != before {
				rt.Fatalf("from %v to %v: got %v and %s", model, next, err, a.live())
			}
			if conflict {
				continue
			}
			model = next
			for _, u := range urls {
				if got := a.m.state.catalog.URLOwner(u); got != owners[u] {
					rt.Fatalf("%s belongs to %q, want %q", u, got, owners[u])
				}
			}
		}
	})
}

// TestChangeSetIsStaged checks that a large change set has no effect before its last entry, survives a snapshot and other
// change sets, and takes effect once even if every step is repeated.
func TestChangeSetIsStaged(t *testing.T) {
	t.Parallel()
	a := newScript(t)
	large := serve("large", "/l")
	large.Draft.Document = make([]byte, 3*pieceBytes)
	rand.Read(large.Draft.Document)
	steps := a.steps(serve("first", "/f"), large)
	if err := a.step(steps[1]); !errors.Is(err, ErrNoChangeSet) {
		t.Fatalf("a piece without its start: %v", err)
	}
	for i, step := range steps {
		if _, ok := a.m.state.catalog.Entry("first"); ok {
			t.Fatalf("the change set took effect before step %d of %d", i+1, len(steps))
		}
		if err := errors.Join(a.change(serve("other")), a.step(step), a.step(step)); err != nil {
			t.Fatal(err)
		}
		restored, err := decodeState(a.m.state.append(nil))
		if err != nil || !bytes.Equal(restored.append(nil), a.m.state.append(nil)) {
			t.Fatalf("the snapshot differs after step %d: %v", i+1, err)
		}
		a.m.state = restored
	}
	if got, want := a.live(), "first1 [/f]large1 [/l]other4 []"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
	if err := a.do(Command{Kind: KindCheckpoint, Level: Level8, Term: 1, Time: changeSetTime + 1}); err != nil || len(a.m.state.changeSets) > 0 {
		t.Errorf("%d change sets are still remembered: %v", len(a.m.state.changeSets), err)
	}
}

// TestChangeSetBasis checks that an activation fails if a URL, a product or a secret has changed since it was checked.
func TestChangeSetBasis(t *testing.T) {
	t.Parallel()
	a := newScript(t)
	product := func(apis ...string) func() error {
		return func() error {
			return a.change(catalog.Put(config.Draft{Key: "p", Document: []byte("{}"), Offer: &config.Offer{APIs: apis}}, true))
		}
	}
	secret := func(op SecretOp, apis ...string) func() error {
		return func() error {
			return a.do(Command{Kind: KindSecret, Level: Level8, Secret: SecretCommand{Op: op, Secret: Secret{Name: "s", Sealed: []byte("v"), APIs: apis}}})
		}
	}
	for i, meanwhile := range []func() error{
		func() error { return a.change(serve("theirs", "/t")) }, func() error { return a.change(serve("theirs", "/u")) },
		product("ours"), product("ours", "theirs"), secret(PutSecret), secret(PutSecret, "theirs"), secret(DeleteSecret),
	} {
		activate := a.steps(serve("ours", "/o"))[0]
		activate.ID, activate.Basis = fmt.Sprint("guarded ", i), a.m.state.basis()
		if err := meanwhile(); err != nil {
			t.Fatal(err)
		}
		if err := a.step(activate); !errors.Is(err, catalog.ErrPrecondition) {
			t.Errorf("change %d went unnoticed: %v", i, err)
		}
		activate.Basis = a.m.state.basis()
		if err := a.step(activate); err != nil {
			t.Errorf("after checking again: %v", err)
		}
	}
}

// TestChangeSetKeepsBalances checks that one product with a balance stops the whole change set, and that the node is told
// which APIs to hold requests for.
func TestChangeSetKeepsBalances(t *testing.T) {
	t.Parallel()
	a := newScript(t)
	var withdrawn []string
	(&Store{machine: a.m}).OnWithdrawal(func(_ uint64, keys []string) { withdrawn = keys })
	limited := func(key string, most uint64) catalog.Command {
		c := serve(key)
		c.Draft.Limits = []quota.Limit{{Max: most, ResetSeconds: 60}}
		return c
	}
	prepaid := catalog.Put(config.Draft{Key: "llm", Document: []byte("{}"), Offer: &config.Offer{APIs: []string{"chat"}},
		Limits: []quota.Limit{quota.BalanceLimit(quota.Period{Unit: quota.Day, Zone: "UTC"}, 0)}}, true)
	topUp := func(id string, amount int64) error {
		return a.do(Command{Kind: KindTopUp, Level: Level8, TopUp: TopUpCommand{"llm", "acme", id, amount}})
	}
	create := Command{Kind: KindConsumer, Consumer: catalog.ConsumerCommand{Op: catalog.PutConsumer, Owner: "llm", ID: "acme"}}
	if err := errors.Join(a.change(prepaid, serve("chat"), limited("freed", 1), limited("raised", 1)), a.do(create), topUp("a", 5)); err != nil {
		t.Fatal(err)
	}
	before, prune := a.live(), []catalog.Command{catalog.Delete("chat"), catalog.Delete("llm"), serve("freed"), limited("raised", 2)}
	if err := a.change(prune...); !errors.Is(err, ErrHasBalance) || a.live() != before || withdrawn != nil {
		t.Fatalf("got %v, %s and withdrew %v", err, a.live(), withdrawn)
	}
	if err := errors.Join(topUp("b", -5), a.change(prune...)); err != nil || !slices.Equal(withdrawn, []string{"chat", "llm", "freed"}) {
		t.Fatalf("got %v and withdrew %v", err, withdrawn)
	}
	if got := a.m.state.quota.Owners(); !slices.Equal(got, []string{"raised"}) {
		t.Errorf("%v have limits, want only raised", got)
	}
}
