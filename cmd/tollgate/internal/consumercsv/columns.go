package consumercsv

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/spelling"
)

// The fields that a column can map to. A column such as label:region sets the region label.
const (
	columnID     = "id"
	columnTitle  = "name"
	columnPlan   = "plan"
	columnKey    = "key"
	columnSHA256 = "sha256"
	columnExpiry = "expires"
	columnLabel  = "label:"
	// Three ways to say whether a consumer is suspended; see cells.go.
	columnSuspended = "suspended"
	columnActive    = "active"
	columnStatus    = "status"
	// columnIgnore marks a column that the user wants to skip.
	columnIgnore = "ignore"
	// headerLastExpiry replaces columnExpiry in an export without keys, and is skipped on import. Otherwise the date
	// would also apply to the keys that were issued after the export, and an expiry cannot be extended again.
	headerLastExpiry = "last key expires"
)

// plainColumns are the fields other than labels and the status.
var plainColumns = []string{columnID, columnTitle, columnPlan, columnKey, columnSHA256}

// Column assigns a field to the column with a given header.
type Column struct{ Field, Header string }

// ParseColumn parses FIELD=HEADER, the value of --column.
func ParseColumn(value string) (Column, error) {
	field, header, _ := strings.Cut(value, "=")
	c := Column{columnName(field), trim(header)}
	fields := append(slices.Clone(plainColumns), columnExpiry, columnSuspended, columnActive, columnStatus, columnIgnore)

	label, isLabel := strings.CutPrefix(c.Field, columnLabel)
	validLabel := isLabel && config.LabelFault(label) == ""
	if c.Header != "" && (validLabel || slices.Contains(fields, c.Field)) {
		return c, nil
	}
	return c, fmt.Errorf("must be FIELD=HEADER, such as id=Email, where FIELD is %s or label:NAME", strings.Join(fields, ", "))
}

// match records how a column was mapped to its field. A stronger match overrides weaker ones for the same
// field.
type match int

const (
	inferred match = iota // from a header that other programs use
	exact
	chosen // with --column
)

// maxHeaderBytes is the length beyond which a cell cannot be a header.
const maxHeaderBytes = 1024

var (
	camelCase = regexp.MustCompile(`([a-z])([A-Z])`)
	noLabel   = regexp.MustCompile(`[^a-z0-9]+`)
	// booleanSuffix matches the end of headers such as "Suspended (Y/N)" and disabled_flag.
	booleanSuffix = regexp.MustCompile(` (y n|yn|yes no|true false|t f|0 1|1 0|flag)$`)
	// mayBeStatus matches words in a header which suggest that the column may lock a customer out, even though
	// we cannot interpret the column.
	mayBeStatus = regexp.MustCompile(`\b(status|state|suspension|revocation|` +
		strings.Join(slices.Concat(suspendedWords, activeWords), "|") + `)\b`)

	// inferences match the words of a header.
	inferences = []struct {
		field  string
		header *regexp.Regexp
	}{
		{
			columnID,
			regexp.MustCompile(`^((customer|consumer|client|user|account|developer|subscriber|tenant|app|custom)` +
				` ?(id|number|no)|user ?name|login)$`),
		},
		{
			columnKey,
			regexp.MustCompile(`^((x |customer |consumer |client |primary |secondary )?` +
				`(api|access|secret|auth|licen[sc]e|subscription|customer|consumer|client|primary|secondary)?` +
				` ?(key|token)|(api |client )?secret)( ?s| ?\d+)?$`),
		},
		{
			columnSuspended,
			regexp.MustCompile(`^` + statusSubject + `(is ?)?(` + strings.Join(suspendedWords, "|") +
				`|suspension)( (at|on|since|date))?$`),
		},
		{columnActive, regexp.MustCompile(`^` + statusSubject + `(is ?)?(` + strings.Join(activeWords, "|") + `)$`)},
		{columnStatus, regexp.MustCompile(`^` + statusSubject + `(status|state)$`)},
		{
			columnExpiry,
			regexp.MustCompile(`^` + statusSubject +
				`((expires|expiry|expiration|expire)( (at|on|date|time))?|valid (until|to|through|thru)|not after)( utc)?$`),
		},
	}
)

const statusSubject = `((account|customer|consumer|client|user|subscription|access|token|(api ?)?key) ?)?`

// recognize returns the field that a header cell names, or "".
func recognize(cell string, columns []Column) (string, match) {
	if cell == "" || len(cell) > maxHeaderBytes {
		return "", inferred
	}
	for _, c := range columns {
		if c.names(cell) {
			return c.Field, chosen
		}
	}

	name := columnName(cell)
	switch {
	case name == columnSuspended, name == columnExpiry, slices.Contains(plainColumns, name),
		strings.HasPrefix(name, columnLabel):
		return name, exact
	case name == headerLastExpiry:
		return columnIgnore, exact
	}

	name = booleanSuffix.ReplaceAllString(words(cell), "")
	for _, i := range inferences {
		if i.header.MatchString(name) {
			return i.field, inferred
		}
	}
	return "", inferred
}

