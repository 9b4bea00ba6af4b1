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
	// statusTimeout is the timeout for querying a member's status.
	statusTimeout = 500 * time.Millisecond
	// membershipPoll is how often a node without a leader checks whether it has been removed.
	membershipPoll = time.Second
)

// Status is this node's view of the cluster. It is available without a quorum.
type Status struct {
	ClusterID string         `json:"clusterId"`
	Leader    string         `json:"leader"` // empty if unknown
	Term      uint64         `json:"term"`
	Members   []MemberStatus `json:"members"`
}

// MemberStatus is this node's view of one member.
type MemberStatus struct {
	store.Member
	// Role is "leader", "follower", "candidate" or "nonvoter", or "unknown" if the member is unreachable.
	Role         string `json:"role"`
	Reachable    bool   `json:"reachable"`
	AppliedIndex uint64 `json:"appliedIndex"`
	// Version is the member's release, and Rules is the highest feature level that it supports. Both are zero
	// if the member is unreachable.
	Version string             `json:"version"`
	Rules   store.FeatureLevel `json:"rules"`
	// ClockAheadSeconds is how far the member's clock is ahead of this node's, accurate to a few milliseconds.
	// It is nil if the member is unreachable.
	ClockAheadSeconds *float64 `json:"clockAheadSeconds,omitempty"`
	// Problem describes a reachable member's slow disk, wrong clock or diverged state. It is empty for a healthy one.
	Problem string `json:"problem,omitempty"`
}

// Status queries the status of every member.
func (c *Cluster) Status(ctx context.Context) Status {
	servers := c.store.Servers()
	known := c.store.Members()
	responses := make([]*clusterpb.IdentifyResponse, len(servers.List))
	ahead := make([]float64, len(servers.List))
	c.askAll(ctx, servers, func(i int, identity *clusterpb.IdentifyResponse) {
		responses[i] = identity
		ahead[i] = time.UnixMilli(identity.GetClock()).Sub(c.cfg.Clock()).Seconds()
	})

	leader, _ := c.store.Leader()
	st := Status{ClusterID: c.store.ClusterID(), Leader: leader, Term: c.store.Term(), Members: []MemberStatus{}}
	for i, s := range servers.List {
		m := MemberStatus{Member: known[s.ID], Role: "unknown"}
		m.ID = s.ID
		m.ClusterAddress = s.Address
		m.Voter = s.Voter
		if identity := responses[i]; identity != nil {
			m.Role = identity.GetRole()
			m.Reachable = true
			m.AppliedIndex = identity.GetAppliedIndex()
			m.Version = identity.GetVersion()
			m.Rules = levelsOf(identity).Latest
			m.ClockAheadSeconds = &ahead[i]
			m.Problem = strings.Join(identity.GetProblems(), "; ")
		}
		st.Members = append(st.Members, m)
	}

	noteWrongClocks(st.Members, c.store.LogTime()-c.cfg.Clock().UnixMilli())
	return st
}

// identifyAll calls Identify on all servers concurrently. The result is nil for servers that don't respond as
// members of this cluster.
func (c *Cluster) identifyAll(ctx context.Context, servers store.Servers) []*clusterpb.IdentifyResponse {
	responses := make([]*clusterpb.IdentifyResponse, len(servers.List))
	c.askAll(ctx, servers, func(i int, identity *clusterpb.IdentifyResponse) { responses[i] = identity })
	return responses
}

// askAll calls Identify on all servers and passes each response to the heard callback, along with the server's
// index. The callback may be called concurrently.
func (c *Cluster) askAll(ctx context.Context, servers store.Servers, heard func(i int, identity *clusterpb.IdentifyResponse)) {
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()

	var wg sync.WaitGroup
	for i, s := range servers.List {
		if s.ID == c.cfg.ID {
			heard(i, c.identity(""))
			continue
		}
		wg.Go(func() {
			if identity, err := c.identify(ctx, s.ID, s.Address, forRPC); err == nil {
				heard(i, identity)
			}
		})
	}
	wg.Wait()
}

