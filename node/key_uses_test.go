package node

import (
	"errors"
	"testing"
	"time"

	"github.com/tollgate/tollgate/store/catalog"
)

func TestKeyUsesAreBatchedWithoutAllocating(t *testing.T) {
	now := time.Unix(1_000_000, 0)
	u := &keyUses{clock: func() time.Time { return now }}
	u.refresh()
	who := &catalog.Consumer{Owner: "maps", ID: "acme"}
	fresh, stale := &catalog.Key{Prefix: "fresh", LastUsed: now.Unix() - 60}, &catalog.Key{Prefix: "stale", LastUsed: now.Unix() - 3600}
	if allocs := testing.AllocsPerRun(100, func() { u.note(who, fresh); u.note(who, stale) }); allocs != 0 {
		t.Errorf("repeated requests allocate %v times", allocs)
	}
	u.flush(func([]catalog.KeyUse) error { return errors.New("no leader") })
	now = now.Add(2 * time.Hour)
	u.refresh()
	u.note(who, stale)
	var sent []catalog.KeyUse
	send := func(batch []catalog.KeyUse) error {
		sent = append(sent, batch...)
		return nil
	}
	u.flush(send)
	u.flush(send)
	if len(sent) != 1 || sent[0].Prefix != "stale" || sent[0].At != now.Unix() {
		t.Errorf("after an outage, the reports are %+v", sent)
	}

	keys := make([]catalog.Key, maxKeyUses+1)
	for i := range keys {
		u.note(who, &keys[i])
	}
	sent = nil
	u.flush(send)
	if len(sent) != keyUseBatches*catalog.MaxKeyUses || int(u.count.Load())+len(sent) != maxKeyUses {
		t.Errorf("%d reports were sent, and %d are left", len(sent), u.count.Load())
	}
}
