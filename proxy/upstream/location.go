package upstream

import (
	"bytes"
	"strings"
)

// Below removes the backend's address and path from a Location. rest is the part after the
// backend's path: rest is empty, or begins with "/", "?" or "#". ok is false if the location is on
// another host, is outside of the backend's path, or is relative to the path of the request.
//
// asHost is the Host header of the request, if it differs from the backend's own address, else
// empty. The backend may use this host in a Location, with http or https.
func (s *Server) Below(location, asHost []byte) (rest []byte, ok bool) {
	path := location
	if !bytes.HasPrefix(location, slash) || bytes.HasPrefix(location, doubleSlash) {
		if path, ok = s.cutAddress(location, asHost); !ok {
			return nil, false
		}
	}
	return CutPath(path, []byte(s.base))
}

// CutPath removes a prefix of whole segments from a path. The path may have a query or a fragment.
func CutPath(path, prefix []byte) (rest []byte, ok bool) {
	rest, ok = bytes.CutPrefix(path, prefix)
	if !ok || len(rest) > 0 && strings.IndexByte("/?#", rest[0]) < 0 {
		return nil, false
	}
	return rest, true
}

// Within removes the path of the backend's URL from a path on the backend that has responded. rest
// is empty if both paths are equal, or if path is a parent of the URL's path. ok is false for all
// other paths, and if the URL has no path.
func (g *Group) Within(a *Response, path []byte) (rest []byte, ok bool) {
	base := []byte(a.from.base)
	if len(base) == 0 {
		return nil, false
	}
	if rest, ok = CutPath(path, base); !ok {
		_, ok = CutPath(base, bytes.TrimRight(path, "/"))
	}
	return rest, ok
}

var slash, doubleSlash = []byte("/"), []byte("//")

// cutAddress removes scheme, host and port from a URL. ok is false if they are not those of the
// backend.
func (s *Server) cutAddress(url, asHost []byte) (path []byte, ok bool) {
	scheme, rest, ok := bytes.Cut(url, []byte(":"))
	if !ok {
		scheme, rest = nil, url
	}
	if bytes.HasPrefix(url, doubleSlash) { // the URL has the scheme of the request
		scheme, rest = nil, url
	}
	rest, ok = bytes.CutPrefix(rest, doubleSlash)
	if !ok {
		return nil, false
	}
	end := bytes.IndexAny(rest, "/?#")
	if end < 0 {
		end = len(rest)
	}
	if len(asHost) > 0 && bytes.EqualFold(rest[:end], asHost) && (scheme == nil || isHTTP(scheme)) {
		return rest[end:], true
	}
	if scheme != nil && !strings.EqualFold(string(scheme), s.scheme()) {
		return nil, false
	}
	return rest[end:], strings.EqualFold(s.withPort(string(rest[:end])), s.withPort(s.host))
}

func isHTTP(scheme []byte) bool {
	return strings.EqualFold(string(scheme), "http") || strings.EqualFold(string(scheme), "https")
}

// withPort adds the default port of the scheme to a host without a port.
func (s *Server) withPort(host string) string {
	host = strings.TrimSuffix(host, ":")
	if i := strings.LastIndexByte(host, ':'); i > strings.LastIndexByte(host, ']') {
		return host
	}
	if s.tls != nil {
		return host + ":443"
	}
	return host + ":80"
}

func (s *Server) scheme() string {
	if s.tls != nil {
		return "https"
	}
	return "http"
}
