package store

import (
	"errors"
	"fmt"
	"strings"
	"testing"
)

// TestSealed checks that all replicas set, replace and remove values identically, and that a snapshot excludes
// later changes.
func TestSealed(t *testing.T) {
	t.Parallel()
	r := newReplicas(t)
	r.level = Level5
	set := func(pairs ...string) {
		t.Helper()
		var list []Sealed
		for i := 0; i < len(pairs); i += 2 {
			list = append(list, Sealed{pairs[i], []byte(pairs[i+1])})
		}
		r.must(Command{Kind: KindSealed, Sealed: list})
	}
	text := func(s sealed) string {
		out := ""
		for _, v := range s.list("a/") {
			out += fmt.Sprintf("%s=%s ", v.Key, v.Value)
		}
		return out
	}
	set("a/1", "x", "a/2", "y", "b", "z")
	shot := r.a.state.snapshot()
	set("a/1", "", "a/2", "new", "a/3", "w", "none", "")
	if got := text(r.a.state.sealed); got != "a/2=new a/3=w " {
		t.Errorf("there is %q", got)
	}
	if got := text(shot.sealed); got != "a/1=x a/2=y " {
		t.Errorf("a snapshot has %q", got)
	}
}

// TestSealedHasLevel checks that sealed values need their feature level, because older members would stop at
// such an entry.
func TestSealedHasLevel(t *testing.T) {
	t.Parallel()
	c := Command{Kind: KindSealed, Sealed: []Sealed{{"k", []byte("v")}}}
	if got := c.MinLevel(); got != Level5 {
		t.Errorf("it needs rules %d", got)
	}
	c.Level = Level4
	if _, err := DecodeCommand(c.Append(nil)); err == nil {
		t.Error("it is accepted at feature level 4")
	}
}

// TestRestoreSealed checks that a backup restores missing values but never overwrites newer ones.
func TestRestoreSealed(t *testing.T) {
	t.Parallel()
	from, to := newReplicas(t), newReplicas(t)
	from.level, to.level = Level5, Level5
	from.must(Command{Kind: KindSealed, Sealed: []Sealed{{"a", []byte("old")}, {"b", []byte("only here")}}})
	to.must(Command{Kind: KindSealed, Sealed: []Sealed{{"a", []byte("new")}}})
	to.restore(from.backup())
	if a, b := to.a.state.sealed.get("a"), to.a.state.sealed.get("b"); string(a) != "new" || string(b) != "only here" {
		t.Errorf("a is %q, b is %q", a, b)
	}
}

// TestSealedBounds checks the limits on the size and number of values.
func TestSealedBounds(t *testing.T) {
	t.Parallel()
	for _, bad := range []Sealed{{"", []byte("v")}, {strings.Repeat("k", maxSealedKey+1), nil}, {"k", make([]byte, MaxSealedBytes+1)}} {
		c := Command{Kind: KindSealed, Level: Level5, Sealed: []Sealed{bad}}
		if _, err := DecodeCommand(c.Append(nil)); err == nil {
			t.Errorf("a key of %d bytes with a value of %d is read", len(bad.Key), len(bad.Value))
		}
	}
	var s sealed
	for i := range maxSealed {
		if err := s.set([]Sealed{{fmt.Sprint(i), []byte("v")}}); err != nil {
			t.Fatal(err)
		}
	}
	if err := s.set([]Sealed{{"more", []byte("v")}}); !errors.Is(err, ErrManySealed) {
		t.Errorf("one more: %v", err)
	}
	if err := s.set([]Sealed{{"1", []byte("renewed")}, {"2", nil}}); err != nil {
		t.Errorf("replacing an existing value: %v", err)
	}
}
