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
	"log/slog"
	"math"
	"path/filepath"
	"time"

	"github.com/klauspost/compress/zstd"

	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/log"
	"github.com/tollgate/tollgate/store/usage"
	"github.com/tollgate/tollgate/store/wire"
)

// A backup is the replicated state in a file:
//
//	tollgate backup\n
//	a line of JSON: BackupInfo
//	the usage records, in skippable frames of zstd: see backup.go
//	the state, as in a snapshot, compressed (zstd)
//	32 bytes: SHA-256 of all that stands before

const (
	backupMagic = "tollgate backup\n"
	// backupFormat is the version of the file.
	backupFormat = 1
	// MaxBackupBytes bounds a backup, as a file and uncompressed.
	MaxBackupBytes = 2 << 30
	// maxBackupInfo bounds its line of JSON.
	maxBackupInfo = 64 << 10
)

// BackupInfo says what a backup is of.
type BackupInfo struct {
	Format int `json:"format"`
	// Version is the release that wrote it, Rules those of its state.
	Version string       `json:"version"`
	Level   FeatureLevel `json:"rules"`
	// ClusterID and Index say of which cluster it is, and up to which entry.
	ClusterID string    `json:"clusterId"`
	Index     uint64    `json:"index"`
	CreatedAt time.Time `json:"createdAt"`
	// Digest is the SHA-256 of the state, as replicas compare it, and Size its bytes.
	Digest string `json:"digest"`
	Size   int64  `json:"size"`
	// Domains is how many there are.
	Domains int `json:"domains"`
}

// Backup writes the state as it is now. It holds nobody up.
func (s *Store) Backup(w io.Writer, version string, now time.Time) (BackupInfo, error) {
	shot, err := s.machine.snapshot()
	if err != nil {
		return BackupInfo{}, err
	}
	digest := sha256.New()
	size, _ := shot.WriteTo(digest) // a hash refuses nothing
	info := BackupInfo{
		Format: backupFormat, Version: version, Level: shot.level, ClusterID: shot.clusterID, Index: shot.applied,
		CreatedAt: now.UTC().Truncate(time.Second), Digest: hex.EncodeToString(digest.Sum(nil)), Size: size, Domains: len(shot.catalog.Summaries()),
	}
	line, err := json.Marshal(info)
	if err != nil {
		return info, err
	}
	sum := sha256.New()
	all := io.MultiWriter(w, sum)
	if _, err := fmt.Fprintf(all, "%s%s\n", backupMagic, line); err != nil {
		return info, err
	}
	if err := s.backupUsage(all, shot.clusterID, shot.applied); err != nil {
		return info, err
	}
	z, err := zstd.NewWriter(all, zstd.WithEncoderConcurrency(1))
	if err != nil {
		return info, err
	}
	if _, err := shot.WriteTo(z); err != nil {
		_ = z.Close()
		return info, err
	}
	if err := z.Close(); err != nil {
		return info, err
	}
	_, err = w.Write(sum.Sum(nil))
	return info, err
}

// ErrDamaged: a backup is not as it was written. None of it is used.
var ErrDamaged = errors.New("the backup is damaged or cut off, and none of it is used")

// Restorable is a backup that was read and found whole.
type Restorable struct {
	Info BackupInfo
	// packed is the compressed state. usage has the usage records.
	packed  []byte
	usage   []clusterUsage
	catalog *catalog.State
}

