package plugin

import (
	"encoding/json"
	"net/http"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/proxy/plugin/jwtauth"
	"github.com/tollgate/tollgate/store/config"
)

// resourceMetadata serves the document that tells OAuth clients where to log in (RFC 9728). It is public, so it needs
// no credentials, counts against no quota, and allows every origin.
type resourceMetadata struct{ document, preflight *mock }

// MetadataChain returns the steps for requests to the resource metadata URL, or nil if the API has none. Of the API's
// own settings, only the IP filter applies.
func (d *API) MetadataChain() (*Chain, error) {
	r := d.from.Resource()
	if r == nil {
		return nil, nil
	}
	body, err := json.Marshal(struct {
		Resource string   `json:"resource"`
		Servers  []string `json:"authorization_servers"`
		Scopes   []string `json:"scopes_supported,omitempty"`
		Methods  []string `json:"bearer_methods_supported"`
	}{r.URL, d.from.Plugins.JWT.IssuerNames(), d.from.Scopes(), []string{"header"}})
	if err != nil {
		return nil, err
	}
	const origin = "Access-Control-Allow-Origin"
	metadata := &resourceMetadata{
		document: newMock(&config.Response{StatusCode: http.StatusOK, Body: string(body) + "\n", Headers: map[string]string{
			origin: "*", "Content-Type": "application/json",
		}}),
		preflight: newMock(&config.Response{StatusCode: http.StatusNoContent, Headers: map[string]string{
			origin: "*", "Access-Control-Allow-Methods": "GET, HEAD", "Access-Control-Allow-Headers": "*, Authorization",
		}}),
	}
	ch := &Chain{firstQuota: -1}
	if slot := slotOf(config.PluginIPACL); d.shared[slot] != nil {
		ch.add(d.shared[slot], slot)
	}
	ch.add(metadata, slotOf(config.PluginJWT))
	return ch, nil
}

// add appends a step that runs before any backend is involved, given its position in the order table.
func (ch *Chain) add(s Step, slot int) {
	ch.steps, ch.returners, ch.slots = append(ch.steps, s), append(ch.returners, nil), append(ch.slots, slot)
	ch.afterAuth, ch.backend = len(ch.steps), len(ch.steps)
}

// slotOf returns a plugin's first position in the order table.
func slotOf(plugin string) (slot int) {
	for order[slot].plugins[0] != plugin {
		slot++
	}
	return slot
}

// response returns nil if the request is for anything but the document.
func (m *resourceMetadata) response(c *Exchange) *mock {
	switch r := &c.Request; {
	case string(r.Route) != "/":
	case r.Method == http.MethodGet || r.Method == http.MethodHead:
		return m.document
	case r.Method == http.MethodOptions:
		return m.preflight
	}
	return nil
}

func (m *resourceMetadata) Serve(c *Exchange) (responded bool, err error) {
	if r := m.response(c); r != nil {
		return r.Serve(c)
	}
	return false, apierror.NoEndpoint
}

func (m *resourceMetadata) Explain(c *Exchange) Finding {
	if r := m.response(c); r != nil {
		return respond(r, "this is the resource's metadata URL, which tells clients where to log in")
	}
	return reject(apierror.NoEndpoint, "the resource's metadata URL only serves GET, HEAD and OPTIONS, and has no paths below it")
}

// bearerChallenge returns an API's Bearer challenge with the given parameters, each preceded by a comma.
func bearerChallenge(d *config.API, more string) []byte {
	if r := d.Resource(); r != nil {
		more += `, resource_metadata="` + r.MetadataURL + `"`
	}
	return newChallenge("Bearer", d.Key, more)
}

func scopeParameter(scopes []string) string { return `, scope="` + strings.Join(scopes, " ") + `"` }

// scopeChallenge builds the challenge for a token that lacks some scopes (RFC 6750 3.1).
type scopeChallenge struct {
	api      *config.API
	required []string
	// plain names only the required scopes.
	plain []byte
	// keepsScopes is true if the API's clients log in with exactly the scopes that a challenge names, and would therefore
	// lose their other ones.
	keepsScopes bool
}

func newScopeChallenge(d *config.API, required []string) *scopeChallenge {
	isMCP := func(e config.Endpoint) bool { return e.Plugins.MCP != nil }
	s := &scopeChallenge{api: d, required: required, keepsScopes: d.Resource() != nil || slices.ContainsFunc(d.Endpoints, isMCP)}
	s.plain = s.naming(required)
	return s
}

func (s *scopeChallenge) naming(scopes []string) []byte {
	return bearerChallenge(s.api, `, error="insufficient_scope"`+scopeParameter(scopes))
}

// maxKeptScopes limits the bytes of a token's scopes that a challenge repeats, because proxies limit the size of headers.
const maxKeptScopes = 2 << 10

// of returns the challenge for a token, which may be nil. If the token has too many scopes, the challenge only repeats
// those that the API uses.
func (s *scopeChallenge) of(token *jwtauth.Token) []byte {
	if !s.keepsScopes || token == nil {
		return s.plain
	}
	kept := slices.DeleteFunc(slices.Clone(token.Scopes), func(scope string) bool { return !isScopeToken(scope) || slices.Contains(s.required, scope) })
	if len(strings.Join(kept, " ")) > maxKeptScopes {
		used := s.api.Scopes()
		kept = slices.DeleteFunc(kept, func(scope string) bool { return !slices.Contains(used, scope) })
	}
	slices.Sort(kept)
	return s.naming(slices.Concat(s.required, slices.Compact(kept)))
}

// isScopeToken reports whether a scope has the syntax of RFC 6749 3.3, which makes it safe inside a quoted string.
func isScopeToken(scope string) bool {
	return scope != "" && !strings.ContainsFunc(scope, func(r rune) bool { return r <= ' ' || r > '~' || r == '"' || r == '\\' })
}

// audiences returns the accepted values of the aud claim, given the configured ones. If those include a resource without a
// path, both of its spellings are accepted, because URL parsers add the slash and the MCP specification drops it.
func audiences(configured []string, r *config.Resource) []string {
	if r == nil {
		return configured
	}
	origin := strings.TrimSuffix(r.URL, "/")
	if strings.Count(origin, "/") != len("//") || !slices.Contains(configured, origin) && !slices.Contains(configured, origin+"/") {
		return configured
	}
	return slices.Concat(configured, []string{origin, origin + "/"})
}

// loginScopes returns the scopes that a client should ask for when it logs in. They come from the first alternative
// that takes a token.
func loginScopes(a *config.Access) []string {
	if a == nil {
		return nil
	}
	for _, w := range a.Ways {
		if w.Needs.Has(config.WithToken) {
			return w.Scopes
		}
	}
	return nil
}
