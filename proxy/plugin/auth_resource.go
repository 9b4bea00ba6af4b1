package plugin

import (
	"encoding/json"
	"net/http"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/store/config"
)

// resourceMetadata serves the document that tells OAuth clients where to log in (RFC 9728). It is public, so it needs
// no credentials, counts against no quota, and allows every origin.
type resourceMetadata struct{ document, preflight *mock }

// MetadataChain returns the steps for requests to the resource metadata URL, or nil if the API has none. Of the API's
// own settings, only the IP filter applies.
func (a *API) MetadataChain() (*Chain, error) {
	r := a.from.Resource()
	if r == nil {
		return nil, nil
	}

	body, err := json.Marshal(struct {
		Resource string   `json:"resource"`
		Servers  []string `json:"authorization_servers"`
		Scopes   []string `json:"scopes_supported,omitempty"`
		Methods  []string `json:"bearer_methods_supported"`
	}{r.URL, a.from.Plugins.JWT.IssuerNames(), a.from.Scopes(), []string{"header"}})
	if err != nil {
		return nil, err
	}

	const origin = "Access-Control-Allow-Origin"
	metadata := &resourceMetadata{
		document: newMock(&config.Response{
			StatusCode: http.StatusOK,
			Headers:    map[string]string{origin: "*", "Content-Type": "application/json"},
			Body:       string(body) + "\n",
		}),
		preflight: newMock(&config.Response{
			StatusCode: http.StatusNoContent,
			Headers: map[string]string{
				origin:                         "*",
				"Access-Control-Allow-Methods": "GET, HEAD",
				"Access-Control-Allow-Headers": "*, Authorization",
			},
		}),
	}

	ch := &Chain{api: a, firstQuota: -1}
	if slot := slotOf(config.PluginIPACL); a.shared[slot] != nil {
		ch.add(a.shared[slot], slot)
	}
	ch.add(metadata, slotOf(config.PluginJWT))
	return ch, nil
}

// response returns nil if the request is for anything but the document.
func (m *resourceMetadata) response(e *Exchange) *mock {
	switch r := &e.Request; {
	case string(r.Route) != "/":
	case r.Method == http.MethodGet || r.Method == http.MethodHead:
		return m.document
	case r.Method == http.MethodOptions:
		return m.preflight
	}
	return nil
}

func (m *resourceMetadata) Serve(e *Exchange) (responded bool, err error) {
	if r := m.response(e); r != nil {
		return r.Serve(e)
	}
	return false, apierror.NoEndpoint
}

func (m *resourceMetadata) Explain(e *Exchange) Finding {
	if r := m.response(e); r != nil {
		return respond(r, "this is the resource's metadata URL, which tells clients where to log in")
	}
	return reject(apierror.NoEndpoint, "the resource's metadata URL only serves GET, HEAD and OPTIONS, and has no paths below it")
}

// audiences returns the accepted values of the aud claim, given the configured ones. If those include a resource without a
// path, both of its spellings are accepted, because URL parsers add the slash and the MCP specification drops it.
func audiences(configured []string, r *config.Resource) []string {
	if r == nil {
		return configured
	}

	origin := strings.TrimSuffix(r.URL, "/")
	hasPath := strings.Count(origin, "/") != len("//")
	isConfigured := slices.Contains(configured, origin) || slices.Contains(configured, origin+"/")
	if hasPath || !isConfigured {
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
