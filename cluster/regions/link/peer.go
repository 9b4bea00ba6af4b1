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
	// maxMessages is the number of messages that may be under way at a time, to each region and from each
	// region.
	maxMessages = 8
	// sendTimeout limits a message, with all attempts.
	sendTimeout = 30 * time.Second
	// retryInterval is the interval between the starts of two rounds through the addresses of an unreachable
	// region. Requests fail until the link is back, so it is short.
	retryInterval = 500 * time.Millisecond
	// stable is how long a connection must have lasted for its address to be tried again in the same round.
	stable = time.Second
	// late is how long a message waits at least for its answer before the next one goes to another node.
	late = time.Second
	// maxReasons is how many reasons the log gets for one address that does not answer.
	maxReasons = 8
)

// remoteRegion is another region, with a connection to one of its nodes.
type remoteRegion struct {
	region string
	urls   []string
	secure *tls.Config
	own    func() string // ID of this cluster
	logger *slog.Logger
	// sending and answering have a value for each message under way to and from the region.
	sending, responding chan struct{}

	mu   sync.Mutex
	conn *regionConn // nil: there is none
	// problems are why no node could be reached in the last round, in the order of urls; nil while a node
	// can be reached, or while that is not known yet.
	problems []error
	changed  chan struct{} // closed when conn or problems change

	double         string // the newest other cluster with the name of the region
	last           time.Time
	roundTrip      time.Duration
	rejected       error // what the region has refused last; nil after an answer
	sent, failures uint64
}

func newPeer(region string, urls []string, secure *tls.Config, cfg *Config) *remoteRegion {
	return &remoteRegion{
		region: region, urls: urls, secure: secure, own: cfg.Cluster, logger: cfg.Logger,
		sending: make(chan struct{}, maxMessages), responding: make(chan struct{}, maxMessages),
		changed: make(chan struct{}),
	}
}

// run keeps a connection to a node of the region. It goes through the addresses in their order, and
// begins again after the last one.
func (p *remoteRegion) run(ctx context.Context) {
	var watches sync.WaitGroup
	defer watches.Wait()
	problems := make([]error, len(p.urls))  // why an address failed the last time
	logged := make([][]string, len(p.urls)) // the reasons that are in the log since the last connection
	failed := 0                             // addresses in a row
	// moved: the last node could not answer a message, so the next one is tried. The log does not show this change,
	// because it can happen for each message while the region has no leader.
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
				failed = -1 // the node may be back at once, and the others, too
			}
		}
		if ctx.Err() != nil {
			return
		}
		moved = c != nil && errors.As(err, new(*elsewhere))
		if why := err.Error(); !moved && len(logged[at]) < maxReasons && !slices.Contains(logged[at], why) {
			logged[at] = append(logged[at], why)
			p.logger.Warn("a node of another region does not answer", "region", p.region, "url", url, "error", err)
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

// lost notes that no node can be reached. New messages fail at once, until there is a connection again.
func (p *remoteRegion) lost(problems []error) {
	p.change(func() { p.problems = slices.Clone(problems) })
}

// leave sends no new messages through c.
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

// current returns the connection. It waits for one, unless no node of the region could be reached.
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

// all puts the problems of several addresses into one line. Addresses with the same problem stand together.
func all(urls []string, problems []error) error {
	var lines []string
	failing := map[string][]string{} // addresses by problem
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

// send brings a message to the region.
func (p *remoteRegion) send(ctx context.Context, message []byte) (response []byte, err error) {
	select {
	case p.sending <- struct{}{}:
		defer func() { <-p.sending }()
	case <-ctx.Done():
		return nil, fmt.Errorf("%d other messages are under way: %w", maxMessages, ctx.Err())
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
			// The node greets, but perhaps it does not reach its leader.
			if time.Since(began) > late && len(p.urls) > 1 {
				p.leave(c, &elsewhere{"no answer in time"})
			}
			return nil, fmt.Errorf("%s: no answer in time: %w", c.url, ctx.Err())
		case errors.As(err, &final):
			return nil, fmt.Errorf("%s: %w", c.url, err)
		}
		p.leave(c, err)
		// One attempt more than there are addresses: the connection may be older than the node at its end.
		if attempt > len(p.urls) {
			return nil, fmt.Errorf("%s: %w", c.url, err)
		}
	}
}

// sentOne notes how a message has ended.
func (p *remoteRegion) sentOne(err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.sent++
	switch {
	case err == nil:
		p.last, p.rejected = time.Now(), nil
	case !errors.Is(err, context.Canceled): // nobody waits for the answer any more
		p.failures++
		p.rejected = err
	}
}

// onHeartbeat notes that the region has answered a greeting.
func (p *remoteRegion) onHeartbeat(roundTrip time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.last, p.roundTrip = time.Now(), roundTrip
}

// cluster returns the ID of the cluster to which the connection leads; empty if that is not known now.
func (p *remoteRegion) cluster() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.conn == nil {
		return ""
	}
	id, _ := p.conn.cluster.Load().(string)
	return id
}

// meet notes that another cluster than the linked one has the name of the region. The log gets it once.
func (p *remoteRegion) meet(other, linked string) {
	p.mu.Lock()
	former := p.double
	p.double = other
	p.mu.Unlock()
	if former != other {
		p.logger.Warn("two clusters have the name of one region: the one without a link is refused; give each a --region of its own",
			"region", p.region, "refused", other, "linked", linked)
	}
}

// asked notes that the region has asked.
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
