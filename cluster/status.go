package cluster

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/tollgate/tollgate/cluster/clusterpb"
	"github.com/tollgate/tollgate/store"
)

const (
	// statusTimeout bounds the question how a member is.
	statusTimeout = 500 * time.Millisecond
	// membershipPoll is how often a node that follows no leader asks whether
	// it was removed.
	membershipPoll = time.Second
)

// Status is what this node knows of the cluster. It needs no quorum.
type Status struct {
	ClusterID string         `json:"clusterId"`
	Leader    string         `json:"leader"` // empty while none is known
	Term      uint64         `json:"term"`
	Members   []MemberStatus `json:"members"`
}

// MemberStatus is one member as this node sees it.
type MemberStatus struct {
	store.Member
	// Role is "leader", "follower", "candidate", "nonvoter", or "unknown" of a
	// member that cannot be reached.
	Role         string `json:"role"`
	Reachable    bool   `json:"reachable"`
	AppliedIndex uint64 `json:"appliedIndex"`
	// Version is the release that it runs, Rules are the newest that it knows of the
	// log; both are zero of a member that cannot be reached.
	Version string             `json:"version"`
	Rules   store.FeatureLevel `json:"rules"`
	// ClockAheadSeconds is how far its clock is ahead of this node's, to some ms; nil of a
	// member that cannot be reached.
	ClockAheadSeconds *float64 `json:"clockAheadSeconds,omitempty"`
}

// Status asks every member how it is.
func (c *Cluster) Status(ctx context.Context) Status {
	servers, known := c.store.Servers(), c.store.Members()
	responses, ahead := make([]*clusterpb.IdentifyResponse, len(servers.List)), make([]float64, len(servers.List))
	c.askAll(ctx, servers, func(i int, who *clusterpb.IdentifyResponse) {
		responses[i], ahead[i] = who, time.UnixMilli(who.GetClock()).Sub(c.cfg.Clock()).Seconds()
	})
	leader, _ := c.store.Leader()
	st := Status{ClusterID: c.store.ClusterID(), Leader: leader, Term: c.store.Term(), Members: []MemberStatus{}}
	for i, s := range servers.List {
		m := MemberStatus{Member: known[s.ID], Role: "unknown"}
		m.ID, m.ClusterAddress, m.Voter = s.ID, s.Address, s.Voter
		if a := responses[i]; a != nil {
			m.Role, m.Reachable, m.AppliedIndex = a.GetRole(), true, a.GetAppliedIndex()
			m.Version, m.Rules, m.ClockAheadSeconds = a.GetVersion(), levelsOf(a).Latest, &ahead[i]
		}
		st.Members = append(st.Members, m)
	}
	return st
}

// identifyAll asks all servers at once who they are. An entry is nil where
// none of ours answers.
func (c *Cluster) identifyAll(ctx context.Context, servers store.Servers) []*clusterpb.IdentifyResponse {
	responses := make([]*clusterpb.IdentifyResponse, len(servers.List))
	c.askAll(ctx, servers, func(i int, who *clusterpb.IdentifyResponse) { responses[i] = who })
	return responses
}

// askAll asks all servers at once who they are, and tells each answer as it comes, by the
// server's place, from a goroutine of its own.
func (c *Cluster) askAll(ctx context.Context, servers store.Servers, heard func(i int, who *clusterpb.IdentifyResponse)) {
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	var wg sync.WaitGroup
	for i, s := range servers.List {
		if s.ID == c.cfg.ID {
			heard(i, c.identity(""))
			continue
		}
		wg.Go(func() {
			if who, err := c.identify(ctx, s.ID, s.Address, forRPC); err == nil {
				heard(i, who)
			}
		})
	}
	wg.Wait()
}

// Settle has every member that can be reached say in the log what it has spent
// of a domain's leases, so that a read after it shows all calls that were
// answered before.
func (c *Cluster) Settle(ctx context.Context, domain string) {
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	var wg sync.WaitGroup
	for _, s := range c.store.Servers().List {
		wg.Go(func() {
			if s.ID == c.cfg.ID {
				c.ledger.ReportSpent(ctx, domain)
			} else if peer, err := c.peers.at(s.ID, s.Address); err == nil {
				// A member that does not answer shows with what it said last.
				_, _ = peer.Report(ctx, &clusterpb.ReportRequest{Domain: domain})
			}
		})
	}
	wg.Wait()
}

