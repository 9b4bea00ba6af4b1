package plugin

import (
	"bytes"
	"strings"

	"github.com/tollgate/tollgate/proxy/header"
	"github.com/tollgate/tollgate/store/catalog"
)

// tokenLocation is where clients send their tokens: in a cookie if isCookie is true, otherwise in a
// header. An empty name means the header Authorization.
type tokenLocation struct {
	name     []byte
	isCookie bool
}

// placeOf reads the field `from` of the plugin JWT.
func placeOf(from string) tokenLocation {
	if name, ok := strings.CutPrefix(from, catalog.TokenInCookie); ok {
		return tokenLocation{[]byte(name), true}
	}
	name := strings.TrimPrefix(from, catalog.TokenInHeader)
	if strings.EqualFold(name, "Authorization") {
		name = ""
	}
	return tokenLocation{[]byte(name), false}
}

// String describes the place for people.
func (p tokenLocation) String() string {
	switch {
	case p.isCookie:
		return "the cookie " + string(p.name)
	case len(p.name) == 0:
		return "Authorization"
	}
	return string(p.name)
}

// token returns the token at the place, or nil. one is false if there are several tokens, because
// the backend might read a token that the gateway has not checked. The gate already refuses
// several Authorization headers.
func (p tokenLocation) token(fields header.List) (token []byte, one bool) {
	switch {
	case p.isCookie:
		return cookie(fields, p.name)
	case len(p.name) == 0:
		token, _ = fields.First(header.Authorization)
		return token, true
	}
	token, one = fields.Only(p.name)
	if !one {
		_, several := fields.Value(p.name)
		return nil, !several
	}
	return token, true
}

var cookieName = []byte("Cookie")

// cookie returns the value of a cookie (RFC 6265 4.2.1). one is false if the cookie occurs with
// different values.
func cookie(fields header.List, name []byte) (value []byte, one bool) {
	for i := range fields {
		if len(fields[i].Name) != len(cookieName) || !bytes.EqualFold(fields[i].Name, cookieName) {
			continue
		}
		for rest := fields[i].Value; len(rest) > 0; {
			var pair []byte
			pair, rest, _ = bytes.Cut(rest, []byte{';'})
			key, val, _ := bytes.Cut(header.Trim(pair), []byte{'='})
			if !bytes.Equal(key, name) {
				continue
			}
			if len(val) > 1 && val[0] == '"' && val[len(val)-1] == '"' {
				val = val[1 : len(val)-1]
			}
			if value != nil && !bytes.Equal(value, val) {
				return nil, false
			}
			value = val
		}
	}
	return value, true
}
