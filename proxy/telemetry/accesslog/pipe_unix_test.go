//go:build unix

package accesslog

import (
	"errors"
	"log/slog"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/tollgate/tollgate/store/testutil/needs"
)

// TestUnreadPipe: if nobody reads the pipe, Open fails instead of blocking.
func TestUnreadPipe(t *testing.T) {
	path := filepath.Join(t.TempDir(), "pipe")
	if err := syscall.Mkfifo(path, 0o600); err != nil {
		needs.Missing(t, "this system has no named pipes: %v", err)
	}
	if _, err := Open(path, slog.New(slog.DiscardHandler)); !errors.Is(err, syscall.ENXIO) {
		t.Errorf("opened: %v", err)
	}
}
