package route

import (
	"maps"
	"slices"
	"strings"
	"testing"
)

func TestCompileRejects(t *testing.T) {
	cases := []struct {
		pattern string
		says    []string // what is wrong, and what would be right
	}{
		{"", []string{"empty", `"/**"`}},
		{"users", []string{`write "/users"`}},
		{"*", []string{`write "/*"`}},
		{"/a\tb", []string{"U+0009", "byte 2", "remove it"}},
		{"/a\u0085", []string{"U+0085"}},
		{"/a\u2028", []string{"U+2028"}},
		{"/a\xff", []string{"byte 2", "%FF"}},
		{"/" + strings.Repeat("a", MaxPatternBytes), []string{"2049 bytes", "the limit is 2048"}},
		{"/{a", []string{`"{" at byte 1`, "{name:regex}"}},
		{"/b/x{a:[^/]+}", []string{`"{" at byte 4`, "even as [^/]"}},
		{"/{a:[{}]}", []string{`"{" at byte 1`}}, // as Spring reads it, there is no variable at all
		{"/a}", []string{`"}" at byte 2`, `\x7D`}},
		{"/{a}}", []string{`"}" at byte 4`}},
		{"/{}", []string{"byte 1", "no name"}},
		{`/{:\d+}`, []string{"no name", "{name:regex}"}},
		{"/{*path}", []string{`"*path"`, `"**"`}},
		{"/{{a}}", []string{`"{a}"`}},
		{"/{a}/{a}", []string{"{a} appears twice", "its own name"}},
		{`/{a}-{a:\d}`, []string{"{a} appears twice"}},
		{"/{a:(}", []string{"regex of {a}", "missing closing )"}},
		{"/{a:x)(y}", []string{"regex of {a}", "unexpected )"}},
		{"/{a:(?!x)y}", []string{"RE2", "look-around"}},
		{`/{a:(x)\1}`, []string{"RE2", `\1`}},
		{"/{a:x*+}", []string{"possessive"}},
		{"/{a:[a-z&&[^b]]}", []string{`"&&"`, "spell the class out"}},
		{"/{a:[a[b]]}", []string{`"["`, `write \[`}},
		{"/{a:[[:alpha:]]}", []string{`"["`}},
		{"/{a:[]&&a]}", []string{`"&&"`}},
		{"/{a:[^]&&a]}", []string{`"&&"`}},
		{`/{a:\[[\]&&]}`, []string{`"&&"`}},
		{"/{a:(?iU)x}", []string{`"U"`, "remove it"}},
		{"/{a:x{,3}}", []string{"valid repetition", "x{2,3}"}},
		{"/{a:b{c}}", []string{"valid repetition"}},
		{"/{a:x{1001}}", []string{"repeat"}},
		{"/{a:" + strings.Repeat("x", 257) + "}", []string{"257 bytes", "the limit is 256"}},
		{"/{a:x{1000}}", []string{"instructions", "the limit is 600", "smaller repetitions"}},
		{`/{a:[\}]+}`, []string{"trailing backslash", `\x7D`}}, // as Spring reads it, the variable ends at the first brace
	}
	for _, c := range cases {
		_, err := Compile(c.pattern)
		if err == nil {
			t.Errorf("%q compiles", c.pattern)
			continue
		}
		for _, s := range append(c.says, "pattern ") {
			if !strings.Contains(err.Error(), s) {
				t.Errorf("%q: %v; want it to say %s", c.pattern, err, s)
			}
		}
	}
}

func TestCompileAccepts(t *testing.T) {
	for _, pattern := range []string{
		"/", "//", "/a b", "/한글/{이름}", "/{a-b.c d}", "/a?b=c", `/a\b`, "/{a:b:c}",
		`/{a:\[a&&b\]}`, "/{a:[&]&&}", `/{a:[\[&]+}`, `/{a:[]]}`, `/{a:[^]]}`, `/{a:[a\]&b]}`,
		`/{a:\Q[a&&b]\E}`, `/{a:\x{41}\p{L}{2}}`, "/{a:x{2}y{2,}z{2,3}}", "/{a:(?<n>x)(?:y)(?i:z)}",
		"/" + strings.Repeat("a", MaxPatternBytes-1), "/{a:x{500}}", "/{a:" + strings.Repeat("x", 256) + "}",
	} {
		p, err := Compile(pattern)
		if err != nil {
			t.Error(err)
		} else if p.String() != pattern {
			t.Errorf("%q comes back as %q", pattern, p)
		}
	}
}

