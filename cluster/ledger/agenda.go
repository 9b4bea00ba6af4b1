package ledger

import "container/heap"

// leaseQueue is a heap of local counters with a lease, sorted by the time of their next check.
// If a check became due earlier than planned, the heap has two visits of the counter. The
// later visit is void.
type leaseQueue []visit

// visit is a local counter and the time at which to check it, in mono ns.
type visit struct {
	at int64
	*localCounter
}

func (a leaseQueue) Len() int           { return len(a) }
func (a leaseQueue) Less(i, j int) bool { return a[i].at < a[j].at }
func (a leaseQueue) Swap(i, j int)      { a[i], a[j] = a[j], a[i] }
func (a *leaseQueue) Push(v any)        { *a = append(*a, v.(visit)) }

func (a *leaseQueue) Pop() any {
	last := len(*a) - 1
	v := (*a)[last]
	(*a)[last] = visit{}
	*a = (*a)[:last]
	return v
}

// add plans a check at a time, in mono ns, unless an earlier one is already planned.
func (a *leaseQueue) add(lc *localCounter, at int64) {
	if lc.visit == 0 || at < lc.visit {
		lc.visit = at
		heap.Push(a, visit{at, lc})
	}
}

// next removes and returns a local counter whose check is due at now, in mono ns; nil if
// there is none.
func (a *leaseQueue) next(now int64) *localCounter {
	for len(*a) > 0 && (*a)[0].at <= now {
		if v := heap.Pop(a).(visit); v.at == v.localCounter.visit {
			v.localCounter.visit = 0
			return v.localCounter
		}
	}
	return nil
}
