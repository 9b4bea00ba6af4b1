package route

import (
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"
)

// slowMatch is Match written down as the rules say it, with a regular
// expression for each segment.
func slowMatch(pattern, path string) bool {
	if path == "" || path[0] != '/' {
		return false
	}
	words := func(s string) []string {
		return slices.DeleteFunc(strings.Split(s, "/"), func(w string) bool { return w == "" })
	}
	p, tokens := words(pattern), words(path)
	slash := strings.HasSuffix(path, "/")
	last := ""
	if len(p) > 0 {
		last = p[len(p)-1]
	}
	if last == "*" && !slices.Contains(p, "**") && slash && len(tokens) == len(p)-1 && slowWords(p[:len(p)-1], tokens) {
		return true // a lone * takes the nothing behind a slash
	}
	return slowWords(p, tokens) && (last == "**" || strings.HasSuffix(pattern, "/") == slash)
}

func slowWords(p, tokens []string) bool {
	switch {
	case len(p) == 0:
		return len(tokens) == 0
	case p[0] == "**":
		return slowWords(p[1:], tokens) || len(tokens) > 0 && slowWords(p, tokens[1:])
	case len(tokens) == 0 || !slowSegment(p[0]).MatchString(tokens[0]):
		return false
	}
	return slowWords(p[1:], tokens[1:])
}

var wildcards = regexp.MustCompile(`\?|\*|\{[^/{}]+\}`)

func slowSegment(segment string) *regexp.Regexp {
	expr, from := "", 0
	for _, at := range wildcards.FindAllStringIndex(segment, -1) {
		expr += regexp.QuoteMeta(segment[from:at[0]])
		w := segment[at[0]:at[1]]
		from = at[1]
		_, own, isRegex := strings.Cut(strings.TrimSuffix(w, "}"), ":")
		switch {
		case w == "?":
			expr += dot
		case isRegex && own != ".*":
			expr += "(?:" + own + ")"
		default:
			expr += dot + "*"
		}
	}
	return regexp.MustCompile(`\A` + expr + regexp.QuoteMeta(segment[from:]) + `\z`)
}

// TestAgainstSlowMatcher is the large table: patterns of few words against
// paths of few words, each matched and found both ways.
func TestAgainstSlowMatcher(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		for _, pattern := range rapid.SliceOfN(draw(patternSegments, 6), 20, 60).Draw(rt, "patterns") {
			p, err := Compile(pattern)
			if err != nil {
				continue
			}
			for _, path := range rapid.SliceOfN(draw(pathSegments, 6), 10, 20).Draw(rt, "paths") {
				if got, want := p.Match(path), slowMatch(pattern, path); got != want {
					rt.Errorf("%s matches %q: %t, want %t", pattern, path, got, want)
				}
			}
		}
	})
}

func FuzzCompile(f *testing.F) {
	for _, pattern := range []string{
		"/", "/a/{id}/b", `/{v:[\p{N}\.\{\}]+}.jar`, "/**/a/**/{x}.{y}", `/{a:\Q[\E}`, "/{a:[^]]{2,3}}", "/a//b/", "/{*p}", "/***/?é",
	} {
		f.Add(pattern, pattern)
		f.Add(pattern, "/a/1/b")
	}
	f.Fuzz(func(t *testing.T, pattern, path string) {
		p, err := Compile(pattern)
		if err != nil {
			if !strings.HasPrefix(err.Error(), "pattern ") {
				t.Errorf("%q: %v", pattern, err)
			}
			return
		}
		matches := p.Match(path)
		if variables, ok := p.Variables(path); ok != matches {
			t.Errorf("%q on %q: matches %t, variables %v", pattern, path, matches, variables)
		}
		if p.literal && !p.Match(pattern) {
			t.Errorf("%q does not match itself", pattern)
		}
		if _, ok := mustTable(t, []Route{{"GET", pattern, 0}}).Find("GET", path); ok != matches {
			t.Errorf("%q on %q: matches %t, found %t", pattern, path, matches, ok)
		}
	})
}

