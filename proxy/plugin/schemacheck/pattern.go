package schemacheck

import (
	"errors"
	"fmt"
	"regexp"
	"regexp/syntax"
	"strconv"
)

// pattern is a regular expression. It takes time in proportion to its size and that of a text.
type pattern struct {
	*regexp.Regexp
	size int
	// skipped: Go cannot read the pattern, and everything matches. text is the pattern then.
	skipped bool
	text    string
}

// Bounds of a pattern.
const (
	maxPatternBytes = 4096
	maxPatternSize  = 20_000 // steps of its program
)

// unicodeEscape is an escape of JavaScript that Go spells otherwise.
var unicodeEscape = regexp.MustCompile(`\\u([0-9a-fA-F]{4})`)

// repetitions are counts such as {1,2048}. Go has no higher ones than maxRepetitions.
var repetitions = regexp.MustCompile(`\{(\d+)(?:(,)(\d*))?\}`)

const maxRepetitions = 1000

// fewerRepetitions leaves out a limit that is too high.
func fewerRepetitions(count string) string {
	parts := repetitions.FindStringSubmatch(count)
	least, err := strconv.Atoi(parts[1])
	most, noLimit := strconv.Atoi(parts[3])
	if err != nil || least <= maxRepetitions && (parts[2] == "" || noLimit == nil && most <= maxRepetitions) {
		return count
	}
	return fmt.Sprintf("{%d,}", min(least, maxRepetitions))
}

func newPattern(expression string) (*pattern, error) {
	if len(expression) > maxPatternBytes {
		return nil, fmt.Errorf("has %d bytes, at most %d are allowed", len(expression), maxPatternBytes)
	}
	text := unicodeEscape.ReplaceAllString(expression, `\x{$1}`)
	parsed, err := syntax.Parse(text, syntax.Perl)
	if wrong := new(syntax.Error); errors.As(err, &wrong) && wrong.Code == syntax.ErrInvalidRepeatSize {
		text = repetitions.ReplaceAllStringFunc(text, fewerRepetitions)
		parsed, err = syntax.Parse(text, syntax.Perl)
	}
	if isSkipped(err) {
		return &pattern{Regexp: everything, skipped: true, text: expression}, nil
	}
	if err != nil {
		return nil, err
	}
	program, err := syntax.Compile(parsed.Simplify())
	if err != nil {
		return nil, err
	}
	if len(program.Inst) > maxPatternSize {
		return nil, errors.New("is too large: write smaller numbers of repetitions, and maxLength")
	}
	compiled, err := regexp.Compile(text)
	if err != nil {
		return nil, err
	}
	return &pattern{Regexp: compiled, size: len(program.Inst)}, nil
}