// Settle makes every reachable member report how much it has spent from its leases for an API, so that a
// subsequent read includes all completed requests.
func (c *Cluster) Settle(ctx context.Context, api string) {
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()

	var wg sync.WaitGroup
	for _, s := range c.store.Servers().List {
		wg.Go(func() {
			if s.ID == c.cfg.ID {
				c.ledger.ReportSpent(ctx, api)
			} else if peer, err := c.peers.at(s.ID, s.Address); err == nil {
				// If a member doesn't respond, its previous report applies.
				_, _ = peer.Report(ctx, &clusterpb.ReportRequest{Domain: api})
			}
		})
	}
	wg.Wait()
}

// identity builds the response to Identify.
func (c *Cluster) identity(asker string) *clusterpb.IdentifyResponse {
	leader, leaderAddress := c.store.Leader()
	known := store.KnownLevels()
	return &clusterpb.IdentifyResponse{
		Id:            c.cfg.ID,
		Protocol:      protocol,
		ClusterId:     c.store.ClusterID(),
		Fresh:         c.store.Fresh(),
		AppliedIndex:  c.store.Log.Applied(), // the state machine may be waiting for a slow disk
		Role:          c.store.Role(),
		Clock:         c.cfg.Clock().UnixMilli(),
		AskerRemoved:  asker != "" && leader != "" && isKnownNonMember(c.store.Servers(), asker),
		Leader:        leader,
		LeaderAddress: leaderAddress,
		RulesOldest:   uint32(known.Oldest),
		RulesNewest:   uint32(known.Latest),
		Version:       c.cfg.Version,
		Problems:      c.problems(),
	}
}

// Membership reports whether this node currently belongs to a cluster, and whether it has been removed from
// one.
func (c *Cluster) Membership() (member, removed bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.store.Servers().Find(c.cfg.ID) != nil && !c.removed, c.removed
}

// isKnownNonMember reports whether a node is known not to be a member. It returns false for an empty list, which is what a
// node sees just after joining.
func isKnownNonMember(members store.Servers, id string) bool {
	return len(members.List) > 0 && members.Find(id) == nil
}

// watchMembership detects that this node has been removed. Raft doesn't notify a removed node; the others
// simply stop contacting it.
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
		removed := isKnownNonMember(servers, c.cfg.ID)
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
		c.cfg.Logger.Warn("this node was removed from the cluster and serves no clients until it rejoins")
	}
	c.removed = removed
}

// Overview summarizes one node's traffic, backends and certificates.
type Overview struct {
	// Node is the node's ID.
	Node string
	// Hours holds the last hour's request statistics, as encoded by node/stats.
	Hours []byte
	// Down lists the backends that the node considers down.
	Down []DownTarget
	// Traffic lists the backends that the node has sent requests to.
	Traffic []TargetTraffic
	// Certificates lists the certificates that the node presents.
	Certificates []Certificate
}

// Certificate describes a certificate that a node presents.
type Certificate struct {
	// Use is CertificateClients, CertificateAdmin or CertificateBackend.
	Use string
	// API is the API name for a backend client certificate, and otherwise empty.
	API string
	// Names lists the host names and IP addresses, or the subject if there are none.
	Names []string
	// File is empty unless the certificate was loaded from a file.
	File string
	Ends time.Time
	// Issuer names the certificate's issuer.
	Issuer string
	// Renews is when the cluster will renew the certificate, or zero if it doesn't manage it.
	Renews time.Time
}

// Values for Certificate.Use.
const (
	// CertificateClients is a server certificate on the proxy port.
	CertificateClients = "clients"
	// CertificateAdmin is a server certificate on the admin port.
	CertificateAdmin = "admin"
	// CertificateBackend is a client certificate for backends that require one.
	CertificateBackend = "backend"
)

// DownTarget is a backend that is down.
type DownTarget struct {
	// API is the API name, and Target is the backend's host and port.
	API, Target string
	// Since is when the backend went down.
	Since time.Time
}

// TargetTraffic counts what a node has sent to one backend since it started.
type TargetTraffic struct {
	API, Target string
	// Failures counts the requests that got no usable response.
	Requests, Failures uint64
}

