package usage

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"path/filepath"
)

// DamageError means that the open file is damaged among records that the log can no longer produce.
type DamageError struct {
	File string
	// Intact is the number of bytes before the damage.
	Intact int64
}

func (e *DamageError) Error() string {
	return fmt.Sprintf("%s is damaged after byte %d, and no other member can supply its usage records. To recover, "+
		"create a new cluster and run tollgate restore with your latest backup. To continue without the records "+
		"after the damage instead, keep a copy of the file and run truncate -s %[2]d %[1]s", e.File, e.Intact)
}

// Verify returns a DamageError if Open, which takes the first invalid frame for a torn write, would discard records that
// were synced for the snapshot at the given index.
func Verify(dir string, snapshot uint64) error {
	entries, _ := os.ReadDir(dir) // Open creates the directory, or reports the error
	for _, entry := range entries {
		var from uint64
		if _, err := fmt.Sscanf(entry.Name(), "%x.open\n", &from); err == nil && from < snapshot {
			return verifyOpenFile(filepath.Join(dir, entry.Name()), snapshot)
		}
	}
	return nil
}

func verifyOpenFile(path string, snapshot uint64) error {
	in, err := os.Open(path)
	if err != nil {
		return err
	}
	defer in.Close()

	var intact int64
	if d, err := newDecoder(in); err == nil {
		var b Batch
		for {
			_, to, isBatch, err := d.next(&b)
			if err != nil {
				break
			}
			if complete := !isBatch || !b.more; complete && to >= snapshot {
				return nil
			}
		}
		intact = d.at
	}

	// The file also ends before the snapshot if the node crashed while installing it. In that case, Sync wasn't called.
	if _, err := in.Seek(intact, io.SeekStart); err != nil {
		return err
	}
	rest, err := io.ReadAll(in)
	if err == nil && containsSyncMarker(rest) {
		return &DamageError{path, intact}
	}
	return err
}

// containsSyncMarker reports whether an intact frame of kindCovered begins at any offset.
func containsSyncMarker(b []byte) bool {
	const maxPayload = 1 + 2*binary.MaxVarintLen64
	for ; len(b) > frameHeaderBytes; b = b[1:] {
		size := binary.LittleEndian.Uint32(b)
		if size > uint32(min(maxPayload, len(b)-frameHeaderBytes)) {
			continue
		}

		payload := b[frameHeaderBytes:][:size]
		isMarker := bytes.HasPrefix(payload, []byte{kindCovered})
		if isMarker && crc32.Checksum(payload, castagnoli) == binary.LittleEndian.Uint32(b[4:]) {
			return true
		}
	}
	return false
}
