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
	"github.com/prometheus/client_golang/prometheus"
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

// Proposal is an entry that has been submitted to the log.
type Proposal struct {
	future        raft.ApplyFuture
	err           error // set if it could not be submitted
	begin         time.Time
	commitSeconds prometheus.Observer
}

// Rejected returns a proposal that fails with err.
func Rejected(err error) *Proposal { return &Proposal{err: err} }

// Propose submits a payload without waiting for it to commit. The caller must not modify the payload
// afterwards. A leader applies its proposals in the order in which they were submitted.
func (l *Log) Propose(payload []byte) *Proposal {
	begin := time.Now()
	return &Proposal{future: l.raft.Apply(payload, enqueueTimeout), begin: begin, commitSeconds: l.timings.commit}
}

// Wait returns the result of Machine.Apply once the entry is committed and applied. ErrNotLeader means that
// nothing was proposed. ErrUnknownOutcome, which is also returned when ctx ends, means that the entry may still
// be applied.
func (p *Proposal) Wait(ctx context.Context) (any, error) {
	if p.err != nil {
		return nil, p.err
	}

	done := make(chan error, 1)
	go func() { done <- p.future.Error() }() // ends when raft responds, or at shutdown
	select {
	case err := <-done:
		if err != nil {
			return nil, translate(err)
		}
		p.commitSeconds.Observe(time.Since(p.begin).Seconds())
		return p.future.Response(), nil
	case <-ctx.Done():
		return nil, ErrUnknownOutcome
	}
}

// ReadIndex returns the index that a replica must reach to reflect every write that completed before the call,
// along with the cluster time. It works only on the leader. It commits a barrier, which proves that this node
// is still the leader and has applied all earlier leaders' entries.
func (l *Log) ReadIndex(ctx context.Context) (index uint64, now int64, err error) {
	done := make(chan error, 1)
	barrier := l.raft.Barrier(enqueueTimeout)
	go func() { done <- barrier.Error() }()

	select {
	case err := <-done:
		if err != nil {
			if err = translate(err); err == ErrUnknownOutcome {
				err = ErrNotLeader // a read has no outcome to be unsure about
			}
			return 0, 0, err
		}
		stamp, err := l.Stamp()
		return l.Applied(), stamp.Time, err
	case <-ctx.Done():
		return 0, 0, ErrNoLeader
	}
}

// Applied returns the index of the latest entry that the state machine has applied.
func (l *Log) Applied() uint64 { return l.fsm.applied.Index() }

// WaitApplied waits until this node has applied the entry at index.
func (l *Log) WaitApplied(ctx context.Context, index uint64) error {
	reached, stop := l.fsm.applied.wait(index)
	defer stop()
	select {
	case <-reached:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	case <-l.closed:
		return ErrClosed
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
