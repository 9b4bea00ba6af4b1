package route

import (
	"errors"
	"fmt"
	"regexp"
	"regexp/syntax"
	"strings"
	"unicode"
	"unicode/utf8"
)

type segmentKind uint8

const (
	kindLiteral segmentKind = iota // an exact match
	kindAny                        // * or {name}: any token
	kindGlob                       // text with * and ?
	kindRegex                      // contains a variable with a regex
	kindRest                       // **: any number of tokens
)

// segment matches one token of a path, or any number for kindRest.
type segment struct {
	kind segmentKind
	// text is the segment's literal, regex or glob. In a glob, variables are replaced by "*" and adjacent stars
	// are merged. Globs are unambiguous because "*" and "?" cannot be escaped. Segments with the same kind and
	// text match the same tokens.
	text string
	// prefix and suffix are a glob's literal ends, for fast rejection.
	prefix, suffix string
	// re matches a kindRegex segment. For other kinds, it only extracts the variables from a segment such as
	// {name}.{extension}.
	re        *regexp.Regexp
	variables []variable
}

// variable is a template variable and its capture group. Group 0 means that the variable fills the whole
// segment.
type variable struct {
	name  string
	group int
}

func newSegment(parts []part) (segment, error) {
	var s segment
	var b strings.Builder
	for _, p := range parts {
		switch p.kind {
		case partText:
			b.WriteString(p.text)
			continue
		case partOne:
			b.WriteByte('?')
		case partRegex:
			s.kind = kindRegex
		case partStar, partVariable:
			if !strings.HasSuffix(b.String(), "*") {
				b.WriteByte('*')
			}
		}
		s.kind = max(s.kind, kindGlob)
	}

	s.text = b.String()
	if s.text == "*" && s.kind == kindGlob {
		s.kind = kindAny
	}
	if s.kind == kindGlob {
		s.prefix = s.text[:strings.IndexAny(s.text, "*?")]
		s.suffix = s.text[strings.LastIndexAny(s.text, "*?")+1:]
	}
	return s, s.bindVariables(parts)
}

func (s *segment) bindVariables(parts []part) error {
	if len(parts) == 1 && parts[0].kind == partVariable {
		s.variables = []variable{{name: parts[0].name}}
		return nil
	}

	named := false
	for _, p := range parts {
		named = named || p.name != ""
	}
	if !named {
		return nil
	}

	var err error
	s.re, s.variables, err = joinRegex(parts)
	if s.kind == kindRegex && err == nil {
		s.text = s.re.String()
	}
	return err
}

// match reports whether the segment matches a token. If plain is true, the caller guarantees that the token has
// no Java line terminators, which wildcards don't match.
func (s *segment) match(token string, plain bool) bool {
	switch s.kind {
	case kindLiteral:
		return token == s.text
	case kindAny:
		return plain || !hasLineEnd(token)
	case kindGlob:
		return matchGlob(s, token)
	case kindRegex:
		return s.re.MatchString(token)
	}
	return true
}

func (s *segment) bind(token string, into map[string]string) {
	if len(s.variables) == 0 {
		return
	}

	groups := []string{token}
	if s.re != nil {
		groups = s.re.FindStringSubmatch(token)
	}
	for _, v := range s.variables {
		into[v.name] = groups[v.group]
	}
}

func matchGlob(s *segment, token string) bool {
	if !strings.HasPrefix(token, s.prefix) || !strings.HasSuffix(token, s.suffix) {
		return false
	}

	glob := s.text
	g := len(s.prefix)
	t := len(s.prefix)
	afterStar := -1 // the position in the glob after the last star
	starEnd := 0    // the end of that star's match in the token

	for t < len(token) {
		if g < len(glob) {
			switch c := glob[g]; c {
			case '*':
				g++
				afterStar = g
				starEnd = t
				continue
			case '?':
				if n := charLen(token[t:]); n > 0 {
					g++
					t += n
					continue
				}
			default:
				if token[t] == c {
					g++
					t++
					continue
				}
			}
		}

		if afterStar < 0 {
			return false
		}
		// Only the last star needs to backtrack, because an earlier one would repeat the same attempts.
		n := charLen(token[starEnd:])
		if n == 0 {
			return false
		}
		starEnd += n
		g = afterStar
		t = starEnd
	}

	for g < len(glob) && glob[g] == '*' {
		g++
	}
	return g == len(glob)
}

