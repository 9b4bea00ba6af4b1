package customers

import (
	"encoding/csv"
	"io"
	"regexp"
	"strconv"

	"github.com/tollgate/tollgate/node/admin/api"
)

var (
	// formulaStart matches where a spreadsheet would see the start of a formula: at the start of a cell, or after
	// a semicolon, tab or line break, at which some spreadsheets split cells.
	formulaStart = regexp.MustCompile(`(^|[;\t\r\n])([ "]*[=+@-])`)
	signedNumber = regexp.MustCompile(`^[+-]\d+(\.\d+)?$`)
)

// escapeFormulas puts an apostrophe before anything that a spreadsheet would run as a formula. All other text
// stays as it is, so that a billing program can match it.
func escapeFormulas(text string) string {
	if signedNumber.MatchString(text) {
		return text
	}
	return formulaStart.ReplaceAllString(text, "$1'$2")
}

// WriteUsage writes usage as CSV for billing programs and spreadsheets.
func WriteUsage(w io.Writer, u *api.Usage) error {
	if _, err := io.WriteString(w, "\ufeff"); err != nil {
		return err
	}
	key := u.By
	if key == "" {
		key = "domain"
	}
	header := []string{key, "units", "lost"}
	if u.By == "consumer" {
		header = []string{key, "name", "units", "lost"}
	}
	out := csv.NewWriter(w)
	_ = out.Write(header) // out keeps its first error
	for _, g := range u.Groups {
		cells := []string{escapeFormulas(g.Key)}
		switch u.By {
		case "":
			cells[0] = escapeFormulas(u.Domain)
		case "consumer":
			cells = append(cells, escapeFormulas(g.Name))
		}
		_ = out.Write(append(cells, strconv.FormatInt(g.Units, 10), strconv.FormatInt(g.Lost, 10)))
	}
	out.Flush()
	return out.Error()
}
