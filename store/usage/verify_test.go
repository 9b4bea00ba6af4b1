package usage

import (
	"errors"
	"os"
	"testing"
	"time"
)

// TestVerify checks that damage counts only among the records that a snapshot relies on, and that a torn write never does.
func TestVerify(t *testing.T) {
	dir := t.TempDir()
	f := open(t, dir)
	b := batch(3, used(monthly, "a", january, 1))
	b.At = time.Now().UnixMilli() // Sync would rotate a file that begins with an old batch
	f.Add(b)
	records := int(f.size)
	f.Add(Batch{Index: 5})
	if err := f.Sync(5); err != nil {
		t.Fatal(err)
	}
	f.Add(batch(9, used(monthly, "b", january, 2)))

	path := f.path(f.latest())
	whole, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	verify := func(data []byte) error { return errors.Join(os.WriteFile(path, data, 0o600), Verify(dir, 5)) }
	for at := range whole {
		if err := verify(whole[:at]); err != nil {
			t.Errorf("torn after %d bytes: %v", at, err)
		}

		whole[at] ^= 1 << (at % 8)
		err := verify(whole)
		if _, damaged := errors.AsType[*DamageError](err); damaged != (at < records) {
			t.Errorf("a flip in byte %d: %v", at, err)
		}
		whole[at] ^= 1 << (at % 8)
	}
}
