// Package turns shares a counter fairly between the nodes whose requests wait for it. Without it, the node that is
// closest to the leader would win nearly every unit.
//
// Each of those nodes regularly reports what it has admitted to the leader's Board, and learns how far it is ahead of
// the others. A node that is too far ahead lets them ask first. This is only advice: it isn't replicated, and it never
// decides whether a request is admitted.
package turns

import (
	"math"
	"sync"
	"time"

	"github.com/tollgate/tollgate/store/quota"
)

const (
	// Interval is the time between a node's reports.
	Interval = 20 * time.Millisecond
	// Lifetime is how long a report or its response is valid, and thus how long a failed node can delay the others.
	Lifetime = 500 * time.Millisecond
	// MaxReports is the most counters that a node reports at once.
	MaxReports = 1024
)

// Report describes a node's demand for one counter.
type Report struct {
	Counter quota.ID
	// Admitted counts the units that the node has admitted since its previous report.
	Admitted uint64
	// Blocked is set if the counter is rejecting the node's waiting requests.
	Blocked bool
}

// Position is the response to a Report.
type Position struct {
	// Contested is set if another node is blocked.
	Contested bool
	// Lead is how many more units the node has admitted than the blocked node that has had the fewest.
	Lead uint64
}

// Board compares the nodes' reports. The zero Board is empty, and is safe for concurrent use.
type Board struct {
	mu       sync.Mutex
	contests map[quota.ID]contest
	swept    time.Time
}

// contest holds the nodes that want a counter's units, by ID.
type contest map[string]*contender

type contender struct {
	lead     uint64
	blocked  bool
	reported time.Time
}

// Compare records a node's reports, and returns its position for each of them.
func (b *Board) Compare(node string, reports []Report, now time.Time) []Position {
	b.mu.Lock()
	defer b.mu.Unlock()

	b.sweep(now)
	if b.contests == nil {
		b.contests = map[quota.ID]contest{}
	}

	positions := make([]Position, len(reports))
	for i, report := range reports {
		if b.contests[report.Counter] == nil {
			b.contests[report.Counter] = contest{}
		}
		positions[i] = b.contests[report.Counter].add(node, report, now)
	}
	return positions
}

// sweep occasionally forgets the counters that no node reports anymore.
func (b *Board) sweep(now time.Time) {
	if now.Sub(b.swept) < Lifetime {
		return
	}

	b.swept = now
	for counter, c := range b.contests {
		c.expire(now)
		if len(c) == 0 {
			delete(b.contests, counter)
		}
	}
}

func (c contest) expire(now time.Time) {
	for node, other := range c {
		if now.Sub(other.reported) >= Lifetime {
			delete(c, node)
		}
	}
}

// add records one report. Leads are relative to the blocked nodes and never negative, so a node earns no credit while
// it is idle, and no debt while it is alone.
func (c contest) add(node string, report Report, now time.Time) Position {
	c.expire(now)
	if c[node] == nil {
		c[node] = new(contender)
	}

	reporter := c[node]
	reporter.lead += report.Admitted
	reporter.blocked = report.Blocked
	reporter.reported = now

	contested := false
	smallest := uint64(math.MaxUint64)
	for _, other := range c {
		if other.blocked {
			contested = contested || other != reporter
			smallest = min(smallest, other.lead)
		}
	}

	for _, other := range c {
		other.lead -= min(other.lead, smallest)
	}
	return Position{Contested: contested, Lead: reporter.lead}
}
