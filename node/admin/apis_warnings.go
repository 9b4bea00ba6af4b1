package admin

import (
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/reader"
	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/usage"
)

// maxNamed is the maximum number of endpoints or quotas that warnings list by name.
const maxNamed = 10

// some formats the first items of a list, followed by a count of the rest.
func some(list []string) string {
	for i, name := range list[:min(len(list), maxNamed)] {
		list[i] = printable(name)
	}
	if more := len(list) - maxNamed; more > 0 {
		return fmt.Sprintf("%s and %d more", strings.Join(list[:maxNamed], ", "), more)
	}
	return strings.Join(list, ", ")
}

// removedQuotas warns about limits that an earlier revision has and the next spec lacks. The optional counted
// function describes a deployed limit's current usage, or returns "" if the limit is unused.
func (d dialect) removedQuotas(next []quota.Limit, counted func(quota.LimitName) string, before ...catalog.Revision) (warnings []config.Problem) {
	kept := map[quota.LimitName]bool{} // kept or already reported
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
			case c.Fixed: // belongs to the rate limit service; apply already shows this as a change
				continue
			case c.Prepaid: // no document spells out a balance's limit, and removing prepaid has its own warning
				continue
			case len(warnings) >= maxNamed:
				more++
				continue
			case d.native:
				message = fmt.Sprintf("revision %d has a limit that this document does not: %s", rev.Number, d.spell(&c))
			default:
				message = fmt.Sprintf("revision %d has a %s, but this document does not", rev.Number, limitText(&c))
			}
			warnings = append(warnings, config.Problem{Path: d.limitsPath(&c), Message: message})
		}
		if more > 0 {
			warnings = append(warnings, config.Problem{Path: d.whole(), Message: fmt.Sprintf("revision %d has %d more %s that this document does not have", rev.Number, more, d.pick("quotas", "limits"))})
		}
	}
	return warnings
}

// countedQuotas returns a function that describes the current usage of an API's deployed limits. Errors are
// ignored so that they don't block a deploy.
func (s *server) countedQuotas(r *request, key string, d dialect) func(quota.LimitName) string {
	var texts map[quota.LimitName]string
	return func(name quota.LimitName) string {
		if texts == nil {
			texts = map[quota.LimitName]string{}
			readings, _ := s.Control.Quota(r.Context(), key)
			for _, reading := range readings {
				texts[reading.Name()] = d.countedText(&reading)
			}
		}
		return texts[name]
	}
}

func callsText(n uint64) string {
	if n == 1 {
		return "1 request"
	}
	return fmt.Sprintf("%d requests", n)
}

// limitText describes a limit for a message.
func limitText(c *quota.Limit) string {
	text := fmt.Sprintf("quota of %s per %d seconds", callsText(c.Max), c.ResetSeconds)
	switch {
	case c.InFlight:
		text = fmt.Sprintf("concurrency limit of %s", callsText(c.Max))
	case c.Period.Unit != quota.NoUnit:
		text = fmt.Sprintf("quota of %s per %s", callsText(c.Max), c.Period.Unit)
	}
	if c.By != quota.ByAll {
		text += " by " + string(c.By)
	}
	if len(c.Regions) > 0 {
		text += fmt.Sprintf(" across %d regions", len(c.Regions))
	}
	if c.Shadow {
		text += " (shadow)"
	}
	return text
}

