package quota

import (
	"math"

	"github.com/tollgate/tollgate/store/wire"
)

// Feature level 7 encodes bulk leases as follows. See codec.go and rule_codec.go for where these lists appear.
//
//	reports  reports:u { rule:u lease:u budget:u partial:u(0|1) seen:u want:u
//	                     uses:u { 16 bytes ends:u units:u unserved:u limit:u } }
//	grants   grants:u { lease:u each:u leaseMillis:u ends:u }
//	leases   leases:u { node:s incarnation:u forgets:u units:u length:u expires:u id:u budget:u ends:u seen:u expired:u
//	                    lost:u(0|1) [ spared:u { 16 bytes } ] }

func appendBulkReports(b []byte, list []BulkReport) []byte {
	b = wire.AppendUints(b, uint64(len(list)))
	for _, r := range list {
		b = wire.AppendUints(b, r.Rule, uint64(r.Lease), uint64(r.Budget), bit(r.Partial), r.Seen, uint64(r.Want), uint64(len(r.Uses)))
		for _, use := range r.Uses {
			b = wire.AppendUints(append(b, use.Caller[:]...), uint64(use.Ends), uint64(use.Units), uint64(use.Unserved), use.LimitValue)
		}
	}
	return b
}

func (r reader) budget(name string) uint32 { return uint32(r.Uint(name, 0, math.MaxUint32)) }

func (r reader) bulkReports(latest Version) []BulkReport {
	return wire.List(r.Reader, "bulk reports", MaxBatchItems, func() BulkReport {
		return BulkReport{
			Rule: r.Uint("rule", 0, maxRule), Lease: r.time("lease"), Budget: r.budget("budget"),
			Partial: r.flag("partial"), Seen: r.number("seen"), Want: r.budget("want"),
			Uses: wire.List(r.Reader, "uses", MaxBatchItems, func() BulkUse { return r.bulkUse(latest) }),
		}
	})
}

func (r reader) bulkUse(latest Version) BulkUse {
	most := uint64(MaxRequests * MaxUnits)
	if latest >= Sixth { // the value includes a revision
		most = 1<<(valueBits+16) - 1
	}
	use := BulkUse{
		Caller: r.digest(), Ends: r.time("ends"), Units: uint32(r.Uint("units", 0, MaxBulkUnits)),
		Unserved: uint32(r.Uint("unserved", 0, MaxBulkUnits)), LimitValue: r.Uint("limit", 0, most),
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
		return BulkGrant{r.time("lease"), uint32(r.Uint("each", 0, MaxBulkUnits)), r.time("lease duration"), r.time("ends")}
	})
	if len(list) == 0 {
		r.Fail("an empty list of bulk grants")
	}
	return list
}

func appendBulkLeases(b []byte, list []bulkLease, t *terms) []byte {
	b = wire.AppendUints(b, uint64(len(list)))
	for _, l := range list {
		if !l.lost {
			l.expires = l.waitedUntil(t)
		}
		b = wire.AppendUints(wire.AppendString(b, l.holder.node), l.holder.incarnation, l.holder.forgets, l.units, uint64(l.length), uint64(l.expires))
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
				holder: holder{r.String("node", 0, maxNodeBytes), r.number("incarnation"), r.number("forgets")},
				units:  r.Uint("units", 1, MaxBulkUnits), length: r.time("length"), expires: r.time("expires"), term: term,
			},
			id: r.time("id"), budget: r.budget("budget"), ends: r.time("ends"), seen: r.number("seen"), expired: r.number("expired"), lost: r.flag("lost"),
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