func (c Column) names(cell string) bool {
	return strings.EqualFold(plainHeader(cell), plainHeader(c.Header))
}

func plainHeader(cell string) string { return strings.Join(strings.Fields(unprotect(cell)), " ") }

// words normalizes customerId, customer_id and "Customer-ID" to "customer id".
func words(cell string) string {
	return strings.TrimSpace(noLabel.ReplaceAllString(strings.ToLower(camelCase.ReplaceAllString(cell, "$1 $2")), " "))
}

// columnName normalizes the letter case and spacing of a header cell.
func columnName(cell string) string {
	name := strings.ToLower(plainHeader(cell))
	if label, ok := strings.CutPrefix(strings.Replace(name, " :", ":", 1), columnLabel); ok {
		return columnLabel + strings.TrimSpace(label)
	}
	switch name {
	case "sha-256", "sha 256":
		return columnSHA256
	case "api key", "api-key", "api_key", "apikey":
		return columnKey
	}
	return name
}

func holdsKeys(field string) bool { return field == columnKey || field == columnSHA256 }

func holdsStatus(field string) bool {
	return field == columnSuspended || field == columnActive || field == columnStatus
}

const (
	// maxSkippedNotes is the maximum number of notes about skipped columns.
	maxSkippedNotes = 20
	// maxStatusColumns caps the status columns, because they are read for every row, even a short one.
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

	strongest, err := rd.recognizeColumns(columns)
	if err != nil {
		return err
	}
	rd.selectColumns(strongest)

	_, hasKeys := rd.list.columns[columnKey]
	if at, hasDigests := rd.list.columns[columnSHA256]; hasKeys && hasDigests {
		rd.faults.add(rd.headerCell(at), "the file has both a key column and a sha256 column; remove one of them")
	}
	return nil
}

// recognizeColumns finds the field that each header cell names, and returns the strongest match per field group.
func (rd *reader) recognizeColumns(columns []Column) (map[string]match, error) {
	cells := rd.header.cells
	rd.fields = make([]string, len(cells))
	rd.matches = make([]match, len(cells))

	strongest := map[string]match{}
	statuses := 0
	for i, cell := range cells {
		rd.fields[i], rd.matches[i] = recognize(cell, columns)
		if strings.HasPrefix(rd.fields[i], columnLabel) {
			rd.labels = append(rd.labels, rd.fields[i][len(columnLabel):])
		}
		if holdsStatus(rd.fields[i]) {
			statuses++
		}
		group := fieldGroup(rd.fields[i])
		strongest[group] = max(strongest[group], rd.matches[i])
	}

	if len(rd.labels) > api.MaxImportLabels {
		return nil, fmt.Errorf("has %d label columns, but at most %d are allowed, and a consumer can have at most %d labels",
			len(rd.labels), api.MaxImportLabels, config.MaxLabels)
	}
	if statuses > maxStatusColumns {
		return nil, fmt.Errorf("has %d status columns, but at most %d are allowed", statuses, maxStatusColumns)
	}
	return strongest, nil
}

// selectColumns accepts the columns that match their fields best, and reports those that it skips.
func (rd *reader) selectColumns(strongest map[string]match) {
	hasKeys := slices.ContainsFunc(rd.fields, holdsKeys)
	skipped := 0
	for i, cell := range rd.header.cells {
		field := rd.fields[i]
		overridden := rd.matches[i] < strongest[fieldGroup(field)] && !holdsStatus(field)
		isRegion := field == columnStatus && rd.matches[i] == inferred && words(cell) == "state" && !rd.hasStatusWord(i)
		if field != "" && field != columnIgnore && !overridden && !isRegion {
			rd.addColumn(i, rd.matches[i])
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
			rd.warn("%s: the column %s suspends no consumer: if it should, add --column status=NAME, suspended=NAME or active=NAME",
				rd.headerCell(i), quoted(cell))
		}

		skipped++
		if skipped <= maxSkippedNotes {
			rd.note(i, "the column %s is not imported; to import it, rename it to label:%s", quoted(cell), labelOf(name))
		}
	}

	if skipped > maxSkippedNotes {
		rd.list.Notes = append(rd.list.Notes, fmt.Sprintf("%d more columns are not imported", skipped-maxSkippedNotes))
	}
}

// fieldGroup returns the same name for fields that are alternatives to each other.
func fieldGroup(field string) string {
	if holdsKeys(field) {
		return columnKey
	}
	return field
}

