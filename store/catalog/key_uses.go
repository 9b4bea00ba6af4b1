package catalog

import (
	"math"
	"slices"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/wire"
)

// MaxKeyUses is the number of KeyUses that fit in one command.
const MaxKeyUses = 1000

// KeyUse reports that a key has authenticated a request.
type KeyUse struct {
	Owner, Consumer, Prefix string
	// At is the Unix time, in seconds, on the node that served the request.
	At int64
}

// NoteUses advances the keys' LastUsed, at most to the given cluster time in ms. It ignores keys that no longer exist.
func (s *State) NoteUses(list []KeyUse, now int64) {
	for _, use := range list {
		old := s.Consumer(use.Owner, use.Consumer)
		at := min(use.At, now/1000)
		if k := old.KeyByPrefix(use.Prefix); k == nil || k.LastUsed >= at {
			continue
		}

		updated := *old
		updated.Keys = slices.Clone(old.Keys)
		updated.KeyByPrefix(use.Prefix).LastUsed = at
		s.replace(old, &updated)
	}
}

// AppendKeyUses appends the encoding of up to MaxKeyUses uses:
//
//	n uint | n × ( domain string | consumer string | prefix string | at uint )
func AppendKeyUses(b []byte, list []KeyUse) []byte {
	b = wire.AppendUints(b, uint64(len(list)))
	for _, use := range list {
		b = wire.AppendString(wire.AppendString(wire.AppendString(b, use.Owner), use.Consumer), use.Prefix)
		b = wire.AppendUints(b, uint64(use.At))
	}
	return b
}

// ReadKeyUses decodes the output of AppendKeyUses.
func ReadKeyUses(r *wire.Reader) []KeyUse {
	return wire.List(r, "used keys", MaxKeyUses, func() KeyUse {
		return KeyUse{
			Owner:    r.String("domain", 1, config.MaxKeyBytes),
			Consumer: r.String("consumer", 1, MaxConsumerBytes),
			Prefix:   r.String("prefix", 1, maxKeyPrefixBytes),
			At:       int64(r.Uint("at", 0, math.MaxInt64)),
		}
	})
}
