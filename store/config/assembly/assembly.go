// Package assembly turns a native file into the documents that nodes store, one per API or product. Nodes read
// neither files nor environment variables, so the command expands anchors and references and inlines each OpenAPI
// file first. Interpreting the keys and values of an entry is left to package native.
package assembly

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/overlay"
	"github.com/tollgate/tollgate/store/config/source"
	"github.com/tollgate/tollgate/store/config/spelling"
	"github.com/tollgate/tollgate/store/config/toast"
)

// DefaultName is the file that commands read if they are not given one.
const DefaultName = "tollgate.yaml"

// maxTotalBytes limits all of a file's documents together, because many entries can name the same large file.
const maxTotalBytes = 16 * config.MaxDocumentBytes

// File is an assembled native file.
type File struct {
	// Entries lists the APIs and then the products, each in the author's order.
	Entries []Entry
	// Named lists the files that the native file refers to, each once. Text is nil if the file could not be read.
	Named []overlay.File
	// Unreadable is set if the native file could not be parsed, in which case it may name any file.
	Unreadable bool
}

// APIs returns the number of entries that are APIs.
func (f *File) APIs() (n int) {
	for _, e := range f.Entries {
		if !e.Product {
			n++
		}
	}
	return n
}

// Accepts reports whether a file is meant to be native. A tollgate.yaml that is in no format at all counts too,
// so that a misspelled "apis" is reported as such.
func Accepts(name string, text []byte) bool {
	if source.IsNative(text) {
		return true
	}
	if filepath.Base(name) != DefaultName || toast.IsDocument(text) {
		return false
	}
	_, isConfigMap := toast.ConfigMapFiles(text)
	return !isConfigMap
}

// Entry is one API or product.
type Entry struct {
	Name    string
	Product bool
	// Document holds a native file with just this entry, and locates its problems in the original files.
	*overlay.Document
}

// Assemble splits a native file into its entries. The references in it are resolved with env and files.
//
// The error is of type overlay.Problems. The File is never nil: after an error it has the entries that could be
// assembled, so that their problems can be reported as well, but none of them may be deployed.
func Assemble(file overlay.File, env map[string]string, files Files) (*File, error) {
	parsed, err := source.ReadNative(file.Text)
	a := &assembler{
		whole:   overlay.Native(file.Name, parsed),
		env:     env,
		files:   files,
		texts:   map[fileRequest]fileResult{},
		decoded: map[string]string{},
		inlined: map[string]*overlay.Inlined{},
	}

	var problems config.Problems
	if errors.As(err, &problems) {
		return &File{Unreadable: true}, a.whole.Locate(problems)
	}

	root := source.Value{Raw: parsed.JSON}
	if excess := a.measure(root); excess != nil {
		return &a.File, a.whole.Locate(excess)
	}

	a.topLevel(root)
	if all := append(a.whole.Locate(a.report.Problems()), a.elsewhere...); len(all) > 0 {
		return &a.File, all
	}
	return &a.File, nil
}

// assembler is the state of one call to Assemble.
type assembler struct {
	File
	whole   *overlay.Document
	env     map[string]string
	files   Files
	texts   map[fileRequest]fileResult
	decoded map[string]string           // by path
	inlined map[string]*overlay.Inlined // by path; nil if the file has a syntax error

	report    source.Report    // problems in the native file
	elsewhere overlay.Problems // problems in the files that it names
	failures  int              // the number of problems so far
	// inserted counts the bytes that were added to the current entry, and total those added to all entries.
	inserted, total int
	// measuring is true while inserted text is only counted, and excess holds the size limits that it breaks.
	measuring bool
	excess    source.Report
}

// measure reports the size limits that a file breaks without building any document, because a small file can refer
// to a large one thousands of times. It keeps the files that it has read.
func (a *assembler) measure(root source.Value) config.Problems {
	a.measuring = true
	a.topLevel(root)

	a.measuring = false
	a.report = source.Report{}
	a.failures = 0
	a.total = 0
	return a.excess.Problems()
}

func (a *assembler) fail(v source.Value, format string, args ...any) {
	a.failures++
	a.report.Add(v.At, v.Path, fmt.Sprintf(format, args...))
}

var sections = []string{"apis", "products"}

func (a *assembler) topLevel(root source.Value) {
	if root.Kind() != source.KindObject {
		a.fail(root, "must be a map with apis or products")
		return
	}

	names := map[string]bool{}
	for _, section := range root.Fields() {
		switch {
		case strings.HasPrefix(section.Key, "x-"):
		case !slices.Contains(sections, section.Key):
			if near := spelling.Nearest(section.Key, sections); near != "" {
				a.fail(section.Value, "is unknown; did you mean %s?", near)
			} else {
				a.fail(section.Value, "is unknown; the top level takes only apis, products and x- fields, so check the indentation")
			}
		case section.Kind() == source.KindNull:
			a.fail(section.Value, "has no value; indent its entries below it, or remove the key")
		case section.Kind() != source.KindObject:
			a.fail(section.Value, "must be a map of names to settings, not %s", section.Kind())
		default:
			a.inserted = 0
			for _, entry := range a.fields(section.Value) {
				if names[entry.Key] {
					a.fail(entry.Value, "is the name of both an API and a product, which cannot share a name; rename one of them")
				}
				names[entry.Key] = true
				a.entry(section.Key, entry)
			}
		}
	}

	if len(names) == 0 && a.failures == 0 {
		a.fail(root, "declares no API and no product; add at least one under apis or products")
	}

	slices.SortStableFunc(a.Entries, apisFirst)
}

