package ledger

import (
	"time"

	"github.com/tollgate/tollgate/store/quota"
)

// In these schedules, every request needs a quick limit, which rejects most of them for at most a second, and a long one.
// Once the long one is used up, every rejection has to say so, whichever limit causes it and wherever it is decided.

// retrySeeds is the first seed of these schedules.
const retrySeeds = bucketSeeds + 500_000_000

// simRetries is the state of such a schedule.
type simRetries struct {
	on bool
	// usedUp is the length of the log when it first showed that a caller's long limit is used up.
	usedUp map[string]int
	// told holds the local counters that the log has told about that.
	told map[*localCounter]bool
}

// combineLimits deploys the quick limit and the long one. Each is a bucket or a window, and is shared or per caller.
func (w *world) combineLimits() {
	w.version, w.kinds, w.timeout = quota.VersionLatest, simKinds{callers: 1 + w.rng.IntN(3)}, 1500
	w.faults = w.faults && w.chance(2)
	w.bucket = simBucket{on: true, decided: map[string][]*pacedRequest{}}
	w.retries = simRetries{on: true, usedUp: map[string]int{}, told: map[*localCounter]bool{}}
	w.limits = []quota.Limit{
		{Max: uint64(2 + w.rng.IntN(10)), ResetSeconds: 1, Burst: uint32(w.rng.IntN(3))},
		{Max: uint64(2 + w.rng.IntN(10)), ResetSeconds: longSeconds},
	}
	if w.chance(4) {
		w.limits[1].Burst = uint32(w.limits[1].Max)
	}
	admittedOnly := w.chance(2)
	for i := range w.limits {
		limit := &w.limits[i]
		limit.AdmittedOnly = admittedOnly || limit.IsBucket()
		if w.chance(2) {
			limit.By, limit.MaxCallers = quota.ByIP, 100
		}
	}
	w.after(w.between(100, 500), w.delayReplica)
}

// delayReplica makes a follower apply entries long after it has got their results.
func (w *world) delayReplica() {
	if n := w.nodes[w.rng.IntN(len(w.nodes))]; n != w.leader {
		n.behind = w.now + w.between(50, 400)
	}
	if !w.trafficStopped {
		w.after(w.between(100, 500), w.delayReplica)
	}
}

// noteUsedUp notes the callers whose long limit the latest entry has used up.
func (w *world) noteUsedUp() {
	if len(w.retries.usedUp) == w.kinds.callers {
		return
	}
	for _, r := range w.readCallers(w.limits[1]) {
		if r.Window != 0 && r.Used >= r.WindowMax && w.retries.usedUp[r.who.name] == 0 {
			w.retries.usedUp[r.who.name] = len(w.log)
		}
	}
}

// checkRetryAfter checks a rejection. A node can know that the long limit is used up if the log has decided the
// request, if its replica shows it, or if the log has said so in an earlier decision.
func (c *checker) checkRetryAfter(r *pacedRequest, byLog bool) {
	w, long := c.w, r.verdict.RetryAfter > time.Minute
	since := w.retries.usedUp[r.asked.Caller.(simCaller).name]
	switch {
	case long && since == 0:
		c.fail("never early: a client was told to wait %v although the long limit has units", r.verdict.RetryAfter)
	case long || since == 0:
	case byLog && r.logged >= since || r.applied >= since || r.told:
		c.fail("retry: a client was told to wait %v although the long limit is used up (decided in the log: %t)", r.verdict.RetryAfter, byLog)
	}
	if long && byLog {
		w.retries.told[r.long] = true
	}
}
