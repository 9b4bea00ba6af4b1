package admin

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strconv"

	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/node/admin/describe"
	"github.com/tollgate/tollgate/node/admin/memory"
	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/store"
	"github.com/tollgate/tollgate/store/config"
)

// Log attribute keys.
const (
	keyMethod = "method"
	keyPath   = "path"
	keyRemote = "remote"
	keyStatus = "status"
	keyError  = "error"
	keyName   = "name" // the caller's name
	keyRole   = "role"

	keyAPI      = "domain"
	keyRevision = "revision"
	keyDeployed = "deployed"
)

// document is a response body that is already encoded as JSON or YAML.
type document struct {
	body []byte
	yaml bool
}

// respond writes a successful response.
func (s *server) respond(w http.ResponseWriter, r *http.Request, resource any) {
	doc, ok := resource.(document)
	body := doc.body
	if !ok {
		var buf bytes.Buffer
		enc := json.NewEncoder(&buf)
		enc.SetEscapeHTML(false)
		if err := enc.Encode(resource); err != nil {
			s.reject(w, r, fmt.Errorf("encoding the response: %w", err))
			return
		}
		body = bytes.TrimSuffix(buf.Bytes(), []byte("\n"))
	}

	s.audit(r, http.StatusOK, nil, resource)
	if doc.yaml {
		w.Header().Set("Content-Type", api.TypeYAML)
	}
	write(w, http.StatusOK, body)
}

// reject writes an error response.
func (s *server) reject(w http.ResponseWriter, r *http.Request, err error) {
	e := rejectionOf(r, err)
	if e.Status == http.StatusInternalServerError {
		s.Logger.Error("admin request failed", keyMethod, r.Method, keyPath, loggedPath(r), keyError, err)
	}

	switch e.Status {
	case http.StatusUnauthorized:
		w.Header().Set("WWW-Authenticate", `Bearer realm="tollgate admin"`)
	case http.StatusServiceUnavailable:
		w.Header().Set("Retry-After", "1")
	}

	s.audit(r, e.Status, e, nil)
	if several, ok := errors.AsType[*applyError](err); ok {
		write(w, e.Status, several.JSON())
		return
	}
	write(w, e.Status, e.JSON())
}

// audit logs every write request and every forbidden request. Authentication failures are logged separately, by
// authFailures.
func (s *server) audit(r *http.Request, status int, err error, resource any) {
	permittedRead := isReadOnly(r) && status != http.StatusForbidden
	if status == http.StatusUnauthorized || permittedRead {
		return
	}

	attrs := []any{keyMethod, r.Method, keyPath, loggedPath(r), keyRemote, r.RemoteAddr}
	if caller := callerOf(r); caller.Name != "" {
		attrs = append(attrs, keyName, caller.Name, keyRole, string(caller.Role))
	}
	attrs = append(attrs, keyStatus, status)
	if done, ok := resource.(api.Saved); ok {
		attrs = append(attrs, keyAPI, done.Key, keyRevision, done.Revision, keyDeployed, done.Deployed)
	}
	if err != nil {
		attrs = append(attrs, keyError, err)
	}
	s.Logger.Info("admin request", attrs...)
}

func write(w http.ResponseWriter, status int, body []byte) {
	h := w.Header()
	if h.Get("Content-Type") == "" {
		h.Set("Content-Type", apierror.ContentType)
	}
	h.Set("Content-Length", strconv.Itoa(len(body)))
	w.WriteHeader(status)
	_, _ = w.Write(body) // fails only if the client has disconnected
}

// isSafeMethod reports whether a method is read-only.
func isSafeMethod(method string) bool { return method == http.MethodGet || method == http.MethodHead }

