package source

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/tollgate/tollgate/store/config"
)

// MaxProblems limits the problems listed per document. A final entry gives the number omitted.
const MaxProblems = 1000

// Path is a location in a document, stored as a linked list that leads up to the root. The root itself is nil.
type Path struct {
	Parent *Path
	Key    string
	Index  int // array index, or -1 for an object field
}

// Field returns the path of a field of the object at p.
func (p *Path) Field(key string) *Path { return &Path{Parent: p, Key: key, Index: -1} }

func (p *Path) item(i int) *Path { return &Path{Parent: p, Index: i} }

// String formats the path as in "$.paths['/x'].get['x-a'].list[0]".
func (p *Path) String() string {
	var steps []*Path
	for ; p != nil; p = p.Parent {
		steps = append(steps, p)
	}

	var b strings.Builder
	b.WriteByte('$')
	for _, s := range slices.Backward(steps) {
		switch {
		case s.Index >= 0:
			b.WriteString("[" + strconv.Itoa(s.Index) + "]")
		case isIdentifier(s.Key):
			b.WriteString("." + Shorten(s.Key, MaxPathKey))
		default:
			b.WriteString("['" + quotePathKey(Shorten(s.Key, MaxPathKey)) + "']")
		}
	}
	return b.String()
}

// PathOf formats the JSON path that consists of the given keys, starting at the root.
func PathOf(keys ...string) string {
	var p *Path
	for _, key := range keys {
		p = p.Field(key)
	}
	return p.String()
}

// Exact returns a string that identifies the path unambiguously. It treats both spellings of the gateway
// extension as equal.
func (p *Path) Exact() string {
	var b strings.Builder
	for ; p != nil; p = p.Parent {
		key := p.Key
		if key == ExtensionAlias {
			key = Extension
		}
		if p.Index >= 0 {
			key = strconv.Itoa(p.Index)
		}
		fmt.Fprintf(&b, "%d %d %s", p.Index, len(key), key)
	}
	return b.String()
}

// MaxPathKey and MaxShown limit the length of excerpts in error messages, in bytes, so that a hostile document
// cannot produce a huge error.
const (
	MaxPathKey = 200
	MaxShown   = 80
)

// Shorten truncates s to at most max bytes without splitting a character, and marks the cut with an ellipsis.
func Shorten(s string, max int) string {
	if len(s) <= max {
		return s
	}
	for max > 0 && !utf8.RuneStart(s[max]) {
		max--
	}
	return s[:max] + "…"
}

func isIdentifier(s string) bool {
	for i, c := range []byte(s) {
		letter := c == '_' || (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z')
		if !letter && (i == 0 || c < '0' || c > '9') {
			return false
		}
	}
	return s != ""
}

func quotePathKey(s string) string {
	var b strings.Builder
	for _, r := range s {
		switch {
		case r == '\'' || r == '\\':
			b.WriteByte('\\')
			b.WriteRune(r)
		case unicode.IsControl(r):
			fmt.Fprintf(&b, `\u%04x`, r)
		default:
			b.WriteRune(r)
		}
	}
	return b.String()
}

// Report collects problems or warnings. The zero value is ready to use.
type Report struct {
	list []placed
	more int // problems beyond MaxProblems
}

type placed struct {
	config.Problem
	at int // offset in the document
}

// Add records a problem at path p, which starts at the given offset in the document.
func (r *Report) Add(at int, p *Path, message string) {
	if len(r.list) == MaxProblems {
		r.more++
		return
	}
	r.list = append(r.list, placed{config.Problem{Path: p.String(), Message: message}, at})
}

// Empty reports whether nothing has been added.
func (r *Report) Empty() bool { return r.list == nil }

// Problems returns the problems in document order, or nil if there are none.
func (r *Report) Problems() config.Problems {
	slices.SortStableFunc(r.list, func(a, b placed) int { return cmp.Compare(a.at, b.at) })
	var ps config.Problems
	for _, p := range r.list {
		ps = append(ps, p.Problem)
	}
	if r.more > 0 {
		ps = append(ps, config.Problem{Path: "$", Message: fmt.Sprintf("%d more problems are not listed", r.more)})
	}
	return ps
}
