package httpreq

import (
	"bytes"
	"strings"

	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/proxy/header"
	"github.com/tollgate/tollgate/proxy/internal/httpsyntax"
)

var (
	badName      = malformed("header name is not a token, or has an underscore")
	badValue     = malformed(string(httpsyntax.BadValue))
	duplicate    = malformed("header twice that must come once")
	badFraming   = malformed(string(httpsyntax.BadFraming))
	badHost      = malformed("Host is not a host and port")
	tooManyField = apierror.HeaderTooLarge
)

// readFields checks the header fields. seen is the rules of all of them together.
func (r *Request) readFields(h *Head) (seen header.Traits, err error) {
	r.Fields, r.Length = h.Fields, h.Length
	for i := range r.Fields {
		f := &r.Fields[i]
		if err := checkField(f); err != nil {
			return 0, err
		}
		if f.Traits == 0 {
			continue
		}
		if seen&f.Traits&header.Single != 0 {
			return 0, duplicate
		}
		seen |= f.Traits
		if err := r.note(f); err != nil {
			return 0, err
		}
	}
	r.Framed = r.Length != 0 || seen&header.ContentLength != 0
	for _, f := range h.Announced {
		if isName(f.Name) {
			r.Announced = append(r.Announced, f)
		}
	}
	return seen, nil
}

func checkField(f *header.Field) error {
	if !isName(f.Name) {
		return badName
	}
	if !httpsyntax.IsText(f.Value) {
		return badValue
	}
	return nil
}

// isName accepts tokens without underscores: programs behind CGI and WSGI read X_User as X-User, so
// one could be sent past a check of the other.
func isName(name []byte) bool {
	for _, c := range name {
		if !nameChars[c] {
			return false
		}
	}
	return len(name) > 0
}

var nameChars = func() (t [256]bool) {
	for c := range t {
		t[c] = c != '_' && header.IsToken([]byte{byte(c)})
	}
	return t
}()

// note checks the values of the fields that the gateway itself acts on.
func (r *Request) note(f *header.Field) error {
	switch {
	case f.Traits&header.Host != 0:
		if !IsHost(f.Value) {
			return badHost
		}
		r.Host = f.Value
	case f.Traits&header.ContentLength != 0:
		if httpsyntax.Length(f.Value) != r.Length {
			return badFraming
		}
	case f.Traits&header.TransferEncoding != 0:
		if r.Length != Chunked {
			return badFraming
		}
	case f.Traits&header.Expect != 0:
		if !is(f.Value, "100-continue") {
			return apierror.UnknownExpectation
		}
	}
	return nil
}

func is(value []byte, what string) bool {
	return len(value) == len(what) && bytes.EqualFold(value, []byte(what))
}

// IsHost accepts a name or address with a port or without, as Host has it. Userinfo would turn
// into an Authorization header when fasthttp sends it on.
func IsHost(b []byte) bool {
	if len(b) > 0 && b[0] == '[' {
		address, rest, ok := bytes.Cut(b[1:], []byte{']'})
		return ok && all(address, "0123456789abcdefABCDEF:.") && isPort(rest)
	}
	end := bytes.IndexByte(b, ':')
	if end < 0 {
		end = len(b)
	}
	return all(b[:end], hostChars) && isPort(b[end:])
}

const hostChars = "abcdefghijklmnopqrstuvwxyz0123456789.-ABCDEFGHIJKLMNOPQRSTUVWXYZ_~"

// isPort accepts a colon and a number, or a colon, or nothing (RFC 3986 3.2.3).
func isPort(b []byte) bool {
	if len(b) == 0 {
		return true
	}
	n := 0
	for _, c := range b[1:] {
		if c < '0' || c > '9' {
			return false
		}
		if n = n*10 + int(c-'0'); n > 65535 {
			return false
		}
	}
	return b[0] == ':'
}

func all(b []byte, chars string) bool {
	for _, c := range b {
		if strings.IndexByte(chars, c) < 0 {
			return false
		}
	}
	return len(b) > 0
}
