package plugin

import (
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/quota"
)

// MCP clients ignore the body of an HTTP error, and most such errors end their connection. This file turns rejections
// into JSON-RPC responses instead.

// headerMismatchCode is the JSON-RPC error code that MCP defines for headers that don't match the body.
const headerMismatchCode = -32020

// staysInBand reports whether an error is sent as a JSON-RPC response with HTTP 200. Errors about credentials are not,
// because their status starts a login, and neither are failures of a backend.
func staysInBand(code int) bool {
	return code == apierror.InvalidRequest || isToolResult(code)
}

// isToolResult reports whether an error is one that a model should read and act on.
func isToolResult(code int) bool {
	switch code {
	case apierror.QuotaExceeded.Code, apierror.InsufficientBalance.Code, apierror.BudgetExhausted.Code, apierror.TooManyForAPI.Code,
		apierror.QuotaUndecided.Code, apierror.ToolNotAllowed.Code:
		return true
	}
	return false
}

// MCPRejection returns the status and JSON body that replace an error response. The body is nil if the client should
// get the ordinary response. c.MCP must be set.
func (c *Exchange) MCPRejection(e *apierror.Sealed) (status int, body []byte) {
	m := &c.MCP.message
	const failure = `{"jsonrpc":"2.0","id":%s,"error":{"code":%d,"message":%s}}`
	switch {
	case e == errMethodHeader || e == errNameHeader:
		id := m.id
		if id == nil {
			id = []byte("null")
		}
		return e.Status, fmt.Appendf(nil, failure, id, headerMismatchCode, quoted(e.Error()))
	case m.id != nil && m.method != "" && e.Code == errToolName.Code:
		// A model may have written the malformed name or arguments, which must not end the client's connection.
		return e.Status, fmt.Appendf(nil, failure, m.id, e.Code, quoted(e.Error()))
	case m.id == nil || !staysInBand(e.Code):
		return 0, nil
	case m.method == callTool && !m.isTask && isToolResult(e.Code):
		const result = `{"jsonrpc":"2.0","id":%s,"result":{"resultType":"complete","isError":true,"content":[{"type":"text","text":%s}]}}`
		return http.StatusOK, fmt.Appendf(nil, result, m.id, quoted(c.rejectionText(e)))
	case m.method == "": // the ID of a reply belongs to the server
		return 0, nil
	}
	return http.StatusOK, fmt.Appendf(nil, failure, m.id, e.Code, quoted(c.rejectionText(e)))
}

func quoted(text string) []byte {
	b, _ := json.Marshal(text) // a string can always be encoded
	return b
}

// rejectionText tells a model which limit it has hit, and when to retry.
func (c *Exchange) rejectionText(e *apierror.Sealed) string {
	var text string
	wait := time.Duration(c.RetryAfter) * time.Second
	switch e.Code {
	case apierror.ToolNotAllowed.Code:
		text = fmt.Sprintf("The tool %q is not available through this gateway. Do not retry", c.MCP.Tool)
	case apierror.InsufficientBalance.Code:
		text = "The prepaid balance cannot pay for this request. Retry only after it has been topped up"
	case apierror.BudgetExhausted.Code:
		text = "The API key's budget cannot pay for this request, and it never renews. Do not retry"
	case apierror.QuotaUndecided.Code:
		text = "The gateway cannot check its limits right now. Retry in a few seconds"
	case apierror.TooManyForAPI.Code:
		text = fmt.Sprintf("%s concurrency limit (%s) is reached. Retry when another request has finished, or in %v", c.limitOwner("route's"), c.MCP.full, wait)
	case apierror.QuotaExceeded.Code:
		if c.Cause == errExceedsBurst {
			text = fmt.Sprintf("%s limit has a burst below the cost of this request. Do not retry", c.limitOwner("tool's"))
			break
		}
		text = fmt.Sprintf("%s limit%s is reached. Retry in %v, at %s", c.limitOwner("tool's"), c.exceededLimits(), wait, time.Now().Add(wait).UTC().Format(time.RFC3339))
	default:
		return e.Error()
	}
	return fmt.Sprintf("%s (error %d).", text, e.Code)
}

// limitOwner begins a sentence about the rejecting limit, given the word for the narrowest level.
func (c *Exchange) limitOwner(narrowest string) string {
	switch c.LimitScope {
	case quota.ScopeEndpoint:
		return "The " + narrowest
	case quota.ScopeProduct:
		return "The product's"
	}
	return "The API's"
}

// exceededLimits describes the limit that rejected the request, in parentheses. A verdict only has its level, so this
// narrows that level's limits down by what the node knows about their counters, and lists those that remain.
func (c *Exchange) exceededLimits() string {
	request := &c.accounting().request
	standings := slices.DeleteFunc(c.MCP.quota.Standings(request, nil), func(s quota.Standing) bool {
		return s.Scope != c.LimitScope || s.Name.Shadow || s.Name.Prepaid
	})
	for _, hasRoom := range []func(quota.Standing) bool{
		func(s quota.Standing) bool { return s.Known && s.Remaining >= uint64(request.Cost()) },
		func(s quota.Standing) bool { return !s.Known },
		func(s quota.Standing) bool { return s.Remaining > 0 },
	} {
		if fewer := slices.DeleteFunc(slices.Clone(standings), hasRoom); len(fewer) > 0 {
			standings = fewer
		}
	}
	var said []string
	for _, s := range standings {
		said = append(said, config.SpellLimit(&quota.Limit{ResetSeconds: s.Name.ResetSeconds, Period: s.Name.Period, By: s.Name.By}, s.Max))
	}
	if said == nil {
		return ""
	}
	return " (" + strings.Join(said, "; or ") + ")"
}
