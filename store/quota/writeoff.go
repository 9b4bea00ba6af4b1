package quota

import (
	"cmp"
	"slices"

	"github.com/tollgate/tollgate/store/wire"
)

// writeOff is what a window remembers about a holder that it no longer waits for. The holder may still come back, and
// must then not return units that have already been refunded. See loss.go.
type writeOff struct {
	// The holder and the window ID identify the lease. Both are zero for units that no holder will report.
	holder holder
	window int64
	// lost is the part of window.lost that the lease accounts for.
	lost uint64
	// These fields count the refunded units that the holder has yet to report or settle.
	refundedLease, refundedReservations uint64
}

func (a writeOff) compare(b writeOff) int {
	return cmp.Or(a.holder.compare(b.holder), cmp.Compare(a.window, b.window))
}

func (a writeOff) isEmpty() bool { return a.lost+a.refundedLease+a.refundedReservations == 0 }

// writeOffs is a sorted list without empty entries. Snapshots share it, so it is never modified in place.
type writeOffs []writeOff

// get returns the entry for a lease, which is empty if there is none.
func (list writeOffs) get(h holder, window int64) writeOff {
	key := writeOff{holder: h, window: window}
	if i, ok := slices.BinarySearchFunc(list, key, writeOff.compare); ok {
		return list[i]
	}
	return key
}

// with returns a copy of the list in which an entry has been replaced.
func (list writeOffs) with(entry writeOff) writeOffs {
	i, found := slices.BinarySearchFunc(list, entry, writeOff.compare)
	before, after := list[:i], list[i:]
	if found {
		after = after[1:]
	}

	if entry.isEmpty() {
		return slices.Concat(before, after)
	}
	return slices.Concat(before, writeOffs{entry}, after)
}

// withLost returns a copy of the list in which a lease has lost further units.
func (list writeOffs) withLost(h holder, window int64, units uint64) writeOffs {
	entry := list.get(h, window)
	entry.lost += units
	return list.with(entry)
}

// withLeasesOf returns a list that includes a counter's open leases, which are about to be written off.
func (list writeOffs) withLeasesOf(s *State, c *counter) writeOffs {
	if !s.refundsLosses(c.rule) {
		return list
	}

	for _, l := range c.window.leases {
		list = list.withLost(l.holder, c.window.windowID, l.units)
	}
	return list
}

// lost returns the written-off units that can be refunded.
func (list writeOffs) lost() (n uint64) {
	for _, entry := range list {
		n += entry.lost
	}
	return n
}

// RefundsLosses reports whether the units that the limit loses with a node can be refunded to its window. Allowances and
// balances keep their own books, buckets refill, and meters and shadow limits reject nothing.
func (l *Limit) RefundsLosses() bool {
	switch l.Kind() {
	case KindWindow, KindCap, KindBudget:
		return !l.Shadow
	}
	return false
}

func (s *State) refundsLosses(r *rule) bool {
	return s.version >= VersionRefunds && r.limit.RefundsLosses()
}

// append appends entries:u { holder window:u lost:u refundedLease:u refundedReservations:u }.
func (list writeOffs) append(b []byte) []byte {
	b = wire.AppendUints(b, uint64(len(list)))
	for _, e := range list {
		b = wire.AppendUints(e.holder.append(b), uint64(e.window), e.lost, e.refundedLease, e.refundedReservations)
	}
	return b
}

func (r reader) writeOffs() writeOffs {
	list := wire.List(r.Reader, "write-offs", maxCount, func() writeOff {
		return writeOff{
			holder:               r.holder(),
			window:               r.time("window"),
			lost:                 r.number("lost"),
			refundedLease:        r.number("refunded lease"),
			refundedReservations: r.number("refunded reservations"),
		}
	})

	if len(list) == 0 || !isAscending(list, writeOff.compare) || slices.ContainsFunc(list, writeOff.isEmpty) {
		r.Fail("write-offs are empty or out of order")
	}
	return list
}
