package source

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"regexp"
	"strings"
	"unicode/utf8"

	"go.yaml.in/yaml/v3"

	"github.com/tollgate/tollgate/store/config"
)

// This file explains the syntax errors in a native file.

func jsonSyntaxProblem(text []byte) error {
	var syntax *json.SyntaxError
	if err := json.Unmarshal(text, new(json.RawMessage)); !errors.As(err, &syntax) {
		return RootProblem("invalid JSON: %v", err)
	}

	at := max(0, int(syntax.Offset)-1)
	line, column := position(text, at)
	r, _ := utf8.DecodeRune(text[at:])
	cause := syntax.Error()
	switch {
	case isComment(text, at):
		return commentProblem(text, at)
	case strings.Contains(cause, "exceeded max depth"):
		return tooDeep(line)
	case isOddSpace(r):
		cause = "found " + describeSpace(r) + "; replace it with an ordinary space"
	case (r == '}' || r == ']') && bytes.HasSuffix(bytes.TrimRight(text[:at], " \t\n"), []byte(",")):
		cause += "; remove the comma before it"
	}
	return RootProblem("invalid JSON at line %d, column %d: %s", line, column, cause)
}

func tooDeep(line int) error {
	return RootProblem("line %d is nested too deeply; the limit is %d levels of maps and lists", line, config.MaxDepth)
}

// mark is a position in a YAML file. Both numbers start at 0, and columns count characters.
type mark struct{ line, column int }

// failure is a YAML syntax error.
type failure struct {
	lines   []string
	problem string
	// at is where the library gave up, and context is the start of the construct that it was reading.
	at, context mark
}

var yamlPrefix = regexp.MustCompile(`^yaml: (line \d+: )?`)

func yamlSyntaxProblem(text []byte, decoder *yaml.Decoder, err error) error {
	f := failure{lines: strings.Split(string(text), "\n"), problem: yamlPrefix.ReplaceAllString(err.Error(), "")}
	f.at = decoderMark(decoder, "parser", "problem_mark")
	f.context = decoderMark(decoder, "parser", "context_mark")
	if strings.HasPrefix(f.problem, "unknown anchor") {
		f.at = decoderMark(decoder, "event", "start_mark")
		f.context = f.at
	}
	if strings.Contains(f.problem, "exceeded max depth") {
		return tooDeep(f.at.line + 1)
	}

	line, hint := f.explain()
	if hint != "" {
		hint = "; " + hint
	}
	return RootProblem("invalid YAML at line %d: %s%s", min(line+1, len(f.lines)), Shorten(f.problem, 2*MaxShown), hint)
}

// decoderMark reads a position from the decoder's unexported state. The library's errors have no column, and
// their line is often that of the enclosing map, which can be far above the error. TestNativeSyntaxErrors fails if
// a new version of the library moves these fields.
func decoderMark(decoder *yaml.Decoder, part, name string) mark {
	number := func(path ...string) int {
		v := reflect.ValueOf(decoder)
		for _, field := range path {
			v = reflect.Indirect(v)
			if v.Kind() != reflect.Struct {
				return 0
			}
			v = v.FieldByName(field)
		}
		if !v.CanInt() {
			return 0
		}
		return int(v.Int())
	}
	return mark{number("parser", part, name, "line"), number("parser", part, name, "column")}
}

// split returns the parts of a line before and after a mark.
func (f *failure) split(m mark) (before, after string) {
	if m.line >= len(f.lines) {
		return "", ""
	}
	line := []rune(f.lines[m.line])
	column := min(m.column, len(line))
	return string(line[:column]), string(line[column:])
}

