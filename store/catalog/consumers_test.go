package catalog

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"reflect"
	"runtime"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/tollgate/tollgate/store/config"
)

// Before feature level 6, several APIs could have the same key. Each API must keep recognizing its own consumer when
// some of them move to products, regardless of the order in which the index learned about the owners.
func TestSharedKeyAfterMove(t *testing.T) {
	key := sha256.Sum256([]byte("shared"))
	for _, order := range [][]string{{"shop", "chat", "books"}, {"books", "chat", "shop"}} {
		s := NewState()
		apply := func(c Command) {
			t.Helper()
			if _, err := s.Apply(c, 1); err != nil {
				t.Fatal(err)
			}
		}
		for _, d := range []config.Draft{{Key: "shop"}, {Key: "chat"}, {Key: "books"}, {Key: "p", Offer: &config.Offer{APIs: []string{"shop", "chat"}}}} {
			d.Document = []byte("{}")
			apply(Put(d, true))
		}
		for _, api := range order {
			for _, c := range []ConsumerCommand{{Op: PutConsumer}, {Op: AddKey, Prefix: "sh", Digest: key}} {
				c.Owner, c.ID = api, api+"-user"
				if err := s.ApplyConsumer(c, 1, false); err != nil {
					t.Fatal(err)
				}
			}
		}
		for _, moved := range []string{"shop", "chat"} {
			apply(Move(moved, "p"))
			for _, api := range order {
				if who, access := s.Callers().ByKey(api, key); access != KeyAllowed || who.ID != api+"-user" {
					t.Errorf("%v, after moving %s: at %s the key belongs to %+v with access %d", order, moved, api, who, access)
				}
			}
			if _, access := s.Callers().ByKey("other", key); access != KeyElsewhere {
				t.Errorf("%v: access %d at an API outside the product", order, access)
			}
		}
		for domain, id := range map[string]string{"books": "books-user", "p": "chat-user"} {
			if _, _, faults := s.PlanConsumerImport(domain, []ConsumerImport{{ID: id, Keys: [][sha256.Size]byte{key}}}); faults != nil {
				t.Errorf("%v: importing the key that %s already has: %v", order, id, faults[0].Err)
			}
		}
	}
}

// TestMove checks that consumers move to a product with their keys and plans, and that a rejected move changes
// nothing.
func TestMove(t *testing.T) {
	s := NewState()
	apply := func(c Command) (Result, error) { return s.Apply(c, 1) }
	for _, d := range []config.Draft{{Key: "shop"}, {Key: "other"}, {Key: "p", Offer: &config.Offer{APIs: []string{"shop"}}}, {Key: "draft", Offer: &config.Offer{APIs: []string{"shop"}}}} {
		d.Document = []byte("{}")
		if _, err := apply(Put(d, d.Key != "draft")); err != nil {
			t.Fatal(err)
		}
	}
	key := sha256.Sum256([]byte("k"))
	list := []ConsumerImport{{ID: "kim", Plan: "pro", Keys: [][sha256.Size]byte{key}}, {ID: "lee"}}
	for domain, list := range map[string][]ConsumerImport{"shop": list, "other": {{ID: "max"}}, "p": {{ID: "lee"}}} {
		if _, err := apply(ImportConsumers(domain, list)); err != nil {
			t.Fatal(err)
		}
	}
	before := consumersOf(s)
	var moved *MovedError
	for _, c := range []struct {
		from, to string
		is       func(error) bool
	}{
		{"shop", "nobody", func(err error) bool { return errors.Is(err, ErrNotFound) }},
		{"shop", "other", func(err error) bool { return errors.Is(err, ErrNotOffered) }},
		{"shop", "draft", func(err error) bool { return errors.Is(err, ErrNotOffered) }},
		{"other", "p", func(err error) bool { return errors.Is(err, ErrNotOffered) }},
		{"p", "p", func(err error) bool { return errors.Is(err, ErrNotOffered) }},
		{"shop", "p", func(err error) bool { return errors.As(err, &moved) && moved.ID == "lee" }},
	} {
		if _, err := apply(Move(c.from, c.to)); !c.is(err) || !bytes.Equal(consumersOf(s), before) {
			t.Errorf("%s to %s: %v; the consumers changed: %v", c.from, c.to, err, !bytes.Equal(consumersOf(s), before))
		}
	}
	if err := s.ApplyConsumer(ConsumerCommand{Op: DeleteConsumer, Owner: "p", ID: "lee"}, 1, true); err != nil {
		t.Fatal(err)
	}
	if _, err := apply(Move("shop", "p")); err != nil {
		t.Fatal(err)
	}
	who, access := s.Callers().ByKey("shop", key)
	if access != KeyAllowed || who.Owner != "p" || who.Plan != "pro" || who.Former != "shop" || !s.Moving("shop", "p") || s.Consumer("shop", "kim") != nil {
		t.Errorf("the key is that of %+v, %d", who, access)
	}
	again := NewState()
	if err := again.DecodeConsumers(consumersOf(s), true); err != nil || !bytes.Equal(consumersOf(again), consumersOf(s)) || !again.Moving("shop", "p") {
		t.Errorf("a snapshot in the middle of a move: %v", err)
	}
	res, err := apply(Carry("shop", "p"))
	if err != nil || len(res.Carried) != 2 || res.Carried[0].Plan != "pro" || res.To != "p" || s.Moving("shop", "p") {
		t.Errorf("carried %+v, %v", res, err)
	}
	if res, err = apply(Carry("shop", "p")); err != nil || res.Carried != nil {
		t.Errorf("carried twice: %+v, %v", res, err)
	}
}

