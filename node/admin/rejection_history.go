package admin

import (
	"cmp"
	"context"
	"errors"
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

func (s *server) getRejections(r *request) (any, error) {
	key, err := r.apiName()
	if err != nil {
		return nil, err
	}
	q, err := r.query.rejections(key)
	if err != nil {
		return nil, err
	}
	if err := r.checkConsumerScope(r.query["caller"]); err != nil {
		return nil, err
	}

	result, missing, err := s.Control.Rejections(r.Context(), q)
	if errors.Is(err, catalog.ErrNoConsumer) {
		return nil, notFound("%q has no consumer %q", key, printable(r.query["caller"]))
	}
	if err != nil {
		return nil, noSuchAPI(key, err)
	}

	out := api.Rejections{
		Minutes:          make([]api.RejectionCount, len(result.Counts)),
		Missing:          append([]string{}, missing...),
		IncompleteBefore: result.IncompleteBefore,
	}
	for i, c := range result.Counts {
		out.Minutes[i] = api.RejectionCount{
			Time:   c.Minute,
			API:    c.API,
			Code:   c.Code,
			Reason: cmp.Or(rejectionReasons[c.Code], "Gateway error"),
			Limit:  c.Limit,
			Count:  c.N,
		}
		if c.Owner != c.API {
			out.Minutes[i].Product = c.Owner
		}
	}
	return out, nil
}

// rejections parses a query for the rejections at an API or product.
func (q query) rejections(key string) (RejectionsQuery, error) {
	parsed := RejectionsQuery{APIOrProduct: key}
	var problems []config.Problem
	bad := func(name, format string, args ...any) {
		problems = append(problems, problemf("?"+name, format, args...))
	}

	parsed.Owner, parsed.ID = splitConsumer(q["caller"])
	if fault := catalog.ConsumerFault(parsed.ID); fault != "" {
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
		at, err := parseDateOrTime(text, time.UTC)
		if err != nil {
			bad(name,
				"invalid time %q: use a date such as 2026-12-24, a timestamp such as 2026-12-24T09:00:00Z, "+
					"or Unix seconds",
				printable(text))
		}
		return at.Truncate(time.Second) // as it is sent to the other nodes
	}

	parsed.From = instant("from", 0)
	parsed.To = instant("to", stats.MaxTime)
	if problems == nil && !parsed.From.Before(parsed.To) {
		bad("to", "must be later than from, got %s and %s",
			parsed.To.UTC().Format(time.RFC3339), parsed.From.UTC().Format(time.RFC3339))
	}

	if problems != nil {
		return parsed, invalidInput("the query", problems)
	}
	return parsed, nil
}

// rejectionReasons describes the error codes for support staff. The messages that clients get are frozen, and some
// codes have several.
var rejectionReasons = map[int]string{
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
