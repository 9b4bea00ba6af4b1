package log

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/fnv"
	"math"
	"os"
	"slices"
	"syscall"
	"time"

	"go.etcd.io/bbolt"
	bbolterrors "go.etcd.io/bbolt/errors"
)

// These constants describe version 2 of bbolt's file format, which uses the machine's byte order. Sizes are in bytes.
//
//	page            id:8 kind:2 count:2 overflow:4, then the elements, then their keys and values
//	branch element  position:4 keySize:4 page:8
//	leaf element    isBucket:4 position:4 keySize:4 valueSize:4
//	bucket          root:8 sequence:8, then an inline page if root is 0
//	meta            magic:4 version:4 pageSize:4 flags:4 bucket freelist:8 pages:8 transaction:8 checksum:8
const (
	pageHeaderBytes   = 16
	elementBytes      = 16
	bucketHeaderBytes = 16
	metaBytes         = 64

	branchPage   = 0x01
	leafPage     = 0x02
	metaPage     = 0x04
	freelistPage = 0x10

	noFreelist = math.MaxUint64
	// initialTransaction is the latest transaction in a database that has never been written to.
	initialTransaction = 1
)

var native = binary.NativeEndian

// verifyBolt checks the structure of a bbolt database, which must contain the given buckets, in sorted order. It fails
// if another process has the file open.
//
// bbolt trusts its pages, and both opening a database and Tx.Check follow them in a separate goroutine, where a fault or
// a cycle kills the process. It also silently drops the last transaction if that transaction's meta page is damaged.
func verifyBolt(path string, buckets ...string) error {
	if info, err := os.Stat(path); err != nil || info.IsDir() || info.Size() == 0 {
		return nil // the file is new, or opening it will report the error
	}

	err := catchPanic(func() error {
		// In read-only mode, bbolt locks the file and reads only its meta pages.
		db, err := bbolt.Open(path, 0o600, &bbolt.Options{Timeout: time.Second, ReadOnly: true})
		if err != nil {
			return err
		}
		defer db.Close()

		file, err := os.Open(path)
		if err != nil {
			return err
		}
		defer file.Close()

		pages := boltPages{file: file, pageSize: uint64(db.Info().PageSize)}
		return pages.verify(buckets)
	})
	if errors.Is(err, bbolterrors.ErrTimeout) {
		return err
	}
	return blame(path, err)
}

// blame turns a failure to read a file into a DamageError, unless the cause lies elsewhere, as with missing permissions.
func blame(path string, err error) error {
	errno, fromSystem := errors.AsType[syscall.Errno](err)
	if err == nil || (fromSystem && errno != syscall.EIO && errno != syscall.ENOENT) {
		return err
	}
	return &DamageError{path, err}
}

// boltPages walks the pages of a database. Its methods panic at an offset that is out of range.
type boltPages struct {
	file     *os.File
	pageSize uint64
	claimed  []bool // by page ID
	buckets  []string
}

type boltMeta struct{ root, freelist, pages, transaction uint64 }

// boltPage is a page, including its overflow pages.
type boltPage []byte

func (p boltPage) id() uint64       { return native.Uint64(p) }
func (p boltPage) kind() uint16     { return native.Uint16(p[8:]) }
func (p boltPage) count() int       { return int(native.Uint16(p[10:])) }
func (p boltPage) overflow() uint64 { return uint64(native.Uint32(p[12:])) }

func (b *boltPages) verify(buckets []string) error {
	meta, err := b.latestMeta()
	if err != nil {
		return err
	}
	info, err := b.file.Stat()
	if err != nil {
		return err
	}
	if size := meta.pages * b.pageSize; uint64(info.Size()) < size {
		return fmt.Errorf("the file is truncated: it has %d bytes, but needs at least %d", info.Size(), size)
	}

	b.claimed = make([]bool, meta.pages)
	if _, _, err := b.verifyTree(meta.root); err != nil {
		return err
	}
	if meta.transaction > initialTransaction && !slices.Equal(b.buckets, buckets) {
		return errors.New("its list of buckets is invalid")
	}
	if meta.freelist == noFreelist {
		return nil
	}
	return b.verifyFreelist(meta.freelist)
}

// latestMeta requires both meta pages to be intact. A crash cannot tear them, because their data fits in one sector.
func (b *boltPages) latestMeta() (latest boltMeta, err error) {
	page := make(boltPage, pageHeaderBytes+metaBytes)
	for id := range uint64(2) {
		if _, err := b.file.ReadAt(page, int64(id*b.pageSize)); err != nil {
			return latest, err
		}

		field := func(offset int) uint64 { return native.Uint64(page[pageHeaderBytes+offset:]) }
		sum := fnv.New64a()
		sum.Write(page[pageHeaderBytes : len(page)-sum.Size()])
		if page.id() != id || page.kind() != metaPage || sum.Sum64() != field(56) {
			return latest, invalidPage(id)
		}

		meta := boltMeta{root: field(16), freelist: field(32), pages: field(40), transaction: field(48)}
		if meta.transaction >= latest.transaction {
			latest = meta
		}
	}
	return latest, nil
}

