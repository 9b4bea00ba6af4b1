package load

import (
	"bytes"
	"cmp"
	"slices"
	"sort"
	"time"

	"github.com/valyala/fasthttp"

	"github.com/tollgate/tollgate/bench/report"
)

// Exactness checks a history of requests against a quota. The counters are numbered from 0 to counters-1, and
// limit (at least 1) is the number of requests that each admits per window. The history must include each
// counter's very first request.
//
// The check has no false positives, because it counts only what a client can prove. A correct gateway has no
// Over or Late requests, and no Early units except those leased to nodes that died.
//
// A window that outlasts the load is always checked. Shorter windows must first be told apart (see the separate
// function). If that is not possible for any of them, Windows is 0, and Over counts only the admissions that
// would exceed the limit no matter where the windows began. Used covers the checked windows that rejected
// requests.
func Exactness(requests []Request, limit uint64, window time.Duration, counters int) report.Exactness {
	e := report.Exactness{Limit: limit}
	var used, usable uint64
	for _, counted := range byCounter(requests, counters) {
		if len(counted) == 0 {
			continue
		}

		e.Counters++
		f := judgeCounter(counted, limit, window)
		e.Windows += f.windows
		e.Over += f.over
		e.Early += f.early
		e.Late += f.late
		used += f.used
		usable += f.rejecting * limit
	}

	if usable > 0 {
		e.Used = float64(used) / float64(usable)
	}
	return e
}

// MaxEarly returns the most units that a single window left unused although it rejected requests. The history must
// belong to one counter, and must not be empty.
func MaxEarly(requests []Request, limit uint64, window time.Duration) uint64 {
	return judgeCounter(requests, limit, window).maxEarly
}

// judgeCounter checks one counter's requests.
func judgeCounter(requests []Request, limit uint64, window time.Duration) finding {
	if first, last := extent(requests); last < earliestEnd(first, window) {
		return judgeOne(requests, limit)
	}
	return judgeMany(requests, limit, window)
}

// finding is the result of checking one counter.
type finding struct {
	windows           int
	over, early, late uint64
	maxEarly          uint64 // in one window
	// The rejecting field is the number of windows that rejected requests. The used field is the number of
	// requests that those windows admitted.
	used, rejecting uint64
}

// byCounter groups requests by counter, dropping those that have no counter.
func byCounter(requests []Request, counters int) [][]Request {
	ends := make([]int, counters+1) // counting sort; ends up as each counter's end offset
	for i := range requests {
		if c := int(requests[i].Counter); c >= 0 && c < counters {
			ends[c+1]++
		}
	}
	for c := range counters {
		ends[c+1] += ends[c]
	}

	sorted := make([]Request, ends[counters])
	for i := range requests {
		if c := int(requests[i].Counter); c >= 0 && c < counters {
			sorted[ends[c]] = requests[i]
			ends[c]++
		}
	}

	parts := make([][]Request, counters)
	begin := 0
	for c := range counters {
		parts[c] = sorted[begin:ends[c]]
		begin = ends[c]
	}
	return parts
}

// extent returns the earliest start time and the latest end time of the requests.
func extent(requests []Request) (first, last time.Duration) {
	first = requests[0].Begin
	for i := range requests {
		first = min(first, requests[i].Begin)
		last = max(last, requests[i].End)
	}
	return first, last
}

// earliestEnd returns the earliest time at which a window can end, given the earliest time at which it can have
// opened.
func earliestEnd(opened, window time.Duration) time.Duration {
	return opened + window - clockMargin(window)
}

// clockMargin returns how far the nodes' measure of a span may differ from ours. Their times are rounded to whole
// milliseconds, and their wall clock may be slewed relative to this process's monotonic clock.
func clockMargin(span time.Duration) time.Duration { return span/1000 + 10*time.Millisecond }

