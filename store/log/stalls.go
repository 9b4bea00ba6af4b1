package log

import (
	"time"

	"github.com/hashicorp/raft"
)

const (
	// stallTime is how long a member can respond without storing entries before it counts as stalled.
	stallTime = 3 * time.Second
	// stallPoll is the interval between checks for stalled members.
	stallPoll = 500 * time.Millisecond
)

// stalls detects members that respond but store no entries while the log grows.
type stalls struct {
	term uint64
	seen map[raft.ServerID]*stall
}

// stall tracks one member. The member's matched index has not changed since the time when the log's final index
// was the value in last.
type stall struct {
	matched, last uint64
	since         time.Time
	reported      bool
}

// update compares the members' progress with the previous call. It returns those that have newly stalled, and
// the total number that are stalled.
func (s *stalls) update(
	now time.Time, term, last uint64, members []raft.Server, progress func(raft.ServerID, uint64) peerProgress,
) (newlyStalled []raft.ServerID, stalled int) {
	if s.term != term || s.seen == nil {
		s.term = term
		s.seen = map[raft.ServerID]*stall{}
	}

	for _, m := range members {
		p := progress(m.ID, term)
		st := s.seen[m.ID]
		shouldAdvance := p.matched < last && now.Sub(p.responded) <= stallPoll && !p.installing
		if st == nil || p.matched != st.matched || !shouldAdvance {
			s.seen[m.ID] = &stall{matched: p.matched, last: last, since: now}
			continue
		}
		if last == st.last || now.Sub(st.since) < stallTime {
			continue
		}

		stalled++
		if !st.reported {
			st.reported = true
			newlyStalled = append(newlyStalled, m.ID)
		}
	}
	return newlyStalled, stalled
}

// watchFollowers closes the connection to a stalled member, which makes raft open a new one.
func (l *Log) watchFollowers() {
	tick := time.NewTicker(stallPoll)
	defer tick.Stop()

	var seen stalls
	for {
		select {
		case <-l.closed:
			return
		case <-tick.C:
		}
		if !l.IsLeader() {
			l.stalled.Store(0)
			continue
		}

		others := l.others()
		newlyStalled, stalled := seen.update(time.Now(), l.Term(), l.raft.LastIndex(), others, l.replication.progress)
		l.stalled.Store(int64(stalled))
		for _, id := range newlyStalled {
			l.cfg.Logger.Warn("a member responds but accepts no log entries; reconnecting", "member", string(id),
				"matchIndex", l.replication.progress(id, l.Term()).matched,
				"lastIndex", l.raft.LastIndex(), "stalledSeconds", stallTime.Seconds())
			l.network.reset(string(id))
		}
	}
}

// others returns all members except this node.
func (l *Log) others() (list []raft.Server) {
	for _, m := range l.configured() {
		if string(m.ID) != l.cfg.ID {
			list = append(list, m)
		}
	}
	return list
}

// Stalled returns the number of members that respond to this leader but store no entries. It is 0 on a
// follower.
func (l *Log) Stalled() int { return int(l.stalled.Load()) }
