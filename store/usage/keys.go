package usage

import (
	"slices"

	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/quota"
)

// The records of a per-key limit have the digest of a key's counter ID. They are resolved in two steps: first to the key
// and its owner, and then, like the records of a per-consumer limit, to the owner's version at the end of the window.

// Key identifies the API key of a per-key record. A key shares its records with its replacements, and the latest of them
// stands for all.
type Key struct {
	// CounterID is catalog.Key.CounterID.
	CounterID    string
	Prefix, Name string
}

// FormerKey is a deleted key, which the files keep so that its records can still be billed.
type FormerKey struct {
	Key
	// Owner is the owner's API or product, and Consumer is its CounterName there.
	Owner, Consumer string
}

// RemovedKeys lists the keys of a consumer's old version whose counters the new version, which may be nil, no longer has.
func RemovedKeys(old, now *catalog.Consumer) (list []FormerKey) {
	kept := map[string]bool{}
	for i := 0; now != nil && i < len(now.Keys); i++ {
		kept[now.Keys[i].CounterID()] = true
	}

	for i := range old.Keys {
		if k := keyOf(&old.Keys[i]); !kept[k.CounterID] {
			list = append(list, FormerKey{k, old.Owner, old.CounterName(old.Owner)})
		}
	}
	return list
}

func keyOf(k *catalog.Key) Key { return Key{k.CounterID(), k.Prefix, k.Name()} }

// resolveKeys finds the key and its owner for the wanted callers of the per-key limits.
func (n *nameResolver) resolveKeys(limits []*limitCallers) error {
	limits = slices.DeleteFunc(slices.Clone(limits), func(l *limitCallers) bool { return l.source.Name.By != quota.ByKey })
	if len(limits) == 0 {
		return nil
	}

	err := n.files.eachFormer(n.since, func(b *Batch) error {
		for _, k := range b.FormerKeys {
			owner := catalog.Consumer{Owner: k.Owner, ID: k.Consumer}
			for _, l := range limits {
				l.offerKey(owner.CounterName(l.source.Owner), k.Key)
			}
		}
		return n.query.interrupted()
	})

	for _, l := range limits {
		n.eachCandidate(l, func(owner string, c *catalog.Consumer) {
			for i := range c.Keys {
				l.offerKey(owner, keyOf(&c.Keys[i]))
			}
		})

		l.keysOf = map[string][]*caller{}
		for _, c := range l.wanted {
			if c.key != nil {
				c.hidden = n.query.hides(c.value)
				l.keysOf[c.value] = append(l.keysOf[c.value], c)
			}
		}
	}
	return err
}

// offerKey matches a key against the wanted callers. A later offer replaces an earlier one.
func (l *limitCallers) offerKey(owner string, k Key) {
	if c := l.wanted[quota.DigestOf(l.source.Seed, []byte(k.CounterID))]; c != nil {
		c.key = new(k)
		c.value = owner
	}
}
