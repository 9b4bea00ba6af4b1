package apply

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/tollgate/tollgate/cmd/tollgate/internal/display"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/assembly"
	"github.com/tollgate/tollgate/store/config/overlay"
	"github.com/tollgate/tollgate/store/config/toast"
)

// input is a file that apply has found, either on disk or in a ConfigMap.
type input struct {
	overlay.File
	// err is the error from reading or assembling the file.
	err error
	// native is set if the file is native.
	native *assembly.File
}

// readInputs reads files, unpacks those that are ConfigMaps, and assembles the native ones.
func (l *loader) readInputs(names []string) (inputs []input) {
	for _, name := range names {
		found, err := l.readInput(name)
		if err != nil {
			found = []input{{File: overlay.File{Name: name}, err: fmt.Errorf("%s: %w", name, err)}}
		}
		inputs = append(inputs, found...)
	}
	return inputs
}

// readInput returns one input for an ordinary file, or one per config file in a ConfigMap.
func (l *loader) readInput(name string) ([]input, error) {
	text, err := ReadFile(name, l.Stdin)
	if err != nil {
		return nil, err
	}

	if !assembly.Accepts(name, text) {
		if entries, isConfigMap := toast.ConfigMapFiles(text); isConfigMap {
			return l.unpackConfigMap(name, entries)
		}
	}
	file := overlay.File{Name: name, Text: text}
	return []input{l.newInput(file, name, assembly.Directory(filepath.Dir(name)))}, nil
}

func (l *loader) unpackConfigMap(name string, entries []toast.ConfigMapFile) (inputs []input, err error) {
	data := assembly.ConfigMap{}
	for _, entry := range entries {
		data[entry.Name] = overlay.File{Name: name + ", " + entry.Name, Text: entry.Text}
	}

	for _, entry := range entries {
		if isDocumentName(entry.Name) || isConfiguration(entry.Text) {
			inputs = append(inputs, l.newInput(data[entry.Name], entry.Name, data))
		}
	}
	if inputs == nil {
		return nil, errors.New("the ConfigMap's data contains no config files")
	}
	return inputs, nil
}

// newInput assembles a file if it is native, resolving its references among its siblings. The name is the file's path
// or its key in a ConfigMap.
func (l *loader) newInput(file overlay.File, name string, siblings assembly.Files) input {
	in := input{File: file}
	if !l.options.RateLimits && assembly.Accepts(name, file.Text) {
		in.native, in.err = assembly.Assemble(file, l.Env, siblings)
	}
	return in
}

// fileSet is a set of files that recognizes a file under any of its paths.
type fileSet map[string]bool

func canonicalPath(name string) string {
	if path, err := assembly.RealPath(name); err == nil {
		return path
	}
	return name // such as an entry of a ConfigMap
}

func (s fileSet) has(name string) bool { return len(s) > 0 && s[canonicalPath(name)] }

// referencedFiles returns the files that native files name, and that are therefore not documents themselves. A named
// file can look native, such as a response body that lists products, so its own references don't count. That
// also keeps files that name each other from being skipped, after which --prune would delete their APIs.
func referencedFiles(inputs []input) fileSet {
	collect := func(skip fileSet) fileSet {
		named := fileSet{}
		for _, in := range inputs {
			if in.native != nil && !skip.has(in.Name) {
				for _, f := range in.native.Named {
					named[canonicalPath(f.Name)] = true
				}
			}
		}
		return named
	}

	candidates := collect(nil)
	return collect(candidates)
}

// syntaxErrors returns the errors of the native files with syntax errors. While there are any, it is unknown which
// of the other files are documents.
func syntaxErrors(inputs []input) (errs []error) {
	for _, in := range inputs {
		if in.native != nil && in.native.Unreadable {
			errs = append(errs, in.err)
		}
	}
	return errs
}

// ReadFile reads a file, or in for "-". If it is too large, the error gives its actual size.
func ReadFile(file string, in io.Reader) ([]byte, error) {
	if file != "-" {
		f, err := os.Open(file)
		if err != nil {
			return nil, err
		}
		defer f.Close()
		in = f
	}

	raw, err := io.ReadAll(io.LimitReader(in, config.MaxDocumentBytes+1))
	more := int64(0)
	if err == nil && len(raw) > config.MaxDocumentBytes {
		more, err = io.Copy(io.Discard, in)
	}
	switch {
	case err != nil && file != "-":
		return nil, err // already includes the file name
	case err != nil:
		return nil, fmt.Errorf("cannot read standard input: %w", err)
	}

	if size := int64(len(raw)) + more; size > config.MaxDocumentBytes {
		return nil, fmt.Errorf("%s is %d bytes, which exceeds the limit of %d (%d MiB)",
			display.DocumentName(file), size, config.MaxDocumentBytes, config.MaxDocumentBytes>>20)
	}
	return raw, nil
}
