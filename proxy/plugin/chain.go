package plugin

import (
	"fmt"

	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/store/catalog"
)

// Domain has the steps of one deployed domain. It does not change after NewDomain.
type Domain struct {
	env  *Env
	from *catalog.Domain
	// shared has the steps of the whole domain. The index is the same as in order.
	shared [len(order)]Step
	// cors is the step CORS, which runs before the endpoint is known. It may be nil.
	cors Step
	// keys is the step API_KEY. It may be nil.
	keys *apiKey
}

// NewDomain builds the steps that all endpoints of a domain share.
func NewDomain(env *Env, from *catalog.Domain) (*Domain, error) {
	env.consumers = newConsumers(env, from)
	d := &Domain{env: env, from: from}
	for i, p := range order {
		if p.domain == nil {
			continue
		}
		s, err := p.domain(env, from)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", p.plugins[0], err)
		}
		d.shared[i] = s
		if k, ok := s.(*apiKey); ok {
			d.keys = k
		}
	}
	d.cors = d.shared[0]
	return d, nil
}

// Admit runs CORS, the only step that needs no endpoint. CORS answers preflights.
func (d *Domain) Admit(c *Exchange) (responded bool, err error) {
	if d.cors == nil {
		return false, nil
	}
	responded, err = d.cors.Serve(c)
	if responded || err != nil {
		c.By = order[0].plugins[0]
	}
	return responded, err
}

// Return adds the headers of the domain to a response or refusal. It runs last, just before the
// client gets the response.
func (d *Domain) Return(c *Exchange) {
	c.addRateLimitHeaders()
	c.addCookies()
	if r, ok := d.cors.(Returner); ok {
		r.Return(c)
	}
}

// Chain has the steps of one endpoint in their order. HTTP_PROXY is the last step.
type Chain struct {
	steps []Step
	// returners has an entry for each step: the step itself if it is a Returner, otherwise nil.
	returners []Returner
	// slots has the index in order of each step.
	slots []int
	// afterAuth is the index of the first step after authentication and quotas. backend is the index
	// of the first step that runs only if the call needs a backend.
	afterAuth, backend int
	// cost reads the cost of a call from bodies. It is nil if the cost does not depend on a body.
	// firstQuota is the index of the first quota step; cost.begin runs just before that step.
	cost       *usageCost
	firstQuota int
}

// Chain builds the steps of one endpoint.
func (d *Domain) Chain(e *catalog.Endpoint) (*Chain, error) {
	ch := &Chain{firstQuota: -1}
	for i, p := range order {
		s := d.authentication(i, e)
		if i == 0 { // CORS belongs to the domain
			continue
		}
		if p.endpoint != nil {
			own, err := p.endpoint(d.env, d.from, e)
			if err != nil {
				return nil, fmt.Errorf("endpoint %s: %s: %w", e.ID(), p.plugins[0], err)
			}
			if own != nil {
				s = own
			}
		}
		if s != nil {
			if i < firstAfterAuth {
				ch.afterAuth++
			}
			if i < firstOfBackend {
				ch.backend++
			}
			if _, ok := s.(*usageQuota); ok && ch.cost == nil {
				ch.cost, ch.firstQuota = newUsageCost(d.env, e.Plugins.UsageCost), len(ch.steps)
			}
			r, _ := s.(Returner)
			ch.steps, ch.returners, ch.slots = append(ch.steps, s), append(ch.returners, r), append(ch.slots, i)
		}
	}
	return ch, nil
}

// Admit runs the steps that need no backend. If the body is too large, Admit refuses the call after
// authentication. So quotas count the call, as they count a call whose chunked body grows too
// large, and no Pre API sees it.
func (ch *Chain) Admit(c *Exchange) (responded bool, err error) {
	for i, s := range ch.steps[:ch.backend] {
		if i == ch.afterAuth && c.TooLarge {
			return false, apierror.BodyTooLarge
		}
		if i == ch.firstQuota && ch.cost != nil {
			if err := ch.cost.begin(c); err != nil {
				return false, err
			}
		}
		if responded, err = s.Serve(c); err != nil {
			if c.By == "" { // a step for two plugins may have set it
				c.By = ch.name(i)
			}
			return false, err
		}
		if responded {
			c.By = ch.name(i)
			if _, ok := s.(*mock); ok && ch.cost != nil {
				ch.cost.settle(c)
			}
			ch.runReturners(c, i)
			return true, nil
		}
	}
	if c.TooLarge {
		return false, apierror.BodyTooLarge
	}
	return false, nil
}

// Finish runs CONCURRENCY and HTTP_PROXY for a call that Admit has let through.
func (ch *Chain) Finish(c *Exchange) error {
	last := len(ch.steps) - 1
	if ch.backend < last {
		defer func() { // also after a panic
			if c.Upstream.BackendSession != nil {
				c.Upstream.BackendSession.Done()
			}
		}()
		c.By = ch.name(ch.backend)
		if _, err := ch.steps[ch.backend].Serve(c); err != nil {
			return err
		}
	}
	c.By = ch.name(last)
	if ch.cost != nil {
		ch.cost.disableCompression(c)
	}
	if _, err := ch.steps[last].Serve(c); err != nil {
		return err
	}
	if ch.cost != nil {
		ch.cost.settle(c)
	}
	ch.runReturners(c, last)
	return nil
}

// name returns the plugin name of step i. The quotas of domain and endpoint share one step. This
// step has the name of the domain's quota if the domain has one.
func (ch *Chain) name(i int) string {
	plugins := order[ch.slots[i]].plugins
	if q, ok := ch.steps[i].(*usageQuota); ok && !q.ofDomain {
		return plugins[1]
	}
	return plugins[0]
}

// runReturners passes a response of step i to all earlier Returners, the nearest first.
func (ch *Chain) runReturners(c *Exchange, i int) {
	for i--; i >= 0; i-- {
		if r := ch.returners[i]; r != nil {
			r.Return(c)
		}
	}
}
