package native

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/reader"
	"github.com/tollgate/tollgate/store/config/source"
)

// providerType holds what the reader needs to know about a type of provider.
type providerType struct {
	// url is the default base URL. The SDK appends version to the base URL, unless that includes the version already.
	url, version string
	// keyHeader carries the key, which follows keyPrefix.
	keyHeader, keyPrefix string
}

var providerTypes = map[config.ProviderType]providerType{
	config.OpenAI:    {url: "https://api.openai.com/v1", keyHeader: "Authorization", keyPrefix: "Bearer "},
	config.Anthropic: {url: "https://api.anthropic.com", version: "/v1", keyHeader: "X-Api-Key"},
	config.Gemini:    {url: "https://generativelanguage.googleapis.com", version: "/v1beta", keyHeader: "X-Goog-Api-Key"},
}

// notWithLLM lists the keys that an API with llm and its routes can't have, and why.
var notWithLLM = []struct{ key, reason string }{
	{"backend", "whose providers are the backends"},
	{"cost", "whose prices determine the cost"},
	{"openapi", "which serves only the operations that it can price"},
	{"validate", "which checks the requests itself"},
	{"rewrite", "which chooses each provider's path itself"},
	{"mcp", "which serves only the operations that it can price"},
}

// llm reads the llm key of an API, whose authentication methods have been read.
func (p *parser) llm(api *node) {
	n := api.get("llm")
	plugins := &p.model.Plugins
	p.dropNotWithLLM(api)
	for _, route := range api.get("routes").all() {
		p.dropNotWithLLM(route)
	}

	plugins.HTTPProxy = &config.HTTPProxy{
		Targets:          p.providers(n.get("providers")),
		Balance:          config.InOrder,
		RewriteRedirects: new(false),
		TimeoutMillis:    n.get("timeout").numberOr(config.DefaultLLMTimeout.Milliseconds()),
		MaxRequestBody:   n.get("maxRequestBody").numberOr(config.DefaultLLMRequestBody),
	}
	p.host(api, plugins.HTTPProxy)
	p.certificates(n, plugins.HTTPProxy)

	plugins.LLM = &config.LLM{
		Prices: p.prices(n.get("prices"), plugins.HTTPProxy.Targets),
		Wait:   time.Duration(n.get("wait").numberOr(config.DefaultLLMWait.Milliseconds())) * time.Millisecond,
		Allow: p.strings(n.get("allow"), func(s string) string {
			if s == "" || len(s) > reader.MaxAllowedName || strings.ContainsAny(s, ", ") {
				return "is not a feature name; write several names as a list"
			}
			return ""
		}),
	}
	p.acceptSDKKeys(api.get("auth"))

	forwardAuth := api.get("forwardAuth")
	if api.get("auth") == nil && api.get("allowIps") == nil && (forwardAuth == nil || forwardAuth.is(none)) {
		p.Warn(n.Value, "has no auth, so anyone who can reach the gateway can spend your money at the providers; "+
			"add auth: apiKey, or auth: none if that is intended")
	}
}

// dropNotWithLLM reports and removes the keys of an API or route that llm excludes, so that they cause no further problems.
func (p *parser) dropNotWithLLM(owner *node) {
	for _, excluded := range notWithLLM {
		if v := owner.get(excluded.key); v != nil {
			p.Fail(v.Value, "can't be combined with llm, %s; remove it, or move it to a separate API", excluded.reason)
			owner.children = slices.DeleteFunc(owner.children, func(child *node) bool { return child == v })
		}
	}
}

// acceptSDKKeys reads API keys from wherever the providers' SDKs send them, unless the API chooses a location itself.
func (p *parser) acceptSDKKeys(auth *node) {
	n := auth.get(methodKey)
	plugins := &p.model.Plugins
	if n == nil || len(n.all()) > 0 {
		return
	}

	hasToken := func(header string) bool {
		return plugins.JWT != nil && plugins.JWT.ReadsTokenFrom(config.InHeader, header)
	}
	plugins.APIKey.SDKs = true
	plugins.APIKey.Query = "key"
	plugins.APIKey.Bearer = plugins.HMAC == nil && !hasToken("Authorization")
	if slices.ContainsFunc(config.SDKKeyHeaders, hasToken) {
		p.Fail(auth.get(methodJWT).get("header").Value, "is where an SDK sends its API key; "+
			"choose another header, or set apiKey.header")
	}

	hasOpenAI := slices.ContainsFunc(plugins.HTTPProxy.Targets, func(t config.Target) bool { return t.Type == config.OpenAI })
	if !plugins.APIKey.Bearer && hasOpenAI {
		p.Warn(n.Value, "can't read the Authorization header, where OpenAI's SDKs send their key, "+
			"because the API's other method uses it; those clients must send the key in %s",
			config.DefaultAPIKeyHeader)
	}
}

