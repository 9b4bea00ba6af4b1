package plugin

import (
	"fmt"

	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/store/config"
)

// API holds the API-level steps of one deployed API. It is immutable.
type API struct {
	env  *Env
	from *config.API
	// shared holds the steps that all endpoints share, with the same indexes as the order table.
	shared [len(order)]Step
	// cors is the CORS step, if any, which runs before routing.
	cors Step
	// keys is the API_KEY step, if any.
	keys *apiKey
}

// NewAPI builds the steps that an API's endpoints share.
func NewAPI(env *Env, from *config.API) (*API, error) {
	env.consumers = newConsumers(env, from)
	env.rewrites = map[config.URIRewrite]Step{}
	env.measure = measureOf(from)
	env.keyParameter.Add(from.Plugins.APIKey)

	api := &API{env: env, from: from}
	for i, stage := range order {
		if stage.api == nil {
			continue
		}
		s, err := stage.api(env, from)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", stage.plugins[0], err)
		}
		api.shared[i] = s
		if k, ok := s.(*apiKey); ok {
			api.keys = k
		}
	}
	api.cors = api.shared[0]
	return api, nil
}

// Admit runs CORS, the only step that comes before routing. It responds to preflight requests.
func (a *API) Admit(e *Exchange) (responded bool, err error) {
	if a.cors == nil {
		return false, nil
	}
	responded, err = a.cors.Serve(e)
	if responded || err != nil {
		e.By = order[0].plugins[0]
	}
	return responded, err
}

// Return adds the API-level headers to a response or error, just before it is sent.
func (a *API) Return(e *Exchange) {
	e.addRateLimitHeaders(a.from.IsNative)
	e.addCookies()
	if r, ok := a.cors.(Returner); ok {
		r.Return(e)
	}
}

// Chain holds one endpoint's steps in execution order, ending with HTTP_PROXY.
type Chain struct {
	api   *API
	steps []Step
	// returners[i] is steps[i] if that step is a Returner, and nil otherwise.
	returners []Returner
	// slots[i] is the index of steps[i] in the order table.
	slots []int
	// afterAuth is the index of the first step after authentication and quotas. backend is the index of the
	// first step that only runs for requests that need a backend.
	afterAuth, backend int
	// cost is set if the request's cost depends on a body. cost.begin runs just before the first quota step,
	// whose index is firstQuota.
	cost       *usageCost
	firstQuota int
	// showsUsage is true for a usagePath, whose step takes the place of MOCK but is free.
	showsUsage bool
}

// Chain builds the steps of one endpoint.
func (a *API) Chain(endpoint *config.Endpoint) (*Chain, error) {
	if endpoint.Plugins.MCP != nil {
		return a.mcpChain(endpoint)
	}
	if a.from.Plugins.LLM != nil && reachesBackend(endpoint) {
		return a.llmChain(endpoint)
	}
	return a.buildChain(1, len(order), func(int) *config.Endpoint { return endpoint }) // CORS runs in API.Admit
}

// buildChain builds the steps for a range of the order table. The function returns the endpoint that configures each one.
func (a *API) buildChain(from, to int, endpointAt func(slot int) *config.Endpoint) (*Chain, error) {
	ch := &Chain{api: a, firstQuota: -1}
	for slot := from; slot < to; slot++ {
		endpoint := endpointAt(slot)
		ch.showsUsage = endpoint.ShowsUsage
		step, err := a.buildStep(slot, endpoint)
		if err != nil {
			return nil, err
		}
		if step == nil {
			continue
		}

		if slot < firstAfterAuth {
			ch.afterAuth++
		}
		if slot < firstOfBackend {
			ch.backend++
		}
		if _, ok := step.(*usageQuota); ok && ch.cost == nil {
			ch.cost = newUsageCost(a.env, endpoint.Plugins.UsageCost)
			ch.firstQuota = len(ch.steps)
		}

		returner, _ := step.(Returner)
		ch.steps = append(ch.steps, step)
		ch.returners = append(ch.returners, returner)
		ch.slots = append(ch.slots, slot)
	}
	return ch, nil
}

