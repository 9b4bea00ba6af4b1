package proxy

import (
	"bytes"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"time"

	"github.com/valyala/fasthttp"

	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/proxy/header"
	"github.com/tollgate/tollgate/proxy/internal/revocation"
	"github.com/tollgate/tollgate/proxy/upstream"
	"github.com/tollgate/tollgate/store/config"
)

// reject replaces the response with an error. It overwrites whatever a failed request has left of the backend's
// response, which may include a 200 status.
func (c *exchange) reject(e *apierror.Sealed) {
	if c.isGRPC() {
		c.rejectGRPC(e)
		return
	}
	if c.MCP != nil && c.rejectMCP(e) {
		return
	}
	var form *apierror.Form
	if c.api != nil {
		form = c.api.errors
	}
	e, hopeless := c.LLM.Explained(e)
	a, status := &c.Response, form.Status(e.Code, e.Status)
	if c.api != nil && c.api.speaksLLM() {
		a.Make(status, c.LLMError(e, status))
		a.Add(contentType, jsonType)
	} else {
		about := apierror.Occasion{RequestID: c.ID, RetryAfter: c.RetryAfter, IsNative: c.api != nil && c.api.from.IsNative}
		if limit, isPublic := c.Exceeded(); isPublic {
			about.Limit = limit
		}
		body, lasts := form.Body(c.rejection[:0], e, about)
		if !lasts {
			c.rejection = body
		}
		a.Make(status, body)
		a.Lasting = lasts
		a.Add(contentType, form.ContentType())
	}
	if status == fasthttp.StatusUnauthorized || e == apierror.ScopeMissing { // the challenge names the required scopes
		c.challenge(e)
	}
	if c.RetryAfter > 0 {
		a.Add(retryAfter, strconv.AppendInt(c.retryAfter[:0], c.RetryAfter, 10))
	}
	if hopeless || c.RetryAfter > longestRetry && c.api != nil && c.api.from.IsNative {
		a.Add(shouldRetry, no)
	}
	if e.Closes {
		c.sending.Close, c.sending.Linger = true, true
	}
	c.Rejected = true
}

// speaksLLM reports whether the API's errors have the shapes of LLM providers, which a body template or the TOAST format overrides.
func (d *liveAPI) speaksLLM() bool {
	p := &d.from.Plugins
	return p.LLM != nil && p.Errors != nil && p.Errors.Format == config.ErrorsProblem
}

// challenge adds the WWW-Authenticate header. If the API's error settings turned some other error into a 401,
// no plugin has supplied a challenge, so the challenges of all plugins are sent.
func (c *exchange) challenge(e *apierror.Sealed) {
	if e.Status == fasthttp.StatusUnauthorized || e == apierror.ScopeMissing {
		c.Response.Add(wwwAuthenticate, c.Challenge)
		return
	}
	for _, value := range c.api.plugins.Challenges() {
		c.Response.Add(wwwAuthenticate, value)
	}
}

// explained applies the API's status overrides to an explanation.
func (c *exchange) explained(e Explanation) Explanation {
	if a := e.Response; c.api != nil && a != nil && a.ResultCode != 0 && a.Status != http.StatusOK {
		a.Status = c.api.errors.Status(a.ResultCode, a.Status)
	}
	return e
}

var (
	retryAfter      = []byte("Retry-After")
	wwwAuthenticate = []byte("WWW-Authenticate")
	shouldRetry, no = []byte("X-Should-Retry"), []byte("false")
)

// longestRetry is the longest Retry-After, in seconds, for which the SDKs of OpenAI and Anthropic should retry. Some would
// otherwise sleep until the end of the month.
const longestRetry = 60

// statusLeft is recorded in logs and metrics when the client disconnects before the response. No client
// receives it.
const statusLeft = 499

// unlessLeft turns a client disconnect into statusLeft, so that it doesn't count as a rejection.
func (c *exchange) unlessLeft(err error) error {
	if err != upstream.ErrLeft {
		return err
	}
	c.By, c.responded, c.clientLeft = "", true, true
	c.Response.Make(statusLeft, nil)
	c.sending.Close = true
	return nil
}

// Headers of gRPC over HTTP/2 (see github.com/grpc/grpc), in which each call is a POST that returns its status
// in trailers.

var (
	grpcType    = []byte("application/grpc")
	grpcTimeout = []byte("Grpc-Timeout")
	grpcStatus  = []byte("Grpc-Status")
	grpcMessage = []byte("Grpc-Message")
)

