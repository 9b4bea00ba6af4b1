package rewrite

import (
	"errors"
	"strings"
	"testing"
	"time"
)

func mustCompile(t testing.TB, pattern, form string) *Rewrite {
	t.Helper()
	r, err := Compile(pattern, form)
	if err != nil {
		t.Fatalf("%s to %s: %v", pattern, form, err)
	}
	return r
}

func TestAppend(t *testing.T) {
	const stays = ""
	for _, c := range []struct{ pattern, form, path, want string }{
		// The TOAST gateway's examples.
		{"/api/v2.0/(.*)", "/api/v1.0/%1", "/api/v2.0/members", "/api/v1.0/members"},
		{"/{version}/{path}", "/{path}/{version}", "/v1/members", "/members/v1"},

		{"/api/v2.0/(.*)", "/api/v1.0/%1", "/api/v2.0/", "/api/v1.0/"},
		{"/api/v2.0/(.*)", "/api/v1.0/%1", "/api/v2.0/a/b/c", "/api/v1.0/a/b/c"},
		{"/api/v2.0/(.*)", "/api/v1.0/%1", "/api/v2.0", stays},
		{"/api/v2.0/(.*)", "/api/v1.0/%1", "/x/api/v2.0/a", stays},
		{"/api/v2.0/(.*)", "/api/v1.0/%1", "/API/v2.0/a", stays},
		{"/api/v2.0/(.*)", "/api/v1.0/%1", "/api/v2x0/a", "/api/v1.0/a"}, // "." is a regex's
		{`/api/v2\.0/(.*)`, "/api/v1.0/%1", "/api/v2x0/a", stays},

		{"/a", "/b", "/a", "/b"},
		{"/a", "/b", "/a/", stays},
		{"/a", "/b", "/ab", stays},
		{`/a\b(.)\B(.)`, "/%1%2", "/a--", "/--"},
		{`/a\b(.)\B(.)`, "/%1%2", "/a-b", stays},
		{`/a\b(.)\B(.)`, "/%1%2", "/ab-", stays},
		{`/(.*)^(.*)`, "/%1%2", "/a", stays},
		{`/(.*)$(.*)`, "/x%1%2", "/a", "/xa"},
		{"/a|/b", "/c", "/b", "/c"},
		{"/a|/b", "/c", "/a/b", stays},
		{"^/a$", "/b", "/a", "/b"},
		{"/{a}", "/x/{a}", "/1/2", stays},
		{"/{a}", "/x/{a}", "/", stays},
		{"/{a}/{b}", "/x/{a}", "/1/", stays},
		{"/{rest:.*}", "/x/{rest}", "/1/2", "/x/1/2"},
		{`/{year:\d{4}}-{month:[01]\d}`, "/{month}/{year}", "/2019-04", "/04/2019"},
		{`/{year:\d{4}}-{month:[01]\d}`, "/{month}/{year}", "/2019-44", stays},
		{`/{name}\.{extension}`, "/{extension}/{name}", "/a.b.html", "/html/a.b"},
		{"/{name}.{extension}", "/{extension}/{name}", "/a.b.html", "/l/a.b.ht"}, // the same "." again
		{"/{user-id}/{x.y}/{_z1}", "/{_z1}{x.y}{user-id}", "/1/2/3", "/321"},
		{"/(?<n>a+)(?P<m>b+)", "/{m}{n}", "/aabb", "/bbaa"},
		{"/(?:a|b)/(c)", "/%1", "/b/c", "/c"},
		{"/(?i)api/(.*)", "/%1", "/aPi/X", "/X"},
		{"/(a)?/(b)?", "/x%1y%2", "/a/", "/xay"},
		{"/(a|b)+", "/%1", "/abab", "/b"},
		{"/({a}/)?{b}", "/%1%2,%3", "/1/2", "/1/1,2"},
		{"/({a}/)?{b}", "/%1%2,%3", "/2", "/,2"},
		{"/((a)(b))", "/%1%2%3", "/ab", "/abab"},
		{"/{x:(a)(b)}{y}", "/%1-%2-%3-%4-{y}", "/abc", "/ab-a-b-c-c"},
		{"/(.+)/(.+)", "/%2|%1", "/a/b/c", "/c|a/b"}, // greedy
		{"/(.+?)/(.+)", "/%2|%1", "/a/b/c", "/b/c|a"},
		{"/(1)(2)(3)(4)(5)(6)(7)(8)(9)(0)", "/%9%8%7%6%5%4%3%2%1", "/1234567890", "/987654321"},
		{"/(a)", "/%10", "/a", "/a0"},
		{"/(a)(b)", "/%20", "/ab", "/b0"},
		{"/(a)", "/%%20%1%%31", "/a", "/%20a%31"},
		{"/(a)", "/한/%1", "/a", "/%ED%95%9C/a"},
		{"/(a)", `/:@!$&'()*+,;=~"<>^|%1`, "/a", `/:@!$&'()*+,;=~"<>^|a`},
		{"/$1(.*)|/(.*)", "/$1%2", "/a", "/$1a"}, // "$" is no reference

		// Matched decoded, inserted as spelled.
		{"/api/(.*)", "/%1", "/%61p%69/%7Ex%20y", "/%7Ex%20y"},
		{"/{a}-{b}", "/{b}-{a}", "/x%2Dy%2d", "/y%2d-x"}, // the last hyphen is not needed by {b}
		{"/a b/(.*)", "/%1", "/a%20b/c", "/c"},
		{"/a%20b/(.*)", "/%1", "/a%20b/c", "/c"},
		{"/%61b/(.*)", "/%1", "/ab/c", "/c"},
		{"/한글/(.*)", "/%1", "/%ed%95%9c%EA%B8%80/%ea%b8%80", "/%ea%b8%80"},
		{"/%ED%95%9C글/(.*)", "/%1", "/%ed%95%9c%EA%B8%80/x", "/x"},
		{"/(.)(.)", "/%2%1", "/%ED%95%9C%EA%B8%80", "/%EA%B8%80%ED%95%9C"}, // characters, not bytes
		{"/([가-힣]+)(.*)", "/%2%1", "/%ED%95%9Cx", "/x%ED%95%9C"},
		{"/100%/(.*)", "/%1", "/100%25/a", "/a"},
		{"/%2520(.*)", "/x%1", "/%2520a", "/xa"},
		{`/\Q(a%20.)\E(.*)`, "/x%1", "/(a%20.)b", "/xb"},
		{`/\Q(a.)`, "/x", "/(a.)", "/x"},
		{`/[%]{x}`, "/{x}", "/%25a", "/a"},
	} {
		out, matched, err := mustCompile(t, c.pattern, c.form).Append([]byte("dst"), []byte(c.path))
		want := "dst" + c.want
		if string(out) != want || matched != (c.want != stays) || err != nil {
			t.Errorf("%s to %s on %s: %q %t %v, want %q", c.pattern, c.form, c.path, out, matched, err, want)
		}
	}
}

