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
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/protobuf/proto"
)

// Passive health checking parameters.
const (
	// failureThreshold is the number of consecutive failures that eject a target. A failure is a connection error,
	// a missing or invalid response, or status 502, 503 or 504. Status 500 doesn't count, because it usually
	// reflects the request rather than the backend.
	failureThreshold = 5
	// The ejection time starts at firstEjection and doubles up to longestEjection. It resets once the last
	// ejection ended more than forgetAfter ago.
	firstEjection   = 10 * time.Second
	longestEjection = 5 * time.Minute
	forgetAfter     = 5 * time.Minute
	// maxDoublings is how often firstEjection must double to exceed longestEjection.
	maxDoublings = 5
	// slowStart is the slow start period, during which a returning target ramps up from a tenth of its share.
	slowStart = 10 * time.Second
	// holdOff is how long a target is skipped after refusing a connection. One request then probes it.
	holdOff = time.Second
)

// monoTime is the time since the process started, in nanoseconds on the monotonic clock.
type monoTime int64

var processStart = time.Now()

func (g *Group) monoNow() monoTime { return monoTime(g.now().Sub(processStart)) }

// health is a target's health state, which a Group shares with its replacement.
type health struct {
	inFlight atomic.Int64
	// consecutiveFailures counts consecutive failed requests.
	consecutiveFailures atomic.Int32
	// firstFailureAt is the monoTime at which the current run of failed requests began. failsSince is the same for failed
	// health checks.
	firstFailureAt, failsSince atomic.Int64
	// refusedUntil is the monoTime until which the target is skipped after refusing a connection, or 0.
	refusedUntil atomic.Int64
	// returnsAt is the monoTime at which the target returned, or will return, to the rotation. It is 0 if the target
	// never left.
	returnsAt atomic.Int64
	// isEjected is true from an ejection until a request notices that the ejection has expired.
	isEjected atomic.Bool
	// failing is true while the target is failing its health check.
	failing  atomic.Bool
	backoffs backoffs

	mu sync.Mutex
	// ejections counts successive ejections that were less than forgetAfter apart.
	ejections int
	// refusals is true if refused connections caused the last ejection.
	refusals bool
}

// Event is a change in the state of a target.
type Event uint8

const (
	// Ejected means that too many consecutive requests failed.
	Ejected Event = iota
	// Returned means that an ejection has expired.
	Returned
	// Failing means that the target started failing its health check.
	Failing
	// Passing means that the target passes its health check again.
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
	// Cause is the last failure, or nil for Returned and Passing.
	Cause error
}

// recordResult updates a target's health after a request. hasTime is false if the request had too little time left to
// connect, in which case a timeout is not the target's fault.
func (g *Group) recordResult(t *target, status int, err error, hasTime bool) {
	failed, isUpstream := err.(*Error) // errors.As would allocate
	switch {
	case err == nil && isFailureStatus(status):
		t.reached()
		g.countTowardsEjection(t, fmt.Errorf("status %d", status), false)
	case err == nil:
		t.reached()
		if t.consecutiveFailures.Load() != 0 {
			t.consecutiveFailures.Store(0)
		}
	case !isUpstream:
		t.reached() // the request itself failed
	case failed.local:
	case failed.Unsent:
		// Otherwise all connections were in use, or the time was too short.
		couldNotConnect := failed.Reason == Connect || (failed.Reason == Timeout && hasTime)
		if couldNotConnect {
			t.refusedUntil.Store(int64(g.monoNow()) + int64(holdOff))
			g.countTowardsEjection(t, err, true)
		}
	default:
		t.reached()
		if failed.Reason == Broken || failed.Reason == Timeout {
			g.countTowardsEjection(t, err, false)
		}
	}
}

// isFailureStatus reports whether a response counts against its target's health.
func isFailureStatus(status int) bool {
	return status == http.StatusBadGateway || status == http.StatusServiceUnavailable || status == http.StatusGatewayTimeout
}

// isTargetFault reports whether err has one of the given reasons, and was caused by neither the gateway nor the client.
func isTargetFault(err error, reasons ...Reason) bool {
	failed, ok := err.(*Error) // errors.As would allocate
	return ok && !failed.local && slices.Contains(reasons, failed.Reason)
}

// failsCheck reports whether a target is failing its health check, if the Group has one.
func (g *Group) failsCheck(t *target) bool { return g.check != nil && t.failing.Load() }

// reached records a successful connection to the target.
func (h *health) reached() {
	if h.refusedUntil.Load() != 0 {
		h.refusedUntil.Store(0)
	}
}

func (h *health) refuses(now monoTime) bool {
	until := h.refusedUntil.Load()
	return until != 0 && int64(now) < until
}

