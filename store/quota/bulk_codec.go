package quota

import (
	"math"

	"github.com/tollgate/tollgate/store/wire"
)

// Feature level 7 encodes bulk leases as follows. See codec_v3.go and rule_codec.go for where these lists appear.
//
//	reports  reports:u { rule:u lease:u budget:u partial:u(0|1) seen:u want:u
//	                     uses:u { 16 bytes ends:u units:u unserved:u limit:u } }
//	grants   grants:u { lease:u each:u leaseMillis:u ends:u }
//	leases   leases:u { node:s incarnation:u forgets:u units:u length:u expires:u id:u budget:u ends:u seen:u expired:u
//	                    lost:u(0|1) [ spared:u { 16 bytes } ] }
//
// From feature level 8, a use's units may include the flag isTaken. Its time is then BulkUse.Taken instead of Ends.
// They may also include reservedUnit times BulkUse.Reserved, in which case the grants are followed by windows:u {
// window:u }. A use's unserved units may include resumedUnit times BulkUse.Resumed.

const (
	isTaken      = 8
	reservedUnit = 16
	resumedUnit  = 16
)

func appendBulkReports(b []byte, list []BulkReport) []byte {
	b = wire.AppendUints(b, uint64(len(list)))
	for _, r := range list {
		b = wire.AppendUints(b, r.Rule, uint64(r.Lease), uint64(r.Budget), bit(r.Partial), r.Seen, uint64(r.Want))
		b = wire.AppendUints(b, uint64(len(r.Uses)))
		for i := range r.Uses {
			b = r.Uses[i].append(b)
		}
	}
	return b
}

func (u *BulkUse) append(b []byte) []byte {
	at := u.Ends
	units := uint64(u.Units + u.Reserved*reservedUnit)
	unserved := uint64(u.Unserved + u.Resumed*resumedUnit)
	if u.Taken != 0 {
		at = u.Taken
		units |= isTaken
	}

	b = append(b, u.Caller[:]...)
	return wire.AppendUints(b, uint64(at), units, unserved, u.LimitValue)
}

func (r reader) budget(name string) uint32 { return uint32(r.Uint(name, 0, math.MaxUint32)) }

func (r reader) bulkReports(latest Version) []BulkReport {
	return wire.List(r.Reader, "bulk reports", MaxBatchItems, func() BulkReport {
		return BulkReport{
			Rule:    r.Uint("rule", 0, maxRule),
			Lease:   r.time("lease"),
			Budget:  r.budget("budget"),
			Partial: r.flag("partial"),
			Seen:    r.number("seen"),
			Want:    r.budget("want"),
			Uses:    wire.List(r.Reader, "uses", MaxBatchItems, func() BulkUse { return r.bulkUse(latest) }),
		}
	})
}

func (r reader) bulkUse(latest Version) BulkUse {
	maxUnits := uint64(MaxBulkUnits)
	maxUnserved := uint64(MaxBulkUnits)
	if latest >= VersionBudgets {
		maxUnits += isTaken + MaxBulkUnits*reservedUnit
		maxUnserved += MaxBulkUnits * resumedUnit
	}

	use := BulkUse{
		Caller:     r.digest(),
		Ends:       r.time("ends"),
		Units:      uint32(r.Uint("units", 0, maxUnits)),
		Unserved:   uint32(r.Uint("unserved", 0, maxUnserved)),
		LimitValue: r.limitValue(latest),
	}

	// Unpack the fields that share a number.
	use.Reserved = use.Units / reservedUnit
	use.Units %= reservedUnit
	use.Resumed = use.Unserved / resumedUnit
	use.Unserved %= resumedUnit
	if use.Units >= isTaken && use.Ends != 0 {
		use.Taken = use.Ends
		use.Ends = 0
		use.Units -= isTaken
	}

	if max(use.Units, use.Unserved) > MaxBulkUnits || use.Reserved > use.Units {
		r.Fail("a use of too many units")
	}
	if use.Caller == (Digest{}) {
		r.Fail("a caller without a digest")
	}
	return use
}

func appendBulkGrants(b []byte, list []BulkGrant) []byte {
	b = wire.AppendUints(b, uint64(len(list)))
	for _, g := range list {
		b = wire.AppendUints(b, uint64(g.Lease), uint64(g.Each), uint64(g.LeaseMillis), uint64(g.Ends))
	}
	return b
}

func (r reader) bulkGrants() []BulkGrant {
	list := wire.List(r.Reader, "bulk grants", MaxBatchItems, func() BulkGrant {
		return BulkGrant{
			Lease:       r.time("lease"),
			Each:        uint32(r.Uint("each", 0, MaxBulkUnits)),
			LeaseMillis: r.time("lease duration"),
			Ends:        r.time("ends"),
		}
	})
	if len(list) == 0 {
		r.Fail("an empty list of bulk grants")
	}
	return list
}

func appendBulkWindows(b []byte, list []int64) []byte {
	if len(list) > 0 {
		b = wire.AppendUints(b, uint64(len(list)))
	}
	for _, window := range list {
		b = wire.AppendUints(b, uint64(window))
	}
	return b
}

func (r reader) bulkWindows() []int64 {
	list := wire.List(r.Reader, "bulk windows", MaxBatchBytes, func() int64 { return r.time("window") })
	if len(list) == 0 {
		r.Fail("an empty list of bulk windows")
	}
	return list
}

func appendBulkLeases(b []byte, list []bulkLease, t *terms) []byte {
	b = wire.AppendUints(b, uint64(len(list)))
	for _, l := range list {
		if !l.lost {
			l.expires = l.deadline(t)
		}
		b = l.holder.append(b)
		b = wire.AppendUints(b, l.units, uint64(l.length), uint64(l.expires))
		b = wire.AppendUints(b, uint64(l.id), uint64(l.budget), uint64(l.ends), l.seen, l.expired, bit(l.lost))

		if l.lost {
			b = wire.AppendUints(b, uint64(l.spared.Len()))
			l.spared.Scan(func(d Digest) bool {
				b = append(b, d[:]...)
				return true
			})
		}
	}
	return b
}

func (r reader) bulkLeases(term uint64) []bulkLease {
	list := wire.List(r.Reader, "bulk leases", maxBulkLeases, func() bulkLease {
		l := bulkLease{
			lease: lease{
				holder:  r.holder(),
				units:   r.Uint("units", 1, MaxBulkUnits),
				length:  r.time("length"),
				expires: r.time("expires"),
				term:    term,
			},
			id:      r.time("id"),
			budget:  r.budget("budget"),
			ends:    r.time("ends"),
			seen:    r.number("seen"),
			expired: r.number("expired"),
			lost:    r.flag("lost"),
		}

		if l.lost {
			l.spared = newSpared()
			for _, d := range wire.List(r.Reader, "spared callers", maxCount, r.digest) {
				l.spared.Set(d)
			}
		}
		return l
	})

	if len(list) == 0 {
		r.Fail("an empty list of bulk leases")
	}
	return list
}