// identity answers Identify.
func (c *Cluster) identity(asker string) *clusterpb.IdentifyResponse {
	leader, leaderAddress := c.store.Leader()
	known := store.KnownLevels()
	return &clusterpb.IdentifyResponse{
		Id: c.cfg.ID, Protocol: protocol, ClusterId: c.store.ClusterID(),
		Fresh: c.store.Fresh(), AppliedIndex: c.store.Applied(), Role: c.store.Role(),
		Clock:        c.cfg.Clock().UnixMilli(),
		AskerRemoved: asker != "" && leader != "" && lacks(c.store.Servers(), asker),
		Leader:       leader, LeaderAddress: leaderAddress,
		RulesOldest: uint32(known.Oldest), RulesNewest: uint32(known.Latest),
		Version: c.cfg.Version,
	}
}

// Membership tells whether this node belongs to a cluster: member is false for
// one that never joined, removed is true for one that has left.
func (c *Cluster) Membership() (member, removed bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.store.Servers().Find(c.cfg.ID) != nil && !c.removed, c.removed
}

// lacks reports whether a node is no member. A node that has joined and not yet received
// the members knows none: then the answer is false.
func lacks(members store.Servers, id string) bool {
	return len(members.List) > 0 && members.Find(id) == nil
}

// watchMembership finds out that this node was removed. Raft does not tell:
// the others just stop talking to it.
func (c *Cluster) watchMembership(ctx context.Context) {
	tick := time.NewTicker(membershipPoll)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		servers := c.store.Servers()
		removed := lacks(servers, c.cfg.ID)
		if leader, _ := c.store.Leader(); !removed && leader == "" {
			for _, a := range c.identifyAll(ctx, servers) {
				removed = removed || a.GetAskerRemoved()
			}
		}
		c.setRemoved(removed)
	}
}

func (c *Cluster) setRemoved(removed bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if removed && !c.removed {
		c.cfg.Logger.Warn("this node was removed from the cluster; it serves no clients until it joins again")
	}
	c.removed = removed
}

// Overview is how the domains do at one node.
type Overview struct {
	// Node is the ID.
	Node string
	// Hours are the calls of the last hour, encoded by node/stats.
	Hours []byte
	// Down are the backends that do not answer the node.
	Down []DownTarget
	// Certificates are those that the node shows to others.
	Certificates []Certificate
}

// Certificate is a certificate that a node shows to others.
type Certificate struct {
	// Use is CertificateClients, CertificateAdmin or CertificateBackend.
	Use string
	// Domain is the key of the domain whose backends see the certificate, else empty.
	Domain string
	// Names are the host names and addresses, or the subject without any.
	Names []string
	// File is empty if the certificate comes from no file.
	File string
	Ends time.Time
	// Issuer is who has signed it.
	Issuer string
	// Renews is when the cluster orders the next one; zero if it does not.
	Renews time.Time
}

// Uses of certificates.
const (
	// CertificateClients: the client port shows the certificate.
	CertificateClients = "clients"
	// CertificateAdmin: the admin port shows it.
	CertificateAdmin = "admin"
	// CertificateBackend: backends that ask for a certificate get it.
	CertificateBackend = "backend"
)

// DownTarget is a backend that does not answer.
type DownTarget struct {
	// Domain is the key, Target the host and port.
	Domain, Target string
	// Since is when it stopped to answer.
	Since time.Time
}

// Overview asks all members at once, and gives their answers in the order of their IDs.
// Missing are the IDs, in order, of those that have not answered within 2 s. It needs no quorum.
func (c *Cluster) Overview(ctx context.Context) (responses []Overview, missing []string) {
	responses, missing = askEach(ctx, c, func(ctx context.Context, s store.Server) (Overview, error) {
		response, err := c.overviewOf(ctx, s)
		response.Node = s.ID
		return response, err
	})
	slices.SortFunc(responses, func(a, b Overview) int { return strings.Compare(a.Node, b.Node) })
	return responses, missing
}

// askEach asks all members at once. Missing are the IDs, in order, of those that have not answered within
// 2 s.
func askEach[T any](ctx context.Context, c *Cluster, ask func(context.Context, store.Server) (T, error)) (responses []T, missing []string) {
	ctx, cancel := context.WithTimeout(ctx, statsWait)
	defer cancel()
	var mu sync.Mutex
	var wg sync.WaitGroup
	for _, s := range c.store.Servers().List {
		wg.Go(func() {
			response, err := ask(ctx, s)
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				missing = append(missing, s.ID)
			} else {
				responses = append(responses, response)
			}
		})
	}
	wg.Wait()
	slices.Sort(missing)
	return responses, missing
}

