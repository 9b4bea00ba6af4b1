package log

import (
	"bytes"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	wal "github.com/hashicorp/raft-wal"
	walfs "github.com/hashicorp/raft-wal/fs"
	"github.com/hashicorp/raft-wal/metadb"
	"github.com/hashicorp/raft-wal/segment"
	"github.com/hashicorp/raft-wal/types"
)

// A WAL segment consists of a header and frames, which are padded to multiples of 8 bytes. Each write is a batch of
// frames that ends in a commit frame, which has the batch's checksum instead of a length. An index frame seals the
// segment.
//
//	frame  type:1 reserved:3 length:4 payload
const (
	segmentHeaderBytes = 32
	frameHeaderBytes   = 8
)

// verifyWAL checks the metadata and every batch of the WAL in dir. It returns nil if the WAL has no segments yet.
//
// The library verifies only the last batch. It also takes the first invalid frame for the end of the log, and deletes
// any segment that the metadata doesn't list.
func verifyWAL(dir string) (*walTail, error) {
	if _, err := os.Stat(dir); errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	metaPath := filepath.Join(dir, walMeta)
	if err := verifyBolt(metaPath, metadb.StableBucket, metadb.MetaBucket); err != nil {
		return nil, openError(dir, err)
	}

	var meta metadb.BoltMetaDB
	defer meta.Close()
	tail := &walTail{dir: dir}
	err := catchPanic(func() (err error) {
		tail.state, err = meta.Load(dir)
		return err
	})
	if err != nil {
		return nil, blame(metaPath, err)
	}

	files, err := segment.NewFiler(dir, walfs.New()).List()
	if err != nil {
		return nil, openError(dir, err)
	}
	if len(files) == 0 && len(tail.state.Segments) == 0 {
		return nil, nil
	}
	if !listsSegments(tail.state, files) {
		return nil, damaged(metaPath, "its list of segments is invalid")
	}

	for _, info := range tail.state.Segments {
		if tail.segmentScan, err = verifySegment(dir, info); err != nil {
			return nil, err
		}
	}
	return tail, nil
}

// listsSegments reports whether the metadata is consistent in itself and with the files, which map IDs to base indexes.
func listsSegments(state types.PersistentState, files map[uint64]uint64) bool {
	for id := range files {
		if id >= state.NextSegmentID {
			return false
		}
	}

	for i, info := range state.Segments {
		base, exists := files[info.ID]
		isTail := i == len(state.Segments)-1
		switch {
		case exists && base != info.BaseIndex,
			info.Codec != wal.CodecBinaryV1,
			info.MinIndex < info.BaseIndex,
			i > 0 && (info.MinIndex != info.BaseIndex || info.BaseIndex != state.Segments[i-1].MaxIndex+1),
			isTail != info.SealTime.IsZero(),
			isTail && (info.ID != state.NextSegmentID-1 || info.MaxIndex != 0):
			return false
		}
	}
	return len(state.Segments) > 0
}

// segmentScan describes the intact batches at the beginning of a segment.
type segmentScan struct {
	// last is the index of their last entry, and end is the offset after them.
	last uint64
	end  int
	// indexStart is the offset of the index, or 0 if they don't seal the segment.
	indexStart uint64
	// torn is the number of bytes after them, not counting the zeros at the end of the file.
	torn int
}

func verifySegment(dir string, info types.SegmentInfo) (segmentScan, error) {
	path := filepath.Join(dir, segment.FileName(info))
	sealed := !info.SealTime.IsZero()
	scan := segmentScan{last: info.BaseIndex - 1}

	data, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) && !sealed { // a segment is listed before it is created
		return scan, nil
	}
	if err != nil {
		return scan, blame(path, err)
	}

	for scan.indexStart == 0 {
		next, ok := scan.withNextBatch(data)
		if !ok {
			break
		}
		scan = next
	}
	if rest := data[scan.end:]; bytes.Count(rest, []byte{0}) < len(rest) {
		scan.torn = len(bytes.TrimRight(rest, "\x00"))
	}

	switch {
	case scan.indexStart == 0 && (sealed || scan.hasLaterBatch(data)):
		return scan, damaged(path, "log entry %d: checksum mismatch in the batch at byte %d", scan.last+1, scan.end)
	case sealed && (scan.indexStart != info.IndexStart || scan.last < info.MaxIndex):
		return scan, damaged(filepath.Join(dir, walMeta), "its description of %s is invalid", path)
	case info.MinIndex > max(scan.last, info.BaseIndex):
		return scan, damaged(path, "it ends before entry %d, where the log begins according to %s", info.MinIndex, walMeta)
	}
	return scan, nil
}

