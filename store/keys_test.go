package store

import (
	"crypto/sha256"
	"fmt"
	"testing"

	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config"
)

// TestKeys checks that API key lookups follow additions and removals, and work after a restore.
func TestKeys(t *testing.T) {
	t.Parallel()
	m := newMachine(func(string, uint64) {}, nil)
	s := &Store{machine: m}
	index := uint64(1)
	apply := func(c Command) error {
		c.Level = Level3
		index++
		return m.Apply(index, 1, c.Append(nil)).(Result).Err
	}
	do := func(c catalog.ConsumerCommand, want error) {
		t.Helper()
		c.Owner = "d"
		if err := apply(Command{Kind: KindConsumer, Consumer: c}); err != want {
			t.Errorf("%+v: %v, want %v", c, err, want)
		}
	}
	has := func(key, id, plan string) {
		t.Helper()
		c, access := s.Caller("d", sha256.Sum256([]byte(key)))
		if c == nil {
			c = &catalog.Consumer{}
		}
		if c.ID != id || c.Plan != plan || (access == catalog.KeyAllowed) != (id != "") {
			t.Errorf("%s is of %q, %q, want %q, %q", key, c.ID, c.Plan, id, plan)
		}
	}
	add := func(id, key string) catalog.ConsumerCommand {
		return catalog.ConsumerCommand{Op: catalog.AddKey, ID: id, Prefix: key, Digest: sha256.Sum256([]byte(key))}
	}
	do(catalog.ConsumerCommand{Op: catalog.PutConsumer, ID: "kim"}, catalog.ErrNotFound)
	put := catalog.Put(config.Draft{Key: "d", Document: []byte("{}")}, true)
	if err := apply(Command{Kind: KindCatalog, Catalog: &put}); err != nil {
		t.Fatal(err)
	}
	do(add("kim", "k1"), catalog.ErrNoConsumer)
	do(catalog.ConsumerCommand{Op: catalog.PutConsumer, ID: "kim", Plan: "pro"}, nil)
	do(catalog.ConsumerCommand{Op: catalog.PutConsumer, ID: "lee"}, nil)
	do(add("kim", "k1"), nil)
	do(add("lee", "k1"), catalog.ErrKeyTaken)
	do(add("kim", "k2"), nil)
	has("k1", "kim", "pro")
	do(catalog.ConsumerCommand{Op: catalog.PutConsumer, ID: "kim", Plan: "free"}, nil)
	has("k2", "kim", "free")
	do(catalog.ConsumerCommand{Op: catalog.DeleteKey, ID: "kim", Prefix: "k1"}, nil)
	do(catalog.ConsumerCommand{Op: catalog.DeleteKey, ID: "kim", Prefix: "k1"}, catalog.ErrNoKey)
	has("k1", "", "")
	snapshot := m.state.append(nil)
	do(catalog.ConsumerCommand{Op: catalog.DeleteConsumer, ID: "kim"}, nil)
	has("k2", "", "")
	restored, err := decodeState(snapshot)
	if err != nil {
		t.Fatal(err)
	}
	m.state = restored
	m.callers.Store(restored.catalog.Callers())
	has("k2", "kim", "free")
	remove := catalog.Delete("d")
	if err := apply(Command{Kind: KindCatalog, Catalog: &remove}); err != nil {
		t.Fatal(err)
	}
	has("k2", "", "")
	if n := len(m.state.catalog.FindConsumers("d", catalog.ConsumerSearch{}, 9)); n != 0 {
		t.Errorf("%d consumers outlive their API", n)
	}
}

// BenchmarkConsumer measures looking up a consumer by API key among 100,000, including the digest, both for one
// hot key and for a different key each time.
func BenchmarkConsumer(b *testing.B) {
	const consumers = 100_000
	m := newMachine(func(string, uint64) {}, nil)
	s := &Store{machine: m}
	texts := make([][]byte, consumers)
	put := catalog.Put(config.Draft{Key: "d", Document: []byte("{}")}, true)
	if _, err := m.state.catalog.Apply(put, 1); err != nil {
		b.Fatal(err)
	}
	for i := range texts {
		texts[i] = fmt.Appendf(nil, "tg_%043d", i)
		for _, c := range []catalog.ConsumerCommand{{Op: catalog.PutConsumer}, {Op: catalog.AddKey, Prefix: "tg_", Digest: sha256.Sum256(texts[i])}} {
			c.Owner, c.ID = "d", fmt.Sprint("c", i)
			if err := m.state.catalog.ApplyConsumer(c, 1, true); err != nil {
				b.Fatal(err)
			}
		}
	}
	for name, step := range map[string]int{"hot": 0, "cold": 7919} {
		b.Run(name, func(b *testing.B) {
			b.ReportAllocs()
			for i := 0; b.Loop(); i = (i + step) % consumers {
				if _, access := s.Caller("d", sha256.Sum256(texts[i])); access != catalog.KeyAllowed {
					b.Fatal("no consumer")
				}
			}
		})
	}
}
