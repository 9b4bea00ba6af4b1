package consumercsv

import (
	"errors"
	"fmt"
	"strings"

	"github.com/tollgate/tollgate/node/admin/api"
)

// maxColumns is the width of a spreadsheet.
const maxColumns = 16_384

var (
	errBareQuote     = errors.New(`a cell has a quotation mark inside: write the cell as "a ""b"" c"`)
	errUnclosedQuote = errors.New("a quotation mark is not closed, or text follows the closing one")
	errManyColumns   = fmt.Errorf("has too many columns: a table can have at most %d, including %d label columns", maxColumns, api.MaxImportLabels)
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

// scanner splits CSV text into rows. It replaces encoding/csv, which holds a whole row in memory however many cells
// it has, does not report where an unclosed quote opens, and rejects the unquoted lists that databases write.
// A copy of a scanner continues independently from the same position.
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
			if cell = trim(cell); cell != "" && column >= maxColumns {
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
		if end += i; !strings.HasPrefix(rest[end:], `""`) {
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
		if r, err = s.next(r.cells); err != nil || len(r.cells) == 0 {
			return err
		}
		if err := visit(r); err != nil {
			return err
		}
	}
}
