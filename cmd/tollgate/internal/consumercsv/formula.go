package consumercsv

import (
	"regexp"
	"strings"
)

var (
	leadingFormula = regexp.MustCompile(`^[ "]*[=+@-]`)
	signedNumber   = regexp.MustCompile(`^[+-]\d+(\.\d+)?$`)
	// A spreadsheet that expects another separator splits a cell at semicolons, tabs and line breaks, even between
	// quotation marks, so a formula can also start after one of those.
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