// overviewOf asks one member.
func (c *Cluster) overviewOf(ctx context.Context, s store.Server) (o Overview, err error) {
	if s.ID == c.cfg.ID {
		return c.cfg.Local.Overview(ctx)
	}
	peer, err := c.peers.at(s.ID, s.Address)
	if err != nil {
		return o, err
	}
	r, err := peer.Overview(ctx, &clusterpb.OverviewRequest{})
	if err != nil {
		return o, fromWire(err)
	}
	o.Hours = r.GetHours()
	for _, t := range r.GetDown() {
		o.Down = append(o.Down, DownTarget{t.GetDomain(), t.GetTarget(), time.UnixMilli(t.GetSince())})
	}
	for _, cert := range r.GetCertificates() {
		o.Certificates = append(o.Certificates, certificateOf(cert))
	}
	return o, nil
}

// Overview answers a member that asks for this node's part.
func (s *service) Overview(ctx context.Context, _ *clusterpb.OverviewRequest) (*clusterpb.OverviewResponse, error) {
	o, err := s.c.cfg.Local.Overview(ctx)
	if err != nil {
		return nil, toWire(err)
	}
	r := &clusterpb.OverviewResponse{Hours: o.Hours}
	for _, t := range o.Down {
		r.Down = append(r.Down, &clusterpb.DownTarget{Domain: t.Domain, Target: t.Target, Since: t.Since.UnixMilli()})
	}
	for _, cert := range o.Certificates {
		r.Certificates = append(r.Certificates, cert.wire())
	}
	return r, nil
}

// wire is the certificate as nodes send it.
func (c *Certificate) wire() *clusterpb.Certificate {
	w := &clusterpb.Certificate{Use: c.Use, Domain: c.Domain, Names: c.Names, File: c.File, Ends: c.Ends.Unix(), Issuer: c.Issuer}
	if !c.Renews.IsZero() {
		w.Renews = c.Renews.Unix()
	}
	return w
}

func certificateOf(w *clusterpb.Certificate) Certificate {
	c := Certificate{Use: w.GetUse(), Domain: w.GetDomain(), Names: w.GetNames(), File: w.GetFile(), Ends: time.Unix(w.GetEnds(), 0), Issuer: w.GetIssuer()}
	if at := w.GetRenews(); at != 0 {
		c.Renews = time.Unix(at, 0)
	}
	return c
}

// statsWait bounds how long statistics wait for a member.
const statsWait = 2 * time.Second

// StatsQuery asks a member for the statistics of a domain, as node/stats does: times are
// Unix seconds and whole steps, Step is in seconds, and no Endpoint is all of them.
type StatsQuery struct {
	Domain, Endpoint string
	From, To, Step   int64
}

// Stats asks all members at once. Missing are the IDs, in order, of those that have not
// answered, or not within 2 s. The error is a *Refusal of one of them, and nothing else.
func (c *Cluster) Stats(ctx context.Context, q StatsQuery) (responses [][]byte, missing []string, err error) {
	ctx, cancel := context.WithTimeout(ctx, statsWait)
	defer cancel()
	var mu sync.Mutex
	var wg sync.WaitGroup
	for _, s := range c.store.Servers().List {
		wg.Go(func() {
			response, failed := c.statsOf(ctx, s, q)
			mu.Lock()
			defer mu.Unlock()
			var refused *Rejection
			switch {
			case errors.As(failed, &refused):
				err = refused
			case failed != nil:
				missing = append(missing, s.ID)
			default:
				responses = append(responses, response)
			}
		})
	}
	wg.Wait()
	slices.Sort(missing)
	return responses, missing, err
}

// statsOf asks one member.
func (c *Cluster) statsOf(ctx context.Context, s store.Server, q StatsQuery) ([]byte, error) {
	if s.ID == c.cfg.ID {
		return c.cfg.Local.Stats(ctx, q)
	}
	peer, err := c.peers.at(s.ID, s.Address)
	if err != nil {
		return nil, err
	}
	r, err := peer.Stats(ctx, &clusterpb.StatsRequest{Domain: q.Domain, Endpoint: q.Endpoint, From: q.From, To: q.To, Step: q.Step})
	return r.GetPoints(), fromWire(err)
}
