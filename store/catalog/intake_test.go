package catalog

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"reflect"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/tollgate/tollgate/store/config"
)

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

// consumersOf is all that a state has of consumers.
func consumersOf(s *State) []byte {
	var b bytes.Buffer
	_, _ = s.ConsumersPart(true).WriteTo(&b)
	return b.Bytes()
}

// TestTakeInAgainstSingleCommands: a change of many consumers comes to the same as one command after
// the other, or changes nothing. What was planned comes to the same, too, and then nothing is left to do.
func TestTakeInAgainstSingleCommands(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		state, slow, planned := NewState(), NewState(), NewState()
		for _, s := range []*State{state, slow, planned} {
			for _, key := range []string{"shop", "other"} {
				if _, err := s.Apply(Put(config.Draft{Key: key, Document: []byte("{}")}, true), 1); err != nil {
					t.Fatal(err)
				}
			}
			had := ConsumerCommand{Op: PutConsumer, Domain: "other", ID: "a"}
			if err := s.ApplyConsumer(had, 1, true); err != nil {
				t.Fatal(err)
			}
			had = ConsumerCommand{Op: AddKey, Domain: "other", ID: "a", Prefix: "tg_", Digest: sha256.Sum256([]byte{7})}
			if err := s.ApplyConsumer(had, 1, true); err != nil {
				t.Fatal(err)
			}
		}
		for now := int64(2); now < 5; now++ {
			list, before := genConsumerImports(t), consumersOf(state)
			_, err := state.Apply(TakeIn("shop", list), now)
			if err != nil {
				if !errors.Is(err, ErrKeyTaken) || !bytes.Equal(consumersOf(state), before) {
					t.Fatalf("%v, and the consumers have changed: %v", err, !bytes.Equal(consumersOf(state), before))
				}
			} else {
				for _, in := range list {
					if err := slow.ApplyConsumer(in.putOf("shop"), now, true); err != nil {
						t.Fatal(err)
					}
					for _, k := range in.Keys {
						if err := slow.ApplyConsumer(ConsumerCommand{Op: AddKey, Domain: "shop", ID: in.ID, Prefix: DigestPrefix(k), Digest: k}, now, true); err != nil {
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
				t.Fatalf("%d consumers change, %d changes are told", len(rest), len(changes))
			}
			if rest != nil {
				if _, err := planned.Apply(TakeIn("shop", rest), now); err != nil {
					t.Fatalf("planned, but %v", err)
				}
			}
			if rest, _, faults := planned.PlanConsumerImport("shop", list); rest != nil || faults != nil {
				t.Fatalf("a second time, %v remains, and %v is wrong", rest, faults)
			}
			for _, in := range list {
				want := in.putOf("shop")
				if want = want.Whole(planned.Consumer("shop", in.ID)); !reflect.DeepEqual(want.Labels, planned.Consumer("shop", in.ID).Labels) {
					t.Fatalf("%v has not the labels %v", planned.Consumer("shop", in.ID), want.Labels)
				}
			}
		}
	})
}
