package assembly

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/overlay"
)

// Files gives Assemble the files that a native file names.
type Files interface {
	// Read returns a file, whose name is relative to the native file. If confined is set, the file must be in or
	// below the native file's directory. After an error, the result still has a Name if it is worth waiting for
	// that file to appear or change.
	Read(name string, confined bool) (overlay.File, error)
}

// Directory is the directory on disk that contains a native file.
type Directory string

var errOutside = errors.New("it is outside the directory of the config file; ${file:…} reads only files in or below that directory")

// Read implements Files.
func (d Directory) Read(name string, confined bool) (overlay.File, error) {
	file := overlay.File{Name: name}
	if !filepath.IsAbs(name) {
		file.Name = filepath.Join(string(d), name)
	}

	open := os.Open
	if confined {
		if !isBelow(string(d), file.Name) {
			return overlay.File{}, errOutside
		}
		open = d.openConfined
	}

	if info, err := os.Stat(file.Name); err == nil && !info.Mode().IsRegular() { // opening a pipe would block
		return overlay.File{}, errors.New("it is not a regular file")
	}
	f, err := open(file.Name)
	if err != nil {
		return file, withoutPath(err)
	}
	defer f.Close()

	text, err := io.ReadAll(io.LimitReader(f, config.MaxDocumentBytes+1))
	switch {
	case err != nil:
		return file, withoutPath(err)
	case len(text) > config.MaxDocumentBytes:
		return file, fmt.Errorf("it is too large: the limit is %d MiB", config.MaxDocumentBytes>>20)
	}
	file.Text = text
	return file, nil
}

// openConfined opens a file unless symlinks lead out of the directory. Links that stay inside are followed,
// because Kubernetes mounts each file of a ConfigMap as a link into a hidden subdirectory.
func (d Directory) openConfined(name string) (*os.File, error) {
	dir, err := RealPath(string(d))
	if err != nil {
		return nil, err
	}
	target, err := RealPath(name)
	if err != nil {
		return nil, err
	}

	relative, err := filepath.Rel(dir, target)
	if err != nil || !filepath.IsLocal(relative) {
		return nil, errOutside
	}
	return os.OpenInRoot(dir, relative) // in case a link has been swapped in since
}

// RealPath returns a file's absolute path with all symlinks resolved.
func RealPath(name string) (string, error) {
	absolute, err := filepath.Abs(name)
	if err != nil {
		return "", err
	}
	return filepath.EvalSymlinks(absolute)
}

// isBelow compares two paths without looking at the disk, so that an error never tells whether a file exists
// outside the directory.
func isBelow(dir, name string) bool {
	dir, dirErr := filepath.Abs(dir)
	name, nameErr := filepath.Abs(name)
	relative, err := filepath.Rel(dir, name)
	return errors.Join(dirErr, nameErr, err) == nil && filepath.IsLocal(relative)
}

func withoutPath(err error) error {
	var at *fs.PathError
	if errors.As(err, &at) {
		return at.Err
	}
	return err
}

// ConfigMap holds the entries of a Kubernetes ConfigMap by their keys. A native file in a ConfigMap can name only
// other entries, as it could if the ConfigMap were mounted.
type ConfigMap map[string]overlay.File

// Read implements Files.
func (c ConfigMap) Read(name string, _ bool) (overlay.File, error) {
	file, ok := c[path.Clean(name)]
	if !ok {
		return file, errors.New("the ConfigMap has no such entry in its data")
	}
	return file, nil
}