// charLen returns the length of the first character as Java's "." would match it, which is 0 for a line
// terminator and 1 for an invalid byte.
func charLen(s string) int {
	if s[0] < utf8.RuneSelf {
		if s[0] == '\n' || s[0] == '\r' {
			return 0
		}
		return 1
	}
	r, n := utf8.DecodeRuneInString(s)
	if r == 0x85 || r == 0x2028 || r == 0x2029 {
		return 0
	}
	return n
}

func hasLineEnd(s string) bool {
	for i := 0; i < len(s); i++ {
		switch c := s[i]; {
		case c == '\n' || c == '\r':
			return true
		case (c == 0xc2 || c == 0xe2) && charLen(s[i:]) == 0:
			return true
		}
	}
	return false
}

const (
	// maxRegexBytes limits the length of one variable's regex.
	maxRegexBytes = 256
	// maxRegexSize limits the number of instructions in a segment's compiled regex, because matching may
	// execute that many for each byte of the path. A UUID needs about 50 instructions, and \w{1,255} about 500.
	maxRegexSize = 600
	// dot is equivalent to Java's ".", which matches anything but a line terminator.
	dot = `[^\n\r\x{85}\x{2028}\x{2029}]`
)

// checkRegex rejects expressions that RE2 doesn't support or would interpret differently from Java. This
// matters because the patterns were written for Java's regex engine.
func checkRegex(expr string) error {
	if len(expr) > maxRegexBytes {
		return fmt.Errorf("%d bytes long, but the limit is %d", len(expr), maxRegexBytes)
	}
	if err := checkJavaism(expr); err != nil {
		return err
	}
	// Parse it alone, so that its parentheses cannot pair with the surrounding ones.
	_, err := syntax.Parse(expr, syntax.Perl)
	return regexError(err)
}

func regexError(err error) error {
	var bad *syntax.Error
	if !errors.As(err, &bad) {
		return err
	}
	if bad.Code == syntax.ErrTrailingBackslash {
		return fmt.Errorf(`%s: the variable ends at the first possible "}", `+
			`so write \x7B and \x7D for braces in the regex`, bad.Code)
	}
	return fmt.Errorf("%s: `%s` (RE2 syntax: no look-around, back-references or possessive quantifiers)",
		bad.Code, bad.Expr)
}

// checkJavaism rejects syntax that Java and RE2 interpret differently, or that Java rejects and RE2 treats as a
// literal.
func checkJavaism(expr string) error {
	inClass := false // inside […]
	first := 0       // the position at which "]" is a literal

	for i := 0; i < len(expr); i++ {
		rest := expr[i:]
		switch {
		case rest[0] == '\\':
			i += escapeLen(rest, inClass) - 1
		case inClass && rest[0] == '[':
			return errors.New(`"[" inside a character class: Java joins the two classes, RE2 does not; ` +
				`write \[ for the character, or one class`)
		case inClass && strings.HasPrefix(rest, "&&"):
			return errors.New(`"&&" inside a character class: Java intersects there, RE2 does not; spell the class out`)
		case inClass:
			inClass = rest[0] != ']' || i == first
		case rest[0] == '[':
			inClass = true
			first = i + 1
			if strings.HasPrefix(rest, "[^") {
				i++
				first++
			}
		case strings.HasPrefix(rest, "(?") && strings.Contains(leadingFlags(rest[2:]), "U"):
			return errors.New(`the "U" flag means Unicode classes in Java and lazy matching in RE2: remove it`)
		case rest[0] == '{':
			n := RepeatLen(rest)
			if n == 0 {
				return errNoRepeat
			}
			i += n - 1
		}
	}
	return nil
}

