package consumercsv

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"
)

// The words that other systems use for a consumer's status, both in headers and in cells.
var (
	suspendedWords = []string{"suspended", "revoked", "disabled", "blocked", "banned", "locked", "inactive", "deactivated", "deleted",
		"archived", "expired", "cancelled", "canceled", "closed", "terminated", "paused", "frozen", "rejected"}
	activeWords = []string{"active", "activated", "enabled", "approved", "valid"}
	// Spreadsheets save truth values in the user's language.
	trueWords  = []string{"true", "t", "yes", "y", "1", "x", "on", "wahr", "ja", "vrai", "oui", "verdadero"}
	falseWords = []string{"false", "f", "no", "n", "0", "off", "falsch", "nein", "faux", "non", "falso"}

	// date is what a column such as revoked_at holds for a revoked key. MySQL writes 0000-00-00 for "never".
	date = regexp.MustCompile(`^([12]\d{3}[-/.]\d\d?[-/.]\d\d?|\d\d?[-/.]\d\d?[-/.](\d\d|[12]\d{3}))\b`)
)

// isNull reports whether a cell is a placeholder for a missing value.
func isNull(value string) bool {
	return len(value) <= 4 && slices.Contains([]string{"", "null", `\n`, "none", "nil", "n/a", "-"}, strings.ToLower(value))
}

// readStatus reads a cell of a column that holdsStatus. known is false if the cell says nothing. A value that is not
// understood is a fault, because ignoring it could admit a consumer who was locked out.
func readStatus(field, value string) (suspended, known bool, fault string) {
	word := strings.ToLower(value)
	isTrue, isFalse := slices.Contains(trueWords, word), slices.Contains(falseWords, word)
	switch {
	case slices.Contains(suspendedWords, word):
		return true, true, ""
	case slices.Contains(activeWords, word):
		return false, true, ""
	case field == columnStatus && isNull(value):
		return false, false, ""
	case field == columnStatus:
		return false, false, fmt.Sprintf("the status %s is unknown: write active or suspended, or skip the column with --column ignore=NAME", quoted(value))
	case isTrue || isFalse:
		return isTrue == (field == columnSuspended), true, ""
	case field == columnSuspended && (isNull(value) || date.MatchString(value)):
		return !isNull(value), true, ""
	}
	return false, false, fmt.Sprintf("is %s, which does not say whether the consumer is suspended: write true or false, or skip the column with --column ignore=NAME", quoted(value))
}

// suspension reads the status columns of a row. A consumer is suspended if any of them says so. The result is nil
// if none says anything.
func (rd *reader) suspension(r row) (result *bool, ok bool) {
	for _, i := range rd.statuses {
		suspended, known, fault := readStatus(rd.fields[i], unprotect(r.cell(i)))
		if fault != "" {
			rd.faults.add(cellName(i, r.number), "%s", fault)
			return nil, false
		}
		if known && (result == nil || suspended) {
			result = &suspended
		}
	}
	return result, true
}

// hasStatusWord reports whether a column holds statuses, as opposed to states such as California.
func (rd *reader) hasStatusWord(column int) bool {
	found := errors.New("found")
	return found == rd.below.each(func(r row) error {
		if _, known, _ := readStatus(columnStatus, r.cell(column)); known {
			return found
		}
		return nil
	})
}

// hasExpired reports whether a cell starts with an ISO 8601 date that has passed.
func hasExpired(value string) bool {
	day, err := time.Parse(time.DateOnly, value[:min(len(value), len(time.DateOnly))])
	return err == nil && time.Since(day) > 24*time.Hour
}
