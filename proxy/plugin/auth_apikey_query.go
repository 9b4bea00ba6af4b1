package plugin

import (
	"bytes"
	"iter"

	"github.com/tollgate/tollgate/proxy/internal/httpsyntax"
	"github.com/tollgate/tollgate/store/config"
)

// An API key in the query is cut out of the request as soon as the API is known, so that no later step, log or
// server can see it. Only the signature check gets the original target.

// queryKey is what TakeKey removed from a request.
type queryKey struct {
	// count is the number of parameters that were removed.
	count int
	// value is the decoded key. It is empty unless a parameter had exactly the configured name.
	value []byte
	// original is the request target as it was sent, and stripped is the buffer for the one that replaces it.
	original, stripped []byte
}

// TakeKey removes the API key's parameter from the request's query, and keeps the key for authentication. It
// also works on a request that failed validation. Since every request to the API passes through here, whatever its
// route, this is also where a forged plan is hidden.
func (a *API) TakeKey(e *Exchange) {
	a.hidePlan(e)
	if a.keys == nil || a.keys.parameter == nil {
		return
	}

	r := &e.Request
	for p := range a.keys.parameter.in(r.Target) {
		taken := &e.identity().queryKey
		taken.count++
		var buf [maxParameterName]byte
		if r.Target[p.start-1] != ';' && string(appendUnescaped(buf[:0], p.name)) == a.keys.from.Query {
			taken.value = appendUnescaped(taken.value[:0], p.value)
		}
	}
	if e.state == nil || e.state.identity.queryKey.count == 0 {
		return
	}

	taken := &e.state.identity.queryKey
	taken.original = r.Target
	taken.stripped = a.keys.parameter.appendStripped(taken.stripped[:0], r.Target)
	r.Query = taken.stripped[bytes.IndexByte(taken.original, '?'):]
	r.Target = taken.stripped
}

// KeyParameters returns the API's query parameter for API keys, if any.
func (a *API) KeyParameters() KeyParameters {
	if a.keys == nil {
		return nil
	}
	return a.keys.parameter
}

// signedTarget returns the request target as the client sent it.
func (e *Exchange) signedTarget() []byte {
	if e.state != nil && e.state.identity.queryKey.count > 0 {
		return e.state.identity.queryKey.original
	}
	return e.Request.Target
}

// KeyParameters is a set of query parameters that carry API keys, by their folded names. The zero value is empty.
type KeyParameters map[string]bool

// Add adds the parameter of an API, if it has one. The argument may be nil.
func (s *KeyParameters) Add(from *config.APIKey) {
	if from == nil || from.Query == "" {
		return
	}
	if *s == nil {
		*s = KeyParameters{}
	}
	(*s)[string(fold([]byte(from.Query)))] = true
}

// has reports whether the set contains a decoded name, which it may modify.
func (s KeyParameters) has(name []byte) bool { return s[string(fold(name))] }

// Strip returns a request target without the parameters.
func (s KeyParameters) Strip(target []byte) []byte {
	if len(s) == 0 {
		return target
	}
	return s.appendStripped(nil, target)
}

// appendStripped appends a request target without the parameters, each of which takes one separator with it.
func (s KeyParameters) appendStripped(dst, target []byte) []byte {
	kept := 0 // target[:kept] is already copied or skipped
	first := bytes.IndexByte(target, '?') + 1
	for p := range s.in(target) {
		if p.start == first && p.end < len(target) { // the question mark stays for the next parameter
			dst = append(dst, target[kept:p.start]...)
			kept = p.end + 1
			first = p.end + 1
			continue
		}
		if p.start == first && kept > 0 { // no parameter is left
			return dst[:len(dst)-1]
		}
		dst = append(dst, target[kept:p.start-1]...)
		kept = p.end
	}
	return append(dst, target[kept:]...)
}

// Mask returns a request target in which the values of the parameters are hidden.
func (s KeyParameters) Mask(target []byte) string {
	var masked []byte
	kept := 0
	for p := range s.in(target) {
		if len(p.value) > 0 {
			masked = append(masked, target[kept:p.end-len(p.value)]...)
			masked = append(masked, config.SecretPlaceholder...)
			kept = p.end
		}
	}
	return string(append(masked, target[kept:]...))
}

// parameter is the part of a request target from start to end. Its name and value are still encoded.
type parameter struct {
	start, end  int
	name, value []byte
}

// maxParameterName is the size of the buffers for decoded names. Longer names are allocated.
const maxParameterName = 128

// in yields the parameters of a request target that belong to the set. Some backends also split queries at
// semicolons, so a parameter may begin after one, and then also ends at the next.
func (s KeyParameters) in(target []byte) iter.Seq[parameter] {
	return func(yield func(parameter) bool) {
		if len(s) == 0 {
			return
		}

		var buf [maxParameterName]byte
		for start := bytes.IndexByte(target, '?') + 1; start > 0 && start < len(target); {
			end := indexFrom(target, start, "&;")
			name, _, _ := bytes.Cut(target[start:end], []byte("="))
			if s.has(appendUnescaped(buf[:0], name)) {
				if target[start-1] != ';' {
					end = indexFrom(target, end, "&")
				}
				valueStart := min(start+len(name)+len("="), end)
				if !yield(parameter{start: start, end: end, name: name, value: target[valueStart:end]}) {
					return
				}
			}
			start = end + 1
		}
	}
}

// indexFrom returns the position of the first of the characters at or after start, or the length of b.
func indexFrom(b []byte, start int, chars string) int {
	if i := bytes.IndexAny(b[start:], chars); i >= 0 {
		return start + i
	}
	return len(b)
}

// appendUnescaped decodes form encoding, leaving invalid escapes unchanged.
func appendUnescaped(dst, b []byte) []byte {
	for i := 0; i < len(b); i++ {
		c := b[i]
		if c == '+' {
			c = ' '
		} else if c == '%' {
			if v, ok := httpsyntax.Unhex(b[i:]); ok {
				c = v
				i = i + 2
			}
		}
		dst = append(dst, c)
	}
	return dst
}

// fold reduces a decoded name, in place, to what the laxest backends would read. ASP.NET ignores letter case.
// PHP ignores leading spaces and reads dots and spaces as underscores, and like Rails and Express, it treats
// key[] and key[0] as key.
func fold(name []byte) []byte {
	for len(name) > 0 && name[0] == ' ' {
		name = name[1:]
	}

	for i, c := range name {
		switch {
		case c == '[':
			return name[:i]
		case c == '.' || c == ' ':
			name[i] = '_'
		case 'A' <= c && c <= 'Z':
			name[i] = c + 'a' - 'A'
		}
	}
	return name
}
