package plugin

import (
	"bytes"
	"io"
	"sync"
	"sync/atomic"

	"github.com/tollgate/tollgate/proxy/plugin/content"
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
	maxDecoded             int // limit on decompressed bodies, in bytes
	// header settles a mock's response. A backend's is settled by the step that forwards the request.
	header headerCharge
	// isMCP is true if the response may make the request free (see meter.isUnfinished).
	isMCP bool
}

// newUsageCost returns nil if the cost is fixed.
func newUsageCost(env *Env, from *config.UsageCost) *usageCost {
	if from == nil {
		return nil
	}
	isFixed := !from.ReadsBody() && from.SettleFrom == nil && from.SettleHeader == ""
	if isFixed {
		return nil
	}
	return newMeteredCost(env, from, "")
}

// newMeteredCost is like newUsageCost, but also accepts a fixed cost. resultType is the pointer to the type of an MCP result,
// or empty on other routes.
func newMeteredCost(env *Env, from *config.UsageCost, resultType string) *usageCost {
	u := &usageCost{
		isMCP:       resultType != "",
		from:        from,
		unsettled:   env.Unsettled,
		overReserve: env.OverReserve,
		maxDecoded:  env.BodyBuffer,
		header:      newHeaderCharge(env, from),
	}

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

func weightOf(weight *config.Decimal, fallback config.Decimal) jsonscan.Weight {
	if weight == nil {
		return jsonscan.Weight(fallback)
	}
	return jsonscan.Weight(*weight)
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
func (u *usageCost) begin(e *Exchange) error {
	accounts := e.accounting()
	if u.from.SettleFrom != nil || u.header.settle != nil {
		accounts.charge.ExpectReport()
	}

	err := u.readRequest(e, &accounts.bill)
	accounts.charge.Estimate(uint32(accounts.bill.units))
	return err
}

// readRequest fills in what the request body says about the cost.
func (u *usageCost) readRequest(e *Exchange, b *bill) error {
	needsBody := u.request != nil || u.from.IncludeUsage
	if !needsBody || e.TooLarge {
		return nil
	}
	if e.WholeBody {
		return u.beginWhole(e, b)
	}

	// Don't read a gRPC body, because the client may wait for a response before sending more. Any client can
	// claim that content type, so it must not lower the price.
	if e.Upstream.ResponseTimeout == upstream.Forever {
		if u.request != nil {
			u.reserveMaximum(b)
		}
		return nil
	}

	hold := e.Bodies.HoldBody
	if u.from.IncludeUsage && !content.IsEncoded(e.Request.Fields) && !content.DeclaresOtherFormat(e.Request.Fields) {
		hold = e.Bodies.HoldLargeBody // without the option, a long prompt would pay the whole reservation
	}
	pieces, whole, err := hold()
	if err != nil {
		return err
	}

	if u.request != nil {
		whole = u.measure(e, b, pieces, whole, content.IsEncoded(e.Request.Fields))
	}
	if u.from.IncludeUsage && whole {
		b.addedUsage = u.askForUsage(&e.Upstream)
	}
	return nil
}

// beginWhole is the part of begin for routes that hold the whole body.
func (u *usageCost) beginWhole(e *Exchange, b *bill) error {
	pieces, err := e.holdAll()
	if err != nil {
		return err
	}

	if u.request != nil {
		u.measure(e, b, pieces, true, false)
	}
	b.wantsUsage = u.from.IncludeUsage
	e.spliceUsage()
	return nil
}

// reserveMaximum reserves the maximum for a request whose body cannot be inspected.
func (u *usageCost) reserveMaximum(b *bill) {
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

	if length > u.maxDecoded { // edit it in place, because copies would escape the memory budget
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
func (u *usageCost) measure(e *Exchange, b *bill, pieces [][]byte, held, encoded bool) (fits bool) {
	hasModel := u.from.ModelFrom != ""
	needsJSON := hasModel || len(u.from.UnitsFrom) > 0
	if needsJSON && e.Request.Length != 0 && content.DeclaresOtherFormat(e.Request.Fields) {
		u.reserveMaximum(b)
		return false
	}

	r := readers.Get().(*jsonscan.Reader)
	defer readers.Put(r)
	r.Start(u.request, false)
	length := 0
	complete := held
	switch {
	case held && encoded:
		limit := u.maxDecoded
		if hasModel {
			limit *= maxExpansion
		}
		into := &scanWriter{reader: r}
		complete = content.Decode(e.Request.Fields, into, pieces, limit)
		length = into.length
	case held:
		for _, p := range pieces {
			r.Write(p)
			length += len(p)
		}
	case hasModel && !encoded && u.from.SettleFrom != nil:
		b.scan = u.scanModel(&e.Upstream)
	}

	fits = complete && (!encoded || length <= u.maxDecoded)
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
	requested := jsonscan.Whole(u.from.Units)
	weight := jsonscan.Weight(config.One)
	found := false
	for i := range u.from.UnitsFrom {
		if n, ok := r.Number(i); ok && n.IsWhole() && (!found || n > requested) {
			requested = n
			weight = weightOf(u.from.UnitsWeight, config.One)
			found = true
		}
	}

	sum.Add(requested, weight)
	sum.Add(jsonscan.Whole(int64(length)), weightOf(u.from.UnitsPerByte, 0))
	return sum.Units(model)
}

// modelWeight returns the weight of the model named in a fully scanned request body. If the backend might read
// a different model name than the scanner did, it returns the highest weight. The same applies to a long body
// that names no model, whereas a short body may omit the name.
func (u *usageCost) modelWeight(r *jsonscan.Reader, long bool) jsonscan.Weight {
	name := r.Text()
	if r.Ambiguous() || r.Foreign() || (long && len(name) == 0) {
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
	if err == io.EOF || (err == nil && s.left == 0) {
		s.weight.Store(int64(factorOf(s.cost.modelWeight(&s.reader, true))))
	}
	return p, err
}

// weightOr returns the model's weight, or the fallback if s is nil or has not seen the whole body.
func (s *modelScan) weightOr(fallback jsonscan.Weight) jsonscan.Weight {
	if s == nil || s.weight.Load() == 0 {
		return fallback
	}
	return jsonscan.Weight(s.weight.Load())
}
