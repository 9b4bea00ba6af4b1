package admin

import (
	"cmp"
	"slices"

	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/slots"
)

// inFlight makes the read-out of limits from what all nodes have told. With only, it has the caller whom
// limits know by this name.
func inFlight(limits []quota.Limit, uses []slots.Use, only func(quota.By) string) []api.InFlight {
	list := make([]api.InFlight, len(limits))
	for i, c := range limits {
		l := api.InFlight{By: string(c.By), Shadow: c.Shadow, Max: c.Max, WaitMillis: c.Wait}
		if c.Endpoint != "" {
			l.Endpoint = &c.Endpoint
		}
		for _, u := range uses {
			if u.Limit != c.Name() || only != nil && c.By != quota.ByAll && u.Caller != only(c.By) {
				continue
			}
			used := api.InUse{Running: u.Running, Waiting: u.Waiting, WaitedSeconds: u.Waited.Seconds()}
			l.Running, l.Waiting, l.WaitedSeconds = l.Running+used.Running, l.Waiting+used.Waiting, max(l.WaitedSeconds, used.WaitedSeconds)
			if c.By != quota.ByAll {
				l.Callers = append(l.Callers, api.PlaceCaller{Caller: u.Caller, Max: u.Max, InUse: used})
			}
		}
		slices.SortFunc(l.Callers, func(a, b api.PlaceCaller) int {
			return cmp.Or(cmp.Compare(b.Running+b.Waiting, a.Running+a.Waiting), cmp.Compare(a.Caller, b.Caller))
		})
		l.Callers = l.Callers[:min(len(l.Callers), maxTop)]
		list[i] = l
	}
	return list
}
