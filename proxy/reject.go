package proxy

import (
	"net/http"
	"strconv"

	"github.com/valyala/fasthttp"

	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/proxy/upstream"
	"github.com/tollgate/tollgate/store/config"
)

// reject replaces the response with an error. It overwrites whatever a failed request has left of the backend's
// response, which may include a 200 status.
func (e *exchange) reject(rejection *apierror.Sealed) {
	if e.isGRPC() {
		e.rejectGRPC(rejection)
		return
	}
	if e.MCP != nil && e.rejectMCP(rejection) {
		return
	}

	var form *apierror.Form
	if e.api != nil {
		form = e.api.errors
	}
	rejection, isPermanent := e.LLM.Explained(rejection)
	resp := &e.Response
	status := form.Status(rejection.Code, rejection.Status)
	if e.api != nil && e.api.speaksLLM() {
		resp.Make(status, e.LLMError(rejection, status))
		resp.Add(contentType, jsonType)
	} else {
		occasion := apierror.Occasion{RequestID: e.ID, RetryAfter: e.RetryAfter, IsNative: e.api != nil && e.api.source.IsNative}
		if limit, isPublic := e.Exceeded(); isPublic {
			occasion.Limit = limit
		}
		body, isStatic := form.Body(e.rejection[:0], rejection, occasion)
		if !isStatic {
			e.rejection = body
		}
		resp.Make(status, body)
		resp.Lasting = isStatic
		resp.Add(contentType, form.ContentType())
	}

	if status == fasthttp.StatusUnauthorized || rejection == apierror.ScopeMissing { // the challenge names the required scopes
		e.challenge(rejection)
	}
	if e.RetryAfter > 0 {
		resp.Add(retryAfter, strconv.AppendInt(e.retryAfter[:0], e.RetryAfter, 10))
	}
	waitIsTooLong := e.RetryAfter > longestRetry && e.api != nil && e.api.source.IsNative
	if isPermanent || waitIsTooLong {
		resp.Add(shouldRetry, no)
	}

	if rejection.Closes {
		e.sending.Close = true
		e.sending.Linger = true
	}
	e.Rejected = true
}

// speaksLLM reports whether the API's errors have the shapes of LLM providers, which a body template or the TOAST
// format overrides.
func (a *liveAPI) speaksLLM() bool {
	p := &a.source.Plugins
	return p.LLM != nil && p.Errors != nil && p.Errors.Format == config.ErrorsProblem
}

// challenge adds the WWW-Authenticate header. If the API's error settings turned some other error into a 401,
// no plugin has supplied a challenge, so the challenges of all plugins are sent.
func (e *exchange) challenge(rejection *apierror.Sealed) {
	if rejection.Status == fasthttp.StatusUnauthorized || rejection == apierror.ScopeMissing {
		e.Response.Add(wwwAuthenticate, e.Challenge)
		return
	}
	for _, value := range e.api.plugins.Challenges() {
		e.Response.Add(wwwAuthenticate, value)
	}
}

// withStatusOverrides applies the API's status overrides to an explanation.
func (e *exchange) withStatusOverrides(result Explanation) Explanation {
	if resp := result.Response; e.api != nil && resp != nil && resp.ResultCode != 0 && resp.Status != http.StatusOK {
		resp.Status = e.api.errors.Status(resp.ResultCode, resp.Status)
	}
	return result
}

var (
	retryAfter      = []byte("Retry-After")
	wwwAuthenticate = []byte("WWW-Authenticate")
	shouldRetry     = []byte("X-Should-Retry")
	no              = []byte("false")
)

// longestRetry is the longest Retry-After, in seconds, for which the SDKs of OpenAI and Anthropic should retry. Some would
// otherwise sleep until the end of the month.
const longestRetry = 60

// statusLeft is recorded in logs and metrics when the client disconnects before the response. No client
// receives it.
const statusLeft = 499

// absorbDisconnect turns a client disconnect into statusLeft, so that it doesn't count as a rejection.
func (e *exchange) absorbDisconnect(err error) error {
	if err != upstream.ErrLeft {
		return err
	}
	e.By = ""
	e.responded = true
	e.clientLeft = true
	e.Response.Make(statusLeft, nil)
	e.sending.Close = true
	return nil
}
