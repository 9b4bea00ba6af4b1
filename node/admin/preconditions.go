package admin

import (
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/tollgate/tollgate/store/catalog"
)

// Conditional request headers (RFC 9110, 13.1).
const (
	ifMatch     = "If-Match"
	ifNoneMatch = "If-None-Match"
)

// etag returns a draft's entity tag, which is its serial. A tag is never reused, even after the API is deleted,
// and is the same with or without secrets.
func etag(serial uint64) string { return `"` + strconv.FormatUint(serial, 10) + `"` }

// setETag sets the ETag header, bypassing canonicalization to keep the RFC's spelling.
func setETag(w http.ResponseWriter, serial uint64) { w.Header()["ETag"] = []string{etag(serial)} }

// precondition parses a request's If-Match and If-None-Match headers.
func precondition(h http.Header) (catalog.Precondition, error) {
	match := strings.Join(h.Values(ifMatch), ",")
	none := strings.Join(h.Values(ifNoneMatch), ",")
	_, hasMatch := h[ifMatch]
	_, hasNone := h[ifNoneMatch]
	switch {
	case hasMatch && hasNone:
		return catalog.Precondition{}, rejection(http.StatusBadRequest, "%s and %s: send only one of them",
			ifMatch, ifNoneMatch)
	case hasNone && strings.TrimSpace(none) != "*":
		return catalog.Precondition{}, rejection(http.StatusBadRequest,
			"%s must be *, which requires that the API does not exist, got %s",
			ifNoneMatch, printable(none))
	case hasNone:
		return catalog.Precondition{Absent: true}, nil
	case !hasMatch:
		return catalog.Precondition{}, nil
	case strings.TrimSpace(match) == "*":
		return catalog.Precondition{Present: true}, nil
	}

	serials, err := serialsOf(match)
	if err != nil {
		return catalog.Precondition{}, err
	}
	if len(serials) == 0 { // none of the tags could match a draft
		return catalog.Precondition{}, ErrPrecondition
	}
	return catalog.Precondition{Serials: serials}, nil
}

// creationPrecondition parses If-None-Match for a resource that has no entity tag, and therefore rejects If-Match.
func creationPrecondition(h http.Header) (catalog.Precondition, error) {
	if _, ok := h[ifMatch]; ok {
		return catalog.Precondition{}, rejection(http.StatusBadRequest, "this route does not support %s: remove the header",
			ifMatch)
	}
	values, ok := h[ifNoneMatch]
	if none := strings.Join(values, ","); ok && strings.TrimSpace(none) != "*" {
		return catalog.Precondition{}, rejection(http.StatusBadRequest, "%s must be *, which only allows creation, got %s",
			ifNoneMatch, printable(none))
	}
	return catalog.Precondition{Absent: ok}, nil
}

// serialsOf parses a list of entity tags. Weak and foreign tags are accepted but never match.
func serialsOf(list string) ([]uint64, error) {
	var serials []uint64
	tags := 0
	for rest := strings.Trim(list, " \t,"); rest != ""; rest = strings.TrimLeft(rest, " \t,") {
		tag, after, ok := cutTag(rest)
		tags++
		if !ok || tags > catalog.MaxPreconditionSerials {
			return nil, rejection(http.StatusBadRequest,
				`%s must be * or a list of at most %d entity tags from an ETag header, such as "123", got %s`,
				ifMatch, catalog.MaxPreconditionSerials, printable(list))
		}
		rest = after
		if n, err := strconv.ParseUint(tag, 10, 63); err == nil && n > 0 && etag(n) == `"`+tag+`"` {
			serials = append(serials, n)
		}
	}

	if tags == 0 {
		return nil, rejection(http.StatusBadRequest, `%s is empty: must be * or an entity tag such as "123"`, ifMatch)
	}
	slices.Sort(serials)
	return slices.Compact(serials), nil
}

// cutTag removes the first tag from a list and returns it unquoted. A weak tag keeps its W/ prefix.
func cutTag(list string) (tag, after string, ok bool) {
	strong, weak := strings.CutPrefix(list, "W/")
	if !strings.HasPrefix(strong, `"`) {
		return "", "", false
	}
	end := strings.IndexByte(strong[1:], '"')
	if end < 0 {
		return "", "", false
	}

	tag = strong[1 : 1+end]
	after = strong[end+2:]
	separated := after == "" || strings.ContainsRune(" \t,", rune(after[0]))
	isSpaceOrControl := func(c rune) bool { return c < '!' || c == 0x7f }
	if !separated || strings.ContainsFunc(tag, isSpaceOrControl) {
		return "", "", false
	}
	if weak {
		tag = "W/" + tag
	}
	return tag, after, true
}

// preconditionText returns the message for an HTTP 412 response.
func preconditionText(r *http.Request) string {
	if value := strings.Join(r.Header.Values(ifMatch), ","); value != "" {
		return fmt.Sprintf(
			"the draft does not match %s: %s, because it has been changed or deleted; "+
				"fetch it again and reapply your change",
			ifMatch, printable(value))
	}
	return fmt.Sprintf("the API already exists, but %s: * requires that it does not", ifNoneMatch)
}

// rejectPrecondition rejects conditional headers on a route that would ignore them.
func rejectPrecondition(h http.Header) error {
	for _, name := range []string{ifMatch, ifNoneMatch} {
		if _, ok := h[name]; ok {
			return rejection(http.StatusBadRequest, "this route does not support %s: remove the header", name)
		}
	}
	return nil
}
