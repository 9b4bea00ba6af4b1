package acme

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"io"
	"net"
	"net/http"
	"strings"
	"time"

	"github.com/mholt/acmez/v3"
	acmeca "github.com/mholt/acmez/v3/acme"

	"github.com/tollgate/tollgate/store"
)

const (
	// pollInterval is how often a node checks for changes in leadership or deployed APIs.
	pollInterval = 200 * time.Millisecond
	// tidyInterval is the longest interval between scans of all stored values.
	tidyInterval = time.Minute
	// maxConcurrentOrders is the maximum number of concurrent orders. An order for a host that the CA cannot
	// reach ties up one of these slots.
	maxConcurrentOrders = 4
	// minBackoff and maxBackoff bound the backoff after a failure, so that a fix takes effect within an
	// hour. Let's Encrypt allows five failures per host, plus one more every 12 minutes.
	minBackoff    = time.Minute
	maxBackoff    = time.Hour
	maxErrorBytes = 1 << 10
)

// leaderTerm is the state for one term as leader.
type leaderTerm struct {
	ctx context.Context
	// running contains the hosts with a CA request in progress. When a request finishes, its host is sent on
	// the done channel.
	running map[string]bool
	done    chan finished
	// The due field is when the next work is scheduled, tidied is the time of the last full scan, and seen is
	// the last deploy index examined.
	due, tidied time.Time
	seen        uint64
	// nextQuery is the time of each host's next renewal information query.
	nextQuery map[string]time.Time
}

// finished reports that a host's CA request is done. The nextQuery field is the time of the host's next renewal
// information query.
type finished struct {
	host      string
	nextQuery time.Time
}

// run orders certificates whenever this node is the leader.
func (c *Certificates) run(ctx context.Context) {
	tick := time.NewTicker(pollInterval)
	defer tick.Stop()

	for ctx.Err() == nil {
		if c.mayOrder() {
			c.lead(ctx, tick.C)
		}
		select {
		case <-ctx.Done():
		case <-tick.C:
		}
	}
}

// mayOrder reports whether this node should order certificates. It returns false below feature level 5, because
// some members may be unable to store them.
func (c *Certificates) mayOrder() bool {
	return c.cfg.Store.IsLeader() && c.cfg.Store.Level() >= store.Level5
}

// lead runs orders until this node loses leadership, then waits for them to stop.
func (c *Certificates) lead(ctx context.Context, tick <-chan time.Time) {
	ctx, cancel := context.WithCancel(ctx)
	term := &leaderTerm{
		ctx:       ctx,
		running:   map[string]bool{},
		done:      make(chan finished),
		nextQuery: map[string]time.Time{},
	}
	defer func() {
		cancel()
		for range len(term.running) {
			<-term.done
		}
	}()

	// Make sure that writes by earlier leaders are visible.
	if _, _, err := c.cfg.Store.ReadIndex(ctx); err != nil {
		return
	}

	for c.mayOrder() {
		now := c.cfg.Clock()
		if now.Sub(term.tidied) >= tidyInterval || now.Before(term.tidied) {
			term.tidied = now
			term.due = now
			c.tidy(ctx)
		}

		if deployed := c.cfg.Store.DeployedIndex(); deployed != term.seen || !now.Before(term.due) {
			term.seen = deployed
			c.startOrders(term, now)
			c.startQueries(term, now)
		}

		select {
		case <-ctx.Done():
			return
		case done := <-term.done:
			delete(term.running, done.host)
			term.nextQuery[done.host] = done.nextQuery
			term.due = now
		case <-tick:
		}
	}
}

// startOrders starts the orders that are due, up to the concurrency limit.
func (c *Certificates) startOrders(term *leaderTerm, now time.Time) {
	term.due = now.Add(tidyInterval)
	for _, host := range c.hosts() {
		due := c.due(host)
		switch {
		case term.running[host]:
		case due.After(now):
			if due.Before(term.due) {
				term.due = due
			}
		case len(term.running) < maxConcurrentOrders: // otherwise retried when another host finishes
			term.running[host] = true
			c.wg.Go(func() {
				c.renew(term.ctx, host)
				term.done <- finished{host, now.Add(queryInterval)} // the order included renewal information
			})
		}
	}
}

// startQueries starts the renewal information queries that are due.
func (c *Certificates) startQueries(term *leaderTerm, now time.Time) {
	for _, host := range c.hosts() {
		current := c.certificate(host)
		if current == nil || current.CA != c.cfg.CA || term.running[host] {
			continue
		}

		switch next := term.nextQuery[host]; {
		case next.After(now):
			if next.Before(term.due) {
				term.due = next
			}
		case len(term.running) < maxConcurrentOrders: // otherwise retried when another host finishes
			term.running[host] = true
			c.wg.Go(func() {
				next := c.queryRenewal(term.ctx, host)
				term.done <- finished{host, next}
			})
		}
	}
}

