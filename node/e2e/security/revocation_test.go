package security

import (
	"bufio"
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/coder/websocket"

	"github.com/tollgate/tollgate/node/e2e"
	"github.com/tollgate/tollgate/node/nodetest"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

// streamBackend serves streams that stay idle until the client leaves: a WebSocket and server-sent events.
func streamBackend(t *testing.T) string {
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/socket":
			if c, err := websocket.Accept(w, r, nil); err == nil {
				_, _, _ = c.Read(context.Background())
				_ = c.CloseNow()
			}
		case "/events":
			w.Header().Set("Content-Type", "text/event-stream")
			_, _ = io.WriteString(w, "data: hello\n\n")
			_ = http.NewResponseController(w).Flush()
			<-r.Context().Done()
		}
	}))
	t.Cleanup(func() {
		s.CloseClientConnections()
		s.Close()
	})
	return s.URL
}

// openStreams holds one consumer's streams by kind. Each channel receives the error that ended the stream.
type openStreams map[string]chan error

func openEach(t *testing.T, n *nodetest.Node, name, key string) openStreams {
	t.Helper()
	base, header := "http://"+n.ProxyAddr()+"/"+name, http.Header{"X-Api-Key": {key}}
	all := openStreams{"socket": make(chan error, 1), "events": make(chan error, 1)}
	socket, _, err := websocket.Dial(t.Context(), base+"/socket", &websocket.DialOptions{HTTPHeader: header})
	if err != nil {
		t.Fatal(err)
	}
	go func() {
		_, _, err := socket.Read(t.Context())
		all["socket"] <- err
	}()
	req, _ := http.NewRequestWithContext(t.Context(), "GET", base+"/events", nil)
	req.Header = header
	resp, err := http.DefaultClient.Do(req)
	if err != nil || resp.StatusCode != 200 {
		t.Fatal(resp, err)
	}
	events := bufio.NewReader(resp.Body)
	if line, err := events.ReadString('\n'); line != "data: hello\n" {
		t.Fatal(line, err)
	}
	go func() {
		defer resp.Body.Close()
		_, err := io.Copy(io.Discard, events)
		all["events"] <- err
	}()
	return all
}

func (s openStreams) wantClosed(t *testing.T, why string) {
	t.Helper()
	for kind, ended := range s {
		poll.Until(t, why+" closes the "+kind, func() error { return poll.Above(len(ended), 0) })
		if <-ended == nil {
			t.Errorf("%s: the %s looks complete", why, kind)
		}
	}
}

func (s openStreams) wantOpen(t *testing.T, why string) {
	t.Helper()
	for kind, ended := range s {
		if len(ended) > 0 {
			t.Errorf("%s closed the %s: %v", why, kind, <-ended)
		}
	}
}

