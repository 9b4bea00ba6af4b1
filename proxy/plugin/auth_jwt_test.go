package plugin

import (
	"net/http"
	"strings"
	"testing"

	"github.com/tollgate/tollgate/proxy/header"
)

// FuzzCookie compares the cookies that the gateway finds with those of net/http, which ignores
// malformed cookies.
func FuzzCookie(f *testing.F) {
	f.Add("a=b; session=x.y.z; session=x.y.z", "session")
	f.Add(`session="x"`, "session")
	f.Add("session", "session")
	f.Add("Session=1;;session=2 ; session=3", "session")
	f.Fuzz(func(t *testing.T, value, name string) {
		if !header.IsToken([]byte(name)) || strings.ContainsAny(value, "\r\n\x00") {
			return
		}
		got, one := cookie(header.List{{Name: []byte("cookie"), Value: []byte(value)}}, []byte(name))
		for _, c := range (&http.Request{Header: http.Header{"Cookie": {value}}}).CookiesNamed(name) {
			if one && string(got) != c.Value {
				t.Errorf("%q: %q, and net/http finds %q", value, got, c.Value)
			}
		}
	})
}
