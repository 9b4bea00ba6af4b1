package client

import (
	"crypto/x509"
	"errors"
	"fmt"
	"net/http"
	"strings"

	"github.com/tollgate/tollgate/cmd/cli"
	"github.com/tollgate/tollgate/cmd/tollgate/internal/display"
	"github.com/tollgate/tollgate/node"
	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/store/config/overlay"
)

// RejectedError is an error response from the admin API.
type RejectedError struct {
	Response *api.Error
	// Document is the rejected spec, if known.
	Document *overlay.Document
	// missing is set if the node is too old for the request.
	missing *addition
}

// codeUnauthorized is the admin API's error code for a missing or invalid token.
const codeUnauthorized = 40100

// Error returns the message and code, followed by one line per problem.
func (e *RejectedError) Error() string {
	if e.Document.IsNative() && isFromOlderNode(e.Response.Problems) {
		return "the node runs an older release that cannot read native files; upgrade all nodes first, to 1.1.0 or later"
	}
	if e.missing != nil {
		return TooOld(e.missing.feature, e.missing.release)
	}

	message := strings.TrimPrefix(e.Response.Message, fmt.Sprintf("%d ", e.Response.Code))
	text := fmt.Sprintf("%s (%d)", cli.Cell(message), e.Response.Code)
	if e.Response.Code == codeUnauthorized {
		text += "; set a token with --token-file or " + EnvToken
	}
	return text + display.ProblemLines(display.Locate(e.Response.Problems, e.Document))
}

// HasStatus reports whether a node rejected a request with the given HTTP status.
func HasStatus(err error, status int) bool {
	rejected, ok := errors.AsType[*RejectedError](err)
	return ok && rejected.Response.Status == status
}

// WithDocument attaches a spec to a node's error, so that its problems show file names and line numbers.
func WithDocument(err error, document *overlay.Document) error {
	var rejected *RejectedError
	if errors.As(err, &rejected) {
		rejected.Document = document
	}
	return err
}

// withAdvice adds advice to common connection errors.
func withAdvice(err error) error {
	var unknown x509.UnknownAuthorityError
	var name x509.HostnameError
	switch {
	case errors.As(err, &name):
		return fmt.Errorf("%w; use --%s FILE to trust the cluster's nodes under any hostname", err, node.ClusterKeyFile)
	case errors.As(err, &unknown):
		return fmt.Errorf("%w; to trust the node, use --%s FILE with the output of `tollgate ca`, or --%s FILE",
			err, node.AdminCA, node.ClusterKeyFile)
	case strings.Contains(err.Error(), "server gave HTTP response to HTTPS client"):
		return fmt.Errorf("%w: the node does not use TLS; use http://", err)
	}
	return err
}

// explainResponse converts an error response into a message for the user.
func explainResponse(base string, err error) error {
	var e *api.Error
	switch {
	case !errors.As(err, &e):
		return err
	case e.Code != 0:
		return &RejectedError{Response: e}
	case speaksTLS(err):
		return fmt.Errorf("%s requires TLS; use https://, or omit the scheme and add --%s FILE or --%s FILE",
			base, node.AdminCA, node.ClusterKeyFile)
	}
	return fmt.Errorf("%s returned %d %s (%s), so it does not look like a Tollgate admin API; check --admin-url",
		base, e.Status, http.StatusText(e.Status), cli.Cell(e.ContentType))
}

// speaksTLS reports whether err comes from sending plain HTTP to a TLS port.
func speaksTLS(err error) bool {
	var e *api.Error
	return errors.As(err, &e) && e.Code == 0 && strings.Contains(string(e.Body), "HTTP request to an HTTPS server")
}