// countedText describes the usage that is lost by removing a limit, or returns "" if it is unused.
func (d dialect) countedText(c *quota.Reading) string {
	const dropped = "this deploy drops the limit %q, %s; to keep counting, keep its window, timeZone, by, shadow and route"
	switch {
	case c.IsCap() && c.Used > 0:
		return fmt.Sprintf("this deploy drops the spending cap %q of the target %q, which has counted %s in its current window; to keep counting, keep its window, timeZone and target name",
			d.spell(&c.Limit), c.TargetName(), d.unitOf(&c.Limit).Format(c.Used))
	case d.native && c.By != quota.ByAll && c.Callers > 0:
		return fmt.Sprintf(dropped, d.spell(&c.Limit), fmt.Sprintf("along with its callers' counters (%d)", c.Callers))
	case d.native && c.Used > 0:
		return fmt.Sprintf(dropped, d.spell(&c.Limit), fmt.Sprintf("which has counted %s in its current window", d.unitOf(&c.Limit).Format(c.Used)))
	case c.By != quota.ByAll && c.Callers > 0:
		return fmt.Sprintf("this deploy drops the live limit by %s, along with its callers' counters (%d); to keep counting, keep its window, timeZone, by, shadow and route",
			c.By, c.Callers)
	case c.Used == 0:
		return ""
	case c.Period.Unit != quota.NoUnit:
		return fmt.Sprintf("this deploy drops the live per-%s limit, which has counted %s out of %d in its current window; to keep counting, keep its period, timeZone and route",
			c.Period.Unit, callsText(c.Used), c.Max)
	}
	return fmt.Sprintf("this deploy drops the live %d-second limit, which has counted %s out of %d in its current window; to keep counting, keep its resetTimeSeconds and route",
		c.ResetSeconds, callsText(c.Used), c.Max)
}

// usageWarnings explains why the sums for a query may be misleading.
func (s *server) usageWarnings(r *request, ask *usageQuery, sums *usage.Sums) (list []api.UsageWarning) {
	if name := s.misaligned(r, ask, sums); name != nil {
		list = append(list, api.UsageWarning{Code: api.UsageMisaligned, Message: misalignedMessage(*name, ask)})
	}
	if c := sums.FirstChange; sums.Changes > 0 {
		others := ""
		if sums.Changes > 1 {
			others = fmt.Sprintf(" (%d windows are affected in all)", sums.Changes)
		}
		list = append(list, api.UsageWarning{Code: api.UsageConsumerChanged, Message: fmt.Sprintf(
			"the %s of consumer %s changed from %q to %q within a window, and all units of that window are shown under %[4]q%s. A meter with a shorter window attributes usage more precisely",
			c.Of, c.Consumer, c.From, c.To, others)})
	}
	if message := s.otherStatuses(r, ask.Owner, sums.Limits); message != "" {
		list = append(list, api.UsageWarning{Code: api.UsageStatuses, Message: message})
	}
	if sums.Pending && ask.Running == nil {
		list = append(list, api.UsageWarning{Code: api.UsagePending,
			Message: "some windows have ended but are still being recorded, so their usage is missing. Try again in a few seconds; if a node is unreachable, recording can take up to an hour"})
	}
	return list
}

// otherStatuses explains why the statuses of the summed limits may not be the ones to bill, or returns "". Records don't
// store statuses, so it relies on the deployed limits.
func (s *server) otherStatuses(r *request, key string, summed []quota.LimitName) string {
	e, err := s.Control.API(r.Context(), key)
	if err != nil {
		return ""
	}
	limits, units := e.Deployed.Limits, s.Control.Units(r.Context())
	for _, l := range limits {
		if !slices.Contains(summed, l.Name()) || l.Prepaid {
			continue
		}
		if len(l.Statuses) > 0 && !l.Statuses.Has(http.StatusOK) {
			return fmt.Sprintf("the limit %q counts only responses with status %v, so this is not a report of successful requests. Choose another limit with --window", units.OfLimit(key, &l).SpellLimit(&l, l.Max), l.Statuses)
		}
		at := slices.IndexFunc(limits, func(other quota.Limit) bool {
			return other.IsRecorded() && other.Endpoint == l.Endpoint && other.By == l.By && other.Statuses.Has(http.StatusOK) && len(other.Statuses) > 0
		})
		if len(l.Statuses) == 0 && at >= 0 {
			window := fmt.Sprint(limits[at].ResetSeconds)
			if unit := limits[at].Period.Unit; unit != quota.NoUnit {
				window = unit.String()
			}
			return fmt.Sprintf("the limit %q counts responses with any status. To bill only those with status %v, use --window %s", units.OfLimit(key, &l).SpellLimit(&l, l.Max), limits[at].Statuses, window)
		}
	}
	return ""
}