// Spring's order, and the best by it, written down as plainly as they can be: an index
// must find the same.

// compare ranks two patterns that match path as Spring's AntPatternComparator
// does: negative if a is better. See compareWeight.
func compare(a, b *Pattern, path string) int {
	switch {
	case a.weight.catchAll || b.weight.catchAll:
		return compareBool(a.weight.catchAll, b.weight.catchAll)
	case a.text == path || b.text == path:
		return compareBool(b.text == path, a.text == path)
	case a.weight.prefix && b.weight.prefix:
		return comparePrefix(a, b)
	case a.weight.prefix && b.weight.doubles == 0:
		return 1
	case b.weight.prefix && a.weight.doubles == 0:
		return -1
	}
	return compareWeight(a, b)
}

// best picks, whatever their order, the best of patterns that match path; nil
// if there are none. Patterns that end in "/**" drop out as soon as there is
// one without any "**"; of the others, the first by compare wins, which is
// transitive among them. That is the pattern which beats every other one by
// compare, if there is such a pattern; where Spring's order runs in a circle
// and its choice depends on the order of registration, it settles the matter.
func best(patterns []*Pattern, path string) *Pattern {
	var first, firstPrefix *Pattern
	plain := false
	for _, p := range patterns {
		plain = plain || p.weight.doubles == 0
		slot := &first
		if p.weight.prefix && p.text != path {
			slot = &firstPrefix
		}
		if *slot == nil || compare(p, *slot, path) < 0 {
			*slot = p
		}
	}
	if firstPrefix == nil || first != nil && (plain || compare(first, firstPrefix, path) < 0) {
		return first
	}
	return firstPrefix
}

// The answers of Spring 5.3 for two patterns, those of its own tests first.
func TestCompareAsSpring(t *testing.T) {
	cases := []struct{ path, better, worse string }{
		{"/hotels/new", "/hotels/new", "/hotels/*"},
		{"/hotels/new", "/hotels/new", "/hotels/{hotel}"},
		{"/hotels/new", "/hotels/{hotel}/booking", "/hotels/{hotel}/bookings/{booking}"},
		{"/hotels/new", "/hotels/{hotel}/bookings/{booking}/cutomers/{customer}", "/**"},
		{"/hotels/new", "/hotels/{hotel}", "/hotels/*"},
		{"/hotels/new", "/hotels/*", "/hotels/*/**"},
		{"/hotels/new", "/hotels/new", "/hotels/new.*"},
		{"/hotels/new", "/hotels/{hotel}.*", "/hotels/{hotel}"},
		{"/hotels/new", "/hotels/{hotel}/bookings/{booking}/cutomers/{customer}", "/hotels/**"},
		{"/hotels/new", "/hotels/{hotel}", "/hotels/foo/bar/**"},
		{"/hotels/new", "/hotels/**/bookings/**", "/hotels/**"},
		{"/hotels/new", "/hotels/{hotel}", "/**"},
		{"/hotels/new", "/hotels2", "/hotels"},
		{"/hotels/new", "/*", "/*/**"},
		{"/hotels/new", "/hotels/*", "/hotels/**"},
		{"/hotels/new", "/hotels/ne*", "/hotels/n*"},
		{"/hotels/new.html", "/hotels/new.*", "/hotels/{hotel}"},
		{"/web/endUser/action/login.html", "/**/endUser/action/login.*", "/**/login.*"},
		// Beyond its tests, one for each rule.
		{"/a*", "/a*", "/a"},       // spelled like the path, though with a wildcard
		{"/a/**", "/a/**", "/a/b"}, // the same before the prefix rule
		{"/**", "/{x}/**", "/**"},  // but never /** itself
		{"/q", "/**/", "/**"},      // which is one pattern, not a meaning
		{"/q", "//**", "/**"},
		{"/q", "/**/a", "/a/{b}/{c}/{d}"},              // no prefix pattern: by weight
		{"/q", "/{a}/{b}/{c}", "/aaaaaaaaaaaaaaaa/**"}, // prefix pattern: not by weight
		{"/q", "/a**b", "/a/{b}/{c}/{d}"},              // counts double inside a segment too
		{"/q", "/a/b/c/d**", "/{a}/{b}/c"},             // total 2 both: longer
		{"/q", "/**/abcde", "/{x}/{y}/c"},
		{"/v1/t/admin/u", "/v1/{t}/admin/**", "/v1/**"}, // both end in /**: the longer, whatever it weighs
		{"/q", "/v1/{t}/{u}/{v}/**", "/v1/abc/**"},      // 12 long, to 10
		{"/q", "/{a}/b/**", "/{a}/*/**"},                // as long: by weight
		{"/q", "/{x}/b", "/**/abc"},                     // ** weighs two
		{"/q", "/{variable}/ab", "/{v}/a"},              // a variable is one long
		{"/q", "/a/{b}", "/a/*"},                        // total and length equal: fewer *
		{"/q", "/??????????", "/?"},                     // ? weighs nothing
		{"/q", "/a.*", "/b.c*"},                         // nor does .* at the end
		{"/q", "/{a}", `/{a:\d{4}}/abcdefgh`},           // a brace in a regex weighs
		{"/q", "/{a}", "/{a:x*}"},                       // and so does a star
		{"/q", `/{a:\d{4}}`, "/{a}{b}"},                 // it is "#}" long, the same as "##": by text
		{"/q", "/{a}/é", "/{a}/"},                       // length in characters,
		{"/q", "/{a}/😀", "/{a}/é"},                      // not all of which are one unit long
		{"/q", "/{a}/b", "/{b}/b"},                      // equal for Spring: by text
	}
	for _, c := range cases {
		a, b := mustCompile(t, c.better), mustCompile(t, c.worse)
		if compare(a, b, c.path) >= 0 || compare(b, a, c.path) <= 0 {
			t.Errorf("for %s: compare(%s, %s) = %d, the other way %d", c.path, a, b, compare(a, b, c.path), compare(b, a, c.path))
		}
		if compare(a, a, c.path) != 0 || compare(b, b, c.path) != 0 {
			t.Errorf("%s or %s is not equal to itself", a, b)
		}
		if got := best([]*Pattern{b, a}, c.path); got != a {
			t.Errorf("for %s: best of %s and %s is %s", c.path, a, b, got)
		}
	}
}

