// Package revocation ends tunnels and streams whose credentials are no longer valid.
//
// A Watch verifies a credential periodically instead of waiting for a notification. That covers every cause with one
// mechanism, including a key's expiry, which no log entry announces, and a snapshot that replaces the whole state.
package revocation

import (
	"crypto/sha256"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tollgate/tollgate/proxy/apierror"
)

// interval is how often a Watch verifies its credential.
const interval = time.Second

// Credential identifies the consumer that a request was admitted for. Unlike the request, it may be retained.
type Credential struct {
	// Verifier is nil if the request has no consumer.
	Verifier Verifier
	// Consumer is the consumer's ID.
	Consumer string
	// Key is the SHA-256 digest of the API key. If a token identified the consumer instead, Product is the consumer's
	// product and Claim is the value of the product's claim.
	Key            [sha256.Size]byte
	Product, Claim string
	// Scopes lists the consumer's scopes that the request needed. It is read-only.
	Scopes []string
}

// Verifier checks credentials against the current state. It must not block, and is called concurrently.
type Verifier interface {
	// Verify returns the reason why the credential no longer grants access, or nil if it still does.
	Verify(Credential) *apierror.Sealed
}

// Target is a tunnel or stream that a Watch can end.
type Target interface {
	// Abort interrupts the transfer. It is called at most once, and never after Watch.Stop has returned.
	Abort()
}

// Error reports that a stream was aborted because its credential was revoked.
type Error struct{ Rejection *apierror.Sealed }

func (e *Error) Error() string { return "the credential was revoked: " + e.Rejection.Error() }

// Watch aborts a Target once its credential is revoked. A nil Watch does nothing.
type Watch struct {
	timer   *time.Timer
	revoked atomic.Pointer[Error]

	mu         sync.Mutex
	credential Credential
	target     Target // nil while the Watch is in the pool
}

// watches pools the Watches with their timers, because most streams are short.
var watches = sync.Pool{New: func() any { return new(Watch) }}

// Start watches a credential until Stop is called. It returns nil if there is nothing to watch.
func Start(c Credential, t Target) *Watch {
	if c.Verifier == nil {
		return nil
	}

	w := watches.Get().(*Watch)
	w.mu.Lock()
	defer w.mu.Unlock()
	w.credential = c
	w.target = t
	if w.timer == nil {
		w.timer = time.AfterFunc(interval, w.tick)
	} else {
		w.timer.Reset(interval)
	}
	return w
}

// tick runs when the timer fires. If that was for an earlier use of the Watch, the check is merely early.
func (w *Watch) tick() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.target == nil {
		return
	}
	w.verify()
	if w.revoked.Load() == nil {
		w.timer.Reset(interval)
	}
}

// Check verifies the credential immediately.
func (w *Watch) Check() {
	if w == nil {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.verify()
}

// verify aborts the target if the credential has been revoked. The caller must hold w.mu.
func (w *Watch) verify() {
	if w.revoked.Load() != nil {
		return
	}
	if rejection := w.credential.Verifier.Verify(w.credential); rejection != nil {
		w.revoked.Store(&Error{rejection})
		w.target.Abort()
	}
}

// Err returns an *Error if the credential has been revoked, and otherwise nil.
func (w *Watch) Err() error {
	if w == nil || w.revoked.Load() == nil {
		return nil
	}
	return w.revoked.Load()
}

// Stop ends the Watch, which must not be used afterwards.
func (w *Watch) Stop() {
	if w == nil {
		return
	}

	w.mu.Lock()
	w.timer.Stop()
	w.credential = Credential{}
	w.target = nil
	w.revoked.Store(nil)
	w.mu.Unlock()
	watches.Put(w)
}