// ReadBackup checks a backup from end to end. It keeps raw.
func ReadBackup(raw []byte) (*Restorable, error) {
	rest, ok := bytes.CutPrefix(raw, []byte(backupMagic))
	if !ok {
		return nil, errors.New("this is no backup of Tollgate")
	}
	line, rest, ok := bytes.Cut(rest, []byte("\n"))
	if !ok || len(line) > maxBackupInfo {
		return nil, ErrDamaged
	}
	r := &Restorable{}
	err := json.Unmarshal(line, &r.Info)
	if err != nil {
		return nil, ErrDamaged
	}
	if r.Info.Format != backupFormat {
		return nil, fmt.Errorf("the backup has the format %d, written by Tollgate %s: this release reads format %d", r.Info.Format, r.Info.Version, backupFormat)
	}
	if !KnownLevels().Has(r.Info.Level) {
		return nil, fmt.Errorf("the backup was written by Tollgate %s and has rules %d: this release knows %v; restore it with that release", r.Info.Version, r.Info.Level, KnownLevels())
	}
	if len(rest) < sha256.Size {
		return nil, ErrDamaged
	}
	end := len(raw) - sha256.Size
	if sum := sha256.Sum256(raw[:end]); !bytes.Equal(sum[:], raw[end:]) {
		return nil, ErrDamaged
	}
	if r.usage, r.packed, err = splitUsage(rest[:len(rest)-sha256.Size]); err != nil {
		return nil, ErrDamaged
	}
	state, err := unpackState(r.packed)
	if err != nil || int64(len(state)) != r.Info.Size {
		return nil, ErrDamaged
	}
	if sum := sha256.Sum256(state); hex.EncodeToString(sum[:]) != r.Info.Digest {
		return nil, ErrDamaged
	}
	decoded, err := decodeState(state)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrDamaged, err)
	}
	r.catalog = decoded.catalog
	return r, nil
}

// unpackState is a state of a backup before it was compressed.
func unpackState(packed []byte) ([]byte, error) {
	z, err := zstd.NewReader(bytes.NewReader(packed), zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxMemory(MaxBackupBytes))
	if err != nil {
		return nil, err
	}
	defer z.Close()
	state, err := io.ReadAll(io.LimitReader(z, MaxBackupBytes+1))
	if err == nil && len(state) > MaxBackupBytes {
		err = errors.New("the state is too large")
	}
	return state, err
}

// RestorePiece is a part of a backup's compressed state on its way into the log.
type RestorePiece struct {
	// ID names the restore; Total is the size of the whole, Offset the place of Bytes.
	ID            string
	Total, Offset uint64
	Bytes         []byte
}

// Pieces are the parts of a restore, the first first.
func (r *Restorable) Pieces(id string, each func(RestorePiece) error) error {
	for at := 0; at < len(r.packed); at += pieceBytes {
		p := RestorePiece{ID: id, Total: uint64(len(r.packed)), Offset: uint64(at), Bytes: r.packed[at:min(at+pieceBytes, len(r.packed))]}
		if err := each(p); err != nil {
			return err
		}
	}
	return nil
}

// ErrNoRestore: another restore began meanwhile, or this one took too long.
var ErrNoRestore = errors.New("the restore was given up: another one has begun, or it took too long")

// restoreTime is for how long, by cluster time in ms, a restore that nobody goes on with
// is kept.
const restoreTime = 10 * 60 * 1000

// restoring is a backup that has come in part. Its bytes are only ever appended to, so
// that snapshots may share them.
type restoring struct {
	id    string
	total uint64
	at    int64 // cluster time of the newest piece, ms
	bytes []byte
}

// addRestore takes a piece in. One that has come before changes nothing, so that it may
// be sent again.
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
	// A new value: a snapshot may have the old one.
	s.restoring = &restoring{r.id, r.total, s.quota.Now(), append(r.bytes, p.Bytes...)}
	return nil
}

// restore puts what has come in the place of domains, quotas and consumers. Who is a
// member, the cluster's ID, the rules and the audit stay, and so do sealed values, which
// may be newer than those of the backup.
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
	from, err := decodeState(raw)
	if err != nil {
		return ErrDamaged
	}
	s.catalog.Replace(from.catalog)
	s.quota.Replace(from.quota, from.clusterID == s.clusterID)
	s.slots.Replace(from.slots, s.clusterID)
	s.sealed.add(from.sealed)
	return nil
}

// dropRestore drops a restore that nobody goes on with.
func (s *state) dropRestore() {
	if s.restoring != nil && s.quota.Now()-s.restoring.at > restoreTime {
		s.restoring = nil
	}
}

// WriteTo implements io.WriterTo; it writes nothing of nil:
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
	got := &restoring{id: r.String("restore", 0, maxAddressBytes), total: r.Uint("total", 1, MaxBackupBytes), at: int64(r.Uint("at", 0, math.MaxInt64))}
	got.bytes = bytes.Clone(r.Bytes("bytes", 0, int(got.total)))
	if err := r.Done(); err != nil {
		return nil, fmt.Errorf("a restore: %w", err)
	}
	return got, nil
}

// The usage records of a backup stand before the state, in skippable frames of zstd:
//
//	magic:4 bytes size:4 bytes cluster:s bytes
//
// The bytes of one cluster, joined, are what usage.Files.Export has written. They do not go through the log
// when the backup is restored.

