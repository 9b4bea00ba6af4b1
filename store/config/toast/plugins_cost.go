package toast

import (
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/reader"
	"github.com/tollgate/tollgate/store/quota"
)

var usageCostFields = []Field{
	{
		Name:     "units",
		Kind:     Number,
		Required: true,
		Low:      1,
		High:     quota.MaxUnits,
		Help:     "units per request, up to the smallest applicable `maxUsageQuota`",
	},
	{Name: "settleHeader", Kind: Text, Help: "the response header in which the backend reports the actual cost"},
	{
		Name: "settleFrom",
		Kind: List,
		Low:  1,
		High: reader.MaxSettlements,
		Help: "numbers in the response body that add up to the actual cost, instead of `settleHeader`",
		Fields: []Field{
			{
				Name:     "at",
				Kind:     List,
				Required: true,
				Low:      1,
				High:     reader.MaxPointers,
				Help: "JSON Pointers (RFC 6901); the last number found at any of them is used. " +
					"A `*` instead of an index sums over a list",
			},
			{
				Name:    "weight",
				Kind:    Fraction,
				Low:     -reader.MaxCostWeight,
				High:    reader.MaxCostWeight,
				Default: "1",
				Help:    "the multiplier for this number; a negative weight subtracts",
			},
		},
	},
	{
		Name:    "includeUsage",
		Kind:    Boolean,
		Default: "false",
		Help: "ask for usage in OpenAI-style streams even if the client doesn't; requires `settleFrom`. " +
			"Requests that exceed one client's share of `--body-memory` are not modified",
	},
	{
		Name: "unitsFrom",
		Kind: List,
		Low:  1,
		High: reader.MaxUnitsFrom,
		Help: "JSON Pointers into the request body; the largest integer found replaces `units`",
	},
	{
		Name:    "unitsWeight",
		Kind:    Fraction,
		Low:     0,
		High:    reader.MaxCostWeight,
		Default: "1",
		Help:    "the multiplier for the number that `unitsFrom` finds",
	},
	{
		Name:    "unitsPerByte",
		Kind:    Fraction,
		Low:     0,
		High:    reader.MaxPerByte,
		Default: "0",
		Help:    "additional units per byte of request body",
	},
	{
		Name: "maxUnits",
		Kind: Number,
		Low:  1,
		High: quota.MaxUnits,
		Help: "the largest reservation per request, which also applies when the gateway cannot read the body. " +
			"Required by `unitsFrom`, `unitsPerByte` and `modelFrom`",
	},
	{Name: "modelFrom", Kind: Text, Help: "a JSON Pointer to the model name in the request body"},
	{
		Name: "modelWeights",
		Kind: Map,
		Help: "multipliers by model name, which may contain `*`. They apply to the reservation and to `settleFrom`, " +
			"but not to `settleHeader`",
	},
}

func readUsageCost(o *object) *config.UsageCost {
	c := &config.UsageCost{
		Units:        o.integer("units", 1, quota.MaxUnits),
		SettleHeader: o.text("settleHeader", false, "a header name"),
	}
	if v, ok := o.take("settleHeader"); ok && !reader.IsToken(c.SettleHeader) {
		o.p.InvalidValue(v, `a header name, such as "X-Usage-Units"`)
	}
	if v, ok := o.take("units"); ok && c.Units > 0 {
		o.p.costs = append(o.p.costs, costAt{v, o.p.method, uint64(c.Units), false})
	}

	laterFields := []string{
		"settleFrom", "includeUsage", "unitsFrom", "unitsWeight", "unitsPerByte", "maxUnits", "modelFrom", "modelWeights",
	}
	for _, name := range laterFields {
		o.requireLevel(4, name)
	}

	c.SettleFrom = o.settlements("settleFrom")
	if v, ok := o.take("settleFrom"); ok && o.has("settleHeader") {
		o.p.Fail(v, "cannot be combined with settleHeader: keep the one that the backend provides")
	}
	c.IncludeUsage = o.boolean("includeUsage", false, "true (ask the backend for usage in streams) or false")
	if v, ok := o.take("includeUsage"); ok && !o.has("settleFrom") {
		o.p.Fail(v, "needs settleFrom, which says where to find the usage")
	}
	readReservation(o, c)
	return c
}

