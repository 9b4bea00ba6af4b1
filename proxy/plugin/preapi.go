package plugin

import (
	"time"

	"github.com/valyala/fasthttp"

	"github.com/tollgate/tollgate/store/catalog"
)

// preAPI is the plugin PRE_API: another server decides whether the backend gets the request.
type preAPI struct{ *decisionServer }

func buildPreAPI(env *Env, _ *catalog.Domain, e *catalog.Endpoint) (Step, error) {
	from := e.Plugins.PreAPI
	if from == nil {
		return nil, nil
	}
	timeout := catalog.DefaultPreAPITimeout
	if from.TimeoutMillis > 0 {
		timeout = time.Duration(from.TimeoutMillis) * time.Millisecond
	}
	s, err := newDecisionServer(env, catalog.PluginPreAPI, from.Method, from.URL, timeout)
	if err != nil {
		return nil, err
	}
	return preAPI{s}, nil
}

func (p preAPI) Serve(c *Exchange) (responded bool, err error) {
	p.prepare(c)
	if err := p.ask(c); err != nil {
		return false, err
	}
	if c.Response.Status == fasthttp.StatusOK {
		c.Response.DropBody() // the response of the backend needs the memory
		return false, nil
	}
	p.end(c)
	return true, nil
}

func (p preAPI) Explain(*Exchange) Finding { return p.explain("200") }
