package convert

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/native"
)

func (w *writer) product() value {
	model := w.model
	product := w.model.Product

	var o object
	o.putIf(model.Name != model.Key, "title", text(model.Name))
	o.put("apis", list(product.APIs, text))
	if product.Claim != "" {
		var claim object
		claim.put("issuer", text(product.Issuer))
		claim.put("claim", text(product.Claim))
		o.put("consumerClaim", claim.json())
	}
	o.put("passLabels", optionalList(product.PassLabels, text))

	putLimits(&o, productQuota(product), product.Concurrency)
	_, inFlight := failsOpen(nil, product.Concurrency, false, false)
	o.putIf(inFlight, "failOpen", failOpen(false, true))
	return o.json()
}

func productQuota(product *config.Product) *config.UsageQuota {
	return &config.UsageQuota{Limits: product.Quotas, Order: config.OrderAfterAuthentication}
}

func hasHeaders(q *config.UsageQuota) bool { return q != nil && q.Headers }

// failsOpen reports which kinds of limit admit undecided requests, given the values to inherit.
func failsOpen(q *config.UsageQuota, c *config.Concurrency, limits, inFlight bool) (bool, bool) {
	if q != nil && q.OnUnavailable != "" {
		limits = q.OnUnavailable == "admit"
	}
	if c != nil && c.OnUnavailable != "" {
		inFlight = c.OnUnavailable == "admit"
	}
	return limits, inFlight
}

func failOpen(limits, inFlight bool) value {
	switch {
	case limits == inFlight:
		return boolean(limits)
	case limits:
		return text("limits")
	}
	return text("concurrency")
}

// planItems collects the items of each plan.
type planItems map[string][]value

// putLimits writes the limits, concurrency and plans of an API, route or product.
func putLimits(o *object, q *config.UsageQuota, c *config.Concurrency) {
	rates, slots := planItems{}, planItems{}
	if q != nil {
		o.put("limits", optionalList(q.Limits, func(l config.Limit) value { return limit(&l, q, rates) }))
	}
	if c != nil {
		o.put("concurrency", optionalList(c.Limits, func(l config.ConcurrencyLimit) value {
			return concurrencyLimit(&l, c, slots)
		}))
	}

	names := slices.Concat(slices.Collect(maps.Keys(rates)), slices.Collect(maps.Keys(slots)))
	slices.Sort(names)
	var plans object
	for _, name := range slices.Compact(names) {
		var plan object
		plan.put("limits", optionalList(rates[name], func(v value) value { return v }))
		plan.put("concurrency", optionalList(slots[name], func(v value) value { return v }))
		plans.put(name, plan.json())
	}
	o.put("plans", plans.optional())
}

func window(l *config.Limit) string {
	if l.Period != nil {
		return l.Period.Unit
	}
	per := native.FormatDuration(1000 * int64(l.ResetTimeSeconds))
	if len(per) == len("1m") {
		return strings.TrimPrefix(per, "1")
	}
	return per
}

// shorthand writes a limit as MAX/WINDOW by CALLER if it has no other keys. The window is empty for a
// concurrency limit.
func shorthand(o *object, amount, window, by string) value {
	needsMap := func(key string) bool { return key != "max" && key != "per" && key != "by" }
	if slices.ContainsFunc(o.keys, needsMap) || strings.ContainsAny(by, " \t\r\n\f") {
		return o.json()
	}
	if window == "" && !o.has("by") {
		return value(amount)
	}

	if window != "" {
		amount += "/" + window
	}
	if o.has("by") {
		amount += " by " + by
	}
	return text(amount)
}

