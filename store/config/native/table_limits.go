package native

import (
	"slices"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/reader"
	"github.com/tollgate/tollgate/store/config/source"
	"github.com/tollgate/tollgate/store/quota"
)

const (
	callerPattern = `(ip|consumer|key|(label|header|claim):[\s\S]+)`
	windowPattern = `(s|m|h|second|min|minute|hour|day|week|month|` + digitsPattern + `(ms|s|m|h|d))`
	amountPattern = `(unlimited|` + digitsPattern + `|` + dollarsPattern + `)`
)

var (
	maximum = amount(config.MaxQuota)
	burst   = amount(quota.MaxBurst)
	caller  = &Type{Want: "ip, consumer, key, label:NAME, header:NAME or claim:NAME", Pattern: callerPattern}
	window  = &Type{
		Want:    "a duration such as s, m, h, 10s or 24h, or one of the calendar words minute, hour, day, week and month",
		Pattern: windowPattern,
	}
	zone  = &Type{Want: "a time zone such as Asia/Seoul"}
	slots = integer(1, config.MaxInFlight)

	waitTime      = millis(0, config.MaxWaitMillis)
	statusOrClass = &Type{Want: "a status such as 401 or a class such as 2xx", Pattern: statusPattern}
	statuses      = list(statusOrClass, 1, maxStatuses)

	rateForm      = []*Type{{Pattern: amountPattern + ` */ *` + windowPattern + `( +by +` + callerPattern + `)?`}}
	slotsForm     = []*Type{slots, {Pattern: digitsPattern + ` +by +` + callerPattern}}
	planSlotsForm = []*Type{slots, {Pattern: `(unlimited|` + digitsPattern + `)( +by +` + callerPattern + `)?`}}

	expandRate      = matchAs(`([^/ ][^/]*?) */ *(\S+)(?: +by +(\S+))?`, "max", "per", "by")
	expandSlots     = matchAs(`([0-9][^\s/]*)(?: +by +(\S+))?`, "max", "by")
	expandPlanSlots = matchAs(`(unlimited|[0-9][^\s/]*)(?: +by +(\S+))?`, "max", "by")
)

// maxStatuses limits the items of a statuses key.
const maxStatuses = 32

const (
	wantRate  = "a limit such as 100/m or 1000/day by consumer, or a map with max and per"
	wantSlots = "a limit such as 8 or 8 by consumer, or a map with max"
)

var callerFields = []Field{
	{Name: "by", Type: caller, Default: "all requests together", Help: "Count each caller separately."},
	{Name: "shadow", Type: boolean, Default: "`false`", Help: "Count and report, but never reject."},
	{
		Name:    "maxCallers",
		Type:    integer(1, quota.MaxMaxCallers),
		Default: "`" + FormatInteger(quota.DefaultMaxCallers) + "`",
		Help: "How many callers get a separate counter. Further callers share one. " +
			"For a limit by `consumer` or `key`, the default value stands for the highest one.",
	},
	{Name: "planClaim", Type: claim, Default: "the consumer's plan", Help: "The claim that names the caller's plan."},
}