// explain returns the line to fix, starting at 0, and a hint if the cause is a common one.
func (f *failure) explain() (line int, hint string) {
	before, after := f.split(f.at)
	_, construct := f.split(f.context)
	mentions := func(s string) bool { return strings.Contains(f.problem, s) }
	if line, hint := f.invisibleCause(); hint != "" {
		return line, hint
	}

	switch inBrackets := mentions("expected ',' or"); {
	case strings.HasPrefix(after, "```"):
		return f.at.line, "remove the lines with ```"
	case mentions("incompatible YAML document"):
		return f.at.line, "remove the %YAML line"
	case mentions("unknown anchor"):
		return f.at.line, "define the anchor above this line, or quote the value"
	case mentions("alphabetic or numeric character"), mentions("cannot start any token"),
		mentions("tag"), mentions("comment or line break"):
		return f.at.line, quoteStart(construct + after)
	case mentions("unknown escape character"), mentions("hexdecimal number"):
		return f.at.line, "use single quotes around a value with backslashes"
	case mentions("end of stream"), mentions("document indicator"):
		return f.context.line, "the quote that opens on this line is never closed"
	case mentions("could not find expected ':'"):
		return f.context.line, "write key: value, with a space after the colon"
	case inBrackets && after != "" && strings.ContainsAny(after[:1], "{[?"):
		return f.at.line, fmt.Sprintf("YAML doesn't allow an unquoted %c inside brackets, so quote the value, "+
			"or put it on its own line", after[0])
	case inBrackets && f.at.line > f.context.line:
		return f.context.line, fmt.Sprintf("close the bracket that opens on this line, or add the missing comma before line %d",
			f.at.line+1)
	case inBrackets:
		return f.at.line, "quote the value, or put it on its own line"
	case mentions("node content") && after == "":
		return f.lastContent(f.at.line), "a bracket is never closed"
	case mentions("node content"):
		return f.at.line, "quote the value"
	case mentions("mapping values are not allowed") && strings.Contains(before, ": "):
		return f.at.line, "quote the value, because it contains a colon"
	case mentions("mapping values are not allowed"):
		above := f.lastContent(f.at.line - 1)
		if !strings.Contains(f.lines[above]+" ", ": ") && !strings.Contains(f.lines[above], "- ") {
			return above, "write key: value, and put a space after the colon"
		}
		return f.at.line, "check the indentation"
	case strings.TrimSpace(before) == "":
		return f.at.line, "check the indentation"
	}
	return f.at.line, "quote the value"
}

func quoteStart(value string) string {
	if r, _ := utf8.DecodeRuneInString(value); strings.ContainsRune("*%&@`!|>", r) {
		return fmt.Sprintf("quote the value, because it starts with %c", r)
	}
	return "quote the value"
}

// lastContent returns the last line up to the given one that is neither blank nor a comment.
func (f *failure) lastContent(line int) int {
	for line = min(line, len(f.lines)-1); line > 0; line-- {
		if content := strings.TrimSpace(f.lines[line]); content != "" && content[0] != '#' {
			break
		}
	}
	return max(line, 0)
}

// invisibleCause looks for a tab or an unusual space in the line of the error and in the line before it.
func (f *failure) invisibleCause() (line int, hint string) {
	if strings.Contains(f.problem, "tab character") {
		return f.at.line, "the line is indented with a tab, so replace it with spaces"
	}
	for _, n := range []int{f.lastContent(f.at.line - 1), f.lastContent(f.at.line)} {
		text := f.lines[n]
		if indent := text[:len(text)-len(strings.TrimLeft(text, " \t-"))]; strings.Contains(indent, "\t") {
			return n, "the line is indented with a tab, so replace it with spaces"
		}
		if at := strings.IndexFunc(text, isOddSpace); at >= 0 && !strings.ContainsAny(text[:at], `"'#`) {
			r, _ := utf8.DecodeRuneInString(text[at:])
			return n, "the line has " + describeSpace(r) + ", so replace it with an ordinary space"
		}
	}
	if _, after := f.split(f.at); strings.HasPrefix(after, "\t") {
		return f.at.line, "replace the tab with spaces"
	}
	return 0, ""
}
