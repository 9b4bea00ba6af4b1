package quota

import (
	"cmp"
	"slices"
)

// MostUsed and Nearest are sort keys for Top. MostUsed ranks callers by the units they have used, and Nearest
// by the fraction of their limit that they have used.
func MostUsed(r *Reading) float64 { return float64(r.Used) }
func Nearest(r *Reading) float64  { return float64(r.Used) / float64(max(r.WindowMax, 1)) }

// Top returns the n highest-ranking callers under each of an API's per-caller limits, in descending order. It
// scans every caller, but ranks only those with an open window. It skips the meter that records what balances pay.
func (s *Snapshot) Top(owner string, now int64, n int, order func(*Reading) float64) (list []CallerReading) {
	deployed, _ := s.owners.Get(owner)
	if deployed == nil {
		return nil
	}

	for _, r := range deployed.rules {
		if r.callers != nil && !r.isUndeployed() && !r.limit.Prepaid {
			list = append(list, r.top(now, n, order)...)
		}
	}
	return list
}

// top implements Top for one rule. The console polls it, so it rules out most callers without building their readings.
func (r *rule) top(now int64, n int, order func(*Reading) float64) (top []CallerReading) {
	var scores []float64
	var c CallerReading // shared, because passing it to order moves it to the heap
	isTooLow := func() bool { return len(top) == n && order(&c.Reading) <= scores[n-1] }
	isBucket := r.limit.IsBucket()

	r.callers.each(func(rec record, busy *counter) bool {
		if busy == nil {
			c.Used = rec.used
			c.WindowMax = r.keptLimit(rec.limitValue, rec.revision) // an override can only lower the rank
			if rec.ends <= now || (!isBucket && isTooLow()) {
				return true
			}
		}

		c = r.readForRanking(rec, busy, now)
		if c.WindowEnds <= now || isTooLow() {
			return true
		}

		score := order(&c.Reading)
		i, _ := slices.BinarySearchFunc(scores, score, func(a, b float64) int { return cmp.Compare(b, a) })
		kept := min(len(top)+1, n)
		top = slices.Insert(top, i, c)[:kept]
		scores = slices.Insert(scores, i, score)[:kept]
		return true
	})
	return top
}

// readForRanking returns the fields that Top needs, for a caller from callers.each.
func (r *rule) readForRanking(rec record, busy *counter, now int64) CallerReading {
	c := CallerReading{Digest: rec.caller, Reading: Reading{
		Limit:      r.limit,
		Used:       rec.used,
		WindowMax:  r.keptLimit(rec.limitValue, rec.revision),
		Window:     rec.windowID,
		WindowEnds: rec.ends,
		Phase:      rec.phase,
	}}
	if r.overrides.Has(rec.caller) {
		c.WindowMax = rec.limitValue
	}

	if busy != nil {
		view := *busy
		view.rule = r
		view.preview(0)
		w := &view.window
		c = CallerReading{Digest: busy.caller, Reading: Reading{
			Limit:      r.limit,
			Used:       w.used,
			Leased:     w.leased(),
			WindowMax:  w.globalMax(),
			Window:     w.windowID,
			WindowEnds: w.ends,
			Phase:      w.phase,
		}}
	}

	if r.limit.IsBucket() {
		resting := rec.counter(r)
		c.Reading = cmp.Or(busy, &resting).readBucket(now)
	}
	return c
}
