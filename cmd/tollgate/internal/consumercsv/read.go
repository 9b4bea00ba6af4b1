package consumercsv

import (
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config"
)

// List is a parsed consumer table.
type List struct {
	// Rows has one entry per consumer, in table order, even if its keys span several rows.
	Rows []api.ConsumerRow
	// ClearLabels is as in api.ConsumerRows. It is only used for tables with many label cells. In smaller
	// tables, each row lists its own empty labels.
	ClearLabels []string
	// KeepExpiries is as in api.ConsumerRows. It is true if the expiry column was only inferred from its header, which
	// is not enough to end a working key.
	KeepExpiries bool
	// UnreadExpiries is only set along with KeepExpiries. Rows must not be imported if any of these keys is new.
	UnreadExpiries []UnreadExpiry
	// Notes say how the table was interpreted, such as which columns were skipped.
	Notes []string
	// Warnings point out values that are probably wrong.
	Warnings []string

	columns   map[string]int // by field
	locations []location     // parallel to Rows
}

// location records a consumer's first row, and the cell that each of its keys came from.
type location struct {
	row  int
	keys []position
}

// position identifies a cell.
type position struct{ column, row int }

func (p position) String() string { return cellName(p.column, p.row) }

func (p position) before(other position) bool {
	return p.row < other.row || (p.row == other.row && p.column < other.column)
}

// maxFaults is the maximum number of errors that Read lists.
const maxFaults = 20

// Faults lists the errors in a table, one per line.
type Faults struct {
	Lines []string
	// More counts the errors that were omitted.
	More int
}

// Error implements error.
func (f *Faults) Error() string {
	text := strings.Join(f.Lines, "\n")
	if f.More > 0 {
		text += fmt.Sprintf("\nand %d more", f.More)
	}
	return text
}

func (f *Faults) add(cell, format string, args ...any) {
	if len(f.Lines) == maxFaults {
		f.More++
		return
	}
	f.Lines = append(f.Lines, cell+": "+fmt.Sprintf(format, args...))
}

// Read parses a UTF-8 table. If weak is true, it accepts guessable keys. Any columns that are passed in
// override the automatic recognition of headers. If a cell is invalid or ambiguous, Read returns a *Faults that
// names the cell.
func Read(text string, weak bool, columns ...Column) (*List, error) {
	rd := reader{
		weak:       weak,
		list:       List{columns: map[string]int{}},
		ids:        map[string]int{},
		unreadByID: map[string]int{},
		keys:       map[string]position{},
		lengths:    map[int]keysOfLength{},
	}

	var err error
	rd.header, rd.below, err = table(text, columns)
	if err != nil {
		return nil, err
	}
	if err := rd.readHeader(columns); err != nil {
		return nil, err
	}
	if err := rd.survey(); err != nil {
		return nil, err
	}

	if len(rd.faults.Lines) == 0 {
		_ = rd.below.each(func(r row) error { // survey has reported any syntax error
			if !slices.Equal(r.cells, rd.header.cells) { // concatenated files repeat the header
				rd.row(r)
			}
			return nil
		})
	}
	switch {
	case len(rd.faults.Lines) > 0:
		return nil, &rd.faults
	case len(rd.list.Rows) == 0:
		return nil, fmt.Errorf("has no customers below the header in row %d", rd.header.number)
	}

	rd.addEmptyLabels()
	rd.reviewStatuses()
	rd.reviewKeys()
	rd.reviewExpiries()
	return &rd.list, nil
}

// reader is the state of one Read.
type reader struct {
	weak   bool
	header row
	below  scanner
	list   List
	faults Faults

	fields   []string // per column; empty if the column is skipped
	matches  []match  // per column
	labels   []string // names of the label columns
	statuses []int    // status columns
	unnamed  []int    // columns without a header

	ids  map[string]int      // indexes into list.Rows
	keys map[string]position // by SHA-256
	// numbers is true if some keys are long numbers that were not truncated, which means that trailing zeros in
	// other keys are real.
	numbers bool
	// unknownStatuses is in order of appearance.
	unknownStatuses []unknownStatus
	// These are for reviewKeys: cells with lists or extra quotation marks, keys that contain a bar or a quotation
	// mark, and all keys by length.
	lists, quotes, bars, quotedKeys tally
	lengths                         map[int]keysOfLength
	// order holds the orders of day and month that the expires column shows, and expired counts its past dates.
	order   dateOrder
	expired tally
	// unreadExpiry is the fault in the current row's expiry, and unreadByID holds indexes into list.UnreadExpiries.
	unreadExpiry string
	unreadByID   map[string]int
}

