package quota

import (
	"math"

	"github.com/tidwall/btree"
)

// With singleUse, the HMAC plugin accepts each signature only once. The state machine remembers a used
// signature until its timestamp is too old for the plugin to accept. From then on, the state machine rejects
// that timestamp too. A replay therefore never passes, whatever any clock says.
const (
	// MaxSignatures is the maximum number of remembered signatures. At that number, all new ones are rejected.
	MaxSignatures = 4_000_000
	// signatureMargin is how long a signature is kept beyond the plugin's clockSkew, in ms. It exceeds the
	// difference between any node's clock and cluster time.
	signatureMargin = 5000
	// maxSkew is the largest allowed clockSkew, in ms.
	maxSkew = 86_400_000
	// signaturesSwept is how many expired signatures are removed for each new one.
	signaturesSwept = 2
)

// SignatureUse is one use of a signature at an API.
type SignatureUse struct {
	API string
	// Digest identifies the signature, and At is its timestamp in ms since the Unix epoch.
	Digest Digest
	At     int64
}

// SignatureResult is the outcome of a SignatureUse.
type SignatureResult uint8

const (
	// SignatureAccepted means that this is the first use.
	SignatureAccepted SignatureResult = iota
	// SignatureRejected means that the signature was used before, or that its timestamp is outside the range in
	// which uses are tracked.
	SignatureRejected
	// SignaturesFull means that MaxSignatures has been reached.
	SignaturesFull
	// SignatureSuperseded means that, according to the log, the API does not check for replays.
	SignatureSuperseded
)

// usedSignatures holds the used signatures of all APIs.
type usedSignatures struct {
	apis  btree.Map[string, *apiSignatures]
	count int
	// sweep orders the APIs by when they next have something to remove. It is derived from apis.
	sweep *btree.BTreeG[signatureEnd]
}

// signatureEnd is an entry in usedSignatures.sweep.
type signatureEnd struct {
	at  int64 // cluster time, ms
	api string
}

func newUsedSignatures() usedSignatures {
	return usedSignatures{sweep: btree.NewBTreeGOptions(func(a, b signatureEnd) bool {
		return a.at < b.at || (a.at == b.at && a.api < b.api)
	}, btree.Options{NoLocks: true})}
}

// apiSignatures holds one API's used signatures.
type apiSignatures struct {
	epoch uint64
	// skew is the plugin's clockSkew, in ms. on is set while the API checks for replays.
	skew int64
	on   bool
	// forgotten is the latest timestamp of any removed signature. Signatures with this timestamp or an earlier
	// one are rejected, because a larger skew could otherwise make a removed one valid again.
	forgotten int64
	used      *btree.BTreeG[signature]
}

type signature struct {
	at     int64
	digest Digest
}

func (a signature) before(b signature) bool {
	return a.at < b.at || (a.at == b.at && a.digest.compare(b.digest) < 0)
}

func newAPISignatures(epoch uint64) *apiSignatures {
	return &apiSignatures{epoch: epoch, used: btree.NewBTreeGOptions(signature.before, btree.Options{NoLocks: true})}
}

// ends returns the time at which the oldest signature can be removed. If there are no signatures, it returns
// when the API's entry can be removed.
func (sig *apiSignatures) ends() int64 {
	if first, ok := sig.used.Min(); ok {
		return first.at + sig.skew + signatureMargin
	}
	if sig.on {
		return math.MaxInt64
	}
	return sig.forgotten + maxSkew + signatureMargin
}

// changeSignatures passes an API's mutable signatures to the change function, creating the API's entry if
// necessary.
func (s *State) changeSignatures(api string, change func(*apiSignatures)) {
	sig, _ := s.signatures.apis.Get(api)
	switch {
	case sig == nil:
		sig = newAPISignatures(s.epoch)
	case sig.epoch != s.epoch:
		copied := *sig
		copied.epoch = s.epoch
		copied.used = sig.used.Copy()
		sig = &copied
	}

	s.signatures.sweep.Delete(signatureEnd{sig.ends(), api})
	change(sig)
	s.signatures.apis.Set(api, sig)
	s.signatures.sweep.Set(signatureEnd{sig.ends(), api})
}

// SetSingleUse enables or disables an API's replay check. skew is the plugin's clockSkew, in ms. Used
// signatures are kept until they expire either way.
func (s *State) SetSingleUse(api string, on bool, skew int64) {
	if _, known := s.signatures.apis.Get(api); !known && !on {
		return
	}

	s.changeSignatures(api, func(sig *apiSignatures) {
		sig.on = on
		if on {
			sig.skew = skew
		}
	})
}

// removeSignatures removes up to n expired signatures, and the entries of APIs that no longer need one.
func (s *State) removeSignatures(n int) {
	for range n {
		first, ok := s.signatures.sweep.Min()
		if !ok || first.at > s.now {
			return
		}

		s.changeSignatures(first.api, func(sig *apiSignatures) {
			old, ok := sig.used.PopMin()
			if ok {
				sig.forgotten = max(sig.forgotten, old.at)
				s.signatures.count--
			}
		})

		if sig, _ := s.signatures.apis.Get(first.api); !sig.on && sig.used.Len() == 0 && sig.ends() <= s.now {
			s.signatures.sweep.Delete(signatureEnd{sig.ends(), first.api})
			s.signatures.apis.Delete(first.api)
		}
	}
}

// useSignature accepts or rejects one use of a signature.
func (s *State) useSignature(use SignatureUse) SignatureResult {
	s.removeSignatures(signaturesSwept)
	sig, _ := s.signatures.apis.Get(use.API)
	if sig == nil || !sig.on {
		return SignatureSuperseded
	}

	tolerance := sig.skew + signatureMargin
	tooOld := s.now >= use.At+tolerance || use.At <= sig.forgotten
	tooNew := use.At > s.now+tolerance
	if tooOld || tooNew {
		return SignatureRejected
	}
	if _, used := sig.used.Get(signature{use.At, use.Digest}); used {
		return SignatureRejected
	}
	if s.signatures.count >= MaxSignatures {
		return SignaturesFull
	}

	s.changeSignatures(use.API, func(sig *apiSignatures) { sig.used.Set(signature{use.At, use.Digest}) })
	s.signatures.count++
	return SignatureAccepted
}
