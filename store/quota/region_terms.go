package quota

import (
	"crypto/sha256"
	"encoding/binary"
	"slices"

	"github.com/tollgate/tollgate/store/wire"
)

// Terms say how many units each region has at the beginning of a window.
type Terms struct {
	Max     uint64
	Plans   []Plan
	Regions []RegionShare
}

func (c *Limit) terms() Terms { return Terms{c.Max, c.Plans, c.Regions} }

func (t Terms) equal(o Terms) bool {
	return t.Max == o.Max && slices.Equal(t.Plans, o.Plans) && slices.Equal(t.Regions, o.Regions)
}

// Digest names the terms in statements. It is never zero.
func (t Terms) Digest() Digest {
	sum := sha256.Sum256(t.append(nil))
	return Digest(sum[:])
}

// share returns the units of a region, of a maximum of limit units. What the weights do not divide evenly goes
// to the regions with the largest remainders, and to the first ones of these.
func (t Terms) share(region string, limitValue uint64) uint64 {
	sum := uint64(0)
	for _, r := range t.Regions {
		sum += uint64(r.Weight)
	}
	own, rest, at := uint64(0), limitValue, -1
	for i, r := range t.Regions {
		part := limitValue * uint64(r.Weight) / sum
		if rest -= part; r.Name == region {
			own, at = part, i
		}
	}
	if at < 0 {
		return 0
	}
	remainder := func(i int) uint64 { return limitValue * uint64(t.Regions[i].Weight) % sum }
	before := uint64(0)
	for i := range t.Regions {
		if a, b := remainder(i), remainder(at); a > b || a == b && i < at {
			before++
		}
	}
	if before < rest {
		own++
	}
	return own
}

// limitValue returns the maximum that these terms give a caller to whom the condition gives limit. The condition
// may have changed since. Where several plans have that maximum, the least counts.
func (t Terms) limitValue(limit *Limit, limitValue uint64) uint64 {
	if t.equal(limit.terms()) {
		return limitValue
	}
	of := Limit{Max: t.Max, Plans: t.Plans}
	least := min(limitValue, of.Most())
	if limit.Max == limitValue {
		least = min(least, t.Max)
	}
	for _, p := range limit.Plans {
		if p.Max == limitValue {
			least = min(least, of.PlanLimit(p.Name))
		}
	}
	return least
}

// sharedSeed returns the seed of a shared condition. It is the same in all regions, so that they have the same
// digests of callers.
func sharedSeed(domain string, name LimitName) Seed {
	sum := sha256.Sum256(Target{Domain: domain, Name: name}.Append(binary.BigEndian.AppendUint32(nil, 1)))
	return Seed(sum[:len(Seed{})])
}

func (t Terms) append(b []byte) []byte {
	b = wire.AppendUints(b, t.Max, uint64(len(t.Plans)))
	for _, p := range t.Plans {
		b = wire.AppendUints(wire.AppendString(b, p.Name), p.Max)
	}
	return appendShares(b, t.Regions)
}
