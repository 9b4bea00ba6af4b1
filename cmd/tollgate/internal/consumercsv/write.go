package consumercsv

import (
	"cmp"
	"encoding/csv"
	"io"
	"maps"
	"regexp"
	"slices"
	"strconv"

	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/node/admin/spreadsheet"
	"github.com/tollgate/tollgate/store/config"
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
	hasExpiries := slices.ContainsFunc(list, func(c api.ConsumerRow) bool {
		return c.Expires != "" || len(c.ExpiresByKey) > 0
	})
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

		for i := range max(1, len(c.SHA256)) { // a consumer without keys still gets a row
			sum := ""
			if i < len(c.SHA256) {
				sum = c.SHA256[i]
			}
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

// embeddedEscape matches an embedded formula that has one or more apostrophes in front.
var embeddedEscape = regexp.MustCompile(`([;\t\r\n])'('*[ "]*[=+@-])`)

// WriteUsage writes usage as CSV for billing programs and spreadsheets.
func WriteUsage(w io.Writer, u *api.Usage) error {
	if _, err := io.WriteString(w, "\ufeff"); err != nil {
		return err
	}

	header := []string{cmp.Or(u.By, "domain")}
	switch u.By {
	case "consumer":
		header = []string{"consumer", "name"}
	case "key":
		header = []string{"consumer", "name", "key", "keyName"}
	}
	header = slices.Concat(header, u.Columns, []string{"units", "lost"})
	if u.Prepaid != 0 { // other reports keep the columns that existing imports expect
		header = append(header, "prepaid")
	}
	if u.Running {
		header = append(header, "provisional")
	}

	inDollars := u.Unit == config.Microdollars
	prepaidInDollars := u.Prepaid != 0 && u.PrepaidUnit == config.Microdollars
	if inDollars {
		header = append(header, "dollars", "lostDollars")
	}
	if prepaidInDollars {
		header = append(header, "prepaidDollars")
	}

	out := csv.NewWriter(w)
	_ = out.Write(header) // out keeps its first error
	for _, g := range u.Groups {
		cells := groupCells(u, g)

		cells = append(cells, strconv.FormatInt(g.Units, 10), strconv.FormatInt(g.Lost, 10))
		if u.Prepaid != 0 {
			cells = append(cells, strconv.FormatInt(g.Prepaid, 10))
		}
		if u.Running {
			cells = append(cells, strconv.FormatBool(g.Provisional))
		}
		if inDollars {
			cells = append(cells, dollars(g.Units), dollars(g.Lost))
		}
		if prepaidInDollars {
			cells = append(cells, dollars(g.Prepaid))
		}
		_ = out.Write(cells)
	}

	out.Flush()
	return out.Error()
}

// groupCells returns the cells that identify a group in a usage report.
func groupCells(u *api.Usage, g api.UsageGroup) []string {
	escape := spreadsheet.EscapeFormulas
	cells := []string{escape(g.Key)}
	switch u.By {
	case "":
		cells[0] = escape(u.Domain)
	case "consumer":
		cells = append(cells, escape(g.Name))
	case "key":
		cells = append(cells, escape(g.Name), escape(g.KeyPrefix), escape(g.KeyName))
	}

	for _, name := range u.Columns {
		cells = append(cells, escape(g.Column(name)))
	}
	return cells
}

// dollars spells millionths of a dollar as a number that a spreadsheet can sum.
func dollars(units int64) string { return config.Decimal(units).String() }

// WriteBalances writes prepaid balances as CSV, with the field names of the admin API as its header. Balances in dollars get
// a second column for each amount.
func WriteBalances(w io.Writer, list []api.Balance) error {
	if _, err := io.WriteString(w, "\ufeff"); err != nil {
		return err
	}

	out := csv.NewWriter(w)
	names := []string{"added", "paid", "reserved", "lost", "balance", "unpaid", "lostAllowance"}
	header := append([]string{"consumer"}, names...)
	inDollars := len(list) > 0 && list[0].Unit == config.Microdollars
	if inDollars {
		for _, name := range names {
			header = append(header, name+"Dollars")
		}
	}
	_ = out.Write(header)

	for _, b := range list {
		cells := []string{spreadsheet.EscapeFormulas(b.Consumer)}
		amounts := []uint64{b.Added, b.Paid, b.Reserved, b.Lost, b.Balance, b.Unpaid, b.LostAllowance}
		for _, n := range amounts {
			cells = append(cells, strconv.FormatUint(n, 10))
		}
		if inDollars {
			for _, n := range amounts {
				cells = append(cells, dollars(int64(n)))
			}
		}
		_ = out.Write(cells)
	}

	out.Flush()
	return out.Error()
}