// judgeOne checks requests that all fall in one window. It is exact and runs in linear time.
func judgeOne(requests []Request, limit uint64) finding {
	f := finding{windows: 1}
	rejected := never // when the first rejection returned
	for i := range requests {
		if c := &requests[i]; c.Verdict == Rejected {
			rejected = min(rejected, c.End)
		}
	}

	var admitted, uncertain uint64
	for i := range requests {
		switch c := &requests[i]; {
		case c.Verdict == Admitted:
			admitted++
			if c.Begin > rejected {
				f.late++
			}
		case mayHaveTaken(c) && c.Begin < rejected:
			uncertain++
		}
	}

	f.over = above(admitted, limit)
	if rejected != never {
		f.early = above(limit, admitted+uncertain)
		f.used = admitted
		f.rejecting = 1
		f.maxEarly = f.early
	}
	return f
}

// never is later than any request.
const never = time.Duration(1<<63 - 1)

// mayHaveTaken reports whether a request may have consumed a unit without being admitted. There are three such
// cases. A request with no response has an unknown outcome, an undecided request may have been decided later,
// and a failed request may have passed the quota check before it failed.
func mayHaveTaken(c *Request) bool { return c.Verdict != Admitted && c.Verdict != Rejected }

// above returns the amount by which n exceeds bound, or 0.
func above(n, bound uint64) uint64 {
	if n <= bound {
		return 0
	}
	return n - bound
}

// history records one connection's requests that count against a quota. It is stored in chunks so that
// appending never copies earlier entries.
type history struct {
	full [][]Request
	last []Request
}

// Chunk sizes double from firstPart up to longestPart.
const (
	firstPart   = 64
	longestPart = 8192
)

func (h *history) add(c Request) {
	if len(h.last) == cap(h.last) {
		next := firstPart
		if h.last != nil {
			h.full = append(h.full, h.last)
			next = min(2*len(h.last), longestPart)
		}
		h.last = make([]Request, 0, next)
	}
	h.last = append(h.last, c)
}

// requests concatenates and clears the callers' histories.
func requests(all []*caller) []Request {
	n := 0
	for _, c := range all {
		n += c.history.length()
	}

	list := make([]Request, 0, n)
	for _, c := range all {
		for _, part := range c.history.full {
			list = append(list, part...)
		}
		list = append(list, c.history.last...)
		c.history = history{}
	}
	return list
}

func (h *history) length() int {
	n := len(h.last)
	for _, part := range h.full {
		n += len(part)
	}
	return n
}

// Error codes in Tollgate's responses. These match both "code" in problem details and "resultCode" in the
// TOAST envelope. All codes have five digits, so none is a prefix of another.
var (
	quotaExceeded = []byte(`ode":20004`)
	undecidable   = []byte(`ode":50300`)
)

// judge classifies a response from Tollgate.
func judge(resp *fasthttp.Response) Verdict {
	switch status := resp.StatusCode(); {
	case status >= 200 && status < 300:
		return Admitted
	case (status == fasthttp.StatusForbidden || status == fasthttp.StatusTooManyRequests) &&
		bytes.Contains(resp.Body(), quotaExceeded):
		return Rejected
	case status == fasthttp.StatusServiceUnavailable && bytes.Contains(resp.Body(), undecidable):
		return Undecided
	}
	return Failed
}

// overAnchored returns the number of admissions in a burst that exceed the limit, assuming that consecutive
// windows start at b.opened. Such windows admit at most n × limit requests by the end of the nth window. The
// result is exact for a burst within one window. For a longer burst it is a lower bound, and also takes
// overSliding into account.
func overAnchored(b *burst, limit uint64, window time.Duration) (over uint64) {
	ends := make([]time.Duration, len(b.requests))
	for i := range b.requests {
		ends[i] = b.requests[i].End
	}
	slices.Sort(ends)

	before := 0 // how many of ends lie before the end of the n-th window
	for n := uint64(1); before < len(ends); n++ {
		end := earliestEnd(b.opened, time.Duration(n)*window)
		if n == 1 && b.ended < end {
			return above(uint64(len(ends)), limit)
		}
		for before < len(ends) && ends[before] < end {
			before++
		}
		over = max(over, above(uint64(before), n*limit))
	}
	return max(over, overSliding(b.requests, ends, limit, window))
}

