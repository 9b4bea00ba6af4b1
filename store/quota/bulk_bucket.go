package quota

// Bulk leases on a token bucket follow the rules of bulk.go, with the bucket's units instead of a window's pool. A bucket
// has no end, which makes two differences:
//   - A lost lease's units are taken from each bucket once, with its next decision.
//   - A recall is lifted once the bucket has recovered.
//
// Buckets get bulk leases from VersionBudgets on.

// recallEntries is the number of entries for which a bucket's recall lasts at least, so that other requests can't lift it
// before the one that caused it has been decided.
const recallEntries = 64

// bucketLeft returns the units in the bucket, and the part of them that is not set aside for bulk leases.
func (c *counter) bucketLeft(now int64) (left, free uint64) {
	left = c.pace().Left(c.bucketDebt(now))
	aside, _ := c.aside()
	return left, left - min(left, aside)
}

// awaitsBulk reports whether the holder of a bulk lease may still spend the counter's units, or has yet to report them.
func (c *counter) awaitsBulk() bool {
	all, lost := c.aside()
	return all > lost
}

// recallBucket stops the holders of bulk leases from spending the bucket's units. It returns true once all of them have
// confirmed or are lost.
func (c *counter) recallBucket(s *State) bool {
	if !c.awaitsBulk() {
		return true
	}

	if c.window.bulkRecalled == 0 {
		c.window.bulkRecalled = s.entries
	}
	s.announce(c)
	return false
}

// collectLostBulk returns the units that lost leases may have taken from the bucket, which takeFromBucket then removes.
// The leases no longer cover the bucket afterward, so it pays for each only once.
func (c *counter) collectLostBulk() (units uint64) {
	for i := range c.rule.bulk {
		if l := &c.rule.bulk[i]; l.lost && c.setsAside(l) {
			units += l.units
			l.spared.Set(c.caller)
		}
	}
	return units
}

// chargeLostBulk takes only the units of lost leases from the bucket. Like any other charge, it recalls the leader's
// lease if there is one, and may otherwise lift a recall of the bulk leases.
func (c *counter) chargeLostBulk(s *State) { c.takeFromBucket(s, 0) }

// liftRecall lets the holders of bulk leases spend the bucket's units again, if it is at least half full.
func (c *counter) liftRecall(s *State) {
	w := &c.window
	if w.bulkRecalled == 0 || s.entries < w.bulkRecalled+recallEntries || c.awaitsBulk() {
		return
	}
	if left, _ := c.bucketLeft(s.now); 2*left >= c.pace().Burst {
		w.bulkRecalled = 0
	}
}

// viewBucket is the part of State.ViewBulk for a bucket. The counter is ViewBulk's private copy, so it may be changed.
func (c *counter) viewBucket(now int64, value uint64, v *BulkView) {
	w := &c.window
	if !c.running(now) { // a new or forgotten bucket is full
		*w = window{limitValue: value}
	}

	aside, _ := c.aside()
	left, free := c.bucketLeft(now)
	samePace := w.limitValue == value // only the log can convert the bucket to another pace
	heldByLeader := len(w.leases) > 0
	recalled := w.bulkRecalled != 0
	coversLeases := aside > 0 && left >= aside

	v.Open = samePace && !heldByLeader && !recalled && coversLeases
	v.Max = value
	v.Left = free
}

// countBucketUse takes a use from its bucket. A lost lease, whose units include the use, is written off instead.
func (s *State) countBucketUse(r *rule, l *bulkLease, use BulkUse) {
	c := s.windowOf(r, l, use)
	if c == nil {
		return
	}

	// The use itself is not charged in three cases:
	//   - Its lease is lost, so the bucket pays for all of the lease's units instead.
	//   - Its lease was dropped (l is nil), by which time the bucket had paid for it or refilled.
	//   - The leader holds the bucket, and its next report would overwrite the debt.
	if l != nil && !l.lost && len(c.window.leases) == 0 {
		cost := c.pace().Refill(uint64(use.Units))
		refilled := c.fullFor(s.now, use.takenAt(s.now))
		c.setBucketDebt(s, c.bucketDebt(s.now)+cost-refilled)
	}
	c.chargeLostBulk(s)
	s.storeCounter(c)
}

// fullFor returns how long the bucket has been full since a use was taken, in ns. It would have refilled the use in
// that time.
func (c *counter) fullFor(now, taken int64) int64 {
	since := taken * millisecond
	if c.storage != nowhere { // a bucket that was forgotten had been full for backdatedMillis
		since = max(since, c.window.fullAt())
	}
	return max(now*millisecond-since, 0)
}
