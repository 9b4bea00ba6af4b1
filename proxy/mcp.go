package proxy

import (
	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/store/config"
)

// addTools appends the IDs of the API's tool entries to its endpoint IDs, so that each entry gets its own series.
// Clients cannot add series, because a pattern counts all of its tools together.
func (a *liveAPI) addTools(endpoints []config.Endpoint) {
	for i := range endpoints {
		e := &endpoints[i]
		for _, t := range e.Tools() {
			id := e.ToolID(&t)
			if _, known := a.tools[id]; known || t.Closed || e.Closed {
				continue
			}

			if a.tools == nil {
				a.tools = map[string]int{}
			}
			a.tools[id] = len(a.ids)
			a.ids = append(a.ids, id)
		}
	}
}

// admitMCP continues with the steps that the MCP step has chosen, unless that step has returned an error.
func (e *exchange) admitMCP(err error) (responded bool, _ error) {
	if i, ok := e.api.tools[e.MCP.EntryID]; ok {
		e.endpoint = e.api.ids[i]
		e.series = e.api.series[i]
	}
	if err != nil {
		return false, err
	}
	e.chain = e.MCP.Next
	return e.chain.Admit(&e.Exchange)
}

var jsonType = []byte("application/json")

// rejectMCP reports an error as a JSON-RPC response, and returns false if it must remain an HTTP error.
func (e *exchange) rejectMCP(rejection *apierror.Sealed) bool {
	status, body := e.MCPRejection(rejection)
	if body == nil {
		return false
	}

	e.Response.Make(status, body)
	e.Response.Add(contentType, jsonType)
	e.Rejected = true
	e.errorStatus = rejection.Status
	return true
}

// tool returns the name of the MCP tool that the request calls, if any.
func (e *exchange) tool() string {
	if e.MCP == nil {
		return ""
	}
	return e.MCP.Tool
}
