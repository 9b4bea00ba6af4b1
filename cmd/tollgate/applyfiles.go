package main

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/cmd/cli"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config/overlay"
)

// documentFiles lists the documents of a folder by name, and those of its subfolders
// unless they are read as well. A folder without a document is refused: it is more likely
// the wrong one than meant to empty a cluster.
func documentFiles(from string, recursive bool) (files, below []string, err error) {
	info, err := os.Stat(from)
	if err != nil || !info.IsDir() {
		return []string{from}, nil, err
	}
	root := from + string(filepath.Separator) + "." // also where from is a link, as of git-sync
	err = filepath.WalkDir(root, func(path string, e fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case e.IsDir() && path != root && strings.HasPrefix(e.Name(), "."):
			return filepath.SkipDir // of tools, such as .git
		case e.IsDir() || !isDocumentName(e.Name()) || strings.HasPrefix(e.Name(), ".") && !isDocument(path):
		case recursive || filepath.Dir(path) == filepath.Clean(from):
			files = append(files, path)
		default:
			below = append(below, path)
		}
		return nil
	})
	switch {
	case err != nil:
		return nil, nil, err
	case files == nil && below != nil:
		return nil, nil, cli.Usagef("-f %s: the documents are in subfolders: --recursive reads them", from)
	case files == nil:
		return nil, nil, cli.Usagef("-f %s: there is no document in it (*.json, *.yaml, *.yml)", from)
	}
	return files, below, nil
}

func isDocumentName(name string) bool {
	return slices.Contains([]string{".json", ".yaml", ".yml"}, strings.ToLower(filepath.Ext(name)))
}

// isDocument tells whether a hidden file has a document. Most are of tools: locks of editors, such as
// .#shop.yaml, which lead nowhere, what macOS keeps beside a file, and settings.
func isDocument(path string) bool {
	raw, err := readDocument(path, nil)
	return err == nil && catalog.IsDocument(raw)
}

// readDocuments reads the files. Limits of the same domain become one document with --merge.
func (ap *applying) readDocuments(files []string) (list []*planned, wrong []error) {
	for _, file := range files {
		document, err := ap.readDocument(file)
		if err != nil {
			wrong = append(wrong, fmt.Errorf("%s: %w", file, err))
			continue
		}
		found := []*planned{plan(file, document)}
		if inside, ok := catalog.ConfigMapFiles(document); ok {
			if found = filesOf(file, inside); found == nil {
				wrong = append(wrong, fmt.Errorf("%s: is a ConfigMap without a document in its data", file))
			}
		}
		for _, p := range found {
			if ap.limits {
				if err := checkLimits(p.document.Text); err != nil {
					wrong = append(wrong, fmt.Errorf("%s: %w", p.File, err))
					continue
				}
			}
			list = append(list, p)
		}
	}
	switch {
	case !ap.limits:
		var alone []error
		list, alone = withGateways(list)
		wrong = append(wrong, alone...)
	case ap.merge && wrong == nil:
		return mergeLimits(list)
	}
	return list, wrong
}

func plan(file string, text []byte) *planned {
	return &planned{File: file, document: overlay.Plain(overlay.File{Name: file, Text: text})}
}

// filesOf are the documents in the data of a ConfigMap, beside which other entries may stand.
func filesOf(configMap string, files []catalog.ConfigMapFile) (list []*planned) {
	for _, f := range files {
		if isDocumentName(f.Name) || catalog.IsDocument(f.Text) {
			list = append(list, plan(configMap+", "+f.Name, f.Text))
		}
	}
	return list
}
