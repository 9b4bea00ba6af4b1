// Package clocks decides what time it is when the voters' clocks disagree. It reads no clock itself, so the quota
// simulation runs the same rules as the log. All times are in milliseconds since the Unix epoch.
package clocks

import "slices"

const (
	// Spread is how far apart clocks may be and still agree, in ms.
	Spread = 1000
	// Tolerance is how far a clock or cluster time may be from the majority's time before it counts as wrong, in ms. It
	// exceeds Spread, so that a term that began with an agreed time never needs a correction.
	Tolerance = 2 * Spread
)

// Survey holds what the voters' clocks showed at one moment.
type Survey struct {
	// Voters is the number of voters, including those that did not respond.
	Voters int
	// Clocks has a reading for each voter that responded, in any order.
	Clocks []int64
}

// HasQuorum reports whether a majority of the voters responded.
func (s Survey) HasQuorum() bool { return len(s.Clocks) > s.Voters/2 }

// Agrees reports whether a majority of all voters have clocks within Spread of each other. Median is then one of them.
func (s Survey) Agrees() bool {
	sorted := slices.Sorted(slices.Values(s.Clocks))
	majority := s.Voters/2 + 1

	for i := 0; i+majority <= len(sorted); i++ {
		if sorted[i+majority-1]-sorted[i] <= Spread {
			return true
		}
	}
	return false
}

// Median returns the lower median, so that one fast clock out of two cannot renew a quota early. It needs a reading.
func (s Survey) Median() int64 {
	sorted := slices.Sorted(slices.Values(s.Clocks))
	return sorted[(len(sorted)-1)/2]
}

// Start returns the time at which a term begins, given the leader's own clock and the latest time in the log. The survey
// must have a quorum.
func (s Survey) Start(own, logTime int64) int64 {
	start := s.Median()
	if own >= start-Spread && own <= start+Spread {
		start = own
	}

	if s.Agrees() {
		return start
	}
	// The median may be a slow clock, which would pause cluster time until it had caught up with the log.
	return max(start, logTime)
}

// Verdict is the result of comparing a term's time with the voters' clocks.
type Verdict int

const (
	// Unconfirmed means that the leader should keep its time, and compare again later.
	Unconfirmed Verdict = iota
	// Confirmed means that a majority agrees with the term's time.
	Confirmed
	// Late means that a majority agrees on a later time. Only a new term may adopt it, because a jump within a term would
	// expire leases that are still in use.
	Late
)

// Review compares the leader's current timestamp with the survey. A time that is ahead of the majority's stays
// unconfirmed, because the only way to correct it is to pause every window.
func (s Survey) Review(stamp int64) Verdict {
	switch {
	case !s.Agrees():
		return Unconfirmed
	case stamp < s.Median()-Tolerance:
		return Late
	case stamp > s.Median()+Tolerance:
		return Unconfirmed
	}
	return Confirmed
}
