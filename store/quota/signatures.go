package quota

import (
	"math"

	"github.com/tidwall/btree"
)

// The HMAC plugin can accept each signature only once (singleUse). The state then keeps a
// used signature until the plugin refuses its timestamp. After that, the state refuses the
// timestamp, too. So a second use never passes, whatever any clock says.
const (
	// MaxSignatures is the largest number of used signatures that the state keeps. Beyond
	// it, all signatures are refused.
	MaxSignatures = 4_000_000
	// signatureMargin is how much longer than the plugin's clockSkew a signature is kept,
	// in ms. The clock of a node and cluster time differ by less.
	signatureMargin = 5000
	// maxSkew is the greatest clockSkew, in ms.
	maxSkew = 86_400_000
	// signaturesSwept is the number of expired signatures that are removed for each new
	// one.
	signaturesSwept = 2
)

// SignatureUse is one use of a signature in a domain.
type SignatureUse struct {
	Domain string
	// Digest stands for the signature. At is the timestamp of the signature, in ms since
	// the Unix epoch.
	Digest Digest
	At     int64
}

// SignatureResult is the answer to a SignatureUse.
type SignatureResult uint8

const (
	// SignatureAccepted: this is the first use.
	SignatureAccepted SignatureResult = iota
	// SignatureRejected: the signature was used before, or its timestamp is too old or too
	// new to tell.
	SignatureRejected
	// SignaturesFull: the state has no room for another signature.
	SignaturesFull
	// SignatureSuperseded: by the log, the domain does not check for repeated signatures.
	SignatureSuperseded
)

// usedSignatures has the used signatures of all domains.
type usedSignatures struct {
	domains btree.Map[string, *domainSignatures]
	count   int
	// sweep lists the domains by the time at which something can be removed. It can be
	// derived from domains.
	sweep *btree.BTreeG[signatureEnd]
}

// signatureEnd is a domain and the time at which something of it can be removed.
type signatureEnd struct {
	at     int64 // cluster time, ms
	domain string
}

func newUsedSignatures() usedSignatures {
	return usedSignatures{sweep: btree.NewBTreeGOptions(func(a, b signatureEnd) bool {
		return a.at < b.at || a.at == b.at && a.domain < b.domain
	}, btree.Options{NoLocks: true})}
}

// domainSignatures has the used signatures of one domain.
type domainSignatures struct {
	epoch uint64
	// skew is the plugin's clockSkew, in ms. on is false while the domain does not check
	// for repeated signatures.
	skew int64
	on   bool
	// forgotten is the newest timestamp of all removed signatures. Signatures up to this
	// timestamp are refused: a larger skew could make a removed one valid again.
	forgotten int64
	used      *btree.BTreeG[signature]
}

// signature is one used signature.
type signature struct {
	at     int64
	digest Digest
}

func newDomainSignatures(epoch uint64) *domainSignatures {
	return &domainSignatures{epoch: epoch, used: btree.NewBTreeGOptions(func(a, b signature) bool {
		return a.at < b.at || a.at == b.at && a.digest.compare(b.digest) < 0
	}, btree.Options{NoLocks: true})}
}

// ends returns the time at which the first signature can be removed, or else the domain
// itself.
func (sig *domainSignatures) ends() int64 {
	if first, ok := sig.used.Min(); ok {
		return first.at + sig.skew + signatureMargin
	}
	if sig.on {
		return math.MaxInt64
	}
	return sig.forgotten + maxSkew + signatureMargin
}

// changeSignatures changes the signatures of a domain. It adds the domain if necessary.
func (s *State) changeSignatures(key string, change func(*domainSignatures)) {
	sig, _ := s.signatures.domains.Get(key)
	switch {
	case sig == nil:
		sig = newDomainSignatures(s.epoch)
	case sig.epoch != s.epoch:
		own := *sig
		own.epoch, own.used = s.epoch, sig.used.Copy()
		sig = &own
	}
	s.signatures.sweep.Delete(signatureEnd{sig.ends(), key})
	change(sig)
	s.signatures.domains.Set(key, sig)
	s.signatures.sweep.Set(signatureEnd{sig.ends(), key})
}

// SetSingleUse turns the check for repeated signatures on or off for a domain. skew is the
// plugin's clockSkew, in ms. Used signatures stay used until they expire.
func (s *State) SetSingleUse(key string, on bool, skew int64) {
	if _, known := s.signatures.domains.Get(key); !known && !on {
		return
	}
	s.changeSignatures(key, func(sig *domainSignatures) {
		if sig.on = on; on {
			sig.skew = skew
		}
	})
}

// removeSignatures removes up to n expired signatures, and the domains that are left
// without any.
func (s *State) removeSignatures(n int) {
	for range n {
		first, ok := s.signatures.sweep.Min()
		if !ok || first.at > s.now {
			return
		}
		s.changeSignatures(first.domain, func(sig *domainSignatures) {
			if old, ok := sig.used.PopMin(); ok {
				sig.forgotten = max(sig.forgotten, old.at)
				s.signatures.count--
			}
		})
		if sig, _ := s.signatures.domains.Get(first.domain); !sig.on && sig.used.Len() == 0 && sig.ends() <= s.now {
			s.signatures.sweep.Delete(signatureEnd{sig.ends(), first.domain})
			s.signatures.domains.Delete(first.domain)
		}
	}
}

// useSignature decides one use of a signature.
func (s *State) useSignature(c SignatureUse) SignatureResult {
	s.removeSignatures(signaturesSwept)
	sig, _ := s.signatures.domains.Get(c.Domain)
	if sig == nil || !sig.on {
		return SignatureSuperseded
	}
	if s.now >= c.At+sig.skew+signatureMargin || c.At > s.now+sig.skew+signatureMargin || c.At <= sig.forgotten {
		return SignatureRejected
	}
	if _, used := sig.used.Get(signature{c.At, c.Digest}); used {
		return SignatureRejected
	}
	if s.signatures.count >= MaxSignatures {
		return SignaturesFull
	}
	s.changeSignatures(c.Domain, func(sig *domainSignatures) { sig.used.Set(signature{c.At, c.Digest}) })
	s.signatures.count++
	return SignatureAccepted
}
