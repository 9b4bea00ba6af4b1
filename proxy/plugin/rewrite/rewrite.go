// Package rewrite implements the path rewriting rules of the URI_REWRITE plugin.
//
// A uriPattern is an RE2 regular expression that must match the whole path after /{apiName}, without the
// query. As in the TOAST gateway, the text outside groups is part of the regular expression too, so "." matches
// any character. Besides (…) and (?<name>…), a pattern may use {name} for ([^/]+) and {name:regex} for (regex).
// All groups are numbered by their starting position. Java syntax that RE2 lacks or interprets differently is
// rejected.
//
// A rewriteUri is literal text in which %1 to %9 and {name} insert groups, and %% is a percent sign. This means
// that %20 is group 2 followed by a zero, and an encoded space is written %%20. An unmatched group inserts
// nothing. The template must start with a slash or a group. Anything after its first question mark is a query,
// where groups are escaped as values.
//
// Like endpoint patterns, rules match the percent-decoded path, so they cannot be bypassed with a different
// encoding. Groups are inserted as the client encoded them. Outside character classes, escapes such as %20 in a
// uriPattern mean the character that they encode. Where an API allows %2F, it is one character within a segment.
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
	// MaxBytes limits the length of a uriPattern and of a rewriteUri.
	MaxBytes = 512
	// maxResult limits the length of the rewritten path, so that %1%1%1… cannot produce a huge request.
	// Regardless of this limit, the result may be up to twice as long as the input path.
	maxResult = 16 << 10
)

var (
	// ErrPattern is wrapped by errors in a uriPattern. Its text matches the TOAST gateway's.
	ErrPattern = errors.New("20005 URI Pattern's syntax is invalid")
	// ErrForm is wrapped by errors in a rewriteUri. Its text matches the TOAST gateway's.
	ErrForm = errors.New("20006 Rewrite URI's syntax is invalid")
	// ErrResult is wrapped by Append's errors if the rewritten path is unsafe to forward.
	ErrResult = errors.New("the rewritten path is malformed")
)

// Rewrite is a compiled uriPattern with its rewriteUri. It is immutable and safe
// for concurrent use.
type Rewrite struct {
	matcher *matcher
	path    []piece
	query   []piece // nil if the template has no query
}

// Compile compiles a rule. The error wraps ErrPattern or, if the pattern is valid, ErrForm.
func Compile(uriPattern, rewriteURI string) (*Rewrite, error) {
	expr, groups, err := translate(uriPattern)
	if err != nil {
		return nil, fmt.Errorf("%w: uriPattern %.80q: %w", ErrPattern, uriPattern, err)
	}
	m, err := newMatcher(expr)
	if err != nil {
		return nil, fmt.Errorf("%w: uriPattern %.80q: %w", ErrPattern, uriPattern, err)
	}

	form, query, err := parseTemplate(rewriteURI, groups)
	if err != nil {
		return nil, fmt.Errorf("%w: rewriteUri %.80q: %w", ErrForm, rewriteURI, err)
	}
	return &Rewrite{matcher: m, path: form, query: query}, nil
}

// Check validates a rule, for warnings at import time. The error starts with the code and message that requests
// would receive.
func Check(uriPattern, rewriteURI string) error {
	_, err := Compile(uriPattern, rewriteURI)
	return err
}

// Append appends the rewritten path, including any query from the template, and reports whether the pattern
// matched. If it didn't, or on error, dst is returned unchanged.
//
// path is the validated raw path after /{apiName}, without the query, and must not overlap dst. The error
// wraps ErrResult, or ErrForm if a leading group did not supply the first slash.
//
// Append only allocates to grow dst, for errors, and for very long paths (see maxMarks).
func (r *Rewrite) Append(dst, path []byte) (out []byte, matched bool, err error) {
	s := scratches.Get().(*scratch)
	defer s.release()

	s.read(path)
	if !r.matcher.match(s) {
		return dst, false, nil
	}

	out = dst
	limit := max(maxResult, 2*len(path))
	for _, p := range r.path {
		out = append(out, p.text...)
		out = append(out, s.group(path, p.group)...)
		if len(out)-len(dst) > limit {
			return dst, true, fmt.Errorf("%w: longer than %d bytes", ErrResult, limit)
		}
	}

	result := out[len(dst):]
	if len(result) == 0 || result[0] != '/' {
		return dst, true, fmt.Errorf("%w: the result does not begin with \"/\"", ErrForm)
	}
	if fault := faultOf(result, s.encodedSlashes); fault != "" {
		return dst, true, fmt.Errorf("%w: %s", ErrResult, fault)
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

// asciiDelete is the control character that follows the printable ASCII characters.
const asciiDelete = 0x7f

// faultOf returns the reason why a path is unsafe to forward, or "". It repeats the checks that are applied to
// client requests, because joining groups, as in /{a}{b}, can produce a path that no client could have sent.
// UTF-8 needs no check, since the path and the template are both valid and groups never split a character.
func faultOf(path []byte, encodedSlashes bool) string {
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
		case c <= ' ' || c >= asciiDelete:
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
			c, ok = httpsyntax.Unhex(path[i:])
			if !ok {
				return "has invalid percent-encoding"
			}
			i += 2
		}

		switch {
		case c < ' ' || c == asciiDelete:
			return "has an encoded control character"
		case c != '/' && c != '\\':
			s.Add(c)
		case c == '\\' || !encodedSlashes:
			return "has a backslash or an encoded slash"
		case s.IsDots():
			return "has a dot segment"
		default:
			s = httpsyntax.Segment{}
		}
	}

	if s.IsDots() {
		return "has a dot segment"
	}
	return ""
}

