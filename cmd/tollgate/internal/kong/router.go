package kong

import (
	"fmt"
	"math/bits"
	"regexp"
	"slices"
	"strings"

	endpoints "github.com/tollgate/tollgate/proxy/route"
)

// routePath is a Kong route with one of its paths. Kong matches each path separately.
type routePath struct {
	route *route
	// path is the prefix to match, and an empty one matches everything. If regex is set, it is used instead.
	path  string
	regex *regexp.Regexp
}

// attribute is a request property that a route matches on. Larger values take precedence.
type attribute uint

const (
	byMethod attribute = 1 << iota
	byPath
	byHost
)

// router reproduces Kong's route selection, in which the route that matches on the most attributes wins. See
// https://developer.konghq.com/gateway/traffic-control/routing.
type router []*routePath

func newRouter(routes []*route) router {
	var list router
	for _, r := range routes {
		if len(r.paths) == 0 {
			list = append(list, &routePath{route: r})
		}
		for _, p := range r.paths {
			if p.regex != nil || plainPath.MatchString(p.text) {
				list = append(list, &routePath{r, p.text, p.regex})
			}
		}
	}
	slices.SortStableFunc(list, compareRules)
	return list
}

func (r *routePath) asks() (a attribute) {
	if len(r.route.hosts) > 0 {
		a |= byHost
	}
	if r.path != "" {
		a |= byPath
	}
	if len(r.route.methods) > 0 {
		a |= byMethod
	}
	return a
}

// compareRules returns a negative number if a takes precedence over b.
func compareRules(a, b *routePath) int {
	prefer := func(first, second bool) int {
		switch {
		case first == second:
			return 0
		case first:
			return -1
		}
		return 1
	}
	x, y := a.asks(), b.asks()
	if n := bits.OnesCount(uint(y)) - bits.OnesCount(uint(x)); n != 0 {
		return n
	}
	if x != y {
		return int(y) - int(x)
	}
	if n := prefer(!a.route.wildcard(), !b.route.wildcard()); n != 0 {
		return n
	}
	if n := prefer(a.regex != nil, b.regex != nil); n != 0 {
		return n
	}
	if n := b.route.regexPriority - a.route.regexPriority; a.regex != nil && n != 0 {
		return int(n)
	}
	if n := len(b.path) - len(a.path); n != 0 {
		return n
	}
	if a.route.created != 0 && b.route.created != 0 {
		return int(a.route.created - b.route.created)
	}
	return 0
}

// find returns the route path that matches a request, or nil. host must be one of the converted hosts.
func (list router) find(host, path, method string) *routePath {
	for _, r := range list {
		if r.route.isAt(host) && r.matches(path) && r.route.takes(method) {
			return r
		}
	}
	return nil
}

// preferred returns the route path that Kong would choose for requests to an endpoint that was converted from a
// regular expression.
func (list router) preferred(r *routePath, at location, pattern, method string) *routePath {
	compiled, err := endpoints.Compile(pattern)
	if err != nil {
		return r // the spec will fail validation anyway
	}
	path := at.prefix + compiled.Sample()
	for _, other := range list {
		// A longer path gets its own location.
		if other.route.isAt(at.host) && other.route.takes(method) && other.matches(path) && (other.regex != nil || strings.HasPrefix(at.prefix+"/", other.path)) {
			return other
		}
		if other == r {
			break
		}
	}
	return r
}

// withoutExpressions returns the route paths that are not regular expressions.
func (list router) withoutExpressions() router {
	return slices.DeleteFunc(slices.Clone(list), func(r *routePath) bool { return r.regex != nil })
}

func (r *routePath) matches(path string) bool {
	if r.regex != nil {
		at := r.regex.FindStringIndex(path)
		return at != nil && at[0] == 0
	}
	return strings.HasPrefix(path, r.path)
}

// methods is what a route without a method list accepts after conversion.
var methods = []string{"GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS"}

func (r *route) takes(method string) bool {
	return len(r.methods) == 0 || slices.Contains(r.methods, method)
}

// isAt reports whether the route is served at host.
func (r *route) isAt(host string) bool { return slices.Contains(r.locations, host) }

func (r *route) wildcard() bool {
	return slices.ContainsFunc(r.hosts, func(h string) bool { return strings.Contains(h, "*") })
}

// Kong matches a regular expression against the start of the whole path, whereas Tollgate matches segment by
// segment. Only expressions that can be split into segments have an equivalent.

// pattern is a regular expression converted to an endpoint. The prefix field contains the leading literal
// segments, and is either empty or starts with a slash. The rest field is the endpoint pattern below the
// prefix, and the behind field is the expression without the prefix.
type pattern struct {
	prefix, rest, behind string
	// whole is true if the prefix itself also matches.
	whole bool
}

var (
	escaped = regexp.MustCompile(`\\([^a-zA-Z0-9])`)
	classes = regexp.MustCompile(`\[(?:[^\]\\]|\\.)+\]`)
	// crossing matches constructs outside character classes that can match a slash.
	crossing = regexp.MustCompile(`\\[SWDpP]|\.|/`)
	// anything matches a final segment that accepts the rest of the path.
	anything = regexp.MustCompile(`^\(?(\?:|\?P?<\w+>)?\.[*+]\)?$`)
	special  = regexp.MustCompile(`[\\()\[\]{}*+?.|^$]`)
)

// patternOf converts a regular expression. If there is no exact equivalent, it returns a broader pattern and
// false.
func patternOf(expression string) (p pattern, ok bool) {
	text := strings.TrimPrefix(expression, "^")
	text, exact := strings.CutSuffix(text, "$")
	text = strings.NewReplacer(`\\`, `\\`, `\/`, "/").Replace(text) // a slash needs no escaping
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

// widened truncates an unsupported expression until Go can compile it. The result matches everything that the
// full expression does.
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

// below returns the part of the pattern that applies under the given prefix. For example, /{p1:\w+}/admin also
// applies under /orders. It returns false if the pattern cannot match there.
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

// ending returns the pattern for requests whose path ends where the expression ends. It returns false if p is
// already that pattern. These requests need a separate endpoint, because Tollgate prefers a pattern with a
// fixed ending to one that ends in /**.
func (p pattern) ending() (end pattern, ok bool) {
	if rest, ok := strings.CutSuffix(p.rest, ".*}/**"); ok {
		p.rest = rest + "}"
		return p, true
	}
	p.rest, ok = strings.CutSuffix(p.rest, "*/**")
	return p, ok
}

// crossesSlash reports whether part of an expression can match across segments.
func crossesSlash(part string) bool {
	part = classes.ReplaceAllStringFunc(part, func(class string) string {
		if re, err := regexp.Compile(class); err == nil && !re.MatchString("/") {
			return ""
		}
		return "/"
	})
	return crossing.MatchString(strings.ReplaceAll(part, `\.`, ""))
}

// ofSegment removes the slash from classes such as [^/?], since a segment cannot contain one.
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

// split splits an expression at slashes outside groups and classes.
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

// rewrite returns a URI_REWRITE that strips the matched part of the path, or false if that is not possible.
func (p *pattern) rewrite() (plugin map[string]any, ok bool) {
	behind := strings.TrimSuffix(p.behind, "/")
	re, err := regexp.Compile(behind)
	if err != nil || re.NumSubexp() > 8 || strings.ContainsAny(behind, "{}") {
		return nil, false
	}
	return map[string]any{"uriPattern": behind + "/?(.*)", "rewriteUri": fmt.Sprintf("/%%%d", re.NumSubexp()+1)}, true
}
