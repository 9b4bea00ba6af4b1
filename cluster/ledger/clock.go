package ledger

import (
	"sync/atomic"
	"time"

	"github.com/tollgate/tollgate/store/quota"
)

// instant is a reading of the node's monotonic and wall clocks.
type instant struct {
	// mono is the monotonic time since some point before the node started, in ns.
	mono int64
	// drift is how far the wall clock has diverged from the monotonic clock since then, in ns. It grows while
	// the machine is suspended, because only the wall clock keeps running.
	drift int64
}

// clock reads the node's clocks. Simulations supply their own.
type clock func() instant

// maxDrift is the most that the clocks may diverge before a lease becomes invalid. Shorter suspensions go
// unnoticed, so the cluster's margin for a lost lease is longer than this (see quota.WaitMillis).
const maxDrift = (quota.WaitMillis - 10) * int64(time.Millisecond)

func systemClock() clock {
	// A zero timestamp stands for something that has never happened, so it must not look recent. A node that has just
	// started would otherwise take every new caller for a busy one.
	begin := time.Now().Add(-2 * quota.MaxLeaseMillis * time.Millisecond)
	wall := begin.UnixNano()
	return func() instant {
		now := time.Now()
		mono := now.Sub(begin).Nanoseconds()
		return instant{mono, now.UnixNano() - wall - mono}
	}
}

// clusterClock provides an upper bound on cluster time: the latest batch's timestamp, plus the time since just
// before that batch was sent.
type clusterClock struct{ sample atomic.Pointer[stamp] }

type stamp struct {
	now  int64 // cluster time, ms
	sent int64 // monotonic ns, read before the batch was sent
}

// steady rereads the clocks until it gets a reading with no interruption between the monotonic clock and the
// wall clock. It gives up after eight retries. Leases start at this reading.
func (c clock) steady() instant {
	at := c()
	for range 8 {
		again := c()
		if d := again.drift - at.drift; d < int64(time.Millisecond) && d > -int64(time.Millisecond) {
			return at
		}
		at = again
	}
	return at
}

// maxStampAge is how long a timestamp stays usable, in ns.
const maxStampAge = int64(10 * time.Second)

func (c *clusterClock) set(now int64, sent instant) { c.sample.Store(&stamp{now, sent.mono}) }

// upperBound returns an upper bound on the current cluster time in ms, allowing for clock rates that differ by 1%.
// It returns false if there is no recent timestamp.
func (c *clusterClock) upperBound(at instant) (int64, bool) {
	s := c.sample.Load()
	if s == nil {
		return 0, false
	}
	age := at.mono - s.sent
	return s.now + (age+age/100)/int64(time.Millisecond) + 1, age < maxStampAge
}
