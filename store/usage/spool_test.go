package usage

import (
	"io"
	"path/filepath"
	"testing"
)

// TestSpool checks that a spool frees its disk space as it is read, and when it is closed.
func TestSpool(t *testing.T) {
	dir := t.TempDir()
	s := open(t, dir).NewSpool()
	s.fileBytes = 4
	wantFiles := func(want int) {
		t.Helper()
		if names, _ := filepath.Glob(filepath.Join(dir, "*.part")); len(names) != want {
			t.Errorf("the files are %v, want %d", names, want)
		}
	}

	for _, text := range []string{"ab", "cde", "fghi", "j"} {
		if _, err := io.WriteString(s, text); err != nil {
			t.Fatal(err)
		}
	}
	wantFiles(3)

	if got, err := io.ReadAll(io.LimitReader(s, 7)); err != nil || string(got) != "abcdefg" {
		t.Errorf("read %q, %v", got, err)
	}
	wantFiles(2)

	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	wantFiles(0)
}
