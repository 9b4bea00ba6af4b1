package waitroom

import (
	"context"
	"time"

	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/turns"
)

// This file makes a node take turns with the others that wait for the same counter. See package turns.

// Turns compares this node's admissions with the other nodes' admissions. The room makes one call at a time.
type Turns interface {
	// CompareTurns returns a position for each report.
	CompareTurns(context.Context, []turns.Report) ([]turns.Position, error)
}

const (
	// A node counts as blocked for blockedFor after a rejection, or for stillBlockedFor if an admission follows. A slow
	// node that finds units whenever it asks therefore doesn't set the pace for the others.
	blockedFor      = time.Second
	stillBlockedFor = 50 * time.Millisecond
	// A node may lead by what a bucket regains in bucketLead, which covers several reports, or by one in windowLead of
	// a window's units.
	bucketLead = 100 * time.Millisecond
	windowLead = 8
	// A node that is ahead still asks after yieldTimeout, in case the others can't use the units. It isn't a round
	// number, so that it doesn't fall in step with a limit.
	yieldTimeout = 437 * time.Millisecond
)

// share tracks this node's part of a counter while requests wait for it, here or elsewhere. The room's lock protects
// it.
type share struct {
	// position is the latest one, and is valid until expires. It doesn't include the unreported units.
	position   turns.Position
	expires    time.Time
	unreported uint64

	maxLead      uint64
	blockedUntil time.Time
	// With a round trip longer than maxRoundTrip, the node would keep units unused, so it doesn't claim its turns.
	maxRoundTrip time.Duration
	// surplus is set from when the others have left units unused until the next rejection. The node then neither yields
	// nor adds to its lead.
	surplus bool
}

// yields reports whether the other nodes should ask first. The receiver may be nil.
func (s *share) yields() bool {
	if s == nil || s.surplus || !s.position.Contested {
		return false
	}
	return s.position.Lead+s.unreported >= s.maxLead && time.Now().Before(s.expires)
}

// recordRejection notes that the counter has rejected a waiting request. The receiver may be nil.
func (s *share) recordRejection() {
	if s != nil {
		s.blockedUntil = time.Now().Add(blockedFor)
		s.surplus = false
	}
}

// trackShare starts tracking a counter. The caller holds the lock.
func (r *Room) trackShare(counter quota.Queue) {
	if r.turns == nil || r.ctx.Err() != nil {
		return
	}

	s := r.shares[counter.Counter]
	if s == nil {
		s = new(share)
		r.shares[counter.Counter] = s
	}

	s.maxRoundTrip = max(counter.Interval, bucketLead)
	s.maxLead = max(counter.Step/windowLead, 1)
	if counter.Limit.IsBucket() {
		s.maxLead = max(uint64(bucketLead/max(counter.Interval, 1)), 1)
	}

	if r.reporting.CompareAndSwap(false, true) {
		r.reporter.Go(r.report)
	}
}

// recordAdmission adds a request to the shares of its counters. If it has yielded in vain, the others can't use the units.
func (r *Room) recordAdmission(counters []quota.Queue, yieldedInVain bool) {
	if len(counters) == 0 {
		return
	}

	r.mu.Lock()
	defer r.mu.Unlock()

	soon := time.Now().Add(stillBlockedFor)
	for _, counter := range counters {
		s := r.shares[counter.Counter]
		if s == nil {
			continue
		}

		if !s.surplus {
			s.unreported += counter.Units
		}
		s.surplus = s.surplus || yieldedInVain
		if s.blockedUntil.After(soon) {
			s.blockedUntil = soon
		}
	}
}

// report exchanges reports for positions until there are no shares left. Without a response, nodes simply compete.
func (r *Room) report() {
	var roundTrip time.Duration
	for reports := r.reports(0); len(reports) > 0; reports = r.reports(roundTrip) {
		sent := time.Now()
		ctx, cancel := context.WithTimeout(r.ctx, turns.Lifetime)
		positions, err := r.turns.CompareTurns(ctx, reports)
		cancel()
		roundTrip = time.Since(sent)
		if err != nil || len(positions) != len(reports) {
			positions = make([]turns.Position, len(reports))
		}

		r.applyPositions(reports, positions)
		time.Sleep(turns.Interval)
	}
}

// reports returns the next reports. If there are none, the reporter must exit.
func (r *Room) reports(roundTrip time.Duration) (reports []turns.Report) {
	r.mu.Lock()
	defer r.mu.Unlock()

	now := time.Now()
	for counter, s := range r.shares { // the map's random order gives every share its chance
		if len(reports) == turns.MaxReports || r.ctx.Err() != nil {
			break
		}
		blocked := r.queues[counter] != nil && now.Before(s.blockedUntil) && roundTrip <= s.maxRoundTrip
		reports = append(reports, turns.Report{Counter: counter, Admitted: s.unreported, Blocked: blocked})
	}

	r.reporting.Store(len(reports) > 0)
	return reports
}

// applyPositions stores the positions, wakes the queues whose turn has come, and drops the shares that no node waits
// for.
func (r *Room) applyPositions(reports []turns.Report, positions []turns.Position) {
	r.mu.Lock()
	defer r.mu.Unlock()

	expires := time.Now().Add(turns.Lifetime)
	for i, report := range reports {
		s := r.shares[report.Counter]
		q := r.queues[report.Counter]
		wasContested := s.position.Contested
		s.position = positions[i]
		s.expires = expires
		s.unreported -= report.Admitted

		switch {
		case q != nil && wasContested && !s.yields():
			q.wakeFront()
		case q == nil && !report.Blocked && !s.position.Contested:
			delete(r.shares, report.Counter)
		}
	}
}