// misaligned returns a limit whose windows do not line up with the query, or nil. If nothing was summed, it
// checks the deployed limits, since the query may have missed their records because of the misalignment.
func (s *server) misaligned(r *request, ask *usageQuery, sums *usage.Sums) *quota.LimitName {
	if sums.Misaligned != nil {
		return sums.Misaligned
	}
	names := sums.Limits
	if len(names) == 0 {
		if e, err := s.Control.API(r.Context(), ask.Owner); err == nil {
			for i := range e.Deployed.Limits {
				if c := &e.Deployed.Limits[i]; c.IsRecorded() && ask.Window.Matches(c.Name()) {
					names = append(names, c.Name())
				}
			}
		}
	}
	for i := range names {
		if usage.SplitsWindow(names[i], ask.From) {
			return &names[i]
		}
	}
	return nil
}

func misalignedMessage(name quota.LimitName, ask *usageQuery) string {
	windows, remedy := fmt.Sprintf("%d s", name.ResetSeconds), "Use a meter with a calendar period to avoid this"
	if p := name.Period; p.Unit != quota.NoUnit {
		windows, remedy = fmt.Sprintf("one %s in %s", p.Unit, p.Zone), fmt.Sprintf("Ask for whole %ss, or add a meter with a shorter period", p.Unit)
		if p.Zone != ask.zone.String() {
			remedy = fmt.Sprintf("Use --time-zone %s, or add a meter in %s", p.Zone, ask.zone)
		}
	}
	return fmt.Sprintf("the recorded windows (%s) do not line up with the requested days or months in time zone %s. Each window counts where it begins, so requests can land on the wrong day or month. %s",
		windows, ask.zone, remedy)
}

// takenURLs warns about public URLs that another deployed API already uses, which would make a deploy fail.
// For an API outside the token's scope, scopeWarnings warns instead.
func (s *server) takenURLs(r *request, doc *reader.Document) (warnings []config.Problem) {
	d := dialectOf(doc)
	for _, u := range doc.API.Mounts() {
		if key := s.Control.URLOwner(u.String()); key != "" && key != doc.API.Key && r.scope().Includes(key) {
			warnings = append(warnings, config.Problem{Path: d.urlsPath(),
				Message: fmt.Sprintf("%s is a URL of the API %q; until that changes, this document cannot be deployed", u, key)})
		}
	}
	return warnings
}

// movedPaths warns if adding or removing public URLs changes the backend path for clients that address the API
// by name. This can happen because an API with a public URL uses the base path from its spec.
func (s *server) movedPaths(live catalog.Revision, doc *reader.Document) []config.Problem {
	next := doc.API
	if doc.Native || live.Number == 0 || next.Limits != nil || (live.PublicURLs == nil) == (next.PublicURLs == nil) || len(next.Endpoints) == 0 {
		return nil
	}
	before := s.reread(live)
	if before == nil {
		return nil
	}
	was, wasPath := splitURL(before.API.Plugins.HTTPProxy.Servers()[0].URL)
	is, isPath := splitURL(next.Plugins.HTTPProxy.Servers()[0].URL)
	if wasPath == isPath {
		return nil
	}
	pattern := next.Endpoints[0].Pattern
	return []config.Problem{{Path: pluginPath("$", config.PluginHTTPProxy), Message: fmt.Sprintf(
		"for requests to /%s%s, the backend now gets %s%s instead of %s%s; to keep the old path, use the backend URL %s/ (--backend, ?endpointServer=)",
		next.Key, pattern, is+isPath, pattern, was+wasPath, pattern, is+wasPath)}}
}

// splitURL splits a URL into its origin and its path, without a trailing slash.
func splitURL(url string) (server, path string) {
	scheme, rest, _ := strings.Cut(url, "://")
	if i := strings.IndexByte(rest, '/'); i >= 0 {
		rest, path = rest[:i], strings.TrimRight(rest[i:], "/")
	}
	return scheme + "://" + rest, path
}
