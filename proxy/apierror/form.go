package apierror

import (
	"bytes"
	"encoding/json"
	"errors"
	"net/http"
	"strconv"
	"strings"

	"github.com/tollgate/tollgate/store/config"
)

// Form is an API's error format, as configured by the ERRORS plugin. A nil Form leaves errors unchanged. It is
// immutable.
type Form struct {
	statuses    map[int]int
	contentType []byte
	// pieces is the body template, or nil for the default body.
	pieces []piece
	// isProblem is true if the template is a problem document, which has room for further fields.
	isProblem bool
}

// Occasion holds the per-request values for an error template.
type Occasion struct {
	// RequestID is visible ASCII.
	RequestID []byte
	// RetryAfter is in seconds, or 0 if there is none.
	RetryAfter int64
	// Limit describes the limit that has rejected the request, in visible ASCII and spaces. It may be empty.
	Limit []byte
	// IsNative is true for a native API. Only its problem documents have the fields limit and retryAfter.
	IsNative bool
}

var (
	toastType   = []byte(ContentType)
	problemType = []byte("application/problem+json")
	jsonType    = []byte("application/json")
)

// problem is the template for ErrorsProblem. With type about:blank, the title is the standard status phrase
// (RFC 9457, 4.2.1).
const problem = `{"type":"about:blank","title":"{title}","status":"{status}","detail":"{message}","code":"{code}","requestId":"{requestId}"}`

// NewForm compiles an API's error format. from may be nil.
func NewForm(from *config.Errors) (f *Form, err error) {
	if from == nil {
		return nil, nil
	}

	f = &Form{statuses: from.Statuses, contentType: toastType}
	switch {
	case from.Body != nil:
		f.contentType = jsonType
		f.pieces, err = parseTemplate(from.Body, config.ErrorValues)
	case from.Format == config.ErrorsProblem:
		f.contentType = problemType
		f.isProblem = true
		f.pieces, err = parseTemplate([]byte(problem), append([]string{title}, config.ErrorValues...))
	}
	return f, err
}

// Status returns the overridden status for an error code, or usual if there is no override.
func (f *Form) Status(code, usual int) int {
	if f != nil {
		if status, ok := f.statuses[code]; ok {
			return status
		}
	}
	return usual
}

// ContentType returns the content type of error bodies.
func (f *Form) ContentType() []byte {
	if f == nil {
		return toastType
	}
	return f.contentType
}

// Body renders an error body. If isStatic is true, the body is shared with e and must not be modified. Otherwise the
// body has been appended to buf.
func (f *Form) Body(buf []byte, e *Sealed, occasion Occasion) (body []byte, isStatic bool) {
	if f == nil || f.pieces == nil {
		return e.Body, true
	}

	status := f.Status(e.Code, e.Status)
	for i := range f.pieces {
		p := &f.pieces[i]
		buf = append(buf, p.before...)
		switch p.name {
		case "code":
			buf = strconv.AppendInt(buf, int64(e.Code), 10)
		case "status":
			buf = strconv.AppendInt(buf, int64(status), 10)
		case "message":
			buf = append(buf, e.message...)
		case "requestId":
			buf = appendVisible(buf, occasion.RequestID)
		case "retryAfter":
			if occasion.RetryAfter > 0 {
				buf = strconv.AppendInt(buf, occasion.RetryAfter, 10)
			} else if p.isNumber {
				buf = append(buf, "null"...)
			}
		case title:
			if phrase := http.StatusText(status); phrase != "" {
				buf = append(buf, phrase...) // phrases never need escaping
			} else {
				buf = append(buf, e.message...)
			}
		}
	}

	if f.isProblem {
		buf = appendExtensions(buf[:len(buf)-len("}")], e, occasion)
		buf = append(buf, '}')
	}
	return buf, false
}