// The patterns come as lines.
func FuzzFindAsSlowFind(f *testing.F) {
	f.Add("/a\n/a/\n/*\n/{x}\n/**\n/a/**", "/a/")
	f.Add("/**/{d}\n/{a}/{b}/{c}/{d}\n/x/**", "/x/b/c/d")
	f.Add("/a/**/b\n/a/**/*\n/**/b/**\n/{x:a+}/?\n/a*/*b", "/a/b//b/")
	f.Add("/{v}.html\n/*.html\n/{a}.{b}\n/**/*.html", "/x.html")
	f.Add("/**/\n/**\n//**", "/**")
	f.Fuzz(func(t *testing.T, patterns, path string) {
		if len(patterns) > 2000 || len(path) > 1000 {
			return // the slow way is slow
		}
		var routes []Route
		seen := make(map[string]bool)
		for pattern := range strings.Lines(patterns) {
			pattern = strings.TrimSuffix(pattern, "\n")
			if _, err := Compile(pattern); err != nil || seen[pattern] {
				continue
			}
			seen[pattern] = true
			routes = append(routes, Route{"GET", pattern, len(routes)})
		}
		got, ok := mustTable(t, routes).Find("GET", path)
		want, wantOK := slowFind(t, routes, "GET", path)
		if got != want || ok != wantOK {
			t.Errorf("%q in %v: %d %t, want %d %t", path, routes, got, ok, want, wantOK)
		}
	})
}

// Many partial matches at once leave the arrays for the heap, and many rest
// nodes take to the bitmap.
func TestFindWithManyBranches(t *testing.T) {
	var rests, globs []Route
	var names []string
	for i := range 3 * inlineNodes {
		name := "s" + strings.Repeat("x", i)
		names = append(names, name)
		rests = append(rests, Route{"GET", "/**/" + name + "/**/end/{x}/" + name, i})
		globs = append(globs, Route{"GET", "/" + name + "*/?/" + name + "*/" + name, i})
	}
	longest := "/" + names[len(names)-1]
	var all string
	for seed := range uint64(3) {
		rand.New(rand.NewPCG(1, seed)).Shuffle(len(names), func(i, j int) { names[i], names[j] = names[j], names[i] })
		all += "/" + strings.Join(names, "/")
	}
	for _, c := range []struct {
		routes []Route
		path   string
	}{
		{rests, all + "/end/y"},
		{globs, longest + "/y" + longest},
	} {
		table := mustTable(t, c.routes)
		for _, r := range c.routes {
			last := r.Pattern[strings.LastIndexByte(r.Pattern, '/'):]
			if got, ok := table.Find("GET", c.path+last); !ok || got != r.Index {
				t.Fatalf("%s: found %d %t", r.Pattern, got, ok)
			}
		}
	}
}

// What would take ages if anything were tried again and again. Only go test has
// a time limit: a busy machine takes longer.
func TestCostIsBounded(t *testing.T) {
	long := strings.Repeat("/a", 4096)
	one := "/" + strings.Repeat("a", 8191)
	var wide []Route
	for i := range 300 {
		s := strings.Repeat("/a", i%7) + "/**" + strings.Repeat("/*", i/7) + "/b" // no path of a's matches
		wide = append(wide, Route{"GET", s, i})
	}
	cases := []struct {
		pattern, path string
	}{
		{strings.Repeat("/**/a", 400) + "/b", long},
		{strings.Repeat("/**/*", 400) + "/b", long},
		{strings.Repeat("/**/{x}", 1) + strings.Repeat("/*", 900) + "/b", long},
		{"/" + strings.Repeat("*a", 1000) + "b", one},
		{"/" + strings.Repeat("*?", 1000) + "b*c", one},
		{"/{x:(a*)*b}", one},
		{"/{x:(?:a?){250}b}", one},
		{"/**/{x:(?:a|aa)+b}/**/c", long},
	}
	for _, c := range cases {
		if mustCompile(t, c.pattern).Match(c.path) {
			t.Errorf("%.20s… matches", c.pattern)
		}
		if _, ok := mustTable(t, []Route{{"GET", c.pattern, 0}}).Find("GET", c.path); ok {
			t.Errorf("%.20s… is found", c.pattern)
		}
	}
	if _, ok := mustTable(t, wide).Find("GET", long); ok {
		t.Error("found one of the wide")
	}
}

