package ledger

import (
	"time"

	"github.com/tollgate/tollgate/store/quota"
)

// signatureUse is the use of a signature that waits for the log.
type signatureUse struct {
	quota.SignatureUse
	response chan signatureResponse // has room for one answer
}

type signatureResponse struct {
	result quota.SignatureResult
	err    error
}

// UseSignature reports whether this is the first use of a signature in the domain. at is
// the timestamp of the signature. UseSignature returns within the wait budget. After
// ErrUndecided, the signature may or may not count as used.
func (l *Ledger) UseSignature(domain string, signature []byte, at time.Time) (bool, error) {
	begin := time.Now()
	one := quota.SignatureUse{Domain: domain, Digest: quota.DigestOf(quota.Seed{}, signature), At: max(at.UnixMilli(), 0)}
	timer := time.NewTimer(l.budget)
	defer timer.Stop()
	for {
		moved := *l.rulesChanged.Load()
		c := &signatureUse{one, make(chan signatureResponse, 1)}
		if !l.enqueueSignature(c) {
			_, err := l.undecided()
			return false, err
		}
		var a signatureResponse
		select {
		case a = <-c.response:
		case <-timer.C:
			_, err := l.undecided()
			return false, err
		}
		switch {
		case a.err != nil:
			return false, a.err
		case a.result == quota.SignatureSuperseded:
			if !l.waitForRules(moved, begin) {
				_, err := l.undecided()
				return false, err
			}
		case a.result == quota.SignaturesFull:
			l.metrics.signaturesFull.Inc()
			return false, nil
		default:
			return a.result == quota.SignatureAccepted, nil
		}
	}
}

// enqueueSignature makes the use of a signature wait for the next frame. It returns false
// if no more can wait.
func (p *pending) enqueueSignature(c *signatureUse) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closing || p.version < quota.Third || len(p.signatures) >= maxWaiting {
		return false
	}
	p.signatures = append(p.signatures, c)
	p.due()
	return true
}
