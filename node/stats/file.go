package stats

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math"
	"os"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"time"

	"go.etcd.io/bbolt"
	bbolterrors "go.etcd.io/bbolt/errors"

	"github.com/tollgate/tollgate/proxy/telemetry/reqstats"
)

const (
	// damagedSuffix is appended to the name of a corrupt file.
	damagedSuffix = ".damaged"
	// newSuffix marks the temporary file used for compaction.
	newSuffix = ".new"
	// lockTimeout is how long to wait for a file that another process has locked.
	lockTimeout = time.Second
	// minFile is the size of the smallest valid database, which is two meta pages.
	minFile = 8 << 10
	// reserveDivisor sets the fraction of the size limit that is kept free, which is 1/reserveDivisor. A transaction needs
	// this space because it allocates new pages before it frees the old ones.
	reserveDivisor = 8
	// maxDrop caps the points deleted per write, to keep transactions short.
	maxDrop = 50_000
	// protectedSteps is the number of recent steps that are evicted only as a last resort.
	protectedSteps = 60
	// pointOverhead is the size in bytes of a point's bbolt leaf element, excluding its key and value.
	pointOverhead = 16
)

// errDamaged means that the file is corrupt.
var errDamaged = errors.New("the file is damaged")

var (
	metaBucket = []byte("meta")
	formatKey  = []byte("format") // one byte
	lastKey    = []byte("last")   // the last batch number, 8 bytes
	openKey    = []byte("open")   // the time up to which data is complete, 8 bytes; removed on a clean close
)

// bucketName returns the bucket for a step's points. Each key is the minute (4 bytes, big-endian), the API
// name, a zero byte and the endpoint, so points sort by time and then by API.
func bucketName(step int64) []byte { return strconv.AppendInt(nil, step, 10) }

// openBucketName returns the bucket for the unfinished points of a step longer than a minute. These points grow every
// minute, so keeping them with the finished points would split pages and leave those pages permanently half
// empty.
func openBucketName(step int64) []byte { return append([]byte("open-"), bucketName(step)...) }

// file is the on-disk statistics store. It supports one writer and concurrent readers.
type file struct {
	db       *bbolt.DB
	path     string
	maxBytes int64
	// lastBatch is the last batch number at the time the file was opened.
	lastBatch uint64
	// completeUntil is the Unix time up to which the data is complete, or 0 if the file was closed cleanly.
	completeUntil int64
}

// openFile opens or creates the file at path. It returns errDamaged if the file is corrupt.
func openFile(path string, maxBytes int64) (f *file, err error) {
	err = guarded(func() error {
		f = &file{path: path, maxBytes: maxBytes}
		db, err := openDB(path, maxBytes)
		if err != nil {
			return err
		}
		f.db = db

		err = f.initialize()
		if err == nil && f.size() > maxBytes {
			err = f.shrink()
		}
		if err != nil {
			_ = f.db.Close() // the first error is more useful
		}
		return err
	})

	// Other errors, such as a full disk or a locked file, don't indicate corruption.
	for _, bad := range []error{bbolterrors.ErrInvalid, bbolterrors.ErrVersionMismatch, bbolterrors.ErrChecksum} {
		if errors.Is(err, bad) {
			return nil, fmt.Errorf("%w: %w", errDamaged, err)
		}
	}
	if err != nil {
		return nil, err
	}
	return f, nil
}

// openDB opens a database with a size limit of maxBytes, or with no limit if it is already larger.
func openDB(path string, maxBytes int64) (*bbolt.DB, error) {
	if info, err := os.Stat(path); err == nil && info.Mode().IsRegular() {
		if size := info.Size(); 0 < size && size < minFile {
			return nil, fmt.Errorf("%w: it has %d bytes, but even a new file has at least %d", errDamaged, size, minFile)
		} else if size > maxBytes {
			maxBytes = 0 // unlimited until it has been shrunk
		}
	}

	db, err := bbolt.Open(path, 0o600, &bbolt.Options{
		Timeout:      lockTimeout,
		FreelistType: bbolt.FreelistMapType,
		MaxSize:      int(maxBytes),
	})
	if err == nil && maxBytes > 0 {
		db.AllocSize = int(min(1<<20, maxBytes/64))
	}
	return db, err
}

// size returns the file's size in bytes, or 0 on error.
func (f *file) size() int64 {
	info, err := os.Stat(f.path)
	if err != nil {
		return 0
	}
	return info.Size()
}

