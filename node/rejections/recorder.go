package rejections

import (
	"hash/maphash"
	"slices"
	"sync"
	"sync/atomic"
	"unique"
)

// buckets is the size of a table. It must be a power of two.
const buckets = 1 << 16

// recorder counts rejections on the request path. A flood comes from many goroutines at once, so counting a rejection that has
// already occurred in this minute takes one hash lookup and one atomic addition.
type recorder struct {
	seed        maphash.Seed
	maxCounters int64
	// latest is the table that was last used, or nil.
	latest atomic.Pointer[table]

	mu     sync.Mutex
	tables []*table
}

// table holds one minute's counters. It is a hash table with chaining that only grows, which is why it needs no lock.
type table struct {
	minute minute
	// ended is set by the first drain after the minute. The next one discards the table, by which time the requests that
	// read the clock just before the minute ended have been counted.
	ended      bool
	overflowed atomic.Bool
	heads      [buckets]atomic.Pointer[counter]
	size       atomic.Int64
}

// counter is immutable once it is in a table, except for n.
type counter struct {
	hash   uint64
	caller Caller
	reason unique.Handle[Reason]
	next   *counter
	n      atomic.Uint32 // since the last drain
}

func newRecorder(maxCounters int) *recorder {
	return &recorder{seed: maphash.MakeSeed(), maxCounters: int64(maxCounters)}
}

func (r *recorder) record(now minute, caller Caller, api string, code int, limit []byte) {
	t := r.latest.Load()
	if t == nil || t.minute != now {
		t = r.tableOf(now)
	}

	hash := maphash.String(r.seed, caller.ID) + 31*maphash.String(r.seed, api) + uint64(code)
	head := &t.heads[hash%buckets]
	for {
		first := head.Load()
		for c := first; c != nil; c = c.next {
			if c.hash == hash && c.caller == caller && c.isFor(api, code, limit) {
				c.n.Add(1)
				return
			}
		}

		if t.size.Load() >= r.maxCounters {
			t.overflowed.Store(true)
			return
		}

		c := &counter{hash: hash, caller: caller, reason: unique.Make(Reason{api, code, string(limit)}), next: first}
		c.n.Store(1)
		if head.CompareAndSwap(first, c) {
			t.size.Add(1)
			return
		}
	}
}

func (c *counter) isFor(api string, code int, limit []byte) bool {
	reason := c.reason.Value()
	return reason.Code == code && reason.API == api && reason.Limit == string(limit)
}

// tableOf finds or creates a minute's table, and makes it the latest.
func (r *recorder) tableOf(m minute) *table {
	r.mu.Lock()
	defer r.mu.Unlock()

	i := slices.IndexFunc(r.tables, func(t *table) bool { return t.minute == m })
	if i < 0 {
		i = len(r.tables)
		r.tables = append(r.tables, &table{minute: m})
	}

	r.tables[i].ended = false
	r.latest.Store(r.tables[i])
	return r.tables[i]
}

// drain passes on what was counted since the last call. If a table was full, it returns the minute after that table's, and
// otherwise 0. It must not be called concurrently.
func (r *recorder) drain(now minute, visit func(Caller, row)) (overflowed minute) {
	for _, t := range r.retire(now) {
		for i := range t.heads {
			for c := t.heads[i].Load(); c != nil; c = c.next {
				if c.n.Load() > 0 {
					visit(c.caller, row{minute: t.minute, count: c.n.Swap(0), reason: c.reason})
				}
			}
		}
		if t.overflowed.Load() {
			overflowed = max(overflowed, t.minute+1)
		}
	}
	return overflowed
}

// retire returns all tables, and stops using those that had already ended at the previous call.
func (r *recorder) retire(now minute) []*table {
	r.mu.Lock()
	defer r.mu.Unlock()

	all := r.tables
	r.tables = nil
	for _, t := range all {
		if t.ended && t.minute != now {
			r.latest.CompareAndSwap(t, nil)
			continue
		}
		t.ended = t.minute != now
		r.tables = append(r.tables, t)
	}
	return all
}