// claimProbe reports whether this request may probe a target that refused a connection. It returns false if another
// request is already doing so.
func (h *health) claimProbe(now monoTime) bool {
	until := h.refusedUntil.Load()
	return until == 0 || h.refusedUntil.CompareAndSwap(until, int64(now)+int64(holdOff))
}

func (g *Group) countTowardsEjection(t *target, cause error, refused bool) {
	if g.recordFailure(t) < failureThreshold {
		return
	}
	if length := g.eject(t, refused); length > 0 {
		t.observer.Changed(Change{Event: Ejected, For: length, Cause: cause})
	}
}

// eject removes a target from the rotation and returns the duration of the ejection. It returns 0 if the target
// is already out, or if ejecting it would leave more than half the targets out. Without that cap, a client
// could take down an API by requesting a URL that always returns 503.
func (g *Group) eject(t *target, refused bool) (length time.Duration) {
	g.mu.Lock()
	defer g.mu.Unlock()

	now := g.monoNow()
	out := 1
	for _, other := range g.targets {
		isOut := g.failsCheck(other) || int64(now) < other.returnsAt.Load()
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
	if from := t.returnsAt.Load(); int64(now)-from > int64(forgetAfter) {
		t.ejections = 0
	}
	length = longestEjection
	if t.ejections < maxDoublings {
		length = min(length, firstEjection<<t.ejections)
	}

	t.ejections++
	t.refusals = refused
	t.returnsAt.Store(int64(now) + int64(length))
	t.isEjected.Store(true)
	return length
}

// sharePercent returns the percentage of its normal share that a target currently gets, from 0 to 100 (the
// constant fullShare).
func (g *Group) sharePercent(t *target, now monoTime) int64 {
	from := t.returnsAt.Load()
	if from == 0 {
		return fullShare
	}
	since := int64(now) - from
	if since < 0 {
		return 0
	}

	if t.isEjected.Load() && t.isEjected.CompareAndSwap(true, false) {
		t.observer.Changed(Change{Event: Returned})
	}
	if since >= int64(slowStart) {
		return fullShare
	}
	return max(fullShare/10, fullShare*since/int64(slowStart))
}

// recordCheck updates a target's health after a check. It takes and returns the number of consecutive failed
// checks, and must not be called concurrently for the same target.
func (g *Group) recordCheck(t *target, err error, failed int) int {
	if outOfResources(err) {
		return failed
	}

	if err != nil {
		if failed == 0 {
			t.failsSince.Store(int64(g.monoNow()))
		}
		failed++
		if failed >= checksToFail && !t.failing.Swap(true) {
			t.observer.Changed(Change{Event: Failing, Cause: err})
		}
		return failed
	}

	t.reached()
	if g.restore(t) {
		t.observer.Changed(Change{Event: Passing})
	}
	return 0
}

// restore restores a target after a successful check, and reports whether it had been failing.
func (g *Group) restore(t *target) (failed bool) {
	t.mu.Lock()
	defer t.mu.Unlock()

	now := int64(g.monoNow())
	from := t.returnsAt.Load()
	if t.refusals && now < from { // the check has shown that connections work
		from = now
		t.returnsAt.Store(from)
		t.consecutiveFailures.Store(0)
	}

	failed = t.failing.Load()
	if failed {
		t.returnsAt.Store(max(now, from))
		t.failing.Store(false)
	}
	return failed
}

// skipReason explains why a target is skipped, or returns "" if it is eligible.
func (g *Group) skipReason(t *target, now monoTime) string {
	switch left := t.returnsAt.Load() - int64(now); {
	case t.weight == 0:
		return "has weight 0"
	case g.failsCheck(t):
		return "is failing its health check"
	case t.refuses(now):
		return "has just refused a connection"
	case left > 0:
		return fmt.Sprintf("is ejected for another %v, after %d consecutive failures",
			time.Duration(left).Round(time.Second), failureThreshold)
	}
	return ""
}

// Healthy calls report with each target's label and whether that target is in the rotation.
func (g *Group) Healthy(report func(label string, healthy bool)) {
	now := int64(g.monoNow())
	for _, t := range g.targets {
		report(t.label, !g.failsCheck(t) && now >= t.returnsAt.Load())
	}
}

// recordFailure counts a failure and returns the number of consecutive failures.
func (g *Group) recordFailure(t *target) int32 {
	failures := t.consecutiveFailures.Add(1)
	if failures == 1 {
		t.firstFailureAt.Store(int64(g.monoNow()))
	}
	return failures
}

// recordSingleResult records the result of a request to a Group's only target. Since there is no other target to fail over
// to, the result only affects what Down reports.
func (g *Group) recordSingleResult(t *target, status int, err error) {
	switch {
	case err != nil && !isTargetFault(err, Connect, Broken, Timeout):
	// This error says nothing about the target.
	case err != nil, isFailureStatus(status):
		g.recordFailure(t)
	case t.consecutiveFailures.Load() != 0:
		t.consecutiveFailures.Store(0)
	}
}

// Down calls report for each target that is down, passing the time it went down. A target is down if
// it is failing its health check, or if at least failureThreshold consecutive requests have failed. It stays down
// until a request or check shows otherwise. Targets with weight 0 are ignored.
func (g *Group) Down(report func(label string, since time.Time)) {
	now := g.now()
	for _, t := range g.targets {
		since := monoTime(0)
		switch {
		case t.weight == 0:
			continue
		case g.failsCheck(t):
			since = monoTime(t.failsSince.Load())
		case t.consecutiveFailures.Load() >= failureThreshold || int64(g.monoNow()) < t.returnsAt.Load():
			since = monoTime(t.firstFailureAt.Load())
		default:
			continue
		}
		report(t.label, now.Add(-time.Duration(g.monoNow()-since)))
	}
}

// Check is an active health check. It is either a GET that must return a status from 200 to 399, or a gRPC
// health call that must return SERVING.
type Check struct {
	// Path is an absolute path with an optional query. The target's base path is not prepended.
	Path string
	// GRPC selects the gRPC health protocol. Service is the service to check, or empty for the whole server.
	GRPC    bool
	Service string
	// Interval is the time between a target's checks, with 10% jitter. Timeout limits the time to connect and
	// receive the response head.
	Interval, Timeout time.Duration
}

const (
	// checksToFail is the number of consecutive failed checks that mark a target as failing. Requiring two
	// tolerates one lost check. A single successful check restores the target.
	checksToFail = 2
	// recheckAfter caps the interval after a first failed check.
	recheckAfter = time.Second
	// checksAtOnce limits a Group's concurrent checks.
	checksAtOnce = 8
)

// Start starts the health checks, if any. It may be called at most once, and must be followed by Stop.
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

// Stop cancels the health checks and waits for them. It is safe to call repeatedly or without Start.
func (g *Group) Stop() {
	if g.stop != nil {
		g.stop()
	}
	g.running.Wait()
}

func (g *Group) watch(ctx context.Context, t *target, slots chan struct{}) {
	runCheck := t.server.checker()
	failed := 0
	// A random initial delay spreads out the checks of different APIs.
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

		err := runCheck(ctx, g.check)
		<-slots
		if ctx.Err() != nil {
			return
		}

		failed = g.recordCheck(t, err, failed)
		interval := g.check.Interval
		if failed > 0 && failed < checksToFail {
			interval = min(interval, recheckAfter)
		}
		timer.Reset(interval - interval/10 + rand.N(interval/5))
	}
}

