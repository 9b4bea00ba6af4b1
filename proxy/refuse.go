package proxy

import (
	"strconv"

	"github.com/valyala/fasthttp"

	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/proxy/upstream"
)

// reject writes an error over whatever the answer has been so far: a failed
// exchange leaves pieces of the backend's answer, even its status 200.
func (c *exchange) reject(e *apierror.Sealed) {
	if c.isGRPC() {
		c.rejectGRPC(e)
		return
	}
	var form *apierror.Form
	if c.domain != nil {
		form = c.domain.errors
	}
	a, status := &c.Response, form.Status(e.Code, e.Status)
	body, lasts := form.Body(c.rejection[:0], e, apierror.Occasion{RequestID: c.ID, RetryAfter: c.RetryAfter})
	if !lasts {
		c.rejection = body
	}
	a.Make(status, body)
	a.Lasting = lasts
	a.Add(contentType, form.ContentType())
	if status == fasthttp.StatusUnauthorized || e == apierror.ScopeMissing { // which says what a better token needs
		c.challenge(e)
	}
	if c.RetryAfter > 0 {
		a.Add(retryAfter, strconv.AppendInt(c.retryAfter[:0], c.RetryAfter, 10))
	}
	if e.Closes {
		c.sending.Close, c.sending.Linger = true, true
	}
	c.Rejected = true
}

// challenge says how the client can authenticate. An error that has become a 401 only
// for this domain is of no plugin that could say so: all of them do.
func (c *exchange) challenge(e *apierror.Sealed) {
	if e.Status == fasthttp.StatusUnauthorized || e == apierror.ScopeMissing {
		c.Response.Add(wwwAuthenticate, c.Challenge)
		return
	}
	for _, value := range c.domain.plugins.Challenges() {
		c.Response.Add(wwwAuthenticate, value)
	}
}

// explained is the status that clients of the domain get, in place of the usual one.
func (c *exchange) explained(e Explanation) Explanation {
	if a := e.Response; c.domain != nil && a != nil && a.ResultCode != 0 {
		a.Status = c.domain.errors.Status(a.ResultCode, a.Status)
	}
	return e
}

var (
	retryAfter      = []byte("Retry-After")
	wwwAuthenticate = []byte("WWW-Authenticate")
)

// statusLeft is what logs and metrics say of a call whose client has left before
// there was an answer. Nobody gets it.
const statusLeft = 499

// unlessLeft ends a call whose client has left, which is no refusal.
func (c *exchange) unlessLeft(err error) error {
	if err != upstream.ErrLeft {
		return err
	}
	c.By, c.responded = "", true
	c.Response.Make(statusLeft, nil)
	c.sending.Close = true
	return nil
}