// Three patterns of which each beats the next, in a circle.
func TestBestOfACircle(t *testing.T) {
	const path = "/x/b/c/d"
	circle := []*Pattern{mustCompile(t, "/**/{d}"), mustCompile(t, "/{a}/{b}/{c}/{d}"), mustCompile(t, "/x/**")}
	for i, p := range circle {
		if next := circle[(i+1)%3]; !p.Match(path) || compare(p, next, path) >= 0 {
			t.Errorf("%s does not beat %s", p, next)
		}
	}
	for _, order := range permutations(circle) {
		if got := best(order, path); got != circle[0] {
			t.Errorf("best of %v is %s", order, got)
		}
	}
	if best(nil, path) != nil {
		t.Error("there is a best of none")
	}
}

func permutations[T any](list []T) [][]T {
	if len(list) < 2 {
		return [][]T{list}
	}
	var all [][]T
	for i, first := range list {
		for _, rest := range permutations(slices.Delete(slices.Clone(list), i, i+1)) {
			all = append(all, append([]T{first}, rest...))
		}
	}
	return all
}

func mustCompile(t testing.TB, pattern string) *Pattern {
	t.Helper()
	p, err := Compile(pattern)
	if err != nil {
		t.Fatal(err)
	}
	return p
}

// The cases of Spring 5.3's AntPathMatcherTests. Those with relative patterns
// got a slash in front of both, which changes no answer.
func TestMatchAsSpring(t *testing.T) {
	cases := []struct {
		pattern string
		yes, no []string
	}{
		{pattern: "/test", yes: []string{"/test"}, no: []string{"test", "", "/Test", "/test/", "/tes", "/testt"}},
		{pattern: "/t?st", yes: []string{"/test"}},
		{pattern: "/??st", yes: []string{"/test"}},
		{pattern: "/tes?", yes: []string{"/test"}, no: []string{"/tes", "/testt", "/tsst"}},
		{pattern: "/te??", yes: []string{"/test"}},
		{pattern: "/?es?", yes: []string{"/test"}},
		{pattern: "/*", yes: []string{"/test"}, no: []string{"test", "/test/t"}},
		{pattern: "/test*", yes: []string{"/test", "/testTest"}, no: []string{"/tst", "/tsttest", "/test/", "/test/t"}},
		{pattern: "/test/*", yes: []string{"/test/Test", "/test/t", "/test/"}, no: []string{"/test"}},
		{pattern: "/*test*", yes: []string{"/AnothertestTest"}, no: []string{"/tsttst"}},
		{pattern: "/*test", yes: []string{"/Anothertest"}, no: []string{"/tsttst"}},
		{pattern: "/*.*", yes: []string{"/test.", "/test.test", "/test.test.test"}, no: []string{"/tsttst"}},
		{pattern: "/test*aaa", yes: []string{"/testblaaaa"}, no: []string{"/test", "/testblaaab"}},
		{pattern: "/?", yes: []string{"/a"}, no: []string{"/", "/ab"}},
		{pattern: "/?/a", yes: []string{"/a/a"}},
		{pattern: "/a/?", yes: []string{"/a/b"}, no: []string{"/a/"}},
		{pattern: "/??/a", yes: []string{"/aa/a"}},
		{pattern: "/a/??", yes: []string{"/a/bb"}},
		{pattern: "/**", yes: []string{"/testing/testing", "/", "/a", "/a/"}, no: []string{"", "a"}},
		{pattern: "/*/**", yes: []string{"/testing/testing", "/testing"}, no: []string{"/"}},
		{pattern: "/**/*", yes: []string{"/testing/testing", "/testing"}, no: []string{"/"}},
		{pattern: "/bla/**/bla", yes: []string{"/bla/testing/testing/bla", "/bla/testing/testing/bla/bla"}, no: []string{"/bla"}},
		{pattern: "/**/test", yes: []string{"/bla/bla/test"}},
		{pattern: "/bla/**/**/bla", yes: []string{"/bla/bla/bla/bla/bla/bla"}},
		{pattern: "/bla*bla/test", yes: []string{"/blaXXXbla/test"}, no: []string{"/blaXXXbl/test"}},
		{pattern: "/*bla/test", yes: []string{"/XXXbla/test"}, no: []string{"XXXblab/test", "XXXbl/test"}},
		{pattern: "/????", no: []string{"/bala/bla"}},
		{pattern: "/**/*bla", no: []string{"/bla/bla/bla/bbb"}},
		{pattern: "/*bla*/**/bla/**", yes: []string{
			"/XXXblaXXXX/testing/testing/bla/testing/testing/",
			"/XXXblaXXXX/testing/testing/bla/testing/testing",
			"/XXXblaXXXX/testing/testing/bla/testing/testing.jpg",
		}},
		{pattern: "/*bla*/**/bla/*", yes: []string{"/XXXblaXXXX/testing/testing/bla/testing"}, no: []string{"/XXXblaXXXX/testing/testing/bla/testing/testing"}},
		{pattern: "/x/x/**/bla", no: []string{"/x/x/x/"}},
		{pattern: "/foo/bar/**", yes: []string{"/foo/bar"}},
		{pattern: "/{bla}.*", yes: []string{"/testing.html"}},
		{pattern: "/group/{groupName}/members", yes: []string{"/group/sales/members", "/group/  sales/members"}, no: []string{"/Group/  Sales/Members"}},
		{pattern: "/*/dir/{name}.jpg", yes: []string{"/*/dir/lorem.jpg"}},
	}
	for _, c := range cases {
		p := mustCompile(t, c.pattern)
		for _, path := range c.yes {
			if !p.Match(path) {
				t.Errorf("%s does not match %q", c.pattern, path)
			}
		}
		for _, path := range c.no {
			if p.Match(path) {
				t.Errorf("%s matches %q", c.pattern, path)
			}
		}
	}
}

