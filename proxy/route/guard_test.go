package route

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"
)

// routesOf parses routes that are written as "METHOD /pattern" or "/pattern".
func routesOf(keys ...string) (routes []Route) {
	for i, key := range keys {
		at := strings.IndexByte(key, '/')
		routes = append(routes, Route{strings.TrimSpace(key[:at]), key[at:], i})
	}
	return routes
}

const ambiguous = "ambiguous"

// outcome returns the key of the route that serves a request, ambiguous, or "".
func outcome(table *Table, keys []string, method, path string) string {
	i, ok := table.Find(method, path)
	switch {
	case !ok:
		return ""
	case table.Ambiguous(method, path, i):
		return ambiguous
	}
	return keys[i]
}

func TestGuardedTable(t *testing.T) {
	for _, tc := range []struct {
		routes string
		want   map[string]string
	}{
		{"/**", map[string]string{"PROPFIND /": "/**", "GET /A;b//C": "/**"}},
		{"/**, GET /login", map[string]string{
			"GET /login": "GET /login", "HEAD /login": "GET /login", "GET /login/": "GET /login", "HEAD /login/": "GET /login",
			"GET //login//": "GET /login", "POST /login": "/**", "POST /LOGIN": "/**", "GET /Other;a//b": "/**",
			"GET /LOGIN": ambiguous, "GET /login;a": ambiguous, "HEAD /Login;a/": ambiguous, "GET /;a/login": ambiguous,
			"GET /login/;a": ambiguous, "GET /logın": ambiguous,
		}},
		{"GET /a, HEAD /a, /a", map[string]string{"GET /a": "GET /a", "HEAD /a": "HEAD /a", "PUT /a": "/a", "MOVE /a": "/a", "GET /b": "", "GET /A": ""}},
		{"GET /a/{z}, /a/{a}", map[string]string{"GET /a/1": "GET /a/{z}", "HEAD /a/1": "GET /a/{z}", "PUT /a/1": "/a/{a}"}},
		{"GET /**, /a", map[string]string{"GET /a": "/a", "MOVE /b": ""}},
		{"/a, /a/, /b/, /**", map[string]string{"GET /a": "/a", "GET /a/": "/a/", "GET /b": "/b/"}},
		{"/a?, /ab", map[string]string{"GET /ab/": "/ab"}},
		{"/u/{id}, /u/export", map[string]string{"GET /u/EXPORT": ambiguous, "GET /u/export;": ambiguous, "GET /u/ABC;x": "/u/{id}"}},
		{"/getUser, /**", map[string]string{"GET /getUser": "/getUser", "GET /getuser": ambiguous, "GET /getuser/": ambiguous}},
		{"/a, /A, /**", map[string]string{"GET /a": "/a", "GET /A": "/A", "GET /A;x": ambiguous}},
		{"GET /A, /a", map[string]string{"GET /a": ambiguous, "PUT /a": "/a"}},
		{"/a;v=1, /**", map[string]string{"GET /a;v=1": "/a;v=1", "GET /a": ambiguous, "GET /A;v=1": ambiguous}},
		{"/*.json, /**", map[string]string{"GET /a;.JSON": ambiguous, "GET /a;.json": ambiguous, "GET /A.json": "/*.json"}},
		{"/{id:[A-Z]+}, /**", map[string]string{"GET /AB": "/{id:[A-Z]+}", "GET /ab": ambiguous, "GET /a1": "/**"}},
		{"/{id:[^a-z]+}, /**", map[string]string{"GET /AÉ1": "/{id:[^a-z]+}"}},
		{"/café, /**", map[string]string{"GET /cafÉ": ambiguous}},
		{"/a/{x}, /a/**", map[string]string{"GET /a/**": "/a/{x}"}},
	} {
		keys := strings.Split(tc.routes, ", ")
		table, err := NewGuardedTable(routesOf(keys...))
		if err != nil {
			t.Fatal(err)
		}
		for request, want := range tc.want {
			method, path, _ := strings.Cut(request, " ")
			if got := outcome(table, keys, method, path); got != want {
				t.Errorf("%s: %s: got %q, want %q", tc.routes, request, got, want)
			}
		}
	}
}