// rejectionOf maps an error to the response that the client sees.
func rejectionOf(r *http.Request, err error) *apierror.Error {
	var e *apierror.Error
	var rejected *Rejection

	switch {
	case errors.As(err, &e):
		return e
	case errors.As(err, &rejected) && rejected.Conflict:
		return rejection(http.StatusConflict, "%s", rejected.Message)
	case errors.As(err, &rejected):
		return rejection(http.StatusUnprocessableEntity, "%s", rejected.Message)

	case errors.Is(err, memory.ErrBusy), errors.Is(err, store.ErrUsageIncomplete):
		return rejection(http.StatusServiceUnavailable, "%s", err.Error())
	case lacksMemory(err):
		return rejection(http.StatusRequestEntityTooLarge, "%s", err.Error())

	case errors.Is(err, ErrNotFound), errors.Is(err, ErrNoMember):
		return rejection(http.StatusNotFound, "%s", err.Error())
	case errors.Is(err, ErrPrecondition):
		return rejection(http.StatusPreconditionFailed, "%s", preconditionText(r))

	case errors.Is(err, ErrNoLeader), errors.Is(err, store.ErrNotLeader):
		return rejection(http.StatusServiceUnavailable, "%s", ErrNoLeader.Error())
	case errors.Is(err, ErrNotServing):
		return rejection(http.StatusServiceUnavailable, "%s", ErrNotServing.Error())
	case errors.Is(err, ErrUnknownOutcome):
		return unknownOutcome("leadership was lost while the change was in flight")
	case errors.Is(err, store.ErrClosed) && isReadOnly(r):
		return rejection(http.StatusServiceUnavailable, "the node is stopping")
	case errors.Is(err, store.ErrClosed):
		return unknownOutcome("the node is stopping")
	case errors.Is(err, context.DeadlineExceeded), errors.Is(err, context.Canceled):
		if isReadOnly(r) {
			return rejection(http.StatusServiceUnavailable, "the cluster did not respond in time")
		}
		return unknownOutcome("the cluster did not respond in time")
	}
	return rejection(http.StatusInternalServerError, "internal error; see the node's log for details")
}

// blameTimeout corrects the error of a request that has run out of time. The cluster reports an operation that it has
// abandoned in the same way as one that lost its leader, which would send the operator looking for an election that
// never took place.
func blameTimeout(err error) error {
	switch {
	case errors.Is(err, ErrNoLeader), errors.Is(err, store.ErrNotLeader):
		return rejection(http.StatusServiceUnavailable, "the cluster did not respond in time")
	case errors.Is(err, ErrUnknownOutcome):
		return context.DeadlineExceeded
	}
	return err
}

func unknownOutcome(why string) *apierror.Error {
	return rejection(http.StatusServiceUnavailable,
		"the outcome is unknown: %s; check whether the change was applied before you retry",
		why)
}

// rejection returns an error response whose code is the HTTP status times 100.
func rejection(status int, format string, args ...any) *apierror.Error {
	return apierror.New(status, status*100, fmt.Sprintf(format, args...))
}

// unauthorized returns HTTP 401 (error 40100) for a caller that needs a valid token.
func unauthorized(message string) *apierror.Error {
	return apierror.New(http.StatusUnauthorized, 40100, message)
}

func notFound(format string, args ...any) *apierror.Error {
	return rejection(http.StatusNotFound, format, args...)
}

// invalidInput returns an HTTP 422 error that lists validation problems.
func invalidInput(subject string, problems []config.Problem) *apierror.Error {
	count := fmt.Sprintf("%d problems", len(problems))
	if len(problems) == 1 {
		count = "1 problem"
	}
	e := rejection(http.StatusUnprocessableEntity, "%s was rejected: %s", subject, count)
	e.Details = problems
	return e
}

// invalidParam is invalidInput for a single query parameter, whose path is ?NAME.
func invalidParam(path, format string, args ...any) *apierror.Error {
	return invalidInput("the query", []config.Problem{problemf(path, format, args...)})
}

// problemf and printable abbreviate the two functions that nearly every handler's messages need.
func problemf(path, format string, args ...any) config.Problem {
	return describe.Problemf(path, format, args...)
}

func printable(s string) string { return describe.Printable(s) }
