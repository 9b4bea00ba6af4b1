package rig

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"sync"

	dto "github.com/prometheus/client_model/go"
	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"

	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/node/nodetest/process"
)

// importers is how many documents are imported at a time.
const importers = 8

// codeNoEndpoint is the gateway's answer to a path that no endpoint of a domain
// matches.
const codeNoEndpoint = 40401

// Domain is a domain to be made live.
type Domain struct {
	Key string
	// Document is its Swagger document.
	Document []byte
}

// Deploy makes domains live and returns once every node that runs serves all of
// them.
func (c *Cluster) Deploy(ctx context.Context, domains ...Domain) error {
	if len(domains) == 0 {
		return nil
	}
	// A node that serves what was deployed last serves all that was before.
	last := domains[len(domains)-1]
	if err := c.deployAll(ctx, domains[:len(domains)-1]); err != nil {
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
		err := p.Await(ctx, startTimeout, n.ID+" serves "+last.Key, func(ctx context.Context) error { return c.serves(ctx, n, last.Key) })
		if err != nil {
			return err
		}
	}
	return nil
}

// deployAll deploys domains in any order.
func (c *Cluster) deployAll(ctx context.Context, domains []Domain) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	work := make(chan Domain)
	var wg sync.WaitGroup
	for range min(importers, len(domains)) {
		wg.Go(func() {
			for d := range work {
				if err := c.Put(ctx, d); err != nil {
					cancel(err)
				}
			}
		})
	}
	for _, d := range domains {
		select {
		case work <- d:
		case <-ctx.Done():
		}
	}
	close(work)
	wg.Wait()
	return context.Cause(ctx)
}

// Put makes one domain live, as the admin API does: once it returns, a majority
// of the nodes has it, and the one that was asked serves it.
func (c *Cluster) Put(ctx context.Context, d Domain) error {
	n, err := c.running()
	if err != nil {
		return err
	}
	_, err = c.api(n).Deploy(ctx, d.Document)
	if err == nil {
		return nil
	}
	if why := context.Cause(ctx); why != nil { // err says only that it was stopped
		return why
	}
	return fmt.Errorf("deploying %s: %w", d.Key, err)
}

// serves is nil once a node serves a domain. It asks for an endpoint that there
// is not, which counts on no quota, and which only who knows the domain can
// tell.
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
	body, err := io.ReadAll(io.LimitReader(resp.Body, mostResponseBytes))
	if err != nil {
		return err
	}
	if code := api.ResultCode(body); code != codeNoEndpoint {
		return fmt.Errorf("it answers %s, code %d", resp.Status, code)
	}
	return nil
}

// Quota reads the conditions of a domain out of the first node that runs.
func (c *Cluster) Quota(ctx context.Context, domain string) ([]api.Condition, error) {
	n, err := c.running()
	if err != nil {
		return nil, err
	}
	read, err := c.api(n).Quota(ctx, domain)
	if err != nil {
		return nil, fmt.Errorf("the quota of %s: %w", domain, err)
	}
	return read, nil
}

// Consumer makes a consumer of a domain and returns a key of it.
func (c *Cluster) Consumer(ctx context.Context, domain, id string) (key string, err error) {
	n, err := c.running()
	if err != nil {
		return "", err
	}
	if err := c.api(n).Call(ctx, http.MethodPut, api.ConsumerPath(domain, id), struct{}{}, nil); err != nil {
		return "", fmt.Errorf("consumer %s of %s: %w", id, domain, err)
	}
	var made api.NewKey
	if err := c.api(n).Call(ctx, http.MethodPost, api.KeysPath(domain, id), nil, &made); err != nil {
		return "", fmt.Errorf("a key of consumer %s of %s: %w", id, domain, err)
	}
	return made.Key, nil
}

// The metrics that are read of nodes.
const (
	metricEntries   = "tollgate_quota_log_entries_total"
	metricDecisions = "tollgate_quota_decisions_total"
	labelWay        = "way"
)

