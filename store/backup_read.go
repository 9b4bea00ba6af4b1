package store

import (
	"bufio"
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"hash"
	"io"

	"github.com/klauspost/compress/zstd"

	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/errclass"
	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/usage"
	"github.com/tollgate/tollgate/store/wire"
)

const (
	// maxBackupClusters limits the number of clusters whose usage records a backup contains.
	maxBackupClusters = 10_000
	// maxBackupWindow limits the decompressor's memory. Backups are written with a window of 8 MiB.
	maxBackupWindow = 32 << 20
)

// ErrDamaged means that a backup is corrupt or truncated. Nothing from it has been restored.
var ErrDamaged = errclass.Conflict.New("the backup is damaged or truncated, so nothing was restored")

// Restorable is a backup that has been read and verified.
type Restorable struct {
	Info BackupInfo
	// packed is the compressed state.
	packed    []byte
	catalog   *catalog.State
	overrides map[string][]quota.Override // by owner
	secrets   Secrets

	// spool holds the usage records, and the usage field divides them by cluster.
	spool *usage.Spool
	usage []clusterUsage
}

// clusterUsage is the size of one cluster's usage records in a backup.
type clusterUsage struct {
	cluster string
	bytes   int64
}

// BackupOptions configures ReceiveBackup.
type BackupOptions struct {
	// Spool receives the usage records, and must stay open until RestoreUsage returns. Without it, they are discarded.
	Spool *usage.Spool
	// Reserve, if set, is called before memory is allocated for the state, and can prevent that by returning an error.
	Reserve func(bytes int64) error
}

// ReadBackup verifies a backup that is already in memory, and discards its usage records.
func ReadBackup(raw []byte) (*Restorable, error) {
	return ReceiveBackup(bytes.NewReader(raw), BackupOptions{})
}

// ReceiveBackup reads and verifies an entire backup. Its memory use doesn't depend on the usage records.
func ReceiveBackup(from io.Reader, opts BackupOptions) (*Restorable, error) {
	r := &backupReader{
		Restorable: &Restorable{spool: opts.Spool},
		in:         bufio.NewReaderSize(from, maxBackupInfo+1),
		sum:        sha256.New(),
		reserve:    opts.Reserve,
	}
	if r.reserve == nil {
		r.reserve = func(int64) error { return nil }
	}

	for _, step := range []func() error{r.readHeader, r.readUsage, r.readState, r.decode} {
		if err := step(); errors.Is(err, io.EOF) {
			return nil, ErrDamaged
		} else if err != nil {
			return nil, err
		}
	}
	return r.Restorable, nil
}

// backupReader fills in a Restorable. Its methods return io.EOF if the backup ends early.
type backupReader struct {
	*Restorable
	in *bufio.Reader
	// sum covers everything that has been read.
	sum     hash.Hash
	reserve func(bytes int64) error
}

func (r *backupReader) copyTo(w io.Writer, n int64) error {
	_, err := io.CopyN(w, io.TeeReader(r.in, r.sum), n)
	return err
}

func (r *backupReader) readHeader() error {
	var magic bytes.Buffer
	if err := r.copyTo(&magic, int64(len(backupMagic))); err != nil && err != io.EOF {
		return err
	}
	if magic.String() != backupMagic {
		return errors.New("not a Tollgate backup")
	}

	line, err := r.in.ReadSlice('\n')
	if err != nil && err != bufio.ErrBufferFull {
		return err
	}
	if err != nil || json.Unmarshal(line, &r.Info) != nil {
		return ErrDamaged
	}
	r.sum.Write(line)

	switch {
	case r.Info.Format != backupFormat:
		return fmt.Errorf("the backup has format %d, written by Tollgate %s, but this release reads format %d",
			r.Info.Format, r.Info.Version, backupFormat)
	case !KnownLevels().Has(r.Info.Level):
		return fmt.Errorf("the backup was written by Tollgate %s at feature level %d, but this release supports %v; "+
			"restore it with that release", r.Info.Version, r.Info.Level, KnownLevels())
	case r.Info.Size < 0 || r.Info.Size > MaxStateBytes:
		return ErrDamaged
	}
	return nil
}

