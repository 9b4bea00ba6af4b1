package plugin

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/proxy/header"
	"github.com/tollgate/tollgate/proxy/plugin/content"
	"github.com/tollgate/tollgate/proxy/plugin/llm"
	"github.com/tollgate/tollgate/proxy/telemetry/accesslog"
	"github.com/tollgate/tollgate/proxy/upstream"
	"github.com/tollgate/tollgate/store/config"
)

// llmStep is the last step of an endpoint's chain on an API with LLM. Like the mcp step, it follows authentication, reads the
// request and chooses a second chain with the remaining steps.
type llmStep struct {
	env     *Env
	from    *config.LLM
	backend *config.HTTPProxy
	// paid takes the requests that cost money, and free those that count tokens.
	paid, free *Chain
	// lists responds with the priced models, in each provider's format.
	lists map[config.ProviderType]*Chain
}

// llmChain builds the steps of an endpoint up to authentication, followed by the llm step.
func (a *API) llmChain(endpoint *config.Endpoint) (*Chain, error) {
	var firstErr error
	split := slotOf(config.PluginJWT) + 1
	build := func(from, to int, e config.Endpoint) *Chain {
		ch, err := a.buildChain(from, to, func(int) *config.Endpoint { return &e })
		firstErr = cmp.Or(firstErr, err)
		return ch
	}

	free := *endpoint
	free.Free = true
	s := &llmStep{
		env:     a.env,
		from:    a.from.Plugins.LLM,
		backend: a.from.Proxy(endpoint),
		paid:    build(split, len(order), *endpoint),
		free:    build(split, len(order), free),
		lists:   map[config.ProviderType]*Chain{},
	}

	for _, provider := range []config.ProviderType{config.OpenAI, config.Anthropic, config.Gemini} {
		body := string(llm.ModelList(provider, s.models(provider)))
		free.Plugins.Mock = &config.Mock{Response: config.Response{
			StatusCode: http.StatusOK,
			Headers:    map[string]string{"Content-Type": "application/json"},
			Body:       body,
		}}
		s.lists[provider] = build(split, len(order), free)
	}

	ch := build(1, split, *endpoint)
	if firstErr != nil {
		return nil, firstErr
	}
	ch.add(s, split-1)
	return ch, nil
}

// models returns the names of the models that have both a price and a provider. A pattern is listed without its final *, if that
// leaves a plausible name. OpenAI's list is also the default, so it has the models of all providers.
func (s *llmStep) models(provider config.ProviderType) []string {
	names := slices.Collect(maps.Keys(s.from.Prices))
	for _, t := range s.backend.Targets {
		names = slices.AppendSeq(names, maps.Keys(t.Models))
	}

	var list []string
	for _, name := range names {
		name = strings.TrimSuffix(name, "*")
		if name == "" || strings.Contains(name, "*") || strings.ContainsAny(name[len(name)-1:], "-./:") {
			continue
		}

		_, _, priced := s.from.PriceOf(name)
		serves := func(t config.Target) bool {
			_, served := t.ModelName(name)
			return served && (t.Type == provider || provider == config.OpenAI)
		}
		if priced && slices.ContainsFunc(s.backend.Targets, serves) {
			list = append(list, name)
		}
	}

	slices.Sort(list)
	return slices.Compact(list)
}

func (s *llmStep) maxBody() int64 { return defaultModelBody }

// LLMCall is the state of a request to an API with LLM that has passed authentication.
type LLMCall struct {
	// Next holds the remaining steps, once the llm step has passed.
	Next *Chain
	// Logged holds the fields for the access log. They are replaced when the response ends.
	Logged atomic.Pointer[accesslog.LLM]

	step      *llmStep
	operation llm.Operation
	request   *llm.Request
	// priceName is the entry of the prices that applies to the model.
	priceName string
	price     config.Price
	client    *lingeringClient
	// servers is set if the provider's health depends on how the response ends.
	servers *upstream.Group
	// shortfall explains a rejection for lack of money, and permanent is set if retrying soon can't help.
	shortfall string
	permanent bool
}

func (s *llmStep) Serve(e *Exchange) (responded bool, err error) {
	call, err := s.route(e)
	if err == nil && call.operation.Kind != llm.ListModels {
		err = s.read(e, call)
	}
	if err != nil {
		e.By = config.PluginLLM
	}
	return false, err
}

// route chooses the remaining steps by the request's method and path.
func (s *llmStep) route(e *Exchange) (*LLMCall, error) {
	operation, found := llm.Find(e.Request.Method, string(e.Request.Route), e.providerHint())
	if !found {
		return nil, apierror.NoEndpoint
	}

	e.LLM = &LLMCall{step: s, operation: operation, Next: s.paid}
	switch operation.Kind {
	case llm.CountTokens:
		e.LLM.Next = s.free
	case llm.ListModels:
		e.LLM.Next = s.lists[operation.Provider]
	}
	return e.LLM, nil
}