// Answers of Spring that its own tests leave open; each was taken from 5.1.8, and
// those about a slash behind a "**" from what 5.3 made of them.
func TestMatchQuirksOfSpring(t *testing.T) {
	cases := []struct {
		pattern string
		yes, no []string
	}{
		// Trailing slashes count, doubled ones do not.
		{pattern: "/a/", yes: []string{"/a/", "//a//"}, no: []string{"/a"}},
		{pattern: "/a//b", yes: []string{"/a/b", "//a///b"}, no: []string{"/a/b/", "/ab"}},
		{pattern: "/", yes: []string{"/", "//"}, no: []string{"", "/a"}},
		// A last * takes the place behind a trailing slash, a variable does not.
		{pattern: "/*", yes: []string{"/", "//"}},
		{pattern: "/a/*/", yes: []string{"/a/b/", "/a/"}, no: []string{"/a", "/a/b"}},
		{pattern: "/a/{x}", yes: []string{"/a/b"}, no: []string{"/a/", "/a/b/"}},
		{pattern: "/a/***", yes: []string{"/a/b"}, no: []string{"/a/", "/a/b/c"}},
		{pattern: "/a/**/*", yes: []string{"/a/b", "/a/b/c"}, no: []string{"/a/", "/a", "/a/b/"}},
		{pattern: "/*/*", yes: []string{"/a/"}, no: []string{"/", "/a"}},
		// Behind a ** trailing slashes count too, unless it is the end.
		{pattern: "/**/foo", yes: []string{"/foo", "/x/foo", "/x//foo"}, no: []string{"/x/foo/", "/foo/"}},
		{pattern: "/a/**/b", yes: []string{"/a/b", "/a/x/b"}, no: []string{"/a/b/c", "/a/b/", "/a/x/b/"}},
		{pattern: "/a/**/b/", yes: []string{"/a/b/", "/a/x/b/"}, no: []string{"/a/b", "/a/x/b"}},
		{pattern: "/a/**/b/**/", yes: []string{"/a/b", "/a/b/", "/a/x/b/c"}},
		{pattern: "/a/**/", yes: []string{"/a", "/a/", "/a/b"}, no: []string{"/ab"}},
		{pattern: "/**/a/*", yes: []string{"/a/b", "/x/a/b"}, no: []string{"/a/", "/x/a", "/x/a/b/"}},
		{pattern: "/a/b/**/b/c", yes: []string{"/a/b/b/c", "/a/b/x/b/c"}, no: []string{"/a/b/c"}},
		{pattern: "/a*a", yes: []string{"/aa", "/aba"}, no: []string{"/a"}},
		// Inside a segment ** is *.
		{pattern: "/a**b", yes: []string{"/ab", "/axxb"}, no: []string{"/a/b"}},
		// A variable beside text may be empty, one that fills a segment cannot.
		{pattern: "/{page}.html", yes: []string{"/1.html", "/.html", "/a.b.html"}, no: []string{"/1.htm", "/1/2.html"}},
		{pattern: "/{name}.{extension}", yes: []string{"/a.b", "/.", "/a.b.c"}, no: []string{"/a"}},
		{pattern: "/{a}{b}", yes: []string{"/x"}},
		// Regexes match as a whole; braces in them.
		{pattern: `/{id:\d{2,3}}`, yes: []string{"/12", "/123"}, no: []string{"/1", "/1234", "/a12"}},
		{pattern: "/{id:a|bc}", yes: []string{"/a", "/bc"}, no: []string{"/ac", "/abc"}},
		{pattern: "/x{id:}", yes: []string{"/x"}, no: []string{"/xy"}},
		{pattern: `/{v:[\p{N}\.\{\}]+}.jar`, yes: []string{"/1.{2}.jar"}},
		{pattern: `/{s:[\{a]+}`, yes: []string{"/{a{"}, no: []string{"/b"}},
		{pattern: "/{id:foo(bar)?}", yes: []string{"/foo", "/foobar"}},
		{pattern: "/{x:(?i)get}", yes: []string{"/GeT"}},
		// Nothing is decoded, nor is a request path a pattern.
		{pattern: "/a%2Fb", yes: []string{"/a%2Fb"}, no: []string{"/a/b", "/a%2fb"}},
		{pattern: "/a", no: []string{"/*", "/{x}"}},
		// One ? is one character, however many bytes. A line end is none.
		{pattern: "/?", yes: []string{"/é", "/한", "/😀"}, no: []string{"/\n", "/\u2028", "/éé"}},
		{pattern: "/*??", yes: []string{"/éé"}, no: []string{"/é", "/한"}},
		{pattern: "/*", no: []string{"/a\r", "/\u0085"}},
		{pattern: "/a*b", no: []string{"/a\nb"}},
		{pattern: "/{x:.}", yes: []string{"/é"}, no: []string{"/\u0085", "/\r"}},
		{pattern: "/{x:[^a]}", yes: []string{"/\n"}},
		{pattern: "/**", yes: []string{"/a\nb"}},
		{pattern: "/**/b", yes: []string{"/\n/b"}},
	}
	for _, c := range cases {
		p := mustCompile(t, c.pattern)
		table, err := NewTable([]Route{{"GET", c.pattern, 7}})
		if err != nil {
			t.Fatal(err)
		}
		check := func(path string, want bool) {
			if got := p.Match(path); got != want {
				t.Errorf("%s matches %q: %t, want %t", c.pattern, path, got, want)
			}
			if _, got := table.Find("GET", path); got != want {
				t.Errorf("a table of %s finds %q: %t, want %t", c.pattern, path, got, want)
			}
		}
		for _, path := range c.yes {
			check(path, true)
		}
		for _, path := range c.no {
			check(path, false)
		}
	}
}

