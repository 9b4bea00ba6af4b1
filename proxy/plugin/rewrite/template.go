package rewrite

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/tollgate/tollgate/proxy/internal/httpsyntax"
)

// piece is literal text followed by a group reference, or 0 for none.
type piece struct {
	text  string
	group int
}

// parseTemplate parses a rewriteUri, given the names of the pattern's groups. query is the part after the first
// question mark, or nil.
func parseTemplate(form string, groups []string) (path, query []piece, err error) {
	if err := checkText(form); err != nil {
		return nil, nil, err
	}

	before, after, hasQuery := strings.Cut(form, "?")
	path, err = parsePieces(before, 0, groups)
	if err != nil {
		return nil, nil, err
	}
	startsWithGroup := len(path) > 0 && path[0].text == "" && path[0].group != 0
	if !strings.HasPrefix(before, "/") && !startsWithGroup {
		return nil, nil, errors.New(`does not begin with "/" or a group: ` +
			`it must be a path, because the scheme and host come from the backend's URL`)
	}
	if err := checkPieces(path); err != nil || !hasQuery {
		return path, nil, err
	}

	if after == "" {
		return nil, nil, errors.New("has an empty query: remove the ?, since the client's query is kept anyway")
	}
	query, err = parsePieces(after, len(before)+1, groups)
	if err != nil {
		return nil, nil, err
	}
	return path, query, checkQuery(query)
}

// parsePieces parses one part of a rewriteUri. The from argument is that part's byte offset.
func parsePieces(form string, from int, groups []string) ([]piece, error) {
	var pieces []piece
	var text strings.Builder
	for i := 0; i < len(form); {
		r, n := utf8.DecodeRuneInString(form[i:])
		group := 0
		var err error
		switch {
		case r == '\\':
			return nil, fmt.Errorf("has a backslash at byte %d, which servers treat as a slash or reject", from+i)
		case r == ' ' || r == '#':
			return nil, fmt.Errorf("has %q at byte %d, which is not valid in a path or query; "+
				"write %%%%%02X for the literal character", r, from+i, r)
		case r == '}':
			return nil, fmt.Errorf(`unmatched "}" at byte %d: write {name}`, from+i)
		case r == '{':
			group, n, err = namedReference(form[i:], groups)
		case r == '%':
			group, n, err = numberedReference(form[i:], groups)
		}
		if err != nil {
			return nil, fmt.Errorf("at byte %d: %w", from+i, err)
		}

		switch {
		case group > 0:
			pieces = append(pieces, piece{text.String(), group})
			text.Reset()
		case r == '%':
			text.WriteByte('%')
		default:
			writeEncoded(&text, form[i:i+n])
		}
		i += n
	}

	if text.Len() > 0 {
		pieces = append(pieces, piece{text: text.String()})
	}
	return pieces, nil
}

// namedReference parses the {name} at the start of s.
func namedReference(s string, groups []string) (group, length int, err error) {
	end := strings.IndexByte(s, '}')
	if end < 0 {
		return 0, 0, errors.New(`"{" is not closed: write {name}, or %%7B for the brace itself`)
	}

	name := s[1:end]
	at := slices.Index(groups, name)
	if name == "" || at < 0 {
		return 0, 0, fmt.Errorf("the pattern has no group {%s}", name)
	}
	return at + 1, end + 1, nil
}

// numberedReference parses the %1 or %% at the start of s. The group is 0 for %%.
func numberedReference(s string, groups []string) (group, length int, err error) {
	switch {
	case len(s) > 1 && s[1] == '%':
		return 0, 2, nil
	case len(s) < 2 || s[1] < '1' || s[1] > '9':
		return 0, 0, errors.New("% must be followed by a group number from 1 to 9, or by another %: " +
			"write %% for a percent sign and %%20 for a space")
	}

	group = int(s[1] - '0')
	if group > len(groups) {
		err = fmt.Errorf("there is no group %d: the pattern has %d", group, len(groups))
		if _, encoded := httpsyntax.Unhex(s); encoded {
			err = fmt.Errorf("%w; for the encoded character write %%%s", err, s[:3])
		}
		return 0, 0, err
	}
	return group, 2, nil
}

// writeEncoded writes a character, percent-encoding it if it is not ASCII.
func writeEncoded(to *strings.Builder, character string) {
	if len(character) == 1 {
		to.WriteString(character)
		return
	}
	for _, c := range []byte(character) {
		fmt.Fprintf(to, "%%%02X", c)
	}
}

// checkPieces rejects a template whose result would always be malformed. It substitutes x for each group,
// because that is neither a hex digit nor a dot.
func checkPieces(pieces []piece) error {
	var sample []byte
	for _, p := range pieces {
		if err := checkDecoded(p.text); err != nil {
			return err
		}
		sample = append(sample, p.text...)
		if p.group > 0 {
			if len(sample) == 0 { // a leading group must supply the slash
				sample = append(sample, '/')
			}
			sample = append(sample, 'x')
		}
	}

	if fault := faultOf(sample, false); fault != "" {
		return errors.New(fault)
	}
	return nil
}

// checkQuery rejects a query template that is invalid regardless of its groups.
func checkQuery(pieces []piece) error {
	for _, p := range pieces {
		if err := checkDecoded(p.text); err != nil {
			return err
		}
		for i := 0; i < len(p.text); i++ {
			if _, ok := httpsyntax.Unhex(p.text[i:]); p.text[i] == '%' && !ok {
				return errors.New("has invalid percent-encoding")
			}
		}
	}
	return nil
}

// appendQueryText escapes a piece of the client's path as a query value, so that it cannot add or end a
// parameter.
func appendQueryText(dst, text []byte) []byte {
	const hex = "0123456789ABCDEF"
	for _, c := range text {
		switch {
		case c >= 'a' && c <= 'z', c >= 'A' && c <= 'Z', c >= '0' && c <= '9', c == '-', c == '.', c == '_', c == '~',
			c == '%': // already encoded
			dst = append(dst, c)
		default:
			dst = append(dst, '%', hex[c>>4], hex[c&15])
		}
	}
	return dst
}
