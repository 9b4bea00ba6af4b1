package quota

import (
	"fmt"
	"testing"
)

func TestTopAllocations(t *testing.T) {
	const callers = 10_000
	r := &rule{limit: Limit{Max: callers, ResetSeconds: 60, By: ByConsumer}, callers: newCallers()}
	for used := range uint64(callers) {
		r.callers.resting.Set(record{caller: DigestOf(r.seed, fmt.Append(nil, used)), ends: 2, limitValue: callers, used: used})
	}

	allocations := testing.AllocsPerRun(1, func() {
		if top := r.top(1, 2, Nearest); len(top) != 2 || top[0].Used != callers-1 || top[1].Used != callers-2 {
			t.Errorf("the top callers are %+v", top)
		}
	})
	if allocations > 100 {
		t.Errorf("ranking %d callers takes %.0f allocations", callers, allocations)
	}
}
