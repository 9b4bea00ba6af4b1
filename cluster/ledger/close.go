package ledger

import (
	"context"
	"maps"
	"slices"
	"time"
)

const (
	// giveBackWait is how long Close tries to reach the log.
	giveBackWait = 500 * time.Millisecond
	// settleWait is how much of that time Close gives aborted requests to settle what they have reserved. What remains
	// is listed as lost.
	settleWait = 200 * time.Millisecond
	// abandonWait is how long requests that Close has left undecided get to return what their earlier stages have paid.
	abandonWait = 50 * time.Millisecond
)

// Close fails the waiting requests, and commits the node's settlements, corrections and unused leases. If that takes
// too long or ctx ends, it returns the rest for the node's next process. Otherwise it returns nil, as do further calls.
func (l *Ledger) Close(ctx context.Context) (rest *Backlog) {
	l.closeOnce.Do(func() {
		l.beginClose()
		l.awaitIdle(ctx)
		l.stop()
		l.wg.Wait()

		inFlight, abandoned := l.abandon(&l.latest)
		if abandoned > 0 {
			time.Sleep(abandonWait)
		}
		rest = l.backlog(&l.latest, inFlight)
	})
	return rest
}

// beginClose stops taking leases, and makes the next batches return all that the node has.
func (l *Ledger) beginClose() {
	l.mu.Lock()
	defer l.mu.Unlock()

	l.closing = true
	for _, check := range l.leased {
		if check.lease.Load() != nil {
			check.returnLease = true
			l.markLocked(check.localCounter, 0)
		}
	}
	l.wakeBatchLoop()
}

// awaitIdle waits for up to giveBackWait until nothing is left to send.
func (l *Ledger) awaitIdle(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, giveBackWait)
	defer cancel()

	settleBy := time.Now().Add(settleWait)
	for ctx.Err() == nil {
		settling := l.unsettled.Load() > 0 && time.Now().Before(settleBy)
		if !settling && !l.busy() {
			return
		}
		sleep(ctx, time.Millisecond)
	}
}

// abandon fails all waiting requests with ErrUndecided, and returns their number. If the latest batch is still in
// flight, it also returns what that batch's requests cost. The loops must have stopped.
func (l *Ledger) abandon(latest *inFlight) (u *unanswered, requests int) {
	l.mu.Lock()
	defer l.mu.Unlock()

	l.unpark()
	waiting := slices.Concat(l.relay.requests, l.waiting)
	signatures := l.signatures
	l.relay.requests, l.waiting = nil, nil
	l.signatures = nil

	if l.sending {
		u = &unanswered{Takes: describeTakes(latest)} // a request may be reused as soon as it has its response
		waiting = append(waiting, slices.Concat(latest.groups...)...)
		signatures = append(signatures, latest.signatures...)
	}

	l.fail(waiting, ErrUndecided)
	for _, use := range signatures {
		use.response <- signatureResponse{err: ErrUndecided}
	}
	return u, len(waiting) + len(signatures)
}

// backlog collects all remaining batches without sending them, given the result of abandon. It returns nil if there are
// none.
func (l *Ledger) backlog(latest *inFlight, u *unanswered) *Backlog {
	b := &Backlog{unanswered: u}
	if u != nil {
		l.mu.Lock()
		l.describeLeases(latest, u)
		l.mu.Unlock()
		l.shelve(latest, b)
	}

	l.endRelays()
	l.beginClose() // for the leases that have arrived since the first call
	for fl := new(inFlight); l.collector.collect(fl); fl = new(inFlight) {
		l.shelve(fl, b)
	}

	if len(b.batches) == 0 {
		return nil
	}
	return b
}

// shelve moves a batch to the backlog, so that the next one can be collected.
func (l *Ledger) shelve(fl *inFlight, b *Backlog) {
	l.mu.Lock()
	defer l.mu.Unlock()

	for _, lc := range fl.reported {
		lc.asking = false
	}
	for i, report := range fl.batch.Bulks {
		if report.Want == 0 && !report.Partial {
			l.applier.dropBulk(fl.bulks[i], 0)
		}
	}
	b.add(fl.batch)
}

// endRelays accounts for the units that depend on further messages between the leader and another node.
func (l *Ledger) endRelays() {
	l.mu.Lock()
	defer l.mu.Unlock()

	for _, node := range slices.Sorted(maps.Keys(l.served)) {
		l.endPromises(l.served[node], true) // its clients may have been served
	}
	l.returns = append(l.returns, l.relay.returns...)
	l.relay.returns = nil
}
