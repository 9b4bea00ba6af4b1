package proxy

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/slots"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

// somePlaces has max slots. Further requests wait for one or until their client disconnects.
type somePlaces struct {
	t    testing.TB
	free chan struct{}
	// Counts of the requests that acquired a slot, released one, and gave up waiting.
	entered, left, gone atomic.Int64

	mu   sync.Mutex
	last *slots.Request
}

func newPlaces(t testing.TB, max int) *somePlaces {
	return &somePlaces{t: t, free: make(chan struct{}, max)}
}

func (p *somePlaces) Enter(c *slots.Request) (slots.Verdict, error) {
	began, waited := time.Now(), time.Duration(0)
	select {
	case p.free <- struct{}{}:
	default:
		select {
		case p.free <- struct{}{}:
			waited = time.Since(began)
		case <-c.Gone:
			p.gone.Add(1)
			return slots.Verdict{Scope: quota.ScopeAPI, Waited: time.Since(began)}, nil
		}
	}
	p.entered.Add(1)
	p.mu.Lock()
	p.last = c
	p.mu.Unlock()
	return slots.Verdict{Admitted: true, Pass: &place{of: p}, Waited: waited}, nil
}

// end ends the newest call.
func (p *somePlaces) end() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.last.End()
}

// place is a place of somePlaces.
type place struct {
	of   *somePlaces
	left atomic.Bool
}

func (p *place) Leave() {
	if p.left.Swap(true) {
		p.of.t.Error("a request has left twice")
	}
	p.of.left.Add(1)
	<-p.of.free
}

// limited is a domain with CONCURRENCY.
func limited(url, protocol string, endpoints ...string) *config.API {
	d := domainOf("k", url, endpoints...)
	d.Plugins.HTTPProxy.Protocol = protocol
	d.Plugins.Concurrency = &config.Concurrency{Limits: []config.ConcurrencyLimit{{Max: 1, WaitMillis: 60_000}}}
	return d
}

// busyBackend answers /short at once, /events with an event and, when finish is closed, the end, and
// /silent never. begun gets a value for each request.
func busyBackend(begun chan<- *http.Request, finish <-chan struct{}) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		begun <- r
		switch r.URL.Path {
		case "/short":
			_, _ = io.WriteString(w, "ok")
		case "/upload": // the answer ends before the request
			w.WriteHeader(http.StatusOK)
			_, _ = io.WriteString(w, "early")
		case "/events":
			w.Header().Set("Content-Type", "text/event-stream")
			_, _ = io.WriteString(w, "data: 1\n\n")
			_ = http.NewResponseController(w).Flush()
			select {
			case <-finish:
				_, _ = io.WriteString(w, "data: 2\n\n")
			case <-r.Context().Done():
			}
		default:
			<-r.Context().Done()
		}
	}
}

// TestPlaceLasts checks that a request holds its slot while the backend is working and releases it exactly
// once, for every protocol and outcome.
func TestPlaceLasts(t *testing.T) {
	t.Parallel()
	for _, protocol := range []string{config.HTTP1, config.H2C} {
		for _, clientHTTP2 := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s, client of HTTP/2 %v", protocol, clientHTTP2), func(t *testing.T) {
				t.Parallel()
				testPlaceLasts(t, protocol, clientHTTP2)
			})
		}
	}
}

