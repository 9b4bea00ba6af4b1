// Package rewrite changes the path that goes to the backend (plugin
// URI_REWRITE).
//
// A uriPattern is a regular expression in RE2's syntax that must match the
// whole path behind /{domainKey}, without the query. It is one outside of
// groups too, as in the original: "." is any character, "\." the point. Beside
// the groups (…) and (?<name>…) it has {name}, which is ([^/]+), and
// {name:regex}, which is (regex); all of them are numbered by where they begin.
// What Java's regular expressions have and RE2 has not is refused, and so is
// what both take but read differently.
//
// A rewriteUri is literal text with %1 to %9 and {name} for what the groups
// hold, nothing for a group that took no part, and %% for a percent sign. %20
// is therefore group 2 and a zero; an encoded space is %%20. It begins with a slash
// or a group. What stands behind its first question mark is a query, in which
// what groups hold is encoded as a value.
//
// A path is matched with its percent-encoding decoded once, like endpoint
// patterns, so that no other spelling of a path escapes its rewrite. What a group holds is inserted as the client spelled it.
// Text such as %20 or %ED%95%9C in a uriPattern, outside of […], means the
// character it encodes.
package rewrite

import (
	"bytes"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"sync"
	"unicode/utf8"

	"github.com/tollgate/tollgate/proxy/internal/httpsyntax"
)

const (
	// MaxBytes is the longest uriPattern and the longest rewriteUri. Ours.
	MaxBytes = 512
	// maxResult is the longest result, unless the path was more than half as
	// long: %1%1%1… must not make a request of megabytes.
	maxResult = 16 << 10
)

var (
	// ErrPattern is wrapped by errors about a uriPattern; its text is the
	// seed's for calls of such a domain.
	ErrPattern = errors.New("20005 URI Pattern's syntax is invalid")
	// ErrForm is wrapped by errors about a rewriteUri; its text is the seed's.
	ErrForm = errors.New("20006 Rewrite URI's syntax is invalid")
	// ErrResult is wrapped by the errors of Append: what the client sent and
	// the rewriteUri together make no path that may be sent on.
	ErrResult = errors.New("the rewritten path is malformed")
)

// Rewrite is a compiled uriPattern with its rewriteUri. It is immutable and safe
// for concurrent use.
type Rewrite struct {
	matcher *matcher
	form    []piece
	query   []piece // nil where the form has none
}

// Compile compiles a uriPattern and its rewriteUri. Its error wraps ErrPattern
// or ErrForm and says what is wrong; of two that are wrong it names the pattern.
func Compile(uriPattern, rewriteURI string) (*Rewrite, error) {
	expr, groups, err := translate(uriPattern)
	if err != nil {
		return nil, fmt.Errorf("%w: uriPattern %.80q: %w", ErrPattern, uriPattern, err)
	}
	m, err := newMatcher(expr)
	if err != nil {
		return nil, fmt.Errorf("%w: uriPattern %.80q: %w", ErrPattern, uriPattern, err)
	}
	form, query, err := parseForm(rewriteURI, groups)
	if err != nil {
		return nil, fmt.Errorf("%w: rewriteUri %.80q: %w", ErrForm, rewriteURI, err)
	}
	return &Rewrite{matcher: m, form: form, query: query}, nil
}

// Check returns the error of Compile, whose text begins with the code and the
// message that calls would be answered with: for warnings at import.
func Check(uriPattern, rewriteURI string) error {
	_, err := Compile(uriPattern, rewriteURI)
	return err
}

