package http1

import (
	"bytes"

	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/proxy/header"
	"github.com/tollgate/tollgate/proxy/httpreq"
	"github.com/tollgate/tollgate/proxy/internal/httpsyntax"
)

var (
	badRequestLine = apierror.Malformed("the request line is not METHOD target HTTP/1.1")
	badVersion     = apierror.Malformed("HTTP version not 1.1 or 1.0")
	bareLF         = apierror.Malformed(string(httpsyntax.BareLF))
	folded         = apierror.Malformed(string(httpsyntax.Folded))
	badName        = apierror.Malformed("header name is not a token, or has an underscore")
	badFraming     = apierror.Malformed(string(httpsyntax.BadFraming))
	badConnection  = apierror.Malformed("Connection names a header that must reach the endpoint server")
)

// connOptions holds a request's connection-level options.
type connOptions struct {
	// closes is true if the client asked to close the connection.
	closes bool
	// expectsContinue is true if the client waits for "100 Continue" before sending the body.
	expectsContinue bool
	// trailers is true if the client accepts trailers.
	trailers bool
}

// ReadHead parses a request head, reading at most maxFields+1 header fields. On error, h contains the parts
// that were readable.
func ReadHead(text []byte, h *httpreq.Head, maxFields int) error {
	_, err := readHead(text, h, maxFields)
	if err != nil {
		salvage(text, h, maxFields)
	}
	return err
}

// readHead parses a request head strictly. fasthttp's parser joins folded lines, accepts a bare LF and allows
// spaces in names, so a backend might interpret the same bytes as a different header or request.
func readHead(text []byte, h *httpreq.Head, maxFields int) (opts connOptions, err error) {
	line, block, _ := bytes.Cut(text, crlf)
	var version []byte
	var ok bool
	if h.Method, line, ok = bytes.Cut(line, space); !ok {
		return opts, badRequestLine
	}
	if h.Target, version, ok = bytes.Cut(line, space); !ok {
		return opts, badRequestLine
	}
	h.Old = string(version) == "HTTP/1.0"
	if !h.Old && string(version) != "HTTP/1.1" {
		return opts, badVersion
	}

	var seen header.Traits
	if h.Fields, seen, err = httpsyntax.Fields(h.Fields, block, maxFields); err != nil {
		return opts, rejection(err)
	}
	if seen&(header.ContentLength|header.TransferEncoding) != 0 {
		h.Length, err = httpsyntax.BodyLength(h.Fields)
		if err != nil || (h.Length == httpreq.Chunked && h.Old) { // RFC 9112 6.1
			return opts, badFraming
		}
	}
	if seen&header.Trailer != 0 && h.Length != 0 {
		h.Announced = appendTokens(h.Announced, h.Fields, header.Trailer)
	}

	if h.Old { // RFC 9110 10.1.1, RFC 9112 9.3
		opts.closes = !hasToken(h.Fields, header.Connection, "keep-alive")
	} else if seen&header.Expect != 0 {
		opts.expectsContinue = hasToken(h.Fields, header.Expect, "100-continue")
	}
	opts.trailers = seen&header.TE != 0 && hasToken(h.Fields, header.TE, "trailers")
	if seen&header.Connection != 0 {
		err = opts.readConnection(h, seen)
	}
	return opts, err
}

var crlf, space = []byte("\r\n"), []byte(" ")

// rejection maps an httpsyntax error to an error response.
func rejection(err error) error {
	switch err {
	case httpsyntax.BareLF:
		return bareLF
	case httpsyntax.Folded:
		return folded
	}
	return badName
}

// readConnection marks the headers listed in Connection as hop-by-hop, and collects the protocols that the
// client wants to upgrade to (RFC 9110 7.8).
func (o *connOptions) readConnection(h *httpreq.Head, seen header.Traits) error {
	upgrades := false
	for i := range h.Fields {
		if h.Fields[i].Traits&header.Connection == 0 {
			continue
		}
		token, rest, done := header.NextToken(h.Fields[i].Value)
		for ; !done; token, rest, done = header.NextToken(rest) {
			switch {
			case len(token) == 0 || equalFold(token, "keep-alive"):
			case equalFold(token, "close"):
				o.closes = true
			case header.Lookup(token)&header.Protected != 0:
				return badConnection
			default:
				upgrades = upgrades || equalFold(token, "upgrade")
				h.Fields.Mark(token, header.Hop)
				h.Announced.Mark(token, header.Hop)
			}
		}
	}

	if upgrades && seen&header.Upgrade != 0 && !h.Old && string(h.Method) == "GET" && h.Length == 0 {
		h.Upgrade = appendProtocols(h.Upgrade, h.Fields)
	}
	return nil
}

// appendProtocols appends the acceptable protocols from the Upgrade header. It excludes h2c, TLS and the like,
// which could carry requests past the gateway's checks.
func appendProtocols(list []byte, fields header.List) []byte {
	for i := range fields {
		if fields[i].Traits&header.Upgrade == 0 {
			continue
		}
		token, rest, done := header.NextToken(fields[i].Value)
		for ; !done; token, rest, done = header.NextToken(rest) {
			name, version, _ := bytes.Cut(token, []byte{'/'})
			wellFormed := header.IsToken(name) && (len(version) == 0 || header.IsToken(version))
			if !wellFormed || isHTTP(name) {
				continue
			}
			if len(list) > 0 {
				list = append(list, ", "...)
			}
			list = append(list, token...)
		}
	}
	return list
}

// isHTTP reports whether a protocol can carry HTTP requests.
func isHTTP(name []byte) bool {
	for _, p := range [...]string{"h2c", "h2", "h3", "http", "tls"} {
		if equalFold(name, p) {
			return true
		}
	}
	return false
}

// appendTokens appends the header names listed in the fields that have the given traits.
func appendTokens(names, fields header.List, traits header.Traits) header.List {
	for i := range fields {
		if fields[i].Traits&traits == 0 {
			continue
		}
		token, rest, done := header.NextToken(fields[i].Value)
		for ; !done; token, rest, done = header.NextToken(rest) {
			names = append(names, header.Field{Name: token, Traits: header.Lookup(token)})
		}
	}
	return names
}

// hasToken reports whether any field with the given traits contains a token.
func hasToken(fields header.List, traits header.Traits, want string) bool {
	for i := range fields {
		if fields[i].Traits&traits == 0 {
			continue
		}
		token, rest, done := header.NextToken(fields[i].Value)
		for ; !done; token, rest, done = header.NextToken(rest) {
			if equalFold(token, want) {
				return true
			}
		}
	}
	return false
}

func equalFold(value []byte, want string) bool {
	return len(value) == len(want) && bytes.EqualFold(value, []byte(want))
}

// salvage extracts the usable parts of an incomplete or malformed head.
func salvage(text []byte, h *httpreq.Head, maxFields int) {
	h.Reset()
	line, rest, _ := bytes.Cut(text, crlf)
	h.Method, line, _ = bytes.Cut(line, space)
	h.Target, _, _ = bytes.Cut(line, space)

	for len(rest) > 0 && len(h.Fields) < maxFields {
		line, rest, _ = bytes.Cut(rest, crlf)
		if len(line) == 0 {
			return
		}
		if f, err := httpsyntax.Split(line); err == nil {
			h.Fields = append(h.Fields, f)
		}
	}
}
