package vhost

import (
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/tollgate/tollgate/proxy/apierror"
	_ "github.com/tollgate/tollgate/store/testutil/seeded"
)

func TestFindByKey(t *testing.T) {
	t.Parallel()
	var apis Table[string]
	apis.SetKey("k", "the API")
	for _, tc := range []struct {
		path, api string
		length    int
	}{
		{"/k", "the API", 2},
		{"/k/", "the API", 2},
		{"/k/a/b", "the API", 2},
		{"/", "", 1},
		{"//k/a", "", 1},
		{"/ka", "", 3},
		{"/K", "", 2},
		{"/%6b/a", "", 4},
	} {
		found, ok, err := apis.Find([]byte("h"), []byte(tc.path), []byte(tc.path))
		if found.API != tc.api || found.Path != tc.length || found.URL != "" || ok != (tc.api != "") || err != nil {
			t.Errorf("%s: found %+v, %v, %v", tc.path, found, ok, err)
		}
	}
}

func TestFindByPublicURL(t *testing.T) {
	t.Parallel()
	var apis Table[string]
	apis.SetKey("k", "k")
	for _, place := range []string{
		"api.shop.example/v1", "api.shop.example/v1/admin", "api.shop.example/café",
		"*.shop.example", "*.shop.example/only", "plain.example/a/b", "plain.example/c", "localhost",
	} {
		host, path, slash := strings.Cut(place, "/")
		if slash {
			path = "/" + path
		}
		if !apis.Add(host, path, place, place) {
			t.Errorf("%s: is there already", place)
		}
	}
	if apis.Add("api.shop.example", "/v1", "", "another") {
		t.Error("two APIs have one URL")
	}
	for _, tc := range []struct{ url, place, mounted string }{
		{"api.shop.example/v1", "api.shop.example/v1", "/v1"},
		{"api.shop.example/v1/", "api.shop.example/v1", "/v1"},
		{"api.shop.example/v1/items/a;b//c", "api.shop.example/v1", "/v1"},
		{"API.Shop.Example.:8443/v1/items", "api.shop.example/v1", "/v1"},
		{"api.shop.example/%76%31/items", "api.shop.example/v1", "/%76%31"},
		{"api.shop.example/caf%C3%A9/items", "api.shop.example/café", "/caf%C3%A9"},
		{"api.shop.example/caf%C3%A9", "api.shop.example/café", "/caf%C3%A9"},
		{"api.shop.example/v1/admin/x", "api.shop.example/v1/admin", "/v1/admin"},
		{"api.shop.example/v1/administer", "api.shop.example/v1", "/v1"},
		{"api.shop.example/v12", "", ""}, // the exact host hides the *
		{"api.shop.example/k/v1", "k", "/k"},
		{"eu.shop.example", "*.shop.example", ""},
		{"eu.shop.example/k/a", "*.shop.example", ""},
		{"eu.shop.example/only/a", "*.shop.example/only", "/only"},
		{"a.eu.shop.example/k/a", "k", "/k"}, // * is one label
		{"shop.example/k/a", "k", "/k"},
		{".shop.example/k/a", "k", "/k"},
		{"localhost:8001/k/a", "localhost", ""},
		{"plain.example/a/b/c", "plain.example/a/b", "/a/b"},
		{"plain.example/a/c", "", ""},
		{"plain.example/a;x/b", "", ""}, // nothing is nested there
		{"plain.example//a/b", "", ""},
		{"192.0.2.1/k/a", "k", "/k"},
		{"[2001:db8::1]:80/k/a", "k", "/k"},
		{"/k/a", "k", "/k"}, // HTTP/1.0

		{"api.shop.example/v1;x/admin", "unclear", ""},
		{"api.shop.example/v1/admin;x", "unclear", ""},
		{"api.shop.example/v1//admin", "unclear", ""},
		{"api.shop.example//v1/admin", "unclear", ""},
		{"eu.shop.example//only", "unclear", ""},
	} {
		host, path, _ := strings.Cut(tc.url, "/")
		path = "/" + path
		route, err := url.PathUnescape(path)
		if err != nil {
			t.Fatal(err)
		}
		found, ok, err := apis.Find([]byte(host), []byte(path), []byte(route))
		var rejected *apierror.Sealed
		if tc.place == "unclear" {
			if !errors.As(err, &rejected) || rejected.Code != 40000 {
				t.Errorf("%s: found %+v, %v", tc.url, found, err)
			}
			continue
		}
		if err != nil || ok != (tc.place != "") || found.API != tc.place || ok && path[:found.Path] != tc.mounted {
			t.Errorf("%s: found %+v, %v, %v", tc.url, found, ok, err)
		}
		if behind, _ := url.PathUnescape(path[found.Path:]); ok && behind != route[found.Route:] {
			t.Errorf("%s: leaves %s, decoded %s", tc.url, path[found.Path:], route[found.Route:])
		}
	}
}

