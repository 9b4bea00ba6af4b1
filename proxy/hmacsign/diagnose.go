package hmacsign

import (
	"net/url"
	"regexp"
	"slices"
	"strings"
)

// Mistake diagnoses an invalid signature by trying common client errors. It describes the error that matches,
// or returns "" if none does. The key argument is the API name, and host is the request's Host. Mistake
// computes up to a thousand signatures, so it must not be used on the request path.
func (v *Verifier) Mistake(method, target, key, host, timestamp, authorization string) string {
	if len(target) > maxGuessed {
		return ""
	}

	signatures := []string{authorization}
	mistakes := []string{""}
	if _, after, ok := strings.Cut(authorization, " "); ok { // HMAC …, Basic …
		signatures = append(signatures, strings.TrimSpace(after))
		mistakes = append(mistakes, "a prefix before the signature")
	}

	for i, sent := range signatures {
		for _, r := range targetVariants(target, key, host) {
			if v.signed(method, []byte(r.text), []byte(timestamp), []byte(sent)) {
				return joinMistakes(r.mistake, mistakes[i])
			}
		}
		// Don't combine target errors with timestamp or method errors.
		for _, stamp := range timestampVariants(timestamp) {
			for _, m := range methodVariants(method) {
				if v.signed(m.text, []byte(target), []byte(stamp.text), []byte(sent)) {
					return joinMistakes(m.mistake, stamp.mistake, mistakes[i])
				}
			}
		}
	}
	return ""
}

// maxGuessed is the length of the longest target to diagnose, in bytes.
const maxGuessed = 8 << 10

// variant is a string that the client might have signed, with a description of the error.
type variant struct{ text, mistake string }

// joinMistakes joins the non-empty descriptions.
func joinMistakes(mistakes ...string) string {
	return strings.Join(slices.DeleteFunc(mistakes, func(w string) bool { return w == "" }), ", ")
}

func methodVariants(method string) []variant {
	return []variant{{method, ""}, {strings.ToLower(method), "the method in lower case"}}
}

// zeroSeconds matches the seconds that Java's OffsetDateTime.toString omits.
var zeroSeconds = regexp.MustCompile(`(T\d\d:\d\d):00(\.0+)?([+\-Z])`)

func timestampVariants(stamp string) []variant {
	list := []variant{{stamp, ""}}
	add := func(text, mistake string) {
		if text != stamp {
			list = append(list, variant{text, mistake})
		}
	}

	add(zeroSeconds.ReplaceAllString(stamp, "$1$3"),
		"the timestamp without its seconds, which Java's OffsetDateTime.toString() omits when they are :00")
	add(strings.Replace(stamp, "+00:00", "Z", 1), "the timestamp with Z instead of +00:00")
	if before, ok := strings.CutSuffix(stamp, "Z"); ok {
		add(before+"+00:00", "the timestamp with +00:00 instead of Z")
	}
	add(stamp+"\n", "a newline after the timestamp")
	add("", "no timestamp")
	return list
}

// targetVariants returns variants of the target, most likely first.
func targetVariants(target, key, host string) []variant {
	list := []variant{{target, ""}}
	// Each step adds a changed copy of every variant so far.
	step := func(mistake string, change func(string) string) {
		for _, r := range slices.Clone(list) {
			text := change(r.text)
			if !slices.ContainsFunc(list, func(other variant) bool { return other.text == text }) {
				list = append(list, variant{text, joinMistakes(r.mistake, mistake)})
			}
		}
	}

	step("the target without /"+key, func(s string) string {
		rest, ok := strings.CutPrefix(s, "/"+key)
		switch {
		case ok && (rest == "" || rest[0] == '?'):
			return "/" + rest
		case ok && rest[0] == '/':
			return rest
		}
		return s
	})
	step("the target decoded", decode)
	step("the target re-encoded", reencode)
	step("the query re-encoded", reencodeQuery)
	step("the target with %2F instead of %2f", func(s string) string { return hexCase(s, strings.ToUpper) })
	step("the target with %2f instead of %2F", func(s string) string { return hexCase(s, strings.ToLower) })
	step("the target without its query", func(s string) string {
		path, _, _ := strings.Cut(s, "?")
		return path
	})
	step("a trailing slash that was not sent", func(s string) string {
		path, query, isQuery := strings.Cut(s, "?")
		if strings.HasSuffix(path, "/") {
			return s
		}
		if isQuery {
			return path + "/?" + query
		}
		return path + "/"
	})

	if host != "" {
		for _, prefix := range []string{"https://" + host, "http://" + host, host} {
			for _, r := range slices.Clone(list) {
				if strings.HasPrefix(r.text, "/") {
					list = append(list, variant{prefix + r.text, joinMistakes("the host before the target", r.mistake)})
				}
			}
		}
	}
	return list
}

func decode(s string) string {
	path, query, isQuery := strings.Cut(s, "?")
	if p, err := url.PathUnescape(path); err == nil {
		path = p
	}
	if !isQuery {
		return path
	}
	if q, err := url.QueryUnescape(query); err == nil {
		query = q
	}
	return path + "?" + query
}

// reencode mimics a library that parses and re-encodes a URL.
func reencode(s string) string {
	path, query, isQuery := strings.Cut(s, "?")
	if p, err := url.PathUnescape(path); err == nil {
		path = (&url.URL{Path: p}).EscapedPath()
	}
	if isQuery {
		return reencodeQuery(path + "?" + query)
	}
	return path
}

// reencodeQuery re-encodes the query and sorts it by name, as most libraries do.
func reencodeQuery(s string) string {
	path, query, isQuery := strings.Cut(s, "?")
	if !isQuery {
		return s
	}
	values, err := url.ParseQuery(query)
	if err != nil {
		return s
	}
	return path + "?" + values.Encode()
}

var encodedByte = regexp.MustCompile(`%[0-9A-Fa-f]{2}`)

func hexCase(s string, change func(string) string) string {
	return encodedByte.ReplaceAllStringFunc(s, change)
}
