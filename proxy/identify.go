package proxy

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"math/rand/v2"
	"net/netip"
	"slices"
	"unsafe"

	"github.com/tollgate/tollgate/proxy/header"
	"github.com/tollgate/tollgate/proxy/httpreq"
	"github.com/tollgate/tollgate/proxy/server/subnet"
	"github.com/tollgate/tollgate/proxy/upstream"
)

// identify determines the client and counts the request against its limit. The client is the connection's peer,
// unless that is a trusted proxy that reports another address.
func (e *exchange) identify(readable bool) {
	peer := e.downstream.Peer()
	f := &e.Upstream.Forwarded
	e.Client = peer.Address
	f.Client = peer.Text
	f.Peer = peer.Text
	f.Scheme = peer.Scheme
	f.Host = e.Request.Host

	if !peer.Trusted || !readable {
		e.counted = peer.Client.Begin()
	} else {
		e.applyForwarded(f)
		e.counted = e.proxy.clients.Begin(e.Client)
	}
}

// applyForwarded applies the X-Forwarded-* headers from a trusted proxy.
func (e *exchange) applyForwarded(f *upstream.Forwarded) {
	fields := e.Request.Fields
	f.Chain = true
	if client := clientOf(fields, e.Client, e.proxy.trusted); client != e.Client {
		e.Client = client
		e.address = client.AppendTo(e.address[:0])
		f.Client = e.address
	}

	if scheme := schemeOf(fields); scheme != "" {
		f.Scheme = scheme
	}
	if host := lastElement(fields, header.ForwardedHost); httpreq.IsHost(host) {
		f.Host = host
	}
	e.prefix = appendPrefix(e.prefix[:0], fields)
	f.Prefix = e.prefix
}

// clientOf walks X-Forwarded-For backwards from peer and returns the first untrusted address. An empty or
// invalid entry stops the walk, because the proxy that wrote it did not know its client.
func clientOf(fields header.List, peer netip.Addr, trusted subnet.List) netip.Addr {
	for i := len(fields) - 1; i >= 0; i-- {
		f := &fields[i]
		if f.Traits&header.ForwardedFor == 0 {
			continue
		}
		for rest, more := f.Value, true; more; {
			if !trusted.Contains(peer) {
				return peer
			}
			var entry []byte
			rest, entry, more = cutLast(rest)
			addr, ok := parseEntry(entry)
			if !ok {
				return peer
			}
			peer = addr
		}
	}
	return peer
}

// cutLast splits the last element off a comma-separated value. more reports whether any elements remain.
func cutLast(value []byte) (rest, element []byte, more bool) {
	i := bytes.LastIndexByte(value, ',')
	if i < 0 {
		return nil, header.Trim(value), false
	}
	return value[:i], header.Trim(value[i+1:]), true
}

// parseEntry parses an X-Forwarded-For address, which may have brackets, a port or a zone.
func parseEntry(entry []byte) (netip.Addr, bool) {
	host, ok := entry, true
	first, colon := bytes.IndexByte(entry, ':'), bytes.LastIndexByte(entry, ':')
	switch {
	case len(entry) > 0 && entry[0] == '[':
		end := bytes.IndexByte(entry, ']')
		if end < 0 {
			return netip.Addr{}, false
		}
		host = entry[1:end]
		ok = isPort(entry[end+1:]) && first > 0 && first < end
	case colon >= 0 && first == colon: // an IPv4 address and a port
		host = entry[:colon]
		ok = isPort(entry[colon:]) && bytes.IndexByte(entry[:colon], '%') < 0
	}

	if zone := bytes.IndexByte(host, '%'); zone >= 0 {
		ok = ok && zone+1 < len(host) && bytes.IndexByte(host[:zone], ':') >= 0
		host = host[:zone]
	}

	// Without a zone, the parsed address does not retain the string.
	addr, err := netip.ParseAddr(unsafe.String(unsafe.SliceData(host), len(host)))
	if !ok || err != nil {
		return netip.Addr{}, false
	}
	return subnet.Plain(addr), true
}

// isPort reports whether b is empty or a colon followed by a port.
func isPort(b []byte) bool {
	if len(b) == 0 {
		return true
	}
	n := 0
	for _, digit := range b[1:] {
		if digit < '0' || digit > '9' {
			return false
		}
		n = n*10 + int(digit-'0')
		if n > 65535 {
			return false
		}
	}
	return b[0] == ':' && len(b) > 1
}

// lastElement returns the last element of a comma-separated header. This is the element that the nearest proxy
// added or passed through.
func lastElement(fields header.List, traits header.Traits) []byte {
	for i := len(fields) - 1; i >= 0; i-- {
		if fields[i].Traits&traits != 0 {
			_, element, _ := cutLast(fields[i].Value)
			return element
		}
	}
	return nil
}

