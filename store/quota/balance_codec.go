package quota

import (
	"math"

	"github.com/tollgate/tollgate/store/wire"
)

// From feature level 7 on, the state ends with the balances, sorted by digest. VersionBudgets adds the parts in brackets.
//
//	balances  restored:u accounts:u { product:s consumer:s added:u paid:u lost:u unpaid:u alerted:u
//	                                  holds:u { holder units:u [ refunded:u ] }
//	                                  topUps:u { id:s amount:u(zigzag) at:u index:u } [ former:u bookKey ] }
//	          [ books:u { bookKey last:u ends:u product:s seed:16 bytes countsRequests:u payer:16 bytes credit:u
//	                      losses:u { holder window:u units:u reserved:u expected:u }
//	                      payments:u { rule:u window:u requests:u units:u } } ]
//	holder    node:s incarnation:u forgets:u
//	bookKey   rule:u caller:16 bytes first:u

const maxConsumerBytes = 1024 // a sanity limit

func (bs balances) append(c *chunkWriter, v Version) {
	c.b = wire.AppendUints(c.b, bs.restored, uint64(bs.accounts.Len()))
	bs.accounts.Scan(func(a account) bool {
		c.b = a.append(c.b, v)
		return c.flush(chunkBytes)
	})
	if v < VersionBudgets {
		return
	}

	c.b = wire.AppendUints(c.b, uint64(bs.books.Len()))
	bs.books.Scan(func(b book) bool {
		c.b = b.append(c.b)
		return c.flush(chunkBytes)
	})
}

func (a *account) append(b []byte, v Version) []byte {
	b = wire.AppendString(b, a.product)
	b = wire.AppendString(b, a.consumer)
	b = wire.AppendUints(b, a.added, a.paid, a.lost, a.unpaid, bit(a.alerted), uint64(len(a.holds)))
	for _, h := range a.holds {
		b = wire.AppendUints(h.holder.append(b), h.units)
		if v >= VersionBudgets {
			b = wire.AppendUints(b, h.refunded)
		}
	}

	b = wire.AppendUints(b, uint64(len(a.topUps)))
	for _, t := range a.topUps {
		b = wire.AppendString(b, t.ID)
		b = wire.AppendUints(b, wire.Zigzag(t.Amount), uint64(t.At), t.Index)
	}

	if v >= VersionBudgets {
		b = wire.AppendUints(b, uint64(a.former))
		b = a.covers.append(b)
	}
	return b
}

func (h holder) append(b []byte) []byte {
	return wire.AppendUints(wire.AppendString(b, h.node), h.incarnation, h.forgets)
}

func (r reader) holder() holder {
	return holder{r.String("node", 0, maxNodeBytes), r.number("incarnation"), r.number("forgets")}
}

func (k bookKey) append(b []byte) []byte {
	b = wire.AppendUints(b, k.Rule)
	b = append(b, k.Caller[:]...)
	return wire.AppendUints(b, uint64(k.first))
}

func (r reader) bookKey() bookKey {
	return bookKey{ID{r.Uint("rule", 0, maxRule), r.digest()}, r.time("first")}
}

func (b *book) append(buf []byte) []byte {
	buf = b.bookKey.append(buf)
	buf = wire.AppendUints(buf, uint64(b.last), uint64(b.ends))
	buf = wire.AppendString(buf, b.product)
	buf = append(buf, b.seed[:]...)
	buf = wire.AppendBool(buf, b.countsRequests)
	buf = append(buf, b.payer[:]...)

	buf = wire.AppendUints(buf, b.credit, uint64(len(b.losses)))
	for _, l := range b.losses {
		buf = wire.AppendUints(l.holder.append(buf), uint64(l.window), l.units, l.reserved, bit(l.expected))
	}

	buf = wire.AppendUints(buf, uint64(len(b.payments)))
	for _, p := range b.payments {
		buf = wire.AppendUints(buf, p.rule, uint64(p.window), p.requests, p.units)
	}
	return buf
}

func (r reader) book() book {
	return book{
		bookKey:        r.bookKey(),
		last:           r.time("last"),
		ends:           r.time("ends"),
		product:        r.String("product", 1, maxOwnerBytes),
		seed:           Seed(r.digest()),
		countsRequests: r.flag("singles"),
		payer:          r.digest(),
		credit:         r.number("credit"),
		losses: wire.List(r.Reader, "losses", maxCount, func() loss {
			return loss{
				holder:   r.holder(),
				window:   r.time("window"),
				units:    r.number("units"),
				reserved: r.number("reserved"),
				expected: r.flag("expected"),
			}
		}),
		payments: wire.List(r.Reader, "payments", maxCount, func() payment {
			return payment{
				rule:     r.number("rule"),
				window:   r.time("window"),
				requests: r.Uint("requests", 1, math.MaxUint64),
				units:    r.Uint("units", 1, maxAdded),
			}
		}),
	}
}

// hold decodes a hold of at most maxUnits. A hold is never empty, so it must have reserved or refunded units.
func (r reader) hold(v Version, maxUnits uint64) hold {
	if v < VersionBudgets {
		return hold{holder: r.holder(), units: r.Uint("reserved", 1, maxUnits)}
	}

	h := hold{holder: r.holder(), units: r.Uint("reserved", 0, maxUnits)}
	minRefunded := uint64(0)
	if h.units == 0 {
		minRefunded = 1
	}
	h.refunded = r.Uint("refunded", minRefunded, maxAdded)
	return h
}

func (r reader) account(v Version) account {
	a := account{
		product:  r.String("product", 1, maxOwnerBytes),
		consumer: r.String("consumer", 1, maxConsumerBytes),
		added:    r.Uint("added", 0, maxAdded),
	}
	a.paid = r.Uint("paid", 0, a.added)
	a.lost = r.Uint("lost", 0, a.free())
	a.unpaid = r.number("unpaid")
	a.alerted = r.flag("alerted")

	free := a.free()
	a.holds = wire.List(r.Reader, "holds", maxCount, func() hold {
		h := r.hold(v, free)
		free -= h.units
		return h
	})

	a.topUps = wire.List(r.Reader, "top-ups", maxTopUps+1, func() TopUp {
		return TopUp{
			ID:     r.String("top-up", 1, MaxTopUpIDBytes),
			Amount: wire.Unzigzag(r.number("amount")),
			At:     r.time("at"),
			Index:  r.number("index"),
		}
	})

	if v >= VersionBudgets {
		a.former = int(r.Uint("former top-ups", 0, uint64(len(a.topUps))))
		a.covers = r.bookKey()
	}
	return a
}

func (r reader) balances(bs *balances, v Version) {
	bs.restored = r.Uint("restored rule", 0, maxRule)

	var last Digest
	for range r.Uint("number of balances", 0, maxCount) {
		a := r.account(v)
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
	if v < VersionBudgets {
		return
	}

	var lastKey bookKey
	for range r.Uint("number of books", 0, maxCount) {
		b := r.book()
		if r.Err() == nil && b.compare(lastKey) <= 0 {
			r.Fail("books are out of order")
		}
		if r.Err() != nil {
			return
		}
		lastKey = b.bookKey
		bs.books.Load(b)
	}
}