func testPlaceLasts(t *testing.T, protocol string, clientHTTP2 bool) {
	begun, finish := make(chan *http.Request, 100), make(chan struct{})
	url := ""
	if protocol == config.H2C {
		url, _ = serveHTTP2(t, nil, busyBackend(begun, finish))
	} else {
		url = handled(t, busyBackend(begun, finish)).URL
	}
	p := newPlaces(t, 1)
	g := startGateway(t, func(c *Config) { c.Places, c.H2C = p, true }, limited(url, protocol, everything...))
	var protocols http.Protocols
	protocols.SetHTTP1(!clientHTTP2)
	protocols.SetUnencryptedHTTP2(clientHTTP2)
	client := &http.Client{Transport: &http.Transport{Protocols: &protocols}}
	t.Cleanup(client.CloseIdleConnections)
	request := func(ctx context.Context, method, path string, body io.Reader) (*http.Response, error) {
		r, err := http.NewRequestWithContext(ctx, method, "http://"+g.addr+"/k"+path, body)
		if err != nil {
			t.Fatal(err)
		}
		return client.Do(r)
	}
	requests := int64(0)
	ended := func(what string) {
		t.Helper()
		requests++
		poll.Until(t, what+": the slot is free", func() error { return poll.Equal(p.left.Load(), requests) })
		if n := p.entered.Load(); n != requests {
			t.Fatalf("%s: %d requests have entered, want %d", what, n, requests)
		}
	}
	running := func(what string) {
		t.Helper()
		if p.entered.Load() != requests+1 || p.left.Load() != requests {
			t.Fatalf("%s: %d requests have entered and %d have left while request %d runs", what, p.entered.Load(), p.left.Load(), requests+1)
		}
	}
	read := func(r *http.Response, err error) string {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		defer r.Body.Close()
		text, err := io.ReadAll(r.Body)
		return fmt.Sprint(r.StatusCode, " ", string(text), err)
	}

	if got := read(request(t.Context(), "GET", "/short", nil)); got != "200 ok<nil>" {
		t.Error(got)
	}
	ended("a short answer")

	ctx, leave := context.WithCancel(t.Context())
	r, err := request(ctx, "GET", "/events", nil)
	if err != nil {
		t.Fatal(err)
	}
	running("a stream")
	leave()
	_ = r.Body.Close()
	ended("a client that has left its stream")

	ctx, leave = context.WithCancel(t.Context())
	for len(begun) > 0 {
		<-begun
	}
	silent := make(chan error, 1)
	go func() { _, err := request(ctx, "GET", "/silent", nil); silent <- err }()
	<-begun
	running("a silent backend")
	leave()
	if err := <-silent; err == nil {
		t.Error("a response without a backend")
	}
	ended("a client that has left before the answer")

	in, out := io.Pipe()
	go func() { // until nobody reads
		for piece := make([]byte, 10_000); ; {
			if _, err := out.Write(piece); err != nil {
				return
			}
		}
	}()
	if r, err = request(t.Context(), "POST", "/upload", in); err == nil {
		_, _ = io.Copy(io.Discard, r.Body)
		_ = r.Body.Close()
	}
	_ = in.Close()
	ended("an upload that is longer than its answer")

	r, err = request(t.Context(), "GET", "/events", nil)
	if err != nil {
		t.Fatal(err)
	}
	p.end()
	if text, err := io.ReadAll(r.Body); err == nil {
		t.Errorf("the stream of a request without a slot looks complete: %q", text)
	}
	_ = r.Body.Close()
	ended("a stream that has lost its place")

	for len(begun) > 0 {
		<-begun
	}
	go func() { <-begun; p.end() }()
	if got := read(request(t.Context(), "GET", "/silent", nil)); !strings.HasPrefix(got, "503 ") || !strings.Contains(got, "50300") {
		t.Errorf("before the response, a request that has lost its slot got %s", got)
	}
	ended("a call that has lost its place before the answer")
	if n := g.metric(t, "tollgate_proxy_upstream_failures_total"); n != 0 {
		t.Errorf("%v failures of the backend are counted", n)
	}

	r, err = request(t.Context(), "GET", "/events", nil)
	running("another stream")
	close(finish)
	if got := read(r, err); got != "200 data: 1\n\ndata: 2\n\n<nil>" {
		t.Error(got)
	}
	ended("a stream that has ended")
	poll.Until(t, "nothing runs", func() error {
		return poll.Equal(g.metric(t, "tollgate_proxy_concurrency_running"), 0)
	})
}

// TestPlaceOfTunnel checks that a WebSocket holds its slot until it closes, and is closed if the slot is lost.
func TestPlaceOfTunnel(t *testing.T) {
	t.Parallel()
	p := newPlaces(t, 1)
	g := startGateway(t, func(c *Config) { c.Places = p }, limited(echoServer(t).URL, "", everything...))
	c := openSocket(t, g, "/k/chat")
	echo(t, c, "hello")
	if p.left.Load() != 0 {
		t.Fatal("the slot is free while the WebSocket is open")
	}
	_ = c.CloseNow()
	poll.Until(t, "the slot is free", func() error { return poll.Equal(p.left.Load(), 1) })
	c = openSocket(t, g, "/k/chat")
	p.end()
	if _, _, err := c.Read(t.Context()); err == nil {
		t.Error("the WebSocket is still open")
	}
	poll.Until(t, "the slot is free again", func() error { return poll.Equal(p.left.Load(), 2) })
}

