package kong

import (
	"cmp"
	"regexp"
	"slices"
	"strings"
)

var (
	// expressionToken matches a string, an operator or a word of Kong's expression language.
	expressionToken = regexp.MustCompile(`r#"(?s:.*?)"#|"(?:[^"\\]|\\.)*"|&&|\|\||[=!^<>]=|=\^|[\w.:/-]+|\S`)
	comparison      = regexp.MustCompile(`^(http\.\w+ \S+) (?:r#"(.+)"#|"([^"\\]+)")$`)
)

// parseExpression returns one matcher for each alternative of an expression. Whatever it doesn't understand
// becomes a condition, so the matchers accept at least the requests that the expression does.
func parseExpression(tokens []string, m matcher) (list []*matcher) {
	andOperands := operands(tokens, "&&")
	orOperands := operands(tokens, "||")
	switch {
	case len(andOperands) > 1 && len(orOperands) > 1: // Kong's precedence is the opposite of what people expect
		andOperands = [][]string{nil}
	case len(orOperands) > 1:
		for _, operand := range orOperands {
			list = append(list, parseExpression(operand, m)...)
		}
		return list
	}

	for _, operand := range andOperands {
		var test, value string
		if parts := comparison.FindStringSubmatch(strings.Join(operand, " ")); parts != nil {
			test = parts[1]
			value = parts[2] + parts[3] // only one of the two string syntaxes matches
		}

		switch {
		case isPlaceholder(value):
			m.condition = "an expression with a placeholder"
		case test == "http.method ==" && m.methods == nil:
			m.methods = []string{value}
		case test == "http.host ==" && m.hosts == nil && !strings.ContainsAny(value, "*:"):
			m.hosts = []string{strings.ToLower(value)}
		case test == "http.path ==" && m.path == nil:
			m.path = regexPath(regexp.QuoteMeta(value)+"$", false)
		case test == "http.path ^=" && m.path == nil:
			m.path = prefixPath(value)
		case test == "http.path ~" && m.path == nil && value[0] == '^':
			m.path = regexPath(value[1:], true)
		default:
			m.condition = "an expression that can't be translated"
		}
	}

	m.path = cmp.Or(m.path, prefixPath(""))
	return []*matcher{&m}
}

// operands splits tokens at an operator outside of parentheses, and removes the parentheses around each part.
func operands(tokens []string, operator string) (list [][]string) {
	depth, from := 0, 0
	grouped := true // the operand so far is within one pair of parentheses

	for i, token := range append(slices.Clip(tokens), operator) {
		separates := token == operator && depth == 0
		switch {
		case separates || i == len(tokens):
			list = append(list, tokens[from:i])
			if grouped && i-from > 2 {
				list[len(list)-1] = tokens[from+1 : i-1]
			}
			from = i + 1
			grouped = true
		case token == "(":
			grouped = grouped && (depth > 0 || i == from)
			depth++
		case token == ")":
			depth--
		case depth == 0:
			grouped = false
		}
	}
	return list
}
