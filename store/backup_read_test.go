package store

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"io"
	"runtime"
	"testing"
)

// TestLargeBackupAllocations checks that usage records neither count toward a backup's limit nor stay in memory.
func TestLargeBackupAllocations(t *testing.T) {
	r := newReplicas(t)
	r.must(Command{Kind: KindInit, ClusterID: "c1"})
	parts := bytes.SplitAfterN(r.backup(), []byte("\n"), 3)
	size := int64(MaxStateBytes + usageFrameBytes)
	if testing.Short() {
		size = 128 << 20
	}

	in, pipe := io.Pipe()
	defer in.Close()
	go func() {
		defer pipe.Close()
		sum := sha256.New()
		out := io.MultiWriter(pipe, sum)
		out.Write(bytes.Join(parts[:2], nil))

		frames := &usageFrames{to: out, cluster: "c1"}
		records := make([]byte, usageFrameBytes)
		for range size / usageFrameBytes {
			frames.Write(records)
		}
		out.Write(parts[2][:len(parts[2])-sha256.Size])
		pipe.Write(sum.Sum(nil))
	}()

	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	backup, err := ReceiveBackup(in, BackupOptions{})
	runtime.ReadMemStats(&after)
	if err != nil || backup.usage[0] != (clusterUsage{"c1", size}) {
		t.Fatalf("%+v, %v", backup, err)
	}
	if allocated := int64(after.TotalAlloc - before.TotalAlloc); allocated > size/4 {
		t.Errorf("allocated %d bytes for %d bytes of records", allocated, size)
	}
}

// TestEndlessBackup checks that reading stops once the state is larger than the header says.
func TestEndlessBackup(t *testing.T) {
	t.Parallel()
	r := newReplicas(t)
	r.must(Command{Kind: KindInit, ClusterID: "c1"})
	in := bytes.NewReader(append(r.backup(), make([]byte, 1<<20)...))
	if _, err := ReceiveBackup(in, BackupOptions{}); !errors.Is(err, ErrDamaged) || in.Len() == 0 {
		t.Errorf("%v, with %d bytes left", err, in.Len())
	}
}
