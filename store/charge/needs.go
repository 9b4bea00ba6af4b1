package charge

import (
	"slices"
	"time"

	"github.com/tollgate/tollgate/store/quota"
)

// Route describes what decides how a route's requests are counted.
type Route struct {
	// API is the API's name. Endpoint is the route's ID, or empty if the route has no quota of its own.
	API, Endpoint string
	// Limits lists the API's and the route's limits, including concurrency limits and the targets' caps.
	Limits []quota.Limit
	// Products describes the limits of the products that include the API.
	Products Products
	// Units is the configured cost or reservation. If Statuses is not empty, any other response is free.
	Units    uint32
	Statuses quota.Statuses
	// Dollars is set if the units are money.
	Dollars bool
	Pricing Pricing
	Handler Handler
	// LLMWait is how long a request may wait for the reservations of others under a limit without a wait.
	LLMWait time.Duration
}

// Products says what the strictest limit of an API's products can do to a request.
type Products uint8

const (
	ProductsIgnore Products = iota
	ProductsCount
	ProductsReject
)

// Pricing says when a request's cost is known.
type Pricing uint8

const (
	// Fixed means that the cost is known before the request is forwarded.
	Fixed Pricing = iota
	// Variable means that the response reports the cost, or that the request is free if no target takes it.
	Variable
	// Refundable is like Variable, but a client whose request was free sends the next one at once, as MCP clients do.
	Refundable
	// PerMessage means that the stage counts one unit, whatever the request costs at later stages.
	PerMessage
)

// Handler says what responds to a route's requests.
type Handler uint8

const (
	Backend Handler = iota
	// StaticResponse is a response from the configuration, which no target's cap applies to.
	StaticResponse
	// UsagePage shows customers their usage. Only the limits before authentication count its requests.
	UsagePage
)

// Needs is what a route's requests need at one stage. It is computed at deploy, and is read-only.
type Needs struct {
	// Request lacks only what depends on the caller. Its Owner is empty if none of the API's limits apply.
	Request quota.Request
	// Limits lists the API's and the route's limits at this stage.
	Limits []quota.Limit
	// LLMWait is Route.LLMWait if it applies at this stage.
	LLMWait time.Duration

	position position
	pricing  Pricing
	// commitAt is the milestone from which no wait or rejection can require the units back.
	commitAt Milestone
	// queuesForSlot is set if one of the API's concurrency limits has a wait.
	queuesForSlot bool
}

// position numbers a request's decisions in the order in which they are made.
type position uint8

const (
	beforeAuth position = iota
	afterAuth
	// afterMove is an extra decision for a consumer that has just moved to a product.
	afterMove
	atTarget
	positions
)

// Needs returns the route's needs before or after authentication.
func (r *Route) Needs(stage quota.Stage) *Needs {
	n := &Needs{Request: quota.Request{
		API:      r.API,
		Endpoint: r.Endpoint,
		Stage:    stage,
		Units:    r.Units,
		Statuses: r.Statuses,
		Dollars:  r.Dollars,
	}}

	var otherStage []quota.Limit
	for _, limit := range r.Limits {
		switch {
		case limit.InFlight:
			n.queuesForSlot = n.queuesForSlot || limit.Wait > 0
		case limit.IsCap():
			mayWait := limit.Wait > 0 || r.LLMWait > 0
			if mayWait && r.Handler == Backend {
				n.commitAt = hasResponse
			}
		case limit.AfterAuth == (stage == quota.AfterAuth):
			n.Limits = append(n.Limits, limit)
		default:
			otherStage = append(otherStage, limit)
		}
	}
	if len(n.Limits)+len(otherStage) > 0 {
		n.Request.Owner = r.API
	}

	switch {
	case stage == quota.AfterAuth:
		n.position = afterAuth
		n.Request.OnlyStage = len(otherStage) == 0
		if !countsEachAttempt(n.Limits) {
			n.LLMWait = r.LLMWait
		}
	case r.Handler != UsagePage:
		n.Request.OnlyStage = len(otherStage) == 0 && r.Products == ProductsIgnore
		n.Request.Provisional = r.Products == ProductsReject || slices.ContainsFunc(otherStage, isEnforced)
	}

	if n.commitAt == hasResponse { // a request that waits for a cap must be able to return everything
		n.Request.Provisional = true
	}
	return n.WithPricing(r.Pricing)
}

func isEnforced(limit quota.Limit) bool { return !limit.Shadow }

// countsEachAttempt reports whether a limit with countRejected would count a request each time that it asks a shared
// limit for its cost again.
func countsEachAttempt(limits []quota.Limit) bool {
	return slices.ContainsFunc(limits, func(l quota.Limit) bool { return !l.AdmittedOnly }) &&
		slices.ContainsFunc(limits, func(l quota.Limit) bool { return l.By == quota.ByAll && !l.CountsRequests })
}

// TargetNeeds returns the route's needs for a target's spending caps.
func (r *Route) TargetNeeds(target string) *Needs {
	request := quota.Request{
		API:      r.API,
		Owner:    r.API,
		Endpoint: quota.TargetEndpoint(target),
		Stage:    quota.AtTarget,
		Units:    r.Units,
		Dollars:  r.Dollars,
	}
	return Needs{Request: request, position: atTarget}.WithPricing(Variable)
}

// WithPricing returns a copy with a different Pricing.
func (n Needs) WithPricing(pricing Pricing) *Needs {
	n.pricing = pricing
	n.Request.Reserve = n.awaitsCost() || n.Request.Provisional
	n.Request.Refundable = pricing == Refundable
	return &n
}

// ProductOnly returns the needs of a request that the API's limits have counted, but whose consumer has since moved to
// a product.
func (n Needs) ProductOnly() *Needs {
	n.position = afterMove
	n.Request.Owner = ""
	n.Request.Endpoint = ""
	return &n
}

// awaitsCost reports whether the cost stays reserved until the request ends.
func (n *Needs) awaitsCost() bool { return n.pricing == Variable || n.pricing == Refundable }

// Payer describes who is charged for a request at one stage.
type Payer struct {
	Caller quota.Caller
	// Budget is set if the request's key has a budget.
	Budget bool
	// Product and ProductCaller are as in quota.Request. The remaining fields describe the product's limits.
	Product       string
	ProductCaller quota.Caller
	HasAllowance  bool
	QueuesForSlot bool
}