// readUsage copies the usage records to the spool.
func (r *backupReader) readUsage() error {
	out := bufio.NewWriter(io.Discard)
	if r.spool != nil {
		const bufferBytes = 4 << 20 // the spool syncs every write
		if err := r.reserve(bufferBytes); err != nil {
			return err
		}
		out = bufio.NewWriterSize(r.spool, bufferBytes)
	}

	for {
		next, err := r.in.Peek(usageHeaderBytes)
		if err != nil {
			return err
		}
		if binary.LittleEndian.Uint32(next) != usageMagic {
			return out.Flush()
		}
		if err := r.readUsageFrame(out, int64(binary.LittleEndian.Uint32(next[4:]))); err != nil {
			return err
		}
	}
}

func (r *backupReader) readUsageFrame(out io.Writer, size int64) error {
	start, err := r.in.Peek(usageHeaderBytes + int(min(size, binary.MaxVarintLen64+maxAddressBytes)))
	if err != nil {
		return err
	}
	fields := wire.NewReader(start[usageHeaderBytes:])
	cluster := fields.String("cluster", 0, maxAddressBytes)
	prefix := int64(len(start) - len(fields.Rest()))
	if fields.Err() != nil || len(r.usage) > maxBackupClusters {
		return ErrDamaged
	}

	records := usageHeaderBytes + size - prefix
	if n := len(r.usage); n == 0 || r.usage[n-1].cluster != cluster {
		r.usage = append(r.usage, clusterUsage{cluster: cluster})
	}
	r.usage[len(r.usage)-1].bytes += records

	if err := r.copyTo(io.Discard, prefix); err != nil {
		return err
	}
	return r.copyTo(out, records)
}

// readState reads the compressed state, and verifies the checksum that follows it.
func (r *backupReader) readState() error {
	const stepBytes = 64 << 10
	limit := r.Info.Size + r.Info.Size/256 + stepBytes // incompressible data grows slightly

	var rest bytes.Buffer
	for {
		if err := r.reserve(2 * stepBytes); err != nil { // the buffer grows by doubling
			return err
		}
		if _, err := io.CopyN(&rest, r.in, stepBytes); err == io.EOF {
			break
		} else if err != nil {
			return err
		}
		if int64(rest.Len()) > limit {
			return ErrDamaged
		}
	}

	r.packed = rest.Next(max(rest.Len()-sha256.Size, 0))
	r.sum.Write(r.packed)
	if !bytes.Equal(r.sum.Sum(nil), rest.Bytes()) {
		return ErrDamaged
	}
	return nil
}

// decode verifies the state against the header, and keeps the parts that a restore's preview needs.
func (r *backupReader) decode() error {
	// This is a lower bound, because a restore that could succeed must not be rejected.
	if err := r.reserve(2 * r.Info.Size); err != nil {
		return err
	}
	z, err := zstd.NewReader(bytes.NewReader(r.packed), zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxWindow(maxBackupWindow))
	if err != nil {
		return err
	}
	defer z.Close()

	raw := make([]byte, r.Info.Size)
	if _, err := io.ReadFull(z, raw); err != nil {
		return ErrDamaged
	}
	if _, err := io.CopyN(io.Discard, z, 1); err != io.EOF {
		return ErrDamaged
	}
	if sum := sha256.Sum256(raw); hex.EncodeToString(sum[:]) != r.Info.Digest {
		return ErrDamaged
	}

	decoded, err := decodeState(raw)
	if err != nil {
		return fmt.Errorf("%w: %w", ErrDamaged, err)
	}
	r.catalog = decoded.catalog
	r.secrets = decoded.secrets
	r.overrides = map[string][]quota.Override{}
	for _, owner := range decoded.quota.Owners() {
		if owner != quota.Budgets {
			r.overrides[owner] = decoded.quota.Overrides(owner)
		}
	}
	return nil
}

// Catalog returns the backup's APIs, products and consumers, which are read-only.
func (r *Restorable) Catalog() *catalog.State { return r.catalog }

// Overrides returns the individual limits that an API or product has in the backup.
func (r *Restorable) Overrides(owner string) []quota.Override { return r.overrides[owner] }

// RestoreUsage imports a backup's usage records into this node, and the other nodes then copy them from here.
// Existing records are skipped. It can be called only once per Restorable, which must have a spool.
func (s *Store) RestoreUsage(b *Restorable) error {
	for _, part := range b.usage {
		records := io.LimitReader(b.spool, part.bytes)
		var err error
		if part.cluster == s.ClusterID() {
			_, err = s.machine.usage.Import(records)
		} else {
			err = s.machine.usage.ImportArchive(part.cluster, records)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
