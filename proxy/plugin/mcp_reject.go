package plugin

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/proxy/plugin/mcp"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/quota"
)

// MCP clients ignore the body of an HTTP error, and most such errors end their connection. This file turns rejections
// into JSON-RPC responses instead.

// staysInBand reports whether an error is sent as a JSON-RPC response with HTTP 200. Errors about credentials are not,
// because their status starts a login, and neither are failures of a backend.
func staysInBand(code int) bool {
	return code == apierror.InvalidRequest || isToolResult(code)
}

// isToolResult reports whether an error is one that a model should read and act on.
func isToolResult(code int) bool {
	switch code {
	case apierror.QuotaExceeded.Code, apierror.InsufficientBalance.Code, apierror.BudgetExhausted.Code,
		apierror.TooManyForAPI.Code, apierror.QuotaUndecided.Code, apierror.ToolNotAllowed.Code:
		return true
	}
	return false
}

// MCPRejection returns the status and JSON body that replace an error response. The body is nil if the client should
// get the ordinary response. e.MCP must be set.
func (e *Exchange) MCPRejection(rejection *apierror.Sealed) (status int, body []byte) {
	m := &e.MCP.message
	switch {
	case rejection == mcp.ErrMethodHeader || rejection == mcp.ErrNameHeader:
		return rejection.Status, m.ErrorResponse(mcp.HeaderMismatchCode, rejection.Error())
	case m.ID != nil && m.Method != "" && rejection.Code == mcp.ErrToolName.Code:
		// A model may have written the malformed name or arguments, which must not end the client's connection.
		return rejection.Status, m.ErrorResponse(rejection.Code, rejection.Error())
	case m.ID == nil || !staysInBand(rejection.Code):
		return 0, nil
	case m.Method == mcp.CallTool && !m.IsTask && isToolResult(rejection.Code):
		return http.StatusOK, m.FailedToolResult(e.rejectionText(rejection))
	case m.Method == "": // the ID of a reply belongs to the server
		return 0, nil
	}
	return http.StatusOK, m.ErrorResponse(rejection.Code, e.rejectionText(rejection))
}

// rejectionText tells a model which limit it has hit, and when to retry.
func (e *Exchange) rejectionText(rejection *apierror.Sealed) string {
	var text string
	wait := time.Duration(e.RetryAfter) * time.Second
	switch rejection.Code {
	case apierror.ToolNotAllowed.Code:
		text = fmt.Sprintf("The tool %q is not available through this gateway. Do not retry", e.MCP.Tool)
	case apierror.InsufficientBalance.Code:
		text = "The prepaid balance cannot pay for this request. Retry only after it has been topped up"
	case apierror.BudgetExhausted.Code:
		text = "The API key's budget cannot pay for this request, and it never renews. Do not retry"
	case apierror.QuotaUndecided.Code:
		text = "The gateway cannot check its limits right now. Retry in a few seconds"
	case apierror.TooManyForAPI.Code:
		text = fmt.Sprintf("%s concurrency limit (%s) is reached. Retry when another request has finished, or in %v",
			e.limitOwner("route's"), e.MCP.full, wait)
	case apierror.QuotaExceeded.Code:
		if e.Cause == errExceedsBurst {
			text = fmt.Sprintf("%s limit has a burst below the cost of this request. Do not retry", e.limitOwner("tool's"))
			break
		}
		text = fmt.Sprintf("%s limit%s is reached. Retry in %v, at %s",
			e.limitOwner("tool's"), e.exceededLimits(), wait, time.Now().Add(wait).UTC().Format(time.RFC3339))
	default:
		return rejection.Error()
	}

	return fmt.Sprintf("%s (error %d).", text, rejection.Code)
}

// limitOwner begins a sentence about the rejecting limit, given the word for the narrowest scope.
func (e *Exchange) limitOwner(narrowest string) string {
	switch e.LimitScope {
	case quota.ScopeEndpoint:
		return "The " + narrowest
	case quota.ScopeProduct:
		return "The product's"
	}
	return "The API's"
}

// exceededLimits describes the limit that rejected the request, in parentheses. A verdict only has its scope, so this
// narrows that scope's limits down by what the node knows about their counters, and lists those that remain.
func (e *Exchange) exceededLimits() string {
	request := &e.accounting().request
	standings := slices.DeleteFunc(e.MCP.quota.Standings(request, nil), func(s quota.Standing) bool {
		return s.Scope != e.LimitScope || s.Name.Shadow || s.Name.Prepaid
	})

	// ruleOut drops the limits that may have room, unless that would leave none.
	ruleOut := func(hasRoom func(quota.Standing) bool) {
		if fewer := slices.DeleteFunc(slices.Clone(standings), hasRoom); len(fewer) > 0 {
			standings = fewer
		}
	}
	ruleOut(func(s quota.Standing) bool { return s.Known && s.Remaining >= uint64(request.Cost()) })
	ruleOut(func(s quota.Standing) bool { return !s.Known })
	ruleOut(func(s quota.Standing) bool { return s.Remaining > 0 })

	var limits []string
	for _, s := range standings {
		limit := quota.Limit{ResetSeconds: s.Name.ResetSeconds, Period: s.Name.Period, By: s.Name.By}
		limits = append(limits, config.SpellLimit(&limit, s.Max))
	}
	if limits == nil {
		return ""
	}
	return " (" + strings.Join(limits, "; or ") + ")"
}