func TestResultIsChecked(t *testing.T) {
	for _, c := range []struct{ pattern, form, path, want string }{
		{"/{a}/{b}", "/{a}{b}", "/./.", "has a dot segment"},
		{"/{a}/{b}", "/{a}{b}", "/%2e/.", "has a dot segment"},
		{"/{a}-{b}", "/{a}{b}/x", "/.-.", "has a dot segment"},
		{"/{a}-{b}", "/x/{a}{b}", "/%2E-%2e", "has a dot segment"},
		{"/{a}-{b}", "/x/{a};{b}", "/..-b", "has a dot segment"},
		{"/x(.*)x(.*)", "/a/%1/%2", "/x.x", "has a dot segment"},
		{"/x(.*)x(.*)", "/a/.%1/%2", "/xxy", "has a dot segment"},
		{"/x(.*)", "/%1", "/x/evil.example/", `begins with "//", which would name a host`},
		{"/100%(.*)", "/%1", "/100%25/a", `begins with "//", which would name a host`},
		{"/(a?)(b)", "/%1/%2", "/b", `begins with "//", which would name a host`},
		// The gate lets none of these in; there may be callers without one.
		{"/(.*)", "/a%1", "/?x", `has "?" or "#"`},
		{"/(.*)", "/a%1", "/#x", `has "?" or "#"`},
		{"/(.*)", "/a%1", "/ x", "has a space, a control or a non-ASCII character"},
		{"/((?s).*)", "/a%1", "/\r\nx", "has a space, a control or a non-ASCII character"},
		{"/(.*)", "/a%1", "/\x7f", "has a space, a control or a non-ASCII character"},
		{"/(.*)", "/a%1", "/é", "has a space, a control or a non-ASCII character"},
		{"/(.*)", "/a%1", "/%zz", "has invalid percent-encoding"},
		{"/(.*)", "/a%1", "/%2", "has invalid percent-encoding"},
		{"/(.*)", "/a%1", "/%", "has invalid percent-encoding"},
		{"/((?s).*)", "/a%1", "/%0d%0ax", "has an encoded control character"},
		{"/(.*)", "/a%1", "/%00", "has an encoded control character"},
		{"/(.*)", "/a%1", "/%7f", "has an encoded control character"},
		{"/(.*)", "/a%1", "/%2f..", "has a dot segment"},
		{"/(.*)", "/a%1", "/%5C", "has a backslash or an encoded slash"},
		{"/(.*)", "/a%1", `/\`, "has a backslash or an encoded slash"},
		{"/(.*)", "/a%1/..%1", "/", "has a dot segment"},
		{"/(.*)", "/" + strings.Repeat("%1", 20), "/" + strings.Repeat("a", 1000), "longer than 16384 bytes"},
		{"/(.*)", "/%1%1%1", "/" + strings.Repeat("a", 10000), "longer than 20002 bytes"},
	} {
		dst := []byte("dst")
		out, matched, err := mustCompile(t, c.pattern, c.form).Append(dst, []byte(c.path))
		if string(out) != "dst" || !matched || !errors.Is(err, ErrResult) || err.Error() != "the rewritten path is malformed: "+c.want {
			t.Errorf("%s to %s on %.40q: %q %t %v, want %s", c.pattern, c.form, c.path, out, matched, err, c.want)
		}
	}
}

// What is near to malformed, but is not.
func TestResultsThatPass(t *testing.T) {
	long := strings.Repeat("a", 9000)
	for path, want := range map[string]string{
		"/...":         "/x/...",
		"/.a":          "/x/.a",
		"/a.":          "/x/a.",
		"/a..":         "/x/a..",
		"/..a;..":      "/x/..a;..",
		"/;..":         "/x/;..",
		"/a//b":        "/x/a//b",
		"/%252e%252e/": "/x/%252e%252e/",
		"/%252f":       "/x/%252f",
		"/a@b:1":       "/x/a@b:1",
		"/http://h":    "/x/http://h",
		"/%3F%23":      "/x/%3F%23",
		"/" + long:     "/x/" + long,
	} {
		out, matched, err := mustCompile(t, "/(.*)", "/x/%1").Append(nil, []byte(path))
		if string(out) != want || !matched || err != nil {
			t.Errorf("%.40q: %.40q %t %v", path, out, matched, err)
		}
	}
}

func TestDstGrows(t *testing.T) {
	r := mustCompile(t, "/(.*)", "/%1/%1")
	dst := make([]byte, 0, 64)
	out, _, err := r.Append(dst, []byte("/abc"))
	if err != nil || string(out) != "/abc/abc" || &out[0] != &dst[:1][0] {
		t.Errorf("%q %v: not in the room there was", out, err)
	}
}

// TestFormsWithAQuery: a form has a query of its own, in which what is captured is
// a value and nothing else.
func TestFormsWithAQuery(t *testing.T) {
	for _, c := range []struct{ pattern, form, path, want string }{
		{"/users/{id}", "/show?user=%1", "/users/7", "/show?user=7"},
		{"/users/(.*)", "/show?user=%1&all", "/users/a&b=c+d/e#", "/show?user=a%26b%3Dc%2Bd%2Fe%23&all"},
		{"/users/(.*)", "/show?{x}", "/users/", ""},
		{"/users/(?<x>.*)", "/show?{x}", "/users/", "/show?"},
		{"/users/{id}", "/show?q=%%20%1%%26", "/users/%ED%95%9C%20", "/show?q=%20%ED%95%9C%20%26"},
		{"/{a}/{b}", "/{b}?a=/{a}?", "/1/2", "/2?a=/1?"},
		{"/old(/.*)", "%1", "/old/x", "/x"},
		{"(/.*)/{last}", "{last}%1", "/a/b", ""},
	} {
		r, err := Compile(c.pattern, c.form)
		if err != nil {
			if c.want != "" {
				t.Errorf("%s to %s: %v", c.pattern, c.form, err)
			}
			continue
		}
		out, matched, err := r.Append([]byte("dst"), []byte(c.path))
		switch {
		case c.want == "":
			if !errors.Is(err, ErrForm) || string(out) != "dst" || !matched {
				t.Errorf("%s to %s on %s: %q %t %v, want 20006", c.pattern, c.form, c.path, out, matched, err)
			}
		case string(out) != "dst"+c.want || !matched || err != nil:
			t.Errorf("%s to %s on %s: %q %t %v, want %q", c.pattern, c.form, c.path, out, matched, err, c.want)
		}
	}
}

// A case in which nothing is said is accepted.
func TestPatterns(t *testing.T) {
	for pattern, want := range map[string]string{
		"/":                            "",
		"(.*)":                         "",
		"api":                          "", // matches nothing, but is a pattern
		`/\{a\}/[{}]/\p{L}\x{41}`:      "",
		`/a{2}b{2,}c{2,3}`:             "",
		`/[]a]/[^]a]/[a\]b]`:           "",
		`/[^]{]/[]{]/[^(]`:             "",
		`/{x:[}]}`:                     "",
		`/{x:\}}`:                      "",
		`/{x:a{1}}`:                    "",
		`/{a}?{b}*{c}{2}`:              "",
		`/(?<n>{a})`:                   "", // a variable in a group is fine
		`/(?<n>(?<m>a))`:               "",
		`/%/%2/%g0`:                    "",
		`/\07\x41\pL\-`:                "",
		`/(?i:a)(?s)b(?-i)`:            "",
		strings.Repeat("a", 512):       "",
		`/\d{1,180}`:                   "",
		"":                             "is empty",
		strings.Repeat("a", 513):       "is 513 bytes long, but the limit is 512",
		"/\xff":                        "is not UTF-8",
		"/a\n":                         "has the control character U+000A at byte 2",
		"/\u2028":                      "has the control character U+2028 at byte 1",
		"/(a":                          "missing closing ): `/(a`",
		"/a)":                          "unexpected ): `/a)`",
		"/a)(b":                        "unexpected )",
		"/[a":                          `at byte 1: "[" is not closed`,
		"/[]":                          `at byte 1: "[" is not closed`,
		"/[z-a]":                       "invalid character class range: `z-a`",
		"*":                            "missing argument to repetition operator: `*`",
		"/**":                          "invalid nested repetition operator: `**`",
		`/\`:                           "the pattern ends with a backslash",
		"/(?=a)":                       "invalid or unsupported Perl syntax: `(?=` (RE2 syntax: no look-around",
		"/(?!a)":                       "invalid or unsupported Perl syntax",
		"/(?<=a)":                      "invalid",
		"/(?<!a)":                      "invalid",
		"/(?>a)":                       "invalid or unsupported Perl syntax",
		`/(a)\1`:                       `at byte 4: RE2 does not support the back-reference \1`,
		`/(a)\12`:                      `at byte 4: RE2 does not support the back-reference \1`,
		`/(a)(b)\23`:                   `at byte 7: RE2 does not support the back-reference \2`,
		`/(a)[\1]`:                     `at byte 4: \1 is not valid inside a character class in Java`,
		`/(?<a>x)\k<a>`:                "invalid escape sequence",
		"/a*+":                         "invalid nested repetition operator: `*+`",
		"/a++":                         "invalid nested repetition operator",
		"/a?+":                         "invalid nested repetition operator",
		"/a{2}+":                       "invalid nested repetition operator",
		"/[a-z&&[^b]]":                 `at byte 1: "&&" inside a character class`,
		"/{x:[a-z&&b]}":                `at byte 4: "&&" inside a character class`,
		"/[a[b]]":                      `at byte 1: "[" inside a character class`,
		"/[[:alpha:]]":                 `at byte 1: "[" inside a character class`,
		"/(?U)a":                       `the "U" flag means Unicode classes in Java`,
		"/(?iU:a)":                     `the "U" flag means Unicode classes in Java`,
		"/(?x)a":                       "invalid or unsupported Perl syntax",
		`/\h`:                          "invalid escape sequence",
		`/\R`:                          "invalid escape sequence",
		`/a\Z`:                         "invalid escape sequence",
		`/\u0041`:                      "invalid escape sequence",
		`/\p{IsAlphabetic}`:            "invalid character class range",
		`/a{1001}`:                     "invalid repeat count",
		`/(?:a{500}){3}`:               "invalid repeat count",
		`/(?:\w{10}){60}`:              "compiles to 603 instructions, but the limit is 600",
		"/{a}/{a}":                     `at byte 5: the name "a" appears twice`,
		"/{a}/(?<a>b)":                 `at byte 5: the name "a" appears twice`,
		"/(?<a>b)(?<a>c)":              `at byte 8: the name "a" appears twice`,
		"/{a:{b}}":                     `at byte 4: "{" inside a variable is not a repetition: variables cannot be nested`,
		"/{a:(?<b>c)}":                 `at byte 4: named group "b" is inside a variable`,
		"/{a":                          `at byte 1: "{" is not closed`,
		"/{a:b":                        `the variable {a:…} is not closed`,
		"/{a:b{2}":                     `the variable {a:…} is not closed`,
		"/a}":                          `at byte 2: unmatched "}"`,
		"/{a}}":                        `at byte 4: unmatched "}"`,
		"/{}":                          `at byte 1: invalid group or variable name ""`,
		"/{:a}":                        `at byte 1: invalid group or variable name ""`,
		"/a{,3}":                       `at byte 2: invalid group or variable name ",3"`,
		"/{1a}":                        `at byte 1: invalid group or variable name "1a"`,
		"/{*a}":                        `at byte 1: invalid group or variable name "*a"`,
		"/{a b}":                       `at byte 1: invalid group or variable name "a b"`,
		"/{é}":                         `at byte 1: invalid group or variable name "é"`,
		"/(?<>a)":                      `at byte 1: invalid group or variable name ""`,
		"/(?<1>a)":                     `at byte 1: invalid group or variable name "1"`,
		"/(?<a":                        `the group name is not closed`,
		"/{a:}":                        "the variable {a:} has no regex: write {a}",
		"/{a:)(}":                      "the regex of {a}: unexpected )",
		"/{a:(b})":                     "the regex of {a}: missing closing )",
		"/{a:*}":                       "the regex of {a}: missing argument to repetition operator",
		"/a%2Fb":                       "an encoded slash or backslash never matches, because",
		"/a%5cb":                       "an encoded slash or backslash never matches, because",
		"/a%C3":                        "percent-encoded bytes are not UTF-8",
		"/a%00":                        "has an encoded control character",
		`/\Q%00\E`:                     "has an encoded control character",
		"/a%C2%85":                     "has an encoded control character",
		"/" + strings.Repeat("(", 400): "missing closing )",
	} {
		_, err := Compile(pattern, "/x")
		checkError(t, pattern, err, ErrPattern, want)
	}
}

func TestForms(t *testing.T) {
	for form, want := range map[string]string{
		"/":                            "",
		"/%1%2{a}{b}":                  "",
		"/a//b":                        "",
		"/.{a}":                        "", // ".." comes out only if the client makes it so
		"/한":                           "",
		"/%%20%%ED%%95%%9C%%3f":        "",
		"/a@b:80/http://x":             "",
		"/" + strings.Repeat("a", 511): "",

		"":                             "is empty",
		"/" + strings.Repeat("a", 512): "is 513 bytes long, but the limit is 512",
		"/\xff":                        "is not UTF-8",
		"/a\t":                         "has the control character U+0009 at byte 2",
		"/\u0085":                      "has the control character U+0085 at byte 1",
		"a":                            `does not begin with "/"`,
		"{a}":                          "",
		"%1":                           "",
		"%1?x=%2&y={a}":                "",
		"/a?b=c/d?e":                   "",
		"%%2Fa":                        `does not begin with "/"`,
		"?a=b":                         `does not begin with "/"`,
		"/a?":                          "has an empty query: remove the ?, since",
		"/a?b=%":                       "at byte 5: % must be followed by a group number",
		"/a?b=%%":                      "has invalid percent-encoding",
		"/a?b=%%zz":                    "has invalid percent-encoding",
		"/a?b#c":                       "has '#' at byte 4",
		"/a?b=%%0a":                    "has an encoded control character",
		"/a?b=%%C3":                    "percent-encoded bytes are not UTF-8",
		"http://h/%1":                  `does not begin with "/" or a group: it must be a path, because the scheme and host come from the backend's URL`,
		"//h/%1":                       `begins with "//", which would name a host`,
		"/a#b":                         `has '#' at byte 2, which is not valid in a path or query; write %%23 for the literal character`,
		"/a b":                         `has ' ' at byte 2, which is not valid in a path or query; write %%20 for the literal character`,
		`/a\b`:                         "has a backslash at byte 2",
		"/%":                           "at byte 1: % must be followed by a group number from 1 to 9, or by another %",
		"/%0":                          "at byte 1: % must be followed by a group number",
		"/%a":                          "at byte 1: % must be followed by a group number",
		"/%%%":                         "at byte 3: % must be followed by a group number",
		"/%3":                          "at byte 1: there is no group 3: the pattern has 2",
		"/%30":                         "at byte 1: there is no group 3: the pattern has 2; for the encoded character write %%30",
		"/%9":                          "at byte 1: there is no group 9: the pattern has 2",
		"/{c}":                         "at byte 1: the pattern has no group {c}",
		"/{}":                          "at byte 1: the pattern has no group {}",
		"/{a:b}":                       "at byte 1: the pattern has no group {a:b}",
		"/{A}":                         "at byte 1: the pattern has no group {A}",
		"/{1}":                         "at byte 1: the pattern has no group {1}",
		"/{a":                          `at byte 1: "{" is not closed: write {name}, or %%7B for the brace itself`,
		"/a}":                          `unmatched "}" at byte 2`,
		"/{{a}}":                       "the pattern has no group {{a}",
		"/a/../b":                      "has a dot segment",
		"/.":                           "has a dot segment",
		"/{a}/..":                      "has a dot segment",
		"/%%2e/{a}":                    "has a dot segment",
		"/..;x/{a}":                    "has a dot segment",
		"/a%%2Fb":                      "has a backslash or an encoded slash",
		"/a%%5cb":                      "has a backslash or an encoded slash",
		"/a%%0Ab":                      "has an encoded control character",
		"/a%%C2%%85":                   "has an encoded control character",
		"/a%%zz":                       "has invalid percent-encoding",
		"/a%%":                         "has invalid percent-encoding",
		"/a%%{a}":                      "has invalid percent-encoding",
		"/a%%2{a}":                     "has invalid percent-encoding",
		"/a%%%1":                       "has invalid percent-encoding",
		"/a%%C3":                       "percent-encoded bytes are not UTF-8",
		"/a%%C3{a}%%A9":                "percent-encoded bytes are not UTF-8",
		"/a%%c0%%ae":                   "percent-encoded bytes are not UTF-8",
	} {
		_, err := Compile("/{a}/(?<b>.)", form)
		checkError(t, form, err, ErrForm, want)
	}
}

