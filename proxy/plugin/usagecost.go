package plugin

import (
	"bytes"
	"io"
	"sync"
	"sync/atomic"

	"github.com/tollgate/tollgate/proxy/header"
	"github.com/tollgate/tollgate/proxy/plugin/jsonscan"
	"github.com/tollgate/tollgate/proxy/plugin/jsonstrict"
	"github.com/tollgate/tollgate/proxy/upstream"
	"github.com/tollgate/tollgate/store/config"
)

// usageCost implements the USAGE_COST plugin for costs that depend on the request body or on the response.
type usageCost struct {
	from *config.UsageCost
	// request and response specify the values to extract from each body. A nil spec means that the body is not
	// read.
	request, response *jsonscan.Spec
	// weights holds the weight of each number extracted from the response.
	weights                []jsonscan.Weight
	unsettled, overReserve Counter
	room                   int // limit on decompressed bodies, in bytes
	// header settles a mock's response. A backend's is settled by the step that forwards the request.
	header headerCharge
	// isMCP is true if the response may make the request free (see meter.isUnfinished).
	isMCP bool
}

// newUsageCost returns nil if the cost is fixed.
func newUsageCost(env *Env, from *config.UsageCost) *usageCost {
	if from == nil || !from.ReadsBody() && from.SettleFrom == nil && from.SettleHeader == "" {
		return nil
	}
	return newMeteredCost(env, from, "")
}

// newMeteredCost is like newUsageCost, but also accepts a fixed cost. resultType is the pointer to the type of an MCP result,
// or empty on other routes.
func newMeteredCost(env *Env, from *config.UsageCost, resultType string) *usageCost {
	u := &usageCost{isMCP: resultType != "", from: from, unsettled: env.Unsettled, overReserve: env.OverReserve, room: env.BodyBuffer, header: newHeaderCharge(env, from)}
	if from.ReadsBody() {
		var numbers [][]string
		for _, at := range from.UnitsFrom {
			numbers = append(numbers, []string{at})
		}
		u.request = jsonscan.NewRequestSpec(numbers, from.ModelFrom)
	}
	if from.SettleFrom != nil || u.isMCP {
		var numbers [][]string
		for _, s := range from.SettleFrom {
			numbers = append(numbers, s.At)
			u.weights = append(u.weights, weightOf(s.Weight, config.One))
		}
		u.response = jsonscan.NewSpec(numbers, resultType)
	}
	return u
}

func weightOf(d *config.Decimal, otherwise config.Decimal) jsonscan.Weight {
	if d == nil {
		return jsonscan.Weight(otherwise)
	}
	return jsonscan.Weight(*d)
}

// bill tracks the cost of a request when that cost is not fixed (see usageCost).
type bill struct {
	// units is the amount to reserve, or 0 for the configured default. model is the requested model's weight,
	// or 0 if none applies.
	units int64
	model jsonscan.Weight
	// scan looks for the model in a body that is too large to buffer. It is nil otherwise.
	scan *modelScan
	// addedUsage is true if the gateway, not the client, asked the backend for the token usage. wantsUsage tells
	// spliceUsage to ask for it.
	addedUsage, wantsUsage bool
	// charged receives the final cost when the response ends. It is nil if the cost is already final.
	charged *atomic.Int64
}

func factorOf(model jsonscan.Weight) jsonscan.Weight {
	if model == 0 {
		return jsonscan.Weight(config.One)
	}
	return model
}

var readers = sync.Pool{New: func() any { return new(jsonscan.Reader) }}

// begin computes the request's reservation. It only fails if the body cannot be read.
func (u *usageCost) begin(c *Exchange) error {
	n := c.accounting()
	if u.from.SettleFrom != nil || u.header.settle != nil {
		n.charge.ExpectReport()
	}

	err := u.readRequest(c, &n.bill)
	n.charge.Estimate(uint32(n.bill.units))
	return err
}

