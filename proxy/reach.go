package proxy

import (
	"fmt"
	"regexp"
	"strings"

	"github.com/tollgate/tollgate/proxy/httpreq"
	"github.com/tollgate/tollgate/proxy/route"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/reader"
)

// routesOf returns the endpoints as the router sees them.
func routesOf(endpoints []config.Endpoint) []route.Route {
	routes := make([]route.Route, len(endpoints))
	for i := range endpoints {
		routes[i] = route.Route{Method: endpoints[i].Method, Pattern: decodePattern(endpoints[i].Pattern), Index: i}
	}
	return routes
}

// Overlaps implements reader.Options.Overlaps.
func Overlaps(endpoints []config.Endpoint) (list []reader.Overlap) {
	for _, o := range route.Overlaps(routesOf(endpoints)) {
		list = append(list, reader.Overlap(o))
	}
	return list
}

// Reach returns a hint for each endpoint that is unreachable or whose pattern probably doesn't match what its
// author intended. The hint is empty for all other endpoints.
func Reach(endpoints []config.Endpoint) []string {
	hints := make([]string, len(endpoints))
	for i := range endpoints {
		hints[i] = pathHint(endpoints[i].Pattern)
	}
	for i, winner := range route.Shadowed(routesOf(endpoints)) {
		hints[i] = fmt.Sprintf("no request reaches this route: %s matches all the same paths and takes precedence; remove one of the "+
			"two, or make this path more specific",
			endpoints[winner].ID())
	}
	return hints
}

var (
	// encodedWild matches the percent-escapes of characters that are special in a pattern. These stay encoded
	// in the pattern, whereas request paths are decoded before matching.
	encodedWild = regexp.MustCompile(`%(2[aA]|3[fF]|7[bB]|7[dD]|25)`)
	colonName   = regexp.MustCompile(`/:([A-Za-z_][A-Za-z0-9_]*)`)
	plainName   = regexp.MustCompile(`^[\p{L}\p{N}_.$-]+$`)
	// typed matches a typed variable in the style of Flask or ASP.NET.
	typed = regexp.MustCompile(`\{([^{}:]+):(int|integer|long|number|float|double|decimal|bool|boolean|` +
		`str|string|alpha|alnum|slug|uuid|guid|date|datetime|path|any)(\([^{}]*\))?\}`)
	query = regexp.MustCompile(`\?[^/?{}*]+=`)
)

// pathHint returns the hint for a single pattern. It ignores variables when validating the pattern as a request
// path, because clients never send the text between the braces.
func pathHint(pattern string) string {
	plain, names := withoutVariables(pattern)
	switch {
	case strings.Contains(plain, "#"):
		return "no request reaches this route as intended, because clients never send what follows a #; remove it, " +
			"or write %23 for the literal character"
	case query.MatchString(plain):
		before, _, _ := strings.Cut(pattern, "?")
		return fmt.Sprintf("a query is not part of the path, and ? matches one character here; write %s, which matches requests "+
			"with any query",
			before)
	}

	if m := encodedWild.FindString(plain); m != "" {
		return fmt.Sprintf("no request reaches this route as intended: paths are decoded before matching, so %s matches only "+
			"those three characters, encoded as %%25%s; write {name} for a variable or ? for any character",
			m, m[1:])
	}
	if fault := validationError(plain); fault != "" {
		return "no request reaches this route: the gateway rejects it with error 40000 (" + fault + "); remove that from the path"
	}

	for _, name := range names {
		switch before, greedy := strings.CutSuffix(name, "+"); {
		case greedy && plainName.MatchString(before):
			return fmt.Sprintf("{%s} matches one segment here; write ** for the rest of the path, as in %s",
				name, strings.Replace(pattern, "{"+name+"}", "**", 1))
		case !plainName.MatchString(name):
			return fmt.Sprintf("{%s} is a variable with this name, which matches anything; write {name:%s} for one that must match "+
				"the regular expression",
				name, name)
		}
	}

	if m := typed.FindStringSubmatch(pattern); m != nil {
		if m[2] == "path" {
			return fmt.Sprintf("%s matches only the literal %s, because what follows the colon is a regular expression; write ** for "+
				"the rest of the path, as in %s",
				m[0], m[2], strings.Replace(pattern, m[0], "**", 1))
		}
		return fmt.Sprintf("%s matches only the literal %s, because what follows the colon is a regular expression; write {%s}, "+
			"or an expression such as {%s:[0-9]+}",
			m[0], m[2], m[1], m[1])
	}

	for segment := range strings.SplitSeq(plain, "/") {
		if trimmed := strings.TrimSpace(segment); trimmed != segment {
			return fmt.Sprintf("has a leading or trailing space in %q, so only requests that include it as %%20 reach the route; "+
				"remove the space",
				segment)
		}
	}
	if m := colonName.FindStringSubmatch(plain); m != nil {
		return fmt.Sprintf("/:%s is matched literally, not as a variable; write /{%s}", m[1], m[1])
	}
	return ""
}

// withoutVariables replaces each variable with an x, and returns the names of the variables that have no
// regular expression.
func withoutVariables(pattern string) (plain string, names []string) {
	var b strings.Builder
	for i := 0; i < len(pattern); i++ {
		if pattern[i] != '{' {
			b.WriteByte(pattern[i])
			continue
		}

		from := i + 1
		depth := 0
		for ; i < len(pattern); i++ {
			switch pattern[i] {
			case '\\':
				i++
			case '{':
				depth++
			case '}':
				depth--
			}
			if depth == 0 {
				break
			}
		}

		if body := pattern[from:min(i, len(pattern))]; !strings.Contains(body, ":") {
			names = append(names, body)
		}
		b.WriteByte('x')
	}
	return b.String(), names
}

// validationError replaces the wildcards in a pattern to form a sample path, and returns the reason why request
// validation would reject that path, if any.
func validationError(plain string) string {
	var target []byte
	for _, c := range []byte(plain) {
		switch {
		case c == '*' || c == '?' || c == '{' || c == '}':
			c = 'x'
		case c <= ' ' || c >= 0x7f: // clients percent-encode these
			target = fmt.Appendf(target, "%%%02X", c)
			continue
		}
		target = append(target, c)
	}

	var r httpreq.Request
	head := &httpreq.Head{Method: []byte("GET"), Target: append([]byte("/k"), target...), Old: true}
	if err := r.Check(head, 0); err != nil {
		_, text, _ := strings.Cut(err.Error(), "(")
		return strings.TrimSuffix(text, ")")
	}
	return ""
}