func checkError(t *testing.T, what string, err, kind error, want string) {
	t.Helper()
	switch {
	case want == "" && err == nil:
	case want == "" || err == nil:
		t.Errorf("%.60q: %v, want %q", what, err, want)
	case !errors.Is(err, kind) || !strings.Contains(err.Error(), want) || !strings.HasPrefix(err.Error(), kind.Error()+": "):
		t.Errorf("%.60q: %v, want %v … %s", what, err, kind, want)
	}
}

func TestCheck(t *testing.T) {
	for _, c := range []struct{ pattern, form, want string }{
		{"/(a)", "/%1", ""},
		{"/(a)", "/{}", `20006 Rewrite URI's syntax is invalid: rewriteUri "/{}": at byte 1: the pattern has no group {}`},
		{"/(a", "/%1", "20005 URI Pattern's syntax is invalid: uriPattern \"/(a\": missing closing ): `/(a` (RE2 syntax: no look-around, back-references or possessive quantifiers)"},
		{"/(a)", "/%2", `20006 Rewrite URI's syntax is invalid: rewriteUri "/%2": at byte 1: there is no group 2: the pattern has 1`},
		{"/(a", "%2", "20005 URI Pattern's syntax is invalid: uriPattern \"/(a\": missing closing ): `/(a` (RE2 syntax: no look-around, back-references or possessive quantifiers)"},
	} {
		err := Check(c.pattern, c.form)
		if (err == nil) != (c.want == "") || err != nil && err.Error() != c.want {
			t.Errorf("%s to %s: %v, want %s", c.pattern, c.form, err, c.want)
		}
	}
}

