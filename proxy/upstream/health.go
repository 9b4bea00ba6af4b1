package upstream

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/protobuf/proto"
)

// These constants control how a Group ejects targets and takes them back.
const (
	// rowOfFailures is the number of failures in a row that eject a target. Failures are: failed
	// connections; responses with 502, 503 or 504; and calls for which the gateway itself responds
	// with such a status, because the target sent no response or an invalid response. A 500 is no
	// failure: a 500 says something about the call, not about the backend.
	rowOfFailures = 5
	// firstEjection is the duration of the first ejection. Each further ejection lasts twice as
	// long, up to longestEjection. The duration starts again at firstEjection if the last ejection
	// ended more than forgetAfter ago.
	firstEjection, longestEjection, forgetAfter = 10 * time.Second, 5 * time.Minute, 5 * time.Minute
	// slowReturn is how long a target gets less than its full share of the calls after its return.
	// The share grows from a tenth to the full share.
	slowReturn = 10 * time.Second
	// holdOff is how long a target gets no calls after a refused connection. After this time, one
	// call tests the target.
	holdOff = time.Second
)

// monoTime is a time in nanoseconds since the process started. moment uses the monotonic clock, which
// nobody can set.
type monoTime int64

var processStart = time.Now()

func (g *Group) moment() monoTime { return monoTime(g.now().Sub(processStart)) }

// health is the state of a target. A Group shares this state with the Group that replaces it.
type health struct {
	inFlight atomic.Int64
	// row is the number of calls that have failed in a row.
	row atomic.Int32
	// lost is the moment at which the first call of the row failed. failsSince is the moment at
	// which the first check of the present row of failed checks failed.
	lost, failsSince atomic.Int64
	// refused is the moment until which the target gets no calls after a refused connection. 0:
	// there was no refused connection.
	refused atomic.Int64
	// from is the moment at which the target returned to the balance, or will return. 0: the target
	// was never out.
	from atomic.Int64
	// away is true until a call has noticed the end of an ejection.
	away atomic.Bool
	// failing is true if the target fails its health check.
	failing atomic.Bool

	mu sync.Mutex
	// ejections is the number of ejections that followed each other within forgetAfter.
	ejections int
	// refusals is true if refused connections caused the last ejection.
	refusals bool
}

// Event is a change in the state of a target.
type Event uint8

const (
	// Ejected: too many calls in a row have failed.
	Ejected Event = iota
	// Returned: an ejection is over.
	Returned
	// Failing: the target fails its health check.
	Failing
	// Passing: the target passes its health check again.
	Passing
	// Events is the number of events.
	Events
)

func (e Event) String() string {
	return [Events]string{"ejected", "returned", "failing", "passing"}[e]
}

// Change is an Event with its details.
type Change struct {
	Event Event
	// For is the duration of an ejection.
	For time.Duration
	// Cause is the last failure. Cause is nil for Returned and Passing.
	Cause error
}

// judge updates the health of a target after a call. hasTime is false if the call had too little
// time left for a connection. The target is then not blamed for a timeout.
func (g *Group) judge(t *target, status int, err error, hasTime bool) {
	failed, isOurs := err.(*Error) // errors.As would allocate
	switch {
	case err == nil && (status == 502 || status == 503 || status == 504):
		t.reached()
		g.failed(t, fmt.Errorf("status %d", status), false)
	case err == nil:
		t.reached()
		if t.row.Load() != 0 {
			t.row.Store(0)
		}
	case !isOurs:
		t.reached() // the request itself failed
	case failed.local:
	case failed.Unsent && (failed.Reason == Connect || failed.Reason == Timeout && hasTime):
		t.refused.Store(int64(g.moment()) + int64(holdOff))
		g.failed(t, err, true)
	case failed.Unsent: // all connections were in use, or the time was too short
	default:
		t.reached()
		if failed.Reason == Broken || failed.Reason == Timeout {
			g.failed(t, err, false)
		}
	}
}

// fails reports whether a target fails its health check. Without a check in the Group, the result
// is false.
func (g *Group) fails(t *target) bool { return g.check != nil && t.failing.Load() }