// TestPlaceAndReset checks that an HTTP/2 backend sees a stream end before the next request gets its slot.
func TestPlaceAndReset(t *testing.T) {
	t.Parallel()
	var last atomic.Pointer[http.Request]
	var pairs atomic.Int32
	begun := make(chan struct{}, 1)
	url, _ := serveHTTP2(t, nil, func(w http.ResponseWriter, r *http.Request) {
		// A silent call costs the connection its place in the pool. Nothing orders what the backend reads
		// from two connections.
		if former := last.Swap(r); former != nil && former.RemoteAddr == r.RemoteAddr {
			pairs.Add(1)
			if former.Context().Err() == nil {
				t.Errorf("%s runs at the same time as %s", r.URL.Path, former.URL.Path)
			}
		}
		if r.URL.Path == "/events" {
			_, _ = io.WriteString(w, "data: 1\n\n")
			_ = http.NewResponseController(w).Flush()
		}
		begun <- struct{}{}
		<-r.Context().Done()
	})
	p := newPlaces(t, 1)
	g := startGateway(t, func(c *Config) { c.Places, c.H2C = p, true }, limited(url, config.H2C, everything...))
	var protocols http.Protocols
	protocols.SetUnencryptedHTTP2(true)
	client := &http.Client{Transport: &http.Transport{Protocols: &protocols}}
	defer client.CloseIdleConnections()
	var all sync.WaitGroup
	responded := make(chan error, 1)
	for i := range 16 {
		ctx, leave := context.WithCancel(t.Context())
		all.Go(func() {
			r, err := http.NewRequestWithContext(ctx, "GET", "http://"+g.addr+[]string{"/k/silent", "/k/events"}[i%2], nil)
			if err != nil {
				t.Error(err)
				return
			}
			a, err := client.Do(r)
			if i%2 == 1 {
				responded <- err
			}
			if err == nil {
				_, _ = io.Copy(io.Discard, a.Body)
				_ = a.Body.Close()
			}
		})
		<-begun
		if i%2 == 1 { // without an answer, this call would be silent, too
			if err := <-responded; err != nil {
				t.Fatal(err)
			}
		}
		if i%4 < 2 { // the gateway ends every other pair of calls
			p.end()
		}
		leave()
	}
	all.Wait()
	poll.Until(t, "all slots are free", func() error { return poll.Equal(p.left.Load(), 16) })
	if pairs.Load() == 0 {
		t.Error("no two requests shared a connection")
	}
}

// placesFunc makes a function a plugin.Places.
type placesFunc func(*slots.Request) (slots.Verdict, error)

func (f placesFunc) Enter(c *slots.Request) (slots.Verdict, error) { return f(c) }

// TestWithoutPlace checks the response, logs and metrics for a request that gets no slot.
func TestWithoutPlace(t *testing.T) {
	t.Parallel()
	up := startRecorder(t, says(ok200))
	d := limited(up.url(), "", everything...)
	d.Endpoints[1].Plugins.Concurrency = &config.Concurrency{Limits: []config.ConcurrencyLimit{{Max: 1}}}
	d.Endpoints[2].Plugins.Mock = &config.Mock{Response: config.Response{StatusCode: 204}}
	undecided := errors.New("no leader")
	var log *syncBuffer
	g := startGateway(t, func(c *Config) {
		log = logTo(t, c)
		c.Places = placesFunc(func(c *slots.Request) (slots.Verdict, error) {
			switch {
			case c.API != "k":
				t.Errorf("a request for API %q", c.API)
			case c.Endpoint == "POST /**":
				return slots.Verdict{Scope: quota.ScopeEndpoint, RetryAfter: 1500 * time.Millisecond, Waited: time.Second}, nil
			case c.Endpoint != "":
				t.Errorf("the endpoint %q has no limit", c.Endpoint)
			}
			return slots.Verdict{}, undecided
		})
	}, d)
	a := ask(t, g.addr, "POST /k/a HTTP/1.1\r\nHost: h\r\nContent-Length: 0\r\n\r\n")
	if a.StatusCode != 429 || a.code() != 42901 || a.Header.Get("Retry-After") != "2" || !strings.Contains(a.body, "limit of the endpoint") {
		t.Errorf("%s", a.raw)
	}
	poll.Until(t, "the log has the rejection", func() error {
		return errors.Join(
			poll.Contains(log.String(), `"resultCode":42901,"plugin":"CONCURRENCY"`),
			poll.Contains(log.String(), `"quotaLevel":"endpoint","waitedSeconds":1.000000`),
		)
	})
	if a := g.get(t, "/k/a"); a.StatusCode != 503 || a.code() != 50300 {
		t.Errorf("%s", a.raw)
	}
	if a := ask(t, g.addr, "PUT /k/a HTTP/1.1\r\nHost: h\r\nContent-Length: 0\r\n\r\n"); a.StatusCode != 204 {
		t.Errorf("MOCK needs no slot: %s", a.raw)
	}
	if n := len(up.requests()); n != 0 {
		t.Errorf("the backend got %d requests", n)
	}
	if n := g.metric(t, "tollgate_proxy_concurrency_refused_total", "k", "endpoint", ""); n != 1 {
		t.Errorf("%v rejections are counted", n)
	}
	if n := g.metric(t, "tollgate_proxy_concurrency_wait_seconds", "k"); n != 1 {
		t.Errorf("%v waits are counted", n)
	}
}

