package plugin

import (
	"bytes"
	"sync/atomic"

	"github.com/tollgate/tollgate/proxy/header"
	"github.com/tollgate/tollgate/proxy/plugin/jsonscan"
	"github.com/tollgate/tollgate/proxy/upstream"
	"github.com/tollgate/tollgate/store/quota"
)

// withoutUsage removes the event with the token usage from a streamed response.
func withoutUsage(a *upstream.Response) {
	x := new(jsonscan.Extra)
	switch {
	case a.Coming != nil:
		a.Coming.Through(x)
	case a.Held != nil:
		a.Held.Replace(x.All(a.Held.Bytes()))
	default:
		a.Body = x.All(a.Body)
	}
}

// meter reads the cost of a call from its response. It may exist longer than the call.
type meter struct {
	cost       *usageCost
	reader     *jsonscan.Reader
	model      jsonscan.Weight
	scan       *modelScan // may replace model
	reserve    int64
	status     int
	compressed bool // the meter cannot read the body
	reserved   []quota.Reservation
	charged    atomic.Int64
}

// Pass implements upstream.Watcher.
func (m *meter) Pass(p []byte) {
	if !m.compressed {
		m.reader.Write(p)
	}
}

// End implements upstream.Watcher.
func (m *meter) End(whole bool) {
	units := m.charge(whole)
	m.charged.Store(units)
	for _, r := range m.reserved {
		r.Settle(uint64(units))
	}
}

// charge returns the cost of the call, in units. If the response reports a cost but is
// incomplete, the call costs at least what it reserved. An error response without a cost is free.
// Any other response without a cost costs what the call reserved.
func (m *meter) charge(whole bool) (units int64) {
	var sum jsonscan.Sum
	found := false
	for i, weight := range m.cost.weights {
		if n, ok := m.reader.Number(i); ok {
			sum.Add(n, weight)
			found = true
		}
	}
	switch {
	case found:
		units = sum.Units(m.scan.weightOr(m.model))
		if !whole && !m.reader.Done() {
			units = max(units, m.reserve)
		}
	case m.status >= 400:
		return 0
	default:
		m.cost.unsettled.Inc()
		return m.reserve
	}
	if units > m.reserve {
		m.cost.overReserve.Add(float64(units - m.reserve))
	}
	return units
}

var (
	eventStream = []byte("text/event-stream")
)

func isEvents(fields header.List) bool { return bytes.EqualFold(fields.MediaType(), eventStream) }
