package consumercsv

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"
)

// separators are what programs write between cells. If several fit equally well, the first one wins.
const separators = ",;\t|"

// maxTitleRows bounds the rows above the header.
const maxTitleRows = 50

// ErrNoHeader means that no row at the top of a table has an ID column.
var ErrNoHeader = errors.New("has no header with the column id, such as id,name,plan,key")

// table finds the header of a text and returns it with a scanner for the rows below. Titles and notes above the
// header are ignored.
func table(text string, columns []Column) (header row, below scanner, err error) {
	if !utf8.ValidString(text) {
		valid, _, _ := strings.Cut(strings.ToValidUTF8(text, "\x00"), "\x00")
		return row{}, below, fmt.Errorf("is not UTF-8 in line %d: save it as “CSV UTF-8”", 1+strings.Count(valid, "\n"))
	}
	// The first line break shows the file's convention. Other line breaks are data.
	if first := strings.IndexByte(text, '\n'); first < 0 {
		text = strings.ReplaceAll(text, "\r", "\n")
	} else if strings.HasSuffix(text[:first], "\r") {
		text = strings.ReplaceAll(text, "\r\n", "\n")
	}
	best, seen := 0, "it is empty"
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
				best, header, below = known, r, s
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
		return row{}, below, fmt.Errorf("has no header with the column %s, which --column names; %s", quoted(columns[i].Header), seen)
	}
	return row{}, below, fmt.Errorf("%w; %s", ErrNoHeader, seen)
}

// knownColumns counts the columns that a row names; 0 if it is not a header.
func knownColumns(r row, columns []Column) (n int) {
	hasID := false
	chosenID := slices.ContainsFunc(columns, func(c Column) bool { return c.Field == columnID })
	for _, cell := range r.cells {
		field, match := recognize(cell, columns)
		hasID = hasID || field == columnID && (match == chosen || !chosenID)
		if field != "" {
			n++
		}
	}
	if !hasID {
		return 0
	}
	return n
}
