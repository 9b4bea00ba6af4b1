package plugin

import (
	"bytes"
	"cmp"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/proxy/plugin/content"
	"github.com/tollgate/tollgate/proxy/plugin/jsonstrict"
	"github.com/tollgate/tollgate/proxy/plugin/mcp"
	"github.com/tollgate/tollgate/store/config"
)

// mcpStep is the last step of an MCP endpoint's chain. It follows authentication, so that strangers cannot make the gateway
// hold bodies. It reads the message and chooses a second chain with the remaining steps, because the quotas and the
// cost depend on the tool.
type mcpStep struct {
	from  *config.MCP
	quota Quota
	// tools has the same indexes as from.Tools.
	tools []mcpBranch
	// free takes the messages that count against no limit, and other takes the remaining ones that aren't tool calls.
	free, other mcpBranch
}

// mcpBranch holds what happens to one kind of message.
type mcpBranch struct {
	chain *Chain
	// id is the tool entry's ID, if any.
	id string
	// costFields lists the fields that the cost depends on, which must be unambiguous too. It may be nil.
	costFields *jsonstrict.Spec
	scopes     toolScopes
}

// mcpChain builds the steps of an MCP endpoint up to authentication, followed by the mcp step.
func (a *API) mcpChain(endpoint *config.Endpoint) (*Chain, error) {
	var firstErr error
	split := slotOf(config.PluginJWT) + 1

	// branch takes the endpoint as the quotas should see it, and as the other steps should.
	branch := func(counted, rest *config.Endpoint) (b mcpBranch) {
		var err error
		b.chain, err = a.buildChain(split, len(order), func(slot int) *config.Endpoint {
			if order[slot].plugins[0] == config.PluginUsageQuota {
				return counted
			}
			return rest
		})
		firstErr = cmp.Or(firstErr, err)
		if err == nil {
			b.chain.refundUnfinished(a.env, counted.Plugins.UsageCost)
		}
		if pointers := costPointers(counted.Plugins.UsageCost); pointers != nil {
			b.costFields = jsonstrict.NewSpec(pointers...)
		}
		return b
	}

	plain := *endpoint
	plain.Plugins.MCP = nil
	free := plain
	free.Free = true
	free.Plugins.UsageCost = nil
	m := &mcpStep{from: endpoint.Plugins.MCP, quota: a.env.Quota, other: branch(&plain, &plain), free: branch(&free, &free)}
	m.tools = make([]mcpBranch, len(m.from.Tools))

	// Limits with beforeAuth count every message as one unit, since its content is not known yet.
	head := *endpoint
	head.Plugins.UsageCost = nil
	for i := range m.from.Tools {
		t := &m.from.Tools[i]
		if t.Closed {
			continue
		}
		head.Free = head.Free && t.Free

		priced := plain
		if !t.Free {
			priced.Plugins.UsageCost = t.UsageCost // HTTP_PROXY reads the cost header, and reserves a target's caps
		}
		b := branch(endpoint.ForTool(t), &priced)
		b.id = endpoint.ToolID(t)
		b.scopes = a.newToolScopes(endpoint, t)
		m.tools[i] = b
	}

	ch, err := a.buildChain(1, split, func(int) *config.Endpoint { return &head })
	if err = cmp.Or(err, firstErr); err != nil {
		return nil, err
	}

	m.free.chain.dropConcurrency()
	m.free.chain.allowQuietStreams()
	ch.countEveryMessage()
	ch.add(m, split-1)
	return ch, nil
}

// dropConcurrency removes the CONCURRENCY step, so that idle streams hold no slots.
func (ch *Chain) dropConcurrency() {
	if i := slices.Index(ch.slots, firstOfBackend); i >= 0 {
		ch.steps = slices.Delete(ch.steps, i, i+1)
		ch.returners = slices.Delete(ch.returners, i, i+1)
		ch.slots = slices.Delete(ch.slots, i, i+1)
	}
}

