package rollout

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/tollgate/tollgate/store/catalog"
)

var live = []catalog.Summary{
	{Key: "old", DeployedRevision: new(uint64), PublicURLs: []string{"/v1/a", "https://h.example"}},
	{Key: "draft", PublicURLs: []string{"/v2"}},
}

func api(key string, urls ...string) Change { return Change{Key: key, URLs: urls, Native: true} }

func TestOrder(t *testing.T) {
	remove, product := Change{Key: "old", Delete: true}, Change{Key: "p", Product: true, Native: true}
	for _, c := range []struct {
		changes []Change
		want    []int
	}{
		{[]Change{api("a", "/v2"), product, remove}, []int{0, 1, 2}},
		{[]Change{api("a", "http://h.example"), api("old")}, []int{1, 0}},
		{[]Change{api("v1"), api("old")}, []int{1, 0}},
		{[]Change{api("a", "/old/x"), product, remove}, []int{2, 0, 1}},
		{[]Change{api("all", "/"), api("x", "/in"), api("admin", "/in/admin"), api("plain")}, []int{2, 3, 1, 0}},
	} {
		if got := Order(c.changes, live); !slices.Equal(got, c.want) {
			t.Errorf("%+v: got %v, want %v", c.changes, got, c.want)
		}
		if got := slices.Concat(Conflicts(c.changes, live)...); len(got) > 0 {
			t.Errorf("%+v: %v", c.changes, got)
		}
	}
}

func TestConflicts(t *testing.T) {
	for want, changes := range map[string][]Change{
		"$.apis.a.urls /v1/a is also a URL of the API old":         {api("a", "/v1/a")},
		"$.apis.a.urls /b/x begins with the name of the API b":     {api("a", "/b/x"), api("b")},
		"$.apis.v1 the API old has a URL that begins with /v1":     {api("v1")},
		"$.apis.a.urls https://g.example is also a URL of the API": {api("a", "https://g.example"), {Key: "toast", URLs: []string{"http://g.example"}}},
	} {
		if got := slices.Concat(Conflicts(changes, live)...); len(got) != 1 || !strings.Contains(fmt.Sprint(got), want) {
			t.Errorf("got %v, want %s", got, want)
		}
	}
}
