package consumercsv

import (
	"encoding/csv"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/tollgate/tollgate/node/admin/api"
)

// Write writes customers as a table that Read reads, and that spreadsheets show as it is: in UTF-8
// with a mark, and with all text as text. sums adds a column with the keys. The column suspended is
// only present if a customer is suspended.
func Write(w io.Writer, list []api.ConsumerRow, sums bool) error {
	labels := map[string]bool{}
	for _, c := range list {
		for name := range c.Labels {
			labels[name] = true
		}
	}
	names := slices.Sorted(maps.Keys(labels))
	header := []string{columnID, columnTitle, columnPlan}
	for _, name := range names {
		header = append(header, columnLabel+name)
	}
	hasSuspended := slices.ContainsFunc(list, isSuspended)
	if hasSuspended {
		header = append(header, columnSuspended)
	}
	if sums {
		header = append(header, columnSHA256)
	}
	if _, err := io.WriteString(w, "\ufeff"); err != nil {
		return err
	}
	out := csv.NewWriter(w)
	_ = out.Write(header) // out keeps its first error
	for _, c := range list {
		cells := []string{protect(c.ID), protect(text(c.Name)), protect(text(c.Plan))}
		for _, name := range names {
			cells = append(cells, protect(c.Labels[name]))
		}
		if hasSuspended {
			cells = append(cells, strconv.FormatBool(isSuspended(c)))
		}
		if !sums {
			_ = out.Write(cells)
			continue
		}
		for i := range max(1, len(c.SHA256)) {
			_ = out.Write(append(slices.Clip(cells), strings.Join(c.SHA256[min(i, len(c.SHA256)):min(i+1, len(c.SHA256))], "")))
		}
	}
	out.Flush()
	return out.Error()
}

func isSuspended(c api.ConsumerRow) bool { return c.Suspended != nil && *c.Suspended }

func text(s *string) string {
	if s == nil {
		return ""
	}
	return *s
}
