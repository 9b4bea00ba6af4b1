package quota

import (
	"github.com/tidwall/btree"

	"github.com/tollgate/tollgate/store/wire"
)

func appendSignatures(c *chunkWriter, apis *btree.Map[string, *apiSignatures]) {
	c.b = wire.AppendUints(c.b, uint64(apis.Len()))
	apis.Scan(func(api string, sig *apiSignatures) bool {
		c.b = wire.AppendString(c.b, api)
		c.b = wire.AppendUints(c.b, bit(sig.on), uint64(sig.skew), uint64(sig.forgotten), uint64(sig.used.Len()))
		sig.used.Scan(func(used signature) bool {
			c.b = append(wire.AppendUints(c.b, uint64(used.at)), used.digest[:]...)
			return c.flush(chunkBytes)
		})
		return c.flush(chunkBytes)
	})
}

func (r reader) signatures(s *State) {
	last := ""
	for i := range r.Uint("number of domains with claims", 0, maxCount) {
		api := r.String("domain", 0, maxOwnerBytes)
		if i > 0 && api <= last {
			r.Fail("claims of %q do not come after those of %q", api, last)
		}
		last = api

		sig := newAPISignatures(s.epoch)
		sig.on = r.flag("on")
		sig.skew = r.time("skew")
		sig.forgotten = r.time("forgotten")

		previous := signature{at: -1}
		for range r.Uint("number of claims", 0, MaxSignatures) {
			used := signature{r.time("at"), r.digest()}
			if r.Err() != nil {
				return
			}
			if !previous.before(used) {
				r.Fail("used signatures are out of order")
				return
			}
			previous = used
			sig.used.Load(used)
			s.signatures.count++
		}
		if r.Err() != nil {
			return
		}

		s.signatures.apis.Set(api, sig)
		s.signatures.sweep.Set(signatureEnd{sig.ends(), api})
	}
}
