package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/tollgate/tollgate/node/admin/api"
	history "github.com/tollgate/tollgate/node/rejections"
	"github.com/tollgate/tollgate/node/stats"
	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config"
)

// RejectionHistory is the part of Control that reads the history of consumers' rejected requests.
type RejectionHistory interface {
	// Rejections sums a caller's rejections across all members, and lists the members that did not respond. It ignores the
	// consumers of products outside the context's scope, and may return ErrNotFound or catalog.ErrNoConsumer.
	Rejections(ctx context.Context, q RejectionsQuery) (result history.Result, missing []string, err error)
}

// RejectionsQuery selects a caller's rejections.
type RejectionsQuery struct {
	// APIOrProduct is an API, which includes the consumers of products, or a product, which includes all APIs.
	APIOrProduct string
	// ID is the consumer's ID. Owner, if set, is the API or product that it must belong to.
	Owner, ID string
	From, To  time.Time
}

// Rejections keeps the counts for APIs outside the scope, since they are about the token's own consumer, but hides their
// names and limits. The limits of the consumer's product, its balance and its keys' budgets stay visible.
func (c scopedControl) Rejections(ctx context.Context, q RejectionsQuery) (history.Result, []string, error) {
	result, missing, err := c.Control.Rejections(ctx, q)
	s := ScopeOf(ctx)
	if !s.Limited() {
		return result, missing, err
	}
	texts := map[string]map[string]bool{}
	hasLimit := func(key, text string) bool {
		if texts[key] == nil {
			texts[key] = c.limitTexts(ctx, key)
		}
		return texts[key][text]
	}
	for i := range result.Counts {
		count := &result.Counts[i]
		if s.Includes(count.API) {
			continue
		}
		// The history doesn't record whose limit it was, so its description is shown only if the product alone accounts for it.
		isOwn := count.Code == apierror.InsufficientBalance.Code || count.Code == apierror.BudgetExhausted.Code ||
			count.Limit != "" && hasLimit(count.Owner, count.Limit) && !hasLimit(count.API, count.Limit)
		if !isOwn || !s.Includes(count.Owner) {
			count.Limit = ""
		}
		count.Owner, count.API = q.APIOrProduct, hiddenName
	}
	result.Counts = history.Sum(result.Counts)
	return result, missing, err
}

// limitTexts returns the ways in which a rejection can name the live limits of an API or product, for any plan or individual limit.
func (c scopedControl) limitTexts(ctx context.Context, key string) map[string]bool {
	texts := map[string]bool{}
	d := c.Control.Units(ctx).API(key)
	if d == nil {
		return texts
	}
	overrides := c.Control.Overrides(ctx, key)
	for _, l := range d.AllLimits() {
		values, name := map[uint64]bool{l.Max: true}, l.Name()
		for _, p := range l.Plans {
			values[l.PlanLimit(p.Name)] = true
		}
		for _, o := range overrides {
			if o.Name == name {
				values[uint64(o.Override.Max)] = true
			}
		}
		for most := range values {
			for _, measure := range []config.Measure{config.Requests, config.Units, config.Dollars} {
				texts[string(config.AppendLimit(nil, &l, most, measure))] = true // as nodes of release 1.2 name it
				texts[string(config.AppendExceeded(nil, &l, most, measure))] = true
			}
		}
	}
	return texts
}

func (s *server) getRejections(r *request) (any, error) {
	key, err := r.apiName()
	if err != nil {
		return nil, err
	}
	q, err := r.query.rejections(key)
	if err != nil {
		return nil, err
	}
	if err := r.reachConsumer(r.query["caller"]); err != nil {
		return nil, err
	}
	result, missing, err := s.Control.Rejections(r.Context(), q)
	if errors.Is(err, catalog.ErrNoConsumer) {
		return nil, notFound("%q has no consumer %q", key, printable(r.query["caller"]))
	}
	if err != nil {
		return nil, noSuchAPI(key, err)
	}
	out := api.Rejections{Minutes: make([]api.RejectionCount, len(result.Counts)), Missing: append([]string{}, missing...), IncompleteBefore: result.IncompleteBefore}
	for i, c := range result.Counts {
		out.Minutes[i] = api.RejectionCount{Time: c.Minute, API: c.API, Code: c.Code, Reason: cmp.Or(reasons[c.Code], "Gateway error"), Limit: c.Limit, Count: c.N}
		if c.Owner != c.API {
			out.Minutes[i].Product = c.Owner
		}
	}
	return out, nil
}