func TestVariables(t *testing.T) {
	cases := []struct {
		pattern, path string
		want          map[string]string
	}{
		// From Spring's tests.
		{"/hotels/{hotel}", "/hotels/1", map[string]string{"hotel": "1"}},
		{"/h?tels/{hotel}", "/hotels/1", map[string]string{"hotel": "1"}},
		{"/hotels/{hotel}/bookings/{booking}", "/hotels/1/bookings/2", map[string]string{"hotel": "1", "booking": "2"}},
		{"/**/hotels/**/{hotel}", "/foo/hotels/bar/1", map[string]string{"hotel": "1"}},
		{"/{page}.html", "/42.html", map[string]string{"page": "42"}},
		{"/{page}.*", "/42.html", map[string]string{"page": "42"}},
		{"/A-{B}-C", "/A-b-C", map[string]string{"B": "b"}},
		{"/{name}.{extension}", "/test.html", map[string]string{"name": "test", "extension": "html"}},
		{`/{symbolicName:[\w\.]+}-{version:[\w\.]+}.jar`, "/com.example-1.0.0.jar", map[string]string{"symbolicName": "com.example", "version": "1.0.0"}},
		{`/{symbolicName:[\p{L}\.]+}-sources-{version:[\p{N}\.]+}.jar`, "/com.example-sources-1.0.0.jar", map[string]string{"symbolicName": "com.example", "version": "1.0.0"}},
		{
			`/{symbolicName:[\w\.]+}-sources-{version:[\d\.]+}-{year:\d{4}}{month:\d{2}}{day:\d{2}}.jar`, "/com.example-sources-1.0.0-20100220.jar",
			map[string]string{"symbolicName": "com.example", "version": "1.0.0", "year": "2010", "month": "02", "day": "20"},
		},
		{`/{symbolicName:[\p{L}\.]+}-sources-{version:[\p{N}\.\{\}]+}.jar`, "/com.example-sources-1.0.0.{12}.jar", map[string]string{"symbolicName": "com.example", "version": "1.0.0.{12}"}},
		// Cases from Spring that its tests don't cover.
		{"/{name}.{extension}", "/a.b.c", map[string]string{"name": "a.b", "extension": "c"}},
		{"/{a}{b}", "/x", map[string]string{"a": "x", "b": ""}},
		{"/**/{a}/x/**", "/1/x/2/x/3", map[string]string{"a": "1"}},
		{"/**/{a}/x/**/{b}", "/0/1/x/2/x/3", map[string]string{"a": "1", "b": "3"}},
		{"/a/*", "/a/", map[string]string{}},
		// Spring throws here for the group within the regex.
		{"/{x:(a|b)+}{y}", "/abc", map[string]string{"x": "ab", "y": "c"}},
	}
	for _, c := range cases {
		got, ok := mustCompile(t, c.pattern).Variables(c.path)
		if !ok || !maps.Equal(got, c.want) {
			t.Errorf("%s on %s: %v %t, want %v", c.pattern, c.path, got, ok, c.want)
		}
	}
	if v, ok := mustCompile(t, "/{x}").Variables("/a/b"); ok || v != nil {
		t.Errorf("variables of no match: %v %t", v, ok)
	}
}
