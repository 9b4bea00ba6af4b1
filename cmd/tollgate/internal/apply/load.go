package apply

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/cmd/cli"
	"github.com/tollgate/tollgate/store/config/formats"
	"github.com/tollgate/tollgate/store/config/overlay"
	"github.com/tollgate/tollgate/store/config/toast"
)

// Files is the result of loading config files.
type Files struct {
	Sources []*Source
	// Errors lists the problems of the files that could not be loaded.
	Errors []error
}

// Source is the document of one API, product or rate limit domain, and the files that it came from.
type Source struct {
	File     string
	Overlays []string // the overlay files that were merged into it
	Document *overlay.Document
}

// plainSource returns the source for a file that is a single document.
func plainSource(file overlay.File) *Source {
	return &Source{File: file.Name, Document: overlay.Plain(file)}
}

// Load reads several files and directories as Run would. A file that is listed twice is read once.
func Load(process *cli.Process, paths []string, options Options) (Files, error) {
	l := loader{Process: process, options: options}
	return l.load(paths)
}

// loadPath reads the file or directory that was given with -f.
func loadPath(process *cli.Process, path string, options Options) (Files, error) {
	l := loader{Process: process, options: options, flagPrefix: "-f "}
	return l.load([]string{path})
}

// loader turns paths into documents.
type loader struct {
	*cli.Process
	options Options
	// flagPrefix precedes a path in usage errors.
	flagPrefix string
}

func (l *loader) load(paths []string) (Files, error) {
	var names, skipped []string
	for _, path := range paths {
		found, inSubdirectories, err := l.findFiles(path)
		if err != nil {
			return Files{}, err
		}
		names = append(names, found...)
		skipped = append(skipped, inSubdirectories...)
	}

	// A file that a native file refers to, such as an OpenAPI document, is not applied on its own.
	inputs := l.readInputs(withoutDuplicates(names))
	referenced := referencedFiles(inputs)
	inputs = slices.DeleteFunc(inputs, func(in input) bool { return referenced.has(in.Name) })
	if errs := syntaxErrors(inputs); errs != nil {
		return Files{Errors: errs}, nil
	}

	skipped = slices.DeleteFunc(skipped, referenced.has)
	if l.options.Prune && len(skipped) > 0 {
		return Files{}, cli.Usagef(
			"--prune would delete the APIs of files in subdirectories, such as %s; add --recursive to read them",
			cli.Cell(skipped[0]))
	}

	sources, errs := l.toSources(inputs)
	return Files{Sources: sources, Errors: errs}, nil
}

// findFiles returns a single file with its overlays, or the result of listDirectory. A directory with no config files
// is an error, because it is more likely a wrong path than a request to empty the cluster.
func (l *loader) findFiles(path string) (files, skipped []string, err error) {
	info, err := os.Stat(path)
	if err != nil {
		return nil, nil, err
	}
	if !info.IsDir() {
		files = []string{path}
		if !l.options.RateLimits {
			files = append(files, OverlayFiles(path)...)
		}
		return files, nil, nil
	}

	files, skipped, err = listDirectory(path, l.options.Recursive)
	argument := l.flagPrefix + path
	switch {
	case err != nil:
		return nil, nil, err
	case files == nil && skipped != nil:
		return nil, nil, cli.Usagef("%s: all config files are in subdirectories; add --recursive to read them", argument)
	case files == nil:
		return nil, nil, cli.Usagef("%s: the directory contains no config files (*.json, *.yaml, *.yml)", argument)
	}
	return files, skipped, nil
}

// listDirectory lists a directory's config files in name order. Unless recursive is set, those in subdirectories are
// returned as skipped.
func listDirectory(dir string, recursive bool) (files, skipped []string, err error) {
	root := dir + string(filepath.Separator) + "." // follows the path if it is a symlink, as with git-sync
	err = filepath.WalkDir(root, func(path string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}

		hidden := strings.HasPrefix(entry.Name(), ".")
		switch {
		case entry.IsDir() && hidden && path != root:
			return filepath.SkipDir // such as .git
		case entry.IsDir() || !isDocumentName(entry.Name()):
			return nil
		case hidden && !isDocument(path):
			return nil
		}

		if recursive || filepath.Dir(path) == filepath.Clean(dir) {
			files = append(files, path)
		} else {
			skipped = append(skipped, path)
		}
		return nil
	})
	return files, skipped, err
}

// withoutDuplicates keeps the first occurrence of each path.
func withoutDuplicates(paths []string) (unique []string) {
	seen := map[string]bool{}
	for _, path := range paths {
		if clean := filepath.Clean(path); !seen[clean] {
			seen[clean] = true
			unique = append(unique, path)
		}
	}
	return unique
}

func isDocumentName(name string) bool {
	return slices.Contains([]string{".json", ".yaml", ".yml"}, strings.ToLower(filepath.Ext(name)))
}

// isDocument reports whether a hidden file contains a spec. Most don't: they are editor locks such as
// .#shop.yaml, macOS metadata or tool settings.
func isDocument(path string) bool {
	raw, err := ReadFile(path, nil)
	return err == nil && isConfiguration(raw)
}

// isConfiguration reports whether a file is meant to be in one of the formats that apply reads.
func isConfiguration(text []byte) bool { return formats.IsNative(text) || toast.IsDocument(text) }

// toSources returns the documents among the inputs, with their overlays merged. With --merge, it combines rate limit
// files that share a domain.
func (l *loader) toSources(inputs []input) (sources []*Source, errs []error) {
	for _, in := range inputs {
		if in.err == nil && l.options.RateLimits {
			if err := checkLimits(in.Text); err != nil {
				in.err = fmt.Errorf("%s: %w", in.Name, err)
			}
		}
		if in.err != nil {
			errs = append(errs, in.err)
		}

		if in.native != nil {
			for _, entry := range in.native.Entries {
				sources = append(sources, &Source{File: in.Name, Document: entry.Document})
			}
		} else if in.err == nil {
			sources = append(sources, plainSource(in.File))
		}
	}

	switch {
	case !l.options.RateLimits:
		merged, overlayErrs := mergeOverlays(sources)
		return merged, append(errs, overlayErrs...)
	case l.options.Merge && errs == nil:
		return mergeLimits(sources)
	}
	return sources, errs
}

// FileNames returns the source file names to record with a revision. Absolute paths are reduced to their base
// names, since local directories mean nothing to other users.
func FileNames(file string, overlays []string) (names []string) {
	for _, name := range append([]string{file}, overlays...) {
		if filepath.IsAbs(name) {
			name = filepath.Base(name)
		}
		if name == "-" {
			name = "standard input"
		}
		names = append(names, name)
	}
	return names
}
