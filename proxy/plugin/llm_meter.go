package plugin

import (
	"cmp"
	"context"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/proxy/plugin/content"
	"github.com/tollgate/tollgate/proxy/plugin/llm"
	"github.com/tollgate/tollgate/proxy/telemetry/accesslog"
	"github.com/tollgate/tollgate/proxy/upstream"
)

// A provider reports the usage at the end of its response, and keeps billing after the client has left. This file follows an
// LLM request to that end, and charges it.

const (
	// usageGrace is how long a stream is read after its client has left, in case the usage is about to follow.
	usageGrace = 2 * time.Second
	// lookInterval is how often a request whose provider is silent checks on its client.
	lookInterval = 250 * time.Millisecond
)

// LingeringRequests controls a node's requests that may outlast their clients in order to learn their cost. The zero
// value is ready to use.
type LingeringRequests struct {
	// open counts them from when they are forwarded until their cost is known.
	open    atomic.Int64
	aborted atomic.Bool
}

// Interrupt makes the open requests end within a moment, so that they pay for what they have received instead of their whole
// reservation.
func (l *LingeringRequests) Interrupt() { l.aborted.Store(true) }

// InterruptTime is how long Interrupt takes to end the requests.
const InterruptTime = 3 * lookInterval

// Close waits for the open requests, whose clients may have left. Once ctx is done, it interrupts them and waits briefly.
func (l *LingeringRequests) Close(ctx context.Context) {
	l.await(ctx)
	l.Interrupt()
	ctx, cancel := context.WithTimeout(context.Background(), lookInterval/2)
	defer cancel()
	l.await(ctx)
}

func (l *LingeringRequests) await(ctx context.Context) {
	for l.open.Load() > 0 && ctx.Err() == nil {
		time.Sleep(10 * time.Millisecond)
	}
}

// lingeringClient implements upstream.Client. It hides a disconnect for a while.
type lingeringClient struct {
	client upstream.Client
	node   *LingeringRequests
	// needsUsage is set if only the provider's usage can show the cost. The grace period is then the provider's timeout.
	needsUsage bool
	grace      time.Duration
	// until is the end of the grace period, or nil while the client is connected.
	until atomic.Pointer[time.Time]
}

func (l *lingeringClient) hasLeft() bool { return l.until.Load() != nil }

// leave starts the grace period unless it is running, and returns its end.
func (l *lingeringClient) leave() time.Time {
	l.until.CompareAndSwap(nil, new(time.Now().Add(l.grace)))
	return *l.until.Load()
}

// Look implements upstream.Client.
func (l *lingeringClient) Look() (left bool, again time.Duration) {
	if l.node.aborted.Load() {
		return true, 0
	}
	if !l.hasLeft() {
		left, again = l.client.Look()
		if !left {
			return false, cmp.Or(again, lookInterval)
		}
	}

	rest := time.Until(l.leave())
	return rest <= 0, min(rest, lookInterval)
}

// ending classifies a response that is incomplete because of err, which may be nil.
func (l *lingeringClient) ending(err error) llm.Ending {
	failed, _ := err.(*upstream.Error)
	switch {
	case l.hasLeft() && !l.needsUsage:
		return llm.Interrupted
	case failed != nil && failed.Reason == upstream.Timeout, l.hasLeft() && time.Until(l.leave()) <= 0:
		return llm.TimedOut
	case failed != nil && failed.Err != upstream.ErrCut:
		return llm.Broken
	}
	return llm.Interrupted
}

// serve runs forward, which sends the request to its providers, and charges the result.
func (call *LLMCall) serve(e *Exchange, forward func(*Exchange) error) error {
	if call.operation.Kind != llm.Generate {
		return forward(e)
	}

	node := call.step.env.Lingering
	call.client = &lingeringClient{client: e.Upstream.Client, node: node, grace: usageGrace}
	if !call.request.Stream || call.price.Reasons {
		call.client.needsUsage = true
		call.client.grace = time.Duration(call.step.backend.TimeoutMillis) * time.Millisecond
	}

	node.open.Add(1)
	defer node.open.Add(-1)
	err := forward(e)
	switch {
	case !e.state.accounts.charge.IsForwarded():
	case err == nil:
		call.meterResponse(e)
	default:
		m := call.newMeter(e, 0, false)
		m.report(e, m.Bill(call.client.ending(e.Cause)))
	}

	if err == upstream.ErrLeft && !call.client.hasLeft() && node.aborted.Load() {
		return apierror.NotReady
	}
	return err
}

