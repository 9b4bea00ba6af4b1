package plugin

import (
	"cmp"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/proxy/plugin/jsonstrict"
	"github.com/tollgate/tollgate/store/config"
)

// mcp is the last step of an MCP endpoint's chain. It follows authentication, so that strangers cannot make the gateway
// hold bodies. It reads the message and chooses a second chain with the remaining steps, because the quotas and the
// cost depend on the tool.
type mcp struct {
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
func (d *API) mcpChain(e *config.Endpoint) (*Chain, error) {
	var failed error
	split := slotOf(config.PluginJWT) + 1
	// branch takes the endpoint as the quotas should see it, and as the other steps should.
	branch := func(counted, rest *config.Endpoint) (b mcpBranch) {
		var err error
		b.chain, err = d.chainOf(split, len(order), func(slot int) *config.Endpoint {
			if order[slot].plugins[0] == config.PluginUsageQuota {
				return counted
			}
			return rest
		})
		failed = cmp.Or(failed, err)
		if err == nil {
			b.chain.refundUnfinished(d.env, counted.Plugins.UsageCost)
		}
		if pointers := costPointers(counted.Plugins.UsageCost); pointers != nil {
			b.costFields = jsonstrict.NewSpec(pointers...)
		}
		return b
	}
	plain := *e
	plain.Plugins.MCP = nil
	free := plain
	free.Free, free.Plugins.UsageCost = true, nil
	m := &mcp{from: e.Plugins.MCP, quota: d.env.Quota, other: branch(&plain, &plain), free: branch(&free, &free)}
	m.tools = make([]mcpBranch, len(m.from.Tools))
	// Limits with beforeAuth count every message as one unit, since its content is not known yet.
	head := *e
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
		b := branch(e.ForTool(t), &priced)
		b.id, b.scopes = e.ToolID(t), d.newToolScopes(e, t)
		m.tools[i] = b
	}
	ch, err := d.chainOf(1, split, func(int) *config.Endpoint { return &head })
	if err = cmp.Or(err, failed); err != nil {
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
		ch.steps, ch.returners, ch.slots = slices.Delete(ch.steps, i, i+1), slices.Delete(ch.returners, i, i+1), slices.Delete(ch.slots, i, i+1)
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

func (s quietStreams) Serve(c *Exchange) (responded bool, err error) {
	responded, err = s.Step.Serve(c)
	listens := c.Request.Method == http.MethodGet || c.MCP.message.method == listen
	if a := &c.Response; err == nil && listens && a.Coming != nil && isEvents(a.Fields) {
		a.Coming.AllowSilence()
	}
	return responded, err
}

func (m *mcp) maxBody() int64 { return defaultMCPBody }

// MCPCall is the state of a request to an MCP endpoint that has passed authentication.
type MCPCall struct {
	// Next holds the remaining steps, once the mcp step has passed.
	Next *Chain
	// Tool is the name of the tool that the client called, and EntryID identifies the entry that admits it. Either may
	// be empty.
	Tool, EntryID string

	message mcpMessage
	quota   Quota
	// full describes the concurrency limit that rejected the request, if any.
	full string
}

func (m *mcp) Serve(c *Exchange) (responded bool, err error) {
	c.MCP = &MCPCall{quota: m.quota}
	if err = m.decide(c, c.MCP); err != nil {
		c.By = config.PluginMCP
	}
	return false, err
}

func (m *mcp) decide(c *Exchange, call *MCPCall) (err error) {
	hasMessage, err := expectsMessage(c)
	if err != nil || !hasMessage {
		call.Next = m.free.chain
		return err
	}
	if call.message, err = readMessage(c); err != nil {
		return err
	}
	b := &m.other
	switch msg := &call.message; {
	case msg.isFree():
		b = &m.free
	case msg.method == callTool:
		call.Tool = msg.tool
		if b, err = m.branchOf(c, call); err != nil {
			return err
		}
	}
	if b.costFields != nil {
		pieces, _ := c.holdAll() // readMessage has succeeded
		if _, err := b.costFields.Read(pieces); err != nil {
			return apierror.Malformed(err.Error())
		}
	}
	call.Next = b.chain
	return nil
}

// branchOf returns the branch for call.Tool, or the error for a client that may not use it.
func (m *mcp) branchOf(c *Exchange, call *MCPCall) (*mcpBranch, error) {
	i := m.from.Find(call.Tool)
	if i < 0 {
		return nil, apierror.ToolNotAllowed
	}
	b := &m.tools[i]
	call.EntryID = b.id
	return b, b.scopes.check(c)
}

// Explain implements Step. A hypothetical request has no body, so its Mcp-Method and Mcp-Name headers stand for the
// message.
func (m *mcp) Explain(c *Exchange) Finding {
	call := &MCPCall{Next: m.free.chain}
	c.MCP = call
	hasMessage, err := expectsMessage(c)
	method, _ := c.Request.Fields.Only(mcpMethodHeader)
	name, _ := c.Request.Fields.Only(mcpNameHeader)
	call.message = mcpMessage{method: string(method), id: []byte("1")}
	if strings.HasPrefix(call.message.method, notificationPrefix) {
		call.message.id = nil
	}
	switch sealed, _ := err.(*apierror.Sealed); {
	case sealed != nil:
		return reject(sealed, "the request could carry messages that the gateway wouldn't read")
	case !hasMessage || len(method) > 0 && call.message.isFree():
		return pass("handshakes, lists, notifications, following a task, GET and DELETE count against no quota or concurrency limit")
	case len(name) == 0 || len(method) > 0 && string(method) != callTool:
		call.Next = m.other.chain
		return unknown("the body decides; the tools are " + m.describe() + "; to explain a call, add the header Mcp-Name: TOOL")
	}
	call.message.method, call.Tool = callTool, string(name)
	b, err := m.branchOf(c, call)
	switch err {
	case apierror.ToolNotAllowed:
		return reject(apierror.ToolNotAllowed, fmt.Sprintf("no entry admits the tool %q; the tools are %s", name, m.describe()))
	case apierror.ScopeMissing:
		return reject(apierror.ScopeMissing, "the token lacks some of the tool's scopes: "+strings.Join(m.from.Tools[m.from.Find(call.Tool)].Scopes, " and "))
	case apierror.KeyScopeMissing:
		return reject(apierror.KeyScopeMissing, c.Cause.Error())
	}
	call.Next = b.chain
	return pass(fmt.Sprintf("the tool %q counts as %s", name, b.id))
}

// describe lists the tool entries with their settings.
func (m *mcp) describe() string {
	var all []string
	for i := range m.from.Tools {
		t := &m.from.Tools[i]
		var said []string
		switch {
		case t.Closed:
			said = append(said, "not served")
		case t.Free:
			said = append(said, "cost 0")
		case t.UsageCost != nil:
			said = append(said, fmt.Sprint("cost ", t.UsageCost.Units))
		}
		if t.Scopes != nil {
			said = append(said, "scopes "+strings.Join(t.Scopes, " and "))
		}
		if t.UsageQuota != nil {
			for _, b := range t.UsageQuota.Limits {
				said = append(said, config.SpellLimit(new(b.QuotaLimit("", "")), b.Max))
			}
		}
		all = append(all, t.Name)
		if said != nil {
			all[i] += " (" + strings.Join(said, "; ") + ")"
		}
	}
	slices.Sort(all)
	return strings.Join(all, ", ")
}

// ExplainMCP describes the steps that the mcp step has chosen. It adjusts the status of the rejection among them or in
// before, which holds the findings so far, if the client would get it as a JSON-RPC response.
func (c *Exchange) ExplainMCP(before []Finding) []Finding {
	if c.MCP == nil {
		return before
	}
	if !before[len(before)-1].Ends() {
		before = append(before, c.MCP.Next.Explain(c)...)
	}
	for i := range before {
		if r := before[i].Response; r != nil && c.MCP.message.id != nil && staysInBand(r.ResultCode) {
			r.Status, r.Headers = http.StatusOK, nil // the message replaces Retry-After
		}
	}
	return before
}