// overSliding returns the number of admissions that exceed the limit no matter where the windows begin. It
// relies on the fact that a span shorter than n windows overlaps at most n + 1 of them. The requests must be
// sorted by Begin, and the ends slice must hold their sorted end times.
func overSliding(requests []Request, ends []time.Duration, limit uint64, window time.Duration) (over uint64) {
	for n := uint64(1); n <= 2; n++ {
		before := 0 // requests that ended before the span's end
		for began := range requests {
			end := earliestEnd(requests[began].Begin, time.Duration(n)*window)
			for before < len(ends) && ends[before] < end {
				before++
			}
			// Subtract began, since at most that many of these requests started before the span.
			over = max(over, above(uint64(max(before-began, 0)), (n+1)*limit))
		}
	}
	return over
}

// burst is the run of admissions between two cuts (see separate).
type burst struct {
	requests []Request // admitted requests, sorted by Begin
	// opened is the earliest time at which the first request's window can have opened.
	opened time.Duration
	// The before field is the earliest time at which the previous window can have ended. A request in this
	// burst that completed before that time was admitted late.
	before time.Duration
	// responded and ended are the times of the first and last responses.
	responded, ended time.Duration
	// rejected is the time of the first rejection known to belong to the burst's first window, or never.
	rejected time.Duration
}

// judgeMany checks requests that span several consecutive windows.
//
// Two facts hold for any burst, even one that spans windows. First, n × limit + 1 admissions need at least n +
// 1 windows, so n whole windows must pass between the time the first window opens and the last admission.
// Second, an admission is late if it starts after a rejection and completes before the end of the window that
// made the rejection.
//
// A burst that completes within its first window contains all of that window's admissions, because the next
// burst belongs to another window. Such a burst is checked as a complete window.
func judgeMany(requests []Request, limit uint64, window time.Duration) finding {
	bursts := separate(requests, window)
	findRejections(requests, bursts, window)
	uncertain := takers(requests)

	var f finding
	for i := range bursts {
		b := &bursts[i]
		end := earliestEnd(b.opened, window)
		mixed := false // includes requests from the previous window
		for _, c := range b.requests {
			afterRejection := c.Begin > b.rejected && c.End < end
			if c.End < b.before || afterRejection {
				f.late++
			}
			mixed = mixed || c.End < b.before
		}
		f.over += overAnchored(b, limit, window)

		if b.ended >= end || b.rejected == never || mixed {
			continue
		}
		admitted := uint64(len(b.requests))
		f.windows++
		f.rejecting++
		f.used += admitted
		early := uncertain.explain(above(limit, admitted), b.rejected)
		f.early += early
		f.maxEarly = max(f.maxEarly, early)
	}
	return f
}

// separate splits one counter's admissions into bursts at cuts.
//
// A cut is an interval that contains an entire rejected request r and overlaps no admitted request. Earlier
// admissions completed before r started, so they belong to r's window or an earlier one. Later admissions
// started after r completed, so they belong to a later window, because a correct gateway admits nothing in a
// window after rejecting a request in it. Every cut therefore contains the end of a window, and the next window
// opened after the last such r started. This argument does not depend on latency or clocks, which only
// determine whether windows are long enough to distinguish.
//
// A faulty gateway may admit a request late, which looks like a cut. Apparent cuts are therefore ignored while
// the window is certain to be open.
func separate(requests []Request, window time.Duration) []burst {
	admitted := withVerdict(requests, Admitted)
	if len(admitted) == 0 {
		return nil
	}
	slices.SortFunc(admitted, func(a, b Request) int { return cmp.Compare(a.Begin, b.Begin) })
	gaps := findGaps(admitted)
	fillGaps(gaps, requests)

	first, _ := extent(requests)
	current := burst{opened: first}
	begin := 0
	var all []burst
	for _, g := range gaps {
		end := earliestEnd(current.opened, window)
		if g.rejection < 0 || admitted[g.at].End < end {
			continue
		}
		current.requests = admitted[begin:g.at]
		all = append(all, current)
		begin = g.at
		current = burst{opened: max(g.rejection, end), before: end}
	}
	current.requests = admitted[begin:]
	all = append(all, current)

	for i := range all {
		b := &all[i]
		b.rejected = never
		b.responded = never
		for _, c := range b.requests {
			b.responded = min(b.responded, c.End)
			b.ended = max(b.ended, c.End)
		}
	}
	return all
}