// rejections parses a query for the rejections at an API or product.
func (q query) rejections(key string) (RejectionsQuery, error) {
	ask := RejectionsQuery{APIOrProduct: key}
	var problems []config.Problem
	bad := func(name, format string, args ...any) {
		problems = append(problems, config.Problem{Path: "?" + name, Message: fmt.Sprintf(format, args...)})
	}
	ask.Owner, ask.ID = splitConsumer(q["caller"])
	if fault := catalog.ConsumerFault(ask.ID); fault != "" {
		bad("caller", "must be a consumer's ID or PRODUCT/ID, and an ID %s", fault)
	}
	instant := func(name string, preset int64) time.Time {
		text := q[name]
		if text == "" {
			return time.Unix(preset, 0)
		}
		if seconds, err := strconv.ParseInt(text, 10, 64); err == nil && seconds >= 0 && seconds <= stats.MaxTime {
			return time.Unix(seconds, 0)
		}
		at, err := day(text, time.UTC)
		if err != nil {
			bad(name, "invalid time %q: use a date such as 2026-12-24, a timestamp such as 2026-12-24T09:00:00Z, or Unix seconds", printable(text))
		}
		return at.Truncate(time.Second) // as it is sent to the other nodes
	}
	ask.From, ask.To = instant("from", 0), instant("to", stats.MaxTime)
	if problems == nil && !ask.From.Before(ask.To) {
		bad("to", "must be later than from, got %s and %s", ask.To.UTC().Format(time.RFC3339), ask.From.UTC().Format(time.RFC3339))
	}
	if problems != nil {
		return ask, invalidInput("the query", problems)
	}
	return ask, nil
}

// reasons describes the error codes for support staff. The messages that clients get are frozen, and some codes have several.
var reasons = map[int]string{
	apierror.HMACInvalid.Code:         "Invalid HMAC signature",
	apierror.JWTInvalid.Code:          "Invalid or expired JWT",
	apierror.QuotaExceeded.Code:       "Rate limit or quota exceeded",
	apierror.RewritePattern.Code:      "Invalid rewrite pattern",
	apierror.RewriteForm.Code:         "Invalid rewrite target",
	apierror.PreAPIFailed.Code:        "Auth service unreachable",
	apierror.Malformed("").Code:       "Malformed request",
	apierror.InvalidRequest:           "Request failed validation",
	apierror.Unpriced.Code:            "Feature not allowed by this API",
	apierror.KeyUnknown.Code:          "API key missing or unknown",
	apierror.KeyExpired.Code:          "API key expired",
	apierror.InsufficientBalance.Code: "Insufficient balance",
	apierror.BudgetExhausted.Code:     "API key budget exhausted",
	apierror.AddressNotAllowed.Code:   "IP address or origin not allowed",
	apierror.HTTPSRequired.Code:       "HTTPS required",
	apierror.ScopeMissing.Code:        "Required scope missing",
	apierror.OutsideProduct.Code:      "API not included in the product",
	apierror.Suspended.Code:           "Consumer suspended",
	apierror.ToolNotAllowed.Code:      "Tool not allowed",
	apierror.ProductRequired.Code:     "API only accepts a product's keys",
	apierror.UnknownAPI.Code:          "No API serves the URL",
	apierror.NoEndpoint.Code:          "No route matches",
	apierror.UnknownModel.Code:        "Unknown model",
	apierror.BodyLate.Code:            "Request body timed out",
	apierror.BodyTooLarge.Code:        "Request body too large",
	apierror.UnknownExpectation.Code:  "Unsupported Expect header",
	apierror.TooManyCalls.Code:        "Too many requests from one client",
	apierror.TooManyForAPI.Code:       "Concurrency limit reached",
	apierror.NoTargetLeft.Code:        "No provider has capacity",
	apierror.HeaderTooLarge.Code:      "Request header too large",
	apierror.Internal.Code:            "Internal error",
	apierror.UnknownMethod.Code:       "Unknown method",
	apierror.Unreachable.Code:         "Backend unreachable",
	apierror.NoTarget.Code:            "No healthy backend",
	apierror.ProviderKeyRejected.Code: "Provider rejected the gateway's credentials",
	apierror.QuotaUndecided.Code:      "Limits could not be checked",
	apierror.NotReady.Code:            "Node not ready or overloaded",
	apierror.JWTNoKeys.Code:           "Identity provider's keys unavailable",
	apierror.SecretUnavailable.Code:   "Secret unavailable",
	apierror.TimedOut.Code:            "Backend timed out",
	apierror.Loop.Code:                "Request loop",
}
