package log

import (
	"cmp"
	"context"
	"net"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// enqueueTimeout is how long a proposal waits for raft to accept it. A leader with a hung disk accepts none.
const enqueueTimeout = time.Second

// Leader returns the leader's ID and cluster address, or empty strings if it is unknown.
func (l *Log) Leader() (id, addr string) {
	a, i := l.raft.LeaderWithID()
	_, addr = splitID(string(a)) // followers see the address in the form that withID returns
	return string(i), addr
}

// IsLeader reports whether this node believes that it is the leader. Another node may already have been elected
// in a later term.
func (l *Log) IsLeader() bool { return l.raft.State() == raft.Leader }

// Role returns "leader", "follower", "candidate" or "nonvoter".
func (l *Log) Role() string {
	switch l.raft.State() {
	case raft.Leader:
		return "leader"
	case raft.Candidate:
		return "candidate"
	default:
		for _, srv := range l.Servers().List {
			if srv.ID == l.cfg.ID && !srv.Voter {
				return "nonvoter"
			}
		}
		return "follower"
	}
}

// Term returns the current Raft term.
func (l *Log) Term() uint64 { return l.raft.CurrentTerm() }

// Last returns the index and term of the latest entry in the log or the latest snapshot.
func (l *Log) Last() (index, term uint64) {
	stats := l.raft.Stats()
	for _, prefix := range []string{"last_snapshot_", "last_log_"} {
		i, _ := strconv.ParseUint(stats[prefix+"index"], 10, 64) // these stats are always numeric
		t, _ := strconv.ParseUint(stats[prefix+"term"], 10, 64)
		index = max(index, i)
		term = max(term, t)
	}
	return index, term
}

// LeaderMoved signals that the leader may have changed. Only one goroutine may receive from it.
func (l *Log) LeaderMoved() <-chan struct{} { return l.leaderMoved }

// watchLeader forwards raft's observations to LeaderMoved.
func (l *Log) watchLeader() {
	for {
		select {
		case <-l.observed:
			select {
			case l.leaderMoved <- struct{}{}:
			default: // a signal is already pending
			}
		case <-l.closed:
			return
		}
	}
}

// electionStagger is the delay between the members' early elections. A member grants its vote only after its
// own wait for the leader has timed out, and two members that time out together would each vote for themselves.
// Staggering avoids that tie, and the last member to time out wins. The member with the longest log goes last,
// because the others would reject a shorter log and then wait out their full timeouts.
const electionStagger = 25 * time.Millisecond

// End is the term and index of the last entry in a member's log.
type End struct{ Term, Index uint64 }

func (e End) compare(o End) int {
	return cmp.Or(cmp.Compare(e.Term, o.Term), cmp.Compare(e.Index, o.Index))
}

// Peer is a connection that knows the remote node's ID. Network.Accept may return one.
type Peer interface {
	net.Conn
	Peer() string
}

// endedConn records that a connection from another node has closed.
type endedConn struct {
	from string
	at   time.Time
}

// acceptedConn reports when it is closed. That reveals a crashed or partitioned peer sooner than a timeout
// would.
type acceptedConn struct {
	Peer
	ended chan<- endedConn
}

// Read implements net.Conn.
func (a acceptedConn) Read(b []byte) (int, error) {
	n, err := a.Peer.Read(b)
	if err != nil {
		select {
		case a.ended <- endedConn{a.Peer.Peer(), time.Now()}:
		default: // the queue is full, so rely on raft's own timeouts
		}
	}
	return n, err
}

// Accept implements net.Listener.
func (n *raftNetwork) Accept() (net.Conn, error) {
	c, err := n.Network.Accept()
	if p, ok := c.(Peer); ok && err == nil {
		return acceptedConn{p, n.ended}, nil
	}
	return c, err
}

// watchConnections starts an early election if the leader's connection closes and the leader then stays silent.
func (l *Log) watchConnections() {
	for {
		select {
		case <-l.closed:
			return
		case ended := <-l.network.ended:
			l.electEarly(ended)
		}
	}
}

// electEarly starts an election after half an election timeout without contact, which is the earliest that raft
// allows, instead of the usual one to two timeouts. A false alarm is harmless, because members that still hear
// from the leader deny the pre-vote.
func (l *Log) electEarly(ended endedConn) {
	timeout := l.raft.ReloadableConfig().HeartbeatTimeout
	if !l.follows(ended.from) || !l.sleep(time.Until(ended.at.Add(timeout/4))) { // let messages in flight arrive
		return
	}

	turn := l.electionTurn(ended.from, timeout/4)
	delay := timeout/2 + time.Duration(turn)*electionStagger
	if turn < 0 || !l.sleep(time.Until(ended.at.Add(delay))) {
		return
	}

	leader, _ := l.Leader()
	if leader != ended.from || l.raft.State() != raft.Follower || l.raft.LastContact().After(ended.at) {
		return
	}

	l.cfg.Logger.Info("lost the connection to the leader; starting an election", "leader", ended.from)
	l.earlyElections.Inc()
	l.setElectionTimeout(timeout / 2)
	l.sleep(2 * timeout) // long enough to elect a leader
	l.setElectionTimeout(timeout)
}

// electAlone starts an election immediately if this node is the only member, since there is no leader to wait
// for.
func (l *Log) electAlone() {
	if members := l.configured(); len(members) != 1 || string(members[0].ID) != l.cfg.ID {
		return
	}
	usual := l.raft.ReloadableConfig().HeartbeatTimeout
	l.setElectionTimeout(usual / 2)
	l.setElectionTimeout(usual)
}

// setElectionTimeout changes the election timeout. If it gets shorter, a follower that has already been out of
// contact for that long starts an election immediately.
func (l *Log) setElectionTimeout(d time.Duration) {
	l.reload(l.raft, func(conf *raft.ReloadableConfig) { conf.HeartbeatTimeout, conf.ElectionTimeout = d, d })
}

// reload changes raft's configuration at run time.
func (l *Log) reload(r *raft.Raft, change func(*raft.ReloadableConfig)) {
	l.reloading.Lock()
	defer l.reloading.Unlock()

	conf := r.ReloadableConfig()
	change(&conf)
	if err := r.ReloadConfig(conf); err != nil { // unreachable, since all values are within raft's limits
		l.cfg.Logger.Error("cannot reload the Raft configuration", "error", err)
	}
}

// follows reports whether this node follows that leader.
func (l *Log) follows(leader string) bool {
	known, _ := l.Leader()
	return known == leader && leader != l.cfg.ID
}

// electionTurn returns this node's position in the order of early elections, starting at 0, or -1 if it is not
// a voter. It asks the other voters where their logs end.
func (l *Log) electionTurn(leader string, wait time.Duration) int {
	var voters []raft.Server
	for _, m := range l.configured() {
		if m.Suffrage == raft.Voter && string(m.ID) != leader {
			voters = append(voters, m)
		}
	}

	ctx, cancel := context.WithTimeout(context.Background(), wait)
	defer cancel()

	ends := make([]End, len(voters))
	var wg sync.WaitGroup
	for i, m := range voters {
		if string(m.ID) == l.cfg.ID {
			ends[i].Index, ends[i].Term = l.Last()
		} else if l.cfg.Others != nil {
			wg.Go(func() { ends[i], _ = l.cfg.Others.End(ctx, string(m.ID), string(m.Address)) })
		}
	}
	wg.Wait()
	return turnAmong(voters, ends, l.cfg.ID)
}

func turnAmong(voters []raft.Server, ends []End, self string) int {
	at := slices.IndexFunc(voters, func(m raft.Server) bool { return string(m.ID) == self })
	if at < 0 {
		return -1
	}

	turn := 0
	for i, m := range voters {
		if cmp.Or(ends[i].compare(ends[at]), cmp.Compare(m.ID, voters[at].ID)) < 0 {
			turn++
		}
	}
	return turn
}

// sleep returns false if the log is closed before d has passed.
func (l *Log) sleep(d time.Duration) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
		return true
	case <-l.closed:
		return false
	}
}
