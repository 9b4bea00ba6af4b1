package load

import (
	"bufio"
	"context"
	"fmt"
	"net"
	"slices"
	"sort"
	"strings"
	"sync/atomic"
	"time"

	"github.com/valyala/fasthttp"

	"github.com/tollgate/tollgate/proxy/hmacsign"
	"github.com/tollgate/tollgate/proxy/plugin/jwtauth"
)

// redialInterval is the backoff after a failed dial. It keeps requests to a dead server from taking CPU away
// from the live ones.
const redialInterval = 10 * time.Millisecond

// caller sends the requests for one connection.
type caller struct {
	load     *load
	number   int   // connection index
	wire     *wire // nil if the plan has a Call
	recorder *recorder
	req      fasthttp.Request
	resp     fasthttp.Response
	history  history
	made     int64 // requests attempted, including failed dials
}

// run sends requests until the load ends or is stopped.
func (c *caller) run(ctx context.Context) error {
	l := c.load
	var due, lateness time.Duration
	for free := l.clock(); free < l.whole && !l.stopped.Load(); c.made++ {
		if l.pacer != nil {
			i := c.made*int64(l.plan.Connections) + int64(c.number)
			due = l.pacer.due(i)
			if due >= l.whole {
				return nil
			}
			if due > free {
				l.pacer.wait(c.number, i)
			}
		}

		counter, err := c.prepare(ctx)
		if err != nil {
			return err
		}

		begin := l.clock()
		switch {
		case l.stopped.Load() || begin >= l.whole:
			return nil
		case l.pacer != nil:
			lateness = begin - max(due, free)
		default:
			due = begin
		}

		end, err := c.request(ctx, counter, begin, due, lateness)
		if err != nil {
			return err
		}
		free = end
	}
	return nil
}

// laterInterval is the backoff after Plan.Prepare has returned Later.
const laterInterval = time.Millisecond

// prepare builds the next request, unless the load ends first.
func (c *caller) prepare(ctx context.Context) (counter int, err error) {
	p := c.load.plan
	if p.Call != nil {
		if p.Counters == 0 {
			return -1, nil
		}
		return 0, nil
	}

	counter = p.Prepare(&c.req, c.number, int(c.made))
	for counter == Later {
		if c.load.stopped.Load() || c.load.clock() >= c.load.whole {
			return -1, nil
		}
		sleep(ctx, laterInterval)
		counter = p.Prepare(&c.req, c.number, int(c.made))
	}
	if counter >= p.Counters || counter < -1 {
		return 0, fmt.Errorf("load plan: Prepare assigned request %d of connection %d to counter %d: "+
			"must be -1 or below Counters, %d",
			c.made, c.number, counter, p.Counters)
	}

	if len(c.req.Header.Host()) == 0 {
		c.req.Header.SetHost(c.wire.addr)
	}
	return counter, nil
}

// request sends one request, records it, and returns its completion time.
func (c *caller) request(
	ctx context.Context, counter int, begin, due, lateness time.Duration,
) (end time.Duration, err error) {
	l := c.load
	if l.plan.Call != nil {
		return c.call(ctx, counter, begin, due, lateness), nil
	}

	if err := c.wire.dial(ctx); err != nil {
		// Nothing was sent, so no quota can have counted the request.
		c.record(Unknown, l.clock(), due, lateness)
		sleep(ctx, redialInterval)
		return l.clock(), nil
	}

	verdict := Unknown
	responded, err := c.wire.exchange(&c.req, &c.resp, l.began.Add(begin))
	if err != nil {
		return 0, fmt.Errorf("load plan: Prepare built request %d of connection %d, which cannot be written: %w",
			c.made, c.number, err)
	}
	end = l.clock()
	if responded {
		verdict = min(l.judge(&c.resp), Unknown)
	}

	if counter >= 0 {
		c.history.add(Request{Counter: int32(counter), Verdict: verdict, Begin: begin, End: end})
	}
	c.record(verdict, end, due, lateness)
	return end, nil
}

