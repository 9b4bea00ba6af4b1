// Package consumercsv reads and writes CSV files of consumers and their API keys, and copes with the ways in
// which spreadsheets alter them.
package consumercsv

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"github.com/tollgate/tollgate/cmd/cli"
	"github.com/tollgate/tollgate/store/catalog"

	"github.com/tollgate/tollgate/node/admin/spreadsheet"
)

const month = `(jan|feb|mar|apr|may|jun|jul|aug|sep|oct|nov|dec)[a-z]*`

// Spreadsheets interpret some text as a formula, number, date, boolean or error. A leading apostrophe prevents
// that.
var (
	interpreted = regexp.MustCompile(`(?is)^([=+@\t\r-].*|[\d\s.,:/%'-]*\d[\d\s.,:/%e+'-]*|true|false|` +
		`(?-i:#[A-Z/0]+[!?]?|#{3,}|Err:\d+)|` +
		`\d+[\s./-]*` + month + `([\s./-]*\d+)*|` + month + `([\s./,-]*\d+)+)$`)
	protected = regexp.MustCompile(`^'+`)
	// formulaOfText matches ="0017", which other programs use for the same purpose.
	formulaOfText = regexp.MustCompile(`^="((?:[^"]|"")*)"$`)
)

// protect escapes text so that a spreadsheet leaves it unchanged. unprotect is its inverse.
func protect(text string) string {
	if strings.Contains(text, "'") { // unprotect must not mistake the text's own apostrophes for escapes
		text = embeddedEscape.ReplaceAllString(text, "$1''$2")
	}
	text = spreadsheet.EscapeEmbeddedFormulas(text)
	switch {
	case isPadded(text):
		return "'" + text + "'"
	case interpreted.MatchString(protected.ReplaceAllString(text, "")):
		return "'" + text
	}
	return text
}

func unprotect(cell string) string {
	rest, marked := strings.CutPrefix(cell, "'")
	switch {
	case marked && strings.HasSuffix(rest, "'") && isPadded(rest):
		cell = rest[:len(rest)-1]
	case marked && interpreted.MatchString(protected.ReplaceAllString(rest, "")):
		cell = rest
	case strings.HasPrefix(cell, `="`):
		if m := formulaOfText.FindStringSubmatch(cell); m != nil {
			return strings.ReplaceAll(m[1], `""`, `"`)
		}
	}

	if !strings.Contains(cell, "'") {
		return cell
	}
	return embeddedEscape.ReplaceAllString(cell, "$1$2")
}

// isPadded reports whether the trim function would remove characters from text, ignoring any apostrophes around
// it.
func isPadded(text string) bool {
	text = strings.Trim(text, "'")
	return trim(text) != text
}

// maxShownRunes is the length at which values in messages are truncated.
const maxShownRunes = 60

func shorten(value string) string {
	n := 0
	for i := range value {
		n++
		if n > maxShownRunes {
			return value[:i] + "…"
		}
	}
	return value
}

// quoted formats a value for a message.
func quoted(value string) string { return strconv.Quote(shorten(value)) }

// trim removes whitespace and invisible characters around a cell.
func trim(cell string) string {
	return strings.TrimFunc(cell, func(r rune) bool { return unicode.IsSpace(r) || unicode.Is(unicode.Cf, r) })
}

var (
	// rounded matches a long number that a spreadsheet has rounded, such as 1.23E+11. A hexadecimal key such as
	// 5e83596334400305 looks similar, but has no sign or decimal point.
	rounded = regexp.MustCompile(`^\d([.,]\d+)?[eE][+-]\d{1,3}$|^\d[.,]\d+[eE]\d{1,3}$`)
	// grouped matches a number of more than 12 digits with thousands separators.
	grouped = regexp.MustCompile(`^\d{1,3}([.,]\d{3}){4,}$`)
	// failed matches what a spreadsheet shows for a formula error or a column that is too narrow.
	failed = regexp.MustCompile(`^(#[A-Z/0]+[!?]?|#{3,}|Err:\d+)$`)
	// decimal matches an integer that was converted to floating point.
	decimal = regexp.MustCompile(`^\d+\.0$`)
	masked  = regexp.MustCompile(`\*{3}|\.{3}|…|•`)
)

