package consumercsv

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config/spelling"
)

const (
	// maxSkippedNotes bounds the notes about columns that are not imported.
	maxSkippedNotes = 20
	// maxStatusColumns bounds the columns that are read for every row, even a short one.
	maxStatusColumns = 16
)

// readHeader assigns a field to each column.
func (rd *reader) readHeader(columns []Column) error {
	cells := rd.header.cells
	for _, c := range columns {
		if !slices.ContainsFunc(cells, c.names) {
			return fmt.Errorf("has no column %s in row %d, which --column %s names", quoted(c.Header), rd.header.number, c.Field)
		}
	}
	rd.fields = make([]string, len(cells))
	matches := make([]match, len(cells))
	strongest := map[string]match{}
	statuses := 0
	for i, cell := range cells {
		rd.fields[i], matches[i] = recognize(cell, columns)
		if strings.HasPrefix(rd.fields[i], columnLabel) {
			rd.labels = append(rd.labels, rd.fields[i][len(columnLabel):])
		}
		if holdsStatus(rd.fields[i]) {
			statuses++
		}
		group := fieldGroup(rd.fields[i])
		strongest[group] = max(strongest[group], matches[i])
	}
	if len(rd.labels) > api.MaxImportLabels {
		return fmt.Errorf("has %d label columns, but at most %d are allowed, and a consumer can have at most %d labels", len(rd.labels), api.MaxImportLabels, catalog.MaxLabels)
	}
	if statuses > maxStatusColumns {
		return fmt.Errorf("has %d status columns, but at most %d are allowed", statuses, maxStatusColumns)
	}
	hasKeys := slices.ContainsFunc(rd.fields, holdsKeys)
	skipped := 0
	for i, cell := range cells {
		field := rd.fields[i]
		overridden := matches[i] < strongest[fieldGroup(field)] && !holdsStatus(field)
		isRegion := field == columnStatus && matches[i] == inferred && words(cell) == "state" && !rd.hasStatusWord(i)
		if field != "" && field != columnIgnore && !overridden && !isRegion {
			rd.addColumn(i, matches[i])
			continue
		}
		rd.fields[i] = ""
		if cell == "" {
			rd.unnamed = append(rd.unnamed, i)
		}
		if cell == "" || field == columnIgnore {
			continue
		}
		name := columnName(shorten(cell))
		if near := nearestField(name, hasKeys); field == "" && near != "" && strongest[fieldGroup(near)] != chosen {
			rd.faults.add(rd.headerCell(i), "the column %s is unknown: rename it to %s, or remove it", quoted(cell), near)
		}
		if field == "" && len(rd.list.Warnings) < maxSkippedNotes && mayBeStatus.MatchString(words(shorten(cell))) {
			rd.list.Warnings = append(rd.list.Warnings, fmt.Sprintf("%s: the column %s suspends no consumer: if it should, add --column status=NAME, suspended=NAME or active=NAME",
				rd.headerCell(i), quoted(cell)))
		}
		if skipped++; skipped <= maxSkippedNotes {
			rd.note(i, "the column %s is not imported; as label:%s it would be", quoted(cell), labelOf(name))
		}
	}
	if skipped > maxSkippedNotes {
		rd.list.Notes = append(rd.list.Notes, fmt.Sprintf("%d more columns are not imported", skipped-maxSkippedNotes))
	}
	_, key := rd.list.columns[columnKey]
	if at, sum := rd.list.columns[columnSHA256]; key && sum {
		rd.faults.add(rd.headerCell(at), "there are a column key and a column sha256: one of them is enough")
	}
	return nil
}

// fieldGroup is the same for fields that replace each other.
func fieldGroup(field string) string {
	if holdsKeys(field) {
		return columnKey
	}
	return field
}

// addColumn accepts a column whose field is known, unless that is ambiguous.
func (rd *reader) addColumn(i int, m match) {
	field, cell, at := rd.fields[i], rd.header.cells[i], rd.headerCell(i)
	first, twice := rd.list.columns[field]
	label, isLabel := strings.CutPrefix(field, columnLabel)
	switch {
	case holdsStatus(field):
		rd.statuses = append(rd.statuses, i)
		if m == inferred {
			rd.note(i, "the column %s decides which consumers are suspended", quoted(cell))
		}
	case field == columnExpiry:
		rd.list.Warnings = append(rd.list.Warnings, fmt.Sprintf("%s: the column %s is not imported, because keys do not expire: suspend each consumer when its access ends", at, quoted(cell)))
	case twice && m == inferred:
		rd.faults.add(at, "both %s and %s could be the column %s: choose one with --column %[3]s=NAME", quoted(rd.header.cells[first]), quoted(cell), field)
	case twice && !(m == chosen && holdsKeys(field)):
		rd.faults.add(at, "the column %s stands there twice", quoted(field))
	case isLabel && catalog.LabelFault(label) != "":
		rd.faults.add(at, "%s", catalog.LabelFault(label))
	case m == inferred:
		rd.note(i, "the column %s is read as %s", quoted(cell), field)
	}
	if !twice {
		rd.list.columns[field] = i
	}
}

func (rd *reader) headerCell(column int) string { return cellName(column, rd.header.number) }

func (rd *reader) note(column int, format string, args ...any) {
	rd.list.Notes = append(rd.list.Notes, rd.headerCell(column)+": "+fmt.Sprintf(format, args...))
}

// secret is in the names of columns that probably have the keys.
var secret = regexp.MustCompile(`\b(key|secret|token)s?$`)

// nearestField returns the field that an unknown header was probably meant to name, or "".
func nearestField(name string, hasKeys bool) string {
	if near := spelling.Nearest(name, append([]string{columnSuspended}, plainColumns...)); near != "" {
		return near
	}
	if !hasKeys && secret.MatchString(name) {
		return columnKey
	}
	return ""
}

// labelOf suggests a label name for a header.
func labelOf(name string) string {
	if label := strings.Trim(noLabel.ReplaceAllString(name, "-"), "-"); label != "" {
		return label
	}
	return "NAME"
}
