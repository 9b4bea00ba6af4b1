package plugin

import (
	"crypto/sha256"
	"sync"

	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/charge"
	"github.com/tollgate/tollgate/store/quota"
)

// requestState holds what only some requests need. It is pooled separately from Exchange to save memory, because every
// open connection may keep an Exchange.
type requestState struct {
	accounts accounting
	identity identity
	buffers  requestBuffers
}

var requestStates = sync.Pool{New: func() any { return new(requestState) }}

// acquireState takes a requestState from the pool. It is kept out of line so that its callers can be inlined.
//
//go:noinline
func (e *Exchange) acquireState() { e.state = requestStates.Get().(*requestState) }

// release returns the state, which may be nil, to the pool.
func (s *requestState) release() {
	if s == nil {
		return
	}

	s.accounts.reset()
	s.identity.reset()
	s.buffers.reset()
	requestStates.Put(s)
}

// identity records how a request's consumer was identified.
type identity struct {
	// keyDigest is the SHA-256 digest of the request's API key.
	keyDigest [sha256.Size]byte
	queryKey  queryKey
	// verifier has identified the consumer.
	verifier *consumers
	// byClaim is true if a token identified the consumer, rather than the API key.
	byClaim bool
	// granted lists the consumer's scopes that the request needed. It is read-only.
	granted []string
	// assumed is the consumer whose key Explain assumes, if any.
	assumed *catalog.Consumer
	// owners receives the API or product of each consumer that a credential identifies. It is nil for a real request.
	owners *[]string
}

// identity returns the request's identity, acquiring its state if necessary.
func (e *Exchange) identity() *identity {
	if e.state == nil {
		e.acquireState()
	}
	return &e.state.identity
}

func (i *identity) reset() {
	*i = identity{queryKey: queryKey{value: i.queryKey.value[:0], stripped: i.queryKey.stripped[:0]}}
}

// accounting holds a request's charge, and the decisions that have led to it.
type accounting struct {
	charge charge.Charge
	accountingState
}

// accountingState is the part of accounting that is overwritten between requests.
type accountingState struct {
	// request and wait belong to the latest stage, and steps holds the step that has decided each stage.
	request quota.Request
	wait    wait
	steps   [quota.AtTarget]*usageQuota
	// undecided is the error with which the customer's limits failed open, if they did.
	undecided error
	// outcome is how the request has ended, unless it has simply run its course.
	outcome charge.Outcome
	// hungUp is set if the request has outlasted its client, and unseenStatus if the client has left between the
	// backend's status and its body.
	hungUp       bool
	unseenStatus int
	// exceeded and showsExceeded are the results of Exchange.Exceeded.
	exceeded      []byte
	showsExceeded bool
	// bill tracks a cost that depends on a body.
	bill bill
}

// accounting returns the request's accounting, acquiring its state if necessary.
func (e *Exchange) accounting() *accounting {
	if e.state == nil {
		e.acquireState()
	}
	return &e.state.accounts
}

func (a *accounting) reset() {
	a.charge.Finish(a.outcome, charge.NoStatus) // in case a panic has skipped Conclude
	a.charge.Reset()
	a.accountingState = accountingState{exceeded: a.exceeded[:0]}
}

// requestBuffers holds the bytes that steps build or keep for a request.
type requestBuffers struct {
	// Scratch buffers for the caller's quota key, the consumer headers, RateLimit-Policy and RateLimit.
	caller, consumer, policies, limits []byte
	// edited holds the headers that HEADER sets, if they depend on the request.
	edited []byte
	// forwarded holds the headers that FORWARD_AUTH adds to its request to the auth service. cookies holds the
	// cookies from the service's response, and copied is the buffer for values taken from that response.
	forwarded, copied []byte
	cookies           [][]byte
	// whole is only used if Exchange.WholeBody is true.
	whole wholeBody
}

// buffers returns the request's buffers, acquiring its state if necessary.
func (e *Exchange) buffers() *requestBuffers {
	if e.state == nil {
		e.acquireState()
	}
	return &e.state.buffers
}

func (b *requestBuffers) reset() {
	*b = requestBuffers{
		caller:    b.caller[:0],
		consumer:  b.consumer[:0],
		policies:  b.policies[:0],
		limits:    b.limits[:0],
		edited:    b.edited[:0],
		forwarded: b.forwarded[:0],
		copied:    b.copied[:0],
		cookies:   b.cookies[:0],
	}
}
