package rewrite

import (
	"errors"
	"fmt"
	"regexp"
	"regexp/syntax"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/tollgate/tollgate/proxy/internal/httpsyntax"
	"github.com/tollgate/tollgate/proxy/route"
)

// translate converts a uriPattern to an RE2 expression with the same groups. It also returns their names, with
// "" for unnamed groups.
func translate(pattern string) (expr string, groups []string, err error) {
	if err := checkText(pattern); err != nil {
		return "", nil, err
	}

	t := translator{text: pattern}
	if err := t.regex(false); err != nil {
		return "", nil, err
	}

	// Parse it alone, so that its parentheses cannot pair with the surrounding ones.
	if err := checkSyntax(t.out.String()); err != nil {
		return "", nil, err
	}
	return t.out.String(), t.groups, nil
}

func checkSyntax(expr string) error {
	_, err := syntax.Parse(expr, syntax.Perl)
	var bad *syntax.Error
	if errors.As(err, &bad) {
		return fmt.Errorf("%s: `%s` (RE2 syntax: no look-around, back-references or possessive quantifiers)",
			bad.Code, bad.Expr)
	}
	return err
}

// translator translates a pattern in a single pass.
type translator struct {
	text   string
	at     int
	out    strings.Builder
	groups []string
}

// regex translates up to the end of the pattern or of the enclosing variable.
func (t *translator) regex(inVariable bool) error {
	for t.at < len(t.text) {
		var err error
		switch rest := t.text[t.at:]; rest[0] {
		case '\\':
			err = t.escape(rest)
		case '[':
			err = t.class(rest)
		case '(':
			err = t.open(rest, inVariable)
		case '{':
			err = t.brace(rest, inVariable)
		case '}':
			if inVariable {
				return nil
			}
			err = t.errorf(`unmatched "}": write \} for a literal brace`)
		case '%':
			err = t.percent(rest)
		default:
			t.copy(1)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// copy copies n bytes unchanged.
func (t *translator) copy(n int) {
	t.out.WriteString(t.text[t.at : t.at+n])
	t.at += n
}

// errorf returns an error that includes the current position.
func (t *translator) errorf(format string, args ...any) error {
	return fmt.Errorf("at byte %d: %w", t.at, fmt.Errorf(format, args...))
}

// open translates an opening parenthesis and records any capture group.
func (t *translator) open(rest string, inVariable bool) error {
	if !strings.HasPrefix(rest, "(?") {
		t.groups = append(t.groups, "")
		t.copy(1)
		return nil
	}

	name := strings.TrimPrefix(rest[2:], "P") // RE2's older spelling
	if len(name) > 1 && name[0] == '<' && name[1] != '=' && name[1] != '!' {
		name, _, closed := strings.Cut(name[1:], ">")
		switch {
		case !closed:
			return t.errorf("the group name is not closed: write (?<name>…)")
		case inVariable:
			return t.errorf("named group %q is inside a variable, but names cannot be nested", name)
		}
		if err := t.addNamedGroup(name); err != nil {
			return err
		}
		t.out.WriteByte('(')
		t.at += strings.IndexByte(rest, '>') + 1
		return nil
	}

	if flags := rest[2:][:flagsLen(rest[2:])]; strings.Contains(flags, "U") {
		return t.errorf(`the "U" flag means Unicode classes in Java and lazy matching in RE2: remove it`)
	}
	t.copy(2)
	return nil
}

// brace translates a repetition or a variable.
func (t *translator) brace(rest string, inVariable bool) error {
	if n := route.RepeatLen(rest); n > 0 {
		t.copy(n)
		return nil
	}
	if inVariable {
		return t.errorf(`"{" inside a variable is not a repetition: variables cannot be nested, and a literal brace is \{`)
	}

	end := strings.IndexAny(rest, ":}")
	if end < 0 {
		return t.errorf(`"{" is not closed: write {name}, {name:regex}, x{2} or \{ for the character`)
	}
	if err := t.addNamedGroup(rest[1:end]); err != nil {
		return err
	}

	t.at += end + 1
	if rest[end] == '}' {
		t.out.WriteString("([^/]+)")
		return nil
	}
	return t.variable(rest[1:end])
}

// variable translates the regex of a variable and its closing brace.
func (t *translator) variable(name string) error {
	before := t.out.Len()
	t.out.WriteByte('(')
	if err := t.regex(true); err != nil {
		return err
	}

	expr := t.out.String()[before+1:]
	switch {
	case t.at == len(t.text):
		return t.errorf("the variable {%s:…} is not closed", name)
	case expr == "":
		return t.errorf("the variable {%s:} has no regex: write {%s}", name, name)
	}
	if err := checkSyntax(expr); err != nil {
		return t.errorf("the regex of {%s}: %w", name, err)
	}

	t.out.WriteByte(')')
	t.at++
	return nil
}

// addNamedGroup records a named group.
func (t *translator) addNamedGroup(name string) error {
	if !isName(name) {
		return t.errorf(`invalid group or variable name %q: must be a letter or "_" followed by letters, digits or "_-."; `+
			`write literal braces as \{ and \}`, name)
	}
	if slices.Contains(t.groups, name) {
		return t.errorf("the name %q appears twice: group names must be unique", name)
	}
	t.groups = append(t.groups, name)
	return nil
}

func isName(s string) bool {
	for i, c := range s {
		switch {
		case isLetter(c) || c == '_':
		case i == 0:
			return false
		case c >= '0' && c <= '9', c == '-', c == '.':
		default:
			return false
		}
	}
	return s != ""
}

func isLetter(c rune) bool { return (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') }

// escape translates an escape sequence. It rejects ones such as \12, which is a back-reference in Java but
// octal in RE2.
func (t *translator) escape(rest string) error {
	switch {
	case len(rest) < 2:
		return t.errorf("the pattern ends with a backslash")
	case rest[1] >= '1' && rest[1] <= '9':
		return t.errorf(`RE2 does not support the back-reference \%c`, rest[1])
	case rest[1] == 'Q':
		// Expand the quoted text so that its percent-escapes are decoded.
		quoted, _, _ := strings.Cut(rest[2:], `\E`)
		end := min(2+len(quoted)+2, len(rest))
		decoded, err := decodeText(quoted)
		if err != nil {
			return t.errorf("%w", err)
		}
		t.out.WriteString(regexp.QuoteMeta(decoded))
		t.at += end
		return nil
	case len(rest) > 2 && rest[2] == '{' && strings.IndexByte("pPx", rest[1]) >= 0:
		if end := strings.IndexByte(rest, '}'); end > 0 {
			t.copy(end + 1)
			return nil
		}
	}

	_, n := utf8.DecodeRuneInString(rest[1:])
	t.copy(1 + n)
	return nil
}

// class copies a character class. It rejects nesting and intersection, which RE2 would treat as literals.
func (t *translator) class(rest string) error {
	first := 1 // the position at which "]" is a literal
	if strings.HasPrefix(rest, "[^") {
		first = 2
	}

	for i := first; i < len(rest); i++ {
		switch {
		case rest[i] == ']' && i > first:
			t.copy(i + 1)
			return nil
		case rest[i] == '[':
			return t.errorf(`"[" inside a character class: Java joins the two classes, RE2 does not; ` +
				`write \[ for the character, or one class`)
		case strings.HasPrefix(rest[i:], "&&"):
			return t.errorf(`"&&" inside a character class: Java intersects there, RE2 does not; spell the class out`)
		case rest[i] == '\\':
			i++
			if i < len(rest) && rest[i] >= '1' && rest[i] <= '9' {
				return t.errorf(`\%c is not valid inside a character class in Java`, rest[i])
			}
		}
	}
	return t.errorf(`"[" is not closed`)
}

// percent decodes a run of percent-encoded bytes, because paths are matched in decoded form.
func (t *translator) percent(rest string) error {
	n := 0
	for {
		if _, ok := httpsyntax.Unhex(rest[n:]); !ok {
			break
		}
		n += len("%XX")
	}
	if n == 0 {
		t.copy(1)
		return nil
	}

	decoded, err := decodeText(rest[:n])
	if err != nil {
		return t.errorf("%w", err)
	}
	t.out.WriteString(regexp.QuoteMeta(decoded))
	t.at += n
	return nil
}

// decodeText decodes percent-encoding in literal text of a pattern.
func decodeText(s string) (string, error) {
	if err := checkDecoded(s); err != nil {
		return "", err
	}

	var b strings.Builder
	for i := 0; i < len(s); i++ {
		c, ok := httpsyntax.Unhex(s[i:])
		switch {
		case !ok:
			c = s[i]
		case c == '/' || c == '\\':
			return "", errors.New("an encoded slash or backslash never matches, because the gateway rejects such paths")
		default:
			i += 2
		}
		b.WriteByte(c)
	}
	return b.String(), nil
}

func flagsLen(s string) int {
	i := 0
	for i < len(s) && isLetter(rune(s[i])) {
		i++
	}
	return i
}
