package consumercsv

import (
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/cmd/cli"
	"github.com/tollgate/tollgate/store/catalog"
)

var (
	// bracketed is a list as JSON, Python, PostgreSQL or SQL writes it.
	bracketed = regexp.MustCompile(`(?is)^(?:(?:array)?\[(.*)\]|\{(.*)\}|\((.*)\))$`)
	// windowsGUID is a single key, although it looks like a PostgreSQL array. PostgreSQL writes UUIDs in lower case.
	windowsGUID = regexp.MustCompile(`^\{[0-9A-F]{8}(-[0-9A-F]{4}){3}-[0-9A-F]{12}\}$`)
	// thousands is one number with separators, not a list of short keys.
	thousands = regexp.MustCompile(`^\d{1,3}(,\d{3})+$`)
)

// splitKeys splits a cell into its keys.
func splitKeys(value string) (keys []string, fault string) {
	if !strings.ContainsAny(value, ",;|[]{}() \t\r\n") || value[0] == '{' && windowsGUID.MatchString(value) {
		return []string{value}, ""
	}
	if strings.Count(value, ",")+strings.Count(value, ";")+strings.Count(value, "|") > 2*catalog.MaxConsumerKeys || len(value) > catalog.MaxConsumerKeys*(maxKeyChars+8) {
		return nil, catalog.ErrManyKeys.Error()
	}
	if value[0] == '[' && json.Unmarshal([]byte(value), &keys) == nil {
		return keys, ""
	}
	keys = nil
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
			if isList && strings.ContainsAny(key, `"\[]{}`) || strings.IndexAny(key, "[{") == 0 && !strings.ContainsAny(key, "]}") {
				return nil, `is not a readable list of keys: write "KEY1,KEY2" with the quotation marks, or use one row per key`
			}
			keys = append(keys, key)
		}
	}
	return keys, ""
}

// splitLoosely splits at white space and bars, but only if all parts look like keys. Otherwise "Bearer KEY" or a
// token such as "17|KEY" would yield a key that anybody can guess.
func splitLoosely(value string) []string {
	parts := strings.FieldsFunc(value, func(r rune) bool { return r == '|' || r == ' ' || r == '\t' })
	long := !slices.ContainsFunc(parts, func(p string) bool { return len(p) < MinKeyChars })
	alike := strings.Contains(value, "|") && !slices.ContainsFunc(parts, func(p string) bool { return len(p) != len(parts[0]) })
	if len(parts) > 1 && (long || alike) {
		return parts
	}
	return []string{value}
}

// keyCell reads a cell with keys or their digests, and returns the digests.
func (rd *reader) keyCell(field, value string, at position) (sums []string, fault string) {
	if strings.Contains(value, ",") && thousands.MatchString(value) {
		return nil, fmt.Sprintf("is %s: %s", quoted(value), hintText)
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
		if sum = strings.ToLower(value); len(sum) != 64 || strings.Trim(sum, "0123456789abcdef") != "" {
			return "", "must be the SHA-256 of the key: 64 hexadecimal digits"
		}
		return sum, ""
	}
	switch {
	case masked.MatchString(value):
		return "", "is hidden in part: the other gateway shows the whole key in its database or its export"
	case value[0] == '\'':
		return "", "begins with an apostrophe, which another program may have added: remove it. If the key is right, give the column sha256"
	case grouped.MatchString(value):
		return "", fmt.Sprintf("is %s: %s", quoted(value), hintText)
	case !rd.numbers && cutOff(value):
		return "", fmt.Sprintf("ends with zeros after %d digits, as if a spreadsheet had replaced the others: if the key is right, give the column sha256", spreadsheetDigits)
	}
	numeric := strings.Trim(value, "0123456789") == ""
	if fault = KeyFault(value, rd.weak); fault != "" {
		if numeric && len(value) < MinKeyChars {
			fault += ", but check first whether a spreadsheet has dropped a leading zero"
		}
		return "", "the key " + fault
	}
	if strings.Contains(value, "|") {
		rd.bars.add(at)
	}
	l := rd.lengths[len(value)]
	if l.keys++; numeric && value[0] != '0' {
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
	if t.count++; t.count == 1 {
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
		rd.list.Notes = append(rd.list.Notes, fmt.Sprintf("%s with a list of keys; the first is %s", cli.Plural(t.count, "cell"), t.first))
	}
	if t := rd.bars; t.count > 0 {
		rd.list.Warnings = append(rd.list.Warnings, fmt.Sprintf("%s: read as a single key that contains |; if it is a list, separate the keys with commas (%s like this)", t.first, cli.Plural(t.count, "key")))
	}
	usual := 0
	for length, l := range rd.lengths {
		if most := rd.lengths[usual].keys; l.keys > most || l.keys == most && length > usual {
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
		rd.list.Warnings = append(rd.list.Warnings, fmt.Sprintf("%s: this numeric key is shorter than the usual %d characters (%s like this), so a spreadsheet has probably dropped a leading zero: "+
			"format the column as Text and enter the keys again", short.first, usual, cli.Plural(short.count, "key")))
	}
	rd.noteWithoutKey()
}

// noteWithoutKey mentions customers without a key in a table of keys, because such a row can be a total.
func (rd *reader) noteWithoutKey() {
	if !slices.ContainsFunc(rd.fields, holdsKeys) {
		return
	}
	first, n := -1, 0
	for i := range rd.list.Rows {
		if rd.list.Rows[i].SHA256 != nil {
			continue
		}
		if n++; first < 0 {
			first = i
		}
	}
	if n > 0 {
		rd.list.Notes = append(rd.list.Notes, fmt.Sprintf("%s without a key in the file; the first is %s in row %d",
			cli.Plural(n, "customer"), quoted(rd.list.Rows[first].ID), rd.list.locations[first].row))
	}
}