// readRequest fills in what the request body says about the cost.
func (u *usageCost) readRequest(c *Exchange, b *bill) error {
	if u.request == nil && !u.from.IncludeUsage || c.TooLarge {
		return nil
	}
	if c.WholeBody {
		return u.beginWhole(c, b)
	}
	// Don't read a gRPC body, because the client may wait for a response before sending more. Any client can
	// claim that content type, so it must not lower the price.
	if c.Upstream.ResponseTimeout == upstream.Forever {
		if u.request != nil {
			u.assumeMost(b)
		}
		return nil
	}
	hold := c.Bodies.HoldBody
	if u.from.IncludeUsage && !isEncoded(c.Request.Fields) && !declaresOtherFormat(c.Request.Fields) {
		hold = c.Bodies.HoldLargeBody // without the option, a long prompt would pay the whole reservation
	}
	pieces, whole, err := hold()
	if err != nil {
		return err
	}
	if u.request != nil {
		whole = u.measure(c, b, pieces, whole, isEncoded(c.Request.Fields))
	}
	if u.from.IncludeUsage && whole {
		b.addedUsage = u.askForUsage(&c.Upstream)
	}
	return nil
}

// beginWhole is the part of begin for routes that hold the whole body.
func (u *usageCost) beginWhole(c *Exchange, b *bill) error {
	pieces, err := c.holdAll()
	if err != nil {
		return err
	}
	if u.request != nil {
		u.measure(c, b, pieces, true, false)
	}
	b.wantsUsage = u.from.IncludeUsage
	c.spliceUsage()
	return nil
}

// assumeMost reserves the maximum for a request whose body cannot be inspected.
func (u *usageCost) assumeMost(b *bill) {
	b.units = max(u.from.MaxUnits, 1)
	if u.from.ModelFrom != "" {
		b.model = jsonscan.Weight(u.from.TopWeight())
	}
}

var usageSpec = jsonstrict.NewSpec(costPointers(&config.UsageCost{IncludeUsage: true})...)

