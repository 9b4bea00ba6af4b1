package log

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"os"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// entryChecksum covers every field that has an effect. It is stored in the entry's Extensions, which older releases
// ignore.
func entryChecksum(e *raft.Log) []byte {
	b := make([]byte, 0, 17)
	b = binary.LittleEndian.AppendUint64(b, e.Index)
	b = binary.LittleEndian.AppendUint64(b, e.Term)
	b = append(b, byte(e.Type))

	sum := crc32.Update(crc32.Checksum(b, castagnoli), castagnoli, e.Data)
	return binary.LittleEndian.AppendUint32(b[:0], sum)
}

// readEntry reads and verifies an entry, and strips its checksum. Entries before checkedFrom need not have one.
func readEntry(db raft.LogStore, index, checkedFrom uint64, entry *raft.Log) error {
	*entry = raft.Log{}
	if err := catchPanic(func() error { return db.GetLog(index, entry) }); err != nil {
		return err
	}

	stored := entry.Extensions
	entry.Extensions = nil
	hasChecksum := len(stored) > 0 || index >= checkedFrom
	if hasChecksum && !bytes.Equal(stored, entryChecksum(entry)) {
		return errors.New("checksum mismatch")
	}
	if entry.Index != index || entry.Term == 0 || entry.Type > raft.LogConfiguration {
		return fmt.Errorf("unexpected index %d, term %d or type %d", entry.Index, entry.Term, entry.Type)
	}
	return nil
}

// checkedEngine is an engine that writes and verifies checksums, and keeps the receipt up to date.
type checkedEngine struct {
	engine
	dir string
	// onDamage receives each DamageError before it is returned.
	onDamage func(error)
	// checkedFrom mirrors receipt.CheckedFrom, so that reads don't wait for writes.
	checkedFrom atomic.Uint64

	mu          sync.Mutex // held during writes
	receipt     receipt
	receiptFile *os.File
	values      stableValues
	// first is where the contiguous entries up to receipt.Last begin.
	first uint64
}

// IsMonotonic implements raft.MonotonicLogStore.
func (c *checkedEngine) IsMonotonic() bool { return isMonotonic(c.engine) }

// GetLog implements raft.LogStore.
func (c *checkedEngine) GetLog(index uint64, entry *raft.Log) error {
	if readEntry(c.engine, index, c.checkedFrom.Load(), entry) == nil {
		return nil
	}

	// Retry under the lock, so that a concurrent truncation isn't mistaken for damage.
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.receiptFile == nil {
		return ErrClosed
	}
	if index < c.first || index > c.receipt.Last {
		return raft.ErrLogNotFound
	}

	err := readEntry(c.engine, index, c.receipt.CheckedFrom, entry)
	if err != nil {
		err = DamagedEntry(c.dir, index, err)
		c.onDamage(err)
	}
	return err
}

// StoreLog implements raft.LogStore.
func (c *checkedEngine) StoreLog(entry *raft.Log) error { return c.StoreLogs([]*raft.Log{entry}) }

// StoreLogs implements raft.LogStore.
func (c *checkedEngine) StoreLogs(entries []*raft.Log) error {
	if len(entries) == 0 {
		return nil
	}
	stored := make([]*raft.Log, len(entries))
	for i, entry := range entries {
		stored[i] = new(*entry)
		stored[i].Extensions = entryChecksum(entry)
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	if err := c.guard(func() error { return c.engine.StoreLogs(stored) }); err != nil {
		return err
	}

	if entries[0].Index > c.receipt.Last+1 { // a snapshot from the leader covers the gap
		c.first = entries[0].Index
	}
	c.receipt.Last = entries[len(entries)-1].Index
	return c.receipt.write(c.receiptFile)
}

// DeleteRange implements raft.LogStore. The range is always at the beginning or the end of the log.
func (c *checkedEngine) DeleteRange(from, to uint64) error {
	c.mu.Lock()
	defer c.mu.Unlock()

	if to < c.receipt.Last {
		c.first = max(c.first, to+1)
	} else {
		next := min(max(from, 1), c.receipt.Last+1)
		c.first = min(c.first, next)
		c.receipt.Last = next - 1
		c.receipt.CheckedFrom = min(c.receipt.CheckedFrom, next)
		if err := c.receipt.writeDurably(c.receiptFile); err != nil {
			return err
		}
		c.checkedFrom.Store(c.receipt.CheckedFrom)
	}
	return c.guard(func() error { return c.engine.DeleteRange(from, to) })
}

// Set implements raft.StableStore.
func (c *checkedEngine) Set(key, value []byte) error {
	c.mu.Lock()
	defer c.mu.Unlock()

	if old, covered := c.values[string(key)]; covered {
		if old == string(value) {
			return nil
		}
		c.values[string(key)] = string(value)
		c.receipt.NextValues = c.values.checksum()
		if err := c.receipt.writeDurably(c.receiptFile); err != nil {
			return err
		}
	}
	if err := c.guard(func() error { return c.engine.Set(key, value) }); err != nil {
		return err
	}

	c.receipt.Values = c.receipt.NextValues
	if string(key) == keyCandidate {
		c.receipt.Voted = len(value) > 0
	}
	return c.receipt.write(c.receiptFile)
}

// SetUint64 implements raft.StableStore.
func (c *checkedEngine) SetUint64(key []byte, value uint64) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if err := c.guard(func() error { return c.engine.SetUint64(key, value) }); err != nil {
		return err
	}

	if counter := c.receipt.counters()[string(key)]; counter != nil {
		*counter = value
	}
	return c.receipt.write(c.receiptFile)
}

// Get implements raft.StableStore.
func (c *checkedEngine) Get(key []byte) ([]byte, error) {
	return guardRead(c, func() ([]byte, error) { return c.engine.Get(key) })
}

// GetUint64 implements raft.StableStore.
func (c *checkedEngine) GetUint64(key []byte) (uint64, error) {
	return guardRead(c, func() (uint64, error) { return c.engine.GetUint64(key) })
}

// FirstIndex implements raft.LogStore.
func (c *checkedEngine) FirstIndex() (uint64, error) { return guardRead(c, c.engine.FirstIndex) }

// LastIndex implements raft.LogStore.
func (c *checkedEngine) LastIndex() (uint64, error) { return guardRead(c, c.engine.LastIndex) }

// Close implements io.Closer.
func (c *checkedEngine) Close() error {
	c.mu.Lock()
	defer c.mu.Unlock()

	err := errors.Join(c.receiptFile.Close(), catchPanic(c.engine.Close))
	c.receiptFile = nil
	return err
}

// guard reports a panic in op as damage to the engine's bbolt database.
func (c *checkedEngine) guard(op func() error) error {
	err := catchPanic(op)
	if errors.Is(err, errMalformed) {
		err = &DamageError{stableFile(c.dir), err}
		c.onDamage(err)
	}
	return err
}

func guardRead[T any](c *checkedEngine, read func() (T, error)) (value T, err error) {
	err = c.guard(func() (err error) {
		value, err = read()
		return err
	})
	return value, err
}
