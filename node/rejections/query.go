package rejections

import (
	"cmp"
	"fmt"
	"slices"
	"time"
)

// Query selects the rejections of the consumers that have one ID.
type Query struct {
	// Owners lists the APIs and products to which the consumers belong, without duplicates.
	Owners []string
	ID     string
	// API, if set, selects only the requests to this API.
	API string
	// From and To select the minutes that overlap the range. To is exclusive.
	From, To time.Time
}

// Count is the number of a consumer's requests that were rejected for one reason in one minute.
type Count struct {
	Minute time.Time
	Owner  string
	Reason
	N uint64
}

// Result is the merged result of a query.
type Result struct {
	// Counts is sorted by minute.
	Counts []Count
	// IncompleteBefore is set if counts in the range may have been evicted. Those from this time on are complete.
	IncompleteBefore time.Time
}

// Query returns this node's counts, including the latest requests, encoded for Merge.
func (l *Log) Query(q Query) []byte {
	l.collect()
	from := max(minuteOf(q.From), l.oldest())
	to := minuteOf(q.To.Add(time.Minute - time.Nanosecond))

	l.mu.Lock()
	defer l.mu.Unlock()

	var w frameWriter
	incomplete := l.history.incomplete
	for _, owner := range q.Owners {
		caller := Caller{owner, q.ID}
		s := l.history.callers[caller]
		if s == nil {
			continue
		}

		incomplete = max(incomplete, s.incomplete)
		rows := slices.DeleteFunc(slices.Clone(s.rows[s.search(from):]), func(r row) bool {
			isOtherAPI := q.API != "" && r.reason.Value().API != q.API
			return r.minute >= to || isOtherAPI
		})
		if len(rows) > 0 {
			w.add(caller, 0, rows...)
		}
	}

	if incomplete > from {
		w.markIncomplete(incomplete)
	}
	return w.finish()
}

// Merge sums the responses of several nodes to the same query.
func Merge(responses [][]byte) (Result, error) {
	var result Result
	var incomplete minute
	for _, response := range responses {
		before, err := readFrames(response, func(caller Caller, _ minute, rows ...row) {
			for _, r := range rows {
				count := Count{Minute: r.minute.time(), Owner: caller.Owner, Reason: r.reason.Value(), N: uint64(r.count)}
				result.Counts = append(result.Counts, count)
			}
		})
		if err != nil {
			return Result{}, fmt.Errorf("cannot read a node's rejections: %w", err)
		}
		incomplete = max(incomplete, before)
	}

	if incomplete != 0 {
		result.IncompleteBefore = incomplete.time()
	}
	result.Counts = Sum(result.Counts)
	return result, nil
}

// Sum sorts counts in place, and combines those that differ only in N.
func Sum(counts []Count) []Count {
	slices.SortFunc(counts, compareCounts)
	sums := counts[:0]
	for _, c := range counts {
		if last := len(sums) - 1; last >= 0 && compareCounts(sums[last], c) == 0 {
			sums[last].N += c.N
		} else {
			sums = append(sums, c)
		}
	}
	return sums
}

func compareCounts(a, b Count) int {
	return cmp.Or(
		a.Minute.Compare(b.Minute),
		cmp.Compare(a.API, b.API),
		cmp.Compare(a.Owner, b.Owner),
		cmp.Compare(a.Code, b.Code),
		cmp.Compare(a.Limit, b.Limit),
	)
}
