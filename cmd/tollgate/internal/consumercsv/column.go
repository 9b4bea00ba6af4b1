package consumercsv

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/tollgate/tollgate/store/catalog"
)

// The fields that a column can hold. A column such as label:region has the label region.
const (
	columnID     = "id"
	columnTitle  = "name"
	columnPlan   = "plan"
	columnKey    = "key"
	columnSHA256 = "sha256"
	columnLabel  = "label:"
	// Three ways to say whether a consumer is suspended; see status.go.
	columnSuspended = "suspended"
	columnActive    = "active"
	columnStatus    = "status"
	// columnIgnore is for a column that the user wants to skip.
	columnIgnore = "ignore"
	// columnExpiry is never imported, because keys don't expire, but it must not go unnoticed.
	columnExpiry = "expiry"
)

// plainColumns are the fields other than labels and the status.
var plainColumns = []string{columnID, columnTitle, columnPlan, columnKey, columnSHA256}

// Column assigns a field to the column with a given header.
type Column struct{ Field, Header string }

// ParseColumn parses FIELD=HEADER, the value of --column.
func ParseColumn(value string) (Column, error) {
	field, header, _ := strings.Cut(value, "=")
	c := Column{columnName(field), trim(header)}
	fields := append(slices.Clone(plainColumns), columnSuspended, columnActive, columnStatus, columnIgnore)
	if label, ok := strings.CutPrefix(c.Field, columnLabel); c.Header != "" && (ok && catalog.LabelFault(label) == "" || slices.Contains(fields, c.Field)) {
		return c, nil
	}
	return c, fmt.Errorf("must be FIELD=HEADER, such as id=Email, where FIELD is %s or label:NAME", strings.Join(fields, ", "))
}

// match says how a column got its field. A stronger match overrides weaker ones for the same field.
type match int

const (
	inferred match = iota // from a header that other programs use
	exact
	chosen // with --column
)

// maxHeaderBytes is the length beyond which a cell is not considered as a header.
const maxHeaderBytes = 1024

var (
	camelCase = regexp.MustCompile(`([a-z])([A-Z])`)
	noLabel   = regexp.MustCompile(`[^a-z0-9]+`)
	// responseHint matches the end of headers such as "Suspended (Y/N)" and disabled_flag.
	responseHint = regexp.MustCompile(` (y n|yn|yes no|true false|t f|0 1|1 0|flag)$`)
	// mayBeStatus matches the words of a header that we cannot interpret, but that may lock a customer out.
	mayBeStatus = regexp.MustCompile(`\b(status|state|suspension|revocation|` + strings.Join(slices.Concat(suspendedWords, activeWords), "|") + `)\b`)

	// inferences match the words of a header.
	inferences = []struct {
		field  string
		header *regexp.Regexp
	}{
		{columnID, regexp.MustCompile(`^((customer|consumer|client|user|account|developer|subscriber|tenant|app|custom) ?(id|number|no)|user ?name|login)$`)},
		{columnKey, regexp.MustCompile(`^((x |customer |consumer |client |primary |secondary )?(api|access|secret|auth|licen[sc]e|subscription|customer|consumer|client|primary|secondary)? ?(key|token)|(api |client )?secret)( ?s| ?\d+)?$`)},
		{columnSuspended, regexp.MustCompile(`^` + statusSubject + `(is ?)?(` + strings.Join(suspendedWords, "|") + `|suspension)( (at|on|since|date))?$`)},
		{columnActive, regexp.MustCompile(`^` + statusSubject + `(is ?)?(` + strings.Join(activeWords, "|") + `)$`)},
		{columnStatus, regexp.MustCompile(`^` + statusSubject + `(status|state)$`)},
		{columnExpiry, regexp.MustCompile(`^` + statusSubject + `((expires|expiry|expiration|expire)( (at|on|date))?|valid (until|to))$`)},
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
	if name := columnName(cell); name == columnSuspended || slices.Contains(plainColumns, name) || strings.HasPrefix(name, columnLabel) {
		return name, exact
	}
	name := responseHint.ReplaceAllString(words(cell), "")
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
