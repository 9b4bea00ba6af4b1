package apierror

import (
	"bytes"
	"encoding/json"
	"errors"
	"net/http"
	"strconv"
	"strings"

	"github.com/tollgate/tollgate/store/catalog"
)

// Form is how clients of a domain get its errors (plugin ERRORS). A nil Form leaves each
// error as it is. It is read-only and safe for concurrent use.
type Form struct {
	statuses    map[int]int
	contentType []byte
	// pieces make the body; nil: the body is that of the error.
	pieces []piece
}

// Occasion is what the errors of different requests differ in.
type Occasion struct {
	// RequestID is visible ASCII.
	RequestID []byte
	// RetryAfter is in seconds; 0: the client is not told when to come again.
	RetryAfter int64
}

var (
	toastType   = []byte(ContentType)
	problemType = []byte("application/problem+json")
	ownType     = []byte("application/json")
)

// problem is the body of ErrorsProblem. The usual phrase of the status is the title where
// the type is about:blank (RFC 9457, 4.2.1).
const problem = `{"type":"about:blank","title":"{title}","status":"{status}","detail":"{message}","code":"{code}","requestId":"{requestId}"}`

// NewForm makes the Form of a domain; from may be nil.
func NewForm(from *catalog.Errors) (f *Form, err error) {
	if from == nil {
		return nil, nil
	}
	f = &Form{statuses: from.Statuses, contentType: toastType}
	switch {
	case from.Body != nil:
		f.contentType = ownType
		f.pieces, err = cut(from.Body, catalog.ErrorValues)
	case from.Format == catalog.ErrorsProblem:
		f.contentType = problemType
		f.pieces, err = cut([]byte(problem), append([]string{title}, catalog.ErrorValues...))
	}
	return f, err
}

// Status is the status that clients get for an error code whose usual one is given.
func (f *Form) Status(code, usual int) int {
	if f != nil {
		if status, ok := f.statuses[code]; ok {
			return status
		}
	}
	return usual
}

// ContentType is the type of the bodies.
func (f *Form) ContentType() []byte {
	if f == nil {
		return toastType
	}
	return f.contentType
}

// Body is the body of an error. It may be that of e, which lasts and must not be changed,
// or is appended to room.
func (f *Form) Body(room []byte, e *Sealed, about Occasion) (body []byte, lasts bool) {
	if f == nil || f.pieces == nil {
		return e.Body, true
	}
	status := f.Status(e.Code, e.Status)
	for i := range f.pieces {
		p := &f.pieces[i]
		room = append(room, p.before...)
		switch p.name {
		case "code":
			room = strconv.AppendInt(room, int64(e.Code), 10)
		case "status":
			room = strconv.AppendInt(room, int64(status), 10)
		case "message":
			room = append(room, e.message...)
		case "requestId":
			room = appendVisible(room, about.RequestID)
		case "retryAfter":
			if about.RetryAfter > 0 {
				room = strconv.AppendInt(room, about.RetryAfter, 10)
			} else if p.alone {
				room = append(room, "null"...)
			}
		case title:
			if phrase := http.StatusText(status); phrase != "" {
				room = append(room, phrase...) // none has a quotation mark
			} else {
				room = append(room, e.message...)
			}
		}
	}
	return room, false
}

// appendVisible appends visible ASCII as it stands in a JSON text.
func appendVisible(dst, text []byte) []byte {
	for _, c := range text {
		if c == '"' || c == '\\' {
			dst = append(dst, '\\')
		}
		dst = append(dst, c)
	}
	return dst
}

// inText is s as it stands in a JSON text.
func inText(s string) []byte {
	var b bytes.Buffer
	e := json.NewEncoder(&b)
	e.SetEscapeHTML(false)
	if err := e.Encode(s); err != nil { // a string always encodes
		panic(err)
	}
	return b.Bytes()[1 : b.Len()-len("\"\n")]
}

// title is a value that only problem has.
const title = "title"

// piece is JSON, and the name of the value behind it; the last piece has none.
type piece struct {
	before []byte
	name   string
	// alone is true where the value is no part of a text.
	alone bool
}

// cut finds the names in braces in the texts of a JSON value. Keys of objects are no texts.
func cut(value []byte, names []string) (pieces []piece, err error) {
	var compact bytes.Buffer
	if err := json.Compact(&compact, value); err != nil {
		return nil, errors.New("the body is no JSON")
	}
	c := cutter{names: names}
	for rest := compact.Bytes(); len(rest) > 0; {
		end := 1
		if rest[0] == '"' {
			end = textEnd(rest)
			if end == len(rest) || rest[end] != ':' {
				c.text(rest[:end])
				rest = rest[end:]
				continue
			}
		}
		c.before = append(c.before, rest[:end]...)
		rest = rest[end:]
	}
	return append(c.pieces, piece{before: c.before}), nil
}

// textEnd is where the JSON text ends that b begins with.
func textEnd(b []byte) int {
	for i := 1; ; i++ {
		switch b[i] {
		case '\\':
			i++
		case '"':
			return i + 1
		}
	}
}

// cutter gathers pieces; before is what comes before the next name.
type cutter struct {
	names  []string
	pieces []piece
	before []byte
}

func (c *cutter) end(name string, alone bool) {
	c.pieces = append(c.pieces, piece{c.before, name, alone})
	c.before = nil
}

// text takes a text with its quotation marks.
func (c *cutter) text(quoted []byte) {
	var s string
	if err := json.Unmarshal(quoted, &s); err != nil {
		panic(err) // json.Compact has read it
	}
	if name, ok := c.alone(s); ok {
		c.end(name, true)
		return
	}
	c.before = append(c.before, '"')
	for s != "" {
		at, name := c.next(s)
		c.before = append(c.before, inText(s[:at])...)
		if name == "" {
			break
		}
		c.end(name, false)
		s = s[at+len(name)+len("{}"):]
	}
	c.before = append(c.before, '"')
}

// alone tells whether a text is one value that is a number.
func (c *cutter) alone(s string) (name string, ok bool) {
	at, name := c.next(s)
	switch name {
	case "code", "status", "retryAfter":
		return name, at == 0 && len(s) == len(name)+len("{}")
	}
	return "", false
}

// next finds the first name in braces; without one, at is the end.
func (c *cutter) next(s string) (at int, name string) {
	at = len(s)
	for _, n := range c.names {
		if i := strings.Index(s, "{"+n+"}"); i >= 0 && i < at {
			at, name = i, n
		}
	}
	return at, name
}
