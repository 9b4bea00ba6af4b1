//go:build linux

package chaos

import (
	"context"
	"fmt"
	"net/http"
	"time"

	nodes "github.com/tollgate/tollgate/node"
	"github.com/tollgate/tollgate/node/admin/api"
)

// adminClient uses a new connection for each request, so that it always sees the node's current state.
type adminClient struct {
	http  *http.Client
	token string
}

// leaderTimeout is the timeout for a status request, in which the node also queries the others.
const leaderTimeout = 2500 * time.Millisecond

// adminTimeout exceeds the nodes' own timeouts.
const adminTimeout = 45 * time.Second

func newAdminClient(secret string) (adminClient, error) {
	trust, err := nodes.AdminTrust("", secret)
	if err != nil {
		return adminClient{}, err
	}
	return adminClient{&http.Client{Timeout: adminTimeout, Transport: &http.Transport{DisableKeepAlives: true, TLSClientConfig: trust}, CheckRedirect: api.NoRedirect}, secret}, nil
}

func (c adminClient) url(addr string) string {
	if c.token != "" {
		return "https://" + addr
	}
	return "http://" + addr
}

// of returns a client for a node's admin API.
func (c adminClient) of(n *node) *api.Client {
	return &api.Client{URL: c.url(n.at.admin), Token: c.token, HTTP: c.http}
}

// ready returns nil if the node's /readyz succeeds.
func (n *node) ready() error { return n.c.admin.of(n).CheckReady(context.Background()) }

// healed waits until every node is ready, sees all nodes as voters and agrees on the leader.
func (c *cluster) healed(timeout time.Duration) error {
	for _, n := range c.nodes {
		if err := c.await(n.id+" is ready", timeout, n.ready); err != nil {
			return err
		}
	}
	return c.await("all nodes see all as voters they can reach, and the same leader", timeout, func() error {
		leader := ""
		for _, n := range c.nodes {
			s, err := c.admin.of(n).Cluster(context.Background())
			if err != nil {
				return fmt.Errorf("%s: %w", n.id, err)
			}
			voters := 0
			for _, m := range s.Members {
				if m.Voter && m.Reachable {
					voters++
				}
			}
			if voters != len(c.nodes) || s.Leader == "" || leader != "" && s.Leader != leader {
				return fmt.Errorf("%s sees %d voters of %d and the leader %q, a node before it %q", n.id, voters, len(c.nodes), s.Leader, leader)
			}
			leader = s.Leader
		}
		return nil
	})
}

// leader returns the most recently elected leader according to the responsive nodes, or nil.
func (c *cluster) leader() *node {
	type seen struct {
		id   string
		term uint64
	}
	quick := c.admin
	quick.http = &http.Client{Timeout: leaderTimeout, Transport: c.admin.http.Transport}
	responses := make(chan seen, len(c.nodes))
	for _, n := range c.nodes {
		go func() { // bounded by the timeout
			s, _ := quick.of(n).Cluster(context.Background())
			responses <- seen{s.Leader, s.Term}
		}()
	}
	var best seen
	for range c.nodes {
		if s := <-responses; s.id != "" && s.term >= best.term {
			best = s
		}
	}
	for _, n := range c.nodes {
		if n.id == best.id {
			return n
		}
	}
	return nil
}

// put deploys a new spec. On an overloaded machine, leadership can move without a fault and leave the outcome
// unknown.
func (c *cluster) put(via *node, document []byte) error {
	asked := false
	return c.await("a document is imported through "+via.id, healTimeout, func() error {
		_, err := c.admin.of(via).Deploy(context.Background(), document)
		if asked && api.StatusOf(err) == http.StatusConflict {
			return nil // an earlier attempt succeeded
		}
		asked = true
		return err
	})
}

// readings returns an API's limits from one node.
func (c *cluster) readings(via *node, domain string) ([]api.Condition, error) {
	return c.admin.of(via).Quota(context.Background(), domain)
}

// leave removes a member, retrying until it succeeds.
func (c *cluster) leave(via func() *node, id string, timeout time.Duration) error {
	return c.await(id+" leaves the cluster", timeout, func() error {
		err := c.admin.of(via()).Leave(context.Background(), id)
		if api.StatusOf(err) == http.StatusNotFound {
			return nil // an earlier attempt succeeded, but its response was lost
		}
		return err
	})
}
