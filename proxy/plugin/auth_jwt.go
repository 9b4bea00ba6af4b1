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
	"github.com/tollgate/tollgate/store/config"
)

// jwtAuth implements the JWT plugin, which requires a token signed with the API's secret or an identity
// provider's key.
type jwtAuth struct {
	verifier *jwtauth.Verifier
	skew     time.Duration
	from     tokenLocation
	// headers names the headers that forward claims to the backend.
	headers [][]byte
	bearer  bearer
	// keys holds each identity provider's keys.
	keys []jwtauth.Keys
	// consumers maps tokens to consumers.
	consumers *consumers
}

// keysRetryAfter is the Retry-After value, in seconds, while signing keys are unavailable. By then the node
// will have tried to fetch them again.
const keysRetryAfter = 10

// jwtRejections maps each jwtauth reason to an error.
var jwtRejections = [...]*apierror.Sealed{
	jwtauth.AuthorizationEmpty: apierror.JWTAuthorizationEmpty,
	jwtauth.Expired:            apierror.JWTExpired,
	jwtauth.Invalid:            apierror.JWTInvalid,
	jwtauth.NoKeys:             apierror.JWTNoKeys,
}

func buildJWT(env *Env, api *config.API) (Step, error) {
	from := api.Plugins.JWT
	if from == nil {
		return nil, nil
	}

	j := &jwtAuth{
		skew:      time.Duration(from.ClockSkew) * time.Second,
		from:      parseTokenLocation(from.From),
		bearer:    newBearer(api),
		consumers: env.consumers,
	}
	cfg := jwtauth.Config{
		SecretKey: from.SecretKey,
		Issuer:    from.Issuer,
		Audience:  audiences(from.Audience, from.Resource),
		ClockSkew: j.skew,
		Keep:      jwtauth.Keep{Claims: claimNames(api, env.consumers), Scopes: from.ScopeClaims},
		Cache:     env.Tokens,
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
		cfg.Providers = append(cfg.Providers, jwtauth.Provider{
			Issuer:   p.Issuer,
			Audience: audiences(p.Audience, from.Resource),
			Keys:     keys,
		})
	}

	j.verifier = jwtauth.Open(cfg)
	return j, nil
}

// verify checks the request's token. If wait is true, it may block while keys are fetched.
func (j *jwtAuth) verify(e *Exchange, now time.Time, wait bool) *jwtauth.Rejection {
	j.hide(e)
	sent, unique := j.from.token(e.Request.Fields)
	if !unique {
		return jwtauth.Twice()
	}

	token, rejection := j.verifier.Check(sent, now, wait)
	if rejection == nil {
		e.Token = token
		e.Upstream.Claims = token.Headers
	}
	return rejection
}

// hide strips client-supplied claim and consumer headers from outgoing requests.
func (j *jwtAuth) hide(e *Exchange) {
	for _, name := range j.headers {
		e.Request.Hide(name, header.Replaced)
	}
	e.hideConsumer()
}

// Serve implements Step. It also rejects any request that API_KEY let through without a key, unless the
// request's token identifies a consumer.
func (j *jwtAuth) Serve(e *Exchange) (responded bool, err error) {
	err = j.admit(e, true)
	if j.lacksKey(e, err) {
		e.By = config.PluginAPIKey
		e.Cause = nil
		e.Challenge = j.consumers.authenticate
		return false, apierror.KeyUnknown
	}
	return false, err
}

// lacksKey reports whether the API requires an API key and the client sent neither a key nor a consumer's
// token. err is the result of admit.
func (j *jwtAuth) lacksKey(e *Exchange, err error) bool {
	return j.consumers.authenticate != nil && e.Consumer == nil && (err == nil || err == apierror.JWTAuthorizationEmpty)
}

