package node

import (
	"context"
	"time"
)

// HangIn makes a component hang on shutdown, as a stuck disk would. release unblocks it and waits, since it may
// still write files.
func (n *Node) HangIn(name string) (release func()) {
	hang, stopped := make(chan struct{}), make(chan struct{})
	for i, s := range n.started {
		if s.name == name {
			stop := s.stop
			n.started[i].stop = func(ctx context.Context) error {
				defer close(stopped)
				<-hang
				return stop(context.WithoutCancel(ctx))
			}
		}
	}
	return func() {
		close(hang)
		<-stopped
	}
}

// ComplainAfter sets how long a client port may be closed before the first warning.
func ComplainAfter(d time.Duration) (restore func()) {
	before := firstWarning
	firstWarning = d
	return func() { firstWarning = before }
}

// StopSteps returns the component names in shutdown order.
func (n *Node) StopSteps() []string {
	var names []string
	for i := len(n.started) - 1; i >= 0; i-- {
		names = append(names, n.started[i].name)
	}
	return names
}

// StopStepTimes returns the sum of all stopWithin.
func StopStepTimes() (sum time.Duration) {
	for _, s := range (&Node{}).steps() {
		sum += s.stopWithin
	}
	return sum
}

// LimitOf returns the name of the setting in proxy.Config.
func LimitOf(s Setting) string { return s.limit }

// FlushStats writes the minutes that have ended on the node's clock.
func (n *Node) FlushStats() { n.stats.Flush(false) }
