package link

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"
)

const (
	// maxMessages limits the in-flight messages per region, in each direction.
	maxMessages = 8
	// sendTimeout is the timeout for sending a message, including retries.
	sendTimeout = 30 * time.Second
	// retryInterval is how often the link starts a new round of attempts through an unreachable region's
	// addresses. It is short because requests fail until the link is back.
	retryInterval = 500 * time.Millisecond
	// stableAfter is how long a connection must have lasted for its address to be retried in the same round.
	stableAfter = time.Second
	// slowAfter is the minimum wait that counts against a node. A message that times out after waiting longer than
	// this makes the link switch to another node.
	slowAfter = time.Second
	// maxReasons limits how many distinct errors are logged for one unreachable address.
	maxReasons = 8
)

// remoteRegion maintains a connection to one node in another region.
type remoteRegion struct {
	region       string
	urls         []string
	tlsConfig    *tls.Config
	localCluster func() string // returns this cluster's ID
	logger       *slog.Logger
	// sending and responding are semaphores for the in-flight messages to and from the region.
	sending, responding chan struct{}

	mu   sync.Mutex
	conn *regionConn // nil while disconnected
	// problems holds each URL's error from the latest failed round. It is nil while the region is reachable,
	// and before the first round completes.
	problems []error
	changed  chan struct{} // closed when conn or problems change

	duplicate      string // the latest other cluster that claimed this region's name
	last           time.Time
	roundTrip      time.Duration
	sendErr        error // the latest send error, cleared on success
	sent, failures uint64
}

func newPeer(region string, urls []string, tlsConfig *tls.Config, cfg *Config) *remoteRegion {
	return &remoteRegion{
		region:       region,
		urls:         urls,
		tlsConfig:    tlsConfig,
		localCluster: cfg.Cluster,
		logger:       cfg.Logger,
		sending:      make(chan struct{}, maxMessages),
		responding:   make(chan struct{}, maxMessages),
		changed:      make(chan struct{}),
	}
}

// run keeps a connection open to the region, cycling through its addresses in order.
func (r *remoteRegion) run(ctx context.Context) {
	var watches sync.WaitGroup
	defer watches.Wait()

	problems := make([]error, len(r.urls))  // the latest error per address
	logged := make([][]string, len(r.urls)) // errors logged per address since it last connected
	failed := 0                             // consecutive failed addresses
	// moved is true if the previous node couldn't handle a message. That switch is not logged, because it can
	// happen for every message while the region has no leader.
	moved := false
	round := time.Now()

	for i := 0; ; i = (i + 1) % len(r.urls) {
		url := r.urls[i]
		c, err := dialRepeatedly(ctx, r.tlsConfig, url, r.region, r.localCluster)
		if err == nil {
			if !moved {
				r.logger.Info("connected to another region", "region", r.region, "url", url)
			}
			logged[i] = nil

			began := time.Now()
			r.use(c)
			watches.Go(func() { c.watch(ctx, r.onHeartbeat) })
			err = c.wait(ctx)
			r.retire(c, err)
			if time.Since(began) > stableAfter {
				failed = -1 // retry every address, including this one, before giving up
			}
		}
		if ctx.Err() != nil {
			return
		}

		moved = c != nil && errors.As(err, new(*nodeUnavailable))
		if reason := err.Error(); !moved && len(logged[i]) < maxReasons && !slices.Contains(logged[i], reason) {
			logged[i] = append(logged[i], reason)
			r.logger.Warn("a node in another region is unreachable", "region", r.region, "url", url, "error", err)
		}

		problems[i] = err
		failed++
		if failed < len(r.urls) {
			continue
		}

		failed = 0
		r.markUnreachable(problems)
		select {
		case <-time.After(retryInterval - time.Since(round)):
		case <-ctx.Done():
		}
		round = time.Now()
	}
}

// use makes c the connection for new messages.
func (r *remoteRegion) use(c *regionConn) {
	r.change(func() {
		r.conn = c
		r.problems = nil
		r.sendErr = nil
	})
}

// markUnreachable marks the region as unreachable. New messages fail immediately until it reconnects.
func (r *remoteRegion) markUnreachable(problems []error) {
	r.change(func() { r.problems = slices.Clone(problems) })
}

// retire stops using c for new messages.
func (r *remoteRegion) retire(c *regionConn, reason error) {
	c.retire(reason)
	r.change(func() {
		if r.conn == c {
			r.conn = nil
		}
	})
}