// scratch is the working memory for one Append.
type scratch struct {
	// text is the decoded path. offsets maps each position in text, including its end, to the position in the
	// raw path. It is empty if nothing was encoded.
	text    []byte
	offsets []int32
	decoded []byte // backs text
	// encodedSlashes is true if the path has %2F, which appears in text as encodedSlash.
	encodedSlashes bool
	// bounds holds each group's start and end in text, or -1 if it didn't match.
	bounds []int32
	// marks and jobs belong to the matcher.
	marks []uint64
	jobs  []job
}

// maxKept limits the slice capacity of a pooled scratch.
const maxKept = 1 << 15

var scratches = sync.Pool{New: func() any { return new(scratch) }}

// release returns s to the pool, unless a long path has made it large.
func (s *scratch) release() {
	s.text = nil
	if max(cap(s.decoded), cap(s.offsets), cap(s.jobs)) <= maxKept {
		scratches.Put(s)
	}
}

// encodedSlash is a control character, so no path contains it, but it matches . and [^/].
const encodedSlash = 0x1f

// read decodes a path.
func (s *scratch) read(path []byte) {
	s.text = path
	s.offsets = s.offsets[:0]
	s.encodedSlashes = false
	if bytes.IndexByte(path, '%') < 0 {
		return
	}

	s.decoded = s.decoded[:0]
	for i := 0; i < len(path); i++ {
		s.offsets = append(s.offsets, int32(i))
		c := path[i]
		if decoded, ok := httpsyntax.Unhex(path[i:]); ok {
			c = decoded
			if c == '/' {
				c = encodedSlash
				s.encodedSlashes = true
			}
			i += 2
		}
		s.decoded = append(s.decoded, c)
	}
	s.offsets = append(s.offsets, int32(len(path)))
	s.text = s.decoded
}

// group returns a group's text from the raw path, or nil for group 0.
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

// checkDecoded rejects percent-encoded text that would be invalid in a request.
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

// checkText applies the checks that uriPattern and rewriteUri share.
func checkText(s string) error {
	switch {
	case s == "":
		return errors.New("is empty")
	case len(s) > MaxBytes:
		return fmt.Errorf("is %d bytes long, but the limit is %d", len(s), MaxBytes)
	case !utf8.ValidString(s):
		return errors.New("is not UTF-8")
	}

	for i, r := range s {
		if isControl(r) {
			return fmt.Errorf("has the control character %U at byte %d, which cannot occur in a request path", r, i)
		}
	}
	return nil
}

// isControl includes the line and paragraph separators, as package httpreq does.
func isControl(r rune) bool {
	return r < 0x20 || (r >= 0x7f && r < 0xa0) || r == 0x2028 || r == 0x2029
}

// antSegment matches an Ant wildcard segment, which means something else in a regular expression.
var antSegment = regexp.MustCompile(`/\*{1,2}(/|$)`)

// Hint returns advice if a rule probably doesn't do what its author intended, or "". wide is true if the rule
// applies to more than one path.
func Hint(uriPattern, rewriteURI string, wide bool) string {
	if antSegment.MatchString(uriPattern) {
		return "uriPattern looks like an Ant pattern, but it is a regular expression, " +
			"in which * repeats the preceding item: write (.*) for ** and {name} for one segment"
	}

	expr, _, err := translate(uriPattern)
	if err != nil {
		looksAhead := strings.Contains(uriPattern, "(?=") || strings.Contains(uriPattern, "(?!")
		looksBehind := strings.Contains(uriPattern, "(?<=") || strings.Contains(uriPattern, "(?<!")
		if looksAhead || looksBehind {
			return "uriPattern has a look-ahead or look-behind, which is not supported: " +
				"give the paths separate routes, each with its own rewrite"
		}
		return ""
	}

	re, err := regexp.Compile(expr)
	if err != nil {
		return ""
	}
	unanchored := strings.TrimSuffix(strings.TrimPrefix(expr, "^"), "$")
	if bare, err := regexp.Compile(unanchored); err == nil {
		re = bare
	}

	prefix, whole := re.LiteralPrefix()
	switch {
	case prefix != "" && prefix[0] != '/':
		return fmt.Sprintf("uriPattern must match the whole path, including the leading slash, "+
			"but it begins with %.40q and never matches; write /%.40s, or start it with .*", prefix, prefix)
	case whole && wide && prefix != "":
		return fmt.Sprintf("uriPattern must match the whole path, so it matches only %.80s and nothing below it; "+
			"to match a prefix, write %.80s(.*) and use %%1 in rewriteUri", prefix, prefix)
	}
	return ""
}
