package plugin

import (
	"github.com/tollgate/tollgate/proxy/header"
	"github.com/tollgate/tollgate/proxy/plugin/content"
	"github.com/tollgate/tollgate/proxy/plugin/jsonscan"
	"github.com/tollgate/tollgate/proxy/upstream"
)

// disableCompression asks the backend for an uncompressed response, so that the meter can read it.
func (u *usageCost) disableCompression(e *Exchange) {
	if u.response != nil {
		e.Upstream.Hide(content.AcceptEncodingHeader, header.Replaced)
	}
}

// report passes the cost in the response's body to the charge. For a streamed response, that happens when it ends.
func (u *usageCost) report(e *Exchange) {
	accounts := e.accounting()
	resp := &e.Response
	b := &accounts.bill
	if b.addedUsage && content.IsEventStream(resp.Fields) && !content.IsEncoded(resp.Fields) {
		defer withoutUsage(resp) // after the meter has read the usage
	}
	if u.response == nil || !accounts.charge.AwaitsCost() {
		return
	}

	m := &meter{
		cost:        u,
		model:       factorOf(b.model),
		scan:        b.scan,
		reservation: int64(accounts.charge.Units()),
		status:      resp.Status,
		compressed:  content.IsEncoded(resp.Fields),
	}
	if resp.Coming != nil {
		m.stream.detach(e)
		m.reader = new(jsonscan.Reader)
		m.reader.Start(u.response, content.IsEventStream(resp.Fields))
		m.Pass(nil) // the status may be enough
		resp.Coming.Watch(m)
		return
	}

	m.reader = readers.Get().(*jsonscan.Reader)
	defer readers.Put(m.reader)
	m.reader.Start(u.response, content.IsEventStream(resp.Fields))
	if resp.Held != nil {
		m.Pass(resp.Held.Bytes())
	} else {
		m.Pass(resp.Body)
	}
	accounts.charge.Report(uint64(m.charge(resp.Switched == nil)))
}

// withoutUsage removes the token usage event from a streamed response.
func withoutUsage(resp *upstream.Response) {
	filter := new(jsonscan.UsageFilter)
	switch {
	case resp.Coming != nil:
		resp.Coming.Through(filter)
	case resp.Held != nil:
		resp.Held.Replace(filter.All(resp.Held.Bytes()))
	default:
		resp.Body = filter.All(resp.Body)
	}
}

// meter reads a request's cost from its response. It may outlive the Exchange.
type meter struct {
	cost        *usageCost
	reader      *jsonscan.Reader
	model       jsonscan.Weight
	scan        *modelScan // may replace model
	reservation int64
	status      int
	compressed  bool         // the body cannot be scanned
	stream      streamCharge // unused if the response is buffered
	settled     bool
}

// Pass implements upstream.Watcher.
func (m *meter) Pass(p []byte) {
	if m.settled {
		return
	}
	if !m.compressed {
		m.reader.Write(p)
	}

	// Settle before the client can react to these bytes, since it may need the units again.
	if m.stream.charge != nil && m.knowsCost() {
		m.End(true)
		if returns := m.stream.charge.Returns(); returns != nil {
			returns.AwaitReturns()
		}
	}
}

// End implements upstream.Watcher.
func (m *meter) End(whole bool) {
	if m.settled {
		return
	}
	m.settled = true
	m.stream.finish(m.charge(whole))
}

// charge returns the request's cost in units. A truncated response costs at least the reservation, even if it
// reported less. If the response reports no cost, it is free if it is an error and otherwise costs the
// reservation. A fixed cost is waived only for an unfinished MCP call.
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
			units = max(units, m.reservation)
		}
	case m.isUnfinished():
		return 0
	case len(m.cost.weights) == 0:
		return m.reservation
	case m.status >= 400:
		return 0
	default:
		m.cost.unsettled.Inc()
		return m.reservation
	}

	if units > m.reservation {
		m.cost.overReserve.Add(float64(units - m.reservation))
	}
	return units
}