// shrink evicts points and compacts the file after the size limit is lowered, because bbolt never releases
// space by itself.
func (f *file) shrink() error {
	for {
		var excess int64
		err := f.db.Update(func(tx *bbolt.Tx) (err error) {
			at := int64(math.MaxInt64)
			if k, _ := tx.Bucket(bucketName(minute)).Cursor().Last(); k != nil {
				at = timeOf(k)
			}
			excess, err = f.drop(tx, at, time.Unix(0, 0), f.maxBytes/reserveDivisor) // evict by size only, not by age
			return err
		})
		if err != nil {
			return err
		}

		if excess <= 0 {
			return f.compact()
		}
	}
}

// compact replaces the database with a copy that has no free pages.
func (f *file) compact() error {
	err := os.Remove(f.path + newSuffix) // left over from an interrupted start
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}

	small, err := bbolt.Open(f.path+newSuffix, 0o600, nil)
	if err != nil {
		return err
	}
	const txMaxBytes = 1 << 20
	if err := errors.Join(bbolt.Compact(small, f.db, txMaxBytes), small.Close(), f.db.Close()); err != nil {
		return err
	}

	if err := os.Rename(f.path+newSuffix, f.path); err != nil {
		return err
	}
	db, err := openDB(f.path, f.maxBytes)
	if err == nil {
		f.db = db
	}
	return err
}

// initialize runs a quick integrity check and creates the buckets in a new file. It does not write to an existing
// file, because the disk may be full.
func (f *file) initialize() error {
	initialized := false
	err := f.db.View(func(tx *bbolt.Tx) error {
		if size := f.size(); tx.Size() > size {
			return fmt.Errorf("%w: it has %d of %d bytes", errDamaged, size, tx.Size())
		}

		meta := tx.Bucket(metaBucket)
		initialized = meta != nil
		if !initialized {
			return nil
		}
		if v := meta.Get(formatKey); !bytes.Equal(v, []byte{format}) {
			// Set it aside like a corrupt file. Another release may still be able to read it.
			return fmt.Errorf("%w: it has format %x, but this version reads format %d", errDamaged, v, format)
		}

		if v := meta.Get(lastKey); len(v) == 8 {
			f.lastBatch = binary.BigEndian.Uint64(v)
		}
		if v := meta.Get(openKey); len(v) == 8 {
			f.completeUntil = int64(binary.BigEndian.Uint64(v))
		}

		return checkEnds(tx)
	})
	if err != nil || initialized {
		return err
	}

	return f.db.Update(createBuckets)
}

// checkEnds checks that the first and last point of each step can be decoded.
func checkEnds(tx *bbolt.Tx) error {
	for _, s := range Steps {
		c := tx.Bucket(bucketName(s.Seconds)).Cursor()
		for _, end := range []func() ([]byte, []byte){c.First, c.Last} {
			if k, v := end(); k != nil {
				if _, err := decodeCounts(v); err != nil {
					return fmt.Errorf("%w: %w", errDamaged, err)
				}
			}
		}
	}
	return nil
}

func createBuckets(tx *bbolt.Tx) error {
	for _, s := range Steps {
		for _, name := range [][]byte{bucketName(s.Seconds), openBucketName(s.Seconds)} {
			if _, err := tx.CreateBucket(name); err != nil {
				return err
			}
		}
	}

	meta, err := tx.CreateBucket(metaBucket)
	if err != nil {
		return err
	}
	return meta.Put(formatKey, []byte{format})
}

// guarded runs a file operation and turns a panic into errDamaged. bbolt panics on corrupt files, and its
// memory map faults if the file is truncated. After that the database must not be used or even closed, because
// its locks may never be released.
func guarded(do func() error) (err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if v := recover(); v != nil {
			err = fmt.Errorf("%w: %v", errDamaged, v)
		}
	}()
	return do()
}

// lastBatchIn returns the last batch number visible in tx, or 0.
func lastBatchIn(tx *bbolt.Tx) (n uint64, err error) {
	err = guarded(func() error {
		if v := tx.Bucket(metaBucket).Get(lastKey); len(v) == 8 {
			n = binary.BigEndian.Uint64(v)
		}
		return nil
	})
	return n, err
}

