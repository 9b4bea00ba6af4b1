package quota

import (
	"math"

	"github.com/tollgate/tollgate/store/wire"
)

// From feature level 7 on, the state ends with the balances, sorted by digest:
//
//	balances  restored:u accounts:u { product:s consumer:s added:u paid:u lost:u unpaid:u alerted:u
//	                                  holds:u { node:s incarnation:u forgets:u units:u }
//	                                  topUps:u { id:s amount:u(zigzag) at:u index:u } }

const maxConsumerBytes = 1024 // a sanity limit

func (bs balances) append(c *chunks) {
	c.b = wire.AppendUints(c.b, bs.restored, uint64(bs.accounts.Len()))
	bs.accounts.Scan(func(a account) bool {
		b := wire.AppendString(wire.AppendString(c.b, a.product), a.consumer)
		b = wire.AppendUints(b, a.added, a.paid, a.lost, a.unpaid, bit(a.alerted), uint64(len(a.holds)))
		for _, h := range a.holds {
			b = wire.AppendUints(wire.AppendString(b, h.holder.node), h.holder.incarnation, h.holder.forgets, h.units)
		}
		b = wire.AppendUints(b, uint64(len(a.topUps)))
		for _, t := range a.topUps {
			b = wire.AppendUints(wire.AppendString(b, t.ID), wire.Zigzag(t.Amount), uint64(t.At), t.Index)
		}
		c.b = b
		return c.flush(chunk)
	})
}

func (r reader) balances(bs *balances) {
	bs.restored = r.Uint("restored rule", 0, maxRule)
	var last Digest
	for range r.Uint("number of balances", 0, maxCount) {
		a := account{product: r.String("product", 1, maxDomainBytes), consumer: r.String("consumer", 1, maxConsumerBytes), added: r.Uint("added", 0, maxAdded)}
		a.paid = r.Uint("paid", 0, a.added)
		a.lost = r.Uint("lost", 0, a.free())
		a.unpaid, a.alerted = r.number("unpaid"), r.flag("alerted")
		free := a.free()
		a.holds = wire.List(r.Reader, "holds", maxCount, func() hold {
			h := hold{holder{r.String("node", 0, maxNodeBytes), r.number("incarnation"), r.number("forgets")}, r.Uint("reserved", 1, free)}
			free -= h.units
			return h
		})
		a.topUps = wire.List(r.Reader, "top-ups", maxTopUps+1, func() TopUp {
			return TopUp{r.String("top-up", 1, MaxTopUpIDBytes), wire.Unzigzag(r.Uint("amount", 0, math.MaxUint64)), r.time("at"), r.number("index")}
		})
		if r.Err() != nil {
			return
		}
		a.caller = DigestOf(balanceSeed(a.product), []byte(a.consumer))
		if a.caller.compare(last) <= 0 {
			r.Fail("balances are out of order")
			return
		}
		last = a.caller
		bs.accounts.Load(a)
	}
}
