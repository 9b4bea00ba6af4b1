package store

import (
	"reflect"
	"testing"
)

// A re-encryption that races with a new value or a delete must not bring the old value back.
func TestSecretCommands(t *testing.T) {
	s := newState()
	for i, step := range []struct {
		op               SecretOp
		sealed, replaces string
		apis             []string
		want             string
	}{
		{op: PutSecret, sealed: "a", apis: []string{"chat*"}, want: "a"},
		{op: ResealSecret, sealed: "a2", replaces: "a", want: "a2"},
		{op: PutSecretValue, sealed: "b", want: "b"},
		{op: ResealSecret, sealed: "a3", replaces: "a2", want: "b"},
		{op: DeleteSecret},
		{op: ResealSecret, sealed: "b2", replaces: "b"},
	} {
		earlier, had := s.snapshot(), string(s.secrets["k"].Sealed)
		c := Command{Kind: KindSecret, Secret: SecretCommand{step.op, Secret{Name: "k", Sealed: []byte(step.sealed), APIs: step.apis}, []byte(step.replaces)}}
		c.Level = Level6
		if _, err := decode(c.Append(nil)); err == nil || c.MinLevel() != Level7 {
			t.Fatal("a secret is accepted below feature level 7")
		}
		c.Level = Level7
		d, err := decode(c.Append(nil))
		if err != nil {
			t.Fatal(err)
		}
		s.apply(uint64(i+1), 1, &d)
		got, exists := s.secrets["k"]
		if string(got.Sealed) != step.want || exists != (step.want != "") || exists && got.Allows("shop") {
			t.Errorf("step %d: got %+v, want the value %q and the restriction", i, got, step.want)
		}
		if string(earlier.secrets["k"].Sealed) != had {
			t.Errorf("step %d changed an earlier snapshot", i)
		}
		if again, err := decodeState(s.append(nil)); err != nil || !reflect.DeepEqual(again.secrets, s.secrets) {
			t.Errorf("step %d: the snapshot has %+v, %v", i, again.secrets, err)
		}
	}
}
