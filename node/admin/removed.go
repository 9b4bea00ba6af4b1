package admin

import (
	"bytes"
	"fmt"
	"strings"

	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/quota"
)

// maxNamed bounds how many endpoints or quotas a warning names.
const maxNamed = 10

// removedPlugins warns of the plugins that the next document lacks and a revision before it
// has: a document that was generated anew has none, and would open the API. Plugins with
// quotas are for removedQuotas.
func removedPlugins(next []byte, before ...catalog.Revision) (warnings []catalog.Problem) {
	var kept map[catalog.PluginUse]bool // also those that were told
	for _, rev := range before {
		stored, err := rev.JSON()
		if err != nil || rev.Number == 0 || bytes.Equal(stored, next) {
			continue
		}
		if kept == nil {
			kept = map[catalog.PluginUse]bool{}
			for _, use := range catalog.PluginsOf(next) {
				kept[use] = true
			}
		}
		endpoints := map[string][]string{} // by plugin
		var names []string
		for _, use := range catalog.PluginsOf(stored) {
			if kept[use] || use.Plugin == catalog.PluginUsageQuota || use.Plugin == catalog.PluginEndpointUsageQuota || use.Plugin == catalog.PluginConcurrency {
				continue
			}
			kept[use] = true
			if use.Endpoint == "" {
				warnings = append(warnings, catalog.Problem{Path: "$" + step(catalog.Extension) + ".plugins." + use.Plugin,
					Message: fmt.Sprintf("revision %d has %s, and this document does not", rev.Number, use.Plugin)})
				continue
			}
			if endpoints[use.Plugin] == nil {
				names = append(names, use.Plugin)
			}
			endpoints[use.Plugin] = append(endpoints[use.Plugin], use.Endpoint)
		}
		for _, name := range names {
			warnings = append(warnings, catalog.Problem{Path: "$.paths",
				Message: fmt.Sprintf("revision %d has %s at %s, and this document does not", rev.Number, name, some(endpoints[name]))})
		}
	}
	return warnings
}

// some names the first of a list, and how many more there are.
func some(list []string) string {
	for i, name := range list[:min(len(list), maxNamed)] {
		list[i] = printable(name)
	}
	if more := len(list) - maxNamed; more > 0 {
		return fmt.Sprintf("%s and %d more", strings.Join(list[:maxNamed], ", "), more)
	}
	return strings.Join(list, ", ")
}

// removedQuotas warns of the conditions that a revision before has and the next document
// lacks. counted says what a live condition has counted, empty for nothing; nil: nobody asks.
func removedQuotas(next []quota.Limit, counted func(quota.LimitName) string, before ...catalog.Revision) (warnings []catalog.Problem) {
	kept := map[quota.LimitName]bool{} // also those that were told
	for _, c := range next {
		kept[c.Name()] = true
	}
	for _, rev := range before {
		more := 0
		for _, c := range rev.Limits {
			if kept[c.Name()] {
				continue
			}
			kept[c.Name()] = true
			message := ""
			if counted != nil {
				message = counted(c.Name())
			}
			switch {
			case message != "":
			case c.Fixed: // a limit of the rate limit service, which apply shows among the changes
				continue
			case len(warnings) >= maxNamed:
				more++
				continue
			default:
				message = fmt.Sprintf("revision %d has a %s, and this document does not", rev.Number, limitText(&c))
			}
			warnings = append(warnings, catalog.Problem{Path: quotaPath(&c, rev.Offer != nil), Message: message})
		}
		if more > 0 {
			warnings = append(warnings, catalog.Problem{Path: "$", Message: fmt.Sprintf("revision %d has %d more quotas that this document does not have", rev.Number, more)})
		}
	}
	return warnings
}

// countedQuotas tells what the live conditions of a domain have counted in their windows, as
// far as that is known: what fails here is no failure of a deploy.
func (s *server) countedQuotas(r *request, key string) func(quota.LimitName) string {
	var texts map[quota.LimitName]string
	return func(name quota.LimitName) string {
		if texts == nil {
			texts = map[quota.LimitName]string{}
			readings, _ := s.Control.Quota(r.Context(), key)
			for _, reading := range readings {
				texts[reading.Name()] = countedText(&reading)
			}
		}
		return texts[name]
	}
}

func callsText(n uint64) string {
	if n == 1 {
		return "1 call"
	}
	return fmt.Sprintf("%d calls", n)
}

// limitText names a condition for people.
func limitText(c *quota.Limit) string {
	text := fmt.Sprintf("quota of %s in %d seconds", callsText(c.Max), c.ResetSeconds)
	switch {
	case c.InFlight:
		text = fmt.Sprintf("limit of %s at the same time", callsText(c.Max))
	case c.Period.Unit != quota.NoUnit:
		text = fmt.Sprintf("quota of %s a %s", callsText(c.Max), c.Period.Unit)
	}
	if c.By != quota.ByAll {
		text += " by " + string(c.By)
	}
	if len(c.Regions) > 0 {
		text += fmt.Sprintf(" of %d regions", len(c.Regions))
	}
	if c.Shadow {
		text += " (shadow)"
	}
	return text
}

// countedText says what a condition that goes has counted, empty if that is nothing.
func countedText(c *quota.Reading) string {
	switch {
	case c.By != quota.ByAll && c.Callers > 0:
		return fmt.Sprintf("the condition by %s that is live has counters of callers (%d), which this deploy drops; one with the same window, by and shadow at the same endpoint goes on counting",
			c.By, c.Callers)
	case c.Used == 0:
		return ""
	case c.Period.Unit != quota.NoUnit:
		return fmt.Sprintf("the condition by the %s that is live has counted %s of at most %d in its window: this deploy drops its counter; one with the same period at the same endpoint goes on counting",
			c.Period.Unit, callsText(c.Used), c.Max)
	}
	return fmt.Sprintf("the condition of %d seconds that is live has counted %s of at most %d in its window: this deploy drops its counter; one with the same resetTimeSeconds at the same endpoint goes on counting",
		c.ResetSeconds, callsText(c.Used), c.Max)
}

// quotaPath is where the document of an API or a product has a condition.
func quotaPath(c *quota.Limit, ofProduct bool) string {
	switch {
	case ofProduct && c.InFlight:
		return "$.concurrency"
	case ofProduct:
		return "$.quotas"
	}
	method, pattern, ofEndpoint := strings.Cut(c.Endpoint, " ")
	in, plugin := "$", catalog.PluginUsageQuota
	if ofEndpoint {
		in, plugin = "$.paths"+step(pattern)+step(strings.ToLower(method)), catalog.PluginEndpointUsageQuota
	}
	if c.InFlight {
		plugin = catalog.PluginConcurrency
	}
	return in + step(catalog.Extension) + ".plugins." + plugin
}