// gap is an interval with no admitted request in flight.
type gap struct {
	begin, end time.Duration
	at         int // index of the next admission
	// rejection is the start time of the last rejected request that lies entirely within the gap. It is
	// negative if there is no such request.
	rejection time.Duration
}

// findGaps returns the gaps between admissions, which must be sorted by Begin.
func findGaps(admitted []Request) (gaps []gap) {
	ended := admitted[0].End
	for i := range admitted {
		if admitted[i].Begin > ended {
			gaps = append(gaps, gap{ended, admitted[i].Begin, i, -1})
		}
		ended = max(ended, admitted[i].End)
	}
	return gaps
}

// fillGaps sets each gap's rejection field.
func fillGaps(gaps []gap, requests []Request) {
	for i := range requests {
		c := &requests[i]
		if c.Verdict != Rejected {
			continue
		}
		at := sort.Search(len(gaps), func(i int) bool { return gaps[i].end > c.Begin })
		if at < len(gaps) && c.Begin > gaps[at].begin && c.End < gaps[at].end {
			gaps[at].rejection = max(gaps[at].rejection, c.Begin)
		}
	}
}

// findRejections finds the first rejection in each burst's window. A rejection belongs to that window if it
// meets two conditions. It must have started after one of the burst's admissions completed, which rules out
// earlier windows. It must also have completed before the window ended, which rules out later ones.
func findRejections(requests []Request, bursts []burst, window time.Duration) {
	for i := range requests {
		c := &requests[i]
		if c.Verdict != Rejected {
			continue
		}
		at := sort.Search(len(bursts), func(i int) bool { return bursts[i].responded >= c.Begin }) - 1
		if at >= 0 && c.End < earliestEnd(bursts[at].opened, window) {
			bursts[at].rejected = min(bursts[at].rejected, c.End)
		}
	}
}

// unexplained holds the sorted start times of requests that may have consumed units.
type unexplained struct {
	begins []time.Duration
	taken  int // how many are already matched to a unit
}

// takers collects the requests that may have consumed a unit without being admitted.
func takers(requests []Request) *unexplained {
	u := &unexplained{}
	for i := range requests {
		if mayHaveTaken(&requests[i]) {
			u.begins = append(u.begins, requests[i].Begin)
		}
	}
	slices.Sort(u.begins)
	return u
}

// explain matches missing units to requests that started before the time of the rejection, and returns the
// number of units left unmatched. Each request matches at most one unit. That unit is normally in the request's
// own window, but can be in a later one if the gateway was slow. Windows must be processed in order.
func (u *unexplained) explain(units uint64, rejected time.Duration) (left uint64) {
	before, _ := slices.BinarySearch(u.begins, rejected)
	n := min(units, uint64(max(before-u.taken, 0)))
	u.taken += int(n)
	return units - n
}

// withVerdict returns the requests with verdict v.
func withVerdict(requests []Request, v Verdict) []Request {
	n := 0
	for i := range requests {
		if requests[i].Verdict == v {
			n++
		}
	}

	matching := make([]Request, 0, n)
	for i := range requests {
		if requests[i].Verdict == v {
			matching = append(matching, requests[i])
		}
	}
	return matching
}
