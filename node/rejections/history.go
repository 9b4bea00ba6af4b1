package rejections

import (
	"math"
	"slices"
	"sort"
	"unique"
)

// bounds limits the memory, and through it the journal's size.
type bounds struct {
	// counters is the number of combinations of caller and reason that can be recorded in one minute.
	counters int
	// callers and rows limit the history, and rowsPerCaller also limits the result of a query.
	callers, rows, rowsPerCaller int
}

// defaultBounds lets a caller be rejected for five reasons in every minute of the week. A row takes 16 bytes.
var defaultBounds = bounds{counters: 400_000, callers: 200_000, rows: 2_000_000, rowsPerCaller: 50_400}

// afterEviction returns the size to shrink to at a bound, which leaves enough room to make evictions rare.
func afterEviction(bound int) int { return bound - bound/8 }

// row counts one caller's rejections for one reason in one minute.
type row struct {
	minute minute
	count  uint32
	reason unique.Handle[Reason]
}

// series is one caller's history.
type series struct {
	rows []row // sorted by minute, and never empty
	// incomplete is the minute before which rows may have been evicted, or 0.
	incomplete minute
}

// history holds the rows of all callers. When it is full, it evicts the oldest rows of the callers that have the most, so a
// caller never loses a row while another one has more.
type history struct {
	bounds  bounds
	callers map[Caller]*series
	rows    int
	// incomplete is the minute before which any caller's rejections may be missing, or 0.
	incomplete minute
}

func newHistory(b bounds) *history { return &history{bounds: b, callers: map[Caller]*series{}} }

// add adds rows to a caller's counts, and advances its series.incomplete.
func (h *history) add(caller Caller, incomplete minute, rows ...row) {
	s := h.callers[caller]
	if s == nil {
		s = &series{}
		h.callers[caller] = s
	}
	s.incomplete = max(s.incomplete, incomplete)

	h.rows -= len(s.rows)
	for _, r := range rows {
		s.add(r)
	}
	h.rows += len(s.rows)

	if len(s.rows) > h.bounds.rowsPerCaller {
		h.trim(s, afterEviction(h.bounds.rowsPerCaller))
	}
	if len(h.callers) > h.bounds.callers {
		h.evictCallers()
	}
	if h.rows > h.bounds.rows {
		h.evictRows()
	}
}

func (s *series) add(r row) {
	end := len(s.rows)
	if end > 0 && s.rows[end-1].minute > r.minute {
		end = s.search(r.minute + 1)
	}

	for i := end - 1; i >= 0 && s.rows[i].minute == r.minute; i-- {
		if same := &s.rows[i]; same.reason == r.reason {
			same.count = uint32(min(uint64(same.count)+uint64(r.count), math.MaxUint32))
			return
		}
	}
	s.rows = slices.Insert(s.rows, end, r)
}

// search returns the position of the first row at or after a minute.
func (s *series) search(m minute) int {
	return sort.Search(len(s.rows), func(i int) bool { return s.rows[i].minute >= m })
}

// trim evicts all but a caller's latest rows.
func (h *history) trim(s *series, keep int) {
	if n := len(s.rows) - keep; n > 0 {
		s.incomplete = max(s.incomplete, s.rows[n-1].minute+1)
		h.deleteFirst(s, n)
	}
}

func (h *history) deleteFirst(s *series, n int) {
	s.rows = slices.Clone(s.rows[n:]) // releases the memory
	h.rows -= n
}

// evictRows trims all callers to the largest equal share that fits. Callers below it lose nothing.
func (h *history) evictRows() {
	lengths := make([]int, 0, len(h.callers))
	for _, s := range h.callers {
		lengths = append(lengths, len(s.rows))
	}
	slices.Sort(lengths)

	room := afterEviction(h.bounds.rows)
	share := 0
	for i, n := range lengths {
		share = room / (len(lengths) - i)
		if n > share {
			break
		}
		room -= n
	}

	for _, s := range h.callers {
		h.trim(s, max(share, 1))
	}
}

// evictCallers forgets the callers whose last rejection is the oldest.
func (h *history) evictCallers() {
	type seen struct {
		caller Caller
		last   minute
	}
	all := make([]seen, 0, len(h.callers))
	for caller, s := range h.callers {
		all = append(all, seen{caller, s.rows[len(s.rows)-1].minute})
	}
	slices.SortFunc(all, func(a, b seen) int { return int(a.last) - int(b.last) })

	for _, c := range all[:len(all)-afterEviction(h.bounds.callers)] {
		h.rows -= len(h.callers[c.caller].rows)
		h.incomplete = max(h.incomplete, c.last+1)
		delete(h.callers, c.caller)
	}
}

// deleteBefore deletes the rows before a minute, and reports whether there were any.
func (h *history) deleteBefore(m minute) bool {
	before := h.rows
	for caller, s := range h.callers {
		if n := s.search(m); n > 0 {
			h.deleteFirst(s, n)
		}
		if len(s.rows) == 0 {
			delete(h.callers, caller)
		}
	}
	return h.rows < before
}

// encode returns the whole history as frames.
func (h *history) encode() []byte {
	var w frameWriter
	w.markIncomplete(h.incomplete)
	for caller, s := range h.callers {
		w.add(caller, s.incomplete, s.rows...)
	}
	return w.finish()
}