// call is like request, but uses the plan's Call.
func (c *caller) call(ctx context.Context, counter int, begin, due, lateness time.Duration) (end time.Duration) {
	l := c.load
	bounded, cancel := context.WithTimeout(ctx, l.plan.timeout())
	defer cancel()

	verdict := min(l.plan.Call(bounded, c.number), Unknown)
	end = l.clock()
	if counter >= 0 {
		c.history.add(Request{Counter: int32(counter), Verdict: verdict, Begin: begin, End: end})
	}
	c.record(verdict, end, due, lateness)

	if verdict == Unknown {
		sleep(ctx, redialInterval)
		return l.clock()
	}
	return end
}

// record counts a request in the slice in which it completed.
func (c *caller) record(v Verdict, end, due, lateness time.Duration) {
	l := c.load
	if end >= l.whole && v == Unknown {
		c.recorder.lost()
		return
	}

	slice := -1
	if end >= l.plan.Warmup {
		slice = int((end - l.plan.Warmup) / l.plan.Slice)
	}
	c.recorder.request(slice, v, end-due, lateness)
}

// unsent returns how many of this connection's requests were due but never sent. It applies to an open loop
// that ran to completion.
func (c *caller) unsent() uint64 {
	l := c.load
	step := int64(l.plan.Connections)
	upperBound := int(l.plan.Rate*l.whole.Seconds())/l.plan.Connections + 2
	return uint64(sort.Search(upperBound, func(n int) bool {
		return l.pacer.due((c.made+int64(n))*step+int64(c.number)) >= l.whole
	}))
}

// sleep waits for d, or until ctx is done.
func sleep(ctx context.Context, d time.Duration) {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
	case <-ctx.Done():
	}
}

const (
	// wireBuffer is the maximum size of a response header, in bytes.
	wireBuffer = 8 << 10
	// maxBody is the maximum size of a response body, in bytes.
	maxBody = 64 << 20
)

// wire is one keep-alive connection. It uses fasthttp only to read and write messages, which guarantees that no
// request is sent twice. A full HTTP client would retry idempotent requests on a closed connection, and the
// quota would count the retries.
type wire struct {
	addr    string
	timeout time.Duration
	// open is the current connection, or nil. Other goroutines read it.
	open atomic.Pointer[net.Conn]
	// stopped prevents new requests. It is set before interrupt is called.
	stopped *atomic.Bool
	// until is the current connection's deadline.
	until time.Time
	r     *bufio.Reader
	w     *bufio.Writer
}

func newWire(addr string, timeout time.Duration, stopped *atomic.Bool) *wire {
	return &wire{
		addr: addr, timeout: timeout, stopped: stopped,
		r: bufio.NewReaderSize(nil, wireBuffer), w: bufio.NewWriterSize(nil, wireBuffer),
	}
}

// dial connects within the timeout, unless the wire is already connected.
func (w *wire) dial(ctx context.Context) error {
	if w.open.Load() != nil {
		return nil
	}
	d := net.Dialer{Timeout: w.timeout}
	conn, err := d.DialContext(ctx, "tcp", w.addr)
	if err != nil {
		return err
	}
	w.attach(conn)
	return nil
}

// attach switches the wire to conn.
func (w *wire) attach(conn net.Conn) {
	w.r.Reset(conn)
	w.w.Reset(conn)
	w.until = time.Time{}
	w.open.Store(&conn)
}

// exchange sends req once and reads the response into resp, waiting up to 9/8 of the timeout from now. The wire
// must be connected. If responded is false, the request may or may not have been sent. An error means that req
// is invalid and was not sent.
func (w *wire) exchange(req *fasthttp.Request, resp *fasthttp.Response, now time.Time) (responded bool, err error) {
	conn := *w.open.Load()
	// Setting a deadline takes 0.13 µs, compared with 0.57 µs for all the other user-space work on a request.
	// Several requests therefore share one deadline.
	if now.Add(w.timeout).After(w.until) {
		w.until = now.Add(w.timeout + w.timeout/8)
		_ = conn.SetDeadline(w.until) // if conn is closed, the read will fail
	}
	if w.stopped.Load() { // check last, since we may have overwritten interrupt's deadline
		return false, nil
	}

	err = req.Write(w.w)
	flushErr := w.w.Flush()
	if err != nil && flushErr == nil {
		w.close()
		return false, err
	}

	// There may be a response even if the write failed, because a server can reject a large body partway
	// through, respond, and close the connection.
	resp.SkipBody = req.Header.IsHead()
	if err := resp.ReadLimitBody(w.r, maxBody); err != nil {
		w.close()
		return false, nil
	}

	// Trailing bytes would be mistaken for the next response.
	if flushErr != nil || resp.ConnectionClose() || req.ConnectionClose() || w.r.Buffered() > 0 {
		w.close()
	}
	return true, nil
}

