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
	// stable is how long a connection must have lasted for its address to be retried in the same round.
	stable = time.Second
	// late is the minimum wait that counts against a node. A message that times out after waiting longer than
	// this makes the link switch to another node.
	late = time.Second
	// maxReasons limits how many distinct errors are logged for one unreachable address.
	maxReasons = 8
)

// remoteRegion maintains a connection to one node in another region.
type remoteRegion struct {
	region string
	urls   []string
	secure *tls.Config
	own    func() string // returns this cluster's ID
	logger *slog.Logger
	// sending and responding are semaphores for the in-flight messages to and from the region.
	sending, responding chan struct{}

	mu   sync.Mutex
	conn *regionConn // nil while disconnected
	// problems holds each URL's error from the latest failed round. It is nil while the region is reachable,
	// and before the first round completes.
	problems []error
	changed  chan struct{} // closed when conn or problems change

	double         string // the latest other cluster that claimed this region's name
	last           time.Time
	roundTrip      time.Duration
	rejected       error // the latest send error, cleared on success
	sent, failures uint64
}

func newPeer(region string, urls []string, secure *tls.Config, cfg *Config) *remoteRegion {
	return &remoteRegion{
		region: region, urls: urls, secure: secure, own: cfg.Cluster, logger: cfg.Logger,
		sending: make(chan struct{}, maxMessages), responding: make(chan struct{}, maxMessages),
		changed: make(chan struct{}),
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
	for at := 0; ; at = (at + 1) % len(r.urls) {
		url := r.urls[at]
		c, err := dialRepeatedly(ctx, r.secure, url, r.region, r.own)
		if err == nil {
			if !moved {
				r.logger.Info("connected to another region", "region", r.region, "url", url)
			}
			logged[at] = nil
			began := time.Now()
			r.use(c)
			watches.Go(func() { c.watch(ctx, r.onHeartbeat) })
			err = c.wait(ctx)
			r.leave(c, err)
			if time.Since(began) > stable {
				failed = -1 // retry every address, including this one, before giving up
			}
		}
		if ctx.Err() != nil {
			return
		}
		moved = c != nil && errors.As(err, new(*elsewhere))
		if why := err.Error(); !moved && len(logged[at]) < maxReasons && !slices.Contains(logged[at], why) {
			logged[at] = append(logged[at], why)
			r.logger.Warn("a node in another region is unreachable", "region", r.region, "url", url, "error", err)
		}
		problems[at] = err
		failed++
		if failed < len(r.urls) {
			continue
		}
		failed = 0
		r.lost(problems)
		select {
		case <-time.After(retryInterval - time.Since(round)):
		case <-ctx.Done():
		}
		round = time.Now()
	}
}

// use makes c the connection for new messages.
func (r *remoteRegion) use(c *regionConn) {
	r.change(func() { r.conn, r.problems, r.rejected = c, nil, nil })
}

// lost marks the region as unreachable. New messages fail immediately until it reconnects.
func (r *remoteRegion) lost(problems []error) {
	r.change(func() { r.problems = slices.Clone(problems) })
}

// leave stops using c for new messages.
func (r *remoteRegion) leave(c *regionConn, why error) {
	c.leave(why)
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
		c, problems, changed := r.conn, r.problems, r.changed
		r.mu.Unlock()
		switch {
		case c != nil:
			return c, nil
		case problems != nil:
			return nil, all(r.urls, problems)
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return nil, fmt.Errorf("no node could be reached in time: %w", ctx.Err())
		}
	}
}

// all combines the addresses' errors into one line, grouping addresses that have the same error.
func all(urls []string, problems []error) error {
	var lines []string
	failing := map[string][]string{} // addresses by error
	for i, err := range problems {
		why := err.Error()
		if failing[why] == nil {
			lines = append(lines, why)
		}
		failing[why] = append(failing[why], urls[i])
	}
	for i, why := range lines {
		lines[i] = strings.Join(failing[why], ", ") + ": " + why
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
	defer func() { r.sentOne(err) }()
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
			if time.Since(began) > late && len(r.urls) > 1 {
				r.leave(c, &elsewhere{"timed out"})
			}
			return nil, fmt.Errorf("%s: timed out: %w", c.url, ctx.Err())
		case errors.As(err, &final):
			return nil, fmt.Errorf("%s: %w", c.url, err)
		}
		r.leave(c, err)
		// Allow one more attempt than there are addresses, because the first connection may have been to a
		// process that has since restarted.
		if attempt > len(r.urls) {
			return nil, fmt.Errorf("%s: %w", c.url, err)
		}
	}
}

// sentOne records the outcome of a message.
func (r *remoteRegion) sentOne(err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.sent++
	switch {
	case err == nil:
		r.last, r.rejected = time.Now(), nil
	case !errors.Is(err, context.Canceled): // a canceled message is not a link failure
		r.failures++
		r.rejected = err
	}
}

// onHeartbeat records a successful heartbeat.
func (r *remoteRegion) onHeartbeat(roundTrip time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.last, r.roundTrip = time.Now(), roundTrip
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

// meet logs, once per cluster, that a cluster other than the linked one is using the region's name.
func (r *remoteRegion) meet(other, linked string) {
	r.mu.Lock()
	former := r.double
	r.double = other
	r.mu.Unlock()
	if former != other {
		r.logger.Warn("two clusters have the same region name; rejecting the one that is not linked, so give each its own --region",
			"region", r.region, "refused", other, "linked", linked)
	}
}

// asked records that the region sent a request.
func (r *remoteRegion) asked() {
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
		c.Err = all(r.urls, r.problems).Error()
	case r.rejected != nil:
		c.Err = r.rejected.Error()
	}
	return c
}
