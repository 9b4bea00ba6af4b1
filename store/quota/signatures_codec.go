package quota

import (
	"github.com/tidwall/btree"

	"github.com/tollgate/tollgate/store/wire"
)

func appendSignatures(c *chunks, domains *btree.Map[string, *apiSignatures]) {
	c.b = wire.AppendUints(c.b, uint64(domains.Len()))
	domains.Scan(func(key string, sig *apiSignatures) bool {
		c.b = wire.AppendString(c.b, key)
		c.b = wire.AppendUints(c.b, bit(sig.on), uint64(sig.skew), uint64(sig.forgotten), uint64(sig.used.Len()))
		sig.used.Scan(func(one signature) bool {
			c.b = append(wire.AppendUints(c.b, uint64(one.at)), one.digest[:]...)
			return c.flush(chunk)
		})
		return c.flush(chunk)
	})
}

func (r reader) signatures(s *State) {
	last := ""
	for i := range r.Uint("number of domains with claims", 0, maxCount) {
		key := r.String("domain", 0, maxOwnerBytes)
		if i > 0 && key <= last {
			r.Fail("claims of %q do not come after those of %q", key, last)
		}
		last = key
		sig := newAPISignatures(s.epoch)
		sig.on, sig.skew, sig.forgotten = r.flag("on"), r.time("skew"), r.time("forgotten")
		before := signature{at: -1}
		for range r.Uint("number of claims", 0, MaxSignatures) {
			one := signature{r.time("at"), r.digest()}
			if r.Err() != nil {
				return
			}
			if one.at < before.at || one.at == before.at && one.digest.compare(before.digest) <= 0 {
				r.Fail("used signatures are out of order")
				return
			}
			before = one
			sig.used.Load(one)
			s.signatures.count++
		}
		if r.Err() != nil {
			return
		}
		s.signatures.apis.Set(key, sig)
		s.signatures.sweep.Set(signatureEnd{sig.ends(), key})
	}
}
