package plugin

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/proxy/header"
	"github.com/tollgate/tollgate/proxy/plugin/jwtauth"
	"github.com/tollgate/tollgate/store/catalog"
)

// jwtAuth is the plugin JWT: the client must send a token. The token must be signed with the
// secret of the domain or with a key of an identity provider.
type jwtAuth struct {
	verifier *jwtauth.Verifier
	skew     time.Duration
	from     tokenLocation
	// headers are the names of the headers that pass claims to the backend.
	headers [][]byte
	bearer  bearer
	// keys are the keys of the identity providers.
	keys []jwtauth.Keys
	// consumers finds the consumer to whom a token belongs.
	consumers *consumers
}

// keysRetryAfter is the Retry-After of a node without keys, in seconds. By then, the node has
// tried again to load them.
const keysRetryAfter = 10

// jwtRejections has the error for each reason of jwtauth.
var jwtRejections = [...]*apierror.Sealed{
	jwtauth.AuthorizationEmpty: apierror.JWTAuthorizationEmpty,
	jwtauth.Expired:            apierror.JWTExpired,
	jwtauth.Invalid:            apierror.JWTInvalid,
	jwtauth.NoKeys:             apierror.JWTNoKeys,
}

func buildJWT(env *Env, d *catalog.Domain) (Step, error) {
	from := d.Plugins.JWT
	if from == nil {
		return nil, nil
	}
	j := &jwtAuth{skew: time.Duration(from.ClockSkew) * time.Second, from: placeOf(from.From), bearer: newBearer(d.Key), consumers: env.consumers}
	cfg := jwtauth.Config{
		SecretKey: from.SecretKey, Issuer: from.Issuer, Audience: from.Audience, ClockSkew: j.skew,
		Keep: jwtauth.Keep{Claims: claimNames(d, env.consumers), Scopes: from.ScopeClaims}, Cache: env.Tokens,
	}
	for name, claim := range from.ClaimHeaders {
		cfg.Keep.Headers = append(cfg.Keep.Headers, jwtauth.ClaimHeader{Name: name, Claim: claim})
		j.headers = append(j.headers, []byte(name))
	}
	slices.SortFunc(cfg.Keep.Headers, func(a, b jwtauth.ClaimHeader) int { return strings.Compare(a.Name, b.Name) })
	for _, p := range from.Issuers() {
		keys, err := env.Providers(&p)
		if err != nil {
			return nil, err
		}
		j.keys = append(j.keys, keys)
		cfg.Providers = append(cfg.Providers, jwtauth.Provider{Issuer: p.Issuer, Audience: p.Audience, Keys: keys})
	}
	j.verifier = jwtauth.Open(cfg)
	return j, nil
}

// verify checks the token of a call. If wait is true, it may wait for new keys.
func (j *jwtAuth) verify(c *Exchange, now time.Time, wait bool) *jwtauth.Rejection {
	j.hide(c)
	sent, one := j.from.token(c.Request.Fields)
	if !one {
		return jwtauth.Twice()
	}
	token, rejection := j.verifier.Check(sent, now, wait)
	if rejection == nil {
		c.Token, c.Upstream.Claims = token, token.Headers
	}
	return rejection
}

// hide removes claim headers of the client, and what the client says about the consumer, from
// requests to other servers.
func (j *jwtAuth) hide(c *Exchange) {
	for _, name := range j.headers {
		c.Request.Hide(name, header.Replaced)
	}
	c.hideConsumer()
}

// Serve implements Step. API_KEY lets a call without a key pass if the token may replace the key.
func (j *jwtAuth) Serve(c *Exchange) (responded bool, err error) {
	err = j.admit(c, true)
	if j.lacksKey(c, err) {
		c.By, c.Cause, c.Challenge = catalog.PluginAPIKey, nil, j.consumers.authenticate
		return false, apierror.KeyUnknown
	}
	return false, err
}

// lacksKey reports whether the domain wants an API key, and the client has sent neither a key nor
// the token of a consumer. err is the result of admit.
func (j *jwtAuth) lacksKey(c *Exchange, err error) bool {
	return j.consumers.authenticate != nil && c.Consumer == nil && (err == nil || err == apierror.JWTAuthorizationEmpty)
}

