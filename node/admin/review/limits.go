package review

import (
	"context"
	"fmt"

	"github.com/tollgate/tollgate/node/admin/describe"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/quota"
)

// removedQuotas warns about limits that an earlier revision has and the next spec lacks. The optional counted
// function describes a deployed limit's current usage, or returns "" if the limit is unused.
func (d Dialect) removedQuotas(
	next []quota.Limit, counted func(quota.LimitName) string, before ...catalog.Revision,
) (warnings []config.Problem) {
	kept := map[quota.LimitName]bool{} // kept or already reported
	for _, limit := range next {
		kept[limit.Name()] = true
	}

	for _, rev := range before {
		more := 0
		for _, limit := range rev.Limits {
			if kept[limit.Name()] {
				continue
			}
			kept[limit.Name()] = true

			message := ""
			if counted != nil {
				message = counted(limit.Name())
			}
			switch {
			case message != "":
			case limit.Fixed: // belongs to the rate limit service; apply already shows this as a change
				continue
			case limit.Prepaid: // no document spells out a balance's limit, and removing prepaid has its own warning
				continue
			case len(warnings) >= describe.MaxListed:
				more++
				continue
			case d.native:
				message = fmt.Sprintf(
					"revision %d has a limit that this document does not: %s", rev.Number, d.spell(&limit))
			default:
				message = fmt.Sprintf("revision %d has a %s, but this document does not", rev.Number, limitText(&limit))
			}
			warnings = append(warnings, config.Problem{Path: d.limitsPath(&limit), Message: message})
		}

		if more > 0 {
			warnings = append(warnings, describe.Problemf(d.RootPath(),
				"revision %d has %d more %s that this document does not have",
				rev.Number, more, d.Pick("quotas", "limits")))
		}
	}
	return warnings
}

// countedQuotas returns a function that describes the current usage of an API's deployed limits. Errors are
// ignored so that they don't block a deploy.
func (r *Reviewer) countedQuotas(ctx context.Context, d Dialect) func(quota.LimitName) string {
	var texts map[quota.LimitName]string
	return func(name quota.LimitName) string {
		if texts == nil {
			texts = map[quota.LimitName]string{}
			readings, _ := r.Limits.Quota(ctx, d.key)
			for _, reading := range readings {
				texts[reading.Name()] = d.countedText(&reading)
			}
		}
		return texts[name]
	}
}

func requestsText(n uint64) string {
	if n == 1 {
		return "1 request"
	}
	return fmt.Sprintf("%d requests", n)
}

// limitText describes a limit for a message.
func limitText(limit *quota.Limit) string {
	text := fmt.Sprintf("quota of %s per %d seconds", requestsText(limit.Max), limit.ResetSeconds)
	switch {
	case limit.InFlight:
		text = fmt.Sprintf("concurrency limit of %s", requestsText(limit.Max))
	case limit.Period.Unit != quota.NoUnit:
		text = fmt.Sprintf("quota of %s per %s", requestsText(limit.Max), limit.Period.Unit)
	}

	if limit.By != quota.ByAll {
		text += " by " + string(limit.By)
	}
	if len(limit.Regions) > 0 {
		text += fmt.Sprintf(" across %d regions", len(limit.Regions))
	}
	if limit.Shadow {
		text += " (shadow)"
	}
	return text
}

// countedText describes the usage that is lost by removing a limit, or returns "" if it is unused.
func (d Dialect) countedText(reading *quota.Reading) string {
	const dropped = "this deploy drops the limit %q, %s; to keep counting, keep its window, timeZone, by, shadow and route"

	switch {
	case reading.IsCap() && reading.Used > 0:
		return fmt.Sprintf(
			"this deploy drops the spending cap %q of the target %q, which has counted %s in its current window; "+
				"to keep counting, keep its window, timeZone and target name",
			d.spell(&reading.Limit), reading.TargetName(), d.unitOf(&reading.Limit).Format(reading.Used))

	case d.native && reading.By != quota.ByAll && reading.Callers > 0:
		usage := fmt.Sprintf("along with its callers' counters (%d)", reading.Callers)
		return fmt.Sprintf(dropped, d.spell(&reading.Limit), usage)
	case d.native && reading.Used > 0:
		usage := fmt.Sprintf("which has counted %s in its current window", d.unitOf(&reading.Limit).Format(reading.Used))
		return fmt.Sprintf(dropped, d.spell(&reading.Limit), usage)

	case reading.By != quota.ByAll && reading.Callers > 0:
		return fmt.Sprintf(
			"this deploy drops the live limit by %s, along with its callers' counters (%d); "+
				"to keep counting, keep its window, timeZone, by, shadow and route",
			reading.By, reading.Callers)
	case reading.Used == 0:
		return ""
	case reading.Period.Unit != quota.NoUnit:
		return fmt.Sprintf(
			"this deploy drops the live per-%s limit, which has counted %s out of %d in its current window; "+
				"to keep counting, keep its period, timeZone and route",
			reading.Period.Unit, requestsText(reading.Used), reading.Max)
	}
	return fmt.Sprintf(
		"this deploy drops the live %d-second limit, which has counted %s out of %d in its current window; "+
			"to keep counting, keep its resetTimeSeconds and route",
		reading.ResetSeconds, requestsText(reading.Used), reading.Max)
}
