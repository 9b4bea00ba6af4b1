package plugin

import (
	"bytes"
	"crypto/sha256"
	"maps"
	"sync"
	"time"

	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/store/config"
)

// usageRate is how many requests per second, and how many in a burst, a caller may send to the usage paths that have
// forwardAuth.
const usageRate = 5

// UsageLimiter keeps a node's callers to usageRate. No quota counts their requests, so without it they could put any load
// on the auth service. The zero value is ready to use, and it is safe for concurrent use.
type UsageLimiter struct {
	mu sync.Mutex
	// full holds the time at which each caller's token bucket is full again. Full buckets are dropped, so the map only
	// has the authenticated callers of the last two seconds.
	full  map[usageCaller]time.Time
	swept time.Time
}

// usageCaller identifies a consumer, a token's subject, or a token that has no subject.
type usageCaller struct {
	// owner is the consumer's API or product, or the API that verified the token.
	owner, consumer string
	issuer, subject string
	token           [sha256.Size]byte
}

// take counts a request, and reports whether it is within the caller's rate.
func (l *UsageLimiter) take(caller usageCaller, now time.Time) bool {
	l.mu.Lock()
	defer l.mu.Unlock()

	if l.full == nil {
		l.full = map[usageCaller]time.Time{}
	}
	if now.Sub(l.swept) >= time.Second {
		l.swept = now
		maps.DeleteFunc(l.full, func(_ usageCaller, at time.Time) bool { return at.Before(now) })
	}

	debt := max(l.full[caller].Sub(now), 0) + time.Second/usageRate
	if debt > time.Second {
		return false
	}
	l.full[caller] = now.Add(debt)
	return true
}

// subjectClaim is the JWT claim that names the user.
const subjectClaim = "sub"

// limitsUsage reports whether requests to the API's usage paths call an auth service, and so need a rate limit.
func limitsUsage(api *config.API) bool {
	return api.Plugins.ForwardAuth != nil && api.Plugins.ForwardAuth.IsEnabled()
}

// usageForwardAuth is the FORWARD_AUTH step of a usage path. It rejects a request that exceeds the rate, rather than
// reusing an earlier verdict, so that no response is sent without the auth service's consent.
type usageForwardAuth struct {
	Step
	limiter *UsageLimiter
	api     string
	// tokens says where requests carry their JWT.
	tokens tokenLocation
}

func newUsageForwardAuth(env *Env, api *config.API) (Step, error) {
	ask, err := newForwardAuth(env, api.Plugins.ForwardAuth)
	if err != nil {
		return nil, err
	}

	u := &usageForwardAuth{Step: ask, limiter: env.UsageLimiter, api: api.Key}
	if api.Plugins.JWT != nil {
		u.tokens = parseTokenLocation(api.Plugins.JWT.From)
	}
	return u, nil
}

// Serve implements Step.
func (u *usageForwardAuth) Serve(e *Exchange) (responded bool, err error) {
	if !u.limiter.take(u.caller(e), time.Now()) {
		e.RetryAfter = 1
		return false, apierror.TooManyUsageRequests
	}
	return u.Step.Serve(e)
}

func (u *usageForwardAuth) caller(e *Exchange) usageCaller {
	if e.Consumer != nil {
		return usageCaller{owner: e.Consumer.Owner, consumer: e.Consumer.ID}
	}

	caller := usageCaller{owner: u.api, issuer: string(e.claim(issuerClaim)), subject: string(e.claim(subjectClaim))}
	if caller.subject == "" && e.Token != nil {
		token, _ := u.tokens.token(e.Request.Fields)
		caller.token = sha256.Sum256(payloadOf(token))
	}
	return caller
}

// payloadOf returns a JWT's payload, which a client cannot vary as it can the spelling of the scheme before it.
func payloadOf(token []byte) []byte {
	_, rest, _ := bytes.Cut(token, []byte("."))
	payload, _, _ := bytes.Cut(rest, []byte("."))
	return payload
}
