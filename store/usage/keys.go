package usage

import (
	"slices"
	"time"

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

// nameKeys fills in Key and Value for the records of per-key limits.
func (f *Files) nameKeys(list []Record, consumers Consumers) error {
	wanted := map[quota.Digest][]*Record{}
	var sources []quota.Source
	var since time.Time
	for i := range list {
		r := &list[i]
		if r.Name.By != quota.ByKey || r.Caller == (quota.Digest{}) {
			continue
		}

		if begin := r.Begin(); len(wanted) == 0 || begin.Before(since) {
			since = begin
		}
		wanted[r.Caller] = append(wanted[r.Caller], r)
		if !slices.Contains(sources, r.Source) {
			sources = append(sources, r.Source)
		}
	}
	if sources == nil {
		return nil
	}

	offer := func(s *quota.Source, owner string, k Key) { // a later offer replaces an earlier one
		for _, r := range wanted[quota.DigestOf(s.Seed, []byte(k.CounterID))] {
			r.Key = k
			r.Value = owner
		}
	}

	err := f.eachFormer(since, func(b *Batch) error {
		for _, k := range b.FormerKeys {
			owner := catalog.Consumer{Owner: k.Owner, ID: k.Consumer}
			for i := range sources {
				offer(&sources[i], owner.CounterName(sources[i].Owner), k.Key)
			}
		}
		return nil
	})

	for i := range sources {
		consumers.CallersOf(sources[i].Owner, func(owner string, c *catalog.Consumer) bool {
			for j := range c.Keys {
				offer(&sources[i], owner, keyOf(&c.Keys[j]))
			}
			return true
		})
	}
	return err
}