func genConsumerImports(t *rapid.T) []ConsumerImport {
	ids := rapid.SliceOfNDistinct(rapid.SampledFrom([]string{"a", "b", "c", "kim@acme.example"}), 1, 4, rapid.ID).Draw(t, "ids")
	slices.Sort(ids)
	list := make([]ConsumerImport, len(ids))
	for i, id := range ids {
		list[i] = ConsumerImport{ID: id, Name: rapid.StringN(0, 9, -1).Draw(t, "name"), Plan: rapid.SampledFrom([]string{"", "pro"}).Draw(t, "plan")}
		if rapid.Bool().Draw(t, "labels") {
			list[i].Keep = KeepLabels | KeepName
			list[i].Labels = []Label{{"a", rapid.SampledFrom([]string{"", "x"}).Draw(t, "label")}, {"b", "y"}}
		}
		for range rapid.IntRange(0, 2).Draw(t, "keys") {
			list[i].Keys = append(list[i].Keys, sha256.Sum256([]byte{rapid.ByteRange(0, 30).Draw(t, "key")}))
		}
	}
	return list
}

// consumersOf returns the encoding of a state's consumers.
func consumersOf(s *State) []byte {
	var b bytes.Buffer
	_, _ = s.ConsumersPart(true).WriteTo(&b)
	return b.Bytes()
}

// TestTakeInAgainstSingleCommands checks that a bulk import either equals the individual commands or changes
// nothing. The planned import must have the same result and leave nothing to do.
func TestTakeInAgainstSingleCommands(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		state, slow, planned := NewState(), NewState(), NewState()
		for _, s := range []*State{state, slow, planned} {
			for _, key := range []string{"shop", "other"} {
				if _, err := s.Apply(Put(config.Draft{Key: key, Document: []byte("{}")}, true), 1); err != nil {
					t.Fatal(err)
				}
			}
			had := ConsumerCommand{Op: PutConsumer, Owner: "other", ID: "a"}
			if err := s.ApplyConsumer(had, 1, true); err != nil {
				t.Fatal(err)
			}
			had = ConsumerCommand{Op: AddKey, Owner: "other", ID: "a", Prefix: "tg_", Digest: sha256.Sum256([]byte{7})}
			if err := s.ApplyConsumer(had, 1, true); err != nil {
				t.Fatal(err)
			}
		}
		for now := int64(2); now < 5; now++ {
			list, before := genConsumerImports(t), consumersOf(state)
			_, err := state.Apply(ImportConsumers("shop", list), now)
			if err != nil {
				if !errors.Is(err, ErrKeyTaken) || !bytes.Equal(consumersOf(state), before) {
					t.Fatalf("%v, and the consumers have changed: %v", err, !bytes.Equal(consumersOf(state), before))
				}
			} else {
				for _, in := range list {
					if err := slow.ApplyConsumer(in.putCommand("shop"), now, true); err != nil {
						t.Fatal(err)
					}
					for _, k := range in.Keys {
						if err := slow.ApplyConsumer(ConsumerCommand{Op: AddKey, Owner: "shop", ID: in.ID, Prefix: DigestPrefix(k), Digest: k}, now, true); err != nil {
							t.Fatal(err)
						}
					}
				}
				if !bytes.Equal(consumersOf(state), consumersOf(slow)) {
					t.Fatal("the consumers differ from those of single commands")
				}
			}
			rest, changes, faults := planned.PlanConsumerImport("shop", list)
			if faults != nil {
				continue
			}
			if len(rest) != len(changes) {
				t.Fatalf("%d consumers change, %d changes are reported", len(rest), len(changes))
			}
			if rest != nil {
				if _, err := planned.Apply(ImportConsumers("shop", rest), now); err != nil {
					t.Fatalf("planned, but %v", err)
				}
			}
			if rest, _, faults := planned.PlanConsumerImport("shop", list); rest != nil || faults != nil {
				t.Fatalf("a second time, %v remains, and %v is wrong", rest, faults)
			}
			for _, in := range list {
				want := in.putCommand("shop")
				want = want.Resolved(planned.Consumer("shop", in.ID))
				if !reflect.DeepEqual(want.Labels, planned.Consumer("shop", in.ID).Labels) {
					t.Fatalf("%v has not the labels %v", planned.Consumer("shop", in.ID), want.Labels)
				}
			}
		}
	})
}

// A node with 1 GiB has to plan an import of a million consumers.
func TestPlanConsumerImportAllocations(t *testing.T) {
	list := make([]ConsumerImport, 20_000)
	for i := range list {
		id := fmt.Sprintf("c%05d", i)
		list[i] = ConsumerImport{ID: id, Keys: [][sha256.Size]byte{sha256.Sum256([]byte(id))}}
	}
	s := NewState()
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	rest, _, faults := s.PlanConsumerImport("shop", list)
	runtime.ReadMemStats(&after)
	if len(rest) != len(list) || faults != nil {
		t.Fatalf("%d consumers are planned, with the faults %v", len(rest), faults)
	}
	if each := (after.TotalAlloc - before.TotalAlloc) / uint64(len(list)); each > 1000 {
		t.Errorf("planning allocates %d bytes per consumer", each)
	}
}
