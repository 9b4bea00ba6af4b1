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
	d, f := w.model, w.model.Product
	var o object
	o.putIf(d.Name != d.Key, "title", text(d.Name))
	o.put("apis", list(f.APIs, text))
	if f.Claim != "" {
		var claim object
		claim.put("issuer", text(f.Issuer))
		claim.put("claim", text(f.Claim))
		o.put("consumerClaim", claim.json())
	}
	o.put("passLabels", optionalList(f.PassLabels, text))
	putLimits(&o, productQuota(f), f.Concurrency)
	_, inFlight := failsOpen(nil, f.Concurrency, false, false)
	o.putIf(inFlight, "failOpen", failOpen(false, true))
	return o.json()
}

func productQuota(f *config.Product) *config.UsageQuota {
	return &config.UsageQuota{Limits: f.Quotas, Order: config.OrderAfterAuthentication}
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
		o.put("limits", optionalList(q.Limits, func(b config.Limit) value { return limit(&b, q, rates) }))
	}
	if c != nil {
		o.put("concurrency", optionalList(c.Limits, func(l config.ConcurrencyLimit) value { return concurrencyLimit(&l, c, slots) }))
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

func window(b *config.Limit) string {
	if b.Period != nil {
		return b.Period.Unit
	}
	per := native.FormatDuration(1000 * int64(b.ResetTimeSeconds))
	if len(per) == len("1m") {
		return strings.TrimPrefix(per, "1")
	}
	return per
}

// shorthand writes a limit as MAX/WINDOW by CALLER if it has no other keys. The window is empty for a
// concurrency limit.
func shorthand(o *object, most, window, by string) value {
	if slices.ContainsFunc(o.keys, func(key string) bool { return key != "max" && key != "per" && key != "by" }) || strings.ContainsAny(by, " \t\r\n\f") {
		return o.json()
	}
	if window == "" && !o.has("by") {
		return value(most)
	}
	if window != "" {
		most += "/" + window
	}
	if o.has("by") {
		most += " by " + by
	}
	return text(most)
}

func limit(b *config.Limit, q *config.UsageQuota, plans planItems) value {
	var o object
	most := fmt.Sprint(b.Max)
	if b.Meter {
		most = "unlimited"
	}
	o.putIf(b.Meter, "max", text(most))
	o.putIf(!b.Meter, "max", value(most))
	o.put("per", text(window(b)))
	if b.Period != nil {
		o.putIf(b.Period.TimeZone != "UTC", "timeZone", text(b.Period.TimeZone))
	}
	putCallers(&o, b)
	o.putIf(!b.QuotaLimit("", q.Order).AfterAuth, "beforeAuth", boolean(true))
	o.putIf(b.By == "", "countRejected", boolean(true))
	o.put("alertAt", optionalList(b.AlertPercent, func(percent uint8) value { return text(fmt.Sprint(percent, "%")) }))
	o.put("regions", sorted(b.Regions, number))
	o.putIf(b.AtEnd == config.AtEndRefuse, "atEnd", text("reject"))

	rivals := slices.DeleteFunc(slices.Clone(q.Limits), func(other config.Limit) bool { return window(&other) != window(b) })
	for name, most := range b.Plans {
		var item object
		item.put("max", number(most))
		item.put("per", text(window(b)))
		if len(rivals) > 1 {
			item.put("by", text(b.By))
			item.put("shadow", boolean(b.Shadow))
			if b.Period != nil {
				item.put("timeZone", text(b.Period.TimeZone))
			}
		}
		plans[name] = append(plans[name], shorthand(&item, fmt.Sprint(most), window(b), b.By))
	}
	return shorthand(&o, most, window(b), b.By)
}

func putCallers(o *object, b *config.Limit) {
	o.put("by", optionalText(b.By))
	o.put("planClaim", optionalText(b.PlanClaim))
	o.putIf(b.MaxCallers != 0, "maxCallers", number(b.MaxCallers))
	o.putIf(b.Shadow, "shadow", boolean(true))
}

func concurrencyLimit(l *config.ConcurrencyLimit, c *config.Concurrency, plans planItems) value {
	var o object
	o.put("max", number(l.Max))
	o.putIf(l.WaitMillis != 0, "wait", duration(int64(l.WaitMillis)))
	putCallers(&o, &config.Limit{By: l.By, PlanClaim: l.PlanClaim, MaxCallers: l.MaxCallers, Shadow: l.Shadow})
	for name, most := range l.Plans {
		var item object
		item.put("max", number(most))
		item.putIf(len(c.Limits) > 1, "by", text(l.By))
		item.putIf(len(c.Limits) > 1, "shadow", boolean(l.Shadow))
		plans[name] = append(plans[name], shorthand(&item, fmt.Sprint(most), "", l.By))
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
