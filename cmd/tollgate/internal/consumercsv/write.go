package consumercsv

import (
	"cmp"
	"encoding/csv"
	"io"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/tollgate/tollgate/node/admin/api"
)

// Write writes consumers in a format that Read accepts and spreadsheets display unchanged: UTF-8 with a
// byte-order mark and escaped text. If the sums argument is true, it adds a column of key digests. The
// "suspended" column is only present if a consumer is suspended, and the expiry column if a key expires.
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
	hasExpiries := slices.ContainsFunc(list, func(c api.ConsumerRow) bool { return c.Expires != "" || len(c.ExpiresByKey) > 0 })
	if hasExpiries && sums {
		header = append(header, columnExpiry)
	} else if hasExpiries {
		header = append(header, headerLastExpiry)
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
		if hasExpiries {
			cells = append(cells, c.Expires)
		}
		if !sums {
			_ = out.Write(cells)
			continue
		}
		for i := range max(1, len(c.SHA256)) {
			sum := strings.Join(c.SHA256[min(i, len(c.SHA256)):min(i+1, len(c.SHA256))], "")
			if hasExpiries {
				cells[len(cells)-1] = cmp.Or(c.ExpiresByKey[sum], c.Expires)
			}
			_ = out.Write(append(slices.Clip(cells), sum))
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

var (
	leadingFormula = regexp.MustCompile(`^[ "]*[=+@-]`)
	signedNumber   = regexp.MustCompile(`^[+-]\d+(\.\d+)?$`)
	// A spreadsheet that expects a different separator splits a cell at semicolons, tabs and line breaks, even
	// between quotation marks. A formula can therefore also start after any of these characters.
	embeddedFormula = regexp.MustCompile(`([;\t\r\n])([ "]*[=+@-])`)
	// embeddedEscape matches an embedded formula that has one or more apostrophes in front.
	embeddedEscape = regexp.MustCompile(`([;\t\r\n])'('*[ "]*[=+@-])`)
)

// escapeFormulas puts an apostrophe before anything that a spreadsheet would run as a formula. All other text
// stays as it is, so that a billing program can match it.
func escapeFormulas(text string) string {
	if leadingFormula.MatchString(text) && !signedNumber.MatchString(text) {
		text = "'" + text
	}
	return escapeEmbeddedFormulas(text)
}

// escapeEmbeddedFormulas inserts an apostrophe wherever a later part of the text could become a formula cell.
func escapeEmbeddedFormulas(text string) string {
	if !strings.ContainsAny(text, ";\t\r\n") {
		return text
	}
	return embeddedFormula.ReplaceAllString(text, "$1'$2")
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
	if u.Prepaid != 0 { // other reports keep the columns that existing imports expect
		header = append(header, "prepaid")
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
		cells = append(cells, strconv.FormatInt(g.Units, 10), strconv.FormatInt(g.Lost, 10))
		if u.Prepaid != 0 {
			cells = append(cells, strconv.FormatInt(g.Prepaid, 10))
		}
		_ = out.Write(cells)
	}
	out.Flush()
	return out.Error()
}

// WriteBalances writes prepaid balances as CSV, with the field names of the admin API as its header.
func WriteBalances(w io.Writer, list []api.Balance) error {
	if _, err := io.WriteString(w, "\ufeff"); err != nil {
		return err
	}
	out := csv.NewWriter(w)
	_ = out.Write([]string{"consumer", "added", "paid", "reserved", "lost", "balance", "unpaid", "lostAllowance"})
	for _, b := range list {
		cells := []string{escapeFormulas(b.Consumer)}
		for _, n := range []uint64{b.Added, b.Paid, b.Reserved, b.Lost, b.Balance, b.Unpaid, b.LostAllowance} {
			cells = append(cells, strconv.FormatUint(n, 10))
		}
		_ = out.Write(cells)
	}
	out.Flush()
	return out.Error()
}
