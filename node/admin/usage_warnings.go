package admin

import (
	"fmt"
	"net/http"
	"slices"

	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/usage"
)

// usageWarnings explains why the sums for a query may be misleading.
func (s *server) usageWarnings(r *request, parsed *usageQuery, sums *usage.Sums) (list []api.UsageWarning) {
	if name := s.misaligned(r, parsed, sums); name != nil {
		list = append(list, api.UsageWarning{Code: api.UsageMisaligned, Message: misalignedMessage(*name, parsed)})
	}

	if change := sums.FirstChange; sums.Changes > 0 {
		others := ""
		if sums.Changes > 1 {
			others = fmt.Sprintf(" (%d windows are affected in all)", sums.Changes)
		}
		list = append(list, api.UsageWarning{Code: api.UsageConsumerChanged, Message: fmt.Sprintf(
			"the %s of consumer %s changed from %q to %q within a window, "+
				"and all units of that window are shown under %[4]q%s. "+
				"A meter with a shorter window attributes usage more precisely",
			change.Of, change.Consumer, change.From, change.To, others)})
	}

	if message := s.otherStatuses(r, parsed.Owner, sums.Limits); message != "" {
		list = append(list, api.UsageWarning{Code: api.UsageStatuses, Message: message})
	}

	if message := s.partialCoverage(r, parsed, sums.Limits); message != "" {
		list = append(list, api.UsageWarning{Code: api.UsagePartial, Message: message})
	}

	if sums.Pending && parsed.Running == nil {
		list = append(list, api.UsageWarning{Code: api.UsagePending,
			Message: "some windows have ended but are still being recorded, so their usage is missing. " +
				"Try again in a few seconds; if a node is unreachable, recording can take up to an hour"})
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

	limits := e.Deployed.Limits
	units := s.Control.Units(r.Context())
	for _, l := range limits {
		if !slices.Contains(summed, l.Name()) || l.Prepaid {
			continue
		}
		if len(l.Statuses) > 0 && !l.Statuses.Has(http.StatusOK) {
			return fmt.Sprintf(
				"the limit %q counts only responses with status %v, so this is not a report of successful requests. "+
					"Choose another limit with --window",
				units.OfLimit(key, &l).SpellLimit(&l, l.Max), l.Statuses)
		}

		at := slices.IndexFunc(limits, func(other quota.Limit) bool {
			sameCallers := other.Endpoint == l.Endpoint && other.By == l.By
			selectsSuccesses := len(other.Statuses) > 0 && other.Statuses.Has(http.StatusOK)
			return other.IsRecorded() && sameCallers && selectsSuccesses
		})
		if len(l.Statuses) == 0 && at >= 0 {
			window := fmt.Sprint(limits[at].ResetSeconds)
			if unit := limits[at].Period.Unit; unit != quota.NoUnit {
				window = unit.String()
			}
			return fmt.Sprintf(
				"the limit %q counts responses with any status. To bill only those with status %v, use --window %s",
				units.OfLimit(key, &l).SpellLimit(&l, l.Max), limits[at].Statuses, window)
		}
	}
	return ""
}

// misaligned returns a limit whose windows do not line up with the query, or nil. If nothing was summed, it
// checks the deployed limits, since the query may have missed their records because of the misalignment.
func (s *server) misaligned(r *request, parsed *usageQuery, sums *usage.Sums) *quota.LimitName {
	if sums.Misaligned != nil {
		return sums.Misaligned
	}

	names := sums.Limits
	if len(names) == 0 {
		if e, err := s.Control.API(r.Context(), parsed.Owner); err == nil {
			for i := range e.Deployed.Limits {
				if limit := &e.Deployed.Limits[i]; limit.IsRecorded() && parsed.Window.Matches(limit.Name()) {
					names = append(names, limit.Name())
				}
			}
		}
	}

	for i := range names {
		if usage.SplitsWindow(names[i], parsed.From) {
			return &names[i]
		}
	}
	return nil
}

func misalignedMessage(name quota.LimitName, parsed *usageQuery) string {
	windows := fmt.Sprintf("%d s", name.ResetSeconds)
	remedy := "Use a meter with a calendar period to avoid this"
	if p := name.Period; p.Unit != quota.NoUnit {
		windows = fmt.Sprintf("one %s in %s", p.Unit, p.Zone)
		remedy = fmt.Sprintf("Ask for whole %ss, or add a meter with a shorter period", p.Unit)
		if p.Zone != parsed.zone.String() {
			remedy = fmt.Sprintf("Use --time-zone %s, or add a meter in %s", p.Zone, parsed.zone)
		}
	}
	return fmt.Sprintf(
		"the recorded windows (%s) do not line up with the requested days or months in time zone %s. "+
			"Each window counts where it begins, so requests can land on the wrong day or month. %s",
		windows, parsed.zone, remedy)
}