var limits = list(&Type{
	Kind:   Object,
	Name:   "limit",
	Want:   wantRate,
	Short:  rateForm,
	expand: expandRate,
	Fields: slices.Concat([]Field{
		{
			Name:     "max",
			Type:     maximum.or(unlimited),
			Required: true,
			Help: "The units or dollars per window. " +
				"`unlimited` only records usage, and needs a window of at least an hour.",
		},
		{
			Name:     "per",
			Type:     window,
			Required: true,
			Help:     "The window. A duration begins with the first request, and a calendar word follows the clock.",
		},
		{Name: "timeZone", Type: zone, Default: "`UTC`", Help: "The time zone of a calendar window."},
		{
			Name: "burst",
			Type: burst,
			Help: "Makes the limit a token bucket of this size, which refills continuously by `max` per `per`. " +
				"Needs a duration, and can't be combined with `regions`, `alertAt` or `countRejected`.",
		},
	}, callerFields, []Field{
		{
			Name:    "beforeAuth",
			Type:    boolean,
			Default: "`false`",
			Help:    "Also count requests with wrong credentials. Not for limits by consumer, key, label or claim.",
		},
		{
			Name:    "countRejected",
			Type:    boolean,
			Default: "`false`",
			Help:    "Also count requests that another limit without `by` rejects. Not with `by`.",
		},
		{
			Name:    "counts",
			Type:    oneOf("cost", countRequests),
			Default: "`cost`, or `requests` with a `burst` that isn't in dollars",
			Help: "`requests` counts one unit per request, whatever its `cost`. " +
				"If a bucket counts cost, no request may cost more than its `burst`.",
		},
		{
			Name:    "statuses",
			Type:    statuses,
			Level:   level8,
			Default: "all",
			Help: "Count and bill only the requests whose response has one of these statuses. " +
				"101 counts as `2xx`. Can't be combined with `regions`, `then` or `countRejected`.",
		},
		{
			Name:    "wait",
			Type:    waitTime,
			Level:   level8,
			Default: "`0s`, or `llm.wait` for dollars",
			Help: "Hold a request for up to this long if its units will be available by then, " +
				"instead of rejecting it. Can't be combined with `regions`, `then` or `shadow`.",
		},
		{
			Name: "except",
			Type: apiNames,
			Help: "Only in a product: the APIs whose requests this limit neither counts nor rejects.",
		},
		{
			Name: "then",
			Type: oneOf("prepaid"),
			Help: "Only in a prepaid product: use this limit as an allowance, and let the balance pay for the " +
				"requests that it would reject. Needs `by: consumer`, and no `regions`, `shadow` or `burst`. " +
				"At most one such limit may apply to a request.",
		},
		{
			Name: "alertAt",
			Type: list(&Type{Want: "a percentage such as 80%", Pattern: `([1-9][0-9]?|100)%?`}, 0, quota.MaxAlerts),
			Help: "Send an event when this much of the limit is used.",
		},
		{
			Name: "regions",
			Type: &Type{
				Kind: Map,
				Elem: integer(1, quota.MaxWeight),
				Min:  1,
				Max:  quota.MaxRegions,
				Want: "a map from region names to weights",
			},
			Help: "Share the limit between regions. Needs a calendar window.",
		},
		{
			Name:    "atEnd",
			Type:    oneOf(config.AtEndAsk, reject, config.AtEndRefuse),
			Default: "`ask`",
			Help: "Whether a region that has used its share waits for units from the others, or rejects at once. " +
				"`refuse` is the same as `reject`.",
		},
	}),
}, 0, config.MaxQuotaLimits)

var concurrency = list(&Type{
	Kind:   Object,
	Name:   "concurrencyLimit",
	Want:   wantSlots,
	Short:  slotsForm,
	expand: expandSlots,
	Fields: slices.Concat([]Field{
		{Name: "max", Type: slots, Required: true, Help: "How many requests may be in flight across the cluster."},
		{Name: "wait", Type: waitTime, Default: "`0s`", Help: "How long a request may wait for a slot."},
	}, callerFields),
}, 0, config.MaxQuotaLimits)

const selects = "Selects the limit if several fit."

var plans = &Type{
	Kind: Map,
	Want: "a map from plan names to plans",
	Elem: &Type{Kind: Object, Name: "plan", Want: "a map with limits, concurrency, scopes or keyLifetime", Fields: []Field{
		{
			Name: "limits",
			Type: list(&Type{
				Kind:   Object,
				Name:   "planLimit",
				Want:   wantRate,
				Short:  rateForm,
				expand: expandRate,
				Fields: []Field{
					{
						Name:     "max",
						Type:     maximum.or(unlimited),
						Required: true,
						Help: "The plan's units or dollars per window. " +
							"With `unlimited`, they are still counted and billed, and `burst` only selects the limit.",
					},
					{Name: "per", Type: window, Required: true, Help: "The window of the limit whose `max` this replaces."},
					{
						Name:    "burst",
						Type:    burst,
						Default: "the bucket's",
						Help: "The plan's burst. If a window and a bucket both fit, " +
							"an item with this key selects the bucket, and one without it the window.",
					},
					{Name: "by", Type: caller, Help: selects},
					{Name: "timeZone", Type: zone, Help: selects},
					{Name: "shadow", Type: boolean, Help: selects},
				},
			}, 0, config.MaxQuotaLimits),
			Help: "Each item replaces the `max` of the limit with the same window, which must count by consumer, " +
				"key or claim.",
		},
		{
			Name: "concurrency",
			Type: list(&Type{
				Kind:   Object,
				Name:   "planConcurrency",
				Want:   wantSlots,
				Short:  planSlotsForm,
				expand: expandPlanSlots,
				Fields: []Field{
					{Name: "max", Type: slots.or(unlimited), Required: true, Help: "The plan's number of in-flight requests."},
					{Name: "by", Type: caller, Help: selects},
					{Name: "shadow", Type: boolean, Help: selects},
				},
			}, 0, config.MaxQuotaLimits),
			Help: "Each item replaces the `max` of a concurrency limit by consumer, key or claim.",
		},
		{
			Name:  "scopes",
			Type:  scopes,
			Level: level8,
			Help: "Scopes that the plan's consumers have. An API's plans grant nothing to a product's consumers. " +
				"Not on a route.",
		},
		{
			Name: "keyLifetime",
			Type: keyLifetime.Type,
			Help: "Replaces the `keyLifetime` of the API or product. Not on a route.",
		},
	}},
}