// Overview returns every member's overview, along with the IDs of the members that did not respond within 2 s.
// Both lists are sorted by ID. It works without a quorum.
func (c *Cluster) Overview(ctx context.Context) (responses []Overview, missing []string) {
	responses, missing = askEach(ctx, c, func(ctx context.Context, s store.Server) (Overview, error) {
		response, err := c.overviewOf(ctx, s)
		response.Node = s.ID
		return response, err
	})
	slices.SortFunc(responses, func(a, b Overview) int { return strings.Compare(a.Node, b.Node) })
	return responses, missing
}

// askEach queries all members concurrently. It also returns the sorted IDs of those that did not respond within
// 2 s.
func askEach[T any](
	ctx context.Context, c *Cluster, ask func(context.Context, store.Server) (T, error),
) (responses []T, missing []string) {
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

// overviewOf returns one member's overview.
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
	for _, t := range r.GetTraffic() {
		o.Traffic = append(o.Traffic, TargetTraffic{t.GetDomain(), t.GetTarget(), t.GetRequests(), t.GetFailures()})
	}
	for _, cert := range r.GetCertificates() {
		o.Certificates = append(o.Certificates, certificateOf(cert))
	}
	return o, nil
}

// Overview returns this node's overview to another member.
func (s *service) Overview(ctx context.Context, _ *clusterpb.OverviewRequest) (*clusterpb.OverviewResponse, error) {
	o, err := s.c.cfg.Local.Overview(ctx)
	if err != nil {
		return nil, toWire(err)
	}

	r := &clusterpb.OverviewResponse{Hours: o.Hours}
	for _, t := range o.Down {
		r.Down = append(r.Down, &clusterpb.DownTarget{Domain: t.API, Target: t.Target, Since: t.Since.UnixMilli()})
	}
	for _, t := range o.Traffic {
		r.Traffic = append(r.Traffic, &clusterpb.TargetTraffic{
			Domain:   t.API,
			Target:   t.Target,
			Requests: t.Requests,
			Failures: t.Failures,
		})
	}
	for _, cert := range o.Certificates {
		r.Certificates = append(r.Certificates, cert.wire())
	}
	return r, nil
}

// wire converts the certificate to its RPC form.
func (c *Certificate) wire() *clusterpb.Certificate {
	w := &clusterpb.Certificate{
		Use:    c.Use,
		Domain: c.API,
		Names:  c.Names,
		File:   c.File,
		Ends:   c.Ends.Unix(),
		Issuer: c.Issuer,
	}
	if !c.Renews.IsZero() {
		w.Renews = c.Renews.Unix()
	}
	return w
}

func certificateOf(w *clusterpb.Certificate) Certificate {
	c := Certificate{
		Use:    w.GetUse(),
		API:    w.GetDomain(),
		Names:  w.GetNames(),
		File:   w.GetFile(),
		Ends:   time.Unix(w.GetEnds(), 0),
		Issuer: w.GetIssuer(),
	}
	if at := w.GetRenews(); at != 0 {
		c.Renews = time.Unix(at, 0)
	}
	return c
}

// statsWait is how long a statistics query waits for a member.
const statsWait = 2 * time.Second

// StatsQuery selects an API's statistics; see node/stats. From and To are Unix times aligned to Step, which is
// in seconds. An empty Endpoint selects all endpoints.
type StatsQuery struct {
	API, Endpoint  string
	From, To, Step int64
}

// Stats queries all members concurrently, and also returns the sorted IDs of those that did not respond within
// 2 s. The only possible error is a *Rejection from a member.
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
			var rejection *Rejection
			switch {
			case errors.As(failed, &rejection):
				err = rejection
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

// statsOf returns one member's statistics.
func (c *Cluster) statsOf(ctx context.Context, s store.Server, q StatsQuery) ([]byte, error) {
	if s.ID == c.cfg.ID {
		return c.cfg.Local.Stats(ctx, q)
	}

	peer, err := c.peers.at(s.ID, s.Address)
	if err != nil {
		return nil, err
	}

	r, err := peer.Stats(ctx, &clusterpb.StatsRequest{
		Domain:   q.API,
		Endpoint: q.Endpoint,
		From:     q.From,
		To:       q.To,
		Step:     q.Step,
	})
	return r.GetPoints(), fromWire(err)
}
