package plugin

import (
	"bytes"
	"fmt"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/proxy/header"
	"github.com/tollgate/tollgate/store/config"
)

// headers implements the HEADER plugin, which changes the headers of backend requests and of backend and mock
// responses. It leaves gateway errors alone, because docs/reference/errors.md specifies them.
type headers struct {
	// names lists the request headers to set, and lines holds them in HTTP/1.1 wire format.
	names [][]byte
	lines []byte
	// own records which of the gateway's generated headers are overridden by the configuration: X-Forwarded-*,
	// Forwarded and X-Request-Id.
	own header.Traits
	// traced is true if names includes traceparent or tracestate.
	traced bool
	// setsPlan is true if the configuration has its own value for X-Consumer-Plan.
	setsPlan bool
	// response lists the headers to set in responses.
	response [][2][]byte

	requestEdits, responseEdits []headerEdit
}

// headerEdit removes a header, or sets it depending on whether the message has it.
type headerEdit struct {
	name   []byte
	traits header.Traits
	remove bool
	// ifAbsent and ifPresent are nil if the header is left alone in that case.
	ifAbsent, ifPresent []byte
}

func newHeaderEdits(from map[string]config.HeaderEdit) (edits []headerEdit) {
	line := func(value *string) []byte {
		if value == nil {
			return nil
		}
		return append([]byte{}, header.Line(*value)...)
	}
	for _, name := range sortedNames(from) {
		if e := from[name]; e != (config.HeaderEdit{}) {
			edits = append(edits, headerEdit{[]byte(name), header.Lookup([]byte(name)), e.Remove, line(e.IfAbsent), line(e.IfPresent)})
		}
	}
	return edits
}

// value returns the value to set, or nil.
func (e *headerEdit) value(present bool) []byte {
	if present {
		return e.ifPresent
	}
	return e.ifAbsent
}

// describe says what the edit does to a "request" or "response".
func (e *headerEdit) describe(message string) string {
	name := string(e.name)
	switch {
	case e.remove:
		return "removes " + name + " from the " + message
	case e.ifPresent == nil:
		return "sets " + name + " on the " + message + " if it is absent"
	case e.ifAbsent == nil:
		return "replaces " + name + " in the " + message + " if it is present"
	}
	return "sets " + name + " on the " + message + ", to a value that depends on whether it is present"
}

func buildHeader(_ *Env, _ *config.API, e *config.Endpoint) (Step, error) {
	from := e.Plugins.Header
	if from == nil {
		return nil, nil
	}
	h := &headers{setsPlan: setsPlan(from), requestEdits: newHeaderEdits(from.RequestEdits), responseEdits: newHeaderEdits(from.ResponseEdits)}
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

// sortedNames returns the configured header names in a stable order. It omits framing and hop-by-hop headers,
// which the gateway computes, and Via, which is needed for loop detection.
func sortedNames[V any](fields map[string]V) (names []string) {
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
	if h.setsPlan {
		c.dropPlan()
	}
	u.Set = h.lines
	u.Without |= h.own
	u.Traced = h.traced
	if h.requestEdits != nil {
		h.editRequest(c)
	}
	return false, nil
}

// editRequest applies requestEdits. A header counts as present if the backend would otherwise get it, so a client
// can't suppress a default by sending the header and listing it in Connection. Spellings with underscores need no
// care, because package httpreq rejects such headers and drops such trailers.
func (h *headers) editRequest(c *Exchange) {
	u, n := &c.Upstream, c.accounting()
	n.edited = append(n.edited[:0], u.Set...)
	for i := range h.requestEdits {
		e := &h.requestEdits[i]
		if e.remove {
			u.Fields[:len(c.Request.Fields)].Mark(e.name, header.Ours) // the rest come from FORWARD_AUTH
			u.Announced.Mark(e.name, header.Ours)
		} else if value := e.value(u.Sends(e.name, e.traits)); value != nil {
			u.Override(e.name, e.traits)
			n.edited = header.AppendLine(n.edited, e.name, value)
		}
	}
	u.Set = n.edited
}

// Return implements Returner.
func (h *headers) Return(c *Exchange) {
	for _, f := range h.response {
		c.Response.Set(f[0], f[1])
	}
	for i := range h.responseEdits {
		e := &h.responseEdits[i]
		_, present := c.Response.Fields.Value(e.name)
		if e.remove {
			c.Response.Delete(e.name)
		} else if value := e.value(present); value != nil {
			c.Response.Set(e.name, value)
		}
	}
}

func (h *headers) Explain(c *Exchange) Finding {
	var say []string
	if len(h.names) > 0 {
		say = append(say, "sets "+string(bytes.Join(h.names, []byte(", ")))+" on the request")
	}
	for i := range h.requestEdits {
		say = append(say, h.requestEdits[i].describe("request"))
	}
	if len(h.response) > 0 {
		var names [][]byte
		for _, f := range h.response {
			names = append(names, f[0])
		}
		say = append(say, "sets "+string(bytes.Join(names, []byte(", ")))+" on the response")
	}
	for i := range h.responseEdits {
		say = append(say, h.responseEdits[i].describe("response"))
	}
	_, _ = h.Serve(c)
	if len(say) == 0 {
		return pass("sets nothing")
	}
	return pass(strings.Join(say, "; "))
}
