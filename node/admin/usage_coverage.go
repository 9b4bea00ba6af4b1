package admin

import (
	"fmt"
	"slices"
	"time"

	"github.com/tollgate/tollgate/store"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/quota"
)

// A limit records usage only while it is deployed. This file finds the limits that were added too late for a report.

// liveRevision holds the limits of a revision, and the time from which it was live.
type liveRevision struct {
	since  time.Time
	limits []quota.Limit
}

// deployTimeline lists an entry's live revisions in order, given the audit log with its latest entry first. A revision
// that is older than the whole audit log counts as live from when it was saved.
func deployTimeline(e *catalog.Entry, audit []store.Audit) []liveRevision {
	var timeline []liveRevision
	audited := map[uint64]bool{}
	for _, a := range audit {
		if a.Subject != e.Key {
			continue
		}
		if a.Action == store.ActionDelete { // earlier revision numbers belong to a namesake
			break
		}

		past, kept := e.Past(a.Revision)
		switch {
		case !kept || a.At < past.At:
		case a.Action == store.ActionImport:
			audited[a.Revision] = true
		case a.Action == store.ActionDeploy || a.Action == store.ActionRollBack:
			timeline = append(timeline, liveRevision{time.UnixMilli(a.At), past.Limits})
		}
	}
	slices.Reverse(timeline)

	for _, past := range e.History {
		if !audited[past.Number] && past.Number <= e.Deployed.Number {
			timeline = append(timeline, liveRevision{time.UnixMilli(past.At), past.Limits})
		}
	}
	slices.SortStableFunc(timeline, func(a, b liveRevision) int { return a.since.Compare(b.since) })
	return timeline
}

func findLimit(limits []quota.Limit, name quota.LimitName) *quota.Limit {
	if i := slices.IndexFunc(limits, func(l quota.Limit) bool { return l.Name() == name }); i >= 0 {
		return &limits[i]
	}
	return nil
}

// addedLate returns a limit and the time when it was added, if the API was live without it earlier in the query's period.
func addedLate(timeline []liveRevision, name quota.LimitName, q *usageQuery) (*quota.Limit, time.Time) {
	missing := false
	for _, rev := range timeline {
		switch limit := findLimit(rev.limits, name); {
		case limit == nil && rev.since.Before(q.To):
			missing = true
		case limit == nil:
		case missing && rev.since.After(q.From):
			return limit, rev.since
		default:
			missing = false
		}
	}
	return nil, time.Time{}
}

// partialCoverage explains why the summed limits may have missed requests, or returns "". If nothing was summed, it
// checks whether any of the live limits could have recorded the whole period.
func (s *server) partialCoverage(r *request, q *usageQuery, summed []quota.LimitName) (message string) {
	e, err := s.Control.API(r.Context(), q.Owner)
	if err != nil || len(e.History) < 2 {
		return ""
	}
	audit, _ := s.unfiltered.Audit(r.Context(), store.MaxAudit) // without it, the history gives approximate times
	timeline := deployTimeline(&e, audit)

	names := slices.Clone(summed)
	for _, l := range e.Deployed.Limits {
		if len(summed) == 0 && l.IsRecorded() && q.Window.Matches(l.Name()) {
			names = append(names, l.Name())
		}
	}

	for _, name := range names {
		switch limit, added := addedLate(timeline, name, q); {
		case limit == nil && len(summed) == 0:
			return ""
		case limit != nil && !limit.Prepaid:
			unit := s.Control.Units(r.Context()).OfLimit(q.Owner, limit)
			message = fmt.Sprintf("the meter or limit %q was only added at %s, so this report doesn't cover the whole period. "+
				"If another limit was deployed throughout, choose it with --window",
				unit.SpellLimit(limit, limit.Max), added.In(q.zone).Format(time.RFC3339))
		}
	}
	return message
}
