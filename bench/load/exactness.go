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

// Exactness judges the calls on counters 0 to counters-1, all of which admit
// limit calls, 1 or more, in a window. The counters' first calls of all must be
// among them. It accuses nobody falsely: a gateway that keeps its promises has
// none over or late, and none early but what nodes held that died. What cannot
// be told from outside is not counted, and where no window can be told apart
// from the next, Windows is 0, and Over is of what no windows could admit.
//
// A window that outlasts the load is one window, and is always judged; how
// shorter ones are told apart, separate says. Used is of the windows that were
// judged and refused calls.
func Exactness(requests []Request, limit uint64, window time.Duration, counters int) report.Exactness {
	e := report.Exactness{Limit: limit}
	var used, usable uint64
	for _, own := range byCounter(requests, counters) {
		if len(own) == 0 {
			continue
		}
		e.Counters++
		var f finding
		if first, last := extent(own); last < surely(first, window) {
			f = judgeOne(own, limit)
		} else {
			f = judgeMany(own, limit, window)
		}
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

// finding is what the calls on one counter show.
type finding struct {
	windows           int
	over, early, late uint64
	// used is the admissions of the windows that refused calls, refusing the
	// number of these.
	used, rejecting uint64
}

// byCounter sorts calls apart. Those on no counter are left out.
func byCounter(requests []Request, counters int) [][]Request {
	ends := make([]int, counters+1) // after the next loop but one, where each counter's calls end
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

// extent is when the first of calls was begun and the last one over.
func extent(requests []Request) (first, last time.Duration) {
	first = requests[0].Begin
	for i := range requests {
		first, last = min(first, requests[i].Begin), max(last, requests[i].End)
	}
	return first, last
}

// surely is until when a window certainly lasts that was opened at opened or
// later. Windows may seem a little short from outside: their starts are whole
// milliseconds, and nodes read the wall clock, which may be slewed, this
// process the monotonic one.
func surely(opened, window time.Duration) time.Duration {
	return opened + window - window/1000 - 10*time.Millisecond
}

// judgeOne judges calls that were all made in one window. It is exact, and
// linear in their number.
func judgeOne(requests []Request, limit uint64) finding {
	f := finding{windows: 1}
	rejected := never // when the first refusal was returned
	for i := range requests {
		if c := &requests[i]; c.Verdict == Rejected {
			rejected = min(rejected, c.End)
		}
	}
	var admitted, perhaps uint64
	for i := range requests {
		switch c := &requests[i]; {
		case c.Verdict == Admitted:
			admitted++
			if c.Begin > rejected {
				f.late++
			}
		case mayHaveTaken(c) && c.Begin < rejected:
			perhaps++
		}
	}
	f.over = above(admitted, limit)
	if rejected != never {
		f.early = above(limit, admitted+perhaps)
		f.used, f.rejecting = admitted, 1
	}
	return f
}

// never is later than any call.
const never = time.Duration(1<<63 - 1)

// mayHaveTaken reports whether a call may have taken a unit although it was not
// admitted: nobody knows of one without an answer; one that was not decided in
// time may have been decided later; and one that failed may have done so behind
// the quota.
func mayHaveTaken(c *Request) bool { return c.Verdict != Admitted && c.Verdict != Rejected }

// above is how far n is above bound.
func above(n, bound uint64) uint64 {
	if n <= bound {
		return 0
	}
	return n - bound
}

// history is the calls that one connection made on counters, in parts, so that
// one more never copies those before it.
type history struct {
	full [][]Request
	last []Request
}

// The lengths of parts: each is twice the one before.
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

// requests is all histories in one. The callers keep none.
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

// What Tollgate's envelope says. A code is five digits long,
// so that none is the beginning of another.
var (
	quotaExceeded = []byte(`"resultCode":20004`)
	undecidable   = []byte(`"resultCode":50300`)
)

// judge is Tollgate's own way of telling what an answer means.
func judge(resp *fasthttp.Response) Verdict {
	switch status := resp.StatusCode(); {
	case status >= 200 && status < 300:
		return Admitted
	case status == fasthttp.StatusForbidden && bytes.Contains(resp.Body(), quotaExceeded):
		return Rejected
	case status == fasthttp.StatusServiceUnavailable && bytes.Contains(resp.Body(), undecidable):
		return Undecided
	}
	return Failed
}

// overAnchored is by how much a burst goes past what windows can admit that
// follow one another from b.opened on: before the n-th of them is over, n × limit.
// Where the burst is of one window, that is exact; where it is of several, it is
// what remains certain, together with overSliding.
func overAnchored(b *burst, limit uint64, window time.Duration) (over uint64) {
	ends := make([]time.Duration, len(b.requests))
	for i := range b.requests {
		ends[i] = b.requests[i].End
	}
	slices.Sort(ends)
	before := 0 // how many of ends lie before the end of the n-th window
	for n := uint64(1); before < len(ends); n++ {
		end := surely(b.opened, time.Duration(n)*window)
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

// overSliding is by how much admissions go past what windows can admit, wherever
// those lie: a span shorter than n windows touches at most n + 1. calls are
// sorted by Begin, ends are theirs, sorted.
func overSliding(requests []Request, ends []time.Duration, limit uint64, window time.Duration) (over uint64) {
	for n := uint64(1); n <= 2; n++ {
		before := 0 // how many were over before the span was
		for began := range requests {
			end := surely(requests[began].Begin, time.Duration(n)*window)
			for before < len(ends) && ends[before] < end {
				before++
			}
			// Of those, as many at most as were begun before the span was.
			over = max(over, above(uint64(max(before-began, 0)), (n+1)*limit))
		}
	}
	return over
}

// burst is admissions that follow one another closely: those between two cuts.
type burst struct {
	requests []Request // admitted, by Begin
	// opened is a time that the window of the first of them cannot have been
	// opened before.
	opened time.Duration
	// before is until when the window before lasted at least: what is of this
	// burst and was over by then, was admitted late.
	before time.Duration
	// responded is when the first of calls had been answered, ended the last.
	responded, ended time.Duration
	// rejected is when the first refusal was returned that is certainly of the
	// window that the burst began in; never if there is none.
	rejected time.Duration
}

// judgeMany judges calls of several windows that follow one another.
//
// What is certain of each burst, whether or not it is the calls of one window:
// n × limit + 1 admissions touch n + 1 windows at least, and n whole ones lie
// between the opening of the first and the last of them; and what is begun after
// a refusal of the window and over before its end, is late. A burst that was
// over before the end of the window it began in is all of that window, since the
// next burst is of another one: then it is judged as a whole.
func judgeMany(requests []Request, limit uint64, window time.Duration) finding {
	bursts := separate(requests, window)
	findRejections(requests, bursts, window)
	perhaps := takers(requests)
	var f finding
	for i := range bursts {
		b := &bursts[i]
		end := surely(b.opened, window)
		mixed := false // with calls of the window before
		for _, c := range b.requests {
			if c.End < b.before || c.Begin > b.rejected && c.End < end {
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
		f.early += perhaps.explain(above(limit, admitted), b.rejected)
	}
	return f
}

// separate cuts the admissions of one counter into bursts.
//
// A cut is a stretch of time in which no admitted call was under way, and a
// refused one was made from beginning to end. Let r be such a refusal. What was
// admitted before, had been answered before r began, so it is of r's window or
// an earlier one. What is admitted after, was begun after r had been answered,
// and a gateway that keeps its promises admits nothing in a window that it has
// refused a call in: so it is of a later window than r. Hence every cut has the
// end of a window in it, and the window after it was opened after the last such
// r began. Nothing here depends on how long calls take, nor on clocks: those
// only decide whether windows are long enough to be told apart.
//
// A gateway that does not keep its promises may admit late, which looks like a
// cut. As long as the window certainly still lasts, that is not taken for one.
func separate(requests []Request, window time.Duration) []burst {
	in := only(requests, Admitted)
	if len(in) == 0 {
		return nil
	}
	slices.SortFunc(in, func(a, b Request) int { return cmp.Compare(a.Begin, b.Begin) })
	gaps := findGaps(in)
	fillGaps(gaps, requests)

	first, _ := extent(requests)
	current := burst{opened: first}
	begin := 0
	var all []burst
	for _, g := range gaps {
		end := surely(current.opened, window)
		if g.rejection < 0 || in[g.at].End < end {
			continue
		}
		current.requests = in[begin:g.at]
		all = append(all, current)
		begin = g.at
		current = burst{opened: max(g.rejection, end), before: end}
	}
	current.requests = in[begin:]
	all = append(all, current)
	for i := range all {
		b := &all[i]
		b.rejected, b.responded = never, never
		for _, c := range b.requests {
			b.responded, b.ended = min(b.responded, c.End), max(b.ended, c.End)
		}
	}
	return all
}

// gap is a stretch of time in which no admitted call was under way.
type gap struct {
	begin, end time.Duration
	at         int // the first admission after it
	// rejection is when the last call began that was made and refused within it;
	// below zero if there was none.
	rejection time.Duration
}

// findGaps finds the gaps between admissions, which are sorted by Begin.
func findGaps(in []Request) (gaps []gap) {
	ended := in[0].End
	for i := range in {
		if in[i].Begin > ended {
			gaps = append(gaps, gap{ended, in[i].Begin, i, -1})
		}
		ended = max(ended, in[i].End)
	}
	return gaps
}

// fillGaps finds the refusals that lie within gaps.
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

// findRejections finds the first refusal of each burst's window. One that was
// begun after an admission of the burst had been answered, and was over before
// the window's end, is of that window: not of an earlier one, since that had
// been left behind, nor of a later one.
func findRejections(requests []Request, bursts []burst, window time.Duration) {
	for i := range requests {
		c := &requests[i]
		if c.Verdict != Rejected {
			continue
		}
		at := sort.Search(len(bursts), func(i int) bool { return bursts[i].responded >= c.Begin }) - 1
		if at >= 0 && c.End < surely(bursts[at].opened, window) {
			bursts[at].rejected = min(bursts[at].rejected, c.End)
		}
	}
}

// unexplained is the calls that may have taken units, by Begin.
type unexplained struct {
	begins []time.Duration
	taken  int // of them, that stand for a unit already
}

// takers finds the calls that may have taken a unit without being admitted.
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

// explain is how many of the units that nobody was admitted by none of the
// calls can have taken that were begun before a refusal was returned. Each can
// have taken one, in its window or, if the gateway came to it late, in a later
// one. Windows must come in order.
func (u *unexplained) explain(units uint64, rejected time.Duration) (left uint64) {
	before, _ := slices.BinarySearch(u.begins, rejected)
	n := min(units, uint64(max(before-u.taken, 0)))
	u.taken += int(n)
	return units - n
}

// only is the calls that came to the verdict.
func only(requests []Request, v Verdict) []Request {
	n := 0
	for i := range requests {
		if requests[i].Verdict == v {
			n++
		}
	}
	some := make([]Request, 0, n)
	for i := range requests {
		if requests[i].Verdict == v {
			some = append(some, requests[i])
		}
	}
	return some
}
