package store

import (
	"bytes"
	"reflect"
	"testing"
	"unsafe"

	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config"
)

// TestExpiryHasLevel checks that the commands about expiry survive the log and a snapshot, and need level 7.
func TestExpiryHasLevel(t *testing.T) {
	consumer := func(c catalog.ConsumerCommand) Command {
		c.Owner, c.ID = "d", "kim"
		return Command{Kind: KindConsumer, Consumer: c}
	}
	imported := func(in catalog.ConsumerImport) Command {
		in.ID = "kim"
		return Command{Kind: KindCatalog, Catalog: new(catalog.ImportConsumers("d", []catalog.ConsumerImport{in}))}
	}
	s := newState()
	s.apply(1, 1, &decoded{Command: Command{Kind: KindCatalog, Level: Level7, Catalog: new(catalog.Put(config.Draft{Key: "d", Document: []byte("{}")}, true))}})
	a, b, c := [32]byte{1}, [32]byte{2}, [32]byte{3}
	for i, cmd := range []Command{
		imported(catalog.ConsumerImport{Keys: [][32]byte{a}, Expiries: []catalog.ImportExpiry{{Digest: a, Expires: 100}}}),
		consumer(catalog.ConsumerCommand{Op: catalog.AddKey, Prefix: "b", Digest: b, Expires: 900}),
		consumer(catalog.ConsumerCommand{Op: catalog.NoteKey, Prefix: "b", Notice: catalog.NoticePublished}),
		consumer(catalog.ConsumerCommand{Op: catalog.AddKey, Prefix: "c", Digest: c, OthersExpire: 500}),
		imported(catalog.ConsumerImport{Expiries: []catalog.ImportExpiry{{Digest: a, Expires: 200}, {Digest: c, Expires: 700}}}),
	} {
		cmd.Level = Level6
		if _, err := DecodeCommand(cmd.Append(nil)); err == nil || cmd.MinLevel() != Level7 {
			t.Errorf("command %d: level %d, and at level 6 the error %v", i, cmd.MinLevel(), err)
		}
		cmd.Level = Level7
		d := mustDecode(t, cmd.Append(nil))
		if res := s.apply(uint64(i+2), 1, d); res.Err != nil || !reflect.DeepEqual(d.Command, cmd) {
			t.Fatalf("command %d: %v, decoded as %+v", i, res.Err, d.Command)
		}
	}
	again, err := decodeState(s.append(nil))
	if err != nil || !bytes.Equal(again.append(nil), s.append(nil)) {
		t.Fatalf("the snapshot changes: %v", err)
	}
	kim := again.catalog.Consumer("d", "kim")
	if got := [...]catalog.Expiry{kim.KeyExpiry(a), kim.KeyExpiry(b), kim.KeyExpiry(c)}; got != [...]catalog.Expiry{100, 500, 700} {
		t.Errorf("the keys expire at %d", got)
	}
	repeated := consumer(catalog.ConsumerCommand{Op: catalog.NoteKey, Prefix: "b", Notice: catalog.NoticePublished})
	if res := again.apply(9, 1, &decoded{Command: repeated}); res.Err != catalog.ErrNoticed {
		t.Errorf("a repeated warning: %v", res.Err)
	}
}

// TestRotationMakesRoom checks that expired keys don't count toward the limit, and that valid ones do.
func TestRotationMakesRoom(t *testing.T) {
	s := catalog.NewState()
	if _, err := s.Apply(catalog.Put(config.Draft{Key: "d", Document: []byte("{}")}, true), 0); err != nil {
		t.Fatal(err)
	}
	if err := s.ApplyConsumer(catalog.ConsumerCommand{Op: catalog.PutConsumer, Owner: "d", ID: "kim"}, 0, true); err != nil {
		t.Fatal(err)
	}
	rotate := func(i byte, now int64) error {
		digest := [32]byte{i}
		return s.ApplyConsumer(catalog.ConsumerCommand{Op: catalog.AddKey, Owner: "d", ID: "kim", Prefix: catalog.DigestPrefix(digest), Digest: digest, OthersExpire: 5}, now, true)
	}
	for i := range byte(catalog.MaxConsumerKeys) {
		if err := rotate(i, 0); err != nil {
			t.Fatal(err)
		}
	}
	if early, late := rotate(200, 4999), rotate(200, 5000); early != catalog.ErrManyKeys || late != nil {
		t.Errorf("before the expiry: %v; after it: %v", early, late)
	}
}

// TestConsumerSize keeps consumers and keys in their allocation size classes, since there can be millions.
func TestConsumerSize(t *testing.T) {
	if c, k := unsafe.Sizeof(catalog.Consumer{}), unsafe.Sizeof(catalog.Key{}); c > 160 || k > 80 {
		t.Errorf("a consumer has %d bytes, and a key %d", c, k)
	}
}