func TestHint(t *testing.T) {
	for _, c := range []struct {
		pattern, form string
		wide          bool
		says          string
	}{
		{"/api/**", "/v2/%1", true, "looks like an Ant pattern"},
		{"/api/*/x", "/v2", true, "looks like an Ant pattern"},
		{"/api/(.*)", "/v2/%1", true, ""},
		{"/{version}/{path}", "/{path}/{version}", true, ""},
		{"/api/.*", "/v2", true, ""},
		{"/old", "/new", true, "matches only /old"},
		{"^/old$", "/new", true, "matches only /old"},
		{"/old", "/new", false, ""},
		{"v1/(.*)", "/v2/%1", false, `begins with "v1/"`},
		{"(?!x)/a", "/b", true, "look-ahead"},
		{"/(a", "/b", true, ""},
		{"(/a|/b)", "%1", true, ""},
	} {
		if got := Hint(c.pattern, c.form, c.wide); c.says == "" && got != "" || !strings.Contains(got, c.says) {
			t.Errorf("%s to %s: %q, want %q", c.pattern, c.form, got, c.says)
		}
	}
}

// Expressions that backtracking would never come to the end of, and others that
// are as dear as can be. Only go test has a time limit: a busy machine takes
// longer.
func TestCostIsBounded(t *testing.T) {
	path := "/" + strings.Repeat("a", 8191)
	for _, pattern := range []string{
		"/(a*)*b", "/(a|a)*b", "/(a|aa)+b", "/(?:.*){20}b", "/(.*)(.*)(.*)(.*)(.*)(.*)(.*)(.*)b",
		"/(?:a?){190}b", `/(?:\w{1,9}){20}b`, "/((((((a?)*)*)*)*)*)*b", "/(?:(?:a?){12}){12}.*b", "/.*(?:a?){190}b", `/.*(?:\w{1,9}){20}b`,
	} {
		r := mustCompile(t, pattern, "/x")
		one := time.Now()
		if _, matched, err := r.Append(nil, []byte(path)); matched || err != nil {
			t.Errorf("%s: %t %v", pattern, matched, err)
		}
		t.Logf("%-40s %5d instructions %4d marks %v", pattern, len(r.matcher.program.Inst), r.matcher.marks, time.Since(one))
	}
}

