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

// enqueueTimeout limits the time until raft accepts a proposal. A leader whose disk hangs accepts
// none.
const enqueueTimeout = time.Second

// Leader returns the ID and the cluster address of the leader. Both are empty if this node knows
// none.
func (l *Log) Leader() (id, addr string) {
	a, i := l.raft.LeaderWithID()
	_, addr = splitID(string(a)) // followers get the form of withID
	return string(i), addr
}

// IsLeader reports whether this node leads, as far as it knows. Another node may already lead in a
// later term.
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

// Term returns the current term of Raft.
func (l *Log) Term() uint64 { return l.raft.CurrentTerm() }

// Last returns the index and the term of the newest entry in the log or in the newest snapshot.
func (l *Log) Last() (index, term uint64) {
	stats := l.raft.Stats()
	for _, of := range []string{"last_snapshot_", "last_log_"} {
		i, _ := strconv.ParseUint(stats[of+"index"], 10, 64) // raft's values are always numbers
		t, _ := strconv.ParseUint(stats[of+"term"], 10, 64)
		index, term = max(index, i), max(term, t)
	}
	return index, term
}

// LeaderMoved receives a value after the leader may have changed. Only one goroutine may receive
// from it.
func (l *Log) LeaderMoved() <-chan struct{} { return l.leaderMoved }

// watchLeader passes raft's observations on to LeaderMoved.
func (l *Log) watchLeader() {
	for {
		select {
		case <-l.observed:
			select {
			case l.leaderMoved <- struct{}{}:
			default: // the receiver has not taken the last value yet
			}
		case <-l.closed:
			return
		}
	}
}

// Proposal is an entry that was handed to the log.
type Proposal struct {
	future        raft.ApplyFuture
	err           error // why the entry was not handed over
	begin         time.Time
	commitSeconds prometheus.Observer
}

// Rejected returns a proposal that fails with err.
func Rejected(err error) *Proposal { return &Proposal{err: err} }

// Propose hands a payload to the log and returns at once. The caller must not change the payload
// afterwards. The proposals of one leader are applied in the order of the calls.
func (l *Log) Propose(payload []byte) *Proposal {
	begin := time.Now()
	return &Proposal{future: l.raft.Apply(payload, enqueueTimeout), begin: begin, commitSeconds: l.timings.commit}
}

// Wait returns the result of Machine.Apply when the entry is committed and applied. After
// ErrNotLeader, nothing was proposed. After ErrUnknownOutcome, which is also the error when ctx
// ends, the entry may still be applied.
func (p *Proposal) Wait(ctx context.Context) (any, error) {
	if p.err != nil {
		return nil, p.err
	}
	done := make(chan error, 1)
	go func() { done <- p.future.Error() }() // ends with raft's answer, at Shutdown at the latest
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

// ReadIndex returns the index that a replica must have applied to show everything that was answered
// before the call, and the time of the group. It works on the leader only. It writes an entry to
// the log, which proves that this node leads and has applied the entries of earlier leaders.
func (l *Log) ReadIndex(ctx context.Context) (index uint64, now int64, err error) {
	done := make(chan error, 1)
	barrier := l.raft.Barrier(enqueueTimeout)
	go func() { done <- barrier.Error() }()
	select {
	case err := <-done:
		if err != nil {
			if err = translate(err); err == ErrUnknownOutcome {
				err = ErrNotLeader // a read changes nothing
			}
			return 0, 0, err
		}
		stamp, err := l.Stamp()
		return l.Applied(), stamp.Time, err
	case <-ctx.Done():
		return 0, 0, ErrNoLeader
	}
}

// Applied returns the index of the newest entry that the state machine has applied.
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

// electionStagger is the time between the early elections of two members. A member votes for
// another one only after it has given up the leader itself. If two members gave up the leader at
// the same moment, each would vote for itself. So the last member in the order wins. The member
// with the longest log comes last: the others would refuse a candidate with a shorter log, and then
// wait for their timeouts.
const electionStagger = 25 * time.Millisecond

// End is the term and the index of the last entry in a member's log.
type End struct{ Term, Index uint64 }

func (e End) compare(o End) int {
	return cmp.Or(cmp.Compare(e.Term, o.Term), cmp.Compare(e.Index, o.Index))
}

// Peer is a connection that knows the ID of the node at the other end. Network.Accept may return
// one.
type Peer interface {
	net.Conn
	Peer() string
}

// endedConn is a connection from another node that has ended.
type endedConn struct {
	from string
	at   time.Time
}

// acceptedConn reports when the connection ends. The end is an earlier sign than a timeout: the
// other process is gone, or was cut off.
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
		default: // the queue is full: raft's own timeouts remain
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

// watchConnections starts an early election if the leader's connection has ended and the leader
// stays silent.
func (l *Log) watchConnections() {
	for {
		select {
		case <-l.closed:
			return
		case b := <-l.network.ended:
			l.electEarly(b)
		}
	}
}

// electEarly starts an election after half an election timeout without a message from the leader.
// Raft allows no earlier one. Without electEarly, the election would start after one to two
// timeouts. A wrong guess does no harm: members that still hear the leader grant no pre-vote.
func (l *Log) electEarly(b endedConn) {
	usual := l.raft.ReloadableConfig().HeartbeatTimeout
	if !l.follows(b.from) || !l.sleep(time.Until(b.at.Add(usual/4))) { // messages that are still under way arrive
		return
	}
	turn := l.electionTurn(b.from, usual/4)
	if turn < 0 || !l.sleep(time.Until(b.at.Add(usual/2+time.Duration(turn)*electionStagger))) {
		return
	}
	if leader, _ := l.Leader(); leader != b.from || l.raft.State() != raft.Follower || l.raft.LastContact().After(b.at) {
		return
	}
	l.cfg.Logger.Info("the leader's connection has ended and nothing comes of it: an election begins", "leader", b.from)
	l.earlyElections.Inc()
	l.setElectionTimeout(usual / 2)
	l.sleep(2 * usual) // long enough to find a leader
	l.setElectionTimeout(usual)
}

// electAlone starts an election at once if this node is the only member: it has no leader to wait for.
func (l *Log) electAlone() {
	if members := l.configured(); len(members) != 1 || string(members[0].ID) != l.cfg.ID {
		return
	}
	usual := l.raft.ReloadableConfig().HeartbeatTimeout
	l.setElectionTimeout(usual / 2)
	l.setElectionTimeout(usual)
}

// setElectionTimeout changes the election timeout. If it becomes shorter, a follower that has not heard its leader
// for so long starts an election at once.
func (l *Log) setElectionTimeout(d time.Duration) {
	l.reload(l.raft, func(conf *raft.ReloadableConfig) { conf.HeartbeatTimeout, conf.ElectionTimeout = d, d })
}

// reload changes the configuration of raft while it runs.
func (l *Log) reload(r *raft.Raft, change func(*raft.ReloadableConfig)) {
	l.reloading.Lock()
	defer l.reloading.Unlock()
	conf := r.ReloadableConfig()
	change(&conf)
	if err := r.ReloadConfig(conf); err != nil { // cannot happen: all values are within raft's limits
		l.cfg.Logger.Error("could not change how raft runs", "error", err)
	}
}

// follows reports whether this node follows that leader.
func (l *Log) follows(leader string) bool {
	known, _ := l.Leader()
	return known == leader && leader != l.cfg.ID
}

// electionTurn returns the place of this node in the order of early elections, from 0; -1 if this
// node has no vote. It asks the other voters where their logs end.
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

// sleep returns false if the log is closed meanwhile.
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
