package api

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"

	"github.com/tollgate/tollgate/store/config"
)

// Error is an unsuccessful response.
type Error struct {
	Status int
	// Code, Message and Problems come from the error body. If the response is not in the admin API's error
	// format, Code is 0 and Message is the whole body.
	Code     int
	Message  string
	Problems []config.Problem
	// ContentType and Body are the raw response.
	ContentType string
	Body        []byte
}

// Error returns the status, the message and any problems.
func (e *Error) Error() string {
	text := fmt.Sprintf("%d %s: %s", e.Status, http.StatusText(e.Status), e.Message)
	for _, p := range e.Problems {
		text += "; " + p.Path + ": " + p.Message
	}
	return text
}

// newError parses an unsuccessful response.
func newError(r *response) *Error {
	e := &Error{Status: r.Status, ContentType: r.header.Get("Content-Type"), Body: r.Body}
	envelope, ok := readEnvelope(r.Body)
	if r.Status < 400 || !ok {
		e.Message = strings.TrimSpace(string(r.Body))
		return e
	}

	e.Code = envelope.Header.ResultCode
	e.Message = envelope.Header.ResultMessage
	e.Problems = envelope.Errors
	return e
}

// envelope is the error body described in docs/reference/errors.md.
type envelope struct {
	Header *struct {
		ResultCode    int    `json:"resultCode"`
		ResultMessage string `json:"resultMessage"`
	} `json:"header"`
	Errors []config.Problem `json:"errors"`
}

func readEnvelope(body []byte) (e envelope, ok bool) {
	err := json.Unmarshal(body, &e)
	return e, err == nil && e.Header != nil
}

// ResultCode returns the code in an error body from the admin or client port, or 0 if body has another format.
func ResultCode(body []byte) int {
	e, ok := readEnvelope(body)
	if !ok {
		return 0
	}
	return e.Header.ResultCode
}

// LostError means that a request got no response.
type LostError struct {
	// Sent is true if the node may have received all or part of the request.
	Sent bool
	Err  error
}

// Error returns the underlying error's message.
func (e *LostError) Error() string { return e.Err.Error() }

// Unwrap returns the underlying error.
func (e *LostError) Unwrap() error { return e.Err }

// withoutURL strips the method and URL from an http.Client error, since the caller knows them.
func withoutURL(err error) error {
	var outer *url.Error
	if errors.As(err, &outer) {
		return outer.Err
	}
	return err
}

// StatusOf returns the HTTP status in err, or 0 if there was no response.
func StatusOf(err error) int {
	var e *Error
	if errors.As(err, &e) {
		return e.Status
	}
	return 0
}