// addColumn accepts a column whose field is known, unless the mapping is ambiguous.
func (rd *reader) addColumn(i int, m match) {
	field := rd.fields[i]
	cell := rd.header.cells[i]
	at := rd.headerCell(i)
	first, twice := rd.list.columns[field]
	label, isLabel := strings.CutPrefix(field, columnLabel)

	switch {
	case holdsStatus(field):
		rd.statuses = append(rd.statuses, i)
		if m == inferred {
			rd.note(i, "the column %s decides which consumers are suspended", quoted(cell))
		}
	case field == columnExpiry && m == inferred && !slices.ContainsFunc(rd.fields, holdsKeys): // too final for a guess
		rd.warn("%s: the column %s is not imported, because the file has no keys: "+
			"to make the consumers' existing keys expire, add --column expires=NAME", at, quoted(cell))
		rd.fields[i] = ""
		return
	case twice && m == inferred:
		rd.faults.add(at, "both %s and %s could be the column %s: choose one with --column %[3]s=NAME",
			quoted(rd.header.cells[first]), quoted(cell), field)
	case twice && !(m == chosen && holdsKeys(field)):
		rd.faults.add(at, "the column %s appears twice", quoted(field))
	case isLabel && config.LabelFault(label) != "":
		rd.faults.add(at, "%s", config.LabelFault(label))
	case m == inferred && field == columnExpiry:
		rd.list.KeepExpiries = true
		rd.note(i, "the column %s is read as expires, for new keys only", quoted(cell))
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

func (rd *reader) warn(format string, args ...any) {
	rd.list.Warnings = append(rd.list.Warnings, fmt.Sprintf(format, args...))
}

// secret matches headers of columns that probably contain API keys.
var secret = regexp.MustCompile(`\b(key|secret|token)s?$`)

// nearestField returns the field that an unknown header was probably meant to name, or "".
func nearestField(name string, hasKeys bool) string {
	if near := spelling.Nearest(name, append([]string{columnSuspended, columnExpiry}, plainColumns...)); near != "" {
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

// separators lists the supported delimiters. If several fit equally well, the first one wins.
const separators = ",;\t|"

// maxTitleRows is how many rows are searched for the header.
const maxTitleRows = 50

// ErrNoHeader means that no row at the top of a table has an ID column.
var ErrNoHeader = errors.New("has no header with the column id, such as id,name,plan,key")

// table finds the header row, and returns it together with a scanner for the rows below. Titles and notes above
// the header are ignored.
func table(text string, columns []Column) (header row, below scanner, err error) {
	if !utf8.ValidString(text) {
		valid, _, _ := strings.Cut(strings.ToValidUTF8(text, "\x00"), "\x00")
		return row{}, below, fmt.Errorf("is not valid UTF-8 on line %d: save it as “CSV UTF-8”", 1+strings.Count(valid, "\n"))
	}
	text = normalizeLineBreaks(text)

	best := 0
	seen := "it is empty"
	var tooWide error
	for i := range len(separators) {
		s := scanner{text: text, separator: separators[i]}
		for n := range maxTitleRows {
			r, err := s.next(nil)
			if errors.Is(err, errManyColumns) {
				tooWide = err
			}
			if err != nil && i == 0 && (n == 0 || errors.Is(err, errUnclosedQuote)) {
				seen = err.Error()
			}
			if len(r.cells) == 0 {
				break
			}
			if i == 0 && n == 0 {
				seen = "the first row is " + quoted(strings.Join(r.cells, ","))
			}
			if known := knownColumns(r, columns); known > best {
				best = known
				header = r
				below = s
			}
		}
	}

	if best > 0 {
		return header, below, nil
	}
	if tooWide != nil {
		return row{}, below, tooWide
	}
	if i := slices.IndexFunc(columns, func(c Column) bool { return c.Field == columnID }); i >= 0 {
		return row{}, below, fmt.Errorf("has no header with the column %s, which --column names; %s",
			quoted(columns[i].Header), seen)
	}
	return row{}, below, fmt.Errorf("%w; %s", ErrNoHeader, seen)
}

// normalizeLineBreaks converts the line breaks between rows to \n. The first line break shows the file's convention,
// and other kinds are data.
func normalizeLineBreaks(text string) string {
	first := strings.IndexByte(text, '\n')
	switch {
	case first < 0:
		return strings.ReplaceAll(text, "\r", "\n")
	case strings.HasSuffix(text[:first], "\r"):
		return strings.ReplaceAll(text, "\r\n", "\n")
	}
	return text
}

// knownColumns counts the recognized columns in a row, or returns 0 if it is not a header.
func knownColumns(r row, columns []Column) (n int) {
	hasID := false
	chosenID := slices.ContainsFunc(columns, func(c Column) bool { return c.Field == columnID })
	for _, cell := range r.cells {
		field, match := recognize(cell, columns)
		if field == columnID && (match == chosen || !chosenID) {
			hasID = true
		}
		if field != "" {
			n++
		}
	}
	if !hasID {
		return 0
	}
	return n
}