func TestRevocationClosesStreams(t *testing.T) {
	t.Parallel()
	var clock calendar
	c := nodetest.Start(t, 1, func(cfg *nodetest.Config) { cfg.Clock = clock.now })
	c.Raised()
	n, backend := c.Nodes[0], streamBackend(t)
	deploy := func(file string) {
		e2e.Admin(t, n, "POST", "/v1/domains?deploy=true", strings.ReplaceAll(file, "SETTINGS", `"auth":"apiKey","backend":"`+backend+`"`)).WantStatus(t, 200)
	}
	deploy(`{"apis":{"shop":{SETTINGS}}}`)
	deploy(`{"apis":{"old":{SETTINGS}}}`)
	deploy(`{"products":{"p":{"apis":["shop"]}}}`)
	open := func(owner, id string) openStreams { return openEach(t, n, "shop", e2e.NewKey(t, n, owner, id)) }
	const consumers = "/v1/domains/shop/consumers/"

	kept, moved := open("shop", "kept"), openEach(t, n, "old", e2e.NewKey(t, n, "old", "moved"))
	rotated, suspended, deleted, keyless, dropped := open("shop", "rotated"), open("shop", "suspended"), open("shop", "deleted"), open("shop", "keyless"), open("p", "dropped")
	successor := openEach(t, n, "shop", e2e.IssueKey(t, n, consumers+"rotated/keys/rotate", `{"overlap":"1h"}`).Key)
	deploy(`{"products":{"later":{"apis":["old"]}}}`)
	e2e.Admin(t, n, "POST", "/v1/domains/old/move", `{"to":"later"}`).WantStatus(t, 200)
	deploy(`{"apis":{"shop":{SETTINGS,"limits":"1000/h"}}}`)

	e2e.Admin(t, n, "PUT", consumers+"suspended", `{"suspended":true}`).WantStatus(t, 200)
	e2e.Admin(t, n, "DELETE", consumers+"deleted", "").WantStatus(t, 200)
	keys := e2e.Decode[struct{ Keys []struct{ Prefix string } }](t, e2e.Admin(t, n, "GET", consumers+"keyless", "")).Keys
	e2e.Admin(t, n, "DELETE", consumers+"keyless/keys/"+keys[0].Prefix, "").WantStatus(t, 200)
	deploy(`{"products":{"p":{"apis":["old"]}}}`)
	suspended.wantClosed(t, "a suspension")
	deleted.wantClosed(t, "deleting the consumer")
	keyless.wantClosed(t, "deleting the key")
	dropped.wantClosed(t, "leaving the product")
	rotated.wantOpen(t, "a rotation with an overlap")

	file := e2e.Backup(t, n)
	newer := open("shop", "newer")
	e2e.Restore(t, n, file, "?confirm=true").WantStatus(t, 200)
	newer.wantClosed(t, "restoring a backup without the key")

	clock.advance(2 * time.Hour)
	rotated.wantClosed(t, "the end of the overlap")
	kept.wantOpen(t, "a deploy or restore")
	successor.wantOpen(t, "a rotation")
	moved.wantOpen(t, "a move")
}

func TestStreamsOnPartitionedNode(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 3)
	c.Raised()
	c.Deploy(`{"apis":{"shop":{"auth":"apiKey","backend":"` + streamBackend(t) + `"}}}`)
	leader, apart := c.Leader(), c.Nodes[0]
	if apart == leader {
		apart = c.Nodes[1]
	}
	kept, suspended := openEach(t, apart, "shop", e2e.NewKey(t, leader, "shop", "kim")), openEach(t, apart, "shop", e2e.NewKey(t, leader, "shop", "lee"))
	expiring := openEach(t, apart, "shop", e2e.IssueKey(t, leader, "/v1/domains/shop/consumers/kim/keys", `{"expires":"4s"}`).Key)
	apart.Isolate()
	e2e.AdminAtOnce(t, leader, "PUT", "/v1/domains/shop/consumers/lee", `{"suspended":true}`).WantStatus(t, 200)
	expiring.wantClosed(t, "an expiry")
	apart.Rejoin()
	suspended.wantClosed(t, "catching up")
	kept.wantOpen(t, "a partition")
}

func TestRevocationEndsUploads(t *testing.T) {
	t.Parallel()
	c := nodetest.Start(t, 1)
	c.Raised()
	n, arrived := c.Nodes[0], make(chan struct{})
	backend := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		close(arrived)
		if _, err := io.Copy(io.Discard, r.Body); err == nil {
			t.Error("the upload looks complete")
		}
	}))
	defer backend.Close()
	c.Deploy(`{"apis":{"shop":{"auth":"apiKey","backend":"` + backend.URL + `"}}}`)
	body, more := io.Pipe()
	defer more.Close()
	req, _ := http.NewRequest("POST", "http://"+n.ProxyAddr()+"/shop/upload", io.MultiReader(strings.NewReader(strings.Repeat("x", 1<<20)), body))
	req.Header.Set("X-Api-Key", e2e.NewKey(t, n, "shop", "kim"))
	status := make(chan int, 1)
	go func() {
		r, _ := e2e.Send(http.DefaultClient, req)
		status <- r.Status
	}()
	<-arrived
	e2e.Admin(t, n, "PUT", "/v1/domains/shop/consumers/kim", `{"suspended":true}`).WantStatus(t, 200)
	poll.Until(t, "the upload has ended", func() error { return poll.Above(len(status), 0) })
	if got := <-status; got != 403 {
		t.Errorf("got status %d, want 403", got)
	}
}
