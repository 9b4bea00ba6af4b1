package usage

import (
	"slices"

	"github.com/tollgate/tollgate/store/quota"
)

// What balances pay for has separate records, which Sum reports apart from the units that are still to be invoiced.

// splitPrepaid separates the ordinary limits from the meters of balances. There are several of those if their period
// has changed, but no two have counted the same request.
func splitPrepaid(all []RecordedLimit) (ordinary []RecordedLimit, prepaid []quota.LimitName) {
	for _, l := range all {
		if l.Name.Prepaid {
			prepaid = append(prepaid, l.Name)
		} else {
			ordinary = append(ordinary, l)
		}
	}
	return ordinary, prepaid
}

// withPrepaid adds the meters of balances to the chosen limits. In a report by consumer, they replace any limit that
// counts other callers, because the prepaid units could not be deducted from its groups.
func withPrepaid(chosen, prepaid []quota.LimitName, byConsumer bool) []quota.LimitName {
	if len(prepaid) > 0 && byConsumer {
		chosen = slices.DeleteFunc(chosen, func(n quota.LimitName) bool {
			return n.By != quota.ByConsumer && n.By != quota.ByKey
		})
	}
	return append(chosen, prepaid...)
}

// deductPrepaid takes the prepaid units out of Units, which every limit but an allowance includes. They can exceed
// it, because a limit's window may still be open when the balance's records are already cut. The list is sorted by Key,
// and what a row can't cover is taken from the other rows with its Key.
func deductPrepaid(list []Sum) {
	for len(list) > 0 {
		n := 0
		excess := int64(0)
		for ; n < len(list) && list[n].Key == list[0].Key; n++ {
			if s := &list[n]; s.Prepaid != 0 {
				excess += max(s.Prepaid-s.Units, 0)
				s.Units = max(s.Units-s.Prepaid, 0)
			}
		}

		for i := range list[:n] {
			taken := min(excess, max(list[i].Units, 0))
			list[i].Units = list[i].Units - taken
			excess = excess - taken
		}
		list = list[n:]
	}
}
