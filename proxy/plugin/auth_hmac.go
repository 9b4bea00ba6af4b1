package plugin

import (
	"fmt"
	"strings"
	"time"

	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/proxy/header"
	"github.com/tollgate/tollgate/proxy/hmacsign"
	"github.com/tollgate/tollgate/store/config"
)

// hmacAuth implements the HMAC plugin, which requires a signature over the request line and a timestamp. The
// signature covers the original URL, because clients don't know about rewrite rules.
type hmacAuth struct {
	verifier *hmacsign.Verifier
	skew     time.Duration
	// singleUse records used signatures. It is nil if replays are allowed.
	singleUse    Quota
	api          string
	authenticate []byte // value of WWW-Authenticate
	keyParameter KeyParameters
}

// hmacRejections maps each hmacsign result to an error.
var hmacRejections = [...]*apierror.Sealed{
	hmacsign.TimestampEmpty:     apierror.HMACTimestampEmpty,
	hmacsign.TimestampFormat:    apierror.HMACTimestampFormat,
	hmacsign.Expired:            apierror.HMACExpired,
	hmacsign.AuthorizationEmpty: apierror.HMACAuthorizationEmpty,
	hmacsign.Invalid:            apierror.HMACInvalid,
}

func buildHMAC(env *Env, api *config.API) (Step, error) {
	h := api.Plugins.HMAC
	if h == nil {
		return nil, nil
	}

	skew := time.Duration(h.ClockSkew) * time.Second
	a := &hmacAuth{
		verifier:     hmacsign.New(h.SecretKey, skew),
		skew:         skew,
		api:          api.Key,
		authenticate: newChallenge("HMAC-SHA1", api.Key, ""),
	}
	a.keyParameter = env.keyParameter
	if h.SingleUse {
		a.singleUse = env.Quota
	}
	return a, nil
}

func (h *hmacAuth) verify(e *Exchange, now time.Time) (reason hmacsign.Reason, timestamp []byte) {
	timestamp, _ = e.Request.Fields.First(header.Timestamp)
	authorization, _ := e.Request.Fields.First(header.Authorization)
	return h.verifier.Verify(e.Request.Method, e.signedTarget(), timestamp, authorization, now), timestamp
}

func (h *hmacAuth) Serve(e *Exchange) (responded bool, err error) {
	e.Challenge = h.authenticate
	reason, timestamp := h.verify(e, time.Now())
	if reason != hmacsign.OK {
		return false, hmacRejections[reason]
	}
	if h.singleUse == nil {
		return false, nil
	}

	// Only mark a signature as used after verifying it, or an attacker could use up other clients' signatures.
	at, _ := hmacsign.ParseTimestamp(timestamp)
	signature, _ := e.Request.Fields.First(header.Authorization)
	first, err := h.singleUse.UseSignature(h.api, signature, at)
	if err != nil {
		e.Cause = err
		return false, apierror.QuotaUndecided
	}
	if !first {
		return false, apierror.HMACInvalid
	}
	return false, nil
}

func (h *hmacAuth) Explain(e *Exchange) (f Finding) {
	now := time.Now()
	reason, timestamp := h.verify(e, now)
	switch reason {
	case hmacsign.OK:
		f = pass("Authorization is the signature of stringToSign")
		if h.singleUse != nil {
			f.Decision = Unknown
			f.Reason = f.Reason + "; a real request would use it up, and a replay would be rejected"
		}
	case hmacsign.TimestampEmpty:
		f = reject(hmacRejections[reason], "X-TC-Timestamp is missing or empty")
	case hmacsign.TimestampFormat:
		f = reject(hmacRejections[reason], "X-TC-Timestamp is not in the form 2016-07-23T12:20:02+09:00")
	case hmacsign.Expired:
		why := fmt.Sprintf("X-TC-Timestamp is more than clockSkew (%d s) away from this node's clock, which reads %s",
			int(h.skew.Seconds()), now.Format(time.RFC3339))
		f = reject(hmacRejections[reason], why)
	case hmacsign.AuthorizationEmpty:
		f = reject(hmacRejections[reason], "Authorization is missing or empty")
	default:
		why := "Authorization is not base64(HMAC-SHA1(secretKey, stringToSign))" + h.diagnose(e, timestamp)
		f = reject(hmacRejections[reason], why)
	}

	f.StringToSign = h.stringToSign(e)
	return f
}

// stringToSign returns the string that the client must sign, with any API key masked.
func (h *hmacAuth) stringToSign(e *Exchange) string {
	timestamp, _ := e.Request.Fields.First(header.Timestamp)
	return hmacsign.StringToSign(e.Request.Method, h.keyParameter.Mask(e.signedTarget()), string(timestamp))
}

// diagnose tries to work out which incorrect string the client signed.
func (h *hmacAuth) diagnose(e *Exchange, timestamp []byte) string {
	r := &e.Request
	authorization, _ := r.Fields.First(header.Authorization)
	target := string(e.signedTarget())
	apiName := strings.TrimPrefix(string(r.Mounted), "/")

	mistake := h.verifier.Mistake(r.Method, target, apiName, string(r.Host), string(timestamp), string(authorization))
	if mistake == "" {
		return "; it also doesn't match with the target decoded, re-encoded, without its API name or query, " +
			"or with its host, so the signing key may be wrong"
	}
	return ": it is the signature of a different string, with " + mistake + "; sign exactly what you send, byte for byte"
}
