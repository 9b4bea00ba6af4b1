package httpreq

import (
	"errors"
	"strings"
	"testing"

	"github.com/tollgate/tollgate/proxy/header"
)

func readTarget(target string) (Request, error) {
	var r Request
	err := r.Check(&Head{Method: []byte("GET"), Target: []byte(target), Old: true}, 100)
	return r, err
}

// TestTarget: the parts of a target as spelled, and the path as it is matched.
// What must be refused is tested on sockets, in the package above.
func TestTarget(t *testing.T) {
	for _, tc := range []struct{ target, path, route, query string }{
		{"/k", "/k", "/k", ""},
		{"/k?", "/k", "/k", "?"},
		{"/", "/", "/", ""},
		{"//", "//", "//", ""},
		{"//k/a", "//k/a", "//k/a", ""},
		{"/k/a/b?c?d/..", "/k/a/b", "/k/a/b", "?c?d/.."},
		{"/k/%61%2D%25", "/k/%61%2D%25", "/k/a-%", ""},
		{"/k/%252f%253F", "/k/%252f%253F", "/k/%2f%3F", ""},
		{"/k/%3f%23%3b%2a", "/k/%3f%23%3b%2a", "/k/?#;*", ""},
		{"/k/%eA%b0%80+%20", "/k/%eA%b0%80+%20", "/k/가+ ", ""},
		{"/%6b/a", "/%6b/a", "/k/a", ""},
		{"/k/..a/...;b/a..;b", "/k/..a/...;b/a..;b", "/k/..a/...;b/a..;b", ""},
	} {
		r, err := readTarget(tc.target)
		if err != nil {
			t.Errorf("%s: %v", tc.target, err)
			continue
		}
		if string(r.Target) != tc.target || string(r.Path) != tc.path || string(r.Route) != tc.route || string(r.Query) != tc.query {
			t.Errorf("%s: path %q route %q query %q", tc.target, r.Path, r.Route, r.Query)
		}
	}
}

// TestMount: what an API gets of the path.
func TestMount(t *testing.T) {
	for _, tc := range []struct{ target, path, route string }{
		{"/k", "/", "/"},
		{"/k/", "/", "/"},
		{"/k//a", "//a", "//a"},
		{"/k/%61", "/%61", "/a"},
	} {
		r, err := readTarget(tc.target)
		if err != nil {
			t.Fatal(err)
		}
		r.Mount(len("/k"), len("/k"))
		if string(r.Mounted) != "/k" || string(r.Path) != tc.path || string(r.Route) != tc.route {
			t.Errorf("%s: mounted under %q, path %q route %q", tc.target, r.Mounted, r.Path, r.Route)
		}
	}
}

// TestRejectedTargets: the gate does not rely on what a front refuses today.
func TestRejectedTargets(t *testing.T) {
	for target, want := range map[string]error{
		"": notOrigin, "*": notOrigin, "a": notOrigin, "/ ": badByte, "/\x7f": badByte, "/\x80": badByte, "/?\x00": badByte,
		"/#": fragment, "/?#": fragment, "/%": badEncoding, "/%4": badEncoding, "/%4g": badEncoding,
		"/%ff": notUTF8, "/%1f": control, "/a\\": ErrSlash, "/%2F": ErrSlash, "/%5C": ErrSlash, "/.": dotSegment, "/%2e;/": dotSegment,
	} {
		if _, err := readTarget(target); err != want {
			t.Errorf("%q: %v, want %v", target, err, want)
		}
	}
}

// TestHosts: what is a host, and that two hosts of one request must be the same.
func TestHosts(t *testing.T) {
	check := func(authority string, hosts ...string) error {
		h := Head{Method: []byte("GET"), Target: []byte("/"), Authority: []byte(authority)}
		for _, host := range hosts {
			h.Fields = append(h.Fields, header.Field{Name: []byte("Host"), Value: []byte(host), Traits: header.Lookup([]byte("Host"))})
		}
		var r Request
		err := r.Check(&h, 10)
		if want := authority + strings.Join(hosts, ""); err == nil && !strings.HasPrefix(want, string(r.Host)) {
			t.Errorf("host %q, want %q", r.Host, want)
		}
		return err
	}
	for _, host := range []string{"a", "a:1", "a_b.c-d~:65535", "1.2.3.4:", "[::1]", "[fe80::1]:8080"} {
		if err := errors.Join(check("", host), check(host), check(host, host)); err != nil {
			t.Errorf("%q: %v", host, err)
		}
	}
	for _, host := range []string{"", ":80", "a:65536", "a:-1", "a:1:2", "[]", "[::1]x", "[::1", "[g::]", "a/b", "a,b", "a%20", "é", "u@h", "a b"} {
		if one, other := check("", host), check(host); one != badHost || other != badHost {
			t.Errorf("%q: %v, %v", host, one, other)
		}
	}
	if err := check("a", "b"); err != badAuthority {
		t.Errorf("two hosts: %v", err)
	}
	if err := check("a", "a", "a"); err != duplicate {
		t.Errorf("Host twice: %v", err)
	}
}