// Append appends to dst what path becomes and reports whether the pattern
// matched it. If it did not, or there is an error, dst comes back as it was. The
// result has a question mark and a query behind the path where the form has one.
//
// path is the path behind /{domainKey} as the client spelled it, checked by the
// gate, without the query; it must not overlap dst. An error wraps ErrResult, or
// ErrForm where the form has left the first slash to a group that has none.
//
// Append allocates only where dst must grow, where a path is so long for its
// pattern that the matching is left to package regexp (see maxMarks), and in
// errors.
func (r *Rewrite) Append(dst, path []byte) (out []byte, matched bool, err error) {
	s := scratches.Get().(*scratch)
	defer s.release()
	s.read(path)
	if !r.matcher.match(s) {
		return dst, false, nil
	}
	out, limit := dst, max(maxResult, 2*len(path))
	for _, p := range r.form {
		out = append(out, p.text...)
		out = append(out, s.group(path, p.group)...)
		if len(out)-len(dst) > limit {
			return dst, true, fmt.Errorf("%w: longer than %d bytes", ErrResult, limit)
		}
	}
	switch result := out[len(dst):]; {
	case len(result) == 0 || result[0] != '/':
		return dst, true, fmt.Errorf("%w: the result does not begin with \"/\"", ErrForm)
	default:
		if fault := faultOf(result); fault != "" {
			return dst, true, fmt.Errorf("%w: %s", ErrResult, fault)
		}
	}
	if r.query != nil {
		out = append(out, '?')
	}
	for _, p := range r.query {
		out = append(out, p.text...)
		out = appendQueryText(out, s.group(path, p.group))
		if len(out)-len(dst) > limit {
			return dst, true, fmt.Errorf("%w: longer than %d bytes", ErrResult, limit)
		}
	}
	return out, true, nil
}

// faultOf says why a path must not be sent on, "" if it may. The rules are
// those of the gate for what a client sends: groups put together, such as
// /{a}/{b} made into /{a}{b}, can come to what no client could have sent.
// That percent-encoded bytes are UTF-8
// needs no check here: the gate has checked the path, groups begin and end
// between characters, and so does the text of a rewriteUri.
func faultOf(path []byte) string {
	if len(path) == 0 || path[0] != '/' {
		return `does not begin with "/"`
	}
	if len(path) > 1 && path[1] == '/' {
		return `begins with "//", which would name a host`
	}
	var s httpsyntax.Segment
	for i := 0; i < len(path); i++ {
		c := path[i]
		switch {
		case c <= ' ' || c >= utf8.RuneSelf-1:
			return "has a space, a control or a non-ASCII character"
		case c == '?' || c == '#':
			return `has "?" or "#"`
		case c == '/':
			if s.IsDots() {
				return "has a dot segment"
			}
			s = httpsyntax.Segment{}
			continue
		case c == '%':
			var ok bool
			if c, ok = httpsyntax.Unhex(path[i:]); !ok {
				return "has a percent sign that encodes nothing"
			}
			i += 2
		}
		switch {
		case c < ' ' || c == utf8.RuneSelf-1:
			return "has an encoded control character"
		case c == '/' || c == '\\':
			return "has a backslash or an encoded slash"
		}
		s.Add(c)
	}
	if s.IsDots() {
		return "has a dot segment"
	}
	return ""
}

// scratch is what one Append works with.
type scratch struct {
	// text is the path with its percent-encoding decoded. offsets says where in
	// the path each byte of text begins, and where its end is; it is empty
	// where nothing was encoded.
	text    []byte
	offsets []int32
	decoded []byte // keeps the memory of text
	// bounds are where the groups of a match begin and end in text, -1 where
	// a group took no part.
	bounds []int32
	// marks and jobs belong to the matcher.
	marks []uint64
	jobs  []job
}

// maxKept bounds what a scratch holds on to, in entries of its largest slice.
const maxKept = 1 << 15

var scratches = sync.Pool{New: func() any { return new(scratch) }}

// release gives s back, unless an outsize path has made it large.
func (s *scratch) release() {
	s.text = nil
	if max(cap(s.decoded), cap(s.offsets), cap(s.jobs)) <= maxKept {
		scratches.Put(s)
	}
}

