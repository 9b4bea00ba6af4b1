package catalog

import (
	"crypto/sha256"
	"iter"
	"slices"
	"strings"

	"github.com/tidwall/btree"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/wire"
)

// StagedImport prepares a large import while its pieces arrive, so that the last piece only has to swap in the result
// instead of holding up the log for seconds. It is not part of the replicated state, and has exactly the effect of
// NumberNamesakes followed by Apply. A replica can therefore drop it at any time and take that slower path, which it does
// for anything unusual, including every error.
type StagedImport struct {
	// Owner and By are the command's Key and By.
	Owner string
	By    Origin

	// total is the number of rows in the command, and decoded the number of its bytes that have been read.
	total, decoded int
	rows           []*stagedRow
	// byID holds all consumers as of version, with the rows applied. keys has the keys of the rows' consumers.
	version Version
	byID    *btree.BTreeG[*Consumer]
	keys    map[[sha256.Size]byte]*Consumer
}

// stagedRow is one consumer of a StagedImport.
type stagedRow struct {
	// at is the row's offset in the command.
	at           int
	old, updated *Consumer
}

// StageImport starts to prepare a command, given the start of its encoding. It returns nil unless that is an import without
// a precondition.
func (s *State) StageImport(encoded []byte) *StagedImport {
	d := decoder{wire.NewReader(encoded)}
	im := &StagedImport{version: s.Version(), keys: map[[sha256.Size]byte]*Consumer{}}
	if d.Next(byte(opBy)) {
		im.By = ReadOrigin(d.Reader)
	}
	if !d.Next(byte(OpConsumers)) {
		return nil
	}

	entry, exists := s.Entry(d.String("key", 1, config.MaxKeyBytes))
	im.total = int(d.Uint("number of consumers", 1, maxConsumerImports))
	if !exists || d.Err() != nil {
		return nil
	}

	im.Owner = entry.Key
	im.decoded = len(encoded) - len(d.Rest())
	im.byID = s.byID.Copy()
	return im
}

// Advance prepares the rows that have arrived, given the command's encoding so far. If it returns false, the import must
// be dropped.
func (im *StagedImport) Advance(s *State, encoded []byte) bool {
	products := s.products()
	if !im.catchUp(s, products, encoded) {
		return false
	}

	for len(im.rows) < im.total {
		d := decoder{wire.NewReader(encoded[im.decoded:])}
		in := d.consumerImport()
		if d.Err() != nil { // the row continues in the next piece
			break
		}

		row := &stagedRow{at: im.decoded}
		isSorted := len(im.rows) == 0 || im.rows[len(im.rows)-1].updated.ID < in.ID
		if !isSorted || in.check() != nil || !im.stage(s, products, row, &in) {
			return false
		}
		im.rows = append(im.rows, row)
		im.decoded = len(encoded) - len(d.Rest())
	}
	return true
}

// stage applies a row to the current version of its consumer.
func (im *StagedImport) stage(s *State, products []string, row *stagedRow, in *ConsumerImport) bool {
	in.ordinal = s.nextOrdinal(products, im.Owner, in.ID)
	row.old = s.Consumer(im.Owner, in.ID)
	updated, err := s.imported(row.old, im.Owner, in, 0)
	if err != nil || len(updated.Keys) != row.oldKeys()+len(in.Keys) { // closed keys may have had to make room
		return false
	}

	for i := range updated.Keys {
		digest := updated.Keys[i].Digest
		if im.keys[digest] != nil || s.callers.isShared(digest) {
			return false
		}
		im.keys[digest] = updated
	}

	updated.expiring = slices.ContainsFunc(updated.Keys, expires)
	row.updated = updated
	im.byID.Set(updated)
	return true
}

func (row *stagedRow) oldKeys() int {
	if row.old == nil {
		return 0
	}
	return len(row.old.Keys)
}

// catchUp follows the changes that other commands have made to consumers since the previous piece.
func (im *StagedImport) catchUp(s *State, products []string, encoded []byte) bool {
	changed, ok := s.ChangedSince(im.version)
	if !ok {
		return false
	}
	im.version = s.Version()

	for _, c := range changed {
		current := s.Consumer(c.Owner, c.ID)
		switch {
		case current == nil:
			im.byID.Delete(c)
		case im.conflictsWith(current):
			return false
		default:
			im.byID.Set(current)
		}

		// A consumer of another owner matters too, because it may be a namesake.
		i, isImported := slices.BinarySearchFunc(im.rows, c.ID, func(row *stagedRow, id string) int {
			return strings.Compare(row.updated.ID, id)
		})
		if isImported && !im.restage(s, products, im.rows[i], encoded) {
			return false
		}
	}
	return true
}

// conflictsWith reports whether the import gives one of a consumer's keys to another.
func (im *StagedImport) conflictsWith(c *Consumer) bool {
	return slices.ContainsFunc(c.Keys, func(k Key) bool {
		owner := im.keys[k.Digest]
		return owner != nil && (owner.Owner != c.Owner || owner.ID != c.ID)
	})
}

func (im *StagedImport) restage(s *State, products []string, row *stagedRow, encoded []byte) bool {
	for i := range row.updated.Keys {
		delete(im.keys, row.updated.Keys[i].Digest)
	}

	d := decoder{wire.NewReader(encoded[row.at:])}
	in := d.consumerImport()
	return im.stage(s, products, row, &in)
}

// Commit applies the import at the given cluster time, given the whole command. If it returns false, nothing has changed.
func (im *StagedImport) Commit(s *State, encoded []byte, now int64) bool {
	_, exists := s.Entry(im.Owner)
	if !exists || !im.Advance(s, encoded) || len(im.rows) < im.total || im.decoded < len(encoded) {
		return false
	}

	for _, row := range im.rows {
		for i := row.oldKeys(); i < len(row.updated.Keys); i++ {
			row.updated.Keys[i].Created = now
		}
		s.journal.add(row.old, row.updated)
		if row.old != nil { // imported consumers start without budgets and claims
			s.reschedule(row.old, row.updated)
			s.callers.replaceClaim(row.old, row.updated)
		}
	}

	s.byID = im.byID
	s.callers.overlayKeys(im.keys)
	return true
}

// Updates iterates over the old and new versions of the consumers that already existed. None of them loses a key.
func (im *StagedImport) Updates() iter.Seq2[*Consumer, *Consumer] {
	return func(yield func(old, updated *Consumer) bool) {
		for _, row := range im.rows {
			if row.old != nil && !yield(row.old, row.updated) {
				return
			}
		}
	}
}