func invalidPage(id uint64) error { return fmt.Errorf("page %d is invalid", id) }

// claim fails unless a page exists and nothing else refers to it.
func (b *boltPages) claim(id uint64) error {
	if id < 2 || id >= uint64(len(b.claimed)) || b.claimed[id] {
		return fmt.Errorf("a reference to page %d is invalid", id)
	}
	b.claimed[id] = true
	return nil
}

// read claims and returns a page.
func (b *boltPages) read(id uint64) (boltPage, error) {
	if err := b.claim(id); err != nil {
		return nil, err
	}
	header := make(boltPage, pageHeaderBytes)
	if _, err := b.file.ReadAt(header, int64(id*b.pageSize)); err != nil {
		return nil, err
	}
	if header.id() != id {
		return nil, invalidPage(id)
	}

	for i := range header.overflow() {
		if err := b.claim(id + 1 + i); err != nil {
			return nil, err
		}
	}
	page := make(boltPage, (1+header.overflow())*b.pageSize)
	_, err := b.file.ReadAt(page, int64(id*b.pageSize))
	return page, err
}

// verifyTree checks a page and everything below it, and returns the range of their keys.
func (b *boltPages) verifyTree(id uint64) (first, last []byte, err error) {
	page, err := b.read(id)
	if err != nil {
		return nil, nil, err
	}
	if page.kind() == branchPage && page.count() > 0 {
		return b.verifyBranch(page)
	}
	return b.verifyLeaf(id, page)
}

func (b *boltPages) verifyBranch(page boltPage) (first, last []byte, err error) {
	next := pageHeaderBytes + page.count()*elementBytes
	for i := range page.count() {
		at := pageHeaderBytes + i*elementBytes
		start := at + int(native.Uint32(page[at:]))
		key := page[start:][:native.Uint32(page[at+4:])]

		childFirst, childLast, err := b.verifyTree(native.Uint64(page[at+8:]))
		if err != nil {
			return nil, nil, err
		}
		if start != next || bytes.Compare(key, last) <= 0 || !bytes.Equal(key, childFirst) {
			return nil, nil, invalidPage(page.id())
		}

		if i == 0 {
			first = key
		}
		last = childLast
		next += len(key)
	}
	return first, last, nil
}

// verifyLeaf checks a leaf, which is either the page with the given ID or an inline page inside it.
func (b *boltPages) verifyLeaf(id uint64, page boltPage) (first, last []byte, err error) {
	if page.kind() != leafPage {
		return nil, nil, invalidPage(id)
	}

	next := pageHeaderBytes + page.count()*elementBytes
	for i := range page.count() {
		at := pageHeaderBytes + i*elementBytes
		flags := native.Uint32(page[at:])
		start := at + int(native.Uint32(page[at+4:]))
		key := page[start:][:native.Uint32(page[at+8:])]
		value := page[start+len(key):][:native.Uint32(page[at+12:])]
		if flags > 1 || start != next || bytes.Compare(key, last) <= 0 {
			return nil, nil, invalidPage(id)
		}

		if flags == 1 {
			b.buckets = append(b.buckets, string(key))
			if err := b.verifyBucket(id, slices.Clip(value)); err != nil {
				return nil, nil, err
			}
		}

		if i == 0 {
			first = key
		}
		last = key
		next += len(key) + len(value)
	}
	return first, last, nil
}

// verifyBucket checks a bucket whose header is on the page with the given ID.
func (b *boltPages) verifyBucket(id uint64, bucket []byte) (err error) {
	root := native.Uint64(bucket)
	inline := boltPage(bucket[bucketHeaderBytes:])
	switch {
	case root != 0 && len(inline) == 0:
		_, _, err = b.verifyTree(root)
	case root == 0 && inline.id() == 0:
		_, _, err = b.verifyLeaf(id, inline)
	default:
		err = invalidPage(id)
	}
	return err
}

// verifyFreelist checks that no free page is in use, because the next write would overwrite it.
func (b *boltPages) verifyFreelist(id uint64) error {
	page, err := b.read(id)
	if err != nil {
		return err
	}
	if page.kind() != freelistPage {
		return invalidPage(id)
	}

	count := uint64(page.count())
	ids := page[pageHeaderBytes:]
	if count == math.MaxUint16 { // the actual count comes first
		count = native.Uint64(ids)
		ids = ids[8:]
	}
	for i := range count {
		if err := b.claim(native.Uint64(ids[8*i:])); err != nil {
			return err
		}
	}
	return nil
}