// TestFindSlowly compares Find with a search through all URLs.
func TestFindSlowly(t *testing.T) {
	t.Parallel()
	type place struct{ host, path string }
	hosts := rapid.SampledFrom([]string{"a.x", "b.x", "*.x", "x", "c.b.x"})
	segment := rapid.SampledFrom([]string{"/a", "/b", "/ab", "/é"})
	paths := rapid.Custom(func(t *rapid.T) string { return strings.Join(rapid.SliceOfN(segment, 0, 4).Draw(t, "segments"), "") })
	rapid.Check(t, func(t *rapid.T) {
		var apis Table[place]
		var all []place
		for range rapid.IntRange(0, 12).Draw(t, "places") {
			p := place{hosts.Draw(t, "host"), paths.Draw(t, "path")}
			if apis.Add(p.host, p.path, "", p) == slices.Contains(all, p) {
				t.Fatalf("%v: whether it is new is wrong", p)
			}
			all = append(all, p)
		}
		host, path := strings.Replace(hosts.Draw(t, "sent host"), "*", "d", 1), paths.Draw(t, "sent path")+"/"
		exact := slices.ContainsFunc(all, func(p place) bool { return p.host == host })
		_, above, _ := strings.Cut(host, ".")
		want, best := place{}, -1
		for _, p := range all {
			if p.host != host && (exact || p.host != "*."+above) {
				continue
			}
			if strings.HasPrefix(path, p.path+"/") && len(p.path) > best {
				want, best = p, len(p.path)
			}
		}
		spelled := (&url.URL{Path: path}).EscapedPath()
		found, ok, err := apis.Find([]byte(host), []byte(spelled), []byte(path))
		if found.API != want || ok != (best >= 0) || err != nil {
			t.Fatalf("%s%s: found %+v, %v, %v; want %v", host, path, found, ok, err, want)
		}
		if ok && spelled[found.Path:] != (&url.URL{Path: path[best:]}).EscapedPath() {
			t.Fatalf("%s: leaves %s", spelled, spelled[found.Path:])
		}
	})
}

// TestFindAllocates: a request costs no memory here.
func TestFindAllocates(t *testing.T) {
	apis := tableOf(1000)
	host, path := []byte("API-7.Shop.Example:8443"), []byte("/v1/items/7")
	if n := testing.AllocsPerRun(100, func() {
		if _, ok, _ := apis.Find(host, path, path); !ok {
			t.Error("the API is not found")
		}
	}); n != 0 {
		t.Errorf("%v allocations", n)
	}
}

// tableOf has n APIs, each on a host of its own and on one that they share.
func tableOf(n int) *Table[int] {
	apis := &Table[int]{}
	for i := range n {
		apis.SetKey(fmt.Sprint("k", i), i)
		apis.Add(fmt.Sprintf("api-%d.shop.example", i), "/v1", "", i)
		apis.Add("all.shop.example", fmt.Sprintf("/team-%d/v1", i), "", i)
	}
	return apis
}

func BenchmarkFind(b *testing.B) {
	for _, n := range []int{1, 10_000} {
		apis := tableOf(n)
		for name, u := range map[string][2]string{
			"host": {fmt.Sprintf("api-%d.shop.example", n-1), "/v1/items/7"},
			"path": {"all.shop.example", fmt.Sprintf("/team-%d/v1/items/7", n-1)},
			"key":  {"192.0.2.1:8001", fmt.Sprintf("/k%d/items/7", n-1)},
		} {
			host, path := []byte(u[0]), []byte(u[1])
			b.Run(fmt.Sprintf("by=%s/urls=%d", name, n), func(b *testing.B) {
				for b.Loop() {
					if _, ok, _ := apis.Find(host, path, path); !ok {
						b.Fatal("not found")
					}
				}
			})
		}
	}
}