// Where the marks would take too much memory package regexp goes on, and the
// border cannot be seen.
func TestLongPaths(t *testing.T) {
	r := mustCompile(t, "/{a}/(.*)", "/%2/{a}/x")
	border := maxMarks/r.matcher.marks - 1 // marks*(len+1) bits
	for _, n := range []int{border - 1, border, border + 1, 4 * border} {
		path := "/" + strings.Repeat("a", n-3) + "/b"
		if len(path) != n {
			t.Fatal(len(path))
		}
		var s scratch
		s.read([]byte(path))
		if !r.matcher.match(&s) || 64*len(s.marks) > maxMarks+64 {
			t.Errorf("%d bytes: %d words of marks", n, len(s.marks))
		}
		out, matched, err := r.Append(nil, []byte(path))
		if string(out) != "/b"+path[:n-2]+"/x" || !matched || err != nil {
			t.Errorf("%d bytes: %.20q… %t %v", n, out, matched, err)
		}
	}
}

var benchmarks = []struct{ name, pattern, form, path string }{
	{"rest", "/api/v2.0/(.*)", "/api/v1.0/%1", "/api/v2.0/members/12345/orders"},
	{"swap", "/{version}/{path}", "/{path}/{version}", "/v1/members"},
	{"encoded", "/{version}/{path}", "/{path}/{version}", "/v1/%ED%95%9C%EA%B8%80"},
	{"no match", "/api/v2.0/(.*)", "/api/v1.0/%1", "/app/v2.0/members/12345/orders"},
	{"date", `/{y:\d{4}}-{m:\d\d}/(.*)`, "/{m}/{y}/%3", "/2019-04/report"},
	{"8 KB", "/api/(.*)", "/%1", "/api/" + strings.Repeat("abcdefgh", 1000)},
}

func BenchmarkAppend(b *testing.B) {
	for _, c := range benchmarks {
		b.Run(c.name, func(b *testing.B) {
			r := mustCompile(b, c.pattern, c.form)
			path, dst := []byte(c.path), make([]byte, 0, 16<<10)
			b.ReportAllocs()
			for b.Loop() {
				if _, _, err := r.Append(dst, path); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}

// BenchmarkRegexp is the match alone, by package regexp.
func BenchmarkRegexp(b *testing.B) {
	for _, c := range benchmarks {
		b.Run(c.name, func(b *testing.B) {
			m := mustCompile(b, c.pattern, c.form).matcher
			path := []byte(c.path)
			b.ReportAllocs()
			for b.Loop() {
				m.slow.FindSubmatchIndex(path)
			}
		})
	}
}

func BenchmarkCompile(b *testing.B) {
	b.ReportAllocs()
	for b.Loop() {
		mustCompile(b, "/{version}/{path}", "/{path}/{version}")
	}
}
