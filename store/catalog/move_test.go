package catalog

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"testing"

	"github.com/tollgate/tollgate/store/config"
)

// TestMove: the consumers of an API become those of a product, with keys and plans. A move that cannot be
// made changes nothing.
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
		if _, err := apply(TakeIn(domain, list)); err != nil {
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
	if err := s.ApplyConsumer(ConsumerCommand{Op: DeleteConsumer, Domain: "p", ID: "lee"}, 1, true); err != nil {
		t.Fatal(err)
	}
	if _, err := apply(Move("shop", "p")); err != nil {
		t.Fatal(err)
	}
	who, access := s.Callers().ByKey("shop", key)
	if access != KeyAllowed || who.Domain != "p" || who.Plan != "pro" || who.Former != "shop" || !s.Moving("shop", "p") || s.Consumer("shop", "kim") != nil {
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
