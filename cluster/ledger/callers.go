package ledger

import (
	"encoding/binary"
	"sync"
	"sync/atomic"

	"github.com/tollgate/tollgate/store/quota"
)

// maxCallers is the maximum number of callers that a node tracks. Requests from any others are decided
// individually in the log.
const maxCallers = 1 << 18

// Each tick sweeps one of the callerShards shards for idle callers.
const callerShards = 64

// callerIdleTicks is how many ticks a caller is tracked after its last request.
const callerIdleTicks = 4 * callerShards

// longPause stands for the ticks before a caller's first request.
const longPause = 1 << 20

// callers holds the local counters of recently active callers.
type callers struct {
	shards [callerShards]callerShard
	// shardLimit is the maximum number of callers per shard, and maxIdleTicks is how long an idle one is kept.
	shardLimit   int
	maxIdleTicks int64
	tick         atomic.Int64
	// cache is a direct-mapped cache in front of the shards, which lets frequent callers avoid a shard's lock.
	cache [cachedCallers]atomic.Pointer[localCounter]
}

// cachedCallers is the cache's size in entries, which comes to 64 KiB.
const cachedCallers = 1 << 13

type callerShard struct {
	mu       sync.RWMutex
	counters map[quota.ID]*localCounter
}

func newCallers() *callers {
	cs := &callers{shardLimit: maxCallers / callerShards, maxIdleTicks: callerIdleTicks}
	for i := range cs.shards {
		cs.shards[i].counters = map[quota.ID]*localCounter{}
	}
	return cs
}

func (cs *callers) shard(id quota.ID) *callerShard {
	return &cs.shards[binary.LittleEndian.Uint64(id.Caller[:])%callerShards]
}

func (cs *callers) slot(id quota.ID) *atomic.Pointer[localCounter] {
	return &cs.cache[binary.LittleEndian.Uint64(id.Caller[8:])%cachedCallers]
}

// find returns a caller's local counter, or nil if the caller is not tracked.
func (cs *callers) find(id quota.ID) *localCounter {
	cached := cs.slot(id)
	if lc := cached.Load(); lc != nil && lc.id == id {
		return lc
	}

	s := cs.shard(id)
	s.mu.RLock()
	defer s.mu.RUnlock()
	lc := s.counters[id]
	if lc != nil {
		cached.Store(lc) // under the lock, so that callers.evictIdle cannot intervene
	}
	return lc
}

// get returns a caller's local counter, creating it if necessary. If the shard is full, the counter is used for
// this request only.
func (cs *callers) get(id quota.ID) *localCounter {
	lc := cs.find(id)
	if lc == nil {
		lc = cs.create(id)
	}
	if tick, seen := cs.tick.Load(), lc.seen.Load(); seen != tick {
		lc.seen.Store(tick)
		lc.pause.Store(tick - seen)
	}
	return lc
}

func (cs *callers) create(id quota.ID) *localCounter {
	s := cs.shard(id)
	s.mu.Lock()
	defer s.mu.Unlock()

	lc := s.counters[id]
	if lc == nil {
		lc = &localCounter{id: id}
		lc.seen.Store(-longPause)
		if len(s.counters) < cs.shardLimit {
			s.counters[id] = lc
			lc.share.tracked = true
		}
	}
	return lc
}

// evictIdle removes one shard's idle callers, provided that the node has nothing outstanding for them. The ledger
// calls it on every tick, under its lock, with pending.applied.
func (cs *callers) evictIdle(applied uint64) {
	tick := cs.tick.Add(1)
	s := &cs.shards[tick%callerShards]
	s.mu.Lock()
	defer s.mu.Unlock()

	for id, lc := range s.counters {
		idle := tick-lc.seen.Load() > cs.maxIdleTicks
		if !idle || lc.hasOutstanding() {
			continue
		}
		if lc.share.untrack(applied) {
			delete(s.counters, id)
			cs.slot(id).CompareAndSwap(lc, nil)
		}
	}
}

// hasOutstanding reports whether the counter has a lease, a charge or a report. The caller holds the ledger's lock.
func (lc *localCounter) hasOutstanding() bool {
	leased := lc.lease.Load() != nil || lc.next != nil
	reporting := lc.marked || lc.deferred || lc.asking
	return leased || reporting || lc.owed.Load() != 0
}

// each visits every caller's local counter.
func (cs *callers) each(visit func(*localCounter)) {
	for i := range cs.shards {
		s := &cs.shards[i]
		s.mu.RLock()
		for _, lc := range s.counters {
			visit(lc)
		}
		s.mu.RUnlock()
	}
}
