package consumercsv

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"unicode"
)

const month = `(jan|feb|mar|apr|may|jun|jul|aug|sep|oct|nov|dec)[a-z]*`

// A spreadsheet takes some text for something else: a formula, a number, a date, a truth value or an error. An
// apostrophe in front has it stay text.
var (
	taken = regexp.MustCompile(`(?is)^([=+@\t\r-].*|[\d\s.,:/%'-]*\d[\d\s.,:/%e+'-]*|true|false|(?-i:#[A-Z/0]+[!?]?|#{3,}|Err:\d+)|` +
		`\d+[\s./-]*` + month + `([\s./-]*\d+)*|` + month + `([\s./,-]*\d+)+)$`)
	protected = regexp.MustCompile(`^'+`)
	// formulaOfText is how other programs keep a spreadsheet from changing a text: ="0017".
	formulaOfText = regexp.MustCompile(`^="((?:[^"]|"")*)"$`)
)

// protect is text as it stands in a file for a spreadsheet; unprotect is its inverse.
func protect(text string) string {
	if strings.Contains(text, "'") { // unprotect must not mistake the text's own apostrophes for escapes
		text = embeddedEscape.ReplaceAllString(text, "$1''$2")
	}
	switch text = escapeEmbeddedFormulas(text); {
	case isPadded(text):
		return "'" + text + "'"
	case taken.MatchString(protected.ReplaceAllString(text, "")):
		return "'" + text
	}
	return text
}

func unprotect(cell string) string {
	rest, marked := strings.CutPrefix(cell, "'")
	switch {
	case marked && strings.HasSuffix(rest, "'") && isPadded(rest):
		cell = rest[:len(rest)-1]
	case marked && taken.MatchString(protected.ReplaceAllString(rest, "")):
		cell = rest
	case strings.HasPrefix(cell, `="`):
		if m := formulaOfText.FindStringSubmatch(cell); m != nil {
			return strings.ReplaceAll(m[1], `""`, `"`)
		}
	}
	if !strings.Contains(cell, "'") {
		return cell
	}
	return embeddedEscape.ReplaceAllString(cell, "$1$2")
}

// isPadded reports whether text, apart from apostrophes around it, would lose characters to trim.
func isPadded(text string) bool {
	text = strings.Trim(text, "'")
	return trim(text) != text
}

// maxShownRunes bounds the values that messages quote.
const maxShownRunes = 60

func shorten(value string) string {
	n := 0
	for i := range value {
		if n++; n > maxShownRunes {
			return value[:i] + "…"
		}
	}
	return value
}

// quoted formats a value for a message.
func quoted(value string) string { return strconv.Quote(shorten(value)) }

// trim removes what nobody sees around the text of a cell.
func trim(cell string) string {
	return strings.TrimFunc(cell, func(r rune) bool { return unicode.IsSpace(r) || unicode.Is(unicode.Cf, r) })
}

var (
	// rounded is a long number that a spreadsheet has shortened, such as 1.23E+11. A hexadecimal key can
	// look like one, but has no sign and no point: 5e83596334400305.
	rounded = regexp.MustCompile(`^\d([.,]\d+)?[eE][+-]\d{1,3}$|^\d[.,]\d+[eE]\d{1,3}$`)
	// grouped is a number of more than 12 digits with separators.
	grouped = regexp.MustCompile(`^\d{1,3}([.,]\d{3}){4,}$`)
	// failed is what a spreadsheet shows for a formula that it cannot compute, or a narrow column.
	failed = regexp.MustCompile(`^(#[A-Z/0]+[!?]?|#{3,}|Err:\d+)$`)
	// decimal is a whole number that a program has turned into a fraction.
	decimal = regexp.MustCompile(`^\d+\.0$`)
	masked  = regexp.MustCompile(`\*{3}|\.{3}|…|•`)
)

// hintText says how a spreadsheet keeps digits as they are.
const hintText = "the spreadsheet has turned it into a number. Give the column the format Text, enter the values again, and save the file"

// spoiled says how a program has changed a cell that must be exact; empty: it has not.
func spoiled(cell string, exact bool) string {
	switch {
	case failed.MatchString(cell):
		return "is " + quoted(cell) + ", an error of the spreadsheet: correct the cell and save the file again"
	case exact && rounded.MatchString(cell):
		return "is " + quoted(cell) + ": " + hintText
	case exact && decimal.MatchString(cell):
		return "is " + quoted(cell) + ": a program has turned it into a fraction. Save the column as text"
	}
	return ""
}

// spreadsheetDigits are the digits of a number that spreadsheets keep; the others become 0.
const spreadsheetDigits = 15

// cutOff tells whether a spreadsheet may have replaced the last digits of a number by zeros.
func cutOff(cell string) bool {
	return len(cell) > spreadsheetDigits && strings.Trim(cell, "0123456789") == "" && strings.Trim(cell[spreadsheetDigits:], "0") == ""
}

// isLongNumber tells whether a cell has more digits than a spreadsheet keeps.
func isLongNumber(cell string) bool {
	return len(cell) > spreadsheetDigits && strings.Trim(cell, "0123456789") == ""
}

// cellName is how a spreadsheet names a cell; column counts from 0, row from 1.
func cellName(column, row int) string {
	letters := ""
	for n := column + 1; n > 0; n = (n - 1) / 26 {
		letters = string(rune('A'+(n-1)%26)) + letters
	}
	return fmt.Sprint(letters, row)
}
