package kong

import (
	"regexp"
	"regexp/syntax"
	"slices"
	"strconv"
	"strings"
)

// uriTemplate is a request transformer's replace.uri, which replaces the whole backend path, including the service's.
// It may insert the groups that the route's regular expression has captured.
type uriTemplate string

// captureReference matches $(uri_captures.id), $(uri_captures["id"]) and $(uri_captures[1]).
var captureReference = regexp.MustCompile(`\$\(\s*uri_captures(?:\.(\w+)|\[\s*(?:"(\w+)"|'(\w+)'|(\d+))\s*\])\s*\)`)

// fault says why a template can't be converted, or returns "".
func (t uriTemplate) fault() string {
	literal := t.expand(func(text string) string { return text }, func(string) string { return "x" })
	switch {
	case strings.Contains(literal, "$(") || isPlaceholder(literal):
		return "a value that is computed or is a placeholder"
	case strings.ContainsAny(literal, "?#"):
		return "a query"
	case emptyOrDots.MatchString(normalize(literal)), t[0] != '/' && t[0] != '$':
		return "a malformed path"
	}
	return ""
}

// expand converts the literal parts of the template, and replaces each reference given its group's name or number.
func (t uriTemplate) expand(literal, group func(string) string) string {
	var b strings.Builder
	for i, text := range captureReference.Split(string(t), -1) {
		if i > 0 {
			b.WriteString(group(t.groups()[i-1]))
		}
		b.WriteString(literal(text))
	}
	return b.String()
}

// groups returns the name or number in each reference.
func (t uriTemplate) groups() []string {
	return mapped(captureReference.FindAllStringSubmatch(string(t), -1), func(m []string) string {
		return strings.Join(m[1:], "")
	})
}

// path returns the backend path for a request path. It returns a string that no rewrite yields if the path isn't known.
func (t uriTemplate) path(p *pathMatcher, path string) string {
	known := true
	result := t.expand(normalize, func(group string) string {
		start, end, ok := p.capture(group, path)
		known = known && ok
		return path[start:end]
	})
	if !known || !strings.HasPrefix(result, "/") {
		return "unknown " + string(t)
	}
	return result
}

// capture returns the offsets of a group in a path. It returns false unless the group exists and spans whole segments.
func (p *pathMatcher) capture(group, path string) (start, end int, ok bool) {
	if p.regex == nil || p.unsupported != "" {
		return 0, 0, false
	}

	i, err := strconv.Atoi(group)
	if err != nil {
		i = p.regex.SubexpIndex(group)
	}
	if m := p.regex.FindStringSubmatchIndex(path); m != nil && slices.Contains(p.segmentGroups, i) {
		return max(m[2*i], 0), max(m[2*i+1], 0), true // an optional group may be missing
	}
	return 0, 0, false
}

// segmentGroups returns the numbers of the groups that begin at a slash, and end at one or with the expression. For
// other groups, a few probes can't show which part of the path they capture.
func segmentGroups(re *syntax.Regexp) (list []int) {
	if re.Op != syntax.OpConcat {
		return nil
	}

	for i, part := range re.Sub {
		if part.Op == syntax.OpQuest {
			part = part.Sub[0]
		}
		if part.Op != syntax.OpCapture || i == 0 {
			continue
		}

		before := re.Sub[i-1]
		followsSlash := before.Op == syntax.OpLiteral && before.Rune[len(before.Rune)-1] == '/'
		begins := beginsWithSlash(part) || followsSlash
		isLast := i+1 == len(re.Sub) || re.Sub[i+1].Op == syntax.OpEndText
		if begins && (isLast || beginsWithSlash(re.Sub[i+1])) {
			list = append(list, part.Cap)
		}
	}
	return list
}

// beginsWithSlash reports whether every match that isn't empty begins with a slash.
func beginsWithSlash(re *syntax.Regexp) bool {
	switch re.Op {
	case syntax.OpLiteral:
		return re.Rune[0] == '/'
	case syntax.OpCapture, syntax.OpQuest, syntax.OpStar, syntax.OpPlus:
		return beginsWithSlash(re.Sub[0])
	case syntax.OpConcat:
		return re.Sub[0].Op == syntax.OpLiteral && beginsWithSlash(re.Sub[0])
	}
	return false
}

// replacing finds a rewrite that gives every probe of a cell the path that replace.uri does. It splits a path into
// some segments and the remainder, and looks for the part that each group captures.
func (s *site) replacing(c *cell, outcomes []outcome) (forwarding, bool) {
	template := outcomes[0].route.policy.URI
	if slices.ContainsFunc(outcomes, func(o outcome) bool { return !strings.HasPrefix(o.upstream, "/") }) {
		return forwarding{}, false
	}
	if template.groups() == nil {
		return forwarding{from: ".*", to: rewriteLiteral(string(template))}, true
	}

	for skipped := range len(c.segments) + 1 {
		for kept := range len(c.segments) - skipped + 1 {
			// The expression matches any path, because one that didn't match would be forwarded unchanged.
			from := strings.Repeat("/*[^/]*", skipped) + strings.Repeat("/*([^/]*)", kept) + "(/?(.*))"
			split := regexp.MustCompile("^" + from + "$")
			found := true
			to := template.expand(rewriteLiteral, func(group string) string {
				n := s.partOf(split, group, c, outcomes)
				found = found && n > 0
				return "%" + strconv.Itoa(n)
			})
			if found {
				return forwarding{from: from, to: to}, true
			}
		}
	}
	return forwarding{}, false
}

// partOf returns the group of split that coincides with a route's group in every probe of a cell, or 0. It compares
// offsets, because a probe often has the same text in several segments.
func (s *site) partOf(split *regexp.Regexp, group string, c *cell, outcomes []outcome) int {
	coincides := func(n int) bool {
		for i, o := range outcomes {
			path := c.probes[i].path
			at := len(s.prefix)
			start, end, _ := o.path.capture(group, path)
			m := split.FindStringSubmatchIndex(path[at:])
			if m == nil {
				return false
			}

			sameLength := m[2*n+1]-m[2*n] == end-start
			sameStart := start == end || at+m[2*n] == start // an empty group can be anywhere
			if !sameLength || !sameStart {
				return false
			}
		}
		return true
	}

	for n := 1; n <= min(split.NumSubexp(), maxRewriteGroups); n++ {
		if coincides(n) {
			return n
		}
	}
	return 0
}

// maxRewriteGroups is the highest group that a rewrite can insert.
const maxRewriteGroups = 9

// rewriteLiteral escapes a path for the target of a rewrite.
func rewriteLiteral(path string) string {
	return strings.ReplaceAll(escapePath(normalize(path)), "%", "%%")
}