func TestOverlaps(t *testing.T) {
	for _, tc := range []struct {
		winner, loser string
		overlap       bool
	}{
		{"GET /a", "/**", true},
		{"GET /a/{z}", "/a/{a}", true},
		{"HEAD /a/b", "GET /a/**", true},
		{"GET /a/b", "HEAD /a/**", true},
		{"/a/b/", "/a/{x}", true},
		{"/Admin/{id}", "/admin/**", true},
		{"/a;v=1/b", "/a/**", true},
		{"/a", "/a/*", true},
		{"/a/{x}/c", "/a/b/**", true},
		{"/a/b/**", "/**/c", true},
		{"/{a:[0-9]+}/b", "/{a:[a-f5]+}/*", true},
		{"/ab*.json", "/*b.js??", true},
		{"GET /a", "HEAD /a", false},
		{"GET /a", "POST /**", false},
		{"/a", "/a/", false},
		{"/a", "/A", false},
		{"/a", "/a/{x}", false},
		{"/a/**", "/b/**", false},
		{"/**/a", "/**/b", false},
		{"/**/b/**/a/**", "/a/b/c", false},
		{"/{id:[0-9]+}", "/export", false},
		{"/{id:[0-9]+}", "/{name:[a-z]+}", false},
		{"/{id:[0-9]+}", "/*.json", false},
		{"/{n}:cancel", "/{n}:start", false},
	} {
		got := Overlaps(routesOf(tc.winner, tc.loser))
		if tc.overlap && !slices.Equal(got, []Overlap{{0, 1}}) || !tc.overlap && len(got) > 0 {
			t.Errorf("%s and %s: got %v", tc.winner, tc.loser, got)
		}
	}
}

func TestOverlapsOfManyRoutes(t *testing.T) {
	keys := []string{"/**"}
	for i := range 5000 {
		keys = append(keys, fmt.Sprintf("GET /{tenant}/things%d/{id}", i), fmt.Sprintf("/v1/others%d/**", i))
	}
	if got := len(Overlaps(routesOf(keys...))); got != len(keys)-1 {
		t.Errorf("got %d overlaps, want one per route with /**", got)
	}
}

// TestOverlapsCoverTheRouter checks that whenever a request could go to either of two routes, Overlaps names the
// one that the router chooses as the winner.
func TestOverlapsCoverTheRouter(t *testing.T) {
	path := func(tokens ...string) *rapid.Generator[string] {
		return rapid.Custom(func(t *rapid.T) string {
			list := rapid.SliceOfN(rapid.SampledFrom(tokens), 1, 3).Draw(t, "tokens")
			for i := range list {
				list[i] = strings.Replace(list[i], "{x", fmt.Sprint("{x", i), 1)
			}
			return "/" + strings.Join(list, "/") + rapid.SampledFrom([]string{"", "", "/"}).Draw(t, "slash")
		})
	}
	pattern := path("a", "b", "A", "*", "**", "{x}", "a*", "?", "{x:[a-b]}")
	rapid.Check(t, func(t *rapid.T) {
		var keys []string
		for range 2 {
			keys = append(keys, rapid.SampledFrom([]string{"", "GET ", "HEAD "}).Draw(t, "method")+pattern.Draw(t, "pattern"))
		}
		routes := routesOf(keys...)
		table, err := NewGuardedTable(routes)
		if err != nil {
			t.Skip("the same route twice")
		}
		a, _ := Compile(routes[0].Pattern)
		b, _ := Compile(routes[1].Pattern)
		if a.outline() == b.outline().twin() || a.shape() == b.shape() && routes[0].Method != AnyMethod && routes[1].Method != AnyMethod {
			t.Skip("the routes divide their requests between them")
		}
		overlaps := Overlaps(routes)
		first, _ := NewGuardedTable(routes[:1])
		second, _ := NewGuardedTable(routes[1:])
		for _, p := range rapid.SliceOfN(path("a", "b", "A", "ab"), 30, 30).Draw(t, "paths") {
			for _, method := range []string{"GET", "HEAD"} {
				if outcome(first, keys, method, p) == "" || outcome(second, keys, method, p) == "" {
					continue
				}
				if i, _ := table.Find(method, p); !table.Ambiguous(method, p, i) && !slices.Contains(overlaps, Overlap{i, 1 - i}) {
					t.Fatalf("%s %s goes to %s, but the overlaps of %q are %v", method, p, keys[i], keys, overlaps)
				}
			}
		}
	})
}
