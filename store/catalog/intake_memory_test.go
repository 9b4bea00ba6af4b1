package catalog

import (
	"crypto/sha256"
	"fmt"
	"runtime"
	"testing"
)

// A node with 1 GiB has to plan an import of a million consumers.
func TestPlanConsumerImportMemory(t *testing.T) {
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