// providers reads llm.providers as the targets of the API's backend.
func (p *parser) providers(n *node) (targets []config.Target) {
	owners := providerOwners(n.values())
	names := p.providerNames(n)
	for i, item := range n.all() {
		t := config.Target{
			Type:           config.ProviderType(item.get("type").word),
			Name:           names[i],
			Models:         p.models(item.get("models")),
			RequestHeaders: map[string]string{},
		}

		kind := providerTypes[t.Type]
		t.URL = p.providerURL(item, kind)
		if key := item.get("key"); key != nil {
			t.RequestHeaders[kind.keyHeader] = kind.keyPrefix + p.providerKey(key, owners[i])
		} else if item.get("url") == nil {
			p.missing(item, "key", "must be your API key at the provider, or ${secret:NAME}; only a provider with a url may have none")
		}

		t.Limits, _ = p.limits(item)
		targets = append(targets, t)
	}
	return targets
}

// providerNames returns a different name for each provider.
func (p *parser) providerNames(n *node) []string {
	names := make([]string, len(n.all()))
	// claims counts the providers that have a name, or that would have it by default.
	claims := map[string]int{}
	for i, item := range n.all() {
		name := item.get("name")
		switch {
		case name == nil:
			claims[item.get("type").word]++
			continue
		case !targetNameSyntax.MatchString(name.text):
			p.InvalidValue(name.Value, targetName.Want)
		case slices.Contains(names, name.text):
			p.Fail(name.Value, "is also the name of an earlier provider; give each provider a different name")
		}
		names[i] = name.text
		claims[name.text]++
	}

	for i, item := range n.all() {
		if item.get("name") != nil {
			continue
		}
		kind := item.get("type").word
		name := kind
		for number := 2; slices.Contains(names, name); number++ {
			name = fmt.Sprintf("%s-%d", kind, number)
		}
		names[i] = name

		if item.get("limits") != nil && claims[kind] > 1 {
			p.missing(item, "name", "it identifies the counters of the provider's limits, "+
				"and the default would change with the order of the %s providers",
				kind)
		}
	}
	return names
}

func (p *parser) providerURL(provider *node, kind providerType) string {
	v := provider.get("url")
	if v == nil {
		if fault := p.TargetFault(kind.url, false); fault != "" {
			p.Fail(provider.get("type").Value, "%s %s", kind.url, fault)
		}
		return kind.url
	}

	url := strings.TrimRight(p.URL(v.Value, false), "/")
	if kind.version != "" && strings.HasSuffix(url, kind.version) {
		p.Warn(v.Value, "ends in %s, which the gateway appends again, as the provider's SDK would; remove it", kind.version)
	}
	return url
}

// providerKey reads a provider's key. Its messages never show the value.
func (p *parser) providerKey(n *node, owner string) string {
	if strings.ContainsFunc(n.text, func(r rune) bool { return r <= ' ' || r >= 0x7f }) {
		p.Fail(n.Value, "must be only the key, in ASCII and without spaces, line breaks or a prefix such as Bearer")
	}
	return p.secretOf(owner, n, reader.MaxSecretBytes)
}

// providerOwners identifies each provider across revisions, so that a masked key never moves to another provider.
// Providers with the same type, name and URL are told apart by their models and then by their order, which is only
// trusted for as long as their number stays the same.
func providerOwners(providers []source.Value) []string {
	owners := make([]string, len(providers))
	twins := map[string]int{}
	seen := map[string]int{}
	for i, v := range providers {
		kind, _ := child(v, "type")
		owners[i] = "type" + kind.Raw + targetOwner(v)
		twins[owners[i]]++
	}

	for i, v := range providers {
		if count := twins[owners[i]]; count > 1 {
			models, _ := child(v, "models")
			id := owners[i] + "models" + models.Raw
			seen[id]++
			owners[i] = fmt.Sprintf("%s %d of %d", id, seen[id], count)
		}
	}
	return owners
}
