package proxy

import (
	"bytes"
	"encoding/hex"
	"math/rand/v2"
	"net/netip"
	"unsafe"

	"github.com/tollgate/tollgate/proxy/header"
	"github.com/tollgate/tollgate/proxy/httpreq"
	"github.com/tollgate/tollgate/proxy/server/subnet"
	"github.com/tollgate/tollgate/proxy/upstream"
)

// identify finds out whose call it is, and counts it among that client's: that
// of the connection, unless a trusted proxy holds its other end and says more.
func (c *exchange) identify(readable bool) {
	peer, f := c.downstream.Peer(), &c.Upstream.Forwarded
	c.Client = peer.Address
	f.Client, f.Peer, f.Scheme = peer.Text, peer.Text, peer.Scheme
	f.Host = c.Request.Host
	if !peer.Trusted || !readable {
		c.counted = peer.Client.Begin()
	} else {
		c.believe(f)
		c.counted = c.proxy.clients.Begin(c.Client)
	}
}

// believe takes from the header what a trusted proxy says in it.
func (c *exchange) believe(f *upstream.Forwarded) {
	fields := c.Request.Fields
	f.Chain = true
	if client := clientOf(fields, c.Client, c.proxy.trusted); client != c.Client {
		c.Client = client
		c.address = client.AppendTo(c.address[:0])
		f.Client = c.address
	}
	if scheme := schemeOf(fields); scheme != "" {
		f.Scheme = scheme
	}
	if host := lastElement(fields, header.ForwardedHost); httpreq.IsHost(host) {
		f.Host = host
	}
	c.prefix = appendPrefix(c.prefix[:0], fields)
	f.Prefix = c.prefix
}

// clientOf walks X-Forwarded-For from its end, from peer on, for as long as who
// has written an entry is trusted. An entry that is no address ends the walk,
// an empty one too: whoever has written it does not know who called.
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

// cutLast cuts the last element off a comma-separated value; more is true when
// rest is one or several others.
func cutLast(value []byte) (rest, element []byte, more bool) {
	i := bytes.LastIndexByte(value, ',')
	if i < 0 {
		return nil, header.Trim(value), false
	}
	return value[:i], header.Trim(value[i+1:]), true
}

// parseEntry reads an address of X-Forwarded-For as it is spelled by some proxy
// or other: bare, in brackets, with a port, with a zone.
func parseEntry(entry []byte) (netip.Addr, bool) {
	host, ok := entry, true
	switch first, colon := bytes.IndexByte(entry, ':'), bytes.LastIndexByte(entry, ':'); {
	case len(entry) > 0 && entry[0] == '[':
		end := bytes.IndexByte(entry, ']')
		if end < 0 {
			return netip.Addr{}, false
		}
		host, ok = entry[1:end], isPort(entry[end+1:]) && first > 0 && first < end
	case colon >= 0 && first == colon: // an IPv4 address and a port
		host, ok = entry[:colon], isPort(entry[colon:]) && bytes.IndexByte(entry[:colon], '%') < 0
	}
	if zone := bytes.IndexByte(host, '%'); zone >= 0 {
		ok = ok && zone+1 < len(host) && bytes.IndexByte(host[:zone], ':') >= 0
		host = host[:zone]
	}
	// Without a zone nothing of the text outlives the call.
	addr, err := netip.ParseAddr(unsafe.String(unsafe.SliceData(host), len(host)))
	if !ok || err != nil {
		return netip.Addr{}, false
	}
	return subnet.Plain(addr), true
}

// isPort accepts nothing, or a colon and a port.
func isPort(b []byte) bool {
	if len(b) == 0 {
		return true
	}
	n := 0
	for _, digit := range b[1:] {
		if digit < '0' || digit > '9' {
			return false
		}
		if n = n*10 + int(digit-'0'); n > 65535 {
			return false
		}
	}
	return b[0] == ':' && len(b) > 1
}

// lastElement is the last one of a field that lists several: what the proxy
// that is connected has added, or all that it lets through.
func lastElement(fields header.List, rule header.Traits) []byte {
	for i := len(fields) - 1; i >= 0; i-- {
		if fields[i].Traits&rule != 0 {
			_, element, _ := cutLast(fields[i].Value)
			return element
		}
	}
	return nil
}

// schemeOf is "http" or "https" as X-Forwarded-Proto has it, else "". Some
// proxies call those of a WebSocket ws and wss.
func schemeOf(fields header.List) string {
	scheme := lastElement(fields, header.ForwardedProto)
	for _, known := range [...]struct{ name, scheme string }{{"https", "https"}, {"http", "http"}, {"wss", "https"}, {"ws", "http"}} {
		if len(scheme) == len(known.name) && bytes.EqualFold(scheme, []byte(known.name)) {
			return known.scheme
		}
	}
	return ""
}

// appendPrefix appends what X-Forwarded-Prefix says, as one path without a
// slash at its end: each proxy adds an element for what it has cut off. It
// appends nothing if one of them is no path.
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

// maxRequestID is how many bytes of a client's X-Request-Id are passed on.
const maxRequestID = 128

var requestIDName = []byte("X-Request-Id")

// settleID settles the ID of the call: the client's, if it sent exactly one that
// can be passed on, or else a new one.
func (c *exchange) settleID() {
	if c.ID = givenID(c.Request.Fields); c.ID == nil {
		c.ID = newID(&c.freshID)
	}
}

// givenID is the ID that a client gave its call; nil: none, or none that is
// passed on.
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

// isRequestID tells whether b is 1 to 128 visible characters of ASCII.
func isRequestID(b []byte) bool {
	for _, c := range b {
		if c <= ' ' || c >= 0x7f {
			return false
		}
	}
	return len(b) > 0 && len(b) <= maxRequestID
}

// newID writes 128 random bits into room, in hexadecimal. They come from the
// runtime's generator, which asks the system only when the process begins.
func newID(bodyBuffer *[2 * 16]byte) []byte {
	var b [16]byte
	for i := range 2 {
		for n, j := rand.Uint64(), 8*i; j < 8*i+8; n, j = n>>8, j+1 {
			b[j] = byte(n)
		}
	}
	hex.Encode(bodyBuffer[:], b[:])
	return bodyBuffer[:]
}

// tellID puts the ID on the answer, unless a plugin's configuration has one
// there.
func (c *exchange) tellID() {
	if _, ok := c.Response.Fields.First(header.RequestID); !ok {
		c.Response.Fields = append(c.Response.Fields, header.Field{Name: requestIDName, Value: c.ID, Traits: header.RequestID})
	}
}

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
