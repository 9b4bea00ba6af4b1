package quota

import "slices"

// A region that has lost state, or was removed, does not know what it has used of the running windows. The other
// regions know which conditions it had: it names each condition to them before it has a share. So they remember the
// conditions of its former epochs, and a condition that is not among them is new for all.

// past is a condition that a region had in a former epoch. The epoch had ended by at, in cluster time, ms.
type past struct {
	limit Target
	at    int64
}

// longestPast is how long past conditions are remembered, in ms: no window is longer.
const longestPast = int64(400 * 24 * 3_600_000)

// endEpoch remembers what the region has told of its conditions. Snapshots do not share the list.
func (p *remoteRegion) endEpoch(now int64) {
	list := slices.DeleteFunc(slices.Clone(p.past), func(one past) bool { return one.at < now-longestPast })
	for i := range p.heard.Limits {
		name := p.heard.Limits[i].Limit
		if at := slices.IndexFunc(list, func(one past) bool { return one.limit == name }); at >= 0 {
			list[at].at = now
		} else {
			list = append(list, past{name, now})
		}
	}
	p.past = list
}

// usedBefore returns the end of the running window if the region may have used units of it in a former epoch, and a later
// time if it may have used units of the next window, because its clock is ahead. It returns 0 if the region has used nothing.
func (s *State) usedBefore(p *remoteRegion, r *rule) int64 {
	by := p.unknown
	for i := range p.past {
		if one := &p.past[i]; one.limit.Domain == r.domain && one.limit.Name == r.limit.Name() {
			by = max(by, one.at)
		}
	}
	switch {
	case by == 0:
		return 0
	case r.end(s.now) == 0: // nobody knows yet when the running window ends
		return s.now + 1
	case by+clockMargin >= r.ends:
		return r.ends + 1
	case r.mayHaveBegun(0, by):
		return r.ends
	}
	return 0
}