// send is like Step.Serve, except that the provider keeps its connection for a while if the client leaves. The receiver may
// be nil.
func (call *LLMCall) send(e *Exchange, to Step) error {
	if call != nil && call.client != nil {
		if call.client.hasLeft() { // during the attempt at an earlier provider
			e.state.accounts.charge.ReleaseTarget()
			return upstream.ErrLeft
		}
		e.Upstream.Client = call.client
		defer func() { e.Upstream.Client = call.client.client }()
	}
	_, err := to.Serve(e)
	return err
}

// meterResponse charges a buffered response at once, and a streamed one when it ends.
func (call *LLMCall) meterResponse(e *Exchange) {
	resp := &e.Response
	addedUsage := call.request.AddedUsage
	m := call.newMeter(e, resp.Status, content.IsEventStream(resp.Fields))
	m.compressed = content.IsEncoded(resp.Fields)
	if addedUsage && content.IsEventStream(resp.Fields) && !m.compressed {
		defer withoutUsage(resp) // after the meter has read the usage
	}

	if resp.Coming != nil {
		m.stream.detach(e)
		call.client.node.open.Add(1)
		resp.Coming.Watch(m)
		return
	}

	if resp.Held != nil {
		m.Pass(resp.Held.Bytes())
	} else {
		m.Pass(resp.Body)
	}
	m.report(e, m.bill(true))
}

// llmMeter reads a request's cost from its response. It implements upstream.Follower, and may outlive the Exchange.
type llmMeter struct {
	*llm.Meter
	call                      *LLMCall
	model, provider, customer string
	reservation               int64
	compressed                bool // the body cannot be read
	failure                   error
	stream                    streamCharge
}

func (call *LLMCall) newMeter(e *Exchange, status int, events bool) *llmMeter {
	r := call.request
	call.request = nil // it refers to the body, which a long stream must not keep in memory
	return &llmMeter{
		Meter:       r.NewMeter(&call.price, status, events),
		call:        call,
		model:       r.Model,
		provider:    e.Server,
		customer:    e.customer(),
		reservation: e.state.accounts.bill.units,
	}
}

// Pass implements upstream.Watcher.
func (m *llmMeter) Pass(p []byte) {
	if !m.compressed {
		m.Write(p)
	}
}

// NeedsEnd implements upstream.Follower.
func (m *llmMeter) NeedsEnd() bool { return m.call.client.needsUsage }

// Follows implements upstream.Follower.
func (m *llmMeter) Follows() (until time.Time, more bool) {
	if m.Final() || m.compressed || m.call.client.node.aborted.Load() {
		return time.Time{}, false
	}
	until = m.call.client.leave()
	return until, time.Now().Before(until)
}

// Failed implements upstream.Follower.
func (m *llmMeter) Failed(err error) { m.failure = err }

// End implements upstream.Watcher.
func (m *llmMeter) End(whole bool) {
	defer m.call.client.node.open.Add(-1)
	bill := m.bill(whole)
	m.record(bill)
	m.stream.finish(bill.Units)
}

// bill returns the charge for a response that has ended, and notes the outcome for the provider's health.
func (m *llmMeter) bill(whole bool) llm.Bill {
	var ending llm.Ending
	switch {
	case m.compressed: // the provider has ignored the request's Accept-Encoding
		ending = llm.TimedOut
	case whole || m.Final():
		ending = llm.Complete
	default:
		ending = m.call.client.ending(m.failure)
	}

	if servers := m.call.servers; servers != nil {
		status := http.StatusOK
		timedOut := ending == llm.TimedOut && !m.compressed
		if m.IsError() || ending == llm.Broken || timedOut {
			status = http.StatusBadGateway
		}
		servers.Record(status, nil, func() string { return m.customer })
	}
	return m.Bill(ending)
}

// report reports the cost of a request whose Exchange is still alive.
func (m *llmMeter) report(e *Exchange, bill llm.Bill) {
	m.record(bill)
	e.state.accounts.charge.Report(uint64(bill.Units))
}

// record reports the bill to the access log and the metrics.
func (m *llmMeter) record(bill llm.Bill) {
	env := m.call.step.env
	logged := &accesslog.LLM{
		Model:     m.model,
		Charged:   true,
		Tokens:    accesslog.Tokens(bill.Tokens),
		Searches:  bill.Searches,
		Units:     bill.Units,
		Estimated: bill.Estimated,
	}

	m.call.Logged.Store(logged)
	env.Spent(m.provider, m.call.priceName, logged)
	if bill.Units > m.reservation {
		env.OverReserve.Add(float64(bill.Units - m.reservation))
	}
}
