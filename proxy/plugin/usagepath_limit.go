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
func (l *UsageLimiter) take(who usageCaller, now time.Time) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.full == nil {
		l.full = map[usageCaller]time.Time{}
	}
	if now.Sub(l.swept) >= time.Second {
		l.swept = now
		maps.DeleteFunc(l.full, func(_ usageCaller, at time.Time) bool { return at.Before(now) })
	}
	debt := max(l.full[who].Sub(now), 0) + time.Second/usageRate
	if debt > time.Second {
		return false
	}
	l.full[who] = now.Add(debt)
	return true
}

// subjectClaim is the JWT claim that names the user.
const subjectClaim = "sub"

// limitsUsage reports whether requests to the API's usage paths call an auth service, and so need a rate limit.
func limitsUsage(d *config.API) bool {
	return d.Plugins.ForwardAuth != nil && d.Plugins.ForwardAuth.Asks()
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

func newUsageForwardAuth(env *Env, d *config.API) (Step, error) {
	ask, err := newForwardAuth(env, d.Plugins.ForwardAuth)
	if err != nil {
		return nil, err
	}
	u := &usageForwardAuth{Step: ask, limiter: env.UsageLimiter, api: d.Key}
	if d.Plugins.JWT != nil {
		u.tokens = placeOf(d.Plugins.JWT.From)
	}
	return u, nil
}

// Serve implements Step.
func (u *usageForwardAuth) Serve(c *Exchange) (responded bool, err error) {
	if !u.limiter.take(u.caller(c), time.Now()) {
		c.RetryAfter = 1
		return false, apierror.TooManyUsageRequests
	}
	return u.Step.Serve(c)
}

func (u *usageForwardAuth) caller(c *Exchange) usageCaller {
	if c.Consumer != nil {
		return usageCaller{owner: c.Consumer.Owner, consumer: c.Consumer.ID}
	}
	who := usageCaller{owner: u.api, issuer: string(c.claim(issuerClaim)), subject: string(c.claim(subjectClaim))}
	if who.subject == "" && c.Token != nil {
		token, _ := u.tokens.token(c.Request.Fields)
		who.token = sha256.Sum256(payloadOf(token))
	}
	return who
}

// payloadOf returns a JWT's payload, which a client cannot vary as it can the spelling of the scheme before it.
func payloadOf(token []byte) []byte {
	_, rest, _ := bytes.Cut(token, []byte("."))
	payload, _, _ := bytes.Cut(rest, []byte("."))
	return payload
}