func apisFirst(a, b Entry) int {
	switch {
	case a.Product == b.Product:
		return 0
	case a.Product:
		return 1
	}
	return -1
}

// entry assembles one API or product, and adds it to the result unless it has a problem.
func (a *assembler) entry(section string, entry source.Field) {
	failures := a.failures
	a.inserted = 0

	var edits []source.Edit
	var openAPI *overlay.Inlined
	if entry.Kind() == source.KindObject {
		for _, f := range a.fields(entry.Value) {
			edits = editKey(f, edits)
			if f.Key != "openapi" || section != "apis" {
				edits = a.expandAll(f.Value, edits)
			} else {
				openAPI = a.openAPI(f.Value)
				if openAPI != nil && a.insert(f.Value, len(openAPI.JSON())) {
					edits = append(edits, replace(f.Value, openAPI.JSON()))
				}
			}
		}
	}
	if a.failures > failures || a.measuring {
		return
	}

	for i := range edits {
		edits[i].From -= entry.At
		edits[i].To -= entry.At
	}
	text := fmt.Appendf(nil, `{"%s":{%s:%s}}`, section, source.Quote(entry.Key), source.Apply(entry.Raw, edits))
	if len(text) > config.MaxDocumentBytes {
		a.fail(entry.Value, "is too large: with the files that it names, it exceeds %d MiB", config.MaxDocumentBytes>>20)
		return
	}

	a.Entries = append(a.Entries, Entry{
		Name:     entry.Key,
		Product:  section == "products",
		Document: a.whole.Entry(section, source.DecodeString(entry.RawKey), text, openAPI),
	})
}

func replace(v source.Value, json string) source.Edit {
	return source.Edit{From: v.At, To: v.At + len(v.Raw), With: json}
}

// insert accounts for text that is about to be added at v, and reports whether it fits.
func (a *assembler) insert(v source.Value, size int) bool {
	switch {
	case a.isFull():
		// It has been reported.
	case a.inserted+size > config.MaxDocumentBytes:
		a.excess.Add(v.At, v.Path, fmt.Sprintf("makes its API or product too large: the limit is %d MiB",
			config.MaxDocumentBytes>>20))
	case a.total+size > maxTotalBytes:
		a.excess.Add(v.At, v.Path, fmt.Sprintf("makes the file too large: "+
			"all APIs and products together may have %d MiB, so split the file",
			maxTotalBytes>>20))
	default:
		a.inserted += size
		a.total += size
		return true
	}

	a.failures++
	a.inserted += size
	if a.total+size > maxTotalBytes {
		a.total += size
	}
	return false
}

// isFull reports whether a size limit has been broken, so that there is no point in reading another file.
func (a *assembler) isFull() bool {
	return a.inserted > config.MaxDocumentBytes || a.total > maxTotalBytes
}

// openAPI returns the file that an API's openapi field names. It returns nil if that fails, or if the field holds
// anything but a file name.
func (a *assembler) openAPI(v source.Value) *overlay.Inlined {
	if v.Kind() != source.KindString || a.isFull() {
		return nil
	}

	expanded, ok := a.expand(v)
	name := unescape(expanded)
	switch {
	case !ok:
		return nil
	case name == "":
		a.fail(v, "must be the name of an OpenAPI file, or the document itself")
		return nil
	case strings.Contains(name, "://"):
		a.fail(v, "must be a file name, not a URL; download the OpenAPI document first")
		return nil
	}

	file, ok := a.read(v, fileRequest{name: name})
	if !ok {
		return nil
	}
	inlined, known := a.inlined[file.Name]
	if !known {
		var err error
		var problems overlay.Problems
		inlined, err = overlay.Inline(file)
		if errors.As(err, &problems) {
			a.elsewhere = append(a.elsewhere, problems...)
		}
		a.inlined[file.Name] = inlined
	}

	if inlined == nil {
		a.failures++
	} else if inlined.JSON()[0] != '{' {
		a.fail(v, "%s is not an OpenAPI document", file.Name)
		return nil
	}
	return inlined
}

type fileRequest struct {
	name     string
	confined bool
}

type fileResult struct {
	file overlay.File
	err  error
}

// read returns a file that the value v names. Each file is read once, so that all entries see the same content.
func (a *assembler) read(v source.Value, rq fileRequest) (overlay.File, bool) {
	key := fileRequest{name: filepath.Clean(rq.name), confined: rq.confined}
	r, known := a.texts[key]
	if !known {
		r.file, r.err = a.files.Read(rq.name, rq.confined)
		a.texts[key] = r
		if r.file.Name != "" && !slices.ContainsFunc(a.Named, func(f overlay.File) bool { return f.Name == r.file.Name }) {
			a.Named = append(a.Named, r.file)
		}
	}

	if r.err != nil {
		a.fail(v, "cannot read %s: %v", source.Shorten(rq.name, source.MaxPathKey), r.err)
	}
	return r.file, r.err == nil
}