// interrupt aborts any in-flight request. Another goroutine may call it after setting stopped.
func (w *wire) interrupt() {
	if conn := w.open.Load(); conn != nil {
		_ = (*conn).SetDeadline(time.Unix(1, 0)) // fails only if already closed
	}
}

// close closes the connection, if there is one.
func (w *wire) close() {
	if conn := w.open.Swap(nil); conn != nil {
		_ = (*conn).Close()
	}
}

// HMAC is like Plain, but signs each request with secretKey for the HMAC plugin. Timestamps have one-second
// resolution, so each target is signed once per second and all connections share the signature.
func HMAC(secretKey string, targets ...Target) func(req *fasthttp.Request, conn, n int) (counter int) {
	next := roundRobin(targets)
	signatures := make([]atomic.Pointer[signature], len(targets))
	return func(req *fasthttp.Request, _, n int) int {
		i := next(req, n)
		now := time.Now().Unix()
		s := signatures[i].Load()
		if s == nil || s.second != now {
			s = sign(secretKey, &targets[i], now)
			signatures[i].Store(s)
		}

		if string(req.Header.Peek(hmacsign.AuthorizationField)) != s.authorization {
			req.Header.Set(hmacsign.TimestampField, s.timestamp)
			req.Header.Set(hmacsign.AuthorizationField, s.authorization)
		}
		return targets[i].Counter
	}
}

// SingleUse is like HMAC, but gives every request a unique query and signature, for APIs that accept each
// signature only once.
func SingleUse(secretKey string, targets ...Target) func(req *fasthttp.Request, conn, n int) (counter int) {
	next := roundRobin(targets)
	return func(req *fasthttp.Request, conn, n int) int {
		target := targets[next(req, n)]
		separator := "?"
		if strings.Contains(target.URI, "?") {
			separator = "&"
		}
		target.URI = fmt.Sprintf("%s%scall=%d-%d", target.URI, separator, conn, n)

		s := sign(secretKey, &target, time.Now().Unix())
		req.SetRequestURI(target.URI)
		req.Header.Set(hmacsign.TimestampField, s.timestamp)
		req.Header.Set(hmacsign.AuthorizationField, s.authorization)
		return target.Counter
	}
}

// signature authenticates one target's requests for one second.
type signature struct {
	second                   int64 // Unix time
	timestamp, authorization string
}

func sign(secretKey string, t *Target, second int64) *signature {
	timestamp := time.Unix(second, 0).UTC().Format(time.RFC3339)
	return &signature{second, timestamp, hmacsign.Sign(secretKey, t.method(), t.URI, timestamp)}
}

// JWT is like Plain, but adds a token for the JWT plugin. The token is issued once and is valid for ttl, which
// must be at least 1 s and outlast the load. An empty issuer is omitted.
func JWT(
	secretKey, issuer string, ttl time.Duration, targets ...Target,
) (func(req *fasthttp.Request, conn, n int) (counter int), error) {
	if ttl < time.Second {
		return nil, fmt.Errorf("token lifetime %v: must be 1s or more", ttl)
	}
	token, err := jwtauth.Issue(secretKey, issuer, ttl, time.Now(), nil)
	if err != nil {
		return nil, err
	}
	return Plain(WithHeader(targets, "Authorization", token)...), nil
}

// WithHeader returns a copy of targets with a header added to each.
func WithHeader(targets []Target, name, value string) []Target {
	more := make([]Target, len(targets))
	for i, t := range targets {
		t.Header = append(slices.Clip(t.Header), [2]string{name, value})
		more[i] = t
	}
	return more
}