// allowQuietStreams wraps the last step in quietStreams.
func (ch *Chain) allowQuietStreams() {
	last := len(ch.steps) - 1
	ch.steps[last] = quietStreams{ch.steps[last]}
}

// quietStreams wraps HTTP_PROXY. It exempts the streams on which a client listens for the server's notifications from the
// backend's timeout, because they may be silent for hours. The timeout still applies to the response headers.
type quietStreams struct{ Step }

func (s quietStreams) Serve(e *Exchange) (responded bool, err error) {
	responded, err = s.Step.Serve(e)
	listens := e.Request.Method == http.MethodGet || e.MCP.message.Method == mcp.Listen
	if resp := &e.Response; err == nil && listens && resp.Coming != nil && content.IsEventStream(resp.Fields) {
		resp.Coming.AllowSilence()
	}
	return responded, err
}

func (m *mcpStep) maxBody() int64 { return defaultMCPBody }

// MCPCall is the state of a request to an MCP endpoint that has passed authentication.
type MCPCall struct {
	// Next holds the remaining steps, once the mcp step has passed.
	Next *Chain
	// Tool is the name of the tool that the client called, and EntryID identifies the entry that admits it. Either may
	// be empty.
	Tool, EntryID string

	message mcp.Message
	quota   Quota
	// full describes the concurrency limit that rejected the request, if any.
	full string
}

func (m *mcpStep) Serve(e *Exchange) (responded bool, err error) {
	e.MCP = &MCPCall{quota: m.quota}
	if err = m.decide(e, e.MCP); err != nil {
		e.By = config.PluginMCP
	}
	return false, err
}

func (m *mcpStep) decide(e *Exchange, call *MCPCall) (err error) {
	hasMessage, err := expectsMessage(e)
	if err != nil || !hasMessage {
		call.Next = m.free.chain
		return err
	}

	call.message, err = readMessage(e)
	if err != nil {
		return err
	}

	b := &m.other
	switch msg := &call.message; {
	case msg.IsFree():
		b = &m.free
	case msg.Method == mcp.CallTool:
		call.Tool = msg.Tool
		if b, err = m.branchOf(e, call); err != nil {
			return err
		}
	}

	if b.costFields != nil {
		pieces, _ := e.holdAll() // readMessage has succeeded
		if _, err := b.costFields.Read(pieces); err != nil {
			return apierror.Malformed(err.Error())
		}
	}
	call.Next = b.chain
	return nil
}

// branchOf returns the branch for call.Tool, or the error for a client that may not use it.
func (m *mcpStep) branchOf(e *Exchange, call *MCPCall) (*mcpBranch, error) {
	i := m.from.Find(call.Tool)
	if i < 0 {
		return nil, apierror.ToolNotAllowed
	}

	b := &m.tools[i]
	call.EntryID = b.id
	return b, b.scopes.check(e)
}