func (r *remoteRegion) change(do func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	do()
	close(r.changed)
	r.changed = make(chan struct{})
}

// current returns the connection, waiting for one unless the region is known to be unreachable.
func (r *remoteRegion) current(ctx context.Context) (*regionConn, error) {
	for {
		r.mu.Lock()
		c := r.conn
		problems := r.problems
		changed := r.changed
		r.mu.Unlock()

		switch {
		case c != nil:
			return c, nil
		case problems != nil:
			return nil, joinErrors(r.urls, problems)
		}

		select {
		case <-changed:
		case <-ctx.Done():
			return nil, fmt.Errorf("no node could be reached in time: %w", ctx.Err())
		}
	}
}

// joinErrors combines the addresses' errors into one line, grouping addresses that have the same error.
func joinErrors(urls []string, problems []error) error {
	var lines []string
	failing := map[string][]string{} // addresses by error
	for i, err := range problems {
		reason := err.Error()
		if failing[reason] == nil {
			lines = append(lines, reason)
		}
		failing[reason] = append(failing[reason], urls[i])
	}

	for i, reason := range lines {
		lines[i] = strings.Join(failing[reason], ", ") + ": " + reason
	}
	return errors.New(strings.Join(lines, "; "))
}

// send delivers a message to the region.
func (r *remoteRegion) send(ctx context.Context, message []byte) (response []byte, err error) {
	select {
	case r.sending <- struct{}{}:
		defer func() { <-r.sending }()
	case <-ctx.Done():
		return nil, fmt.Errorf("%d other messages are in flight: %w", maxMessages, ctx.Err())
	}
	defer func() { r.recordSend(err) }()

	for attempt := 1; ; attempt++ {
		c, err := r.current(ctx)
		if err != nil {
			return nil, err
		}

		began := time.Now()
		response, err := c.ask(ctx, message)
		var final *rejection
		switch {
		case err == nil:
			return response, nil
		case ctx.Err() != nil:
			// The node responds to heartbeats, but may be unable to reach its leader.
			if time.Since(began) > slowAfter && len(r.urls) > 1 {
				r.retire(c, &nodeUnavailable{"timed out"})
			}
			return nil, fmt.Errorf("%s: timed out: %w", c.url, ctx.Err())
		case errors.As(err, &final):
			return nil, fmt.Errorf("%s: %w", c.url, err)
		}

		r.retire(c, err)
		// Allow one more attempt than there are addresses, because the first connection may have been to a
		// process that has since restarted.
		if attempt > len(r.urls) {
			return nil, fmt.Errorf("%s: %w", c.url, err)
		}
	}
}

// recordSend records the outcome of a message.
func (r *remoteRegion) recordSend(err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.sent++
	switch {
	case err == nil:
		r.last = time.Now()
		r.sendErr = nil
	case !errors.Is(err, context.Canceled): // a canceled message is not a link failure
		r.failures++
		r.sendErr = err
	}
}

// onHeartbeat records a successful heartbeat.
func (r *remoteRegion) onHeartbeat(roundTrip time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.last = time.Now()
	r.roundTrip = roundTrip
}

// cluster returns the connected peer's cluster ID, or "" if it is unknown.
func (r *remoteRegion) cluster() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.conn == nil {
		return ""
	}
	id, _ := r.conn.cluster.Load().(string)
	return id
}

// warnDuplicate logs, once per cluster, that a cluster other than the linked one is using the region's name.
func (r *remoteRegion) warnDuplicate(other, linked string) {
	r.mu.Lock()
	former := r.duplicate
	r.duplicate = other
	r.mu.Unlock()

	if former != other {
		r.logger.Warn("two clusters have the same region name; rejecting the one that is not linked, so give each its own --region",
			"region", r.region, "refused", other, "linked", linked)
	}
}

// recordRequest records that the region sent a request.
func (r *remoteRegion) recordRequest() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.last = time.Now()
}

func (r *remoteRegion) contact() Contact {
	r.mu.Lock()
	defer r.mu.Unlock()

	c := Contact{Region: r.region, Addresses: slices.Clone(r.urls), Last: r.last, RoundTrip: r.roundTrip}
	switch {
	case r.problems != nil:
		c.Err = joinErrors(r.urls, r.problems).Error()
	case r.sendErr != nil:
		c.Err = r.sendErr.Error()
	}
	return c
}
