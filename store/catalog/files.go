package catalog

import (
	"errors"
	"fmt"
	"unicode/utf8"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/wire"
)

// Bounds of the names of the files that a document comes from.
const (
	MaxFiles     = 16
	MaxFileBytes = 256
)

func checkFiles(files []string) error {
	if len(files) > MaxFiles {
		return fmt.Errorf("%d files, must be at most %d", len(files), MaxFiles)
	}
	for _, name := range files {
		if !utf8.ValidString(name) {
			return errors.New("the name of a file is not UTF-8")
		}
		if err := config.CheckLength("name of a file", len(name), 1, MaxFileBytes); err != nil {
			return err
		}
	}
	return nil
}

// appendFiles appends n uint | n × name string.
func appendFiles(b []byte, files []string) []byte {
	b = wire.AppendUints(b, uint64(len(files)))
	for _, name := range files {
		b = wire.AppendString(b, name)
	}
	return b
}

// files reads what appendFiles wrote; nil for none.
func (d *decoder) files() []string {
	return wire.List(d.Reader, "files", MaxFiles, func() string { return d.String("name of a file", 1, MaxFileBytes) })
}