// appendExtensions appends the fields that only some problem documents have.
func appendExtensions(dst []byte, e *Sealed, occasion Occasion) []byte {
	if e.Detail != "" {
		dst = append(dst, `,"reason":"`...)
		dst = append(dst, escapeJSON(e.Detail)...)
		dst = append(dst, '"')
	}
	if !occasion.IsNative {
		return dst
	}

	if len(occasion.Limit) > 0 {
		dst = append(dst, `,"limit":"`...)
		dst = appendVisible(dst, occasion.Limit)
		dst = append(dst, '"')
	}
	isLimit := e.Code == QuotaExceeded.Code || e.Status == http.StatusTooManyRequests || e.Status == http.StatusPaymentRequired
	if isLimit && occasion.RetryAfter > 0 {
		dst = strconv.AppendInt(append(dst, `,"retryAfter":`...), occasion.RetryAfter, 10)
	}
	return dst
}

// appendVisible appends visible ASCII, escaped for a JSON string.
func appendVisible(dst, text []byte) []byte {
	for _, c := range text {
		if c == '"' || c == '\\' {
			dst = append(dst, '\\')
		}
		dst = append(dst, c)
	}
	return dst
}

// escapeJSON escapes s for a JSON string.
func escapeJSON(s string) []byte {
	var b bytes.Buffer
	e := json.NewEncoder(&b)
	e.SetEscapeHTML(false)
	if err := e.Encode(s); err != nil { // a string always encodes
		panic(err)
	}
	return b.Bytes()[1 : b.Len()-len("\"\n")]
}

// title is a placeholder that only the problem template may use.
const title = "title"

// piece is literal JSON followed by a placeholder. The last piece has no placeholder.
type piece struct {
	before []byte
	name   string
	// isNumber is true if the placeholder is a JSON number rather than part of a string.
	isNumber bool
}

// parseTemplate splits a JSON template at the {name} placeholders in its string values. Object keys are left alone.
func parseTemplate(value []byte, names []string) (pieces []piece, err error) {
	var compact bytes.Buffer
	if err := json.Compact(&compact, value); err != nil {
		return nil, errors.New("the body is not valid JSON")
	}

	c := templateParser{names: names}
	for rest := compact.Bytes(); len(rest) > 0; {
		end := 1
		if rest[0] == '"' {
			end = stringEnd(rest)
			if end == len(rest) || rest[end] != ':' {
				c.addString(rest[:end])
				rest = rest[end:]
				continue
			}
		}
		c.before = append(c.before, rest[:end]...)
		rest = rest[end:]
	}
	return append(c.pieces, piece{before: c.before}), nil
}

// stringEnd returns the length of the JSON string at the start of b.
func stringEnd(b []byte) int {
	for i := 1; ; i++ {
		switch b[i] {
		case '\\':
			i++
		case '"':
			return i + 1
		}
	}
}

// templateParser collects pieces. before is the literal JSON since the last placeholder.
type templateParser struct {
	names  []string
	pieces []piece
	before []byte
}

func (c *templateParser) endPiece(name string, isNumber bool) {
	c.pieces = append(c.pieces, piece{c.before, name, isNumber})
	c.before = nil
}

// addString processes one quoted string.
func (c *templateParser) addString(quoted []byte) {
	var s string
	if err := json.Unmarshal(quoted, &s); err != nil {
		panic(err) // json.Compact has validated it
	}
	if name, ok := c.numericPlaceholder(s); ok {
		c.endPiece(name, true)
		return
	}

	c.before = append(c.before, '"')
	for s != "" {
		at, name := c.next(s)
		c.before = append(c.before, escapeJSON(s[:at])...)
		if name == "" {
			break
		}
		c.endPiece(name, false)
		s = s[at+len(name)+len("{}"):]
	}
	c.before = append(c.before, '"')
}

// numericPlaceholder reports whether s consists of a single numeric placeholder.
func (c *templateParser) numericPlaceholder(s string) (name string, ok bool) {
	at, name := c.next(s)
	switch name {
	case "code", "status", "retryAfter":
		return name, at == 0 && len(s) == len(name)+len("{}")
	}
	return "", false
}

// next finds the first placeholder in s. If there is none, at is len(s).
func (c *templateParser) next(s string) (at int, name string) {
	at = len(s)
	for _, n := range c.names {
		if i := strings.Index(s, "{"+n+"}"); i >= 0 && i < at {
			at, name = i, n
		}
	}
	return at, name
}
