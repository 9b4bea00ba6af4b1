package plugin

import (
	"bytes"
	"sync"
	"sync/atomic"

	"github.com/tollgate/tollgate/proxy/header"
	"github.com/tollgate/tollgate/proxy/plugin/jsonscan"
	"github.com/tollgate/tollgate/proxy/upstream"
	"github.com/tollgate/tollgate/store/catalog"
)

// Bodies reads the request body for steps that run before HTTP_PROXY.
type Bodies interface {
	// HoldBody reads the body into Call.Upstream. pieces are the part that is held in memory, and
	// stay valid until the request is sent. whole is true if pieces are the whole body.
	HoldBody() (pieces [][]byte, whole bool, err error)
}

// usageCost is the plugin USAGE_COST for costs that depend on the body of the request or
// response.
type usageCost struct {
	from *catalog.UsageCost
	// request and answer say which values to read from the bodies. nil means that the body is not
	// read.
	request, response *jsonscan.Spec
	// weights are the weights of the numbers in the response.
	weights                []jsonscan.Weight
	unsettled, overReserve Counter
	room                   int // for decoded bodies, in bytes
}

// newUsageCost returns nil if the cost does not depend on a body.
func newUsageCost(env *Env, from *catalog.UsageCost) *usageCost {
	if from == nil || !from.ReadsBody() && from.SettleFrom == nil {
		return nil
	}
	u := &usageCost{from: from, unsettled: env.Unsettled, overReserve: env.OverReserve, room: env.BodyBuffer}
	if from.ReadsBody() {
		var numbers [][]string
		for _, at := range from.UnitsFrom {
			numbers = append(numbers, []string{at})
		}
		u.request = jsonscan.NewRequestSpec(numbers, from.ModelFrom)
	}
	if from.SettleFrom != nil {
		var numbers [][]string
		for _, s := range from.SettleFrom {
			numbers = append(numbers, s.At)
			u.weights = append(u.weights, weightOf(s.Weight, catalog.One))
		}
		u.response = jsonscan.NewSpec(numbers, "")
	}
	return u
}

func weightOf(d *catalog.Decimal, otherwise catalog.Decimal) jsonscan.Weight {
	if d == nil {
		return jsonscan.Weight(otherwise)
	}
	return jsonscan.Weight(*d)
}

// bill is what a call with a usageCost costs.
type bill struct {
	// units is the number of units to reserve. 0 means the number in the document. model is the
	// weight of the requested model; 0 means that no weight applies.
	units int64
	model jsonscan.Weight
	// scan finds the model in a body that is too long to be held. It is nil for other bodies.
	scan *modelScan
	// metered is true if the response reports the cost. reached is true if the call was served: a backend
	// may have started to work on it, or a mock answered it.
	metered, reached bool
	// reserved is the number of units that the call has reserved.
	reserved int64
	// addedUsage is true if the gateway, not the client, asked the backend for the token usage.
	addedUsage bool
	// charged has the final cost when the response has ended. It is nil if the cost is already
	// final.
	charged *atomic.Int64
}

func factorOf(model jsonscan.Weight) jsonscan.Weight {
	if model == 0 {
		return jsonscan.Weight(catalog.One)
	}
	return model
}

var readers = sync.Pool{New: func() any { return new(jsonscan.Reader) }}

// begin computes how many units the call reserves. Its errors come from reading the body.
func (u *usageCost) begin(c *Exchange) error {
	b := &c.accounting().bill
	b.metered = u.response != nil
	if u.request == nil && !u.from.IncludeUsage || c.TooLarge {
		return nil
	}
	// Do not read the body of a gRPC call: the client may wait for a response before it sends
	// more. Any client can claim that content type, so it must not lower the price.
	if c.Upstream.ResponseTimeout == upstream.Forever {
		if u.request != nil {
			u.assumeMost(b)
		}
		return nil
	}
	pieces, whole, err := c.Bodies.HoldBody()
	if err != nil {
		return err
	}
	if u.request != nil {
		whole = u.measure(c, b, pieces, whole)
	}
	if u.from.IncludeUsage && whole {
		b.addedUsage = askForUsage(&c.Upstream)
	}
	return nil
}

// assumeMost prices a request whose body cannot be read.
func (u *usageCost) assumeMost(b *bill) {
	b.units = max(u.from.MaxUnits, 1)
	if u.from.ModelFrom != "" {
		b.model = jsonscan.Weight(u.from.TopWeight())
	}
}

// askForUsage changes a streaming request so that the backend reports the token usage. It returns
// false if the client already asks for the usage, or does not want a stream.
func askForUsage(r *upstream.Request) bool {
	if len(r.Body) == 0 {
		return false
	}
	text := r.Body[0]
	if len(r.Body) > 1 {
		text = bytes.Join(r.Body, nil)
	}
	asking := jsonscan.AskForUsage(text)
	if asking == nil {
		return false
	}
	r.Body = asking
	return true
}

// maxExpansion is how far a compressed body is scanned for its model, in multiples of the body buffer.
const maxExpansion = 32