const (
	usageMagic      = 0x184D2A57
	usageFrameBytes = 1 << 20
)

// clusterUsage is the usage records of one cluster in a backup.
type clusterUsage struct {
	cluster string
	parts   []io.Reader
}

// usageFrames writes what it gets in frames.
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

// backupUsage writes the usage records up to an entry of the log, and those of other clusters.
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

// splitUsage returns the usage records in front of the compressed state.
func splitUsage(b []byte) (list []clusterUsage, state []byte, err error) {
	for len(b) >= 8 && binary.LittleEndian.Uint32(b) == usageMagic {
		size := uint64(binary.LittleEndian.Uint32(b[4:]))
		if b = b[8:]; size > uint64(len(b)) {
			return nil, nil, ErrDamaged
		}
		r := wire.NewReader(b[:size])
		cluster, part := r.String("cluster", 0, maxAddressBytes), r.Rest()
		if r.Err() != nil {
			return nil, nil, ErrDamaged
		}
		if n := len(list); n == 0 || list[n-1].cluster != cluster {
			list = append(list, clusterUsage{cluster: cluster})
		}
		last := &list[len(list)-1]
		last.parts = append(last.parts, bytes.NewReader(part))
		b = b[size:]
	}
	return list, b, nil
}

// RestoreUsage adds the usage records of a backup to those of this node, from which the other nodes copy
// them. Records that are here already change nothing. It may be called once.
func (s *Store) RestoreUsage(b *Restorable) error {
	for _, one := range b.usage {
		all, err := io.MultiReader(one.parts...), error(nil)
		if one.cluster == s.ClusterID() {
			_, err = s.machine.usage.Import(all)
		} else {
			err = s.machine.usage.ImportArchive(one.cluster, all)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// Recovery is what Recover has found and made.
type Recovery struct {
	log.Recovered
	ClusterID string
	// Generation is the one that begins, from 2.
	Generation uint64
	Domains    int
}

// Recoverable is what there is to be recovered.
type Recoverable struct {
	log.Recovered
	// Identity is the node's, to others of its cluster.
	Identity string
}

// Recover makes a cluster in which one node, which does not run, votes alone: for when the
// majority is gone for good. Everything in its log counts from then on, and what only
// others had is lost. It begins a new generation of the cluster, to which nodes of former
// ones are foreign. confirm is called before anything is changed, and may call it off. It
// gives the members that stay beside this node: without a vote, until they join anew. id
// is as in log.Recover.
func Recover(dir, id string, logger *slog.Logger, confirm func(Recoverable) ([]Server, error)) (r Recovery, err error) {
	var stopped error
	stays := map[string]bool{}
	records, err := usage.Open(filepath.Join(dir, usageDir), logger) // entries may be applied here for the first time
	if err != nil {
		return r, err
	}
	defer func() { err = errors.Join(err, records.Close()) }()
	m := newMachine(func(string, uint64) {}, func(err error) { stopped = err })
	m.usage = records
	finish := func() {
		m.mu.Lock()
		defer m.mu.Unlock()
		s := &m.state
		s.level = max(s.level, Level3) // which have generations
		s.quota.Upgrade(s.level.quotas())
		s.generation = max(s.generation, 1) + 1
		for id := range s.members {
			if !stays[id] {
				delete(s.members, id)
				s.quota.Forget(id)
				s.slots.Forget(id)
			}
		}
		s.quota.SetMembers(len(s.members))
		s.quota.LoseUnits(time.Now().UnixMilli())
		r.ClusterID, r.Generation, r.Domains = s.clusterID, s.generation, len(s.catalog.Summaries())
	}
	r.Recovered, err = log.Recover(dir, id, m, logger, func(found log.Recovered) ([]Server, error) {
		r.Recovered = found
		id, err := found.Stable(keyClusterID)
		if err != nil {
			return nil, err
		}
		generation, err := readGeneration(&found)
		if err != nil {
			return nil, err
		}
		others, err := confirm(Recoverable{found, identityOf(string(id), generation)})
		stays[found.ID] = true
		for _, o := range others {
			stays[o.ID] = true
		}
		return others, err
	}, finish)
	if stopped != nil {
		err = stopped
	}
	return r, err
}
