package node

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// StopGrace limits the time of a stop beyond LameDuck and DrainTimeout, even if a part hangs.
const StopGrace = 4500 * time.Millisecond

// hangInterval is the time that a part has after its deadline before the node leaves it behind.
const hangInterval = 250 * time.Millisecond

// startedStep is a step that has started, with the function that stops it.
type startedStep struct {
	step
	stop func(context.Context) error
}

// Close stops the node. First, /readyz reports that the node is not ready, and each response closes
// its connection. After LameDuck, the client port refuses connections. Then Close waits for running
// calls, returns leases and hands over leadership.
//
// After the deadline of ctx or the drain timeout, whichever comes first, Close stops without
// waiting. It leaves parts behind that hang, and names them in its error. So it always returns
// within LameDuck, DrainTimeout and StopGrace. It may be called twice.
func (n *Node) Close(ctx context.Context) error {
	n.closeOnce.Do(func() {
		wasServing := n.currentPhase() == serving
		n.setPhase(stopping)
		if wasServing {
			n.proxy.Leave()
			n.limits.Leave()
			n.lameDuck(ctx)
			n.refuseClients(ctx)
		}
		drainDeadline := time.Now().Add(n.cfg.DrainTimeout)
		lastDeadline := drainDeadline.Add(StopGrace)
		var errs []error
		for i := len(n.started) - 1; i >= 0; i-- {
			errs = append(errs, n.stop(ctx, n.started[i], drainDeadline, lastDeadline))
		}
		n.closeErr = errors.Join(errs...)
	})
	return n.closeErr
}

// lameDuck waits while the node still serves and /readyz reports that it stops. Load balancers then
// send new requests to other nodes.
func (n *Node) lameDuck(ctx context.Context) {
	if n.cfg.LameDuck == 0 {
		return
	}
	n.stoppingStep.Store("lame duck")
	wait := time.NewTimer(n.cfg.LameDuck)
	defer wait.Stop()
	select {
	case <-wait.C:
	case <-ctx.Done():
	case <-n.failed: // a failed node cannot serve
	}
}

// stop stops one part. The part may use the rest of the drain timeout, and has at least its own
// stopWithin, but no time after lastDeadline.
func (n *Node) stop(ctx context.Context, s startedStep, drainDeadline, lastDeadline time.Time) error {
	n.stoppingStep.Store(s.name)
	deadline := drainDeadline
	if own := time.Now().Add(s.stopWithin); own.After(deadline) {
		deadline = own
	}
	if deadline.After(lastDeadline) {
		deadline = lastDeadline
	}
	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	done := make(chan error, 1)
	go func() { done <- s.stop(ctx) }()
	hung := time.NewTimer(time.Until(deadline) + hangInterval)
	defer hung.Stop()
	select {
	case err := <-done:
		return err
	case <-hung.C:
		return fmt.Errorf("%s: hangs; it was left behind", s.name)
	}
}

// Stopping returns the name of the part that is stopping now; empty before Close.
func (n *Node) Stopping() string {
	name, _ := n.stoppingStep.Load().(string)
	return name
}