// hintText explains how to keep a spreadsheet from altering digits.
const hintText = "the spreadsheet converted it to a number. Format the column as Text, enter the values again, " +
	"and save the file"

// corruption describes how another program has corrupted a cell, or returns "". If the exact argument is true,
// it also checks for numeric conversions.
func corruption(cell string, exact bool) string {
	switch {
	case failed.MatchString(cell):
		return "is " + quoted(cell) + ", which is a spreadsheet error: correct the cell and save the file again"
	case exact && rounded.MatchString(cell):
		return "is " + quoted(cell) + ": " + hintText
	case exact && decimal.MatchString(cell):
		return "is " + quoted(cell) + ": a program converted it to a decimal number. Save the column as text"
	}
	return ""
}

// spreadsheetDigits is the number of significant digits that spreadsheets keep. The rest become 0.
const spreadsheetDigits = 15

// mayBeTruncated reports whether a spreadsheet may have replaced a number's last digits with zeros.
func mayBeTruncated(cell string) bool {
	return isLongNumber(cell) && strings.Trim(cell[spreadsheetDigits:], "0") == ""
}

// isLongNumber reports whether a cell has more digits than a spreadsheet keeps.
func isLongNumber(cell string) bool {
	return len(cell) > spreadsheetDigits && strings.Trim(cell, "0123456789") == ""
}

// cellName returns a cell's name in A1 notation. Columns are numbered from 0 and rows from 1.
func cellName(column, row int) string {
	letters := ""
	for n := column + 1; n > 0; n = (n - 1) / 26 {
		letters = string(rune('A'+(n-1)%26)) + letters
	}
	return fmt.Sprint(letters, row)
}

// The words that other systems use for a consumer's status, both in headers and in cells.
var (
	suspendedWords = []string{
		"suspended", "revoked", "disabled", "blocked", "banned", "locked", "inactive", "deactivated", "deleted",
		"archived", "expired", "cancelled", "canceled", "closed", "terminated", "paused", "frozen", "rejected",
	}
	activeWords = []string{"active", "activated", "enabled", "approved", "valid"}
	// Spreadsheets save booleans in the user's language.
	trueWords  = []string{"true", "t", "yes", "y", "1", "x", "on", "wahr", "ja", "vrai", "oui", "verdadero"}
	falseWords = []string{"false", "f", "no", "n", "0", "off", "falsch", "nein", "faux", "non", "falso"}

	// date matches a timestamp in a column such as revoked_at, except for MySQL's 0000-00-00, which means
	// "never".
	date = regexp.MustCompile(`^([12]\d{3}[-/.]\d\d?[-/.]\d\d?|\d\d?[-/.]\d\d?[-/.](\d\d|[12]\d{3}))\b`)
)

// isNull reports whether a cell is a placeholder for a missing value.
func isNull(value string) bool {
	return len(value) <= 4 && slices.Contains([]string{"", "null", `\n`, "none", "nil", "n/a", "-"}, strings.ToLower(value))
}

// readStatus parses a cell in a status column. The known result is false if the cell is blank. The fault result
// describes an unrecognized value.
func readStatus(field, value string) (suspended, known bool, fault string) {
	word := strings.ToLower(value)
	isTrue := slices.Contains(trueWords, word)
	isFalse := slices.Contains(falseWords, word)
	switch {
	case slices.Contains(suspendedWords, word):
		return true, true, ""
	case slices.Contains(activeWords, word):
		return false, true, ""
	case field == columnStatus && isNull(value):
		return false, false, ""
	case field == columnStatus:
		return false, false, fmt.Sprintf("the status %s is unknown: write active or suspended", quoted(value))
	case isTrue || isFalse:
		return isTrue == (field == columnSuspended), true, ""
	case field == columnSuspended && (isNull(value) || date.MatchString(value)):
		return !isNull(value), true, ""
	}
	return false, false, fmt.Sprintf("is %s, which does not say whether the consumer is suspended: write true or false",
		quoted(value))
}

