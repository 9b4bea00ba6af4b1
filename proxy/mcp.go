package proxy

import (
	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/store/config"
)

// addTools appends the IDs of the API's tool entries to its endpoint IDs, so that each entry gets its own series.
// Clients cannot add series, because a pattern counts all of its tools together.
func (d *liveAPI) addTools(endpoints []config.Endpoint) {
	for i := range endpoints {
		e := &endpoints[i]
		for _, t := range e.Tools() {
			id := e.ToolID(&t)
			if _, known := d.tools[id]; known || t.Closed || e.Closed {
				continue
			}
			if d.tools == nil {
				d.tools = map[string]int{}
			}
			d.tools[id], d.ids = len(d.ids), append(d.ids, id)
		}
	}
}

// admitMCP continues with the steps that the MCP step has chosen, unless that step has returned an error.
func (c *exchange) admitMCP(err error) (responded bool, _ error) {
	if i, ok := c.api.tools[c.MCP.EntryID]; ok {
		c.endpoint, c.series = c.api.ids[i], c.api.series[i]
	}
	if err != nil {
		return false, err
	}
	c.chain = c.MCP.Next
	return c.chain.Admit(&c.Exchange)
}

var jsonType = []byte("application/json")

// rejectMCP reports an error as a JSON-RPC response, and returns false if it must remain an HTTP error.
func (c *exchange) rejectMCP(e *apierror.Sealed) bool {
	status, body := c.MCPRejection(e)
	if body == nil {
		return false
	}
	c.Response.Make(status, body)
	c.Response.Add(contentType, jsonType)
	c.Rejected, c.errorStatus = true, e.Status
	return true
}

// tool returns the name of the MCP tool that the request calls, if any.
func (c *exchange) tool() string {
	if c.MCP == nil {
		return ""
	}
	return c.MCP.Tool
}
