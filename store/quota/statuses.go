package quota

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"github.com/tollgate/tollgate/store/wire"
)

// A limit with Statuses counts only the requests whose response has one of them. To the state machine, that is an ordinary
// reservation, which the node settles once it knows the status. Statuses need VersionBudgets.

// The lowest and the highest HTTP status.
const (
	MinStatus          = 100
	MaxStatus          = 599
	switchingProtocols = 101
)

// StatusRange is an inclusive range of HTTP statuses.
type StatusRange struct{ From, To uint16 }

// Statuses is a set of HTTP statuses, as sorted ranges that neither overlap nor touch.
type Statuses []StatusRange

// NewStatuses returns the union of the ranges.
func NewStatuses(ranges ...StatusRange) (union Statuses) {
	byStart := func(a, b StatusRange) int { return cmp.Compare(a.From, b.From) }
	for _, r := range slices.SortedFunc(slices.Values(ranges), byStart) {
		if last := len(union) - 1; last >= 0 && r.From <= union[last].To+1 {
			union[last].To = max(union[last].To, r.To)
		} else {
			union = append(union, r)
		}
	}
	return union
}

// Has reports whether the set includes a status. An upgraded connection is a success, so 2xx includes 101.
func (s Statuses) Has(status int) bool {
	for _, r := range s {
		inRange := int(r.From) <= status && status <= int(r.To)
		upgradeIn2xx := status == switchingProtocols && r.From <= 200 && r.To >= 299
		if inRange || upgradeIn2xx {
			return true
		}
	}
	return false
}

// Overlaps reports whether any status is in both sets.
func (s Statuses) Overlaps(other Statuses) bool {
	for status := MinStatus; status <= MaxStatus; status++ {
		if s.Has(status) && other.Has(status) {
			return true
		}
	}
	return false
}

// Counts reports whether a request with that status counts. Without any statuses, all requests do.
func (s Statuses) Counts(status int) bool { return len(s) == 0 || s.Has(status) }

// String lists the set's classes and codes, as in "2xx, 404".
func (s Statuses) String() string {
	var list []string
	for _, r := range s {
		for status := int(r.From); status <= int(r.To); status++ {
			if status%100 == 0 && status+99 <= int(r.To) {
				list = append(list, strconv.Itoa(status/100)+"xx")
				status += 99
			} else {
				list = append(list, strconv.Itoa(status))
			}
		}
	}
	return strings.Join(list, ", ")
}

// append appends ranges:u { from:u to:u }.
func (s Statuses) append(b []byte) []byte {
	b = wire.AppendUints(b, uint64(len(s)))
	for _, r := range s {
		b = wire.AppendUints(b, uint64(r.From), uint64(r.To))
	}
	return b
}

func (r reader) statuses() Statuses {
	list := wire.List(r.Reader, "statuses", MaxStatus, func() StatusRange {
		from := r.Uint("status", MinStatus, MaxStatus)
		return StatusRange{uint16(from), uint16(r.Uint("status", from, MaxStatus))}
	})
	if len(list) == 0 {
		r.Fail("an empty list of statuses")
	}
	return list
}