// admit returns an error if the token is invalid or its consumer is denied access. If wait is true, it may
// block while keys are fetched.
func (j *jwtAuth) admit(e *Exchange, wait bool) error {
	rejection := j.verify(e, time.Now(), wait)
	switch {
	case rejection == nil && e.Consumer == nil:
		return j.consumers.byToken(e)
	case rejection == nil:
		return nil
	}

	e.Cause = rejection
	if rejection.Reason == jwtauth.NoKeys {
		e.RetryAfter = keysRetryAfter
	} else {
		sent, _ := j.from.token(e.Request.Fields)
		e.Challenge = j.bearer.forRejection(rejection, sent)
	}
	return jwtRejections[rejection.Reason]
}

func (j *jwtAuth) Explain(e *Exchange) Finding {
	now := time.Now()
	rejection := j.verify(e, now, false)
	if rejection == nil {
		return j.explainConsumer(e)
	}
	if j.lacksKey(e, jwtRejections[rejection.Reason]) {
		return reject(apierror.KeyUnknown, "the request has none of the credentials that this route accepts")
	}

	why := rejection.Error()
	switch rejection.Reason {
	case jwtauth.AuthorizationEmpty:
		why = j.from.String() + " is missing or empty"
	case jwtauth.NoKeys:
		why += j.problems()
	case jwtauth.Expired:
		why = fmt.Sprintf("the token has expired, even allowing for a clockSkew of %v; this node's clock reads %s",
			j.skew, now.Format(time.RFC3339))
	}
	return reject(jwtRejections[rejection.Reason], why)
}

// explainConsumer describes which consumer a valid token belongs to.
func (j *jwtAuth) explainConsumer(e *Exchange) Finding {
	good := j.from.String() + " holds a valid token"
	if e.Consumer != nil { // API_KEY has found the consumer
		return pass(good)
	}

	switch err := j.consumers.byToken(e); {
	case err != nil:
		return rejectConsumer(e, err)
	case e.Consumer != nil:
		return pass(good + ", for " + j.consumers.describe(e.Consumer))
	case j.lacksKey(e, nil):
		return reject(apierror.KeyUnknown, good+", but no API key, and the token belongs to no consumer")
	}
	return pass(good)
}

// problems describes why signing keys are unavailable.
func (j *jwtAuth) problems() (text string) {
	for _, keys := range j.keys {
		if k, ok := keys.(interface{ Problem() error }); ok && keys.Current() == nil {
			if err := k.Problem(); err != nil {
				text += ": " + err.Error()
			}
		}
	}
	return text
}

// tokenLocation is the header or cookie that carries the token. An empty name means the Authorization header.
type tokenLocation struct {
	name     []byte
	isCookie bool
}

// parseTokenLocation parses the JWT plugin's "from" field.
func parseTokenLocation(from string) tokenLocation {
	if name, ok := strings.CutPrefix(from, config.TokenInCookie); ok {
		return tokenLocation{[]byte(name), true}
	}
	name := strings.TrimPrefix(from, config.TokenInHeader)
	if strings.EqualFold(name, "Authorization") {
		name = ""
	}
	return tokenLocation{[]byte(name), false}
}

// String returns a human-readable description.
func (l tokenLocation) String() string {
	switch {
	case l.isCookie:
		return "the cookie " + string(l.name)
	case len(l.name) == 0:
		return "Authorization"
	}
	return string(l.name)
}

// token returns the token, or nil if there is none. The second result is false if there are several tokens,
// because the backend might read one that the gateway didn't verify. Request validation has already rejected
// duplicate Authorization headers.
func (l tokenLocation) token(fields header.List) (token []byte, unique bool) {
	switch {
	case l.isCookie:
		return cookie(fields, l.name)
	case len(l.name) == 0:
		token, _ = fields.First(header.Authorization)
		return token, true
	}

	token, unique = fields.Only(l.name)
	if !unique {
		_, several := fields.Value(l.name)
		return nil, !several
	}
	return token, true
}

var cookieName = []byte("Cookie")

// cookie returns the value of a cookie (RFC 6265 4.2.1). The second result is false if the cookie occurs
// several times with different values.
func cookie(fields header.List, name []byte) (value []byte, unique bool) {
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