// due returns the time of a host's next order.
func (c *Certificates) due(host string) time.Time {
	var due time.Time
	if current := c.certificate(host); current != nil && current.CA == c.cfg.CA {
		due = time.Unix(current.Renew, 0)
	}
	if f := c.failure(host); f.Count > 0 && f.CA == c.cfg.CA {
		if next := time.UnixMilli(f.Next); next.After(due) {
			due = next
		}
	}
	return due
}

// renew orders a certificate and stores either the result or the failure.
func (c *Certificates) renew(ctx context.Context, host string) {
	before := c.failure(host)
	if before.CA != c.cfg.CA {
		before = failure{}
	}

	c.cfg.Logger.Info("ordering a certificate", "host", host, "ca", c.cfg.CA)
	var replaced *x509.Certificate
	if current := c.certificate(host); current != nil && current.CA == c.cfg.CA {
		replaced = current.keyPair.Leaf
	}
	issued, err := c.ca.order(ctx, host, replaced)
	if err == nil {
		err = c.saveCertificate(ctx, host, issued)
	}
	if ctx.Err() != nil {
		return // the next leader will retry
	}

	if err == nil {
		c.orders.WithLabelValues("ok").Inc()
		c.cfg.Logger.Info("obtained a new certificate", "host", host, "renews", time.Unix(issued.Renew, 0).UTC())
		return
	}

	c.orders.WithLabelValues("failed").Inc()
	c.recordFailure(ctx, host, before, err)
}

// recordFailure stores a failed order together with the time of the next attempt.
func (c *Certificates) recordFailure(ctx context.Context, host string, before failure, err error) {
	now := c.cfg.Clock()
	next := now.Add(c.backoff(before.Count))
	var later *retryAfterError
	if errors.As(err, &later) && later.at.After(next) {
		next = later.at
	}

	f := failure{
		CA:    c.cfg.CA,
		Count: before.Count + 1,
		At:    now.UnixMilli(),
		Next:  next.UnixMilli(),
		Error: shorten(err.Error()),
	}
	c.cfg.Logger.Warn("cannot obtain a certificate; keeping the previous one",
		"host", host, "failures", f.Count, "next", time.UnixMilli(f.Next).UTC(), "error", err)

	sealed, err := c.seal(keyFailures+host, f)
	if err == nil {
		_, err = c.apply(ctx, sealed)
	}
	if err != nil && ctx.Err() == nil {
		c.cfg.Logger.Warn("cannot record a failed certificate order", "host", host, "error", err)
		wait := time.NewTimer(c.backoff(before.Count)) // back off here, since the log has no record of the failure
		defer wait.Stop()
		select {
		case <-wait.C:
		case <-ctx.Done():
		}
	}
}

// backoff returns the backoff after a failure, given the number of earlier ones.
func (c *Certificates) backoff(failures int) time.Duration {
	backoff := c.cfg.Pause
	for range failures {
		backoff *= 2
		if backoff >= maxBackoff {
			return maxBackoff
		}
	}
	return backoff
}

func shorten(text string) string {
	text = strings.ToValidUTF8(text, "?")
	if len(text) <= maxErrorBytes {
		return text
	}
	return strings.ToValidUTF8(text[:maxErrorBytes], "") + "…"
}

// saveCertificate stores a certificate and clears the host's failures. It returns once all reachable members serve the
// certificate.
func (c *Certificates) saveCertificate(ctx context.Context, host string, r record) error {
	sealed, err := c.seal(keyCertificates+host, r)
	if err != nil {
		return err
	}

	index, err := c.apply(ctx, sealed, store.Sealed{Key: keyFailures + host})
	if err == nil {
		c.cfg.Await(ctx, index)
	}
	return err
}

// Protocol is the ALPN protocol that identifies a TLS-ALPN-01 challenge (RFC 8737).
const Protocol = acmez.ACMETLS1Protocol

// challenges is an acmez.Solver that stores challenges in the log, so that any node can respond to them.
type challenges struct{ c *Certificates }

// challengeLocation returns the storage key for a host's challenge. Older releases use the same key.
func (c *Certificates) challengeLocation(host string) string {
	return locationOf(c.cfg.CA) + keyChallenges + escapeName(host) + ".json"
}

// Present implements acmez.Solver. It waits until all reachable members have the challenge, because the CA may
// contact any of them.
func (s challenges) Present(ctx context.Context, challenge acmeca.Challenge) error {
	location := s.c.challengeLocation(challenge.Identifier.Value)
	value, err := json.Marshal(challenge)
	if err != nil {
		return err
	}
	sealed, err := s.c.sealAll(map[string][]byte{location: value})
	if err != nil {
		return err
	}

	s.c.presented.Store(location, true)
	index, err := s.c.apply(ctx, sealed...)
	if err == nil {
		s.c.cfg.Await(ctx, index)
	}
	return err
}