// survey scans the table without keeping anything, so that an oversized or malformed one is rejected cheaply.
func (rd *reader) survey() error {
	rows := 0
	keyColumn, hasKeys := rd.list.columns[columnKey]
	expiryColumn, hasExpiries := rd.list.columns[columnExpiry]
	return rd.below.each(func(r row) error {
		rows++
		if rows > api.MaxImportConsumers {
			return fmt.Errorf("has too many rows: one import can have at most %d, so split the file", api.MaxImportConsumers)
		}

		if hasExpiries {
			rd.order |= orderOf(unprotect(r.cell(expiryColumn)))
		}
		if hasKeys && !rd.numbers {
			key := unprotect(r.cell(keyColumn))
			rd.numbers = isLongNumber(key) && !mayBeTruncated(key)
		}

		rd.checkUnnamed(r)
		return nil
	})
}

// checkUnnamed reports the columns that have a value in this row but no header. Each column is only reported once.
func (rd *reader) checkUnnamed(r row) {
	for n := 0; n < len(rd.unnamed) && rd.unnamed[n] < len(r.cells); {
		i := rd.unnamed[n]
		if r.cells[i] == "" {
			n++
			continue
		}
		rd.faults.add(rd.headerCell(i), "has no name, and %s is %s: name the column, or remove it",
			cellName(i, r.number), quoted(r.cells[i]))
		rd.unnamed = slices.Delete(rd.unnamed, n, n+1)
	}
}

// row reads a new consumer, or more keys for an earlier one.
func (rd *reader) row(r row) {
	// Check for extra cells first, because they suggest that the earlier ones are in the wrong columns.
	for i := len(rd.fields); i < len(r.cells); i++ {
		if r.cells[i] != "" {
			rd.faults.add(cellName(i, r.number), "is %s, beyond the header's last column; "+
				"check the preceding cells for an unquoted comma", quoted(r.cells[i]))
			return
		}
	}

	suspended, ok := rd.suspension(r)
	if !ok {
		return
	}

	c := api.ConsumerRow{Suspended: suspended}
	at := location{row: r.number}
	rd.unreadExpiry = ""
	for i, cell := range r.cells {
		if fault := rd.cell(&c, &at, position{i, r.number}, cell); fault != "" {
			rd.faults.add(cellName(i, r.number), "%s", fault)
			return
		}
	}
	if c.ID == "" {
		rd.faults.add(cellName(rd.list.columns[columnID], r.number), "the ID is missing")
		return
	}

	// A short row clears the fields that it lacks.
	if _, ok := rd.list.columns[columnTitle]; ok && c.Name == nil {
		c.Name = new(string)
	}
	if _, ok := rd.list.columns[columnPlan]; ok && c.Plan == nil {
		c.Plan = new(string)
	}

	rd.addUnreadExpiry(c)
	rd.add(c, at)
}

// cell reads one cell into a consumer.
func (rd *reader) cell(c *api.ConsumerRow, source *location, at position, cell string) (fault string) {
	field := rd.fields[at.column]
	omitted := cell == "" && field != columnID
	if field == "" || holdsStatus(field) || omitted {
		return ""
	}
	if fault := corruption(cell, field != columnTitle); fault != "" {
		return fault
	}

	switch value := unprotect(cell); field {
	case columnID:
		c.ID = value
		fault = catalog.ConsumerFault(value)
		if fault != "" {
			return fmt.Sprintf("is %s; an ID %s", quoted(value), fault)
		}
	case columnTitle:
		c.Name = new(value)
		fault = catalog.NameOfConsumerFault(value)
	case columnPlan:
		c.Plan = new(value)
		fault = catalog.PlanFault(value)
	case columnExpiry:
		c.Expires, fault = rd.expiryCell(value, at)
	case columnKey, columnSHA256:
		var sums []string
		sums, fault = rd.keyCell(field, value, at)
		for _, sum := range sums {
			if other, twice := rd.keys[sum]; twice && other.row != at.row {
				return fmt.Sprintf("%s has the same key", other)
			} else if !twice {
				rd.keys[sum] = at
				c.SHA256 = append(c.SHA256, sum)
				source.keys = append(source.keys, at)
			}
		}
	default:
		return setLabel(c, field[len(columnLabel):], value)
	}
	return fault
}