// suspension reads a row's status columns. A consumer is suspended if any of them says so, and the result is
// nil if all are blank. An unknown status never lifts a suspension, and is an error only in a column that the user chose.
func (rd *reader) suspension(r row) (result *bool, ok bool) {
	understood := true
	for _, i := range rd.statuses {
		suspended, known, fault := readStatus(rd.fields[i], unprotect(r.cell(i)))
		if fault != "" && rd.matches[i] == chosen {
			rd.faults.add(cellName(i, r.number), "%s", fault)
			return nil, false
		}
		if fault != "" {
			understood = false
			rd.addUnknownStatus(fault, position{i, r.number})
		}
		if known && (result == nil || suspended) {
			result = &suspended
		}
	}

	if !understood && result != nil && !*result {
		return nil, true
	}
	return result, true
}

// unknownStatus counts the cells that have the same unknown status.
type unknownStatus struct {
	fault string
	tally
}

// maxUnknownStatuses is the number of unknown statuses that get a warning each. The rest share one.
const maxUnknownStatuses = 20

func (rd *reader) addUnknownStatus(fault string, at position) {
	find := func(fault string) int {
		return slices.IndexFunc(rd.unknownStatuses, func(u unknownStatus) bool { return u.fault == fault })
	}
	if len(rd.unknownStatuses) >= maxUnknownStatuses && find(fault) < 0 {
		fault = "this is yet another unknown status"
	}

	i := find(fault)
	if i < 0 {
		i = len(rd.unknownStatuses)
		rd.unknownStatuses = append(rd.unknownStatuses, unknownStatus{fault: fault})
	}
	rd.unknownStatuses[i].add(at)
}

// reviewStatuses warns about unknown statuses.
func (rd *reader) reviewStatuses() {
	for _, u := range rd.unknownStatuses {
		rd.warn("%s: %s. It leaves the suspension unchanged, and a new consumer is active (%s like this)",
			u.first, u.fault, cli.Plural(u.count, "cell"))
	}
}

// hasStatusWord reports whether a column contains statuses, as opposed to states such as California.
func (rd *reader) hasStatusWord(column int) bool {
	found := errors.New("found")
	err := rd.below.each(func(r row) error {
		if _, known, _ := readStatus(columnStatus, r.cell(column)); known {
			return found
		}
		return nil
	})
	return errors.Is(err, found)
}

const (
	// MinKeyChars is the minimum length for a random key to be unguessable.
	MinKeyChars = 16
	// maxKeyChars caps a key's length, since it must fit in a header.
	maxKeyChars = 4096
)

// KeyFault returns the reason an API key is unusable, or "". If weak is true, short keys are allowed.
func KeyFault(key string, weak bool) string {
	switch {
	case key == "":
		return "is empty"
	case strings.ContainsFunc(key, func(r rune) bool { return r <= ' ' || r > '~' }):
		return "contains a space or a non-ASCII character, so it cannot be sent in a header"
	case len(key) > maxKeyChars:
		return fmt.Sprintf("has %d characters, but at most %d are allowed", len(key), maxKeyChars)
	case len(key) < MinKeyChars && !weak:
		return fmt.Sprintf("has only %s, so it may be guessable; use at least %d, or add --weak to accept it",
			cli.Plural(len(key), "character"), MinKeyChars)
	}
	return ""
}

// SHA256 returns a key's hex-encoded digest, which is all that the cluster stores.
func SHA256(key string) string {
	sum := sha256.Sum256([]byte(key))
	return hex.EncodeToString(sum[:])
}

var (
	// bracketed matches a list in JSON, Python, PostgreSQL or SQL syntax.
	bracketed = regexp.MustCompile(`(?is)^(?:(?:array)?\[(.*)\]|\{(.*)\}|\((.*)\))$`)
	// windowsGUID matches a single key that looks like a PostgreSQL array. PostgreSQL writes UUIDs in
	// lowercase.
	windowsGUID = regexp.MustCompile(`^\{[0-9A-F]{8}(-[0-9A-F]{4}){3}-[0-9A-F]{12}\}$`)
	// thousands matches one number with separators, which is not a list of short keys.
	thousands = regexp.MustCompile(`^\d{1,3}(,\d{3})+$`)
)