// buildStep returns an endpoint's step for one position in the order table, or else the API's, which may be nil.
func (a *API) buildStep(slot int, endpoint *config.Endpoint) (Step, error) {
	shared := a.authentication(slot, endpoint)
	build := order[slot].endpoint
	if build == nil {
		return shared, nil
	}

	step, err := build(a.env, a.from, endpoint)
	if err != nil {
		return nil, fmt.Errorf("route %s: %s: %w", endpoint.ID(), order[slot].plugins[0], err)
	}
	if step == nil {
		return shared, nil
	}
	return step, nil
}

// Admit runs the steps that don't need a backend. It rejects an oversized body right after authentication. At
// that point no Pre API has seen the request, but the quotas have counted it, just as they do when a chunked
// body grows too large.
func (ch *Chain) Admit(e *Exchange) (responded bool, err error) {
	for i, s := range ch.steps[:ch.backend] {
		if i == ch.afterAuth && e.TooLarge {
			return false, apierror.BodyTooLarge
		}
		if i == ch.firstQuota && ch.cost != nil {
			if err := ch.cost.begin(e); err != nil {
				return false, err
			}
		}

		if responded, err = s.Serve(e); err != nil {
			if e.By == "" { // a step that covers two plugins sets e.By itself
				e.By = ch.name(i)
			}
			ch.api.noteChallenge(e, err)
			return false, err
		}

		if responded {
			e.By = ch.name(i)
			if order[ch.slots[i]].responses == billed && !ch.showsUsage {
				ch.charge(e)
			}
			ch.runReturners(e, i)
			return true, nil
		}
	}

	if e.TooLarge {
		return false, apierror.BodyTooLarge
	}
	return false, nil
}

// charge bills a request that a step has served instead of a backend.
func (ch *Chain) charge(e *Exchange) {
	if e.state != nil {
		e.state.accounts.charge.Forward()
	}
	if ch.cost != nil {
		ch.cost.header.report(e)
		ch.cost.report(e)
	}
}

// Finish runs CONCURRENCY and HTTP_PROXY for a request that passed Admit.
func (ch *Chain) Finish(e *Exchange) error {
	last := len(ch.steps) - 1
	if ch.backend < last {
		defer func() { // even after a panic
			if e.Upstream.BackendSession != nil {
				e.Upstream.BackendSession.Done()
			}
		}()
		e.By = ch.name(ch.backend)
		if _, err := ch.steps[ch.backend].Serve(e); err != nil {
			return err
		}
	}

	e.By = ch.name(last)
	if ch.cost != nil {
		ch.cost.disableCompression(e)
	}
	if _, err := ch.steps[last].Serve(e); err != nil {
		return err
	}

	if ch.cost != nil {
		ch.cost.report(e)
	}
	ch.runReturners(e, last)
	return nil
}

// name returns the plugin name of step i. API and endpoint quotas share one step, which is named after the
// API-level plugin if that is configured.
func (ch *Chain) name(i int) string {
	if q, ok := ch.steps[i].(*usageQuota); ok {
		return q.name
	}
	return order[ch.slots[i]].plugins[0]
}

// runReturners passes the response from step i back through the earlier steps, in reverse order.
func (ch *Chain) runReturners(e *Exchange, i int) {
	for i--; i >= 0; i-- {
		if r := ch.returners[i]; r != nil {
			r.Return(e)
		}
	}
}

// add appends a step that runs before any backend is involved, given its position in the order table.
func (ch *Chain) add(s Step, slot int) {
	ch.steps = append(ch.steps, s)
	ch.returners = append(ch.returners, nil)
	ch.slots = append(ch.slots, slot)
	ch.afterAuth = len(ch.steps)
	ch.backend = len(ch.steps)
}
