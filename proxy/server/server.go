// Package server defines the interface between the protocol servers and the request pipeline. A protocol server
// (http1 or http2) handles client connections and is unaware of APIs, while the pipeline handles requests and
// never sees a connection.
package server

import (
	"bytes"
	"errors"
	"net/netip"
	"time"

	"github.com/tollgate/tollgate/proxy/header"
	"github.com/tollgate/tollgate/proxy/httpreq"
	"github.com/tollgate/tollgate/proxy/internal/body"
	"github.com/tollgate/tollgate/proxy/internal/revocation"
	"github.com/tollgate/tollgate/proxy/server/clientlimit"
	"github.com/tollgate/tollgate/proxy/telemetry"
	"github.com/tollgate/tollgate/proxy/upstream"
)

// Peer describes the other end of a client connection.
type Peer struct {
	// Address is the peer's IP address, or the zero Addr if it is unknown. IPv4 addresses are always unmapped.
	// Text is the formatted address.
	Address netip.Addr
	Text    []byte
	// Scheme is "http" or "https".
	Scheme string
	// Trusted is true if the peer is a proxy that is trusted to report the client's address.
	Trusted bool
	// HTTP2 is true if the peer speaks HTTP/2.
	HTTP2 bool
	// Client counts the peer's connections and requests.
	Client *clientlimit.Use
}

// Downstream is the client side of one request. The pipeline calls its methods from a single goroutine, in this
// order: ReadHead, ReadBody (if the body is needed), Send, Record.
type Downstream interface {
	Peer() *Peer
	// Began returns the time at which the request head was fully received.
	Began() time.Time
	// ReadHead fills in h, which must be empty. If the head is malformed, it returns the error response to send
	// and leaves the readable parts in h.
	ReadHead(h *httpreq.Head) error
	// Old reports whether the client speaks HTTP/1.0, which supports neither chunked encoding nor 1xx
	// responses.
	Old() bool
	// LimitBody sets the maximum length of the request body, in bytes.
	LimitBody(limit int64)
	// ReadBody reads the request body into r. A short body is buffered, and a longer one streams through
	// r.Coming. The memory that bodyBuffer holds is charged to the given account.
	ReadBody(r *upstream.Request, account body.Account, bodyBuffer *BodyBuffer) error
	// Look reports whether the client has disconnected, and EarlyHints forwards a 103 response.
	upstream.Client
	upstream.Interim
	// Send takes ownership of the response and everything it refers to, and may return before the response is
	// complete. It returns the body length in bytes, or 0 if the body is counted as it is sent.
	Send(resp *upstream.Response, opts *Sending) (length int64)
	// Record records the request's outcome. The record is completed when the response ends.
	Record(outcome *telemetry.Outcome)
}

// StoppingLook is how often a request checks its connection while the server is stopping. If the server closes the
// connection, the request must end and settle its reservations before the node's last report, or they would be lost.
const StoppingLook = 50 * time.Millisecond

// BodyBuffer holds the part of a request body that is in memory. It is reused across requests.
type BodyBuffer struct {
	Held   body.Held
	Window [1][]byte // a body that fits in the connection's buffer
	// Wait makes ReadBody fill the buffer even if the client pauses. If the body doesn't fit, Begun holds the
	// buffered part, which stays valid until it has been sent.
	Wait  bool
	Begun [][]byte
	// Limit, if positive, replaces the server's buffer size.
	Limit int
}

// Sending holds the options for sending a response.
type Sending struct {
	// Close closes the connection after the response. Linger briefly drains the connection before closing it,
	// so that a client that is still sending doesn't lose the response to a TCP reset.
	Close, Linger bool
	// Leaving tells the client to send its next request elsewhere, because the node is shutting down.
	Leaving bool
	// Request counts the request as in flight. Send takes ownership of it if the response is still being sent
	// after Send returns.
	Request *clientlimit.Request
	// Broken is called if the backend fails in mid-response, possibly after the pipeline has returned.
	Broken func(*upstream.Error)
	// Ending returns the trailers that report a mid-response failure, for protocols such as gRPC. If it is nil
	// or returns nil, the response is aborted instead. It may be called after the pipeline has returned.
	Ending func(error) header.List
	// Owner owns the connection if it is upgraded to another protocol.
	Owner Owner
	// Credential must stay valid for as long as an upgraded connection is open.
	Credential revocation.Credential
}

// CutBy returns who is responsible for an error from upstream.Body.Read.
func CutBy(err error) telemetry.Cut {
	if _, revoked := errors.AsType[*revocation.Error](err); revoked {
		return telemetry.ByGateway
	}
	return telemetry.ByServer
}

// IsEndless reports whether the Content-Type indicates a stream that lasts until either side disconnects.
func IsEndless(fields header.List) bool {
	kind := fields.MediaType()
	return bytes.EqualFold(kind, eventStream) || bytes.EqualFold(kind, replacingParts)
}

var (
	eventStream    = []byte("text/event-stream")
	replacingParts = []byte("multipart/x-mixed-replace")
)

// Owner is the API that an upgraded connection belongs to.
type Owner interface {
	// Name returns the API name, which identifies the tunnels to close when the API is removed.
	Name() string
	// Hold keeps the API's backend connections open until Release is called.
	Hold()
	Release()
	// Deployed reports whether the API still exists. Opened adjusts the API's count of open tunnels by the
	// given amount.
	Deployed() bool
	Opened(change float64)
}
