package ledger

import (
	"github.com/HdrHistogram/hdrhistogram-go"

	"github.com/tollgate/tollgate/store/quota"
)

// scaleWindows watches the windows of all counters: how many calls they admit, and how
// those end that are meant to end.
type scaleWindows struct {
	counters uint64   // number of counters whose windows do not end; those that end have higher IDs
	admits   []uint32 // admitted calls of each counter
	ends     []scaleWindow
	tail     *hdrhistogram.Histogram
	// early counts calls that were refused by counters far from their end. late counts
	// admitted calls that began after a refusal was answered.
	early, late uint64
}

// scaleWindow is a window that ends. It has the times, in ns, at which the window entered
// its phases, refused the first call, and was known as exhausted to all nodes.
type scaleWindow struct {
	limit                       uint64
	draining, strict, exhausted int64
	rejected, heard             int64
	ears                        int
}

// scaleEnds describes how n windows ended. It has mean times in ms, counted from the start
// of draining: until the leases were back, until the window was exhausted, and until the
// last node knew.
type scaleEnds struct {
	n                      int
	back, exhausted, known float64
}

// scaleExactness counts errors, in units or calls. All must be 0, with one exception: if
// calls gave up undecided, exhausted windows may have unused units, which were taken for
// these calls.
type scaleExactness struct {
	// over counts calls that were admitted beyond a limit. early and late are as in
	// scaleWindows.
	over, early, late uint64
	// lost counts units that the state wrote off, although no node has failed. unused
	// counts the units that exhausted windows did not use.
	lost, unused uint64
	// miscounted counts the counters whose usage differs from what was admitted.
	miscounted uint64
}

// init chooses limits that the windows reach one after the other during the measured time.
func (w *scaleWindows) init(s scaleSpec) {
	w.counters = uint64(s.counters)
	w.admits = make([]uint32, s.counters+s.endings)
	w.tail = waitHistogram()
	for i := range s.endings {
		at := s.warmup.Seconds() + s.measured.Seconds()*float64(i+1)/float64(s.endings+2)
		w.ends = append(w.ends, scaleWindow{limit: uint64(s.endingRate * at)})
	}
}

func (w *scaleWindows) limits() (limits []uint64) {
	for i := range w.ends {
		limits = append(limits, w.ends[i].limit)
	}
	return limits
}

// ending returns the window of a counter that is meant to end; nil for other counters.
func (w *scaleWindows) ending(id uint64) *scaleWindow {
	if id <= w.counters {
		return nil
	}
	return &w.ends[id-w.counters-1]
}

// ended reports whether all nodes know that all these windows are exhausted.
func (w *scaleWindows) ended() bool {
	for i := range w.ends {
		if w.ends[i].heard == 0 {
			return false
		}
	}
	return true
}

// entered notes that counters have entered a phase.
func (w *scaleWindows) entered(now int64, news []quota.Info) {
	for _, info := range news {
		if e := w.ending(info.ID.Rule); e != nil {
			switch info.Phase {
			case quota.Draining:
				e.draining = now
			case quota.Strict:
				e.strict = now
			case quota.Exhausted:
				e.exhausted = now
			}
		}
	}
}

// told notes that one more of the nodes has learned of these phases.
func (w *scaleWindows) told(now int64, news []quota.Info, nodes int) {
	for _, info := range news {
		if e := w.ending(info.ID.Rule); e != nil && info.Phase == quota.Exhausted {
			if e.ears++; e.ears == nodes {
				e.heard = now
			}
		}
	}
}

// admitted notes an admitted call that began at begun.
func (w *scaleWindows) admitted(id uint64, begun int64) {
	w.admits[id-1]++
	if e := w.ending(id); e != nil && e.rejected > 0 && begun > e.rejected {
		w.late++
	}
}

// rejected notes a refused call.
func (w *scaleWindows) rejected(now int64, id uint64) {
	switch e := w.ending(id); {
	case e == nil:
		w.early++
	case e.rejected == 0:
		e.rejected = now
	}
}

// waited notes how long a call has waited. The calls that began after the start of draining
// are the tail.
func (w *scaleWindows) waited(now int64, id uint64, begun int64) {
	if e := w.ending(id); e != nil && e.draining > 0 && begun >= e.draining {
		record(w.tail, now-begun)
	}
}

// means returns the mean times of the windows that have ended.
func (w *scaleWindows) means() (m scaleEnds) {
	for _, e := range w.ends {
		if e.heard == 0 {
			continue
		}
		m.n++
		m.back += float64(e.strict-e.draining) / float64(ms)
		m.exhausted += float64(e.exhausted-e.draining) / float64(ms)
		m.known += float64(e.heard-e.draining) / float64(ms)
	}
	n := float64(max(m.n, 1))
	m.back, m.exhausted, m.known = m.back/n, m.exhausted/n, m.known/n
	return m
}

// check compares the admitted calls with the state. The nodes must have reported all calls
// before.
func (w *scaleWindows) check(s *quota.State) (x scaleExactness) {
	x.early, x.late = w.early, w.late
	for _, key := range s.Domains() {
		infos, readings := s.Rules(key), s.Readings(key, 0)
		for i, r := range readings {
			admitted := uint64(w.admits[infos[i].ID-1])
			x.over += admitted - min(admitted, r.Max)
			x.lost += r.Lost
			switch {
			case r.Phase == quota.Exhausted:
				x.unused += r.Max - min(r.Max, admitted+r.Lost)
			case r.Used != admitted+r.Lost || r.Leased > 0:
				x.miscounted++
			}
		}
	}
	return x
}

// record adds a time in ns to a histogram in µs.
func record(h *hdrhistogram.Histogram, d int64) {
	_ = h.RecordValue(min(d/1000, h.HighestTrackableValue()))
}
