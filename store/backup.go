package store

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"time"

	"github.com/klauspost/compress/zstd"

	"github.com/tollgate/tollgate/store/errclass"
	"github.com/tollgate/tollgate/store/usage"
	"github.com/tollgate/tollgate/store/wire"
)

// A backup file has this layout:
//
//	tollgate backup\n
//	a line of JSON: BackupInfo
//	the usage records, in skippable zstd frames (see usageMagic)
//	the state, as in a snapshot, compressed (zstd)
//	32 bytes: SHA-256 of everything above

const (
	backupMagic = "tollgate backup\n"
	// backupFormat is the version of the file format.
	backupFormat = 1
	// MaxStateBytes limits the size of a backup's state, both compressed and uncompressed. Usage records don't count.
	MaxStateBytes = 2 << 30
	// maxBackupInfo limits the size of the JSON header.
	maxBackupInfo = 64 << 10
)

// BackupInfo is a backup's header.
type BackupInfo struct {
	Format int `json:"format"`
	// Version is the release that wrote the backup, and Level is the feature level of its state.
	Version string       `json:"version"`
	Level   FeatureLevel `json:"rules"`
	// ClusterID and Index identify the source cluster and the last log entry included.
	ClusterID string    `json:"clusterId"`
	Index     uint64    `json:"index"`
	CreatedAt time.Time `json:"createdAt"`
	// Digest is the state's SHA-256 hash, as in a checkpoint, and Size is its length in bytes.
	Digest string `json:"digest"`
	Size   int64  `json:"size"`
	// APIs is the number of APIs.
	APIs int `json:"domains"`
}

var errStateTooLarge = errclass.Conflict.New(
	"the cluster's APIs, consumers and counters exceed 2 GiB, so a backup could not be restored: delete unused ones first")

// ErrUsageIncomplete means that a backup from this node would omit usage records.
var ErrUsageIncomplete = errors.New("this node doesn't have all usage records yet, so the backup would be incomplete: " +
	"retry later or use another node. If this persists, check the node's log, and start or remove any member that is down")

// Backup writes a backup of the current state without blocking updates.
func (s *Store) Backup(w io.Writer, version string, now time.Time) (BackupInfo, error) {
	snapshot, err := s.machine.snapshot()
	if err != nil {
		return BackupInfo{}, err
	}
	if records := s.machine.usage; records != nil && !records.Complete() {
		return BackupInfo{}, ErrUsageIncomplete
	}

	digest := sha256.New()
	size, _ := snapshot.WriteTo(digest) // writing to a hash never fails
	if size > MaxStateBytes {
		return BackupInfo{}, errStateTooLarge
	}

	info := BackupInfo{
		Format:    backupFormat,
		Version:   version,
		Level:     snapshot.level,
		ClusterID: snapshot.clusterID,
		Index:     snapshot.applied,
		CreatedAt: now.UTC().Truncate(time.Second),
		Digest:    hex.EncodeToString(digest.Sum(nil)),
		Size:      size,
		APIs:      len(snapshot.catalog.Summaries()),
	}
	header, err := json.Marshal(info)
	if err != nil {
		return info, err
	}

	sum := sha256.New()
	out := io.MultiWriter(w, sum)
	if _, err := fmt.Fprintf(out, "%s%s\n", backupMagic, header); err != nil {
		return info, err
	}
	if err := s.backupUsage(out, snapshot.clusterID, snapshot.applied); err != nil {
		return info, err
	}

	z, err := zstd.NewWriter(out, zstd.WithEncoderConcurrency(1))
	if err != nil {
		return info, err
	}
	if _, err := snapshot.WriteTo(z); err != nil {
		_ = z.Close()
		return info, err
	}
	if err := z.Close(); err != nil {
		return info, err
	}

	_, err = w.Write(sum.Sum(nil))
	return info, err
}

// unpackState decompresses a backup's state.
func unpackState(packed []byte) ([]byte, error) {
	z, err := zstd.NewReader(bytes.NewReader(packed), zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxMemory(MaxStateBytes))
	if err != nil {
		return nil, err
	}
	defer z.Close()

	state, err := io.ReadAll(io.LimitReader(z, MaxStateBytes+1))
	if err == nil && len(state) > MaxStateBytes {
		err = errors.New("the state is too large")
	}
	return state, err
}

// RestorePiece is one log entry's worth of a backup's compressed state.
type RestorePiece struct {
	// ID identifies the restore. Total is the size of the compressed state, and Offset is the position of Bytes
	// in it.
	ID            string
	Total, Offset uint64
	Bytes         []byte
}

// Pieces calls the given function for every piece of the backup, in order.
func (r *Restorable) Pieces(id string, each func(RestorePiece) error) error {
	for at := 0; at < len(r.packed); at += pieceBytes {
		p := RestorePiece{
			ID:     id,
			Total:  uint64(len(r.packed)),
			Offset: uint64(at),
			Bytes:  r.packed[at:min(at+pieceBytes, len(r.packed))],
		}
		if err := each(p); err != nil {
			return err
		}
	}
	return nil
}

// ErrNoRestore means that a restore timed out or was superseded by another one.
var ErrNoRestore = errclass.Conflict.New("the restore was abandoned because it timed out or another one started")