// write adds a batch to every step in one transaction, and evicts expired and excess points. If the batch does
// not fit, it evicts more and retries.
func (f *file) write(b *batch, now time.Time) error {
	err := f.add(b, now)
	for free := f.maxBytes / reserveDivisor * 2; free <= f.maxBytes; free *= 2 {
		if !errors.Is(err, bbolterrors.ErrMaxSizeReached) {
			break
		}

		err = f.makeRoom(b.at, now, free)
		if err == nil {
			err = f.add(b, now)
		}
	}
	return err
}

// makeRoom evicts points until the requested number of bytes is free.
func (f *file) makeRoom(at int64, now time.Time, free int64) error {
	return guarded(func() error {
		return f.db.Update(func(tx *bbolt.Tx) error {
			_, err := f.drop(tx, at, now, free)
			return err
		})
	})
}

func (f *file) add(b *batch, now time.Time) error {
	return guarded(func() error {
		return f.db.Update(func(tx *bbolt.Tx) error {
			for _, s := range Steps {
				if err := addToStep(tx, s.Seconds, b); err != nil {
					return err
				}
			}
			if _, err := f.drop(tx, b.at, now, f.maxBytes/reserveDivisor); err != nil {
				return err
			}

			meta := tx.Bucket(metaBucket)
			if err := meta.Put(openKey, timeValue(b.at+minute)); err != nil {
				return err
			}
			return meta.Put(lastKey, binary.BigEndian.AppendUint64(nil, b.number))
		})
	})
}

// markOpen records that the file is in use as of now.
func (f *file) markOpen(now time.Time) error {
	return guarded(func() error {
		return f.db.Update(func(tx *bbolt.Tx) error { return tx.Bucket(metaBucket).Put(openKey, timeValue(now.Unix())) })
	})
}

// close records a clean shutdown and closes the file.
func (f *file) close() error {
	err := guarded(func() error {
		return f.db.Update(func(tx *bbolt.Tx) error { return tx.Bucket(metaBucket).Delete(openKey) })
	})
	if errors.Is(err, errDamaged) {
		return err // must not be closed; see guarded
	}
	return errors.Join(err, f.db.Close())
}

// timeValue encodes a time in Unix seconds.
func timeValue(at int64) []byte { return binary.BigEndian.AppendUint64(nil, uint64(at)) }

// addToStep adds a batch to the points of one step.
func addToStep(tx *bbolt.Tx, step int64, b *batch) error {
	at := floor(b.at, step)
	bucket := tx.Bucket(bucketName(step))
	bucket.FillPercent = 0.95 // writes are append-only
	if step != minute {
		open := tx.Bucket(openBucketName(step))
		if err := finishPoints(open, bucket, at); err != nil {
			return err
		}
		bucket = open
	}

	for _, key := range slices.Sorted(maps.Keys(b.counts)) {
		if err := addToPoint(bucket, pointKey(at, key), *b.counts[key]); err != nil {
			return err
		}
	}
	return nil
}

// finishPoints moves the points that start before the given time from the open bucket to the finished one.
func finishPoints(open, finished *bbolt.Bucket, at int64) error {
	var keys [][]byte // deleting while iterating would skip keys
	c := open.Cursor()
	for k, v := c.First(); k != nil && timeOf(k) < at; k, v = c.Next() {
		counts, err := decodeCounts(v)
		if err != nil {
			return fmt.Errorf("%w: %w", errDamaged, err)
		}

		key := bytes.Clone(k)
		if err := addToPoint(finished, key, counts); err != nil {
			return err
		}
		keys = append(keys, key)
	}

	for _, k := range keys {
		if err := open.Delete(k); err != nil {
			return err
		}
	}
	return nil
}

// addToPoint adds counts to a point, creating it if necessary.
func addToPoint(bucket *bbolt.Bucket, key []byte, sum reqstats.Counts) error {
	if stored := bucket.Get(key); stored != nil {
		c, err := decodeCounts(stored)
		if err != nil {
			return fmt.Errorf("%w: %w", errDamaged, err)
		}
		sum.Add(&c)
	}
	return bucket.Put(key, appendCounts(nil, &sum))
}

