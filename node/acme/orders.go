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
	// lookInterval is how often a node looks whether it leads, or the live domains have changed.
	lookInterval = 200 * time.Millisecond
	// tidyInterval is the most between two looks at everything that is stored.
	tidyInterval = time.Minute
	// atOnce bounds the orders at a time: a host that the CA cannot reach holds one up.
	atOnce = 4
	// firstInterval and lastInterval are those after failures: who has repaired something waits for
	// an hour at most. Let's Encrypt allows five failures of a host, and another one every 12
	// minutes.
	firstInterval, lastInterval = time.Minute, time.Hour
	maxErrorBytes               = 1 << 10
)

// shift is what a node does while it leads.
type shift struct {
	ctx context.Context
	// running are the hosts that the CA is being asked for; over has each that is no more.
	running map[string]bool
	over    chan finished
	// due is when there is next something to do, seen the index of the domains that were
	// looked at, tidied when all that is stored was last looked at.
	due, tidied time.Time
	seen        uint64
	// asks is when the CA is next asked about the renewal of a host.
	asks map[string]time.Time
}

// finished is a host that the CA is not being asked for any more. asks is the time of the next
// question about its renewal.
type finished struct {
	host string
	asks time.Time
}

// run orders what is due while this node leads.
func (c *Certificates) run(ctx context.Context) {
	tick := time.NewTicker(lookInterval)
	defer tick.Stop()
	for ctx.Err() == nil {
		if c.leads() {
			c.lead(ctx, tick.C)
		}
		select {
		case <-ctx.Done():
		case <-tick.C:
		}
	}
}

// leads tells whether this node is the one that orders. Older members cannot take a
// certificate in.
func (c *Certificates) leads() bool {
	return c.cfg.Store.IsLeader() && c.cfg.Store.Level() >= store.Level5
}

// lead orders until this node leads no more, and waits for the orders to end.
func (c *Certificates) lead(ctx context.Context, tick <-chan time.Time) {
	ctx, cancel := context.WithCancel(ctx)
	s := &shift{ctx: ctx, running: map[string]bool{}, over: make(chan finished), asks: map[string]time.Time{}}
	defer func() {
		cancel()
		for range len(s.running) {
			<-s.over
		}
	}()
	// What earlier leaders have stored must show.
	if _, _, err := c.cfg.Store.ReadIndex(ctx); err != nil {
		return
	}
	for c.leads() {
		now := c.cfg.Clock()
		if now.Sub(s.tidied) >= tidyInterval || now.Before(s.tidied) {
			s.tidied, s.due = now, now
			c.tidy(ctx)
		}
		if deployed := c.cfg.Store.DeployedIndex(); deployed != s.seen || !now.Before(s.due) {
			s.seen = deployed
			c.order(s, now)
			c.askAll(s, now)
		}
		select {
		case <-ctx.Done():
			return
		case done := <-s.over:
			delete(s.running, done.host)
			s.asks[done.host] = done.asks
			s.due = now
		case <-tick:
		}
	}
}

// order begins the orders that are due, as many as may run at a time.
func (c *Certificates) order(s *shift, now time.Time) {
	s.due = now.Add(tidyInterval)
	for _, host := range c.hosts() {
		due := c.due(host)
		switch {
		case s.running[host]:
		case due.After(now):
			if due.Before(s.due) {
				s.due = due
			}
		case len(s.running) < atOnce: // the end of another one leads here again
			s.running[host] = true
			c.wg.Go(func() {
				c.renew(s.ctx, host)
				s.over <- finished{host, now.Add(askInterval)} // the CA has just said
			})
		}
	}
}

// askAll asks the CA about the renewal of each host that is due for that.
func (c *Certificates) askAll(s *shift, now time.Time) {
	for _, host := range c.hosts() {
		had := c.certificate(host)
		if had == nil || had.CA != c.cfg.CA || s.running[host] {
			continue
		}
		switch next := s.asks[host]; {
		case next.After(now):
			if next.Before(s.due) {
				s.due = next
			}
		case len(s.running) < atOnce: // the end of another one leads here again
			s.running[host] = true
			c.wg.Go(func() {
				next := c.ask(s.ctx, host)
				s.over <- finished{host, next}
			})
		}
	}
}

