package toast

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/config/reader"
)

// reference is the directory with the reference implementation's configuration files.
const reference = "../../../../shared/ratelimit"

// TestReferenceLimits checks that we accept and reject the same files as the reference implementation, and that
// errors have a location.
func TestReferenceLimits(t *testing.T) {
	files, err := filepath.Glob(filepath.Join(reference, "*", "*.yaml"))
	if err != nil || len(files) == 0 {
		t.Skip("the reference's configuration files are not in " + reference)
	}
	bad := map[string]string{
		"bad_limit_unit": "unit", "bad_yaml": "not YAML", "duplicate_key": "appears twice", "empty_domain": "domain", "empty_key": "key",
		"misspelled_key": "is unknown", "misspelled_key2": "is unknown", "non_map_list": "must be a descriptor",
		"non_string_key": "domain", "replaces_empty": "does not match any limit's name", "replaces_self": "refers to its own limit", "unlimited_with_unit": "cannot be combined with unlimited",
	}
	for _, file := range files {
		name := strings.TrimSuffix(filepath.Base(file), ".yaml")
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		doc, err := Parse(text, reader.Options{New: true, Advise: true})
		want, isBad := bad[name]
		switch {
		case isBad && (err == nil || !strings.Contains(err.Error(), want)):
			t.Errorf("%s: %v, want an error with %q", name, err, want)
		case !isBad && err != nil:
			t.Errorf("%s: %v", name, err)
		case !isBad:
			checkRoundTripOfLimits(t, name, doc)
		}
	}
}

func checkRoundTripOfLimits(t *testing.T, name string, doc *reader.Document) {
	t.Helper()
	if doc.API.Limits == nil || doc.Needs != 4 || doc.API.Key != config.LimitsKey(doc.API.Limits.Domain) {
		t.Errorf("%s: %+v", name, doc.API)
	}
	again, err := Parse(doc.JSON, reader.Options{})
	if err != nil || string(again.JSON) != string(doc.JSON) {
		t.Errorf("%s: read again: %v\n%s", name, err, doc.JSON)
	}
	draft := doc.Draft()
	if err := draft.Check(); err != nil {
		t.Errorf("%s cannot be stored: %v", name, err)
	}
}

// TestFindLimit checks which limit a descriptor gets, and which descriptors share a counter.
func TestFindLimit(t *testing.T) {
	doc, err := Parse([]byte(`
domain: shop
descriptors:
- {key: user, rate_limit: {unit: minute, requests_per_unit: 1}}
- {key: user, value: kim, rate_limit: {unit: minute, requests_per_unit: 2}}
- {key: user, value: "k*", rate_limit: {unit: minute, requests_per_unit: 3}}
- {key: file, value: "a/*", share_threshold: true, rate_limit: {unit: minute, requests_per_unit: 4}}
- {key: path, value: "/a*b*c", rate_limit: {unit: minute, requests_per_unit: 8}}
- key: plan
  descriptors:
  - {key: user, rate_limit: {unit: minute, requests_per_unit: 5}}
- key: both
  rate_limit: {unit: minute, requests_per_unit: 6}
  descriptors:
  - {key: user, value: x, rate_limit: {unit: minute, requests_per_unit: 7}}
`), reader.Options{})
	if err != nil {
		t.Fatal(err)
	}
	find := func(descriptor string) (limit uint32, caller string) {
		var entries [][2]string
		for entry := range strings.SplitSeq(descriptor, " ") {
			key, value, _ := strings.Cut(entry, "=")
			entries = append(entries, [2]string{key, value})
		}
		found, values := doc.API.Limits.Find(entries, nil)
		if found != nil {
			limit = found.Limit.Max
		}
		return limit, string(values)
	}
	for descriptor, want := range map[string]uint32{
		"user=lee": 1, "user=kim": 2, "user=kate": 3, "user=": 1, "file=a/1": 4, "file=b": 0, "path=/abc": 8, "path=/a1b2c": 8, "path=/a1c": 0, "path=/ab": 0, "plan=free": 0, "plan=free user=lee": 5,
		"both=1": 6, "both=1 user=x": 7, "both=1 user=y": 0, "user=lee plan=x": 0, "nobody=1": 0,
	} {
		if got, _ := find(descriptor); got != want {
			t.Errorf("%s: limit %d, want %d", descriptor, got, want)
		}
	}
	for _, tc := range []struct {
		a, b string
		same bool
	}{{"user=lee", "user=ann", false}, {"file=a/1", "file=a/2", true}, {"plan=a user=b", "plan=c user=b", false}} {
		_, a := find(tc.a)
		if _, b := find(tc.b); (a == b) != tc.same {
			t.Errorf("%s and %s share a counter: %v", tc.a, tc.b, a == b)
		}
	}
}

// TestFindBucket checks that all of a bucket's entries must match, in any order.
func TestFindBucket(t *testing.T) {
	doc, err := Parse([]byte(`
domain: shop
descriptors:
- {key: plan, value: free, descriptors: [{key: user, rate_limit: {unit: minute, requests_per_unit: 5}}]}
- {key: user, rate_limit: {unit: minute, requests_per_unit: 6}}
`), reader.Options{})
	if err != nil {
		t.Fatal(err)
	}
	user, free, pro := [2]string{"user", "kim"}, [2]string{"plan", "free"}, [2]string{"plan", "pro"}
	for _, tc := range []struct {
		entries [][2]string
		want    uint32
	}{{[][2]string{free, user}, 5}, {[][2]string{user, free}, 5}, {[][2]string{user}, 6}, {[][2]string{user, pro}, 0}, {[][2]string{free}, 0}} {
		got := uint32(0)
		if found, ordered := doc.API.Limits.FindBucket(tc.entries); found != nil {
			got = found.Limit.Max
			if len(ordered) != len(tc.entries) {
				t.Errorf("%v: ordered %v", tc.entries, ordered)
			}
		}
		if got != tc.want {
			t.Errorf("%v: limit %d, want %d", tc.entries, got, tc.want)
		}
	}
}
