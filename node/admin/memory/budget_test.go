package memory

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

func TestGrowingRequestsTakeTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size = 64 << 20
		b := NewBudget(func() int64 { return size })
		var mu sync.Mutex
		var total, peak int64
		use := func(bytes int64) {
			mu.Lock()
			defer mu.Unlock()
			total += bytes
			peak = max(peak, total)
		}

		var wg sync.WaitGroup
		for range 100 {
			wg.Go(func() {
				r := b.Begin()
				defer r.Shrink(0)
				for step := int64(1024); r.Bytes() < size; step = r.Bytes() {
					if err := r.Grow(t.Context(), step); err != nil {
						t.Error(err)
						return
					}
					use(step)
					time.Sleep(time.Millisecond)
				}
				use(-size)
			})
		}
		wg.Wait()

		if peak > 3*size {
			t.Errorf("the requests had %d MiB at once", peak>>20)
		}
	})
}

func TestLargeRequestDelaysOnlyLargeOnes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := NewBudget(func() int64 { return 1 << 30 })
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()

		if err := errors.Join(b.Begin().Grow(ctx, 100<<20), b.Begin().Grow(ctx, 2<<20)); err != nil {
			t.Fatal(err)
		}
		if err := b.Begin().Grow(ctx, 100<<20); !errors.Is(err, ErrBusy) {
			t.Errorf("got %v, want %v", err, ErrBusy)
		}
	})
}