// Figures are what the nodes of a cluster have done since they were started.
// Where the system does not tell, DiskBytes and PeakMemory are 0.
type Figures struct {
	// LogEntries of quota frames were proposed.
	LogEntries float64
	// Decisions counts calls by way: local, strict, replica, unavailable.
	Decisions map[string]float64
	// DiskBytes were written by all nodes.
	DiskBytes float64
	// PeakMemory is the largest node's, bytes.
	PeakMemory float64
}

// Figures reads them of all nodes. Of a node that was killed, they are those of
// just before.
func (c *Cluster) Figures(ctx context.Context) (Figures, error) {
	var all Figures
	c.mu.Lock()
	all.add(c.past)
	lives := append([]*process.Process(nil), c.lives...)
	c.mu.Unlock()
	for _, n := range c.Nodes {
		if n.live.Load() == nil {
			continue
		}
		f, err := c.nodeFigures(ctx, n)
		if err != nil {
			return Figures{}, err
		}
		all.add(f)
	}
	for _, p := range lives {
		written, err := p.DiskWritten()
		if err != nil && !errors.Is(err, process.ErrNoProc) {
			return Figures{}, err
		}
		all.DiskBytes += float64(written)
	}
	return all, nil
}

// CPU is the CPU time, in seconds, that all nodes have used since they were
// started. Where the system does not tell, that is a process.ErrNoProc.
func (c *Cluster) CPU() (float64, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return process.CPU(c.lives...)
}

// Since is what was done since before; the peak is f's.
func (f Figures) Since(before Figures) Figures {
	f.LogEntries -= before.LogEntries
	f.DiskBytes -= before.DiskBytes
	f.Decisions = maps.Clone(f.Decisions)
	for way, n := range before.Decisions {
		f.Decisions[way] -= n
	}
	return f
}

// add sums figures up.
func (f *Figures) add(g Figures) {
	f.LogEntries += g.LogEntries
	f.DiskBytes += g.DiskBytes
	f.PeakMemory = max(f.PeakMemory, g.PeakMemory)
	if f.Decisions == nil {
		f.Decisions = map[string]float64{}
	}
	for way, n := range g.Decisions {
		f.Decisions[way] += n
	}
}

// nodeFigures are those of one node that runs, without what it wrote.
func (c *Cluster) nodeFigures(ctx context.Context, n *Node) (f Figures, err error) {
	peak, err := n.process().PeakMemory()
	if err != nil && !errors.Is(err, process.ErrNoProc) {
		return f, err
	}
	raw, err := c.api(n).Metrics(ctx, metricEntries, metricDecisions)
	if err != nil {
		return f, err
	}
	if f, err = readMetrics(raw); err != nil {
		return f, fmt.Errorf("the metrics of %s: %w", n.ID, err)
	}
	f.PeakMemory = float64(peak)
	return f, nil
}

// readMetrics reads the figures out of the Prometheus text format.
func readMetrics(text []byte) (f Figures, err error) {
	parser := expfmt.NewTextParser(model.UTF8Validation)
	families, err := parser.TextToMetricFamilies(bytes.NewReader(text))
	if err != nil {
		return f, err
	}
	entries, decisions := families[metricEntries], families[metricDecisions]
	if len(entries.GetMetric()) != 1 || len(decisions.GetMetric()) == 0 {
		return f, fmt.Errorf("they do not have one %s and some %s", metricEntries, metricDecisions)
	}
	f.LogEntries = entries.GetMetric()[0].GetCounter().GetValue()
	f.Decisions = map[string]float64{}
	for _, m := range decisions.GetMetric() {
		f.Decisions[label(m, labelWay)] += m.GetCounter().GetValue()
	}
	return f, nil
}

func label(m *dto.Metric, name string) string {
	for _, l := range m.GetLabel() {
		if l.GetName() == name {
			return l.GetValue()
		}
	}
	return ""
}