// measure computes how many units a request with this body reserves, and the weight of its model.
// held is true if pieces are the whole body. fits is true if the decoded body fits in the buffer too.
func (u *usageCost) measure(c *Exchange, b *bill, pieces [][]byte, held bool) (fits bool) {
	hasModel, encoded := u.from.ModelFrom != "", isEncoded(c.Request.Fields)
	needsJSON := hasModel || len(u.from.UnitsFrom) > 0
	if needsJSON && c.Request.Length != 0 && declaresOtherFormat(c.Request.Fields) {
		u.assumeMost(b)
		return false
	}
	r := readers.Get().(*jsonscan.Reader)
	defer readers.Put(r)
	r.Start(u.request, false)
	length, complete := 0, held
	switch {
	case held && encoded:
		most := u.room
		if hasModel {
			most *= maxExpansion
		}
		into := &scanWriter{reader: r}
		complete = decode(c.Request.Fields, into, pieces, most)
		length = into.length
	case held:
		for _, p := range pieces {
			r.Write(p)
			length += len(p)
		}
	case hasModel && !encoded && b.metered:
		b.scan = u.scanModel(&c.Upstream)
	}
	fits = complete && (!encoded || length <= u.room)
	switch {
	case hasModel && complete:
		b.model = u.modelWeight(r, !fits)
	case hasModel:
		b.model = jsonscan.Weight(u.from.TopWeight())
	}
	b.units = u.from.MaxUnits
	if fits && !(needsJSON && r.Foreign()) {
		b.units = min(b.units, u.reserve(r, length, factorOf(b.model)))
	}
	b.units = max(b.units, 1)
	return fits
}

// scanWriter passes a decoded body to a jsonscan.Reader, and counts its bytes.
type scanWriter struct {
	reader *jsonscan.Reader
	length int
}

func (w *scanWriter) Write(p []byte) (int, error) {
	w.reader.Write(p)
	w.length += len(p)
	return len(p), nil
}

// reserve returns the cost that the request body asks for.
func (u *usageCost) reserve(r *jsonscan.Reader, length int, model jsonscan.Weight) int64 {
	var sum jsonscan.Sum
	requested, weight := jsonscan.Whole(u.from.Units), jsonscan.Weight(catalog.One)
	found := false
	for i := range u.from.UnitsFrom {
		if n, ok := r.Number(i); ok && n.IsWhole() && (!found || n > requested) {
			requested, weight, found = n, weightOf(u.from.UnitsWeight, catalog.One), true
		}
	}
	sum.Add(requested, weight)
	sum.Add(jsonscan.Whole(int64(length)), weightOf(u.from.UnitsPerByte, 0))
	return sum.Units(model)
}

var acceptEncoding = []byte("Accept-Encoding")

// disableCompression makes the backend respond without compression, so that the meter can read
// the response.
func (u *usageCost) disableCompression(c *Exchange) {
	if u.response != nil {
		c.Upstream.Hide(acceptEncoding, header.Replaced)
	}
}

// settle charges the cost that the response reports. If the response is a stream, it charges the
// cost at the end of the stream.
func (u *usageCost) settle(c *Exchange) {
	a, b := &c.Response, &c.accounting().bill
	b.reached = true
	if b.addedUsage && isEvents(a.Fields) && !isEncoded(a.Fields) {
		defer withoutUsage(a) // after the meter has read the usage
	}
	if u.response == nil || !c.hasReserved() {
		return
	}
	m := meter{cost: u, model: factorOf(b.model), scan: b.scan, reserve: c.Units, status: a.Status, compressed: isEncoded(a.Fields)}
	if a.Coming != nil {
		later := &m
		later.reserved = append(later.reserved, c.accounts.reserved...)
		c.accounts.reserved = c.accounts.reserved[:0]
		later.reader = new(jsonscan.Reader)
		later.reader.Start(u.response, isEvents(a.Fields))
		b.charged = &later.charged
		b.charged.Store(c.Units)
		a.Coming.Watch(later)
		return
	}
	m.reader = readers.Get().(*jsonscan.Reader)
	defer readers.Put(m.reader)
	m.reader.Start(u.response, isEvents(a.Fields))
	if a.Held != nil {
		m.Pass(a.Held.Bytes())
	} else {
		m.Pass(a.Body)
	}
	c.Units = m.charge(a.Switched == nil)
	c.SettleUnits(c.Units)
}

// Conclude settles a call that no response has settled, and removes a call that was not served from
// the usage records. Such a call still counts against the limits, unless its response was to report
// the cost. Conclude must run before the call is logged.
func (c *Exchange) Conclude() {
	n := c.accounts
	if n == nil {
		return
	}
	if n.bill.metered && !n.bill.reached {
		c.Units = 0
	}
	c.SettleUnits(c.Units)
	if !n.bill.reached {
		n.receipt.Void(uint64(n.billed))
	}
}

// Reserved returns how many units a call has reserved if its response reports the cost, otherwise
// 0. charged has the final cost when the response has ended; if it is nil, Units is final.
func (c *Exchange) Reserved() (units int64, charged *atomic.Int64) {
	if c.accounts == nil || !c.accounts.bill.metered {
		return 0, nil
	}
	return c.accounts.bill.reserved, c.accounts.bill.charged
}