// forwardedSchemes maps the values of X-Forwarded-Proto to schemes.
var forwardedSchemes = [...]struct{ name, scheme string }{
	{"https", "https"},
	{"http", "http"},
	{"wss", "https"},
	{"ws", "http"},
}

// schemeOf returns "http" or "https" according to X-Forwarded-Proto, or "" for anything else. Some proxies send
// ws or wss for WebSockets.
func schemeOf(fields header.List) string {
	scheme := lastElement(fields, header.ForwardedProto)
	for _, known := range &forwardedSchemes {
		if len(scheme) == len(known.name) && bytes.EqualFold(scheme, []byte(known.name)) {
			return known.scheme
		}
	}
	return ""
}

// appendPrefix joins the elements of X-Forwarded-Prefix, one per proxy, into a path without a trailing slash.
// It appends nothing if any element is not a valid path.
func appendPrefix(dst []byte, fields header.List) []byte {
	start := len(dst)
	for i := range fields {
		if fields[i].Traits&header.ForwardedPrefix == 0 {
			continue
		}
		element, rest, done := header.NextToken(fields[i].Value)
		for ; !done; element, rest, done = header.NextToken(rest) {
			element = bytes.TrimRight(element, "/")
			if len(element) > 0 && !httpreq.IsPath(element) {
				return dst[:start]
			}
			dst = append(dst, element...)
		}
	}
	return dst
}

// maxRequestID is the length of the longest X-Request-Id accepted from a client.
const maxRequestID = 128

var requestIDName = []byte("X-Request-Id")

// assignID uses the client's request ID if it sent exactly one valid ID, and generates one otherwise.
func (e *exchange) assignID() {
	e.ID = givenID(e.Request.Fields)
	if e.ID == nil {
		e.ID = newID(&e.freshID)
	}
}

// givenID returns the client's request ID, or nil if it is missing or unusable.
func givenID(fields header.List) (id []byte) {
	for i := range fields {
		f := &fields[i]
		if f.Traits&header.RequestID == 0 {
			continue
		}
		if id != nil || f.Traits&header.Hop != 0 || !isRequestID(f.Value) {
			return nil
		}
		id = f.Value
	}
	return id
}

// isRequestID reports whether b consists of 1 to 128 visible ASCII characters.
func isRequestID(b []byte) bool {
	for _, c := range b {
		if c <= ' ' || c >= 0x7f {
			return false
		}
	}
	return len(b) > 0 && len(b) <= maxRequestID
}

// newID writes 128 random bits to buf in hexadecimal. It uses the runtime's generator, which needs no system
// calls after startup.
func newID(buf *[2 * 16]byte) []byte {
	var b [16]byte
	binary.LittleEndian.PutUint64(b[:8], rand.Uint64())
	binary.LittleEndian.PutUint64(b[8:], rand.Uint64())
	hex.Encode(buf[:], b[:])
	return buf[:]
}

// addIDHeader adds the request ID to the response, unless a plugin has already set one.
func (e *exchange) addIDHeader() {
	if _, ok := e.Response.Fields.First(header.RequestID); !ok {
		e.Response.Fields = append(e.Response.Fields, header.Field{Name: requestIDName, Value: e.ID, Traits: header.RequestID})
	}
}

// beginTrace starts the request's span if tracing is enabled.
func (e *exchange) beginTrace() {
	tracer := e.proxy.cfg.Tracer
	if tracer == nil {
		return
	}

	var parent, state []byte
	if traceID(e.Request.Fields) != nil {
		for i := range e.Request.Fields {
			f := &e.Request.Fields[i]
			switch {
			case !isEndToEnd(f):
			case isParent(f):
				parent = f.Value
			case state == nil:
				state = f.Value
			default: // W3C Trace Context 3.3: repeated headers form one list
				state = append(slices.Clip(state), ',')
				state = append(state, f.Value...)
			}
		}
	}

	e.trace = tracer.Begin(e.downstream.Began(), parent, state)
	e.Trace = e.trace
}

// isEndToEnd reports whether f is a trace header that is not hop-by-hop.
func isEndToEnd(f *header.Field) bool {
	return f.Traits&header.Trace != 0 && f.Traits&header.Hop == 0
}

// isParent distinguishes traceparent from tracestate.
func isParent(f *header.Field) bool { return len(f.Name) == len("traceparent") }

// traceID returns the trace ID from traceparent (W3C Trace Context 3.2), or nil if the header is missing or
// invalid.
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

	id := parent[3:35]
	spanID := parent[36:52]
	if !isHex(id) || !isHex(spanID) || len(bytes.Trim(id, "0")) == 0 || len(bytes.Trim(spanID, "0")) == 0 {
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

// withoutQuery strips the query from a request target.
func withoutQuery(target []byte) []byte {
	path, _, _ := bytes.Cut(target, []byte{'?'})
	return path
}
