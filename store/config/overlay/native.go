package overlay

import (
	"errors"
	"regexp"
	"strconv"
	"strings"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/native"
	"github.com/tollgate/tollgate/store/config/source"
)

// This file locates problems in native files, which package assembly splits into one document per API or product.

// Native returns a Document that locates problems in a whole native file. The parsed argument is nil if the file
// has a syntax error.
func Native(name string, parsed *source.File) *Document {
	d := &Document{native: true, root: &node{from: &sourceFile{name: name}, json: "{}"}}
	if parsed != nil {
		d.root = root(&sourceFile{File: parsed, name: name})
	}
	return d
}

// Entry returns the Document for one API or product in the native file d. The section is "apis" or "products", name
// is the entry's key as written, and text is the assembled JSON. If the entry's OpenAPI document came from a file,
// openAPI is that file.
func (d *Document) Entry(section, name string, text []byte, openAPI *Inlined) *Document {
	return &Document{Text: text, native: true, root: d.root, entry: &entry{
		path:    source.PathOf(section, name),
		node:    d.root.field(section).field(name),
		openAPI: openAPI,
	}}
}

// ResolveKey records the value of a key with references, given the key's offset in the native file's JSON, so that
// problems below that key can be located.
func (d *Document) ResolveKey(at int, key string) {
	if d.root.from.resolved == nil {
		d.root.from.resolved = map[int]string{}
	}
	d.root.from.resolved[at] = key
}

// IsNative reports whether the document came from a native file.
func (d *Document) IsNative() bool { return d != nil && d.native }

// Inlined is a parsed OpenAPI file that a native file names.
type Inlined struct{ root *node }

// Inline parses an OpenAPI file. Its error is of type Problems.
func Inline(f File) (*Inlined, error) {
	from, err := read(f)
	var problems Problems
	if errors.As(err, &problems) {
		for i := range problems {
			problems[i].native = true
		}
		return nil, problems
	} else if err != nil {
		return nil, err
	}
	return &Inlined{root(from)}, nil
}

// JSON returns the file's content as compact JSON.
func (f *Inlined) JSON() string { return f.root.json }

// entry is the part of a native file that a Document was assembled from.
type entry struct {
	path    string
	node    *node
	openAPI *Inlined
}

var (
	section      = regexp.MustCompile(`^\$\.(apis|products)\b`)
	repeatedLine = regexp.MustCompile(`^is a duplicate key.* again on line (\d+)`)
)

// locate finds a problem's file and line. It skips the name in the problem's path, which --key may have changed.
func (e *entry) locate(p config.Problem) Problem {
	rest := ""
	if prefix := section.FindString(p.Path); prefix != "" {
		rest = p.Path[len(prefix):]
		rest = rest[len(step.FindString(rest)):]
	}
	p.Path = e.path + rest // so that a problem with the whole document names its entry

	at := e.node.descend(rest)
	if e.openAPI != nil {
		// The reader never sees file names.
		p.Message = strings.Replace(p.Message, native.NotInDocument, "is not in "+e.openAPI.root.from.name, 1)
		if inside, ok := strings.CutPrefix(rest, ".openapi"); ok && step.MatchString(inside) {
			at = e.openAPI.root.descend(inside)
		}
	}
	return Problem{Problem: p, File: at.from.name, Line: at.from.Line(at.at)}
}

// asNative adapts a located problem to a native file.
func asNative(p Problem) Problem {
	if line := repeatedLine.FindStringSubmatch(p.Message); line != nil { // the path leads to the first occurrence
		p.Line, _ = strconv.Atoi(line[1])
	}
	p.native = true
	return p
}

// ShownPath returns the path as messages spell it, which is without the leading "$." for a native file.
func (p Problem) ShownPath() string {
	if !p.native || p.Path == "$" {
		return p.Path
	}
	return strings.TrimPrefix(strings.TrimPrefix(p.Path, "$"), ".")
}