// setLabel gives a consumer a label, unless the value is empty.
func setLabel(c *api.ConsumerRow, name, value string) (fault string) {
	if value == "" {
		return ""
	}

	if c.Labels == nil {
		c.Labels = map[string]string{}
	}
	c.Labels[name] = value

	if len(c.Labels) > config.MaxLabels {
		return catalog.ErrManyLabels.Error()
	}
	return config.LabelValueFault(value)
}

// add adds a consumer. A repeated ID adds keys, and must match the first row in everything else.
func (rd *reader) add(c api.ConsumerRow, at location) {
	i, known := rd.ids[c.ID]
	if !known {
		rd.ids[c.ID] = len(rd.list.Rows)
		rd.list.Rows = append(rd.list.Rows, c)
		rd.list.locations = append(rd.list.locations, at)
		return
	}

	old := &rd.list.Rows[i]
	first := &rd.list.locations[i]
	idAt := cellName(rd.list.columns[columnID], at.row)
	switch {
	case c.SHA256 == nil:
		rd.faults.add(idAt, "row %d also has the ID %s", first.row, quoted(c.ID))
	case !same(old.Name, c.Name) || !same(old.Plan, c.Plan) || !maps.Equal(old.Labels, c.Labels):
		rd.faults.add(idAt, "row %d also has the ID %s, but with a different name, plan or label: only the keys may differ",
			first.row, quoted(c.ID))
	case isSuspended(*old) != isSuspended(c):
		rd.faults.add(idAt, "row %d also has the ID %s, but with a different status: "+
			"a suspension applies to all keys of a consumer, so remove the rows of revoked keys", first.row, quoted(c.ID))
	default:
		if c.Suspended == nil { // only rows that all agree lift a suspension
			old.Suspended = nil
		}
		mergeExpiries(old, &c)
		old.SHA256 = append(old.SHA256, c.SHA256...)
		first.keys = append(first.keys, at.keys...)
	}
}

func same[T comparable](a, b *T) bool {
	if a == nil || b == nil {
		return a == b
	}
	return *a == *b
}

// maxListedLabels is the maximum number of label cells in a table whose rows list their own empty labels.
// Larger tables use ClearLabels.
const maxListedLabels = 2_000_000

// addEmptyLabels makes an empty cell remove the corresponding label. Where possible, it uses the request format
// that nodes running release 1.0.0 understand.
func (rd *reader) addEmptyLabels() {
	if len(rd.labels) > config.MaxLabels || len(rd.labels)*len(rd.list.Rows) > maxListedLabels {
		rd.list.ClearLabels = rd.labels
		return
	}

	for i := range rd.list.Rows {
		c := &rd.list.Rows[i]
		for _, name := range rd.labels {
			if c.Labels == nil {
				c.Labels = make(map[string]string, len(rd.labels))
			}
			if _, set := c.Labels[name]; !set {
				c.Labels[name] = ""
			}
		}
	}
}

var problemPath = regexp.MustCompile(`^\$\.consumers\[(\d+)\](?:\.(\w+)(?:\[(\d+)\])?)?`)

