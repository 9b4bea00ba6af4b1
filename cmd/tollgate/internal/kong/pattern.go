package kong

import (
	"fmt"
	"regexp"
	"strings"

	endpoints "github.com/tollgate/tollgate/proxy/route"
)

// A regular expression of Kong matches the beginning of a whole path. Tollgate matches segments, so
// that only expressions that look at one segment after the other have an equivalent.

// pattern is a regular expression as an endpoint: below the literal segments in prefix, which begins
// with a slash or is empty, the endpoint has the pattern rest. behind is the expression without prefix.
type pattern struct {
	prefix, rest, behind string
	// whole tells that requests for the prefix itself match, too.
	whole bool
}

var (
	escaped = regexp.MustCompile(`\\([^a-zA-Z0-9])`)
	classes = regexp.MustCompile(`\[(?:[^\]\\]|\\.)+\]`)
	// crossing are parts outside of classes that can match a slash.
	crossing = regexp.MustCompile(`\\[SWDpP]|\.|/`)
	// anything is a last segment that takes all that follows.
	anything = regexp.MustCompile(`^\(?(\?:|\?P?<\w+>)?\.[*+]\)?$`)
	special  = regexp.MustCompile(`[\\()\[\]{}*+?.|^$]`)
)

// patternOf converts a regular expression. ok is false if nothing is like the expression: then the
// pattern matches more.
func patternOf(expression string) (p pattern, ok bool) {
	text := strings.TrimPrefix(expression, "^")
	text, exact := strings.CutSuffix(text, "$")
	text = strings.NewReplacer(`\\`, `\\`, `\/`, "/").Replace(text) // a slash needs no backslash
	if !strings.HasPrefix(text, "/") {
		return pattern{rest: "/**"}, false
	}
	segments := split(text[1:])
	literal := true
	for i, segment := range segments {
		last := i == len(segments)-1
		plain := escaped.ReplaceAllString(segment, "$1")
		isPlain := !special.MatchString(escaped.ReplaceAllString(segment, ""))
		switch {
		case isPlain && literal && !last:
			p.prefix += "/" + plain
			continue
		case last && anything.MatchString(segment):
			p.rest += "/**"
		case isPlain && (!last || exact):
			p.rest += "/" + plain
		case isPlain && segment == "":
			p.rest += "/**"
		case isPlain:
			p.rest += "/" + plain + "*/**"
		case crossesSlash(segment):
			p.rest += "/**"
			return p, false
		default:
			tail := ""
			if last && !exact {
				tail = ".*"
			}
			p.rest += fmt.Sprintf("/{p%d:%s%s}", i+1, ofSegment(segment), tail)
			if last && !exact {
				p.rest += "/**"
			}
		}
		if literal {
			p.behind = "/" + strings.Join(segments[i:], "/")
		}
		literal = false
	}
	return p, true
}

var groups = regexp.MustCompile(`\([^()]*\)`)

// widened returns an expression that Go knows, and that matches at least what the given one does: its
// beginning.
func widened(expression string) (string, *regexp.Regexp) {
	outside := expression
	for groups.MatchString(outside) {
		outside = groups.ReplaceAllString(outside, "")
	}
	for i := len(expression) - 1; i > 0 && !strings.Contains(outside, "|"); i-- {
		if expression[i] == '/' || expression[i] == '(' {
			if made, err := regexp.Compile(expression[:i]); err == nil {
				return expression[:i], made
			}
		}
	}
	return "/", regexp.MustCompile("/")
}

// below returns the part of the pattern at a place that the pattern can match, such as /orders for
// /{p1:\w+}/admin; ok is false if it matches nothing there.
func (p pattern) below(prefix string) (part pattern, ok bool) {
	more, ok := strings.CutPrefix(prefix+"/", p.prefix+"/")
	if !ok {
		return p, false
	}
	rest, behind := split(p.rest), split(p.behind)
	for _, segment := range strings.Split(strings.TrimSuffix(more, "/"), "/") {
		if segment == "" {
			continue
		}
		if len(rest) < 2 {
			return p, false
		}
		if rest[1] == "**" {
			part.whole = true
			break
		}
		compiled, err := endpoints.Compile("/" + rest[1])
		if err != nil || !compiled.Match("/"+segment) {
			return p, false
		}
		rest, behind = rest[1:], behind[min(1, len(behind)-1):]
	}
	part.prefix, part.whole = prefix, part.whole || len(behind) == 1
	for _, segment := range rest[1:] {
		part.rest += "/" + segment
	}
	for _, segment := range behind[1:] {
		part.behind += "/" + segment
	}
	return part, true
}

// ending returns the pattern for requests that end where the expression does; ok is false if p is this pattern.
// Tollgate prefers patterns with an end to patterns that end with /**. So these requests need an endpoint of their own.
func (p pattern) ending() (end pattern, ok bool) {
	if rest, ok := strings.CutSuffix(p.rest, ".*}/**"); ok {
		p.rest = rest + "}"
		return p, true
	}
	p.rest, ok = strings.CutSuffix(p.rest, "*/**")
	return p, ok
}

// crossesSlash tells whether part of an expression can match more than one segment.
func crossesSlash(part string) bool {
	part = classes.ReplaceAllStringFunc(part, func(class string) string {
		if re, err := regexp.Compile(class); err == nil && !re.MatchString("/") {
			return ""
		}
		return "/"
	})
	return crossing.MatchString(strings.ReplaceAll(part, `\.`, ""))
}

// ofSegment leaves the slash out of classes such as [^/?]: a segment has none.
func ofSegment(part string) string {
	return classes.ReplaceAllStringFunc(part, func(class string) string {
		if strings.HasPrefix(class, "[^") {
			class = strings.ReplaceAll(class, "/", "")
		}
		if class == "[^]" {
			return "."
		}
		return class
	})
}

// split cuts an expression at the slashes outside of groups and classes.
func split(text string) (list []string) {
	depth, from := 0, 0
	class := false
	for i := 0; i < len(text); i++ {
		switch c := text[i]; {
		case c == '\\':
			i++
		case class:
			class = c != ']'
		case c == '[':
			class = true
		case c == '(':
			depth++
		case c == ')':
			depth--
		case c == '/' && depth == 0:
			list, from = append(list, text[from:i]), i+1
		}
	}
	return append(list, text[from:])
}

// rewrite has the backend get what follows the expression; ok is false if URI_REWRITE cannot do that.
func (p *pattern) rewrite() (plugin map[string]any, ok bool) {
	behind := strings.TrimSuffix(p.behind, "/")
	re, err := regexp.Compile(behind)
	if err != nil || re.NumSubexp() > 8 || strings.ContainsAny(behind, "{}") {
		return nil, false
	}
	return map[string]any{"uriPattern": behind + "/?(.*)", "rewriteUri": fmt.Sprintf("/%%%d", re.NumSubexp()+1)}, true
}