func limit(l *config.Limit, q *config.UsageQuota, plans planItems) value {
	var o object
	amount := fmt.Sprint(l.Max)
	if l.Meter {
		amount = "unlimited"
	}
	o.putIf(l.Meter, "max", text(amount))
	o.putIf(!l.Meter, "max", value(amount))
	o.put("per", text(window(l)))
	if l.Period != nil {
		o.putIf(l.Period.TimeZone != "UTC", "timeZone", text(l.Period.TimeZone))
	}

	putCallers(&o, l)
	o.putIf(!l.QuotaLimit("", q.Order).AfterAuth, "beforeAuth", boolean(true))
	o.putIf(l.By == "", "countRejected", boolean(true))
	o.put("alertAt", optionalList(l.AlertPercent, func(percent uint8) value { return text(fmt.Sprint(percent, "%")) }))
	o.put("regions", sorted(l.Regions, number))
	o.putIf(l.AtEnd == config.AtEndRefuse, "atEnd", text("reject"))

	rivals := slices.DeleteFunc(slices.Clone(q.Limits), func(other config.Limit) bool { return window(&other) != window(l) })
	for name, amount := range l.Plans {
		var item object
		item.put("max", number(amount))
		item.put("per", text(window(l)))
		if len(rivals) > 1 {
			item.put("by", text(l.By))
			item.put("shadow", boolean(l.Shadow))
			if l.Period != nil {
				item.put("timeZone", text(l.Period.TimeZone))
			}
		}
		plans[name] = append(plans[name], shorthand(&item, fmt.Sprint(amount), window(l), l.By))
	}
	return shorthand(&o, amount, window(l), l.By)
}

func putCallers(o *object, l *config.Limit) {
	o.put("by", optionalText(l.By))
	o.put("planClaim", optionalText(l.PlanClaim))
	o.putIf(l.MaxCallers != 0, "maxCallers", number(l.MaxCallers))
	o.putIf(l.Shadow, "shadow", boolean(true))
}

func concurrencyLimit(l *config.ConcurrencyLimit, c *config.Concurrency, plans planItems) value {
	var o object
	o.put("max", number(l.Max))
	o.putIf(l.WaitMillis != 0, "wait", duration(int64(l.WaitMillis)))
	putCallers(&o, &config.Limit{By: l.By, PlanClaim: l.PlanClaim, MaxCallers: l.MaxCallers, Shadow: l.Shadow})

	for name, amount := range l.Plans {
		var item object
		item.put("max", number(amount))
		item.putIf(len(c.Limits) > 1, "by", text(l.By))
		item.putIf(len(c.Limits) > 1, "shadow", boolean(l.Shadow))
		plans[name] = append(plans[name], shorthand(&item, fmt.Sprint(amount), "", l.By))
	}
	return shorthand(&o, fmt.Sprint(l.Max), "", l.By)
}

func decimal(d *config.Decimal) value {
	if d == nil {
		return ""
	}
	return value(d.String())
}

func cost(c *config.UsageCost) value {
	if c == nil {
		return ""
	}

	var o, reserve object
	reserve.put("from", optionalList(c.UnitsFrom, text))
	reserve.put("weight", decimal(c.UnitsWeight))
	reserve.put("default", number(c.Units))
	reserve.put("perByte", decimal(c.UnitsPerByte))
	reserve.putIf(c.MaxUnits != 0, "max", number(c.MaxUnits))
	o.put("reserve", reserve.short("default"))

	o.putIf(c.SettleHeader != "", "charge", text("header:"+c.SettleHeader))
	o.put("charge", optionalList(c.SettleFrom, func(s config.Settlement) value {
		if len(s.At) == 1 && s.Weight == nil {
			return text(s.At[0])
		}
		var item object
		item.put("from", list(s.At, text))
		item.put("weight", decimal(s.Weight))
		return item.json()
	}))

	o.putIf(c.IncludeUsage, "includeUsage", boolean(true))
	if c.ModelFrom != "" {
		var models object
		models.put("from", text(c.ModelFrom))
		models.put("weights", sorted(c.ModelWeights, func(d config.Decimal) value { return decimal(&d) }))
		o.put("models", models.json())
	}

	if len(reserve.keys) == 1 {
		return o.short("reserve")
	}
	return o.json()
}