// checker returns a function that checks the backend once. Each check opens a new connection, because a reused
// one would hide a backend that has stopped accepting connections.
func (s *Server) checker() func(context.Context, *Check) error {
	dial := func(ctx context.Context, _, _ string) (net.Conn, error) {
		c, err := s.dialContext(ctx)
		if err != nil {
			return nil, err
		}
		return c.Conn, nil
	}

	transport := &http.Transport{
		DialContext:            dial,
		DialTLSContext:         dial, // same addresses and TLS settings as requests
		DisableKeepAlives:      true,
		DisableCompression:     true,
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
		req.Host = s.hostHeader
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
		return newHealthRequest(ctx, origin, c.Service)
	}
	return http.NewRequestWithContext(ctx, http.MethodGet, origin+c.Path, nil)
}

// messageHead is the size of a gRPC message prefix, which is a compression flag and a four-byte length.
const messageHead = 5

// maxHealth limits the size of a gRPC health response, in bytes.
const maxHealth = 1 << 10

// newHealthRequest builds a request for grpc.health.v1.Health/Check.
func newHealthRequest(ctx context.Context, origin, service string) (*http.Request, error) {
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
		return fmt.Errorf("the health service returned HTTP %d, grpc-status %q %s", resp.StatusCode, status, message)
	}

	var health grpc_health_v1.HealthCheckResponse
	if len(body) < messageHead || body[0] != 0 {
		return errors.New("the health service returned no message")
	}
	if err := proto.Unmarshal(body[messageHead:], &health); err != nil {
		return err
	}
	if health.Status != grpc_health_v1.HealthCheckResponse_SERVING {
		return fmt.Errorf("the health service reports %s", health.Status)
	}
	return nil
}
