// Package server defines what the fronts and the request path agree on. A front serves clients of
// one protocol, and knows nothing about domains. The request path handles the requests of all
// fronts, and knows nothing about connections.
package server

import (
	"bytes"
	"net/netip"
	"time"

	"github.com/tollgate/tollgate/proxy/header"
	"github.com/tollgate/tollgate/proxy/httpreq"
	"github.com/tollgate/tollgate/proxy/internal/body"
	"github.com/tollgate/tollgate/proxy/server/clientlimit"
	"github.com/tollgate/tollgate/proxy/telemetry"
	"github.com/tollgate/tollgate/proxy/upstream"
)

// Peer describes the other end of a client connection.
type Peer struct {
	// Address is the IP address of the peer; the zero Addr if the address is unknown. An IPv4
	// address always has the IPv4 form. Text is the address as text.
	Address netip.Addr
	Text    []byte
	// Scheme is "http" or "https".
	Scheme string
	// Trusted is true for a trusted proxy. A trusted proxy may state the address of the client.
	Trusted bool
	// HTTP2 is true for a peer that speaks HTTP/2.
	HTTP2 bool
	// Client counts what the peer uses of the node: connections and requests.
	Client *clientlimit.Use
}

// Downstream is one request of a client, and sends the response to the client. The request path calls
// the methods from one goroutine, in this order: ReadHead, ReadBody if the body is needed, Send,
// Record.
type Downstream interface {
	Peer() *Peer
	// Began returns the time at which the request head was complete.
	Began() time.Time
	// ReadHead fills h, which must be empty. If the head cannot be read, the error is the error
	// response, and h contains the parts that can be read.
	ReadHead(h *httpreq.Head) error
	// Old reports whether the client speaks HTTP/1.0. Such a client knows neither chunks nor 1xx
	// responses.
	Old() bool
	// LimitBody sets the maximum length of the request body, in bytes.
	LimitBody(most int64)
	// ReadBody reads the request body for r. A short body is read completely. A longer body
	// streams: r.Coming returns the bytes while they arrive. account pays for the memory that room
	// holds.
	ReadBody(r *upstream.Request, account body.Account, bodyBuffer *BodyBuffer) error
	// Look reports whether the client has left. EarlyHints passes a 103 response to the client.
	upstream.Client
	upstream.Interim
	// Send takes over the response and everything that a refers to. Send returns the length of the
	// response body in bytes, or 0 if the bytes are counted while they are sent. The response may
	// end after Send has returned.
	Send(a *upstream.Response, how *Sending) (length int64)
	// Record records the response, now and again when the response has ended.
	Record(a *telemetry.Outcome)
}

// BodyBuffer holds the request body, or the part that is in memory. A Room is reused.
type BodyBuffer struct {
	Held   body.Held
	Window [1][]byte // a body that lies in the buffer of the connection
	// With Wait, ReadBody reads as much as may be held in memory, even if the client pauses. If the
	// body then still continues, Begun is the part in memory. Begun is valid until this part is
	// sent.
	Wait  bool
	Begun [][]byte
}

// Sending says how a response is sent.
type Sending struct {
	// Close closes the connection after the response. With Linger, the gateway reads for a moment
	// before it closes the connection. Otherwise, a client that is still sending could lose the
	// response.
	Close, Linger bool
	// Leaving tells the client to send its next request elsewhere, because the node stops.
	Leaving bool
	// Request counts the request until the response has ended. If the response ends after Send, Send
	// takes over Call.
	Request *clientlimit.Request
	// Broken is called if a response breaks off while it arrives from the backend. The request path
	// may have finished by then.
	Broken func(*upstream.Error)
	// Ending returns the trailers for a response that breaks off. Some protocols, such as gRPC,
	// report a failure in trailers. If Ending is nil, the response is cut off. The request path may
	// have finished when Ending is called.
	Ending func(*upstream.Error) header.List
	// Owner is the owner of a connection that switches to another protocol.
	Owner Owner
}

// IsEndless reports whether a response continues until the client or the backend leaves. The
// Content-Type decides.
func IsEndless(fields header.List) bool {
	kind := fields.MediaType()
	return bytes.EqualFold(kind, eventStream) || bytes.EqualFold(kind, replacingParts)
}

var (
	eventStream    = []byte("text/event-stream")
	replacingParts = []byte("multipart/x-mixed-replace")
)

// Owner is the domain that owns a connection after the connection has switched to another protocol.
type Owner interface {
	// Name returns the key of the domain. When the domain is removed, the tunnels with this name
	// are closed.
	Name() string
	// Hold keeps the domain's connections open until Release.
	Hold()
	Release()
	// Deployed reports whether the domain still exists. Opened adds change to the number of open
	// connections.
	Deployed() bool
	Opened(change float64)
}
