package admin_test

import (
	"net/http"
	"testing"

	"github.com/tollgate/tollgate/node/admin/api"
)

func TestStatementPages(t *testing.T) {
	t.Parallel()
	d := newHelpDesk(t)
	d.deploy(`apis: {geo: {backend: "BACKEND", auth: apiKey, limits: {max: unlimited, per: day, by: consumer}}}`,
		`products: {maps: {apis: geo}}`)
	d.send(d.customer("geo", "acme", fields{}, api.KeyRequest{}), "/geo/x")
	key := d.customer("maps", "kim", fields{}, api.KeyRequest{})
	d.send(key, "/geo/x")

	expect := func(grant, query, name string, units int64) {
		t.Helper()
		s := deskGet[api.Statement](d, grant, api.StatementPath("geo")+"?sort=consumer&"+query)
		if s.Sum.Units != units || s.Rows[len(s.Rows)-1].Name != name {
			t.Errorf("%s: got %+v, want %d units and the name %q", query, s, units, name)
		}
	}

	expect("admin", "", "", 2)
	d.send(key, "/geo/x")
	expect("admin", "offset=1", "", 2)
	expect("admin", "reuse=true&search=kim", "", 1)
	expect("admin", "", "", 3)

	d.change(http.MethodPut, api.ConsumerPath("maps", "kim"), fields{"name": "Kim"})
	expect("admin", "offset=1", "Kim", 3)
	expect("support:geo", "offset=1", "", 3) // this token may not see the product's consumer
}
