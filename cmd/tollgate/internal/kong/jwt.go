package kong

import (
	"encoding/base64"
	"unicode/utf8"

	"github.com/tollgate/tollgate/store/catalog"
)

// maxProviders bounds the providers of JWT.
const maxProviders = 8

// jwt converts jwt: the public keys of consumers become providers. A single secret works, too.
func (f *file) jwt(p *plugin, t *traits) string {
	c := p.config
	if c.has("anonymous") {
		return "jwt also admits requests without a token (anonymous): split the route, or let the document decide with \"security\": \"document\""
	}
	if name := or(c.text("key_claim_name"), "iss"); name != "iss" {
		return "jwt finds the key by the claim " + name + ", Tollgate by iss"
	}
	if t.keyed {
		return "the route has key-auth and jwt: Tollgate cannot tell the consumer of a token with these keys"
	}
	c.known("run_on_preflight", "realm", "claims_to_verify", "maximum_expiration", "uri_param_names", "cookie_names")
	if names := c.texts("header_names"); len(names) > 0 && names[0] != "authorization" {
		f.report.add(differs, p.subject, "the token is read from the header Authorization")
	}
	f.report.add(differs, p.subject, "the token must be in the header, not in the query or a cookie, and needs the claim exp. The backend does not get the consumer")
	var providers []any
	var secrets []*object
	for _, who := range f.consumers {
		for _, k := range who.tokens {
			if pem := k.text("rsa_public_key"); pem != "" && k.text("algorithm") != "HS256" {
				if isReference(pem) {
					return "a public key is a reference to a value elsewhere: write the key into the file"
				}
				providers = append(providers, map[string]any{"issuer": k.text("key"), "keys": pem})
			} else {
				secrets = append(secrets, k)
			}
		}
	}
	switch {
	case len(providers)+len(secrets) == 0:
		return "jwt has no keys in the file: no token would be good"
	case len(secrets) > 1 || len(secrets) == 1 && len(providers) > 0:
		return "jwt has several secrets: a domain has one. Give the consumers API keys, or tokens of an identity provider"
	case len(providers) > maxProviders:
		return "jwt has more than 8 public keys: use an identity provider for the tokens"
	case len(secrets) == 0:
		t.domain[catalog.PluginJWT] = map[string]any{"providers": providers}
		return ""
	}
	k := secrets[0]
	secret := k.text("secret")
	if c.flag("secret_is_base64", false) {
		raw, err := base64.StdEncoding.DecodeString(secret)
		if err != nil || !utf8.Valid(raw) {
			return "the secret of jwt is no text once it is decoded"
		}
		secret = string(raw)
	}
	switch {
	case secret == "" || isReference(secret):
		return "the secret of jwt is not in the file: write it into the document, in place of the plugin"
	case or(k.text("algorithm"), "HS256") != "HS256":
		return "jwt uses " + k.text("algorithm") + " with a secret: Tollgate knows HS256"
	case k.text("key") == "":
		return "the secret of jwt has no key for the claim iss in the file"
	}
	t.domain[catalog.PluginJWT] = map[string]any{"secretKey": secret, "issuer": k.text("key"), "clockSkew": 0}
	return ""
}
