package proxy

import (
	"net/netip"
	"testing"
	"time"

	"github.com/tollgate/tollgate/proxy/header"
	"github.com/tollgate/tollgate/proxy/httpreq"
	"github.com/tollgate/tollgate/proxy/internal/body"
	"github.com/tollgate/tollgate/proxy/server"
	"github.com/tollgate/tollgate/proxy/server/http1"
	"github.com/tollgate/tollgate/proxy/telemetry"
	"github.com/tollgate/tollgate/proxy/upstream"
)

// memory is a front without a connection: a request as text, and its answer.
type memory struct {
	head     string // without a body
	peer     server.Peer
	response upstream.Response
	recorded telemetry.Outcome
}

func (m *memory) Peer() *server.Peer   { return &m.peer }
func (*memory) Began() time.Time       { return time.Now() }
func (*memory) Old() bool              { return false }
func (*memory) LimitBody(int64)        {}
func (*memory) EarlyHints(header.List) {}
func (m *memory) Record(a *telemetry.Outcome) {
	m.recorded = *a
}

func (m *memory) ReadHead(h *httpreq.Head) error { return http1.ReadHead([]byte(m.head), h, 100) }

func (*memory) ReadBody(*upstream.Request, body.Account, *server.BodyBuffer) error { return nil }
func (*memory) Look() (left bool, again time.Duration)                             { return false, time.Minute }

func (m *memory) Send(a *upstream.Response, _ *server.Sending) int64 {
	m.response.Make(a.Status, append([]byte(nil), a.Body...))
	return int64(len(a.Body))
}

// TestDownstreamInMemory: a request takes the same way whatever brings it. Nothing of that way
// needs a connection.
func TestDownstreamInMemory(t *testing.T) {
	up := startRecorder(t, says(ok200))
	g := startGateway(t, nil, parsed(t, "shop", up.url(), `"IPACL":{"isPermit":true,"ipList":[{"ip":"192.0.2.0/24"}]}`, `GET /mock "MOCK":{"statusCode":201,"body":"mine"}`, "GET /a"))
	for _, tc := range []struct {
		target, from string
		status       int
		body, by     string
	}{
		{"/shop/mock", "192.0.2.1", 201, "mine", "MOCK"},
		{"/shop/a", "192.0.2.1", 200, "ok", "HTTP_PROXY"},
		{"/shop/a", "198.51.100.1", 403, `{"header":{"resultCode":40300,"resultMessage":"40300 IP address not allowed","isSuccessful":false}}`, "IPACL"},
		{"/shop/none", "192.0.2.1", 404, `{"header":{"resultCode":40401,"resultMessage":"40401 No endpoint matches","isSuccessful":false}}`, ""},
	} {
		address := netip.MustParseAddr(tc.from)
		who, _ := g.clients.Enter(address, false)
		m := &memory{head: "GET " + tc.target + " HTTP/1.1\r\nHost: h\r\n\r\n", peer: server.Peer{Address: address, Text: []byte(tc.from), Scheme: "http", Client: who}}
		g.serve(m)
		g.clients.Leave(who)
		if m.response.Status != tc.status || string(m.response.Body) != tc.body || m.recorded.Plugin != tc.by || m.recorded.Status != tc.status {
			t.Errorf("%s from %s: %d %s by %s", tc.target, tc.from, m.response.Status, m.response.Body, m.recorded.Plugin)
		}
	}
	if known, _ := g.clients.Known(); known != 0 {
		t.Errorf("%d clients are counted still", known)
	}
}