// admit returns the error for a call without a valid token, or for a token whose consumer may not
// call. If wait is true, it may wait for new keys.
func (j *jwtAuth) admit(c *Exchange, wait bool) error {
	rejection := j.verify(c, time.Now(), wait)
	switch {
	case rejection == nil && c.Consumer == nil:
		return j.consumers.byToken(c)
	case rejection == nil:
		return nil
	}
	c.Cause = rejection
	if rejection.Reason == jwtauth.NoKeys {
		c.RetryAfter = keysRetryAfter
	} else {
		sent, _ := j.from.token(c.Request.Fields)
		c.Challenge = j.bearer.of(rejection, sent)
	}
	return jwtRejections[rejection.Reason]
}

func (j *jwtAuth) Explain(c *Exchange) Finding {
	now := time.Now()
	rejection := j.verify(c, now, false)
	if rejection == nil {
		return j.explainConsumer(c)
	}
	if j.lacksKey(c, jwtRejections[rejection.Reason]) {
		return reject(apierror.KeyUnknown, "there is neither an API key nor a token")
	}
	why := rejection.Error()
	switch rejection.Reason {
	case jwtauth.AuthorizationEmpty:
		why = j.from.String() + " is missing or empty"
	case jwtauth.NoKeys:
		why += j.problems()
	case jwtauth.Expired:
		why = fmt.Sprintf("the token's exp and clockSkew, %v, are over by this node's clock, which says %s", j.skew, now.Format(time.RFC3339))
	}
	return reject(jwtRejections[rejection.Reason], why)
}

// explainConsumer says to whom a valid token belongs.
func (j *jwtAuth) explainConsumer(c *Exchange) Finding {
	good := j.from.String() + " holds a token that is good now"
	if c.Consumer != nil { // API_KEY has found the consumer
		return pass(good)
	}
	switch err := j.consumers.byToken(c); {
	case err != nil:
		return rejectConsumer(c, err)
	case c.Consumer != nil:
		return pass(good + ", of " + j.consumers.describe(c.Consumer))
	case j.lacksKey(c, nil):
		return reject(apierror.KeyUnknown, good+", but no API key, and the token belongs to no consumer")
	}
	return pass(good)
}

// problems says why keys are missing.
func (j *jwtAuth) problems() (said string) {
	for _, keys := range j.keys {
		if k, ok := keys.(interface{ Problem() error }); ok && keys.Current() == nil {
			if err := k.Problem(); err != nil {
				said += ": " + err.Error()
			}
		}
	}
	return said
}

// tokenLocation is where clients send their tokens: in a cookie if isCookie is true, otherwise in a
// header. An empty name means the header Authorization.
type tokenLocation struct {
	name     []byte
	isCookie bool
}

// placeOf reads the field `from` of the plugin JWT.
func placeOf(from string) tokenLocation {
	if name, ok := strings.CutPrefix(from, catalog.TokenInCookie); ok {
		return tokenLocation{[]byte(name), true}
	}
	name := strings.TrimPrefix(from, catalog.TokenInHeader)
	if strings.EqualFold(name, "Authorization") {
		name = ""
	}
	return tokenLocation{[]byte(name), false}
}

// String describes the place for people.
func (p tokenLocation) String() string {
	switch {
	case p.isCookie:
		return "the cookie " + string(p.name)
	case len(p.name) == 0:
		return "Authorization"
	}
	return string(p.name)
}

// token returns the token at the place, or nil. one is false if there are several tokens, because
// the backend might read a token that the gateway has not checked. The gate already refuses
// several Authorization headers.
func (p tokenLocation) token(fields header.List) (token []byte, one bool) {
	switch {
	case p.isCookie:
		return cookie(fields, p.name)
	case len(p.name) == 0:
		token, _ = fields.First(header.Authorization)
		return token, true
	}
	token, one = fields.Only(p.name)
	if !one {
		_, several := fields.Value(p.name)
		return nil, !several
	}
	return token, true
}

var cookieName = []byte("Cookie")

// cookie returns the value of a cookie (RFC 6265 4.2.1). one is false if the cookie occurs with
// different values.
func cookie(fields header.List, name []byte) (value []byte, one bool) {
	for i := range fields {
		if len(fields[i].Name) != len(cookieName) || !bytes.EqualFold(fields[i].Name, cookieName) {
			continue
		}
		for rest := fields[i].Value; len(rest) > 0; {
			var pair []byte
			pair, rest, _ = bytes.Cut(rest, []byte{';'})
			key, val, _ := bytes.Cut(header.Trim(pair), []byte{'='})
			if !bytes.Equal(key, name) {
				continue
			}
			if len(val) > 1 && val[0] == '"' && val[len(val)-1] == '"' {
				val = val[1 : len(val)-1]
			}
			if value != nil && !bytes.Equal(value, val) {
				return nil, false
			}
			value = val
		}
	}
	return value, true
}
