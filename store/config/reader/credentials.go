package reader

import (
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"net/netip"
	"net/url"
	"strings"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/jsonpointer"
	"github.com/tollgate/tollgate/store/config/source"
	"github.com/tollgate/tollgate/store/quota"
)

// Claim reads a claim name or a JSON Pointer to a claim.
func (p *Parser) Claim(v source.Value) (name string, ok bool) {
	name, ok = p.Text(v, "the name of a claim")
	if !ok {
		return "", false
	}
	if name == "" || len(name) > config.MaxClaimBytes {
		p.Fail(v, "must be a claim name of 1 to %d bytes", config.MaxClaimBytes)
		return "", false
	}
	p.ClaimPointer(v, name)
	return name, true
}

// ClaimPointer validates a claim name as a JSON Pointer (RFC 6901) if it starts with a slash.
func (p *Parser) ClaimPointer(v source.Value, name string) {
	if !strings.HasPrefix(name, "/") {
		return
	}
	p.Needs = max(p.Needs, 4) // older releases would treat it as a literal name
	if !jsonpointer.Valid(name) {
		p.Fail(v, notPointer)
	}
}

// IsScope reports whether s is a valid scope according to RFC 6749, 3.3.
func IsScope(s string) bool {
	return s != "" && !strings.ContainsFunc(s, func(r rune) bool { return r <= ' ' || r >= 0x7f || r == '"' || r == '\\' })
}

// KeySet reads an identity provider's public keys.
func (p *Parser) KeySet(v source.Value) json.RawMessage {
	const want = `a JWK set, such as {"keys":[{"kty":"RSA","kid":"1","n":"…","e":"AQAB"}]}, or a string with public keys in PEM`
	if v.Kind() != source.KindObject && v.Kind() != source.KindString {
		p.InvalidValue(v, want)
		return nil
	}
	if len(v.Raw) > MaxJWKSBytes {
		p.Fail(v, "has %d bytes, but the limit is %d", len(v.Raw), MaxJWKSBytes)
		return nil
	}

	raw := json.RawMessage(v.Raw)
	set, err := (&config.Provider{Keys: raw}).KeySet()
	switch {
	case err != nil:
		p.Fail(v, "%s", source.Shorten(err.Error(), 300))
	case set.Nonstandard:
		p.Needs = max(p.Needs, 6)
	}
	return raw
}

// CheckKeySource checks the URL from which a provider's keys are fetched, if any. The v argument is the location
// of that URL.
func (p *Parser) CheckKeySource(v source.Value, provider *config.Provider) (ok bool) {
	from := provider.JWKSURL
	if from == "" && provider.Keys == nil {
		from = provider.Issuer
		if fault := p.TargetFault(from, false); fault != "" {
			p.Fail(v, "%s %s: the keys are discovered at this URL, unless you also set secretKey, jwksUrl or keys",
				ShowURL(from), fault)
			return false
		}
	}

	if u, err := url.Parse(from); err == nil && strings.EqualFold(u.Scheme, "http") && !isLocal(u.Hostname()) {
		p.Warn(v, "is fetched without TLS, so an attacker on the network could replace the keys and forge tokens: use https")
	}
	return true
}

func isLocal(host string) bool {
	ip, err := netip.ParseAddr(host)
	return host == "localhost" || (err == nil && ip.IsLoopback())
}

// WarnOfSingleUse explains at v what single-use signatures demand of clients, given the clock skew in seconds.
func (p *Parser) WarnOfSingleUse(v source.Value, skew int64) {
	p.Warn(v, "two requests with the same method, target and timestamp have the same signature, "+
		"and the second is rejected: clients must send unique fractional timestamps, such as "+
		"2016-07-23T12:20:02.123456789Z. The cluster remembers %d used signatures, "+
		"which allows up to %d requests per second with a clockSkew of %d s; a smaller one allows more",
		quota.MaxSignatures, quota.MaxSignatures/(2*skew+10), skew)
}

// WantCertificates describes what Parser.Certificates accepts.
const WantCertificates = "certificates in PEM, each from -----BEGIN CERTIFICATE----- to -----END CERTIFICATE-----"

// Certificates reads PEM that may contain only certificates.
func (p *Parser) Certificates(v source.Value) string {
	text, ok := p.Text(v, WantCertificates)
	if !ok {
		return ""
	}
	if len(text) > MaxPEMBytes {
		p.Fail(v, "has %d bytes, but the limit is %d", len(text), MaxPEMBytes)
		return ""
	}

	n := 0
	for block, rest := pem.Decode([]byte(text)); block != nil; block, rest = pem.Decode(rest) {
		n++
		if block.Type != "CERTIFICATE" {
			p.Fail(v, "contains a %s block: must be %s", Quoted(block.Type), WantCertificates)
			return ""
		}
		if _, err := x509.ParseCertificate(block.Bytes); err != nil {
			p.Fail(v, "certificate %d cannot be read (%s): must be %s",
				n, source.Shorten(err.Error(), source.MaxShown), WantCertificates)
			return ""
		}
	}
	if n == 0 {
		p.Fail(v, "has no certificate: must be %s", WantCertificates)
		return ""
	}
	return text
}
