package native

import (
	"slices"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/reader"
	"github.com/tollgate/tollgate/store/config/source"
)

const rulePattern = `\s*(openapi|(apiKey|jwt|hmac|none)(\s+(and|or)\s+(apiKey|jwt|hmac|none)){0,2})\s*`

var rule = &Type{Want: "a rule such as apiKey, jwt, apiKey or jwt, or none", Pattern: rulePattern}

var keyParameter = &Type{Want: "a parameter name such as apikey", Pattern: `[A-Za-z0-9._~-]{1,64}`}

var auth = &Type{
	Kind:  Object,
	Name:  "auth",
	Want:  "apiKey, or a map that defines apiKey, jwt or hmac",
	Words: []string{none},
	Short: []*Type{oneOf(methodKey)},
	expand: func(v source.Value) []source.Field {
		if v.Raw != source.Quote(methodKey) {
			return nil
		}
		v.Raw = "{}"
		return asField(methodKey, v)
	},
	Fields: []Field{
		{
			Name: methodKey,
			Type: &Type{Kind: Object, Name: "apiKey", Want: "a map, which may be {}", Fields: []Field{
				{
					Name:    "header",
					Type:    header.or(none),
					Default: "`" + config.DefaultAPIKeyHeader + "`",
					Help: "The header that carries the API key. " +
						"With `none`, only `bearer`, `basic` and `query` apply.",
				},
				{
					Name:    "bearer",
					Type:    boolean,
					Default: "`false`",
					Help: "Also read the key from `Authorization: " +
						"Bearer KEY`, and remove that header from every request.",
				},
				{
					Name:    "basic",
					Type:    boolean,
					Level:   level8,
					Default: "`false`",
					Help: "Also read the key from the password of HTTP Basic, or from the user name if the " +
						"password is empty. The `Authorization` header is removed from every request.",
				},
				{
					Name:    "query",
					Type:    keyParameter.or(none),
					Default: "`none`",
					Help: "The query parameter that carries the API key if the header doesn't. " +
						"It is removed from every request.",
				},
			}},
			Help: "Accept the API keys of consumers. " +
				"On an API with `llm`, `{}` accepts them wherever the providers' SDKs send them.",
		},
		{Name: methodJWT, Type: jwt, Help: "Accept JSON Web Tokens."},
		{
			Name: methodHMAC,
			Type: &Type{Kind: Object, Name: "hmac", Want: "a map with secretKey", Fields: []Field{
				{
					Name:     "secretKey",
					Type:     secret,
					Required: true,
					Help:     "The signing key, or `${secret:NAME}`. Exports mask a literal key.",
				},
				{
					Name:    "clockSkew",
					Type:    seconds(1, config.MaxClockSkew).or(none),
					Default: "`5m`",
					Help:    "How far a request's timestamp may be off. `none` skips the check.",
				},
				{Name: "singleUse", Type: boolean, Default: "`false`", Help: "Accept each signature only once across the cluster."},
			}},
			Help: "Accept signed requests. Can't be combined with `jwt`.",
		},
		{
			Name:    "require",
			Type:    rule,
			Default: "the only method",
			Help:    "Which credentials a request needs. Required if two methods are defined.",
		},
	},
}

var providerFields = []Field{
	{
		Name: "issuer",
		Type: text,
		Help: "The `iss` claim. Without `jwksUrl`, `keys` or `secretKey`, the keys are discovered at this URL.",
	},
	{
		Name: "audience",
		Type: list(&Type{Want: "an audience"}, 1, reader.MaxAudiences).or(anyAudience),
		Help: "The accepted values of the `aud` claim. Required unless `secretKey` or `resource` is set; " +
			"`any` skips the check.",
	},
	{Name: "jwksUrl", Type: webURL, Help: "The URL of the provider's JWK set."},
	{Name: "keys", Type: &Type{Kind: Data, Want: "a JWK set or public keys in PEM"}, Help: "The provider's public keys."},
}

var jwt = &Type{
	Kind: Object,
	Name: "jwt",
	Want: "a map with issuer and audience, or with secretKey",
	Fields: slices.Concat(providerFields, []Field{
		{
			Name: "providers",
			Type: list(&Type{
				Kind:   Object,
				Name:   "provider",
				Want:   "a map with issuer and audience",
				Fields: providerFields,
			}, 1, reader.MaxProviders),
			Help: "Several identity providers, instead of the four keys above.",
		},
		{
			Name: "resource",
			Type: &Type{Want: "a URL such as https://tools.example/mcp", Pattern: webURL.Pattern},
			Help: "The exact URL that clients connect to. " +
				"Lets them discover the login (RFC 9728), and is the default `audience`.",
		},
		{
			Name: "secretKey",
			Type: secret,
			Help: "The signing key of HS256 tokens, or `${secret:NAME}`. Exports mask a literal key.",
		},
		{
			Name:    "clockSkew",
			Type:    seconds(0, config.MaxClockSkew),
			Default: "`1m`, or `0s` with `secretKey`",
			Help:    "The leeway for `exp` and `nbf`.",
		},
		{Name: "header", Type: header, Default: "`Authorization`", Help: "The header that carries the token."},
		{Name: "cookie", Type: &Type{Want: "a cookie name"}, Help: "The cookie that carries the token, instead of a header."},
		{
			Name: "claimHeaders",
			Type: &Type{Kind: Map, Elem: claim, Max: reader.MaxClaimHeaders, Want: "a map from header names to claims"},
			Help: "Claims to send to the backend as headers.",
		},
		{
			Name:    "scopeClaims",
			Type:    list(claim, 1, reader.MaxScopeClaims),
			Default: "`[scope, scp]`",
			Help:    "The claims that hold the token's scopes.",
		},
	}),
}

var forwardAuth = &Type{
	Kind:   Object,
	Name:   "forwardAuth",
	Want:   "a URL or a map",
	Short:  []*Type{webURL},
	expand: scalarAs("url"),
	Fields: []Field{
		{Name: "url", Type: webURL, Required: true, Help: "The authorization service."},
		{
			Name: "passHeaders",
			Type: list(header, 0, reader.MaxPassHeaders),
			Help: "Headers to copy from its response to the backend request.",
		},
	},
}

var preCheck = &Type{
	Kind:   Object,
	Name:   "preCheck",
	Want:   "a URL or a map",
	Short:  []*Type{webURL},
	expand: scalarAs("url"),
	Fields: []Field{
		{Name: "url", Type: webURL, Required: true, Help: "The server to call."},
		{Name: "method", Type: oneOf(reader.Methods...), Default: "`GET`", Help: "The method of the call."},
		{Name: "timeout", Type: millis(1, reader.MaxPreAPIMillis), Default: "`5s`", Help: "The timeout of the call."},
	},
}
