package plugin

import (
	"bytes"
	"fmt"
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
	// overridden records which of the gateway's generated headers are overridden by the configuration: X-Forwarded-*,
	// Forwarded and X-Request-Id.
	overridden header.Traits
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

	for _, name := range header.SettableNames(from) {
		if e := from[name]; e != (config.HeaderEdit{}) {
			edits = append(edits, headerEdit{
				name:      []byte(name),
				traits:    header.Lookup([]byte(name)),
				remove:    e.Remove,
				ifAbsent:  line(e.IfAbsent),
				ifPresent: line(e.IfPresent),
			})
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

func buildHeader(_ *Env, _ *config.API, endpoint *config.Endpoint) (Step, error) {
	from := endpoint.Plugins.Header
	if from == nil {
		return nil, nil
	}

	h := &headers{
		setsPlan:      setsPlan(from),
		requestEdits:  newHeaderEdits(from.RequestEdits),
		responseEdits: newHeaderEdits(from.ResponseEdits),
	}

	for _, name := range header.SettableNames(from.RequestHeaders) {
		value := from.RequestHeaders[name]
		if !header.IsToken([]byte(name)) || strings.ContainsAny(value, "\r\n\x00") {
			return nil, fmt.Errorf("requestHeaders: %q is not a header", name)
		}
		h.names = append(h.names, []byte(name))
		h.lines = header.AppendLine(h.lines, []byte(name), []byte(value))

		traits := header.Lookup([]byte(name))
		h.traced = h.traced || traits&header.Trace != 0
		h.overridden |= traits & (header.Provenance | header.RequestID)
	}

	for _, name := range header.SettableNames(from.ResponseHeaders) {
		if !header.IsToken([]byte(name)) {
			return nil, fmt.Errorf("responseHeaders: %q is not a header", name)
		}
		h.response = append(h.response, [2][]byte{[]byte(name), header.Line(from.ResponseHeaders[name])})
	}
	return h, nil
}

func (h *headers) Serve(e *Exchange) (responded bool, err error) {
	u := &e.Upstream
	for _, name := range h.names {
		u.Hide(name, header.Replaced)
	}
	if h.setsPlan {
		e.dropPlan()
	}

	u.Set = h.lines
	u.Without |= h.overridden
	u.Traced = h.traced
	if h.requestEdits != nil {
		h.editRequest(e)
	}
	return false, nil
}

// editRequest applies requestEdits. A header counts as present if the backend would otherwise get it, so a client
// can't suppress a default by sending the header and listing it in Connection. Spellings with underscores need no
// care, because package httpreq rejects such headers and drops such trailers.
func (h *headers) editRequest(e *Exchange) {
	u := &e.Upstream
	buf := e.buffers()
	buf.edited = append(buf.edited[:0], u.Set...)
	for i := range h.requestEdits {
		edit := &h.requestEdits[i]
		if edit.remove {
			u.Fields[:len(e.Request.Fields)].Mark(edit.name, header.Ours) // the rest come from FORWARD_AUTH
			u.Announced.Mark(edit.name, header.Ours)
		} else if value := edit.value(u.Sends(edit.name, edit.traits)); value != nil {
			u.Override(edit.name, edit.traits)
			buf.edited = header.AppendLine(buf.edited, edit.name, value)
		}
	}
	u.Set = buf.edited
}

// Return implements Returner.
func (h *headers) Return(e *Exchange) {
	for _, f := range h.response {
		e.Response.Set(f[0], f[1])
	}

	for i := range h.responseEdits {
		edit := &h.responseEdits[i]
		_, present := e.Response.Fields.Value(edit.name)
		if edit.remove {
			e.Response.Delete(edit.name)
		} else if value := edit.value(present); value != nil {
			e.Response.Set(edit.name, value)
		}
	}
}

func (h *headers) Explain(e *Exchange) Finding {
	var parts []string
	if len(h.names) > 0 {
		parts = append(parts, "sets "+string(bytes.Join(h.names, []byte(", ")))+" on the request")
	}
	for i := range h.requestEdits {
		parts = append(parts, h.requestEdits[i].describe("request"))
	}

	if len(h.response) > 0 {
		var names [][]byte
		for _, f := range h.response {
			names = append(names, f[0])
		}
		parts = append(parts, "sets "+string(bytes.Join(names, []byte(", ")))+" on the response")
	}
	for i := range h.responseEdits {
		parts = append(parts, h.responseEdits[i].describe("response"))
	}

	_, _ = h.Serve(e)
	if len(parts) == 0 {
		return pass("sets nothing")
	}
	return pass(strings.Join(parts, "; "))
}