// Explain implements Step. A hypothetical request has no body, so its Mcp-Method and Mcp-Name headers stand for the
// message.
func (m *mcpStep) Explain(e *Exchange) Finding {
	call := &MCPCall{Next: m.free.chain}
	e.MCP = call

	hasMessage, err := expectsMessage(e)
	method, _ := e.Request.Fields.Only(mcp.MethodHeader)
	name, _ := e.Request.Fields.Only(mcp.NameHeader)
	call.message = mcp.Message{Method: string(method), ID: []byte("1")}
	if strings.HasPrefix(call.message.Method, mcp.NotificationPrefix) {
		call.message.ID = nil
	}

	isFree := len(method) > 0 && call.message.IsFree()
	isOtherMethod := len(method) > 0 && string(method) != mcp.CallTool
	switch sealed, _ := err.(*apierror.Sealed); {
	case sealed != nil:
		return reject(sealed, "the request could carry messages that the gateway wouldn't read")
	case !hasMessage || isFree:
		return pass("handshakes, lists, notifications, following a task, GET and DELETE count against no quota or concurrency limit")
	case len(name) == 0 || isOtherMethod:
		call.Next = m.other.chain
		return unknown("the body decides; the tools are " + m.describe() + "; to explain a call, add the header Mcp-Name: TOOL")
	}

	call.message.Method = mcp.CallTool
	call.Tool = string(name)
	b, err := m.branchOf(e, call)
	switch err {
	case apierror.ToolNotAllowed:
		return reject(apierror.ToolNotAllowed, fmt.Sprintf("no entry admits the tool %q; the tools are %s", name, m.describe()))
	case apierror.ScopeMissing:
		scopes := m.from.Tools[m.from.Find(call.Tool)].Scopes
		return reject(apierror.ScopeMissing, "the token lacks some of the tool's scopes: "+strings.Join(scopes, " and "))
	case apierror.KeyScopeMissing:
		return reject(apierror.KeyScopeMissing, e.Cause.Error())
	}
	call.Next = b.chain
	return pass(fmt.Sprintf("the tool %q counts as %s", name, b.id))
}

// describe lists the tool entries with their settings.
func (m *mcpStep) describe() string {
	var all []string
	for i := range m.from.Tools {
		t := &m.from.Tools[i]
		var settings []string
		switch {
		case t.Closed:
			settings = append(settings, "not served")
		case t.Free:
			settings = append(settings, "cost 0")
		case t.UsageCost != nil:
			settings = append(settings, fmt.Sprint("cost ", t.UsageCost.Units))
		}
		if t.Scopes != nil {
			settings = append(settings, "scopes "+strings.Join(t.Scopes, " and "))
		}
		if t.UsageQuota != nil {
			for _, limit := range t.UsageQuota.Limits {
				settings = append(settings, config.SpellLimit(new(limit.QuotaLimit("", "")), limit.Max))
			}
		}

		all = append(all, t.Name)
		if settings != nil {
			all[i] += " (" + strings.Join(settings, "; ") + ")"
		}
	}

	slices.Sort(all)
	return strings.Join(all, ", ")
}

// ExplainMCP describes the steps that the mcp step has chosen. It adjusts the status of the rejection among them or in
// before, which holds the findings so far, if the client would get it as a JSON-RPC response.
func (e *Exchange) ExplainMCP(before []Finding) []Finding {
	if e.MCP == nil {
		return before
	}
	if !before[len(before)-1].Ends() {
		before = append(before, e.MCP.Next.Explain(e)...)
	}

	for i := range before {
		if r := before[i].Response; r != nil && e.MCP.message.ID != nil && staysInBand(r.ResultCode) {
			r.Status = http.StatusOK
			r.Headers = nil // the message replaces Retry-After
		}
	}
	return before
}

var errMCPMethod = apierror.Malformed("an MCP server takes messages only with POST")

// expectsMessage reports whether the request is a POST. It rejects any other request that could carry a message.
func expectsMessage(e *Exchange) (bool, error) {
	if len(e.Request.Upgrade) > 0 {
		return false, errStreamingCall
	}

	switch e.Request.Method {
	case http.MethodPost:
		return true, nil
	case http.MethodGet, http.MethodDelete, http.MethodHead, http.MethodOptions:
		if e.Request.Length == 0 {
			return false, nil
		}
		// A body of unknown length may turn out to be empty.
		if pieces, err := e.holdAll(); err != nil || len(bytes.Join(pieces, nil)) == 0 {
			return false, err
		}
	}
	return false, errMCPMethod
}

// readMessage reads the request body and checks the headers against it. After a header mismatch, it also returns the
// message.
func readMessage(e *Exchange) (m mcp.Message, err error) {
	body, err := e.readJSON(mcp.Spec)
	if err != nil {
		return m, err
	}
	return mcp.Parse(body, e.Request.Fields)
}
