package cluster

import (
	"errors"
	"reflect"
	"testing"
	"time"

	"github.com/tollgate/tollgate/store"
)

// TestLacks covers a new node that follows a leader before it knows the members. It must not tell the others
// that they were removed, or they would reject requests.
func TestLacks(t *testing.T) {
	t.Parallel()
	two := store.Servers{List: []store.Server{{ID: "n1"}, {ID: "n2"}}}
	for _, c := range []struct {
		name    string
		members store.Servers
		id      string
		want    bool
	}{
		{"a member", two, "n1", false},
		{"a removed node", two, "n3", true},
		{"no members known yet", store.Servers{}, "n1", false},
	} {
		if got := isKnownNonMember(c.members, c.id); got != c.want {
			t.Errorf("%s: %t, want %t", c.name, got, c.want)
		}
	}
}

// TestStats checks that an unresponsive member is reported as missing, and that a member's rejection is passed
// on.
func TestStats(t *testing.T) {
	t.Parallel()
	c := testCluster(t)
	q := StatsQuery{API: "shop", Endpoint: "GET /a", From: 60, To: 120, Step: 60}
	if responses, missing, err := c.Stats(t.Context(), q); len(responses) > 0 || !reflect.DeepEqual(missing, []string{"n1"}) || err != nil {
		t.Errorf("before it has any: %q, %v, %v", responses, missing, err)
	}
	var fail error
	c.cfg.Local.(*rest).stats = func(got StatsQuery) ([]byte, error) {
		if got != q {
			t.Errorf("asked %+v", got)
		}
		return []byte("points"), fail
	}
	if responses, missing, err := c.Stats(t.Context(), q); len(responses) != 1 || string(responses[0]) != "points" || len(missing) > 0 || err != nil {
		t.Errorf("%q, %v, %v", responses, missing, err)
	}
	fail = errors.New("the disk burns")
	if responses, missing, err := c.Stats(t.Context(), q); len(responses) > 0 || len(missing) != 1 || err != nil {
		t.Errorf("%q, %v, %v", responses, missing, err)
	}
	fail = &Rejection{Message: "too many"}
	var refused *Rejection
	if _, _, err := c.Stats(t.Context(), q); !errors.As(err, &refused) || refused.Message != "too many" {
		t.Error(err)
	}
}

// TestOverview checks that an unresponsive member is reported as missing, and that a member's response is
// passed on.
func TestOverview(t *testing.T) {
	t.Parallel()
	c := testCluster(t)
	if responses, missing := c.Overview(t.Context()); len(responses) > 0 || !reflect.DeepEqual(missing, []string{"n1"}) {
		t.Errorf("before it has any: %+v, %v", responses, missing)
	}
	want := Overview{Hours: []byte("hours"), Down: []DownTarget{{"shop", "a:80", time.UnixMilli(7)}}, Certificates: []Certificate{{Use: CertificateAdmin, Names: []string{"a"}, Ends: time.Unix(9, 0)}}}
	c.cfg.Local.(*rest).all = &want
	responses, missing := c.Overview(t.Context())
	want.Node = "n1"
	if len(missing) > 0 || !reflect.DeepEqual(responses, []Overview{want}) {
		t.Errorf("%+v, %v", responses, missing)
	}
	got, err := (&service{c: c}).Overview(t.Context(), nil)
	if err != nil || string(got.GetHours()) != "hours" || len(got.GetDown()) != 1 || got.GetDown()[0].GetSince() != 7 || got.GetCertificates()[0].GetEnds() != 9 {
		t.Errorf("%v, %v", got, err)
	}
}
