package acme

import (
	"context"
	"crypto/x509"
	"errors"
	"time"

	acmeca "github.com/mholt/acmez/v3/acme"
)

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
