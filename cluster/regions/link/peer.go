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
func (p *remoteRegion) run(ctx context.Context) {
	var watches sync.WaitGroup
	defer watches.Wait()
	problems := make([]error, len(p.urls))  // the latest error per address
	logged := make([][]string, len(p.urls)) // errors logged per address since it last connected
	failed := 0                             // consecutive failed addresses
	// moved is true if the previous node couldn't handle a message. That switch is not logged, because it can
	// happen for every message while the region has no leader.
	moved := false
	round := time.Now()
	for at := 0; ; at = (at + 1) % len(p.urls) {
		url := p.urls[at]
		c, err := dialRepeatedly(ctx, p.secure, url, p.region, p.own)
		if err == nil {
			if !moved {
				p.logger.Info("connected to another region", "region", p.region, "url", url)
			}
			logged[at] = nil
			began := time.Now()
			p.use(c)
			watches.Go(func() { c.watch(ctx, p.onHeartbeat) })
			err = c.wait(ctx)
			p.leave(c, err)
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
			p.logger.Warn("a node in another region is unreachable", "region", p.region, "url", url, "error", err)
		}
		problems[at] = err
		if failed++; failed < len(p.urls) {
			continue
		}
		failed = 0
		p.lost(problems)
		select {
		case <-time.After(retryInterval - time.Since(round)):
		case <-ctx.Done():
		}
		round = time.Now()
	}
}

// use makes c the connection for new messages.
func (p *remoteRegion) use(c *regionConn) {
	p.change(func() { p.conn, p.problems, p.rejected = c, nil, nil })
}

// lost marks the region as unreachable. New messages fail immediately until it reconnects.
func (p *remoteRegion) lost(problems []error) {
	p.change(func() { p.problems = slices.Clone(problems) })
}

// leave stops using c for new messages.
func (p *remoteRegion) leave(c *regionConn, why error) {
	c.leave(why)
	p.change(func() {
		if p.conn == c {
			p.conn = nil
		}
	})
}

func (p *remoteRegion) change(do func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	do()
	close(p.changed)
	p.changed = make(chan struct{})
}

// current returns the connection, waiting for one unless the region is known to be unreachable.
func (p *remoteRegion) current(ctx context.Context) (*regionConn, error) {
	for {
		p.mu.Lock()
		c, problems, changed := p.conn, p.problems, p.changed
		p.mu.Unlock()
		switch {
		case c != nil:
			return c, nil
		case problems != nil:
			return nil, all(p.urls, problems)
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
func (p *remoteRegion) send(ctx context.Context, message []byte) (response []byte, err error) {
	select {
	case p.sending <- struct{}{}:
		defer func() { <-p.sending }()
	case <-ctx.Done():
		return nil, fmt.Errorf("%d other messages are in flight: %w", maxMessages, ctx.Err())
	}
	defer func() { p.sentOne(err) }()
	for attempt := 1; ; attempt++ {
		c, err := p.current(ctx)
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
			if time.Since(began) > late && len(p.urls) > 1 {
				p.leave(c, &elsewhere{"timed out"})
			}
			return nil, fmt.Errorf("%s: timed out: %w", c.url, ctx.Err())
		case errors.As(err, &final):
			return nil, fmt.Errorf("%s: %w", c.url, err)
		}
		p.leave(c, err)
		// Allow one more attempt than there are addresses, because the first connection may have been to a
		// process that has since restarted.
		if attempt > len(p.urls) {
			return nil, fmt.Errorf("%s: %w", c.url, err)
		}
	}
}

// sentOne records the outcome of a message.
func (p *remoteRegion) sentOne(err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.sent++
	switch {
	case err == nil:
		p.last, p.rejected = time.Now(), nil
	case !errors.Is(err, context.Canceled): // a canceled message is not a link failure
		p.failures++
		p.rejected = err
	}
}

// onHeartbeat records a successful heartbeat.
func (p *remoteRegion) onHeartbeat(roundTrip time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.last, p.roundTrip = time.Now(), roundTrip
}

// cluster returns the connected peer's cluster ID, or "" if it is unknown.
func (p *remoteRegion) cluster() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.conn == nil {
		return ""
	}
	id, _ := p.conn.cluster.Load().(string)
	return id
}

// meet logs, once per cluster, that a cluster other than the linked one is using the region's name.
func (p *remoteRegion) meet(other, linked string) {
	p.mu.Lock()
	former := p.double
	p.double = other
	p.mu.Unlock()
	if former != other {
		p.logger.Warn("two clusters have the same region name; rejecting the one that is not linked, so give each its own --region",
			"region", p.region, "refused", other, "linked", linked)
	}
}

// asked records that the region sent a request.
func (p *remoteRegion) asked() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.last = time.Now()
}

func (p *remoteRegion) contact() Contact {
	p.mu.Lock()
	defer p.mu.Unlock()
	c := Contact{Region: p.region, Addresses: slices.Clone(p.urls), Last: p.last, RoundTrip: p.roundTrip}
	switch {
	case p.problems != nil:
		c.Err = all(p.urls, p.problems).Error()
	case p.rejected != nil:
		c.Err = p.rejected.Error()
	}
	return c
}