var anthropicVersion = []byte("Anthropic-Version")

// providerHint returns the provider whose SDK has sent the request, if its headers show that.
func (e *Exchange) providerHint() config.ProviderType {
	if _, has := e.Request.Fields.Value(anthropicVersion); has {
		return config.Anthropic
	}
	if _, has := e.Request.Fields.Value(googleKeyHeader); has {
		return config.Gemini
	}
	return ""
}

// read checks that the request has a price and a provider, and sets its reservation.
func (s *llmStep) read(e *Exchange, call *LLMCall) error {
	if content.DeclaresOtherFormat(e.Request.Fields) {
		return errOtherFormat
	}
	pieces, err := e.holdAll()
	if err != nil {
		return err
	}

	r, err := call.operation.Read(bytes.TrimPrefix(e.Upstream.Query, []byte("?")), pieces, s.from.Allow)
	if unpriced, ok := errors.AsType[*llm.Unpriced](err); ok {
		return apierror.Unpriced.Because(unpriced.Error())
	}
	if err != nil {
		return apierror.Malformed(err.Error())
	}
	call.request = r
	call.Logged.Store(&accesslog.LLM{Model: r.Model})

	var priced bool
	call.priceName, call.price, priced = s.from.PriceOf(r.Model)
	serves := func(t config.Target) bool {
		_, served := call.nameAt(&t)
		return served
	}
	switch {
	case !priced:
		return apierror.UnknownModel.Because(fmt.Sprintf("the gateway has no price for %q; GET /v1/models lists the models",
			r.Model))
	case call.price.InputOnly && r.HasOutput():
		return apierror.UnknownModel.Because(fmt.Sprintf("the gateway has no price for the output of %q", r.Model))
	case !slices.ContainsFunc(s.backend.Targets, serves):
		return apierror.UnknownModel.Because(fmt.Sprintf("no provider serves %q in the %s format",
			r.Model, call.operation.Provider))
	case call.operation.Kind == llm.Generate:
		accounts := e.accounting()
		accounts.bill.units = r.Reservation(&call.price)
		accounts.charge.Estimate(uint32(accounts.bill.units))
		accounts.charge.ExpectReport()
	}
	return nil
}

// nameAt reports whether a target serves the request, and returns the model's name there.
func (call *LLMCall) nameAt(t *config.Target) (name string, served bool) {
	name, served = t.ModelName(call.request.Model)
	return name, served && t.Type == call.operation.Provider
}

// candidates returns the targets to try. Stored responses, files and caches exist only at one provider, so a request
// that refers to them never fails over.
func (call *LLMCall) candidates(targets []*failoverTarget) (list []candidate) {
	for _, t := range targets {
		name, served := call.nameAt(t.from)
		if served && (list == nil || !call.request.Pinned) {
			list = append(list, candidate{t, name})
		}
	}
	return list
}

// steeringHeaders lists the lowercase prefixes of the request headers that could change the operation or its price, or hide
// the usage in the response.
var steeringHeaders = []string{
	"accept-encoding", "x-http-method", "x-method-override", "x-goog-fieldmask", "x-goog-request-params", "x-vertex-ai-",
	"anthropic-workspace", "idempotency-key", "x-ms-service-tier",
}

// addressTo addresses the request to a provider that has its own name for the model.
func (call *LLMCall) addressTo(e *Exchange, model string) {
	u := &e.Upstream
	u.Path, u.Query, u.Body = call.request.For(model)
	if len(u.Query) > 0 {
		u.Query = append([]byte("?"), u.Query...)
	}

	for i := range u.Fields {
		if header.HasAnyPrefix(u.Fields[i].Name, steeringHeaders) {
			u.Hide(u.Fields[i].Name, header.Replaced)
		}
	}
}

// Explain implements Step. A hypothetical request has no body, so its model is unknown.
func (s *llmStep) Explain(e *Exchange) Finding {
	call, err := s.route(e)
	switch {
	case err != nil:
		return reject(apierror.NoEndpoint, "an llm API serves only the paths whose cost it can compute")
	case call.operation.Kind == llm.ListModels:
		return pass("listing the models is free")
	case call.operation.Provider == config.OpenAI: // its base URL includes the version
		e.Upstream.Path = e.Upstream.Path[len("/v1"):]
	}

	if call.operation.Kind == llm.CountTokens {
		return pass("counting tokens is free")
	}
	return unknown(fmt.Sprintf("the body is read in the %s format, and decides the cost; the priced models are %s",
		call.operation.Provider, strings.Join(slices.Sorted(maps.Keys(s.from.Prices)), ", ")))
}

// ExplainLLM adds the steps that the llm step has chosen to the findings so far.
func (e *Exchange) ExplainLLM(before []Finding) []Finding {
	if e.LLM == nil {
		return before
	}
	return append(before, e.LLM.Next.Explain(e)...)
}