// splitKeys splits a cell into its keys.
func splitKeys(value string) (keys []string, fault string) {
	isGUID := strings.HasPrefix(value, "{") && windowsGUID.MatchString(value)
	if !strings.ContainsAny(value, ",;|[]{}() \t\r\n") || isGUID {
		return []string{value}, ""
	}

	delimiters := strings.Count(value, ",") + strings.Count(value, ";") + strings.Count(value, "|")
	if delimiters > 2*catalog.MaxConsumerKeys || len(value) > catalog.MaxConsumerKeys*(maxKeyChars+8) {
		return nil, catalog.ErrManyKeys.Error()
	}

	if value[0] == '[' {
		err := json.Unmarshal([]byte(value), &keys)
		if err == nil {
			return keys, ""
		}
		keys = nil
	}

	m := bracketed.FindStringSubmatch(value)
	if m != nil {
		value = m[1] + m[2] + m[3]
	}

	parts := strings.FieldsFunc(value, func(r rune) bool { return strings.ContainsRune(",;\r\n", r) })
	for _, part := range parts {
		for _, key := range splitLoosely(trim(part)) {
			if n := len(key); n >= 2 && (key[0] == '"' || key[0] == '\'') && key[n-1] == key[0] {
				key = key[1 : n-1]
			}
			isList := m != nil || len(parts) > 1
			strayPunctuation := isList && strings.ContainsAny(key, `"\[]{}`)
			unclosed := strings.IndexAny(key, "[{") == 0 && !strings.ContainsAny(key, "]}")
			if strayPunctuation || unclosed {
				return nil, `is not a readable list of keys: write "KEY1,KEY2" with the quotation marks, or use one row per key`
			}
			keys = append(keys, key)
		}
	}
	return keys, ""
}

// splitLoosely splits at whitespace and vertical bars, but only if all parts look like keys. Otherwise "Bearer
// KEY" or a token such as "17|KEY" would yield a trivially guessable key.
func splitLoosely(value string) []string {
	parts := strings.FieldsFunc(value, func(r rune) bool { return r == '|' || r == ' ' || r == '\t' })
	long := !slices.ContainsFunc(parts, func(p string) bool { return len(p) < MinKeyChars })
	alike := strings.Contains(value, "|") && !slices.ContainsFunc(parts, func(p string) bool {
		return len(p) != len(parts[0])
	})
	if len(parts) > 1 && (long || alike) {
		return parts
	}
	return []string{value}
}

// unquote removes the quotation marks that remain around a cell if two programs have each quoted it.
func unquote(value string) string {
	inner := strings.Trim(value, `"`)
	marks := len(value) - len(strings.TrimLeft(value, `"`))
	if len(inner) != len(value)-2*marks || strings.Contains(inner, `"`) {
		return value
	}
	return trim(inner)
}

// keyCell reads a cell with keys or their digests, and returns the digests.
func (rd *reader) keyCell(field, value string, at position) (sums []string, fault string) {
	if strings.Contains(value, ",") && thousands.MatchString(value) {
		return nil, fmt.Sprintf("is %s: %s", quoted(value), hintText)
	}
	if inner := unquote(value); inner != value {
		rd.quotes.add(at)
		value = inner
	}

	keys, fault := splitKeys(value)
	for _, key := range keys {
		if isNull(key) {
			continue
		}
		sum, fault := rd.key(field, key, at)
		if fault != "" {
			return nil, fault
		}
		sums = append(sums, sum)
	}

	if len(sums) > 0 && keys[0] != value {
		rd.lists.add(at)
	}
	return sums, fault
}

