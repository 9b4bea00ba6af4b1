package llm

import (
	"math"

	"github.com/tollgate/tollgate/store/config"
)

// response describes how to meter an operation's responses, whether or not they are streamed.
type response struct {
	tree *node
	// last reports whether an event with usage is the last to have any. allFinished is true once every choice has ended.
	last func(e *event, allFinished bool) bool
	// tokens converts the provider's counts.
	tokens func(*counts) Tokens
	// showsSearches is true if the tree finds the web searches.
	showsSearches bool
}

// Meter computes a request's bill from its response, in constant memory. It is not safe for concurrent use.
type Meter struct {
	demand   demand
	price    *config.Price
	response *response // nil if the request is free
	streamed bool
	body     eventStream

	counts   counts
	searches searchTally
	// text and pieces are the bytes and the events of output that counts doesn't cover yet.
	text, pieces int64
	// ahead is how many output tokens were counted before any arrived, as in Anthropic's first event.
	ahead int64
	// finished is the number of choices that have ended.
	finished int64
	// output is true once any has arrived, final once the final usage has, and failed after an error.
	output, final, failed bool
}

// NewMeter returns a Meter for a response, which doesn't retain the request's body. The status is 0 if the request
// was sent but no response came. events is true for a text/event-stream.
func (r *Request) NewMeter(p *config.Price, status int, events bool) *Meter {
	m := &Meter{demand: r.demand, price: p, streamed: r.Stream || events}
	if status < 300 && r.endpoint != nil && r.endpoint.response != nil {
		m.response = r.endpoint.response
		m.body.root = m.response.tree
		m.body.emit = m.observe
		m.body.plain = !events
		m.body.reset()
	}
	return m
}

// Write takes the next bytes of the response body, which may be split anywhere. It doesn't retain p.
func (m *Meter) Write(p []byte) {
	if m.response != nil {
		m.body.write(p)
	}
}

func (m *Meter) observe(e *event) {
	if e.text > 0 {
		m.text += e.text
		m.pieces++
		m.output = true
		m.final = false
	}
	m.finished += e.finished
	m.failed = m.failed || e.failed || e.kind.is("error") || e.kind.is("response.failed")

	last := e.hasUsage() && (!m.streamed || m.response.last(e, m.finished >= m.demand.choices))
	m.searches.observe(e, last)
	if !e.hasUsage() {
		return
	}

	before := m.counts[outputCount]
	m.counts.raise(&e.usage)
	m.counts.raise(&e.iterations)
	if m.counts[outputCount] > before {
		m.text = 0
		m.pieces = 0
		m.ahead = 0
		if !m.output {
			m.ahead = m.counts[outputCount]
		}
	}
	m.final = m.final || last
}

// Final reports whether reading on is pointless, because the final usage or a terminal error has arrived.
func (m *Meter) Final() bool { return m.response == nil || m.final || m.failed || m.body.done }

// IsError reports whether the response has reported an error before any output.
func (m *Meter) IsError() bool { return m.failed && !m.output }

// Ending says how a response ended.
type Ending uint8

// The ways in which a response can end.
const (
	Complete Ending = iota
	// Interrupted means that the gateway stopped reading, because the client left.
	Interrupted
	TimedOut
	// Broken means that the provider's connection failed, which counts as an error.
	Broken
)

// Bill is what a request costs.
type Bill struct {
	Tokens
	// Searches is the number of web searches, whether or not they have a price.
	Searches int64
	Units    int64
	// Estimated is true if the provider didn't report the final usage.
	Estimated bool
}

// Bill returns the charge for the response so far.
func (m *Meter) Bill(e Ending) Bill {
	if m.response == nil {
		return Bill{}
	}

	t := m.reported()
	searches := m.searches.count()
	reported := m.demand.cost(m.price, t, searches)
	text := m.text + m.body.pendingText()
	hasPaidSearches := searches > 0 && m.price.WebSearch > 0
	output := m.output || text > 0 || t.Reasoning > 0 || hasPaidSearches
	// The counts of a complete response need no estimate if no output has followed them.
	fullyCounted := e == Complete && !m.failed && output && text == 0 && t.Output > 0

	switch {
	case m.failed && !output && t.Output == 0: // even if the error reports the input
		return Bill{}
	case m.final || fullyCounted:
		return Bill{Tokens: t, Searches: searches, Units: reported}
	case !output && (m.failed || e == Broken):
		return Bill{}
	}

	if t.allInput() == 0 {
		t.Input = m.demand.maxInput(m.price)
		if !m.demand.unseen {
			t.Input = min(t.Input, estimate(m.demand.text))
		}
	}
	t.Output += max(0, max(estimate(text), m.pieces)-m.ahead) // an event has at least one token

	units := m.demand.reservation(m.price)
	if e != TimedOut || m.failed {
		units = min(units, m.demand.cost(m.price, t, searches))
	}
	return Bill{Tokens: t, Searches: searches, Units: max(units, reported), Estimated: true}
}

func (m *Meter) reported() Tokens {
	c := m.counts
	if m.demand.longCacheWrite && c[shortWriteCount] == 0 && c[longWriteCount] == 0 {
		c[longWriteCount] = c[writeCount] // without a breakdown, the writes are of the kind that was asked for
	}
	return m.response.tokens(&c)
}

func estimate(bytes int64) int64 { return int64(math.Round(float64(bytes) / bytesPerToken)) }
