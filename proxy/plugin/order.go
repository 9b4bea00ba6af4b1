package plugin

import (
	"slices"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/quota"
)

// order lists the plugins in the order in which they see a request (see docs/reference/toast.md). Responses pass
// through the Returners in reverse, so HEADER modifies mock and backend responses, and CORS modifies every
// response last.
var order = [...]stage{
	// CORS runs before routing, because preflights use OPTIONS without credentials and few APIs have an OPTIONS
	// endpoint.
	{[]string{config.PluginCORS}, perAPI(buildCORS), nil, free},
	// IPACL is the cheapest check. A denied client doesn't see the maintenance page, use up any quota or
	// trigger a signature check.
	{[]string{config.PluginIPACL}, perAPI(buildIPACL), nil, free},
	// MAINTENANCE follows IPACL, whose rejections are permanent. It precedes the quotas so that requests are
	// free during maintenance.
	{[]string{config.PluginMaintenance}, perAPI(buildMaintenance), nil, free},
	// These quotas precede authentication, as in the TOAST gateway, so guessing keys uses up quota. API and
	// endpoint quotas form one step because they are decided together.
	{[]string{config.PluginUsageQuota, config.PluginEndpointUsageQuota}, nil, buildUsageQuota(quota.BeforeAuth), free},
	// API_KEY precedes HMAC and JWT so that an unknown key is rejected without a signature check.
	{[]string{config.PluginAPIKey}, buildAPIKey, nil, free},
	// An API uses HMAC or JWT, never both. They precede every step that acts on the client's behalf.
	{[]string{config.PluginHMAC}, buildHMAC, nil, free},
	{[]string{config.PluginJWT}, buildJWT, nil, free},
	// These quotas follow authentication, because they count per authenticated client or only count valid
	// requests. The mcp step or the llm step, if there is one, comes just before them and chooses their settings.
	{[]string{config.PluginUsageQuota, config.PluginEndpointUsageQuota}, nil, buildUsageQuota(quota.AfterAuth), free},
	// FORWARD_AUTH follows the cheaper checks that need no other server. It precedes PRE_API, whose server
	// should only see authorized clients.
	{[]string{config.PluginForwardAuth}, buildForwardAuth, buildEndpointForwardAuth, free},
	// PRE_API follows authentication because it can also reject requests. It precedes HEADER, because the Pre
	// API receives the client's headers and HEADER is meant for the backend.
	{[]string{config.PluginPreAPI}, nil, buildPreAPI, free},
	// VALIDATE follows authentication because it reads bodies and its errors reveal parts of the spec. It
	// precedes any step that modifies the request, so that it checks what the client sent. It also precedes
	// MOCK, so that a mocked endpoint rejects the same requests as the real one.
	{[]string{config.PluginValidate}, nil, buildValidate, free},
	// URI_REWRITE follows all access checks, so that rejected clients never see the error from a broken rule.
	{[]string{config.PluginURIRewrite}, nil, buildRewrite, free},
	// HEADER is the last step to modify the request. It precedes MOCK and HTTP_PROXY because it also modifies
	// their responses.
	{[]string{config.PluginHeader}, nil, buildHeader, free},
	// MOCK follows quotas and authentication, so that a mocked endpoint rejects the same clients as the real
	// one.
	{[]string{config.PluginMock}, nil, buildMock, billed},
	// CONCURRENCY comes right before the backend, so that a request only holds a slot while it is using the
	// backend.
	{[]string{config.PluginConcurrency}, nil, buildConcurrency, free},
	// HTTP_PROXY comes last because it always responds. It is the only step that always needs the request body.
	{[]string{config.PluginHTTPProxy}, buildHTTPProxy, buildEndpointProxy, billed},
}

// firstAfterAuth is the position in the order table of the first step after authentication and its quotas.
var firstAfterAuth = slices.IndexFunc(order[:], func(p stage) bool { return p.plugins[0] == config.PluginForwardAuth })

// firstOfBackend is the position in the order table of the first step that only runs for requests that need a
// backend.
var firstOfBackend = slices.IndexFunc(order[:], func(p stage) bool { return p.plugins[0] == config.PluginConcurrency })

// Order returns the plugin names of each step in execution order. Quotas appear twice, before and after
// authentication.
func Order() [][]string {
	var all [][]string
	for _, p := range order {
		all = append(all, p.plugins)
	}
	return all
}

// stage is an entry in the order table. It covers one plugin, or two plugins that share a step. Its builders
// return nil if the plugin is not configured, and an endpoint's step overrides the API's.
type stage struct {
	plugins []string
	// api builds the step that all endpoints share. It runs once per API.
	api func(env *Env, api *config.API) (Step, error)
	// endpoint builds the step of one endpoint.
	endpoint func(env *Env, api *config.API, endpoint *config.Endpoint) (Step, error)
	// responses says what a request costs if the step responds to it. The table has no keys, so no entry can omit it.
	responses billing
}

// billing says whether a step's own responses are what the customer pays for.
type billing bool

const free, billed billing = false, true

// perAPI adapts a builder that doesn't need the Env.
func perAPI(build func(*config.API) (Step, error)) func(*Env, *config.API) (Step, error) {
	return func(_ *Env, api *config.API) (Step, error) { return build(api) }
}

// slotOf returns a plugin's first position in the order table.
func slotOf(plugin string) (slot int) {
	for order[slot].plugins[0] != plugin {
		slot++
	}
	return slot
}