// due is when the next order of a host is.
func (c *Certificates) due(host string) time.Time {
	var due time.Time
	if had := c.certificate(host); had != nil && had.CA == c.cfg.CA {
		due = time.Unix(had.Renew, 0)
	}
	if f := c.failure(host); f.Count > 0 && f.CA == c.cfg.CA {
		if next := time.UnixMilli(f.Next); next.After(due) {
			due = next
		}
	}
	return due
}

// renew orders a certificate and stores it, or why there is none.
func (c *Certificates) renew(ctx context.Context, host string) {
	before := c.failure(host)
	if before.CA != c.cfg.CA {
		before = failure{}
	}
	c.cfg.Logger.Info("ordering a certificate", "host", host, "ca", c.cfg.CA)
	var replaced *x509.Certificate
	if had := c.certificate(host); had != nil && had.CA == c.cfg.CA {
		replaced = had.shown.Leaf
	}
	got, err := c.ca.order(ctx, host, replaced)
	if err == nil {
		err = c.keep(ctx, host, got)
	}
	if ctx.Err() != nil {
		return // the next leader orders it
	}
	if err == nil {
		c.orders.WithLabelValues("ok").Inc()
		c.cfg.Logger.Info("there is a new certificate", "host", host, "renews", time.Unix(got.Renew, 0).UTC())
		return
	}
	c.orders.WithLabelValues("failed").Inc()
	now := c.cfg.Clock()
	next := now.Add(c.pause(before.Count))
	var later *laterError
	if errors.As(err, &later) && later.at.After(next) {
		next = later.at
	}
	f := failure{CA: c.cfg.CA, Count: before.Count + 1, At: now.UnixMilli(), Next: next.UnixMilli(), Error: shorten(err.Error())}
	c.cfg.Logger.Warn("a certificate could not be had; the one before stays in use", "host", host, "failures", f.Count, "next", time.UnixMilli(f.Next).UTC(), "error", err)
	sealed, err := c.seal(keyFailures+host, f)
	if err == nil {
		_, err = c.apply(ctx, sealed)
	}
	if err != nil && ctx.Err() == nil {
		c.cfg.Logger.Warn("a failed order could not be recorded", "host", host, "error", err)
		wait := time.NewTimer(c.pause(before.Count)) // or it would be tried again at once
		defer wait.Stop()
		select {
		case <-wait.C:
		case <-ctx.Done():
		}
	}
}

// pause is how long to wait after a failure that had so many before it.
func (c *Certificates) pause(before int) time.Duration {
	pause := c.cfg.Pause
	for range before {
		if pause *= 2; pause >= lastInterval {
			return lastInterval
		}
	}
	return pause
}

func shorten(text string) string {
	text = strings.ToValidUTF8(text, "?")
	if len(text) <= maxErrorBytes {
		return text
	}
	return strings.ToValidUTF8(text[:maxErrorBytes], "") + "…"
}

// keep stores a certificate, and forgets the failures before it. It returns once the members
// that answer show the certificate.
func (c *Certificates) keep(ctx context.Context, host string, r record) error {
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

// Protocol is what a CA offers in a TLS handshake that is a challenge (RFC 8737).
const Protocol = acmez.ACMETLS1Protocol

// challenges puts the challenges of orders into the log, from which every node answers them. It
// implements acmez.Solver.
type challenges struct{ c *Certificates }

// challengeLocation is where the challenge of a host is in the log, also for release dde1f2a.
func (c *Certificates) challengeLocation(host string) string {
	return locationOf(c.cfg.CA) + keyChallenges + safe(host) + ".json"
}

// Present implements acmez.Solver. All members that answer know the challenge when it returns: the
// CA may ask any of them.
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

// CleanUp implements acmez.Solver. What cannot be removed now is tidied up later.
func (s challenges) CleanUp(ctx context.Context, challenge acmeca.Challenge) error {
	location := s.c.challengeLocation(challenge.Identifier.Value)
	s.c.presented.Delete(location)
	_, err := s.c.apply(ctx, store.Sealed{Key: location})
	return err
}

// challenge is the one that an order of a host has under way; nil: none.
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

// IsChallenge reports whether a handshake is a challenge of a CA.
func IsChallenge(hello *tls.ClientHelloInfo) bool {
	return hello.ServerName != "" && len(hello.SupportedProtos) == 1 && hello.SupportedProtos[0] == Protocol
}

// Challenges answers the challenges of a CA over HTTP, and leaves other requests to next.
func (c *Certificates) Challenges(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasPrefix(r.URL.Path, "/.well-known/acme-challenge/") {
			host := r.Host
			if name, _, err := net.SplitHostPort(host); err == nil {
				host = name
			}
			if found := c.challenge(normal(host)); found != nil && r.URL.Path == found.HTTP01ResourcePath() {
				w.Header().Set("Content-Type", "text/plain")
				_, _ = io.WriteString(w, found.KeyAuthorization) // the CA asks again
				return
			}
		}
		next.ServeHTTP(w, r)
	})
}

