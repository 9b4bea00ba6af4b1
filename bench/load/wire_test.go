package load

import (
	"bufio"
	"net"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/valyala/fasthttp"
)

// scripted is a server that reads one request at a time. For the nth request across all connections, starting
// at 0, script returns the response bytes and whether to close the connection.
type scripted struct {
	ln     net.Listener
	script func(n int) (response string, closes bool)
	n      atomic.Int64
	mu     sync.Mutex
	open   map[net.Conn]bool // nil once it stops
	seen   map[string]int    // requests by their URI
	wg     sync.WaitGroup
}

const (
	fine   = "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok"
	ending = "HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 2\r\n\r\nok"
)

func serveScript(t testing.TB, script func(n int) (response string, closes bool)) *scripted {
	s := &scripted{ln: listen(t), script: script, open: map[net.Conn]bool{}, seen: map[string]int{}}
	s.wg.Go(func() {
		for {
			conn, err := s.ln.Accept()
			if err != nil {
				return
			}
			s.mu.Lock()
			if s.open == nil {
				conn.Close()
			} else {
				s.open[conn] = true
				s.wg.Go(func() { s.serve(conn) })
			}
			s.mu.Unlock()
		}
	})
	t.Cleanup(s.stop)
	return s
}

func (s *scripted) addr() string { return s.ln.Addr().String() }

func (s *scripted) serve(conn net.Conn) {
	defer conn.Close()
	r := bufio.NewReader(conn)
	var req fasthttp.Request
	for req.Read(r) == nil {
		s.mu.Lock()
		s.seen[string(req.Header.RequestURI())]++
		s.mu.Unlock()
		response, closes := s.script(int(s.n.Add(1) - 1))
		if _, err := conn.Write([]byte(response)); err != nil || closes {
			return
		}
	}
}

// stop closes the listener and all connections.
func (s *scripted) stop() {
	s.ln.Close()
	s.mu.Lock()
	for conn := range s.open {
		conn.Close()
	}
	s.open = nil
	s.mu.Unlock()
	s.wg.Wait()
}

// numbered gives each request a unique URI and counter.
func numbered(most int) func(req *fasthttp.Request, conn, n int) int {
	return func(req *fasthttp.Request, conn, n int) int {
		counter := min(conn*most+n, 4*most-1)
		req.SetRequestURI("/" + strconv.Itoa(counter))
		return counter
	}
}

// TestNoRequestIsSentTwice closes connections in every possible way, which would expose a client that retries
// seemingly idempotent requests.
func TestNoRequestIsSentTwice(t *testing.T) {
	ways := []struct {
		response string
		closes   bool
		want     Verdict
	}{
		{fine, false, Admitted},
		{"", true, Unknown},                               // closed without a response
		{fine, true, Admitted},                            // closed silently afterward, which the next request discovers
		{ending, true, Admitted},                          // closed afterward, as announced
		{fine[:20], true, Unknown},                        // within the header
		{fine[:len(fine)-1], true, Unknown},               // within the body
		{fine + fine, false, Admitted},                    // with an unsolicited response
		{"no HTTP\r\n\r\n", false, Unknown},               //
		{"HTTP/1.1 100 \r\n\r\n" + fine, false, Admitted}, // an interim response first
	}
	const most = 100_000
	var s *scripted
	var o *Outcome
	for slice := 100 * time.Millisecond; o == nil || len(o.Requests) < 10*len(ways) && slice < longEnough; slice *= 4 { // a busy machine needs longer for as many requests
		s = serveScript(t, func(n int) (string, bool) { w := ways[n%len(ways)]; return w.response, w.closes })
		p := short(s.addr())
		p.Prepare, p.Counters, p.Slice = numbered(most), 4*most, slice
		o = mustRun(t, p)
		s.stop()
	}
	unknown, lost := 0, 0
	for _, c := range o.Requests {
		n := s.seen["/"+strconv.Itoa(int(c.Counter))]
		if n > 1 {
			t.Fatalf("request %d was sent %d times", c.Counter, n)
		}
		switch {
		case c.Verdict == Unknown && n == 0:
			lost++ // sent on a connection that was closed already
		case c.Verdict == Unknown:
			unknown++
		case n == 0:
			t.Fatalf("request %d has a response, but was never sent", c.Counter)
		}
	}
	if unknown == 0 || lost == 0 {
		t.Errorf("%d requests got no response, %d met a closed connection: want both", unknown, lost)
	}
}