// isGRPC reports whether the request is a gRPC call, judging by its content type, which may name a codec.
// gRPC-Web is treated as ordinary HTTP.
func (c *exchange) isGRPC() bool {
	if !c.downstream.Peer().HTTP2 {
		return false
	}
	value, _ := c.Request.Fields.First(header.ContentType)
	if len(value) < len(grpcType) || !bytes.EqualFold(value[:len(grpcType)], grpcType) {
		return false
	}
	rest := value[len(grpcType):]
	return len(rest) == 0 || rest[0] == '+' || rest[0] == ';' || rest[0] == ' '
}

// prepareGRPC takes a gRPC call's timeout from its grpc-timeout header.
func (c *exchange) prepareGRPC() {
	if !c.isGRPC() {
		return
	}
	c.Upstream.ResponseTimeout = upstream.Forever
	if value, ok := c.Request.Fields.Value(grpcTimeout); ok {
		c.Upstream.Timeout = readGRPCTimeout(value)
	}
}

// readGRPCTimeout parses up to eight digits and a unit. It returns 0 for invalid input.
func readGRPCTimeout(value []byte) time.Duration {
	if len(value) < 2 || len(value) > 9 {
		return 0
	}
	n, err := strconv.ParseUint(string(value[:len(value)-1]), 10, 32)
	unit := map[byte]time.Duration{'H': time.Hour, 'M': time.Minute, 'S': time.Second, 'm': time.Millisecond, 'u': time.Microsecond, 'n': 1}[value[len(value)-1]]
	if err != nil {
		return 0
	}
	return min(time.Duration(n), upstream.Forever/max(unit, 1)) * unit
}

// rejectGRPC reports an error as a gRPC status, because gRPC clients ignore error bodies.
func (c *exchange) rejectGRPC(e *apierror.Sealed) {
	a := &c.Response
	a.Make(http.StatusOK, nil)
	a.Add(contentType, grpcType)
	a.Add(grpcStatus, strconv.AppendInt(nil, int64(grpcCode(e)), 10))
	a.Add(grpcMessage, escapeGRPC(e.Error()))
	if e.Closes {
		c.sending.Close, c.sending.Linger = true, true
	}
	c.Rejected = true
}

// endGRPC returns the trailers for a backend failure or a revocation in mid-response, and nil for any other error.
// Clients retry calls that end with status 14 (UNAVAILABLE).
func endGRPC(err error) header.List {
	e := apierror.Unreachable
	revoked, isRevoked := errors.AsType[*revocation.Error](err)
	switch failed, isFailure := err.(*upstream.Error); {
	case isRevoked:
		e = revoked.Rejection
	case !isFailure:
		return nil
	case failed.Reason == upstream.Timeout:
		e = apierror.TimedOut
	}
	return header.List{
		{Name: grpcStatus, Value: strconv.AppendInt(nil, int64(grpcCode(e)), 10)},
		{Name: grpcMessage, Value: escapeGRPC(e.Error())},
	}
}

// grpcCode maps a gateway error to a gRPC status code.
func grpcCode(e *apierror.Sealed) int {
	const invalidArgument, deadlineExceeded, permissionDenied, resourceExhausted, unimplemented, internal, unavailable, unauthenticated = 3, 4, 7, 8, 12, 13, 14, 16
	if e.Code == apierror.QuotaExceeded.Code {
		return resourceExhausted
	}
	if e.Code == apierror.InvalidRequest {
		return invalidArgument
	}
	switch e.Status {
	case http.StatusUnauthorized:
		return unauthenticated
	case http.StatusForbidden:
		return permissionDenied
	case http.StatusNotFound, http.StatusNotImplemented:
		return unimplemented
	case http.StatusPaymentRequired, http.StatusRequestEntityTooLarge, http.StatusTooManyRequests:
		return resourceExhausted
	case http.StatusRequestTimeout, http.StatusGatewayTimeout:
		return deadlineExceeded
	case http.StatusBadGateway, http.StatusServiceUnavailable:
		return unavailable
	}
	return internal
}

// escapeGRPC percent-encodes a message for the grpc-message header.
func escapeGRPC(message string) (escaped []byte) {
	for _, b := range []byte(message) {
		if b < ' ' || b >= 0x7f || b == '%' {
			escaped = fmt.Appendf(escaped, "%%%02X", b)
		} else {
			escaped = append(escaped, b)
		}
	}
	return escaped
}
