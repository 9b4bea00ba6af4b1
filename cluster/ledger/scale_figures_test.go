package ledger

import (
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"
)

// scaleTally has the counts of a fleet.
type scaleTally struct {
	// Calls on windows that do not end: admitted from a lease, decided in the log, or not
	// decided in time.
	local, logged, undecided uint64
	// Frames that the leader received, the repeated ones among them, and answered frames.
	// round is the total time until the answers, in ns.
	batches, retries, responded uint64
	round                       int64
	// What the sent frames contained. asks counts reports of nodes without a lease. idle
	// counts reports that return a lease without units spent since the last report.
	takes, reports, asks, idle uint64
	// Log entries, and how many of them were limited by their own path, by the leader's
	// cores, and by the leader's network.
	entries, byPath, byCores, byWire uint64
	// Bytes received and sent by the leader, and bytes of log entries.
	in, out, written uint64
	// Time that the leader's cores worked, and the part of it for applying entries, in ns.
	cpu, applying int64
}

// sent counts the contents of a frame.
func (t *scaleTally) sent(fl *inFlight) {
	t.takes += uint64(len(fl.batch.Takes))
	t.reports += uint64(len(fl.batch.Reports))
	for _, rep := range fl.batch.Reports {
		switch {
		case rep.Window == 0:
			t.asks++
		case rep.Back > 0 && rep.Spent == 0:
			t.idle++
		}
	}
}

// count counts a log entry.
func (t *scaleTally) count(e *scaleEntry) {
	t.entries++
	t.written += uint64(e.bytes)
	t.out += uint64(e.out())
	t.in += uint64(e.followers) * messageBytes
	t.cpu += e.cpu()
	t.applying += e.applyTime()
	switch path, cores, wire := e.bounds(); {
	case path >= max(cores, wire):
		t.byPath++
	case cores >= wire:
		t.byCores++
	default:
		t.byWire++
	}
}

// scaleFigures is the result of a simulation. All of it is in virtual time, so the same
// seed gives the same result.
type scaleFigures struct {
	// scaleTally has the counts of the measured time.
	scaleTally
	// requests has the waits of all decided calls, and waits those of the calls that did wait.
	// tail has the waits on windows that had begun to drain.
	requests, waits, tail scaleWaits
	ends                  scaleEnds
	exactness             scaleExactness
	// finished: in the end, all calls were answered and all leases returned in time.
	finished bool
	// snapshot is the size of the state's snapshot while units were leased, in bytes.
	snapshot int
}

// scaleWaits is a distribution of waits, in ms.
type scaleWaits struct {
	n             int64
	p50, p99, max float64
}

func waitsOf(h *hdrhistogram.Histogram) scaleWaits {
	at := func(p float64) float64 { return float64(h.ValueAtPercentile(p)) / 1000 }
	return scaleWaits{h.TotalCount(), at(50), at(99), float64(h.Max()) / 1000}
}

// scaleWall has the real time for decoding and applying frames, in ns for each frame and
// for each item. The medians over all entries hide what else the machine did.
type scaleWall struct{ perBatch, perItem *hdrhistogram.Histogram }

func newScaleWall() scaleWall {
	upTo := time.Second.Nanoseconds()
	return scaleWall{hdrhistogram.New(1, upTo, 3), hdrhistogram.New(1, upTo, 3)}
}

// applied adds the time that an entry took.
func (w *scaleWall) applied(took time.Duration, e *scaleEntry) {
	for h, n := range map[*hdrhistogram.Histogram]int{w.perBatch: len(e.batches), w.perItem: max(e.items, 1)} {
		_ = h.RecordValues(min(took.Nanoseconds()/int64(n), h.HighestTrackableValue()), int64(n))
	}
}
