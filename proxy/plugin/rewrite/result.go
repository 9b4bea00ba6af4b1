package rewrite

import (
	"unicode/utf8"

	"github.com/tollgate/tollgate/proxy/internal/httpsyntax"
)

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
