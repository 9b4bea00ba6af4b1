package rig

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"

	dto "github.com/prometheus/client_model/go"
	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"

	"github.com/tollgate/tollgate/node/nodetest/process"
)

// The metrics scraped from nodes.
const (
	metricEntries    = "tollgate_quota_log_entries_total"
	metricDecisions  = "tollgate_quota_decisions_total"
	metricBulkLeases = "tollgate_quota_bulk_leases"
	labelWay         = "way"
)

// Figures holds a cluster's cumulative metrics. DiskBytes and PeakMemory are 0 if the OS does not report them.
type Figures struct {
	// LogEntries counts the log entries proposed for quota batches.
	LogEntries float64
	// Decisions counts quota decisions by path: local, strict, replica or unavailable.
	Decisions map[string]float64
	// DiskBytes is the total written by all nodes.
	DiskBytes float64
	// PeakMemory is the highest peak of any node, in bytes.
	PeakMemory float64

	bulkLeases *float64 // of a single node, or nil if it has no such metric
}

// Figures sums the metrics of all nodes. A killed node contributes the values read just before it was killed.
func (c *Cluster) Figures(ctx context.Context) (Figures, error) {
	var all Figures
	c.mu.Lock()
	all.add(c.past)
	processes := append([]*process.Process(nil), c.processes...)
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

	for _, p := range processes {
		written, err := p.DiskWritten()
		if err != nil && !errors.Is(err, process.ErrNoProc) {
			return Figures{}, err
		}
		all.DiskBytes += float64(written)
	}
	return all, nil
}

// CPU returns the total CPU seconds used by all nodes. It returns process.ErrNoProc if the OS does not report
// CPU time.
func (c *Cluster) CPU() (float64, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return process.CPU(c.processes...)
}

// Since returns the increase from the earlier figures to f. PeakMemory is copied from f unchanged.
func (f Figures) Since(before Figures) Figures {
	f.LogEntries -= before.LogEntries
	f.DiskBytes -= before.DiskBytes
	f.Decisions = maps.Clone(f.Decisions)
	for way, n := range before.Decisions {
		f.Decisions[way] -= n
	}
	return f
}

// add accumulates g into f.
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

// nodeFigures returns a running node's metrics, except for DiskBytes.
func (c *Cluster) nodeFigures(ctx context.Context, n *Node) (f Figures, err error) {
	peak, err := n.process().PeakMemory()
	if err != nil && !errors.Is(err, process.ErrNoProc) {
		return f, err
	}
	raw, err := c.api(n).Metrics(ctx, metricEntries, metricDecisions, metricBulkLeases)
	if err != nil {
		return f, err
	}
	f, err = readMetrics(raw)
	if err != nil {
		return f, fmt.Errorf("the metrics of %s: %w", n.ID, err)
	}
	f.PeakMemory = float64(peak)
	return f, nil
}

// readMetrics parses metrics in the Prometheus text format.
func readMetrics(text []byte) (f Figures, err error) {
	parser := expfmt.NewTextParser(model.UTF8Validation)
	families, err := parser.TextToMetricFamilies(bytes.NewReader(text))
	if err != nil {
		return f, err
	}

	entries := families[metricEntries]
	decisions := families[metricDecisions]
	if len(entries.GetMetric()) != 1 || len(decisions.GetMetric()) == 0 {
		return f, fmt.Errorf("they do not have one %s and some %s", metricEntries, metricDecisions)
	}

	f.LogEntries = entries.GetMetric()[0].GetCounter().GetValue()
	f.Decisions = map[string]float64{}
	for _, m := range decisions.GetMetric() {
		f.Decisions[label(m, labelWay)] += m.GetCounter().GetValue()
	}
	if bulk := families[metricBulkLeases]; bulk != nil {
		f.bulkLeases = new(float64)
		for _, m := range bulk.GetMetric() {
			*f.bulkLeases += m.GetGauge().GetValue()
		}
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