// readReservation reads the fields that determine how many units are reserved.
func readReservation(o *object, c *config.UsageCost) {
	c.UnitsFrom = o.pointers("unitsFrom", false, reader.MaxUnitsFrom, map[string]bool{})
	c.UnitsWeight = o.decimal("unitsWeight", 0, reader.MaxCostWeight)
	if v, ok := o.take("unitsWeight"); ok && !o.has("unitsFrom") {
		o.p.Fail(v, "needs unitsFrom, whose number it multiplies")
	}
	c.UnitsPerByte = o.decimal("unitsPerByte", 0, reader.MaxPerByte)
	c.MaxUnits = o.optional("maxUnits", 1, quota.MaxUnits)
	c.ModelFrom, c.ModelWeights = o.models()

	v, ok := o.take("maxUnits")
	switch {
	case ok && c.MaxUnits > 0 && c.MaxUnits < c.Units:
		o.p.Fail(v, "is less than units, %d", c.Units)
	case ok && c.MaxUnits > 0:
		o.p.costs = append(o.p.costs, costAt{v, o.p.method, uint64(c.MaxUnits), true})
	case !ok && (o.has("unitsFrom") || o.has("unitsPerByte") || o.has("modelFrom")):
		o.missingField("maxUnits", "an integer, which is reserved when the request body is too large to buffer")
	}
}

// models reads modelFrom and modelWeights.
func (o *object) models() (from string, weights map[string]config.Decimal) {
	at, hasFrom := o.take("modelFrom")
	if hasFrom {
		from = o.p.BodyPointer(at)
	}

	const want = `an object of factors, such as {"large*":10,"*":1}`
	v, ok := o.take("modelWeights")
	if !ok {
		if hasFrom {
			o.missingField("modelWeights", want)
		}
		return from, nil
	}
	if !hasFrom {
		o.p.Fail(v, "needs modelFrom, which says where to find the model name")
	}

	in, ok := o.p.object(v, want)
	if !ok {
		return from, nil
	}
	if len(in.list) == 0 || len(in.list) > reader.MaxModels {
		o.p.Fail(v, "has %d models, but must have 1 to %d", len(in.list), reader.MaxModels)
	}
	return from, o.p.ModelWeights(in.list)
}

func (o *object) settlements(name string) (list []config.Settlement) {
	const want = `a list such as [{"at":["/usage/total_tokens"]}]`
	items := o.array(name, false, want)
	if v, ok := o.take(name); ok && hasBadLength(v, items, reader.MaxSettlements) {
		o.p.Fail(v, "has %d entries, but must have 1 to %d", len(items), reader.MaxSettlements)
	}

	seen := map[string]bool{}
	for _, item := range items {
		in, ok := o.p.object(item, `an object such as {"at":["/usage/total_tokens"],"weight":1}`)
		if !ok {
			continue
		}
		list = append(list, config.Settlement{
			At:     in.pointers("at", true, reader.MaxPointers, seen),
			Weight: in.decimal("weight", -reader.MaxCostWeight, reader.MaxCostWeight),
		})
		in.done("an entry of " + name)
	}
	return list
}

// pointers reads a list of JSON Pointers, rejecting any that have been seen already.
func (o *object) pointers(name string, needed bool, maxItems int, seen map[string]bool) (list []string) {
	items := o.array(name, needed, `a list of JSON Pointers, such as ["/usage/total_tokens"]`)
	alreadyReported := needed && len(items) == 0
	if v, ok := o.take(name); ok && hasBadLength(v, items, maxItems) && !alreadyReported {
		o.p.Fail(v, "has %d pointers, but must have 1 to %d", len(items), maxItems)
	}
	return o.p.BodyPointers(items, seen)
}
