package consumercsv

import (
	"encoding/csv"
	"io"
	"strconv"

	"github.com/tollgate/tollgate/node/admin/api"
)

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