// drop deletes expired points. If the space left under the size limit is less than the free argument, it also
// evicts the oldest points before the given time, finest step first. The last 60 points of each step are
// evicted only when nothing else is left. It returns the number of bytes that still need freeing, or 0 if it
// could not evict anything.
func (f *file) drop(tx *bbolt.Tx, at int64, now time.Time, free int64) (excess int64, err error) {
	deletionsLeft := maxDrop
	dropped := int64(0)
	for _, s := range Steps {
		expired := now.Add(-s.Keep).Unix() - s.Seconds
		if _, err := dropOldest(tx, s.Seconds, expired, nil, &deletionsLeft); err != nil {
			return 0, err
		}
	}

	stats := f.db.Stats()
	used := tx.Size() - int64(stats.FreePageN+stats.PendingPageN)*int64(f.db.Info().PageSize)
	excess = used - (f.maxBytes - free)

	for _, keptSteps := range [...]int64{protectedSteps, 1} {
		for _, s := range Steps {
			if excess <= 0 {
				return 0, nil
			}

			upTo := floor(at, s.Seconds) - keptSteps*s.Seconds
			freed, err := dropOldest(tx, s.Seconds, upTo, &excess, &deletionsLeft)
			if err != nil {
				return 0, err
			}
			dropped += freed
			excess -= freed
		}
	}

	if dropped == 0 {
		return 0, nil
	}
	return excess, nil
}

// dropOldest deletes a step's points, oldest first, up to and including those that start at the time "last". If
// enough is not nil, it stops at the first time boundary after freeing *enough bytes. Each deletion decrements
// *deletionsLeft, and dropOldest also stops when that reaches zero.
func dropOldest(tx *bbolt.Tx, step, last int64, enough *int64, deletionsLeft *int) (freed int64, err error) {
	b := tx.Bucket(bucketName(step))
	var keys [][]byte // deleting while iterating would skip keys
	var previous int64 = -1
	c := b.Cursor()
	for k, v := c.First(); k != nil && *deletionsLeft > 0; k, v = c.Next() {
		at := timeOf(k)
		freedEnough := enough != nil && freed >= *enough
		if at > last || (freedEnough && at != previous) {
			break
		}

		previous = at
		keys = append(keys, bytes.Clone(k))
		freed += int64(len(k)+len(v)) + pointOverhead
		*deletionsLeft--
	}

	for _, k := range keys {
		if err := b.Delete(k); err != nil {
			return 0, err
		}
	}
	return freed, nil
}

// pointKey returns the key of a series' point at a time in Unix seconds.
func pointKey(at int64, series string) []byte {
	return append(binary.BigEndian.AppendUint32(nil, uint32(at/minute)), series...)
}

// timeOf returns a key's time in Unix seconds.
func timeOf(key []byte) int64 {
	if len(key) < 4 {
		return 0
	}
	return int64(binary.BigEndian.Uint32(key)) * minute
}

// begin starts a read transaction, which the caller must roll back.
func (f *file) begin() (tx *bbolt.Tx, err error) {
	err = guarded(func() error {
		tx, err = f.db.Begin(false)
		return err
	})
	return tx, err
}

// read collects the points in tx that match a query.
func read(tx *bbolt.Tx, result *accumulator) error {
	return guarded(func() error {
		err := scan(tx.Bucket(bucketName(result.query.Step)).Cursor(), result)
		if err == nil {
			err = scan(tx.Bucket(openBucketName(result.query.Step)).Cursor(), result)
		}
		return err
	})
}

func scan(c *bbolt.Cursor, result *accumulator) error {
	q := result.query
	for at := q.From; at < q.To; {
		prefix := pointKey(at, seriesKey(q.API, ""))
		k, v := c.Seek(append(bytes.Clone(prefix), q.Endpoint...))
		for ; bytes.HasPrefix(k, prefix); k, v = c.Next() {
			endpoint := string(k[len(prefix):])
			if q.Endpoint != "" && endpoint != q.Endpoint {
				break
			}

			counts, err := decodeCounts(v)
			if err != nil {
				return fmt.Errorf("%w: %w", errDamaged, err)
			}
			if err := result.add(at, endpoint, &counts); err != nil {
				return err
			}
		}

		if k == nil {
			return nil
		}
		at = max(at+q.Step, timeOf(k)) // skip over times that have no points
	}
	return nil
}

// seriesKey builds a series key, and splitKey takes it apart.
func seriesKey(api, endpoint string) string { return api + "\x00" + endpoint }

func splitKey(key string) (api, endpoint string) {
	api, endpoint, _ = strings.Cut(key, "\x00")
	return api, endpoint
}

// batch contains one minute's counts, by series key.
type batch struct {
	number uint64
	at     int64
	counts map[string]*reqstats.Counts
}