// reached records that the gateway had a connection to the target.
func (h *health) reached() {
	if h.refused.Load() != 0 {
		h.refused.Store(0)
	}
}

func (h *health) refuses(now monoTime) bool {
	until := h.refused.Load()
	return until != 0 && int64(now) < until
}

// claim reports whether this call may test a target that has refused a connection. false: another
// call is testing the target.
func (h *health) claim(now monoTime) bool {
	until := h.refused.Load()
	return until == 0 || h.refused.CompareAndSwap(until, int64(now)+int64(holdOff))
}

func (g *Group) failed(t *target, cause error, refused bool) {
	if g.lose(t) < rowOfFailures {
		return
	}
	if length := g.eject(t, refused); length > 0 {
		t.observer.Changed(Change{Event: Ejected, For: length, Cause: cause})
	}
}

// eject takes a target out of the balance and returns the duration. 0 means no ejection: the target
// was out already, or more than half of the targets would be out. This limit is a protection: a
// client could otherwise switch off a domain by calling a URL that always returns 503.
func (g *Group) eject(t *target, refused bool) (length time.Duration) {
	g.mu.Lock()
	defer g.mu.Unlock()
	now := g.moment()
	out := 1
	for _, other := range g.targets {
		isOut := g.fails(other) || int64(now) < other.from.Load()
		if other == t && isOut {
			return 0
		}
		if isOut {
			out++
		}
	}
	if 2*out > len(g.targets) {
		return 0
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if from := t.from.Load(); int64(now)-from > int64(forgetAfter) {
		t.ejections = 0
	}
	length = longestEjection
	if t.ejections < 5 {
		length = min(length, firstEjection<<t.ejections)
	}
	t.ejections++
	t.refusals = refused
	t.from.Store(int64(now) + int64(length))
	t.away.Store(true)
	return length
}

// returning is the part of its full share that a target gets now, from 0 to whole.
func (g *Group) returning(t *target, now monoTime) int64 {
	from := t.from.Load()
	if from == 0 {
		return whole
	}
	since := int64(now) - from
	if since < 0 {
		return 0
	}
	if t.away.Load() && t.away.CompareAndSwap(true, false) {
		t.observer.Changed(Change{Event: Returned})
	}
	if since >= int64(slowReturn) {
		return whole
	}
	return max(whole/10, whole*since/int64(slowReturn))
}

// checked updates the health of a target after a health check. The checks of one target call
// checked one after the other. failed is the number of checks in a row that failed before this
// check. The result is the new number.
func (g *Group) checked(t *target, err error, failed int) int {
	if outOfResources(err) {
		return failed
	}
	if err != nil {
		if failed == 0 {
			t.failsSince.Store(int64(g.moment()))
		}
		if failed++; failed >= checksToFail && !t.failing.Swap(true) {
			t.observer.Changed(Change{Event: Failing, Cause: err})
		}
		return failed
	}
	t.reached()
	if g.passes(t) {
		t.observer.Changed(Change{Event: Passing})
	}
	return 0
}

// passes takes a target back after a passed check. The result is true if the target was failing its
// health check before.
func (g *Group) passes(t *target) (failed bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	now, from := int64(g.moment()), t.from.Load()
	if t.refusals && now < from { // the check has shown that connections work
		from = now
		t.from.Store(from)
		t.row.Store(0)
	}
	if failed = t.failing.Load(); failed {
		t.from.Store(max(now, from))
		t.failing.Store(false)
	}
	return failed
}

// out says why a target is not tried. Empty means that the target is tried.
func (g *Group) out(t *target, now monoTime) string {
	switch left := t.from.Load() - int64(now); {
	case t.weight == 0:
		return "has weight 0"
	case g.fails(t):
		return "fails its health check"
	case t.refuses(now):
		return "has just refused a connection"
	case left > 0:
		return fmt.Sprintf("is ejected for %v more, after %d failures in a row", time.Duration(left).Round(time.Second), rowOfFailures)
	}
	return ""
}

// Healthy calls tell for each target. healthy is true if the target is in the balance.
func (g *Group) Healthy(tell func(label string, healthy bool)) {
	now := int64(g.moment())
	for _, t := range g.targets {
		tell(t.label, !g.fails(t) && now >= t.from.Load())
	}
}

// lose counts a failure of a target. The result is the number of failures in a row.
func (g *Group) lose(t *target) int32 {
	row := t.row.Add(1)
	if row == 1 {
		t.lost.Store(int64(g.moment()))
	}
	return row
}

// note records the result of a call to the only target. There is no other target to call, so the
// result changes only what Down reports.
func (g *Group) note(t *target, status int, err error) {
	failed, isOurs := err.(*Error) // errors.As would allocate
	switch {
	case err != nil && (!isOurs || failed.local || failed.Reason != Connect && failed.Reason != Broken && failed.Reason != Timeout):
		// This error says nothing about the target.
	case err != nil, status == 502, status == 503, status == 504:
		g.lose(t)
	case t.row.Load() != 0:
		t.row.Store(0)
	}
}

// Down calls tell for each target that is down, with the time since when. A target is down if its
// health check fails, or if all its last calls failed, at least rowOfFailures of them. Without new
// calls and checks, a target stays down. Down skips targets with weight 0.
func (g *Group) Down(tell func(label string, since time.Time)) {
	now := g.now()
	for _, t := range g.targets {
		since := monoTime(0)
		switch {
		case t.weight == 0:
			continue
		case g.fails(t):
			since = monoTime(t.failsSince.Load())
		case t.row.Load() >= rowOfFailures || int64(g.moment()) < t.from.Load():
			since = monoTime(t.lost.Load())
		default:
			continue
		}
		tell(t.label, now.Add(-time.Duration(g.moment()-since)))
	}
}

// Check is a health check. The check is either a GET, which passes with a status of 200 to 399, or
// a call of the gRPC health service, which passes with SERVING.
type Check struct {
	// Path is the whole path, optionally with a query. The path of the target's URL is not put
	// before Path.
	Path string
	// GRPC selects the gRPC health service. Service is the service to ask about; empty means the
	// whole server.
	GRPC    bool
	Service string
	// Interval is the pause between two checks of a target, plus or minus 10 %. Timeout bounds one
	// check: the connection and the response head.
	Interval, Timeout time.Duration
}

const (
	// checksToFail is the number of checks in a row that must fail before the target counts as
	// failing. One check may be lost. One passed check is enough to return.
	checksToFail = 2
	// recheckAfter is the longest pause after a first failed check. The next check then decides.
	recheckAfter = time.Second
	// checksAtOnce bounds the checks of a Group that run at the same time.
	checksAtOnce = 8
)

// Start begins the checks, if the Group has any. Start must be called at most once, and Stop must
// follow.
func (g *Group) Start() {
	if g.check == nil {
		return
	}
	ctx, stop := context.WithCancel(context.Background())
	g.stop = stop
	slots := make(chan struct{}, checksAtOnce)
	for _, t := range g.targets {
		g.running.Go(func() { g.watch(ctx, t, slots) })
	}
}

// Stop cancels the running checks and waits for their end. Stop may be called without Start, and
// more than once.
func (g *Group) Stop() {
	if g.stop != nil {
		g.stop()
	}
	g.running.Wait()
}

func (g *Group) watch(ctx context.Context, t *target, slots chan struct{}) {
	ask := t.server.checker()
	failed := 0
	// The random start spreads the checks of all domains over time.
	timer := time.NewTimer(rand.N(min(g.check.Interval, recheckAfter)))
	defer timer.Stop()
	for {
		select {
		case <-timer.C:
		case <-ctx.Done():
			return
		}
		select {
		case slots <- struct{}{}:
		case <-ctx.Done():
			return
		}
		err := ask(ctx, g.check)
		<-slots
		if ctx.Err() != nil {
			return
		}
		failed = g.checked(t, err, failed)
		pause := g.check.Interval
		if failed > 0 && failed < checksToFail {
			pause = min(pause, recheckAfter)
		}
		timer.Reset(pause - pause/10 + rand.N(pause/5))
	}
}

// checker returns a function that checks the backend once. Each check makes a new connection: a
// kept connection would not show that the backend accepts no new connections.
func (s *Server) checker() func(context.Context, *Check) error {
	dial := func(ctx context.Context, _, _ string) (net.Conn, error) {
		c, err := s.dialContext(ctx)
		if err != nil {
			return nil, err
		}
		return c.Conn, nil
	}
	transport := &http.Transport{
		DialContext: dial, DialTLSContext: dial, // the same addresses and TLS as for calls
		DisableKeepAlives: true, DisableCompression: true,
		MaxResponseHeaderBytes: int64(s.cfg.MaxHeader),
	}
	if s.cfg.Protocol == HTTP2 {
		transport.Protocols = new(http.Protocols)
		transport.Protocols.SetHTTP2(s.tls != nil)
		transport.Protocols.SetUnencryptedHTTP2(s.tls == nil)
	}
	origin := "http://" + s.host
	if s.tls != nil {
		origin = "https://" + s.host
	}
	return func(ctx context.Context, check *Check) error {
		ctx, cancel := context.WithTimeout(ctx, check.Timeout)
		defer cancel()
		req, err := check.request(ctx, origin)
		if err != nil {
			return err
		}
		req.Header.Set("User-Agent", "tollgate-check")
		resp, err := transport.RoundTrip(req) // RoundTrip follows no redirects
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		if check.GRPC {
			return readHealth(resp)
		}
		if resp.StatusCode < 200 || resp.StatusCode > 399 {
			return fmt.Errorf("status %d", resp.StatusCode)
		}
		return nil
	}
}

func (c *Check) request(ctx context.Context, origin string) (*http.Request, error) {
	if c.GRPC {
		return askHealth(ctx, origin, c.Service)
	}
	return http.NewRequestWithContext(ctx, http.MethodGet, origin+c.Path, nil)
}

// messageHead is the size of the prefix of each gRPC message: one byte that says whether the
// message is compressed, and four bytes for its length.
const messageHead = 5

// maxHealth bounds the response of a health service, in bytes.
const maxHealth = 1 << 10

// askHealth makes a request that calls grpc.health.v1.Health/Check.
func askHealth(ctx context.Context, origin, service string) (*http.Request, error) {
	message, err := proto.Marshal(&grpc_health_v1.HealthCheckRequest{Service: service})
	if err != nil {
		return nil, err
	}
	framed := append(binary.BigEndian.AppendUint32([]byte{0}, uint32(len(message))), message...)
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, origin+"/grpc.health.v1.Health/Check", bytes.NewReader(framed))
	if err == nil {
		req.Header.Set("Content-Type", "application/grpc")
		req.Header.Set("Te", "trailers")
	}
	return req, err
}

// readHealth returns an error unless the health service responds with SERVING.
func readHealth(resp *http.Response) error {
	body, err := io.ReadAll(io.LimitReader(resp.Body, maxHealth)) // the trailers follow the body
	if err != nil {
		return err
	}
	status, message := resp.Trailer.Get("Grpc-Status"), resp.Trailer.Get("Grpc-Message")
	if status == "" { // a response without a message has the status in its header
		status, message = resp.Header.Get("Grpc-Status"), resp.Header.Get("Grpc-Message")
	}
	if resp.StatusCode != http.StatusOK || status != "0" {
		return fmt.Errorf("the health service answered %d, grpc-status %q %s", resp.StatusCode, status, message)
	}
	var health grpc_health_v1.HealthCheckResponse
	if len(body) < messageHead || body[0] != 0 {
		return errors.New("the health service answered without a message")
	}
	if err := proto.Unmarshal(body[messageHead:], &health); err != nil {
		return err
	}
	if health.Status != grpc_health_v1.HealthCheckResponse_SERVING {
		return fmt.Errorf("the health service says %s", health.Status)
	}
	return nil
}
