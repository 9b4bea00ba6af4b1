package cluster

import "context"

// ResponseWith sets the handler for other regions' messages while c is the leader.
func (c *Cluster) ResponseWith(response func(ctx context.Context, from string, message []byte) ([]byte, error)) {
	c.respond = response
}

// CopyUsage copies missing usage records now instead of at the next interval.
func (c *Cluster) CopyUsage(ctx context.Context) error { return c.copyUsage(ctx) }

// ExpireUsage deletes old usage records now instead of at the next interval.
func (c *Cluster) ExpireUsage() error { return c.expireUsage() }
