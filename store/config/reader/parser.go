package reader

import (
	"fmt"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/source"
	"github.com/tollgate/tollgate/store/config/spelling"
)

// Parser reads the values of one document and collects its problems. After reporting a problem, its methods
// return zero values, which is safe because an invalid document is never used.
type Parser struct {
	Opts               Options
	Problems, Warnings source.Report
	// Edits lists the changes to make in the stored document.
	Edits []source.Edit
	// Needs is the feature level that the values read so far require.
	Needs uint32

	// claimHeaders lists the headers that are set from token claims, in lowercase.
	claimHeaders []string
}

// Warn records a warning about v.
func (p *Parser) Warn(v source.Value, format string, args ...any) {
	p.Warnings.Add(v.At, v.Path, fmt.Sprintf(format, args...))
}

// Fail records a problem with v.
func (p *Parser) Fail(v source.Value, format string, args ...any) {
	p.Problems.Add(v.At, v.Path, fmt.Sprintf(format, args...))
}

// InvalidValue reports that v is invalid. The want argument describes the expected value.
func (p *Parser) InvalidValue(v source.Value, want string) {
	p.Fail(v, "must be %s, not %s", want, Show(v))
}

// Show formats a value for an error message.
func Show(v source.Value) string {
	switch k := v.Kind(); k {
	case source.KindObject, source.KindArray:
		return string(k)
	}
	return source.Shorten(v.Raw, source.MaxShown)
}

// Quoted formats a string for an error message.
func Quoted(s string) string { return source.Shorten(source.Quote(s), source.MaxShown) }

// Text decodes and validates a string.
func (p *Parser) Text(v source.Value, want string) (string, bool) {
	if v.Kind() != source.KindString {
		p.InvalidValue(v, want)
		return "", false
	}
	s := v.Text()
	if strings.ContainsRune(s, utf8.RuneError) {
		p.Fail(v, "contains U+FFFD, which suggests the wrong encoding: must be %s", want)
		return "", false
	}
	return strings.Clone(s), true // don't pin the whole document in memory
}

// WholeNumber parses an integer within the given bounds. It returns 0 and false for any other value.
func WholeNumber(v source.Value, low, high int64) (n int64, ok bool) {
	n, err := strconv.ParseInt(v.Raw, 10, 64)
	if v.Kind() != source.KindNumber || err != nil || n < low || n > high {
		return 0, false
	}
	return n, true
}

// Decimal reads a number within the given bounds.
func (p *Parser) Decimal(v source.Value, low, high int64) *config.Decimal {
	d, ok := config.ParseDecimal(v.Raw)
	inRange := d >= config.Decimal(low)*config.One && d <= config.Decimal(high)*config.One
	if v.Kind() != source.KindNumber || !ok || !inRange {
		p.InvalidValue(v, fmt.Sprintf("a number from %d to %d with at most %d decimal places",
			low, high, config.DecimalDigits))
		return nil
	}
	return &d
}

// Secret reads a secret of at most the given number of bytes, and keeps it out of error messages. If v is
// config.SecretPlaceholder, Secret calls stored for the JSON of the secret that it stands for, and schedules an
// edit that restores it.
func (p *Parser) Secret(v source.Value, maxBytes int, stored func(*source.Path) (raw string, ok bool)) string {
	const want = "a non-empty string"
	if v.Kind() != source.KindString {
		p.Fail(v, "must be %s, not %s", want, v.Kind())
		return ""
	}

	s, ok := p.Text(v, want)
	switch {
	case ok && s == "":
		p.Fail(v, "is empty: must be the secret")
	case s == config.SecretPlaceholder && !p.Opts.KeepPlaceholders:
		kept, ok := stored(v.Path)
		if !ok {
			p.Fail(v, "is the placeholder for a secret that an export masked, "+
				"but no secret is stored for this field: export with secrets, or enter the secret here")
			return ""
		}
		p.Edits = append(p.Edits, source.Edit{From: v.At, To: v.At + len(v.Raw), With: kept})
		return strings.Clone(source.DecodeString(kept))
	case len(s) > maxBytes:
		p.Fail(v, "has %d bytes, but the limit is %d", len(s), maxBytes)
	}
	return s
}

// Missing reports that the object v lacks a field. The want argument describes the expected value.
func (p *Parser) Missing(v source.Value, name, want string) {
	for _, m := range v.Fields() {
		if m.Key != name && spelling.Nearest(m.Key, []string{name}) != "" {
			want += "; is " + Quoted(m.Key) + " a misspelling?"
			break
		}
	}
	p.Problems.Add(v.At, v.Path.Field(name), "is missing: must be "+want)
}
