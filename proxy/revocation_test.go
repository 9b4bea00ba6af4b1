package proxy

import (
	"crypto/sha256"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/coder/websocket"

	"github.com/tollgate/tollgate/proxy/plugin"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

// suspensible is a Keys whose consumers can all be suspended at once.
type suspensible struct {
	keys      plugin.Keys
	suspended atomic.Bool
}

func (s *suspensible) current(who *catalog.Consumer, access catalog.KeyAccess) (*catalog.Consumer, catalog.KeyAccess) {
	if who == nil {
		return nil, access
	}
	now := *who
	now.Suspended = s.suspended.Load()
	return &now, access
}

func (s *suspensible) Caller(domain string, key [sha256.Size]byte) (*catalog.Consumer, catalog.KeyAccess) {
	return s.current(s.keys.Caller(domain, key))
}

func (s *suspensible) CallerByClaim(domain, issuer, claim, value string) (*catalog.Consumer, catalog.KeyAccess) {
	return s.current(s.keys.CallerByClaim(domain, issuer, claim, value))
}

func TestRevocationEndsGRPCStreams(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{"server stream", "client stream", "bidirectional"} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			arrived := make(chan struct{})
			url, _ := serveHTTP2(t, nil, func(w http.ResponseWriter, r *http.Request) {
				if kind != "client stream" {
					w.Header().Set("Content-Type", "application/grpc")
					w.(http.Flusher).Flush()
				}
				close(arrived)
				<-r.Context().Done()
			})
			d := parsed(t, "k", url, `"API_KEY":{}`, "POST /**")
			d.Plugins.HTTPProxy.Protocol = config.H2C
			keys := &suspensible{keys: members{list: []*catalog.Consumer{{Owner: "k", ID: "kim"}}}}
			_, _, all := speakers(t, func(c *Config) { c.Keys = keys }, d)
			var body io.Reader = strings.NewReader("first")
			if kind != "server stream" {
				idle, more := io.Pipe()
				defer more.Close()
				body = struct {
					io.Reader
					io.Closer
				}{io.MultiReader(body, idle), idle}
			}
			r, _ := http.NewRequestWithContext(t.Context(), "POST", all[2].url+"/k/a", body)
			r.Header = http.Header{"Content-Type": {"application/grpc"}, "X-Api-Key": {"tg_kim"}}
			status := make(chan string, 1)
			go func() {
				a, err := all[2].client.Do(r)
				if err != nil {
					status <- err.Error()
					return
				}
				defer a.Body.Close()
				_, _ = io.Copy(io.Discard, a.Body)
				status <- a.Header.Get("Grpc-Status") + a.Trailer.Get("Grpc-Status")
			}()
			<-arrived
			keys.suspended.Store(true)
			poll.Until(t, "the request has ended", func() error { return poll.Above(len(status), 0) })
			if got := <-status; got != "7" {
				t.Errorf("got status %q, want 7 (PERMISSION_DENIED)", got)
			}
		})
	}
}

func TestSuspensionClosesSocketOfToken(t *testing.T) {
	t.Parallel()
	keys := &suspensible{}
	g := startPartners(t, admitAll{}, echoServer(t).URL, func(c *Config) { keys.keys, c.Keys = c.Keys, keys })
	token := strings.TrimSpace(strings.TrimPrefix(tokenOf(t, "idp", "0oa1"), "Authorization:"))
	c, _, err := websocket.Dial(t.Context(), "ws://"+g.addr+"/tokens", &websocket.DialOptions{HTTPHeader: http.Header{"Authorization": {token}}})
	if err != nil {
		t.Fatal(err)
	}
	defer c.CloseNow()
	echo(t, c, "hello")
	keys.suspended.Store(true)
	poll.Until(t, "the tunnel has ended", func() error {
		return poll.Equal(g.metric(t, "tollgate_proxy_upgraded_connections"), 0)
	})
}
