package admin

import (
	"fmt"

	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/usage"
)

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
			ask.by, c.Consumer, c.From, c.To, others)})
	}
	if sums.Pending {
		list = append(list, api.UsageWarning{Code: api.UsagePending,
			Message: "some windows have ended but are still being recorded, so their usage is missing. Try again in a few seconds; if a node is unreachable, recording can take up to an hour"})
	}
	return list
}

// misaligned returns a condition whose windows do not line up with the query, or nil. If nothing was summed, it
// looks at the live conditions, because misalignment may be why the query has missed their records.
func (s *server) misaligned(r *request, ask *usageQuery, sums *usage.Sums) *quota.LimitName {
	if sums.Misaligned != nil {
		return sums.Misaligned
	}
	names := sums.Limits
	if len(names) == 0 {
		if e, err := s.Control.Domain(r.Context(), ask.Domain); err == nil {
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
