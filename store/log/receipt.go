package log

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"github.com/hashicorp/raft"
)

// receiptName is the file that holds the receipt, followed by its checksum. It fits in one disk sector.
const receiptName = "log.receipt"

// receipt records what the engine has confirmed as durable. Without it, a log that has lost its last entries to damage
// would look like one whose last write was interrupted by a crash.
//
// Appends and elections don't sync the receipt, so its numbers are lower bounds. It is synced only before a write that
// would contradict it.
type receipt struct {
	// Last is an index that the log or a snapshot reaches.
	Last uint64
	// CheckedFrom is the index from which every entry has a checksum.
	CheckedFrom uint64

	Incarnation, Term, VoteTerm uint64
	// Voted is set once the stable store names a candidate.
	Voted bool
	// Values is the checksum of the stableValues. NextValues differs from it while one of them is being written.
	Values, NextValues uint32
}

// maxReceiptLag is how far a counter can plausibly be ahead of the receipt. Damage that raises a counter by less goes
// unnoticed, but it is as harmless as a series of restarts or failed elections.
const maxReceiptLag = 1 << 20

// counters returns the numbers that only increase, by their keys in the stable store.
func (r *receipt) counters() map[string]*uint64 {
	return map[string]*uint64{string(keyIncarnation): &r.Incarnation, keyTerm: &r.Term, keyVoteTerm: &r.VoteTerm}
}

func (r *receipt) write(file *os.File) error {
	b, err := binary.Append(nil, binary.LittleEndian, r)
	if err != nil {
		return err
	}
	_, err = file.WriteAt(binary.LittleEndian.AppendUint32(b, crc32.Checksum(b, castagnoli)), 0)
	return err
}

func (r *receipt) writeDurably(file *os.File) error {
	if err := r.write(file); err != nil {
		return err
	}
	return file.Sync()
}

// readReceipt returns nil if dir has no intact receipt. That is no reason to stop, because the receipt is redundant.
func readReceipt(dir string, logger *slog.Logger) (*receipt, error) {
	path := filepath.Join(dir, receiptName)
	b, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil || len(b) == 0 {
		return nil, err
	}

	var r receipt
	n, err := binary.Decode(b, binary.LittleEndian, &r)
	if err != nil || len(b) < n+crc32.Size || binary.LittleEndian.Uint32(b[n:]) != crc32.Checksum(b[:n], castagnoli) {
		logger.Warn("a file is damaged; rebuilding it from the log", "file", path)
		return nil, nil
	}
	return &r, nil
}

// predates reports whether a release without receipts has run since r was written, as it does after a rollback. Every
// release increments the incarnation at startup.
func (r *receipt) predates(actual *receipt) bool {
	return actual.Incarnation > r.Incarnation && actual.Incarnation-r.Incarnation <= maxReceiptLag
}

// checkStable fails if the stable store, as summarized by summarizeStable, contradicts the receipt.
func (r *receipt) checkStable(actual *receipt) error {
	if actual.Incarnation == 0 && r.Incarnation > 0 {
		return errors.New("its contents are missing")
	}
	for key, written := range r.counters() {
		if n := *actual.counters()[key]; n < *written || n-*written > maxReceiptLag {
			return fmt.Errorf("%s is %d, but %d was written", key, n, *written)
		}
	}

	if actual.VoteTerm > actual.Term || (r.Voted && !actual.Voted) {
		return errors.New("the node's latest vote is invalid")
	}
	if actual.Values != r.Values && actual.Values != r.NextValues {
		return errors.New("checksum mismatch in the node's identity or saved usage")
	}
	return nil
}

// stableValues holds the node's ID and the values of Config.Keys, all of which rarely change.
type stableValues map[string]string

// checksum ignores empty values, so that a later release can add keys.
func (v stableValues) checksum() uint32 {
	sum := crc32.New(castagnoli)
	for _, key := range slices.Sorted(maps.Keys(v)) {
		if value := v[key]; value != "" {
			fmt.Fprintf(sum, "%s %d %s", key, len(value), value)
		}
	}
	return sum.Sum32()
}

// summarizeStable returns a receipt for the stable store's current contents.
func summarizeStable(db raft.StableStore, keys [][]byte) (r receipt, values stableValues, err error) {
	for key, counter := range r.counters() {
		if *counter, err = getUint64(db, []byte(key)); err != nil {
			return r, nil, err
		}
	}

	values = stableValues{}
	for _, key := range append([][]byte{keyNodeID}, keys...) {
		value, err := get(db, key)
		if err != nil {
			return r, nil, err
		}
		values[string(key)] = string(value)
	}
	r.Values = values.checksum()
	r.NextValues = r.Values

	candidate, err := get(db, []byte(keyCandidate))
	r.Voted = len(candidate) > 0
	return r, values, err
}
