package toast

import (
	"slices"
	"strings"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/jsonpointer"
	"github.com/tollgate/tollgate/store/config/source"
	"github.com/tollgate/tollgate/store/quota"
)

// Bounds of the fields of USAGE_COST.
const (
	maxUnitsFrom    = 8
	maxSettlements  = 8
	maxPointers     = 8
	maxPointerBytes = 200
	maxPointerSteps = 10
	maxCostWeight   = 1_000_000
	maxPerByte      = 1000
	maxModels       = 100
	maxModelBytes   = 128
)

var usageCostFields = []Field{
	{Name: "units", Kind: Number, Required: true, Low: 1, High: quota.MaxUnits, Help: "units for one request, at most the smallest `maxUsageQuota` that applies"},
	{Name: "settleHeader", Kind: Text, Help: "response header in which the backend reports [the real cost](quotas.md#cost)"},
	{Name: "settleFrom", Kind: List, Low: 1, High: maxSettlements, Help: "numbers in the response body that are the real cost, together; in place of `settleHeader`", Fields: []Field{
		{Name: "at", Kind: List, Required: true, Low: 1, High: maxPointers, Help: "JSON Pointers (RFC 6901); the last number found at any of them counts. A `*` in place of an index [sums over a list](budgets.md#what-a-call-costs)"},
		{Name: "weight", Kind: Fraction, Low: -maxCostWeight, High: maxCostWeight, Default: "1", Help: "units for each; a negative weight subtracts"},
	}},
	{Name: "includeUsage", Kind: Boolean, Default: "false", Help: "whether the gateway [asks for the usage of streams](budgets.md#openai-chat-completions) in OpenAI's format if the client does not; needs `settleFrom`. Requests longer than `--body-buffer` stay as they are"},
	{Name: "unitsFrom", Kind: List, Low: 1, High: maxUnitsFrom, Help: "JSON Pointers into the request body; the largest whole number found replaces `units`"},
	{Name: "unitsWeight", Kind: Fraction, Low: 0, High: maxCostWeight, Default: "1", Help: "units for each of the number that `unitsFrom` finds"},
	{Name: "unitsPerByte", Kind: Fraction, Low: 0, High: maxPerByte, Default: "0", Help: "further units for each byte of the request body"},
	{Name: "maxUnits", Kind: Number, Low: 1, High: quota.MaxUnits, Help: "most units that a request reserves; also the reserve for a body that the gateway cannot read. `unitsFrom`, `unitsPerByte` and `modelFrom` need it"},
	{Name: "modelFrom", Kind: Text, Help: "JSON Pointer to the name of the model in the request body"},
	{Name: "modelWeights", Kind: Map, Help: "factors for models by name, also with `*`; they multiply the reservation and the cost from `settleFrom`, but not from `settleHeader`"},
}

func readUsageCost(o *object) *config.UsageCost {
	c := &config.UsageCost{Units: o.integer("units", 1, quota.MaxUnits), SettleHeader: o.text("settleHeader", false, "a header name")}
	if v, ok := o.take("settleHeader"); ok && !isToken(c.SettleHeader) {
		o.p.wrong(v, `a header name, such as "X-Usage-Units"`)
	}
	if v, ok := o.take("units"); ok && c.Units > 0 {
		o.p.costs = append(o.p.costs, costAt{v, o.p.method, uint64(c.Units), false})
	}
	for _, name := range []string{"settleFrom", "includeUsage", "unitsFrom", "unitsWeight", "unitsPerByte", "maxUnits", "modelFrom", "modelWeights"} {
		o.since(4, name)
	}
	c.SettleFrom = o.settlements("settleFrom")
	if v, ok := o.take("settleFrom"); ok && o.has("settleHeader") {
		o.p.fail(v, "does not go with settleHeader: keep the one that the backend has")
	}
	c.IncludeUsage = o.boolean("includeUsage", false, "true (the gateway asks for the usage of streams) or false")
	if v, ok := o.take("includeUsage"); ok && !o.has("settleFrom") {
		o.p.fail(v, "needs settleFrom, which says where the usage stands")
	}
	readReservation(o, c)
	return c
}

