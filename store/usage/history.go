package usage

import (
	"cmp"
	"slices"
	"time"

	"github.com/tollgate/tollgate/store/quota"
)

// HistoryWindows is how many windows a History keeps per caller.
const HistoryWindows = 12

// History indexes the latest records of one limit by caller, so that a lookup doesn't read the files. It is immutable.
type History struct {
	limit quota.LimitName
	// seeds lists the seeds of the limit's rules. There are several if it was removed and deployed again.
	seeds   []quota.Seed
	callers map[quota.Digest][]windowUnits
}

type windowUnits struct{ ends, units int64 }

// Total is what a caller was served in one window.
type Total struct {
	From, To time.Time
	Units    int64
}

// Version returns a number that changes whenever records are added or removed.
func (f *Files) Version() int64 {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.size + int64(len(f.files))<<40 + int64(len(f.archives))<<52
}

// History reads the records of one limit for the windows that began recently enough to be among the latest.
func (f *Files) History(owner string, limit quota.LimitName, now time.Time) (*History, error) {
	h := &History{limit: limit, callers: map[quota.Digest][]windowUnits{}}
	length := time.Duration(max(limit.ResetSeconds, limit.Period.Unit.Seconds())) * time.Second
	q := Query{Owner: owner, Limits: []quota.LimitName{limit}, From: now.Add(-(HistoryWindows + 2) * length)}

	return h, f.each(q, func(b *Batch, i int) error {
		r := &b.Records[i]
		if !slices.Contains(h.seeds, r.Seed) {
			h.seeds = append(h.seeds, r.Seed)
		}

		list := h.callers[r.Caller]
		switch {
		case !r.Late:
			h.callers[r.Caller] = addUnits(list, windowUnits{r.Ends, r.Units})
		case len(list) > 0: // a correction doesn't say when its window ended, but it closely follows the record
			list[len(list)-1].units += r.Units
		}
		return nil
	})
}

// addUnits adds to a list that is sorted by end. A window has several records if it was reset.
func addUnits(list []windowUnits, w windowUnits) []windowUnits {
	i, ok := slices.BinarySearchFunc(list, w, func(a, b windowUnits) int { return cmp.Compare(a.ends, b.ends) })
	if ok {
		list[i].units += w.units
		return list
	}

	list = slices.Insert(list, i, w)
	return slices.Delete(list, 0, max(len(list)-HistoryWindows, 0))
}

// Of returns a caller's windows, oldest first. The caller is identified as in Query.
func (h *History) Of(caller []byte) (totals []Total) {
	var list []windowUnits
	for _, seed := range h.seeds {
		for _, w := range h.callers[quota.DigestOf(seed, caller)] {
			list = addUnits(list, w)
		}
	}

	for _, w := range list {
		totals = append(totals, Total{begin(h.limit, w.ends), time.UnixMilli(w.ends).UTC(), w.units})
	}
	return totals
}
