package plugin

import (
	"bytes"
	"crypto/sha256"
	"encoding/base64"

	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/proxy/header"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config"
)

// apiKey implements the API_KEY plugin. It requires a consumer's key, and the consumer must belong either to
// the API or to a product that includes the API.
type apiKey struct {
	*consumers
	from *config.APIKey
	// header is empty if keys have no header of their own, and parameter is nil if they are never read from the query.
	header    []byte
	parameter KeyParameters
}

func buildAPIKey(env *Env, api *config.API) (Step, error) {
	from := api.Plugins.APIKey
	if from == nil {
		return nil, nil
	}

	k := &apiKey{consumers: env.consumers, from: from, header: []byte(from.HeaderName()), parameter: env.keyParameter}
	where := ""
	if !from.QueryOnly {
		where = `, header="` + from.HeaderName() + `"`
	}
	if from.Query != "" {
		where += `, query="` + from.Query + `"`
	}

	var challenges [][]byte
	if from.Basic { // first, because some clients read only one challenge, and send nothing until they have seen this one
		challenges = append(challenges, newChallenge("Basic", api.Key, ""))
	}
	if from.Bearer {
		challenges = append(challenges, newChallenge("Bearer", api.Key, ""))
	}
	if where != "" {
		challenges = append(challenges, newChallenge("ApiKey", api.Key, where))
	}
	k.authenticate = bytes.Join(challenges, []byte(", "))
	return k, nil
}

// key returns the request's API key, if any. A request that repeats the query parameter, or has malformed
// Basic credentials, has sent a key, but not a usable one.
func (k *apiKey) key(e *Exchange) (value []byte, sent bool) {
	value, _ = e.Request.Fields.Value(k.header)
	if len(value) == 0 && k.from.Bearer {
		value = authorizationOf(e.Request.Fields, "Bearer")
	}
	if k.from.SDKs {
		for i := 0; len(value) == 0 && i < len(sdkKeyHeaders); i++ {
			value, _ = e.Request.Fields.Value(sdkKeyHeaders[i])
		}
	}
	if len(value) == 0 && k.from.Basic {
		encoded := authorizationOf(e.Request.Fields, "Basic")
		value = basicKey(e, encoded)
		sent = len(encoded) > 0
	}

	if k.parameter != nil && e.state != nil {
		switch taken := &e.state.identity.queryKey; {
		case taken.count > 1:
			return nil, true
		case len(value) == 0:
			value = taken.value
		}
	}

	if len(value) == 0 && e.state != nil && e.state.identity.assumed != nil {
		return assumedKey, true
	}
	return value, sent || len(value) > 0
}

var (
	authorization   = []byte("Authorization")
	googleKeyHeader = []byte("X-Goog-Api-Key")
	// sdkKeyHeaders lists where the SDKs of Gemini and Azure OpenAI send their keys.
	sdkKeyHeaders = [][]byte{googleKeyHeader, []byte("Api-Key")}
)

// authorizationOf returns the credentials in an Authorization header with the given scheme (RFC 9110 11.6.2), or nil.
// Request validation has already rejected duplicate headers.
func authorizationOf(fields header.List, want string) []byte {
	value, _ := fields.First(header.Authorization)
	scheme, key, _ := bytes.Cut(value, []byte{' '})
	if !bytes.EqualFold(scheme, []byte(want)) {
		return nil
	}
	return bytes.TrimLeft(key, " ")
}

// basicKey returns the password in Basic credentials (RFC 7617 2), or the user name if the password is empty. It
// returns nil if they are malformed. The result borrows the buffer for callers, so it must be used at once.
func basicKey(e *Exchange, encoded []byte) []byte {
	if len(encoded) == 0 {
		return nil
	}

	buf := e.buffers()
	var err error
	buf.caller, err = base64.StdEncoding.AppendDecode(buf.caller[:0], encoded)
	user, password, found := bytes.Cut(buf.caller, []byte{':'})
	switch {
	case err != nil || !found:
		return nil
	case len(password) == 0:
		return user
	}
	return password
}

// check finds the consumer by the key.
func (k *apiKey) check(e *Exchange) error {
	value, _ := k.key(e)
	k.hide(e)
	e.Challenge = k.authenticate
	if len(value) == 0 {
		return apierror.KeyUnknown
	}
	return k.byKey(e, value)
}

// Serve implements Step. If a token can substitute for the key, a request without a key is left for JWT to
// decide.
func (k *apiKey) Serve(e *Exchange) (responded bool, err error) {
	err = k.check(e)
	if len(k.claims) > 0 && !k.isSent(e) {
		return false, nil
	}
	return false, err
}

func (k *apiKey) isSent(e *Exchange) bool {
	_, sent := k.key(e)
	return sent
}

// hide strips the API key and client-supplied consumer headers from outgoing requests.
func (k *apiKey) hide(e *Exchange) {
	e.Request.Hide(k.header, header.Replaced)
	if k.from.InAuthorization() {
		e.Request.Hide(authorization, header.Replaced)
	}
	if k.from.SDKs {
		for _, name := range sdkKeyHeaders {
			e.Request.Hide(name, header.Replaced)
		}
	}
	e.hideConsumer()
}

// Sender returns the request's consumer for logging, or nil. It works even if API_KEY rejected the consumer or
// was never reached.
func (a *API) Sender(e *Exchange) *catalog.Consumer {
	if e.Consumer != nil || a.keys == nil {
		return e.Consumer
	}

	value, _ := a.keys.key(e)
	if len(value) == 0 {
		return nil
	}
	consumer, _ := a.keys.keys.Caller(a.keys.api, sha256.Sum256(value))
	return consumer
}

// rejectConsumer returns the finding for a consumer that is denied access.
func rejectConsumer(e *Exchange, err error) Finding {
	rejection, _ := err.(*apierror.Sealed)
	return reject(rejection, e.Cause.Error())
}

// Explain implements Step.
func (k *apiKey) Explain(e *Exchange) Finding {
	name := string(k.header)
	if k.parameter != nil || k.from.InAuthorization() {
		name = "the key in " + k.from.Sources()
	}

	value, _ := k.key(e)
	switch err := k.check(e); {
	case err == nil:
		return pass(k.explainKey(e))
	case e.identity().assumed != nil:
		return rejectConsumer(e, err)
	case !k.isSent(e) && len(k.claims) > 0:
		return pass(name + " is missing; a token may replace the key")
	case !k.isSent(e):
		return reject(apierror.KeyUnknown, name+" is missing")
	case len(value) == 0 && e.identity().queryKey.count < 2:
		return reject(apierror.KeyUnknown, "the Basic credentials are empty, or not the Base64 of USER:PASSWORD")
	case len(value) == 0:
		return reject(apierror.KeyUnknown, "the query parameter "+k.from.Query+" is repeated")
	case err == apierror.KeyUnknown:
		return reject(apierror.KeyUnknown, name+" does not match any consumer of this API")
	default:
		return rejectConsumer(e, err)
	}
}
