package rewrite

import (
	"regexp"
	"regexp/syntax"
	"strconv"
	"strings"
)

// Inverse guesses which paths a rule rewrites to a given one. It serves checks of a configuration, not requests.
type Inverse struct {
	pattern *syntax.Regexp
	// result matches the rule's results, and captures the inserted groups under their groupName.
	result *regexp.Regexp
}

// Inverse returns the rule's Inverse.
func (r *Rewrite) Inverse() (*Inverse, error) {
	pattern, err := syntax.Parse(r.matcher.slow.String(), syntax.Perl)
	if err != nil {
		return nil, err
	}

	captures := map[int]string{}
	collectCaptures(pattern, captures)

	expr := ""
	for _, p := range r.path {
		expr += regexp.QuoteMeta(p.text)
		if p.group > 0 {
			expr += "(?P<" + groupName(p.group) + ">" + captures[p.group] + "|)"
		}
	}

	result, err := regexp.Compile("^" + expr + "$")
	if err != nil {
		return nil, err
	}
	return &Inverse{pattern: pattern, result: result}, nil
}

// collectCaptures records the expression of each group.
func collectCaptures(re *syntax.Regexp, into map[int]string) {
	if re.Op == syntax.OpCapture {
		into[re.Cap] = re.Sub[0].String()
	}
	for _, sub := range re.Sub {
		collectCaptures(sub, into)
	}
}

// Source returns a path that the rule probably rewrites to result. The caller must verify that with Append.
func (inv *Inverse) Source(result string) (path string, ok bool) {
	found := inv.result.FindStringSubmatch(result)
	if found == nil {
		return "", false
	}

	values := map[string]string{}
	for i, name := range inv.result.SubexpNames() {
		values[name] = found[i]
	}
	return sample(inv.pattern, values), true
}

// Sample returns a path that the rule probably matches.
func (inv *Inverse) Sample() string { return sample(inv.pattern, nil) }

func groupName(n int) string { return "g" + strconv.Itoa(n) }

// sample returns a short string that matches re, in which the groups have the given values.
func sample(re *syntax.Regexp, values map[string]string) string {
	switch re.Op {
	case syntax.OpLiteral:
		if re.Flags&syntax.FoldCase != 0 {
			return strings.ToLower(string(re.Rune))
		}
		return string(re.Rune)
	case syntax.OpCharClass:
		if len(re.Rune) == 0 {
			return ""
		}
		return string(max(re.Rune[0], min(re.Rune[len(re.Rune)-1], 'x')))
	case syntax.OpAnyChar, syntax.OpAnyCharNotNL:
		return "x"
	case syntax.OpAlternate:
		return sample(re.Sub[0], values)
	case syntax.OpRepeat:
		return strings.Repeat(sample(re.Sub[0], values), max(re.Min, 1))
	case syntax.OpCapture:
		if value, ok := values[groupName(re.Cap)]; ok {
			return value
		}
	}

	var b strings.Builder
	for _, sub := range re.Sub {
		b.WriteString(sample(sub, values))
	}
	return b.String()
}
