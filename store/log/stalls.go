package log

import (
	"time"

	"github.com/hashicorp/raft"
)

const (
	// stallTime is how long a member may answer without storing entries before it counts as
	// stalled.
	stallTime = 3 * time.Second
	// stallPoll is the time between two checks of the members.
	stallPoll = 500 * time.Millisecond
)

// stalls finds members that answer, but store no entries while the log grows.
type stalls struct {
	term uint64
	seen map[raft.ServerID]*stall
}

// stall is what update remembers of a member. matched has not changed since that time, when the log
// ended at last.
type stall struct {
	matched, last uint64
	since         time.Time
	reported      bool
}

// update compares the progress of the members with the last call. It returns the members that have
// stalled since then, and the number of all stalled members.
func (s *stalls) update(now time.Time, term, last uint64, members []raft.Server, progress func(raft.ServerID, uint64) peerProgress) (newlyStalled []raft.ServerID, stalled int) {
	if s.term != term || s.seen == nil {
		s.term, s.seen = term, map[raft.ServerID]*stall{}
	}
	for _, m := range members {
		p := progress(m.ID, term)
		st := s.seen[m.ID]
		if st == nil || p.matched != st.matched || p.matched >= last || now.Sub(p.responded) > stallPoll {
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

// watchFollowers closes the connection to a stalled member, so that raft opens a new one.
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
			l.cfg.Logger.Warn("a member answers but takes no entries: it gets a new connection", "member", string(id),
				"matchIndex", l.replication.progress(id, l.Term()).matched, "lastIndex", l.raft.LastIndex(), "stalledSeconds", stallTime.Seconds())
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

// Stalled returns the number of members that answer this leader but store no entries; 0 on a
// follower.
func (l *Log) Stalled() int { return int(l.stalled.Load()) }