// read decodes a path.
func (s *scratch) read(path []byte) {
	s.text, s.offsets = path, s.offsets[:0]
	if bytes.IndexByte(path, '%') < 0 {
		return
	}
	s.decoded = s.decoded[:0]
	for i := 0; i < len(path); i++ {
		s.offsets = append(s.offsets, int32(i))
		c := path[i]
		if decoded, ok := httpsyntax.Unhex(path[i:]); ok {
			c = decoded
			i += 2
		}
		s.decoded = append(s.decoded, c)
	}
	s.offsets = append(s.offsets, int32(len(path)))
	s.text = s.decoded
}

// group is what a group holds, as path spells it; nothing for group 0.
func (s *scratch) group(path []byte, n int) []byte {
	from, to := s.bounds[2*n], s.bounds[2*n+1]
	if from < 0 || n == 0 {
		return nil
	}
	if len(s.offsets) > 0 {
		from, to = s.offsets[from], s.offsets[to]
	}
	return path[from:to]
}

// checkDecoded refuses percent-encoded text that the gate would not let in.
func checkDecoded(text string) error {
	var decoded []byte
	for i := 0; i < len(text); i++ {
		c := text[i]
		if b, ok := httpsyntax.Unhex(text[i:]); ok {
			c = b
			i += 2
		}
		decoded = append(decoded, c)
	}
	if !utf8.Valid(decoded) {
		return errors.New("percent-encoded bytes are not UTF-8")
	}
	for _, r := range string(decoded) {
		if isControl(r) {
			return errors.New("has an encoded control character")
		}
	}
	return nil
}

// checkText is what uriPattern and rewriteUri have in common.
func checkText(s string) error {
	switch {
	case s == "":
		return errors.New("is empty")
	case len(s) > MaxBytes:
		return fmt.Errorf("is %d bytes long, at most %d are allowed", len(s), MaxBytes)
	case !utf8.ValidString(s):
		return errors.New("is not UTF-8")
	}
	for i, r := range s {
		if isControl(r) {
			return fmt.Errorf("has the control character %U at byte %d: a request path never has one", r, i)
		}
	}
	return nil
}

// isControl counts the line and paragraph separators too, as the gate does.
func isControl(r rune) bool {
	return r < 0x20 || r >= 0x7f && r < 0xa0 || r == 0x2028 || r == 0x2029
}

// antSegment is a segment that means something to an Ant pattern and something
// else, or nothing, to a regular expression.
var antSegment = regexp.MustCompile(`/\*{1,2}(/|$)`)

// Hint says what a rewrite does otherwise than people expect, and what to do; ""
// for nothing. wide tells that more than one path comes to it.
func Hint(uriPattern, rewriteURI string, wide bool) string {
	if antSegment.MatchString(uriPattern) {
		return "uriPattern looks like an Ant pattern and is a regular expression, in which * repeats what stands before it: write (.*) for **, {name} for one segment"
	}
	expr, _, err := translate(uriPattern)
	if err != nil {
		if strings.Contains(uriPattern, "(?=") || strings.Contains(uriPattern, "(?!") || strings.Contains(uriPattern, "(?<=") || strings.Contains(uriPattern, "(?<!") {
			return "uriPattern has a look-ahead or look-behind, which regular expressions have not here: give the paths that are meant endpoints of their own, each with its rewrite"
		}
		return ""
	}
	re, err := regexp.Compile(expr)
	if err != nil {
		return ""
	}
	anchored := strings.TrimSuffix(strings.TrimPrefix(expr, "^"), "$")
	if bare, err := regexp.Compile(anchored); err == nil {
		re = bare
	}
	prefix, whole := re.LiteralPrefix()
	switch {
	case prefix != "" && prefix[0] != '/':
		return fmt.Sprintf("uriPattern must match the whole path, which begins with a slash, and this one begins with %.40q: it matches no path; write /%.40s, or .* before it", prefix, prefix)
	case whole && wide && prefix != "":
		return fmt.Sprintf("uriPattern must match the whole path: it matches %.80s alone and nothing below it; write %.80s(.*) and %%1 in rewriteUri for all that begins so", prefix, prefix)
	}
	return ""
}