// key checks one key or digest, and returns the digest.
func (rd *reader) key(field, value string, at position) (sum, fault string) {
	if field == columnSHA256 {
		sum = strings.ToLower(value)
		if len(sum) != 64 || strings.Trim(sum, "0123456789abcdef") != "" {
			return "", "must be the key's SHA-256 hash, as 64 hexadecimal digits"
		}
		return sum, ""
	}

	switch {
	case masked.MatchString(value):
		return "", "is partly masked; get the full key from the other gateway's database or export"
	case value[0] == '\'':
		return "", "begins with an apostrophe, which another program may have added: remove it. If the key is correct, " +
			"put its hash in a sha256 column instead"
	case grouped.MatchString(value):
		return "", fmt.Sprintf("is %s: %s", quoted(value), hintText)
	case !rd.numbers && mayBeTruncated(value):
		return "", fmt.Sprintf("ends with zeros after %d digits, which suggests that a spreadsheet rounded it; "+
			"if the key is correct, put its hash in a sha256 column instead", spreadsheetDigits)
	}

	numeric := strings.Trim(value, "0123456789") == ""
	fault = KeyFault(value, rd.weak)
	if fault != "" {
		if numeric && len(value) < MinKeyChars {
			fault += ", but check first whether a spreadsheet has dropped a leading zero"
		}
		return "", "the key " + fault
	}

	if strings.Contains(value, "|") {
		rd.bars.add(at)
	}
	if strings.Contains(value, `"`) {
		rd.quotedKeys.add(at)
	}

	l := rd.lengths[len(value)]
	l.keys++
	if numeric && value[0] != '0' {
		l.numeric.add(at)
	}
	rd.lengths[len(value)] = l
	return SHA256(value), ""
}

// tally counts cells and remembers the first one.
type tally struct {
	count int
	first position
}

func (t *tally) add(at position) {
	t.count++
	if t.count == 1 {
		t.first = at
	}
}

// keysOfLength counts the keys of one length, and those among them that a spreadsheet would take for a number.
type keysOfLength struct {
	keys    int
	numeric tally
}

// reviewKeys adds the notes and warnings that depend on all keys of the table.
func (rd *reader) reviewKeys() {
	if t := rd.lists; t.count > 0 {
		rd.list.Notes = append(rd.list.Notes, fmt.Sprintf("%s with a list of keys; the first is %s",
			cli.Plural(t.count, "cell"), t.first))
	}
	if t := rd.quotes; t.count > 0 {
		rd.warn("%s: removed a second pair of quotation marks; if they are part of the key, "+
			"write it as a JSON list with one item (%s like this)", t.first, cli.Plural(t.count, "cell"))
	}
	if t := rd.quotedKeys; t.count > 0 {
		rd.warn("%s: the key contains a quotation mark, which clients must send too (%s like this)",
			t.first, cli.Plural(t.count, "key"))
	}
	if t := rd.bars; t.count > 0 {
		rd.warn("%s: read as a single key that contains |; if it is a list, separate the keys with commas (%s like this)",
			t.first, cli.Plural(t.count, "key"))
	}

	rd.warnOfDroppedZeros()
	rd.noteWithoutKey()
}

// warnOfDroppedZeros warns about numeric keys that are shorter than most keys.
func (rd *reader) warnOfDroppedZeros() {
	usual := 0
	for length, l := range rd.lengths {
		usualCount := rd.lengths[usual].keys
		winsTie := l.keys == usualCount && length > usual
		if l.keys > usualCount || winsTie {
			usual = length
		}
	}

	var short tally
	for length, l := range rd.lengths {
		if t := l.numeric; length < usual && t.count > 0 {
			if short.count == 0 || t.first.before(short.first) {
				short.first = t.first
			}
			short.count += t.count
		}
	}

	if short.count > 0 && short.count <= rd.lengths[usual].keys {
		rd.warn("%s: this numeric key is shorter than the usual %d characters (%s like this), "+
			"so a spreadsheet has probably dropped a leading zero: "+
			"format the column as Text and enter the keys again", short.first, usual, cli.Plural(short.count, "key"))
	}
}

// noteWithoutKey adds a note if a table of keys has customers without a key, because such a row may really be a
// totals row.
func (rd *reader) noteWithoutKey() {
	if !slices.ContainsFunc(rd.fields, holdsKeys) {
		return
	}

	first := -1
	n := 0
	for i := range rd.list.Rows {
		if rd.list.Rows[i].SHA256 != nil {
			continue
		}
		n++
		if first < 0 {
			first = i
		}
	}

	if n > 0 {
		rd.list.Notes = append(rd.list.Notes, fmt.Sprintf("%s without a key in the file; the first is %s in row %d",
			cli.Plural(n, "customer"), quoted(rd.list.Rows[first].ID), rd.list.locations[first].row))
	}
}
