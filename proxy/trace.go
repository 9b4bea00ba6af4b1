package proxy

import (
	"bytes"

	"github.com/tollgate/tollgate/proxy/header"
)

// beginTrace begins the record of the call, where calls are recorded.
func (c *exchange) beginTrace() {
	tracer := c.proxy.cfg.Tracer
	if tracer == nil {
		return
	}
	var parent, state []byte
	if traceID(c.Request.Fields) != nil {
		for i := range c.Request.Fields {
			f := &c.Request.Fields[i]
			switch {
			case !isEndToEnd(f):
			case isParent(f):
				parent = f.Value
			case state == nil:
				state = f.Value
			default: // W3C Trace Context 3.3: several are one list
				state = append(append(state[:len(state):len(state)], ','), f.Value...)
			}
		}
	}
	c.trace = tracer.Begin(c.downstream.Began(), parent, state)
	c.Trace = c.trace
}

// isEndToEnd tells whether a field belongs to a trace and goes through gateways.
func isEndToEnd(f *header.Field) bool {
	return f.Traits&header.Trace != 0 && f.Traits&header.Hop == 0
}

// isParent tells traceparent from tracestate.
func isParent(f *header.Field) bool { return len(f.Name) == len("traceparent") }

// traceID is that of the trace which a request belongs to, by its traceparent
// (W3C Trace Context 3.2); nil where there is none, or none that is valid.
func traceID(fields header.List) []byte {
	var parent []byte
	for i := range fields {
		f := &fields[i]
		if !isEndToEnd(f) || !isParent(f) {
			continue
		}
		if parent != nil {
			return nil
		}
		parent = f.Value
	}
	// version "-" trace-id "-" parent-id "-" trace-flags
	const length = 2 + 1 + 32 + 1 + 16 + 1 + 2
	switch {
	case len(parent) < length,
		len(parent) > length && (string(parent[:2]) == "00" || parent[length] != '-'),
		string(parent[:2]) == "ff",
		parent[2] != '-', parent[35] != '-', parent[52] != '-',
		!isHex(parent[:2]), !isHex(parent[53:length]):
		return nil
	}
	id, from := parent[3:35], parent[36:52]
	if !isHex(id) || !isHex(from) || len(bytes.Trim(id, "0")) == 0 || len(bytes.Trim(from, "0")) == 0 {
		return nil
	}
	return id
}

func isHex(b []byte) bool {
	for _, c := range b {
		if (c < '0' || c > '9') && (c < 'a' || c > 'f') {
			return false
		}
	}
	return true
}

// withoutQuery cuts the query off a target.
func withoutQuery(target []byte) []byte {
	path, _, _ := bytes.Cut(target, []byte{'?'})
	return path
}
