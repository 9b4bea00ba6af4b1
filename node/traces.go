package node

import (
	"context"
	"fmt"
	"time"

	"github.com/tollgate/tollgate/proxy/telemetry/tracing"
)

// openTraces starts to send traces, if there is a collector.
func (n *Node) openTraces() (func(context.Context) error, error) {
	if n.cfg.OTLPEndpoint == "" {
		return nil, nil
	}
	var err error
	n.tracer, err = tracing.Open(context.Background(), tracing.Config{
		Endpoint: n.cfg.OTLPEndpoint, Ratio: n.cfg.TraceRatio,
		NodeID: n.cfg.ID, Version: n.cfg.Version, Logger: n.cfg.Logger,
	})
	if err != nil {
		return nil, fmt.Errorf("--otlp-endpoint: %w", err)
	}
	return n.closeTraces, n.tracer.Register(n.registry)
}

// flushTime limits how long a stop waits for the collector.
const flushTime = time.Second

// closeTraces sends the remaining spans. If the collector does not accept them, the log has a
// warning, and the stop continues.
func (n *Node) closeTraces(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, flushTime)
	defer cancel()
	if err := n.tracer.Close(ctx); err != nil {
		n.cfg.Logger.Warn("spans are lost", "error", err)
	}
	return nil
}