// askForUsage modifies a streaming request so that the backend reports token usage. It returns false if the
// request is not streaming or already asks for usage.
func (u *usageCost) askForUsage(r *upstream.Request) bool {
	length := 0
	for _, p := range r.Body {
		length += len(p)
	}
	if length == 0 {
		return false
	}
	if length > u.room { // edit it in place, because copies would escape the memory budget
		body, err := usageSpec.Read(r.Body)
		if err != nil || !setIncludeUsage(body) {
			return false
		}
		r.Body = body.Pieces()
		return true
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

// maxExpansion limits how much of a compressed body is scanned for its model, as a multiple of the body buffer.
const maxExpansion = 32

// measure computes the reservation and model weight from the request body. The held argument is true if pieces
// contains the whole body. The result reports whether the body also fits in the buffer after decompression.
func (u *usageCost) measure(c *Exchange, b *bill, pieces [][]byte, held, encoded bool) (fits bool) {
	hasModel := u.from.ModelFrom != ""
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
	case hasModel && !encoded && u.from.SettleFrom != nil:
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
	requested, weight := jsonscan.Whole(u.from.Units), jsonscan.Weight(config.One)
	found := false
	for i := range u.from.UnitsFrom {
		if n, ok := r.Number(i); ok && n.IsWhole() && (!found || n > requested) {
			requested, weight, found = n, weightOf(u.from.UnitsWeight, config.One), true
		}
	}
	sum.Add(requested, weight)
	sum.Add(jsonscan.Whole(int64(length)), weightOf(u.from.UnitsPerByte, 0))
	return sum.Units(model)
}

var acceptEncoding = []byte("Accept-Encoding")

// disableCompression asks the backend for an uncompressed response, so that the meter can read it.
func (u *usageCost) disableCompression(c *Exchange) {
	if u.response != nil {
		c.Upstream.Hide(acceptEncoding, header.Replaced)
	}
}

// report passes the cost in the response's body to the charge. For a streamed response, that happens when it ends.
func (u *usageCost) report(c *Exchange) {
	n := c.accounting()
	a, b := &c.Response, &n.bill
	if b.addedUsage && isEvents(a.Fields) && !isEncoded(a.Fields) {
		defer withoutUsage(a) // after the meter has read the usage
	}
	if u.response == nil || !n.charge.AwaitsCost() {
		return
	}

	m := &meter{
		cost: u, model: factorOf(b.model), scan: b.scan,
		reserve: int64(n.charge.Units()), status: a.Status, compressed: isEncoded(a.Fields),
	}
	if a.Coming != nil {
		m.stream.detach(c)
		m.reader = new(jsonscan.Reader)
		m.reader.Start(u.response, isEvents(a.Fields))
		m.Pass(nil) // the status may be enough
		a.Coming.Watch(m)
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
	n.charge.Report(uint64(m.charge(a.Switched == nil)))
}

// withoutUsage removes the token usage event from a streamed response.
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

// meter reads a request's cost from its response. It may outlive the Exchange.
type meter struct {
	cost       *usageCost
	reader     *jsonscan.Reader
	model      jsonscan.Weight
	scan       *modelScan // may replace model
	reserve    int64
	status     int
	compressed bool         // the body cannot be scanned
	stream     streamCharge // unused if the response is buffered
	settled    bool
}

// Pass implements upstream.Watcher.
func (m *meter) Pass(p []byte) {
	if m.settled {
		return
	}
	if !m.compressed {
		m.reader.Write(p)
	}
	if m.stream.charge != nil && m.knowsCost() { // before the client can react to these bytes, since it may need the units again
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
			units = max(units, m.reserve)
		}
	case m.isUnfinished():
		return 0
	case len(m.cost.weights) == 0:
		return m.reserve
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

// modelWeight returns the weight of the model named in a fully scanned request body. If the backend might read
// a different model name than the scanner did, it returns the highest weight. The same applies to a long body
// that names no model, whereas a short body may omit the name.
func (u *usageCost) modelWeight(r *jsonscan.Reader, long bool) jsonscan.Weight {
	name := r.Text()
	if r.Ambiguous() || r.Foreign() || long && len(name) == 0 {
		return jsonscan.Weight(u.from.TopWeight())
	}
	return jsonscan.Weight(u.from.ModelWeight(string(name)))
}

// modelScan looks for the model in a request body that is too large to buffer, while the body is being
// forwarded.
type modelScan struct {
	upstream.Source
	cost   *usageCost
	reader jsonscan.Reader
	// left is the number of bytes remaining, or negative if the length is unknown.
	left int64
	// weight is 0 until the whole body has been scanned. It is atomic because the response may be read
	// concurrently.
	weight atomic.Int64
}

// scanModel inserts a modelScan between the client's body and the backend.
func (u *usageCost) scanModel(req *upstream.Request) *modelScan {
	s := &modelScan{Source: req.Coming, cost: u, left: req.Length}
	s.reader.Start(u.request, false)
	req.Coming = s
	return s
}

// Next implements upstream.Source. It sets the weight before the last bytes are sent, and thus before the backend can
// respond to the complete request.
func (s *modelScan) Next() ([]byte, error) {
	p, err := s.Source.Next()
	s.reader.Write(p)
	s.left -= int64(len(p))
	if err == io.EOF || err == nil && s.left == 0 {
		s.weight.Store(int64(factorOf(s.cost.modelWeight(&s.reader, true))))
	}
	return p, err
}

// weightOr returns the model's weight, or the fallback if s is nil or has not seen the whole body.
func (s *modelScan) weightOr(otherwise jsonscan.Weight) jsonscan.Weight {
	if s == nil || s.weight.Load() == 0 {
		return otherwise
	}
	return jsonscan.Weight(s.weight.Load())
}