// endpoints are n endpoints as an API has them, ten to a resource: literal
// ones, variables, an extension, a regex, a "**" in front, inside and behind.
func endpoints(n int) []Route {
	shapes := []struct{ method, pattern string }{
		{"GET", "/v1/res%d"},
		{"GET", "/v1/res%d/{id}"},
		{"GET", "/v1/res%d/recent"},
		{"GET", "/v1/res%d/{id}/items/{item}"},
		{"GET", "/v1/res%d/{id}/{page}.html"},
		{"GET", `/v1/res%d/{id:\d+}/owner`},
		{"GET", "/v1/res%d/files/**"},
		{"GET", "/v1/res%d/**/index.json"},
		{"GET", "/**/export%d"},
		{"POST", "/v1/res%d"},
	}
	routes := make([]Route, 0, n)
	for i := range n {
		s := shapes[i%len(shapes)]
		routes = append(routes, Route{s.method, fmt.Sprintf(s.pattern, i/len(shapes)), i})
	}
	return routes
}

// requests hit a resource in the middle, each in another way; want is the
// shape that answers, -1 for none.
func requests(n int) []struct {
	name, path string
	want       int
} {
	mid := n / 20
	res := fmt.Sprintf("/v1/res%d", mid)
	return []struct {
		name, path string
		want       int
	}{
		{"exact", res + "/recent", 10*mid + 2},
		{"variable", res + "/4711", 10*mid + 1},
		{"variables", res + "/4711/items/12", 10*mid + 3},
		{"extension", res + "/4711/about.html", 10*mid + 4},
		{"regex", res + "/4711/owner", 10*mid + 5},
		{"prefix", res + "/files/2019/04/x.png", 10*mid + 6},
		{"inner", res + "/a/b/c/index.json", 10*mid + 7},
		{"suffix", fmt.Sprintf("/x/y/z/export%d", mid), 10*mid + 8},
		{"none", res + "/4711/items/12/x", -1},
		{"8KB", res + strings.Repeat("/a", 4000), -1},
	}
}

var sizes = []int{10, 1000, 10000}

func BenchmarkFind(b *testing.B) {
	for _, n := range sizes {
		table := mustTable(b, endpoints(n))
		for _, r := range requests(n) {
			b.Run(fmt.Sprintf("%d/%s", n, r.name), func(b *testing.B) {
				b.ReportAllocs()
				for b.Loop() {
					if _, ok := table.Find("GET", r.path); ok != (r.want >= 0) {
						b.Fatal(r.path)
					}
				}
			})
		}
	}
}

func BenchmarkNewTable(b *testing.B) {
	routes := endpoints(10000)
	for b.Loop() {
		mustTable(b, routes)
	}
}

func TestFindDoesNotAllocate(t *testing.T) {
	for _, n := range sizes {
		table := mustTable(t, endpoints(n))
		for _, r := range requests(n) {
			got, ok := table.Find("GET", r.path)
			if ok != (r.want >= 0) || ok && got != r.want {
				t.Errorf("%s of %d: %d %t, want %d", r.path, n, got, ok, r.want)
			}
			if allocs := testing.AllocsPerRun(100, func() { table.Find("GET", r.path) }); allocs != 0 {
				t.Errorf("%s of %d: %v allocations", r.path, n, allocs)
			}
		}
	}
}