// withNextBatch extends the scan by the batch at its end, and reports whether that batch is intact.
func (s segmentScan) withNextBatch(data []byte) (segmentScan, bool) {
	for at := max(s.end, segmentHeaderBytes); at+frameHeaderBytes <= len(data); {
		value := binary.LittleEndian.Uint32(data[at+4:])
		switch data[at] {
		case segment.FrameEntry:
			s.last++
		case segment.FrameIndex:
			s.indexStart = uint64(at + frameHeaderBytes)
		case segment.FrameCommit:
			intact := at > s.end && value == crc32.Checksum(data[s.end:at], castagnoli)
			s.end = at + frameHeaderBytes
			return s, intact
		default:
			return s, false
		}

		if value > segment.MaxEntrySize {
			break
		}
		at += frameHeaderBytes + (int(value)+7)&^7
	}
	return s, false
}

// hasLaterBatch reports whether an intact batch follows the invalid one, which proves that the invalid one was synced.
func (s segmentScan) hasLaterBatch(data []byte) bool {
	for at := s.end; at < s.end+s.torn; at += frameHeaderBytes {
		if data[at] != segment.FrameCommit {
			continue
		}
		if _, ok := (segmentScan{end: at + frameHeaderBytes}).withNextBatch(data); ok {
			return true
		}
	}
	return false
}

// walTail is the segment to which a WAL appends. A nil *walTail needs no repair.
type walTail struct {
	segmentScan
	dir   string
	state types.PersistentState
}

// interrupted reports whether a crash has left a torn write, or a sealed segment without a successor.
func (t *walTail) interrupted() bool { return t != nil && (t.torn > 0 || t.indexStart > 0) }

// repair erases a torn write, and starts a new segment if this one is sealed. The library does neither, and rejects all
// appends once it has seen an index frame in the tail. The WAL must be closed.
func (t *walTail) repair() error {
	if !t.interrupted() {
		return nil
	}
	var meta metadb.BoltMetaDB
	defer meta.Close()
	if _, err := meta.Load(t.dir); err != nil { // locks the directory
		return err
	}

	info := &t.state.Segments[len(t.state.Segments)-1]
	if t.indexStart == 0 {
		return writeDurably(filepath.Join(t.dir, segment.FileName(*info)), make([]byte, t.torn), int64(t.end))
	}

	info.SealTime = time.Now()
	info.MaxIndex = t.last
	info.IndexStart = t.indexStart
	t.state.Segments = append(t.state.Segments, types.SegmentInfo{
		ID:         t.state.NextSegmentID,
		BaseIndex:  t.last + 1,
		MinIndex:   t.last + 1,
		Codec:      info.Codec,
		CreateTime: info.SealTime,
		SizeLimit:  walSegment,
	})
	t.state.NextSegmentID++
	return meta.CommitState(t.state)
}

// segmentFile returns the segment in dir that holds an entry, or dir itself if there is none.
func segmentFile(dir string, index uint64) string {
	files, _ := os.ReadDir(dir)
	limit := segment.FileName(types.SegmentInfo{BaseIndex: index + 1}) // names sort by base index
	for _, file := range slices.Backward(files) {
		if filepath.Ext(file.Name()) == filepath.Ext(limit) && file.Name() < limit {
			return filepath.Join(dir, file.Name())
		}
	}
	return dir
}
