package plugin

import (
	"bytes"
	"fmt"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/proxy/header"
	"github.com/tollgate/tollgate/store/catalog"
)

// headers is the plugin HEADER. It sets headers in the request to the backend, and in the
// responses of the backend and MOCK. It does not change errors of the gateway, which
// docs/errors.md describes.
type headers struct {
	// names are the headers to set in the request. lines has these headers with their values, in
	// the format of HTTP/1.1.
	names [][]byte
	lines []byte
	// own has the rules of the headers in names that the gateway would set itself: X-Forwarded-*,
	// Forwarded and X-Request-Id. The configured values replace those of the gateway.
	own header.Traits
	// traced is true if names includes traceparent or tracestate.
	traced bool
	// response lists the headers to set in responses.
	response [][2][]byte
}

func buildHeader(_ *Env, _ *catalog.Domain, e *catalog.Endpoint) (Step, error) {
	from := e.Plugins.Header
	if from == nil {
		return nil, nil
	}
	h := &headers{}
	for _, name := range sortedNames(from.RequestHeaders) {
		value := from.RequestHeaders[name]
		if !header.IsToken([]byte(name)) || strings.ContainsAny(value, "\r\n\x00") {
			return nil, fmt.Errorf("requestHeaders: %q is not a header", name)
		}
		h.names = append(h.names, []byte(name))
		h.lines = header.AppendLine(h.lines, []byte(name), []byte(value))
		h.traced = h.traced || header.Lookup([]byte(name))&header.Trace != 0
		h.own |= header.Lookup([]byte(name)) & (header.Provenance | header.RequestID)
	}
	for _, name := range sortedNames(from.ResponseHeaders) {
		if !header.IsToken([]byte(name)) {
			return nil, fmt.Errorf("responseHeaders: %q is not a header", name)
		}
		h.response = append(h.response, [2][]byte{[]byte(name), header.Line(from.ResponseHeaders[name])})
	}
	return h, nil
}

// sortedNames returns the headers that the configuration may set, sorted because the order of a
// map is random. It leaves out headers that frame the message or belong to the connection,
// because the gateway computes them. It also leaves out Via, which detects loops.
func sortedNames(fields map[string]string) (names []string) {
	for name := range fields {
		if header.Lookup([]byte(name))&(header.Hop|header.ContentLength|header.Host|header.Via) == 0 {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

func (h *headers) Serve(c *Exchange) (responded bool, err error) {
	u := &c.Upstream
	for _, name := range h.names {
		u.Hide(name, header.Replaced)
	}
	u.Set = h.lines
	u.Without |= h.own
	u.Traced = h.traced
	return false, nil
}

// Return implements Returner.
func (h *headers) Return(c *Exchange) {
	for _, f := range h.response {
		c.Response.Set(f[0], f[1])
	}
}

func (h *headers) Explain(c *Exchange) Finding {
	var say []string
	if len(h.names) > 0 {
		say = append(say, "sets "+string(bytes.Join(h.names, []byte(", ")))+" of the request")
	}
	if len(h.response) > 0 {
		var names [][]byte
		for _, f := range h.response {
			names = append(names, f[0])
		}
		say = append(say, "sets "+string(bytes.Join(names, []byte(", ")))+" of the answer")
	}
	_, _ = h.Serve(c)
	if len(say) == 0 {
		return pass("sets nothing")
	}
	return pass(strings.Join(say, "; "))
}
