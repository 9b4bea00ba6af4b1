package cluster

import (
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/tollgate/tollgate/cluster/clusterpb"
	"github.com/tollgate/tollgate/store"
)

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