// readReserve reads what says how much is reserved.
func readReservation(o *object, c *config.UsageCost) {
	c.UnitsFrom = o.pointers("unitsFrom", false, maxUnitsFrom, map[string]bool{})
	c.UnitsWeight = o.decimal("unitsWeight", 0, maxCostWeight)
	if v, ok := o.take("unitsWeight"); ok && !o.has("unitsFrom") {
		o.p.fail(v, "needs unitsFrom, whose number it multiplies")
	}
	c.UnitsPerByte = o.decimal("unitsPerByte", 0, maxPerByte)
	c.MaxUnits = o.optional("maxUnits", 1, quota.MaxUnits)
	c.ModelFrom, c.ModelWeights = o.models()
	v, ok := o.take("maxUnits")
	switch {
	case ok && c.MaxUnits > 0 && c.MaxUnits < c.Units:
		o.p.fail(v, "is less than units, %d", c.Units)
	case ok && c.MaxUnits > 0:
		o.p.costs = append(o.p.costs, costAt{v, o.p.method, uint64(c.MaxUnits), true})
	case !ok && (o.has("unitsFrom") || o.has("unitsPerByte") || o.has("modelFrom")):
		o.missing("maxUnits", "a whole number, which is reserved if the request body is too long to be held")
	}
}

// models reads where the name of a model stands, and the factors of models.
func (o *object) models() (from string, weights map[string]config.Decimal) {
	at, hasFrom := o.take("modelFrom")
	if hasFrom {
		from = o.p.pointerInto(at)
	}
	const want = `an object of factors, such as {"large*":10,"*":1}`
	v, ok := o.take("modelWeights")
	if ok != hasFrom {
		if ok {
			o.p.fail(v, "needs modelFrom, which says where the name of the model stands")
		} else {
			o.missing("modelWeights", want)
		}
	}
	if !ok {
		return from, nil
	}
	in, ok := o.p.object(v, want)
	if !ok {
		return from, nil
	}
	if len(in.list) == 0 || len(in.list) > maxModels {
		o.p.fail(v, "has %d models, must have 1 to %d", len(in.list), maxModels)
	}
	weights = map[string]config.Decimal{}
	for _, m := range in.list {
		if m.Key == "" || len(m.Key) > maxModelBytes {
			o.p.fail(m.Value, "a model's name has %d bytes, must have 1 to %d", len(m.Key), maxModelBytes)
		}
		if w := o.p.decimal(m.Value, 0, maxCostWeight); w != nil {
			weights[strings.Clone(m.Key)] = *w
		}
	}
	return from, weights
}

func (o *object) settlements(name string) (list []config.Settlement) {
	const want = `a list such as [{"at":["/usage/total_tokens"]}]`
	items := o.array(name, false, want)
	if v, ok := o.take(name); ok && v.Kind() == source.KindArray && (len(items) == 0 || len(items) > maxSettlements) {
		o.p.fail(v, "has %d entries, must have 1 to %d", len(items), maxSettlements)
	}
	seen := map[string]bool{}
	for _, item := range items {
		in, ok := o.p.object(item, `an object such as {"at":["/usage/total_tokens"],"weight":1}`)
		if !ok {
			continue
		}
		list = append(list, config.Settlement{At: in.pointers("at", true, maxPointers, seen), Weight: in.decimal("weight", -maxCostWeight, maxCostWeight)})
		in.done("an entry of " + name)
	}
	return list
}

// pointers reads a list of JSON Pointers, none of which is among those seen.
func (o *object) pointers(name string, needed bool, most int, seen map[string]bool) (list []string) {
	items := o.array(name, needed, `a list of JSON Pointers, such as ["/usage/total_tokens"]`)
	if v, ok := o.take(name); ok && v.Kind() == source.KindArray && (len(items) == 0 && !needed || len(items) > most) {
		o.p.fail(v, "has %d pointers, must have 1 to %d", len(items), most)
	}
	for _, item := range items {
		at := o.p.pointerInto(item)
		if at != "" && seen[at] {
			o.p.fail(item, "stands there twice: keep one")
		}
		if jsonpointer.Valid(at) && slices.Contains(jsonpointer.Steps(at), "*") { // older releases would not sum the list
			o.p.needs = max(o.p.needs, 7)
		}
		seen[at] = true
		list = append(list, at)
	}
	return list
}

// pointerInto reads a JSON Pointer into a body.
func (p *parser) pointerInto(v source.Value) string {
	const want = `a JSON Pointer such as "/usage/total_tokens"`
	s, ok := p.text(v, want)
	switch {
	case !ok:
	case s == "" || s[0] != '/':
		p.wrong(v, want)
	case !jsonpointer.Valid(s):
		p.fail(v, notPointer)
	case len(s) > maxPointerBytes || len(jsonpointer.Steps(s)) > maxPointerSteps:
		p.fail(v, "is too long: a pointer has at most %d names and %d bytes", maxPointerSteps, maxPointerBytes)
	}
	return s
}