// CleanUp implements acmez.Solver. If it fails, tidy removes the challenge later.
func (s challenges) CleanUp(ctx context.Context, challenge acmeca.Challenge) error {
	location := s.c.challengeLocation(challenge.Identifier.Value)
	s.c.presented.Delete(location)
	_, err := s.c.apply(ctx, store.Sealed{Key: location})
	return err
}

// challenge returns a host's pending challenge, or nil.
func (c *Certificates) challenge(host string) *acmeca.Challenge {
	value, err := c.open(c.challengeLocation(host))
	if err != nil {
		return nil
	}

	var found acmeca.Challenge
	if json.Unmarshal(value, &found) != nil {
		return nil
	}
	return &found
}

// IsChallenge reports whether a handshake is a TLS-ALPN-01 challenge.
func IsChallenge(hello *tls.ClientHelloInfo) bool {
	return hello.ServerName != "" && len(hello.SupportedProtos) == 1 && hello.SupportedProtos[0] == Protocol
}

// Challenges returns a handler that serves HTTP-01 challenges and passes other requests to next.
func (c *Certificates) Challenges(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasPrefix(r.URL.Path, "/.well-known/acme-challenge/") {
			host := r.Host
			if name, _, err := net.SplitHostPort(host); err == nil {
				host = name
			}
			if found := c.challenge(normalizeHost(host)); found != nil && r.URL.Path == found.HTTP01ResourcePath() {
				w.Header().Set("Content-Type", "text/plain")
				_, _ = io.WriteString(w, found.KeyAuthorization) // on failure, the CA retries
				return
			}
		}
		next.ServeHTTP(w, r)
	})
}

const (
	// queryInterval is the interval between renewal information queries. The CA can extend it, up to
	// maxQueryInterval (RFC 9773 4.3.2).
	queryInterval    = 12 * time.Hour
	maxQueryInterval = 24 * time.Hour
	// queryRetryDelay is the retry delay after a failed query.
	queryRetryDelay = time.Hour
)

// firstRenewal returns when to renew a new certificate: at the CA's suggested time, or else two thirds of the
// way through its lifetime. An extreme suggestion is ignored, because it could make us order certificates
// endlessly or renew too late.
func firstRenewal(leaf *x509.Certificate, info *acmeca.RenewalInfo) time.Time {
	lifetime := leaf.NotAfter.Sub(leaf.NotBefore)
	if info != nil && info.HasWindow() {
		if at := info.SelectedTime; at.After(leaf.NotBefore.Add(lifetime/3)) && !at.After(lastRenewal(leaf)) {
			return at
		}
	}
	return leaf.NotBefore.Add(lifetime * 2 / 3)
}

// lastRenewal returns the latest renewal time that we accept from a CA.
func lastRenewal(leaf *x509.Certificate) time.Time {
	return leaf.NotAfter.Add(-leaf.NotAfter.Sub(leaf.NotBefore) / 10)
}

// newRenewal updates a planned renewal time from the CA's latest suggestion, keeping the plan if it falls
// within the suggested window. A CA that is about to revoke a certificate suggests a window in the past.
func newRenewal(leaf *x509.Certificate, planned time.Time, info *acmeca.RenewalInfo) time.Time {
	if !planned.Before(info.SuggestedWindow.Start) && !planned.After(info.SuggestedWindow.End) {
		return planned
	}
	if last := lastRenewal(leaf); info.SelectedTime.After(last) {
		return last
	}
	return info.SelectedTime
}

// queryRenewal fetches a host's renewal information and reschedules the renewal if necessary. It returns the time of the
// next query.
func (c *Certificates) queryRenewal(ctx context.Context, host string) (next time.Time) {
	now := c.cfg.Clock()
	current := c.certificate(host)
	if current == nil {
		return now.Add(queryInterval)
	}

	info, err := c.ca.renewal(ctx, current.keyPair.Leaf)
	switch {
	case errors.Is(err, acmeca.ErrUnsupported):
		return now.Add(queryInterval)
	case err != nil:
		c.cfg.Logger.Debug("the CA provided no renewal information", "host", host, "error", err)
		return now.Add(queryRetryDelay)
	}

	planned := time.Unix(current.Renew, 0)
	if at := newRenewal(current.keyPair.Leaf, planned, &info); !at.Equal(planned) {
		c.cfg.Logger.Info("the CA suggested a different renewal time",
			"host", host, "renews", at.UTC(), "planned", planned.UTC(), "explanation", info.ExplanationURL)

		plan := current.record
		plan.Renew = at.Unix()
		sealed, err := c.seal(keyCertificates+host, plan)
		if err == nil {
			_, err = c.apply(ctx, sealed)
		}
		if err != nil {
			return now.Add(queryRetryDelay)
		}
	}

	next = now.Add(queryInterval)
	if info.RetryAfter != nil && info.RetryAfter.After(next) {
		next = *info.RetryAfter
		if last := now.Add(maxQueryInterval); next.After(last) {
			next = last
		}
	}
	return next
}
