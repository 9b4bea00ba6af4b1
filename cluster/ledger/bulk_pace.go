package ledger

import "time"

// A rate's bulk lease covers as little as one unit per caller, so about one request in a hundred finds that unit taken, and
// needs the log. At 10,000 requests per second, sending each of those at once would double the number of log entries, whose
// disk writes slow down all other requests. The next report is due within 25 to 50 ms anyway, so they wait for it, unless
// they are rare on this node or frequent for their caller.

const (
	// maxReportWait is the longest that a request waits for a report, in ns.
	maxReportWait = renewalTick / 2
	// Such requests are rare on a node if they are rareGap ns apart, and frequent for a caller if they are less than
	// frequentGap ns apart.
	rareGap     = int64(250 * time.Millisecond)
	frequentGap = renewalTick
)

// awaitsReport reports whether a request whose share of a bulk lease was full should wait for that lease's next report. If
// so, it sets the request's time. The caller holds the lock.
func (l *Ledger) awaitsReport(req *request) bool {
	b, lc := req.fullShare.bulk, req.fullShare.lc
	if b == nil {
		return false
	}

	now := l.clock().mono
	rare := now-b.lastFull >= rareGap
	frequent := now-lc.lastFull < frequentGap
	req.fullShare = bulkSpender{}
	b.lastFull = now
	lc.lastFull = now
	if rare || frequent || b.lease == 0 || b.reportInterval > maxReportWait {
		return false
	}

	req.notBefore = b.due
	if l.sending && now >= b.due { // that report is in flight
		req.notBefore += b.reportInterval - b.reportInterval/16 // its response may move the next one a little
	}
	return true
}

// allAwaitReports reports whether none of the waiting requests needs a batch yet. The caller holds the lock.
func (p *pending) allAwaitReports(now int64) bool {
	for _, req := range p.waiting {
		if now >= req.notBefore {
			return false
		}
	}
	return true
}
