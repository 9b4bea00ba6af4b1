package plugin

import (
	"bytes"
	"slices"

	"github.com/tollgate/tollgate/proxy/header"
	"github.com/tollgate/tollgate/store/config"
)

// mock implements the MOCK plugin, which returns a fixed response instead of calling the backend.
type mock struct {
	status  int
	headers [][2][]byte
	body    []byte
}

func buildMock(env *Env, api *config.API, endpoint *config.Endpoint) (Step, error) {
	if endpoint.ShowsUsage {
		return newUsagePath(env, api, endpoint), nil
	}
	m := endpoint.Plugins.Mock
	if m == nil {
		return nil, nil
	}
	return newMock(&m.Response), nil
}

func newMock(r *config.Response) *mock {
	m := &mock{status: r.StatusCode, body: []byte(r.Body)}
	for name, value := range r.Headers {
		// The gateway sets Content-Length and the hop-by-hop headers itself.
		if header.IsToken([]byte(name)) && header.Lookup([]byte(name))&(header.Hop|header.ContentLength|header.Via) == 0 {
			m.headers = append(m.headers, [2][]byte{[]byte(name), header.Line(value)})
		}
	}

	slices.SortFunc(m.headers, func(a, b [2][]byte) int { // map order is random
		return bytes.Compare(a[0], b[0])
	})
	return m
}

func (m *mock) Serve(e *Exchange) (responded bool, err error) {
	e.Response.Make(m.status, m.body)
	for _, h := range m.headers {
		e.Response.Add(h[0], h[1])
	}
	return true, nil
}

func (m *mock) Explain(*Exchange) Finding {
	return respond(m, "the gateway responds instead of the backend")
}

// maintenance implements the MAINTENANCE plugin, which returns the same response to all of an API's requests.
type maintenance struct{ *mock }

func buildMaintenance(api *config.API) (Step, error) {
	m := api.Plugins.Maintenance
	if m == nil || !m.Enabled {
		return nil, nil
	}
	return maintenance{newMock(&m.Response)}, nil
}

// Explain implements Step.
func (m maintenance) Explain(e *Exchange) Finding {
	return respond(m.mock, e.term("isUse is true, so every request to the API gets this response",
		"the API is in maintenance, so every request gets this response"))
}