var units = integer(1, quota.MaxUnits)

var cost = &Type{
	Kind:  Object,
	Name:  "cost",
	Want:  "a number of units, or a map with reserve and charge",
	Short: []*Type{integer(0, quota.MaxUnits)},
	expand: func(v source.Value) []source.Field {
		if spelledAs(v) == "0" {
			return []source.Field{} // see isFree
		}
		return scalarAs("reserve")(v)
	},
	Fields: []Field{
		{
			Name: "reserve",
			Type: &Type{
				Kind:   Object,
				Name:   "reserve",
				Want:   "a number of units or a map",
				Short:  []*Type{units},
				expand: scalarAs("default"),
				Fields: []Field{
					{
						Name: "from",
						Type: list(pointer, 1, reader.MaxUnitsFrom),
						Help: "Where the request body states its size, such as `/max_tokens`. " +
							"The largest number found is reserved.",
					},
					{
						Name:    "weight",
						Type:    decimal(0, reader.MaxCostWeight),
						Default: "`1`",
						Help:    "Multiplies the number at `from`.",
					},
					{
						Name:    "default",
						Type:    units,
						Default: "`max` with `from`, otherwise `1`",
						Help:    "The reservation if `from` finds no number.",
					},
					{
						Name:    "perByte",
						Type:    decimal(0, reader.MaxPerByte),
						Default: "`0`",
						Help:    "Further units per byte of the request body.",
					},
					{
						Name: "max",
						Type: units,
						Help: "The largest reservation, which is also used for a body that can't be read. " +
							"Required with `from`, `perByte` or `cost.models`.",
					},
				},
			},
			Default: "`1`",
			Help:    "The units to take before the request is forwarded. Without `charge`, this is the cost.",
		},
		{
			Name: "charge",
			Type: list(&Type{
				Kind:   Object,
				Name:   "charge",
				Want:   "header:NAME, a JSON Pointer, or a map with from and weight",
				Short:  []*Type{chargeSource},
				expand: scalarAs("from"),
				Fields: []Field{
					{
						Name:     "from",
						Type:     list(chargeSource, 1, reader.MaxPointers),
						Required: true,
						Help: "Where the response body has the number. " +
							"The last one found counts, and `*` as an index sums over a list.",
					},
					{
						Name:    "weight",
						Type:    decimal(-reader.MaxCostWeight, reader.MaxCostWeight),
						Default: "`1`",
						Help:    "Multiplies the number. A negative weight subtracts it.",
					},
				},
			}, 1, reader.MaxSettlements),
			Help: "The actual cost, which replaces the reservation: " +
				"a response header, or the sum of numbers in the response body.",
		},
		{
			Name:    "statuses",
			Type:    statuses,
			Level:   level8,
			Default: "the API's, or else all",
			Help: "Charge only the requests whose response has one of these statuses, " +
				"in balances and in every limit that counts cost, apart from the targets' caps. 101 counts as `2xx`.",
		},
		{
			Name:    "includeUsage",
			Type:    boolean,
			Default: "`false`",
			Help:    "Make OpenAI-style streams report their usage, even if the client doesn't ask for it.",
		},
		{
			Name: "models",
			Type: &Type{Kind: Object, Name: "models", Want: "a map with from and weights", Fields: []Field{
				{
					Name:    "from",
					Type:    pointer,
					Default: "`/model`",
					Help:    "Where the request body names the model, for `weights` and the targets' `models`.",
				},
				{
					Name: "weights",
					Type: &Type{
						Kind: Map,
						Elem: decimal(0, reader.MaxCostWeight),
						Min:  1,
						Max:  reader.MaxModels,
						Want: "a map from model names to factors",
					},
					Help: "Multiplies the reservation and any charge from the body. Names may contain `*`.",
				},
			}},
			Help: "Price models differently.",
		},
	},
}

var chargeSource = &Type{Want: pointer.Want, Pattern: `(/|` + chargeHeader + `)[\s\S]*`}

// chargeHeader is the prefix of a charge that comes from a response header.
const chargeHeader = "header:"
