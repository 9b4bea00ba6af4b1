package rig

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"sync"

	"github.com/tollgate/tollgate/node/admin/api"
)

// importers is the number of concurrent imports.
const importers = 8

// codeNoEndpoint is the result code for a path that matches none of an API's endpoints.
const codeNoEndpoint = 40401

// API is an API to deploy.
type API struct {
	Key string
	// Document is the API's Swagger document.
	Document []byte
}

// Deploy deploys the APIs and waits until every running node serves them all.
func (c *Cluster) Deploy(ctx context.Context, apis ...API) error {
	if len(apis) == 0 {
		return nil
	}

	// A node that serves the last deploy also serves all earlier ones.
	last := apis[len(apis)-1]
	if err := c.deployAll(ctx, apis[:len(apis)-1]); err != nil {
		return err
	}
	if err := c.Put(ctx, last); err != nil {
		return err
	}

	for _, n := range c.Nodes {
		p := n.live.Load()
		if p == nil {
			continue
		}
		err := p.Await(ctx, startTimeout, n.ID+" serves "+last.Key, func(ctx context.Context) error {
			return c.serves(ctx, n, last.Key)
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// deployAll deploys the APIs concurrently.
func (c *Cluster) deployAll(ctx context.Context, apis []API) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)

	work := make(chan API)
	var wg sync.WaitGroup
	for range min(importers, len(apis)) {
		wg.Go(func() {
			for d := range work {
				if err := c.Put(ctx, d); err != nil {
					cancel(err)
				}
			}
		})
	}

	for _, d := range apis {
		select {
		case work <- d:
		case <-ctx.Done():
		}
	}
	close(work)
	wg.Wait()
	return context.Cause(ctx)
}

// Put deploys one API through the admin API. When it returns, a quorum has stored the deploy and the contacted
// node serves it.
func (c *Cluster) Put(ctx context.Context, d API) error {
	n, err := c.running()
	if err != nil {
		return err
	}
	_, err = c.api(n).Deploy(ctx, d.Document)
	if err == nil {
		return nil
	}
	if why := context.Cause(ctx); why != nil { // err would only report the cancellation
		return why
	}
	return fmt.Errorf("deploying %s: %w", d.Key, err)
}

// serves returns nil once n serves the API. It requests a nonexistent endpoint, which uses no quota and yields
// codeNoEndpoint only if the node knows the API.
func (c *Cluster) serves(ctx context.Context, n *Node, key string) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+n.listen+"/"+key+"/no-such-endpoint", nil)
	if err != nil {
		return err
	}
	resp, err := c.http.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()

	body, err := io.ReadAll(io.LimitReader(resp.Body, maxResponseBytes))
	if err != nil {
		return err
	}
	if code := api.ResultCode(body); code != codeNoEndpoint {
		return fmt.Errorf("it returned %s, code %d", resp.Status, code)
	}
	return nil
}

// Quota reads an API's limits and usage from the first running node.
func (c *Cluster) Quota(ctx context.Context, apiName string) ([]api.Condition, error) {
	n, err := c.running()
	if err != nil {
		return nil, err
	}
	read, err := c.api(n).Quota(ctx, apiName)
	if err != nil {
		return nil, fmt.Errorf("the quota of %s: %w", apiName, err)
	}
	return read, nil
}

// callerQuota reads one caller's usage of an API's limits from the first running node.
func (c *Cluster) callerQuota(ctx context.Context, apiName, caller string) ([]api.Condition, error) {
	n, err := c.running()
	if err != nil {
		return nil, err
	}
	var q api.Quota
	path := api.QuotaPath(apiName) + "?caller=" + url.QueryEscape(caller)
	if err := c.api(n).Call(ctx, http.MethodGet, path, nil, &q); err != nil {
		return nil, fmt.Errorf("reading the quota of %s in %s: %w", caller, apiName, err)
	}
	return q.Conditions, nil
}

// Lost returns the units that the cluster has written off in a caller's windows, because it had leased them to
// nodes that failed.
func (c *Cluster) Lost(ctx context.Context, apiName, caller string) (units uint64, err error) {
	limits, err := c.callerQuota(ctx, apiName, caller)
	for _, limit := range limits {
		units += limit.Lost
	}
	return units, err
}

// MonthlyUsed returns a caller's usage of the API's limit per calendar month.
func (c *Cluster) MonthlyUsed(ctx context.Context, apiName, caller string) (uint64, error) {
	limits, err := c.callerQuota(ctx, apiName, caller)
	return monthly(limits).Used, err
}

// MonthlyCallers returns the number of callers that the API's limit per calendar month counts.
func (c *Cluster) MonthlyCallers(ctx context.Context, apiName string) (uint64, error) {
	limits, err := c.Quota(ctx, apiName)
	if n := monthly(limits).Callers; n != nil {
		return uint64(*n), err
	}
	return 0, err
}

// monthly returns the limit per calendar month, or an unused one if there is none.
func monthly(limits []api.Condition) api.Condition {
	for _, l := range limits {
		if l.Period != nil && l.Period.Unit == "month" {
			return l
		}
	}
	return api.Condition{}
}

// Consumers imports consumers into an API, and returns a new API key for each.
func (c *Cluster) Consumers(ctx context.Context, apiName string, ids []string) (keys []string, err error) {
	n, err := c.running()
	if err != nil {
		return nil, err
	}

	var rows api.ConsumerRows
	for _, id := range ids {
		key := rand.Text()
		sum := sha256.Sum256([]byte(key))
		keys = append(keys, key)
		rows.Consumers = append(rows.Consumers, api.ConsumerRow{
			ID:     id,
			SHA256: []string{hex.EncodeToString(sum[:])},
		})
	}

	if err := c.api(n).Call(ctx, http.MethodPost, api.ConsumersPath(apiName), rows, nil); err != nil {
		return nil, fmt.Errorf("importing the consumers of %s: %w", apiName, err)
	}
	return keys, nil
}
