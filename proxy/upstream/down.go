package upstream

import "time"

// lose counts a failure of a target. The result is the number of failures in a row.
func (g *Group) lose(t *target) int32 {
	row := t.row.Add(1)
	if row == 1 {
		t.lost.Store(int64(g.moment()))
	}
	return row
}

// note records the result of a call to the only target. There is no other target to call, so the
// result changes only what Down reports.
func (g *Group) note(t *target, status int, err error) {
	failed, isOurs := err.(*Error) // errors.As would allocate
	switch {
	case err != nil && (!isOurs || failed.local || failed.Reason != Connect && failed.Reason != Broken && failed.Reason != Timeout):
		// This error says nothing about the target.
	case err != nil, status == 502, status == 503, status == 504:
		g.lose(t)
	case t.row.Load() != 0:
		t.row.Store(0)
	}
}

// Down calls tell for each target that is down, with the time since when. A target is down if its
// health check fails, or if all its last calls failed, at least rowOfFailures of them. Without new
// calls and checks, a target stays down. Down skips targets with weight 0.
func (g *Group) Down(tell func(label string, since time.Time)) {
	now := g.now()
	for _, t := range g.targets {
		since := moment(0)
		switch {
		case t.weight == 0:
			continue
		case g.fails(t):
			since = moment(t.failsSince.Load())
		case t.row.Load() >= rowOfFailures || int64(g.moment()) < t.from.Load():
			since = moment(t.lost.Load())
		default:
			continue
		}
		tell(t.label, now.Add(-time.Duration(g.moment()-since)))
	}
}