func TestMalformedResponses(t *testing.T) {
	for _, test := range []struct {
		response string
		closes   bool
		want     Verdict
	}{
		{"", true, Unknown},
		{fine[:20], true, Unknown},
		{fine[:len(fine)-1], true, Unknown},
		{"no HTTP\r\n\r\n", false, Unknown},
		{"HTTP/1.1 100 \r\n\r\n" + fine, false, Admitted},
		{ending, true, Admitted},
		{fine + fine, false, Admitted},
	} {
		s := serveScript(t, func(int) (string, bool) { return test.response, test.closes })
		p := short(s.addr(), Target{URI: "/"})
		p.Warmup, p.Slices = 0, 1
		o := enough(t, p, func(o *Outcome) bool { return len(o.Requests) > 0 })
		s.stop()
		if n := len(withVerdict(o.Requests, test.want)); n != len(o.Requests) || n == 0 {
			t.Errorf("%q, closes %v: %d of %d requests came to %d", test.response, test.closes, n, len(o.Requests), test.want)
		}
	}
}

// TestServerThatIsGone stops the server mid-run. Requests that cannot be sent must not be attributed to a
// counter.
func TestServerThatIsGone(t *testing.T) {
	t.Parallel()
	s := serveScript(t, func(int) (string, bool) { return fine, false })
	p := short(s.addr(), Target{URI: "/"})
	p.Slice = 100 * time.Millisecond
	p.OnSlice = func(i int) {
		if i == 0 {
			s.stop()
		}
	}
	o, err := Run(t.Context(), p)
	if err != nil {
		t.Fatal(err)
	}
	sent := 0
	for _, n := range s.seen {
		sent += n
	}
	if lost := len(o.Requests) - sent; lost < 0 || lost > p.Connections {
		t.Errorf("%d requests kept, the server saw %d of them", len(o.Requests), sent)
	}
	if o.Counts.Unknown == 0 || o.Counts.Unknown > uint64(p.Connections)*uint64(1+p.whole()/redialInterval) {
		t.Errorf("%d requests without a response, from a server that was gone for less than %v", o.Counts.Unknown, p.whole())
	}
}

// TestServerThatRespondsTooLate checks that requests are abandoned at the timeout, and that the load continues
// on a new connection.
func TestServerThatRespondsTooLate(t *testing.T) {
	t.Parallel()
	release := make(chan struct{})
	s := serveScript(t, func(n int) (string, bool) {
		if n < 4 {
			<-release
		}
		return fine, false
	})
	p := short(s.addr(), Target{URI: "/"})
	p.Timeout, p.Warmup, p.Slice = 300*time.Millisecond, 0, time.Second
	p.OnSlice = func(i int) {
		if i == p.Slices {
			close(release)
		}
	}
	o, err := Run(t.Context(), p)
	if err != nil {
		t.Fatal(err)
	}
	if len(withVerdict(o.Requests, Unknown)) < 4 || len(withVerdict(o.Requests, Admitted)) == 0 {
		t.Errorf("%d requests without a response, %d with one", len(withVerdict(o.Requests, Unknown)), len(withVerdict(o.Requests, Admitted)))
	}
}

// parrot is a connection that always returns the same response.
type parrot struct {
	net.Conn
	response  []byte
	sent      int
	deadlines []time.Time
}

func (p *parrot) Write(b []byte) (int, error) { p.sent++; return len(b), nil }
func (p *parrot) Read(b []byte) (int, error)  { return copy(b, p.response), nil }
func (p *parrot) Close() error                { return nil }

func (p *parrot) SetDeadline(t time.Time) error {
	p.deadlines = append(p.deadlines, t)
	return nil
}

// TestDeadlines sends requests for 10 s on one connection, and then one on the next. Each must get at least the
// timeout, and at most an eighth more.
func TestDeadlines(t *testing.T) {
	var stopped atomic.Bool
	w := newWire("parrot:0", 8*time.Second, &stopped)
	var req fasthttp.Request
	var resp fasthttp.Response
	req.Header.SetHost("parrot")
	now := time.Unix(1_000_000, 0)
	request := func(conn *parrot) {
		t.Helper()
		responded, err := w.exchange(&req, &resp, now)
		if err != nil || !responded || len(conn.deadlines) == 0 {
			t.Fatalf("%v, %v, deadlines %v", responded, err, conn.deadlines)
		}
		if left := conn.deadlines[len(conn.deadlines)-1].Sub(now); left < 8*time.Second || left > 9*time.Second {
			t.Fatalf("a request has %v", left)
		}
	}
	first, second := &parrot{response: []byte(fine)}, &parrot{response: []byte(fine)}
	w.attach(first)
	for range 100 {
		request(first)
		now = now.Add(100 * time.Millisecond)
	}
	if len(first.deadlines) > 11 {
		t.Errorf("the deadline was set %d times in 10 s", len(first.deadlines))
	}
	w.attach(second)
	request(second)

	stopped.Store(true)
	w.interrupt()
	if left := second.deadlines[len(second.deadlines)-1].Sub(now); left > 0 {
		t.Errorf("a request that is interrupted has %v", left)
	}
	if responded, err := w.exchange(&req, &resp, now); responded || err != nil || second.sent != 1 {
		t.Errorf("a request after the end: %v, %v, sent %d times", responded, err, second.sent-1)
	}
}