// TestWaitingClientLeaves checks that a disconnected client leaves the queue.
func TestWaitingClientLeaves(t *testing.T) {
	t.Parallel()
	p := newPlaces(t, 1)
	up := startRecorder(t, says(ok200))
	g := startGateway(t, func(c *Config) { c.Places = p }, limited(up.url(), "", everything...))
	p.free <- struct{}{} // somebody has the only place
	c := dial(t, g.addr)
	c.send("GET /k/a HTTP/1.1\r\nHost: h\r\n\r\n")
	poll.Until(t, "the request waits", func() error {
		return poll.Equal(g.metric(t, "tollgate_proxy_concurrency_waiting"), 1)
	})
	_ = c.Close()
	poll.Until(t, "the request has stopped waiting", func() error { return poll.Equal(p.gone.Load(), 1) })
	poll.Until(t, "no request is waiting", func() error {
		return poll.Equal(g.metric(t, "tollgate_proxy_concurrency_waiting"), 0)
	})
	<-p.free
	if a := g.get(t, "/k/a"); a.StatusCode != 200 || len(up.requests()) != 1 {
		t.Errorf("%s", a.raw)
	}
}

// TestClientLeavesJustBeforeItsSlot checks that a request isn't forwarded if its client has disconnected since the
// queue's last periodic check.
func TestClientLeavesJustBeforeItsSlot(t *testing.T) {
	t.Parallel()
	p := newPlaces(t, 1)
	clients := make(chan io.Closer, 1)
	hangUpAndEnter := placesFunc(func(r *slots.Request) (slots.Verdict, error) {
		_ = (<-clients).Close()
		v, err := p.Enter(r)
		v.Waited = time.Millisecond
		return v, err
	})

	up := startRecorder(t, says(ok200))
	g := startGateway(t, func(c *Config) { c.Places = hangUpAndEnter }, limited(up.url(), "", everything...))
	c := dial(t, g.addr)
	c.send("GET /k/a HTTP/1.1\r\nHost: h\r\n\r\n")
	clients <- c

	poll.Until(t, "the slot is free", func() error { return poll.Equal(p.left.Load(), 1) })
	if len(up.requests()) != 0 {
		t.Error("the request was forwarded")
	}
}

// TestRetriesHoldOnePlace checks that retries reuse the request's slot.
func TestRetriesHoldOnePlace(t *testing.T) {
	t.Parallel()
	p := newPlaces(t, 1)
	bad := startRecorder(t, status(503))
	d := limited(bad.url(), "", everything...)
	d.Plugins.HTTPProxy.Retries = 3
	g := startGateway(t, func(c *Config) { c.Places = p }, d)
	if a := g.get(t, "/k/a"); a.StatusCode != 503 || len(bad.requests()) != 4 || p.entered.Load() != 1 {
		t.Errorf("%s: %d slots", a.raw, p.entered.Load())
	}
	poll.Until(t, "the slot is free", func() error { return poll.Equal(p.left.Load(), 1) })
}

// TestPlacesOfProduct checks that a product's limits apply to its consumers by plan even if the API has none,
// and not to other callers.
func TestPlacesOfProduct(t *testing.T) {
	t.Parallel()
	up := startRecorder(t, says(ok200))
	said := make(chan string, 1)
	g := startGateway(t, func(c *Config) {
		c.Keys = members{list: []*catalog.Consumer{{Owner: "p", ID: "acme", Plan: "team"}, {Owner: "shop", ID: "kim", Plan: "pro"}}, apis: map[string][]string{"p": {"shop"}}}
		c.Places = placesFunc(func(c *slots.Request) (slots.Verdict, error) {
			said <- fmt.Sprintf("%q %s %s/%s waits: %v", c.API, c.Product, c.ProductCaller.CallerBy(quota.ByConsumer), c.ProductCaller.CallerPlan(""), c.Gone != nil)
			return slots.Verdict{Scope: quota.ScopeProduct}, nil
		})
	}, parsed(t, "shop", up.url(), `"API_KEY":{}`, "GET /**"), productOf(t, `{"product":"p","apis":["shop"],"concurrency":[{"max":8,"by":"consumer","plans":{"team":32},"waitMillis":10}]}`))
	a := ask(t, g.addr, "GET /shop/a HTTP/1.1\r\nHost: h\r\nX-Api-Key: tg_acme\r\n\r\n")
	if got, want := <-said, `"" p acme/team waits: true`; got != want || a.code() != 42901 || !strings.Contains(a.body, "limit of the product") {
		t.Errorf("%s, want %s; %s", got, want, a.raw)
	}
	if n := g.metric(t, "tollgate_proxy_concurrency_refused_total", "shop", "product", "p"); n != 1 {
		t.Errorf("%v rejections are counted", n)
	}
	if a := ask(t, g.addr, "GET /shop/a HTTP/1.1\r\nHost: h\r\nX-Api-Key: tg_kim\r\n\r\n"); a.StatusCode != 200 {
		t.Errorf("a consumer of the API: %s", a.raw)
	}
}