// Cell converts the JSON path in an admin API problem to a cell name. It returns other paths unchanged.
func (l *List) Cell(path string) string {
	m := problemPath.FindStringSubmatch(path)
	if m == nil {
		return path
	}
	i, _ := strconv.Atoi(m[1])
	if i >= len(l.locations) {
		return path
	}

	at := l.locations[i]
	if k, err := strconv.Atoi(m[3]); err == nil && m[2] == columnSHA256 && k < len(at.keys) {
		return at.keys[k].String()
	}

	column := columnID
	if slices.Contains([]string{columnTitle, columnPlan, columnExpiry}, m[2]) {
		column = m[2]
	}
	return cellName(l.columns[column], at.row)
}

// maxColumns is the maximum width of a spreadsheet.
const maxColumns = 16_384

var (
	errBareQuote     = errors.New(`a cell has a quotation mark inside: write the cell as "a ""b"" c"`)
	errUnclosedQuote = errors.New("a quotation mark is not closed, or text follows the closing one")
	errManyColumns   = fmt.Errorf("has too many columns: a table can have at most %d, including %d label columns",
		maxColumns, api.MaxImportLabels)
)

// row is a row of a table, without its trailing empty cells. Rows are numbered from 1, as in a spreadsheet.
type row struct {
	number int
	cells  []string
}

// cell returns the cell in a column, or "" if the row is shorter.
func (r row) cell(column int) string {
	if column < len(r.cells) {
		return r.cells[column]
	}
	return ""
}

// scanner splits CSV text into rows. We don't use encoding/csv for three reasons: it holds a whole row in
// memory no matter how many cells the row has, it does not report where an unclosed quote opens, and it rejects
// the unquoted lists that databases write. A copy of a scanner continues independently from the same position.
type scanner struct {
	text      string
	separator byte
	pos       int
	number    int // of the last row
}

// next returns the next row that is not empty, reusing the memory of buffer. At the end, the row has no cells.
func (s *scanner) next(buffer []string) (row, error) {
	cells := buffer[:0]
	for len(cells) == 0 && s.pos < len(s.text) {
		s.number++
		for column, last := 0, false; !last; column++ {
			start := s.pos
			cell, err := s.cell()
			cell = trim(cell)
			if cell != "" && column >= maxColumns {
				err = errManyColumns
			}
			if err != nil {
				return row{}, fmt.Errorf("line %d: %w", 1+strings.Count(s.text[:start], "\n"), err)
			}

			if cell != "" {
				for len(cells) < column {
					cells = append(cells, "")
				}
				cells = append(cells, cell)
			}

			last = s.pos == len(s.text) || s.text[s.pos] == '\n'
			s.pos = min(s.pos+1, len(s.text))
		}
	}
	return row{s.number, cells}, nil
}

// cell reads up to the next separator or line break that is not quoted.
func (s *scanner) cell() (string, error) {
	rest, quoted := strings.CutPrefix(strings.TrimLeft(s.text[s.pos:], " "), `"`)
	if !quoted {
		cell := s.untilSeparator()
		isList := s.separator != ',' && strings.IndexAny(cell, "[{") == 0
		if strings.Contains(cell, `"`) && !isList && !formulaOfText.MatchString(trim(cell)) {
			return "", errBareQuote
		}
		return cell, nil
	}

	end := 0
	for {
		i := strings.IndexByte(rest[end:], '"')
		if i < 0 {
			return "", errUnclosedQuote
		}
		end += i
		if !strings.HasPrefix(rest[end:], `""`) {
			break
		}
		end += 2
	}

	s.pos = len(s.text) - len(rest) + end + 1
	if trim(s.untilSeparator()) != "" {
		return "", errUnclosedQuote
	}
	return strings.ReplaceAll(rest[:end], `""`, `"`), nil
}

func (s *scanner) untilSeparator() string {
	start := s.pos
	for s.pos < len(s.text) && s.text[s.pos] != s.separator && s.text[s.pos] != '\n' {
		s.pos++
	}
	return s.text[start:s.pos]
}

// each visits the remaining rows without advancing the scanner. The cells are only valid during the visit.
func (s scanner) each(visit func(row) error) error {
	var r row
	for {
		var err error
		r, err = s.next(r.cells)
		if err != nil || len(r.cells) == 0 {
			return err
		}
		if err := visit(r); err != nil {
			return err
		}
	}
}