const (
	// askInterval is between two questions when a certificate is to be renewed. The CA can name a
	// longer pause, up to maxAskInterval (RFC 9773 4.3.2).
	askInterval, maxAskInterval = 12 * time.Hour, 24 * time.Hour
	// askAgain is the pause after a question without an answer.
	askAgain = time.Hour
)

// firstRenewal is when a new certificate is to be replaced: when the CA says, or else when two
// thirds of its time have passed. A CA that says something far from that is not believed: it could
// have the cluster order without end, or too late.
func firstRenewal(leaf *x509.Certificate, said *acmeca.RenewalInfo) time.Time {
	life := leaf.NotAfter.Sub(leaf.NotBefore)
	if said != nil && said.HasWindow() {
		if at := said.SelectedTime; at.After(leaf.NotBefore.Add(life/3)) && !at.After(lastRenewal(leaf)) {
			return at
		}
	}
	return leaf.NotBefore.Add(life * 2 / 3)
}

// lastRenewal is the latest time for a renewal that a CA is believed.
func lastRenewal(leaf *x509.Certificate) time.Time {
	return leaf.NotAfter.Add(-leaf.NotAfter.Sub(leaf.NotBefore) / 10)
}

// newRenewal is when a certificate is to be replaced that was planned for another time. The plan
// stays if it is in the window that the CA names now. A CA that is about to revoke certificates names
// a window that is over.
func newRenewal(leaf *x509.Certificate, planned time.Time, said *acmeca.RenewalInfo) time.Time {
	if !planned.Before(said.SuggestedWindow.Start) && !planned.After(said.SuggestedWindow.End) {
		return planned
	}
	if last := lastRenewal(leaf); said.SelectedTime.After(last) {
		return last
	}
	return said.SelectedTime
}

// ask asks the CA when the certificate of a host is to be renewed, and plans that. It returns the
// time of the next question.
func (c *Certificates) ask(ctx context.Context, host string) (next time.Time) {
	now := c.cfg.Clock()
	had := c.certificate(host)
	if had == nil {
		return now.Add(askInterval)
	}
	said, err := c.ca.renewal(ctx, had.shown.Leaf)
	switch {
	case errors.Is(err, acmeca.ErrUnsupported):
		return now.Add(askInterval)
	case err != nil:
		c.cfg.Logger.Debug("the CA does not say when a certificate is to be renewed", "host", host, "error", err)
		return now.Add(askAgain)
	}
	planned := time.Unix(had.Renew, 0)
	if at := newRenewal(had.shown.Leaf, planned, &said); !at.Equal(planned) {
		c.cfg.Logger.Info("the CA wants a certificate to be renewed at another time", "host", host, "renews", at.UTC(), "planned", planned.UTC(), "explanation", said.ExplanationURL)
		plan := had.record
		plan.Renew = at.Unix()
		sealed, err := c.seal(keyCertificates+host, plan)
		if err == nil {
			_, err = c.apply(ctx, sealed)
		}
		if err != nil {
			return now.Add(askAgain)
		}
	}
	next = now.Add(askInterval)
	if said.RetryAfter != nil && said.RetryAfter.After(next) {
		next = *said.RetryAfter
		if last := now.Add(maxAskInterval); next.After(last) {
			next = last
		}
	}
	return next
}