// escapeLen returns the length of the escape sequence at the start of s.
func escapeLen(s string, inClass bool) int {
	switch {
	case len(s) < 2:
		return 1
	case s[1] == 'Q' && !inClass:
		if end := strings.Index(s, `\E`); end >= 0 {
			return end + 2
		}
		return len(s)
	case len(s) > 2 && s[2] == '{' && strings.IndexByte("pPx", s[1]) >= 0:
		if end := strings.IndexByte(s, '}'); end >= 0 {
			return end + 1
		}
		return len(s)
	}
	return 2
}

func leadingFlags(s string) string {
	i := 0
	for i < len(s) && ((s[i] >= 'a' && s[i] <= 'z') || (s[i] >= 'A' && s[i] <= 'Z')) {
		i++
	}
	if i < len(s) && (s[i] == ')' || s[i] == ':' || s[i] == '-') {
		return s[:i]
	}
	return ""
}

// RepeatLen returns the length of the {n}, {n,} or {n,m} quantifier at the start of s, or 0. It distinguishes
// quantifiers from variables, which also use braces.
func RepeatLen(s string) int {
	digits := func(i int) int {
		for i < len(s) && s[i] >= '0' && s[i] <= '9' {
			i++
		}
		return i
	}

	i := digits(1)
	if i == 1 {
		return 0
	}
	if i < len(s) && s[i] == ',' {
		i = digits(i + 1)
	}
	if i < len(s) && s[i] == '}' {
		return i + 1
	}
	return 0
}

// joinRegex builds one anchored expression for a segment and records each variable's group. It allows a
// variable's regex to contain groups, whereas Spring would throw an exception when extracting the variables.
func joinRegex(parts []part) (*regexp.Regexp, []variable, error) {
	var b strings.Builder
	var variables []variable
	group := 1

	b.WriteString(`\A`)
	for _, p := range parts {
		switch p.kind {
		case partText:
			b.WriteString(regexp.QuoteMeta(p.text))
		case partOne:
			b.WriteString(dot)
		case partStar:
			b.WriteString(dot + "*")
		case partVariable:
			b.WriteString("(" + dot + "*)")
			variables = append(variables, variable{p.name, group})
			group++
		case partRegex:
			tree, err := syntax.Parse(p.text, syntax.Perl)
			if err != nil {
				return nil, nil, regexError(err)
			}
			groups := tree.MaxCap()
			dotsAsJava(tree)
			b.WriteString("(" + tree.String() + ")")
			variables = append(variables, variable{p.name, group})
			group += 1 + groups
		}
	}

	b.WriteString(`\z`)
	re, err := compileBounded(b.String())
	return re, variables, err
}

// dotsAsJava makes "." exclude all of Java's line terminators, not just the line feed.
func dotsAsJava(tree *syntax.Regexp) {
	if tree.Op == syntax.OpAnyCharNotNL {
		tree.Op = syntax.OpCharClass
		tree.Rune = []rune{0, '\n' - 1, '\n' + 1, '\r' - 1, '\r' + 1, 0x84, 0x86, 0x2027, 0x202a, unicode.MaxRune}
	}
	for _, sub := range tree.Sub {
		dotsAsJava(sub)
	}
}

func compileBounded(expr string) (*regexp.Regexp, error) {
	tree, err := syntax.Parse(expr, syntax.Perl)
	if err != nil {
		return nil, regexError(err)
	}
	program, err := syntax.Compile(tree.Simplify())
	if err != nil {
		return nil, err
	}

	if n := len(program.Inst); n > maxRegexSize {
		return nil, fmt.Errorf("a segment's regexes compile to %d instructions, but the limit is %d: "+
			"use smaller repetitions", n, maxRegexSize)
	}
	return regexp.Compile(expr)
}
