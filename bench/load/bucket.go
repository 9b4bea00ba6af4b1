package load

import (
	"cmp"
	"slices"
	"time"

	"github.com/tollgate/tollgate/bench/report"
)

// Bucket is a token bucket that holds Burst units, starts full, and gains a unit every Interval.
type Bucket struct {
	Burst    uint64
	Interval time.Duration
	// Withheld is the refill time that the bucket may lack without rejecting early.
	Withheld time.Duration
}

// Exactness checks one caller's complete history against the bucket, which counts as one window. Like the function
// Exactness, it counts only what a client can prove. It takes quadratic time.
//
// Over is the largest excess over Burst plus the refill in any interval. Late is the largest number of requests that
// were admitted after a rejection before their units can have been due. Early is the most units that the bucket must
// have held when it rejected a request.
func (b Bucket) Exactness(requests []Request) report.Exactness {
	e := report.Exactness{Limit: b.Burst, Windows: 1, Counters: 1}
	admitted := withVerdict(requests, Admitted)
	rejected := withVerdict(requests, Rejected)
	slices.SortFunc(admitted, func(a, b Request) int { return cmp.Compare(a.End, b.End) })

	for _, first := range admitted {
		e.Over = max(e.Over, b.excess(admitted, first.Begin, first.Begin, float64(b.Burst)))
	}

	unexplained := takers(requests)
	for _, r := range rejected {
		// The bucket held less than one unit at some point during r.
		e.Late = max(e.Late, b.excess(admitted, r.End+1, r.Begin, 1))
		perhaps, _ := slices.BinarySearch(unexplained.begins, r.End)
		e.Early = max(e.Early, above(b.minHeld(admitted, r), uint64(perhaps)))
	}

	if len(rejected) > 0 && len(admitted) > 0 {
		e.Used = float64(len(admitted)) / float64(uint64(len(admitted))+e.Early)
	}
	return e
}

// excess returns by how much the admissions that began at from or later outran the refill, given that the bucket held
// at most the given units at since. The admissions must be sorted by End.
func (b Bucket) excess(admitted []Request, from, since time.Duration, held float64) (largest uint64) {
	var n uint64
	for _, a := range admitted {
		if a.Begin >= from {
			n++
			span := a.End - since
			largest = max(largest, above(n, uint64(held+b.refill(span+clockMargin(span)))))
		}
	}
	return largest
}

// minHeld returns the fewest whole units that the admissions can have left in the bucket while r was decided. They
// must be sorted by End. The bucket was last full just before one of them, so it tries each.
func (b Bucket) minHeld(admitted []Request, r Request) uint64 {
	lowest := float64(b.Burst)
	taken := 0.0
	for _, a := range slices.Backward(admitted) {
		if a.Begin <= r.End {
			taken++
			span := r.Begin - a.End
			lowest = min(lowest, float64(b.Burst)-taken+b.refill(span-clockMargin(span)-b.Withheld))
		}
	}
	return uint64(max(lowest, 0))
}

// refill returns the units that the bucket gains in d.
func (b Bucket) refill(d time.Duration) float64 { return float64(max(d, 0)) / float64(b.Interval) }