// restoreTime is how long an abandoned restore is kept, in milliseconds of cluster time.
const restoreTime = 10 * 60 * 1000

// restoring is a partially received backup. Its bytes are append-only, so snapshots can share them.
type restoring struct {
	id    string
	total uint64
	at    int64 // cluster time of the latest piece, in ms
	bytes []byte
}

// addRestore appends a piece. Duplicates are ignored, so pieces can be resent safely.
func (s *state) addRestore(p RestorePiece) error {
	r := s.restoring
	if p.Offset == 0 && (r == nil || r.id != p.ID) {
		r = &restoring{id: p.ID, total: p.Total}
	}

	switch {
	case r == nil, r.id != p.ID, r.total != p.Total, p.Offset > uint64(len(r.bytes)):
		return ErrNoRestore
	case p.Offset < uint64(len(r.bytes)):
		return nil
	}

	// Allocate a new value, because a snapshot may refer to the old one.
	s.restoring = &restoring{r.id, r.total, s.quota.Now(), append(r.bytes, p.Bytes...)}
	return nil
}

// restore replaces the APIs, quotas and consumers with those in the received backup. It keeps the membership,
// cluster ID, feature level and audit log. It also keeps existing sealed values, which may be newer than the
// backup's, and the secrets that the backup lacks.
func (s *state) restore(id string) error {
	r := s.restoring
	if r == nil || r.id != id || uint64(len(r.bytes)) != r.total {
		return ErrNoRestore
	}
	s.restoring = nil

	raw, err := unpackState(r.bytes)
	if err != nil {
		return ErrDamaged
	}
	backup, err := decodeState(raw)
	if err != nil {
		return ErrDamaged
	}

	s.catalog.Replace(backup.catalog)
	s.quota.Replace(backup.quota, backup.clusterID == s.clusterID)
	s.slots.Replace(backup.slots, s.clusterID)
	s.sealed.add(backup.sealed)
	s.secrets = s.secrets.restored(backup.secrets)
	return nil
}

// dropRestore discards an abandoned restore.
func (s *state) dropRestore() {
	if s.restoring != nil && s.quota.Now()-s.restoring.at > restoreTime {
		s.restoring = nil
	}
}

// WriteTo implements io.WriterTo. A nil receiver writes nothing.
//
//	id:s total:u at:u bytes:s
func (r *restoring) WriteTo(w io.Writer) (int64, error) {
	if r == nil {
		return 0, nil
	}

	b := wire.AppendUints(wire.AppendString(nil, r.id), r.total, uint64(r.at), uint64(len(r.bytes)))
	n, err := w.Write(b)
	if err != nil {
		return int64(n), err
	}

	m, err := w.Write(r.bytes)
	return int64(n + m), err
}

func decodeRestoring(b []byte) (*restoring, error) {
	if len(b) == 0 {
		return nil, nil
	}

	r := wire.NewReader(b)
	got := &restoring{
		id:    r.String("restore", 0, maxAddressBytes),
		total: r.Uint("total", 1, MaxStateBytes),
		at:    int64(r.Uint("at", 0, math.MaxInt64)),
	}
	got.bytes = bytes.Clone(r.Bytes("bytes", 0, int(got.total)))
	if err := r.Done(); err != nil {
		return nil, fmt.Errorf("restore: %w", err)
	}
	return got, nil
}

// A backup stores its usage records before the state, in skippable zstd frames:
//
//	magic:4 bytes size:4 bytes cluster:s bytes
//
// Concatenating one cluster's frames yields the output of usage.Files.Export. A restore imports the records
// directly rather than through the log.
const (
	usageMagic       = 0x184D2A57
	usageHeaderBytes = 8
	usageFrameBytes  = 1 << 20
)

// usageFrames is a writer that wraps its output in skippable zstd frames.
type usageFrames struct {
	to      io.Writer
	cluster string
	buf     []byte
}

// Write implements io.Writer.
func (f *usageFrames) Write(p []byte) (int, error) {
	f.buf = append(f.buf, p...)
	if len(f.buf) < usageFrameBytes {
		return len(p), nil
	}
	return len(p), f.flush()
}

func (f *usageFrames) flush() error {
	name := wire.AppendString(nil, f.cluster)
	heading := binary.LittleEndian.AppendUint32(nil, usageMagic)
	heading = binary.LittleEndian.AppendUint32(heading, uint32(len(name)+len(f.buf)))

	for _, b := range [][]byte{heading, name, f.buf} {
		if _, err := f.to.Write(b); err != nil {
			return err
		}
	}
	f.buf = f.buf[:0]
	return nil
}

// backupUsage writes this cluster's usage records up to the given log index, followed by the archived records
// of other clusters.
func (s *Store) backupUsage(w io.Writer, clusterID string, applied uint64) error {
	records := s.machine.usage
	if records == nil {
		return nil
	}

	write := func(cluster string, export func(io.Writer) error) error {
		f := &usageFrames{to: w, cluster: cluster}
		return errors.Join(export(f), f.flush())
	}

	err := write(clusterID, func(w io.Writer) error { return records.Export(w, usage.Span{To: applied}) })
	for _, a := range records.Archives() {
		if err == nil {
			err = write(a.Cluster, func(w io.Writer) error { return records.ExportArchive(w, a.Cluster) })
		}
	}
	return err
}
