package load

import (
	"bufio"
	"context"
	"fmt"
	"net"
	"sort"
	"strings"
	"sync/atomic"
	"time"

	"github.com/valyala/fasthttp"

	"github.com/tollgate/tollgate/proxy/hmacsign"
	"github.com/tollgate/tollgate/proxy/plugin/jwtauth"
)

// redialInterval is how long a connection that could not be made again waits, so
// that calls to a server that is down do not take the cores from the others.
const redialInterval = 10 * time.Millisecond

// caller makes the calls of one connection.
type caller struct {
	load     *load
	number   int // of the connection
	wire     *wire
	recorder *recorder
	req      fasthttp.Request
	resp     fasthttp.Response
	history  history
	made     int64 // calls that were begun, or could not be for want of a connection
}

// run makes calls until the load is over or stopped.
func (c *caller) run(ctx context.Context) error {
	l := c.load
	var due, lateness time.Duration
	for free := l.clock(); free < l.whole && !l.stopped.Load(); c.made++ {
		if l.pacer != nil {
			i := c.made*int64(l.plan.Connections) + int64(c.number)
			if due = l.pacer.due(i); due >= l.whole {
				return nil
			}
			if due > free {
				l.pacer.wait(c.number, i)
			}
		}
		counter, err := c.prepare()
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

// prepare makes the next call ready.
func (c *caller) prepare() (counter int, err error) {
	p := c.load.plan
	counter = p.Prepare(&c.req, c.number, int(c.made))
	if counter >= p.Counters || counter < -1 {
		return 0, fmt.Errorf("load plan: Prepare has call %d of connection %d on counter %d: must be -1 or below Counters, %d",
			c.made, c.number, counter, p.Counters)
	}
	if len(c.req.Header.Host()) == 0 {
		c.req.Header.SetHost(c.wire.addr)
	}
	return counter, nil
}

// request makes one call and records it. It returns when it was over.
func (c *caller) request(ctx context.Context, counter int, begin, due, lateness time.Duration) (end time.Duration, err error) {
	l := c.load
	if err := c.wire.dial(ctx); err != nil {
		// Nothing was sent: no quota can have counted it.
		c.record(Unknown, l.clock(), due, lateness)
		pause(ctx, redialInterval)
		return l.clock(), nil
	}
	verdict := Unknown
	responded, err := c.wire.exchange(&c.req, &c.resp, l.began.Add(begin))
	if err != nil {
		return 0, fmt.Errorf("load plan: Prepare made call %d of connection %d, which cannot be written: %w", c.made, c.number, err)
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

// record counts a call in the slice that it was over in.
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

// unsent is how many calls of the connection were due by the end of an open
// loop that was not stopped, and were not made.
func (c *caller) unsent() uint64 {
	l := c.load
	step := int64(l.plan.Connections)
	most := int(l.plan.Rate*l.whole.Seconds())/l.plan.Connections + 2
	return uint64(sort.Search(most, func(n int) bool {
		return l.pacer.due((c.made+int64(n))*step+int64(c.number)) >= l.whole
	}))
}

// pause waits for d, or until ctx is over.
func pause(ctx context.Context, d time.Duration) {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
	case <-ctx.Done():
	}
}

const (
	// wireBuffer bounds the header of an answer, bytes.
	wireBuffer = 8 << 10
	// mostBody bounds the body of an answer, bytes.
	mostBody = 64 << 20
)

// wire is one keep-alive connection. fasthttp reads and writes the messages;
// the exchange is our own, so that it shows that no call is sent twice: an HTTP
// client sends again what it holds to be repeatable, where the connection turns
// out closed, and a quota would count that.
type wire struct {
	addr    string
	timeout time.Duration
	// open is the connection, nil where there is none. Other goroutines read it.
	open atomic.Pointer[net.Conn]
	// stopped is set, before interrupt is called, once no call is to begin.
	stopped *atomic.Bool
	// until is the deadline of open.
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

// dial makes the connection, unless there is one, within the timeout.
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

// attach makes conn the connection.
func (w *wire) attach(conn net.Conn) {
	w.r.Reset(conn)
	w.w.Reset(conn)
	w.until = time.Time{}
	w.open.Store(&conn)
}

// exchange sends req once and reads the answer into resp, within the timeout
// and an eighth of it. It reports false if there is no answer; whether the call
// was sent then is not known. An error says that req is none, and was not sent.
// There must be a connection; now is the present.
func (w *wire) exchange(req *fasthttp.Request, resp *fasthttp.Response, now time.Time) (responded bool, err error) {
	conn := *w.open.Load()
	// To set a deadline takes 0.13 µs, where all else that a call costs on this
	// side, but for the system's part, takes 0.57: one is good for several.
	if now.Add(w.timeout).After(w.until) {
		w.until = now.Add(w.timeout + w.timeout/8)
		_ = conn.SetDeadline(w.until) // of a closed connection: reading tells
	}
	if w.stopped.Load() { // only now: interrupt's deadline may just have been moved
		return false, nil
	}
	err = req.Write(w.w)
	sent := w.w.Flush()
	if err != nil && sent == nil {
		w.close()
		return false, err
	}
	// Even when the call could not be sent to its end, there may be an answer:
	// a server that refuses a large body in the middle answers, then closes.
	resp.SkipBody = req.Header.IsHead()
	if err := resp.ReadLimitBody(w.r, mostBody); err != nil {
		w.close()
		return false, nil
	}
	// Bytes behind the answer would be taken for the next call's.
	if sent != nil || resp.ConnectionClose() || req.ConnectionClose() || w.r.Buffered() > 0 {
		w.close()
	}
	return true, nil
}

// interrupt ends the call that is under way, if there is one. It may be called
// by another goroutine, after stopped is set.
func (w *wire) interrupt() {
	if conn := w.open.Load(); conn != nil {
		_ = (*conn).SetDeadline(time.Unix(1, 0)) // a closed one needs none
	}
}

// close closes the connection, if there is one.
func (w *wire) close() {
	if conn := w.open.Swap(nil); conn != nil {
		_ = (*conn).Close()
	}
}

// HMAC makes the calls of a Plan for domains with the plugin HMAC: as Plain,
// signed with the domain's secret key, at the time of the call. What is signed
// tells whole seconds, so a target is signed once a second, for all connections.
func HMAC(secretKey string, targets ...Target) func(req *fasthttp.Request, conn, n int) (counter int) {
	next := inTurn(targets)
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

// SingleUse makes the calls of a Plan for domains whose signatures are good once:
// as HMAC, but each call has a query of its own, and a signature.
func SingleUse(secretKey string, targets ...Target) func(req *fasthttp.Request, conn, n int) (counter int) {
	next := inTurn(targets)
	return func(req *fasthttp.Request, conn, n int) int {
		own := targets[next(req, n)]
		separator := "?"
		if strings.Contains(own.URI, "?") {
			separator = "&"
		}
		own.URI = fmt.Sprintf("%s%scall=%d-%d", own.URI, separator, conn, n)
		s := sign(secretKey, &own, time.Now().Unix())
		req.SetRequestURI(own.URI)
		req.Header.Set(hmacsign.TimestampField, s.timestamp)
		req.Header.Set(hmacsign.AuthorizationField, s.authorization)
		return own.Counter
	}
}

// signature is what signs the calls of one target within a second.
type signature struct {
	second                   int64 // Unix time
	timestamp, authorization string
}

func sign(secretKey string, t *Target, second int64) *signature {
	timestamp := time.Unix(second, 0).UTC().Format(time.RFC3339)
	return &signature{second, timestamp, hmacsign.Sign(secretKey, t.method(), t.URI, timestamp)}
}

// JWT makes the calls of a Plan for domains with the plugin JWT: as Plain, with
// one token, made now, that is good for ttl, 1 s or more: the load must be over
// by then. An empty issuer leaves it out.
func JWT(secretKey, issuer string, ttl time.Duration, targets ...Target) (func(req *fasthttp.Request, conn, n int) (counter int), error) {
	if ttl < time.Second {
		return nil, fmt.Errorf("a token that is good for %v: must be 1s or more", ttl)
	}
	token, err := jwtauth.Issue(secretKey, issuer, ttl, time.Now(), nil)
	if err != nil {
		return nil, err
	}
	return Plain(WithHeader(targets, "Authorization", token)...), nil
}

// WithHeader is the targets with one more field in the header of each.
func WithHeader(targets []Target, name, value string) []Target {
	more := make([]Target, len(targets))
	for i, t := range targets {
		t.Header = append(t.Header[:len(t.Header):len(t.Header)], [2]string{name, value})
		more[i] = t
	}
	return more
}
